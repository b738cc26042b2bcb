//! Computes the statistics of queues.

use std::ops::Bound;

use base::Millis;

use crate::state::holders::Holder;
use crate::state::queue::Queue;
use crate::state::task::{Slot, Stage};
use crate::state::window::Order;
use crate::task::store::TaskStore;
use crate::types::query::{Answer, QueuesOf, Since};
use crate::types::stats::{Holding, QueueStats};

/// Maximum number of queues that a query examines.
const QUEUES_SCANNED_MAX: usize = 2_000;

/// Maximum number of workers in an answer.
const HOLDINGS_MAX: usize = 10_000;

/// Maximum number of ready tasks whose age a query reads. It estimates the ages of the others.
const AGES_MAX: usize = 10_000;

/// Maximum number of keys of a queue in which a query looks for the oldest ready task.
const KEYS_SCANNED_MAX: usize = 100;

/// Number of parts into which the other tasks are divided for the estimate.
const PARTS: u64 = 100;

pub(super) fn page(store: &TaskStore, of: &QueuesOf) -> Answer {
    let mut queues = Vec::new();
    let owner = store.tasks().tenant(&of.tenant);
    let first = match &of.after {
        Some(after) if **after >= *of.prefix => Bound::Excluded(&**after),
        _ => Bound::Included(&*of.prefix),
    };
    let all = owner.into_iter().flat_map(|owner| owner.queues.range::<str, _>((first, Bound::Unbounded)));
    let mut scanned = 0;
    for (command, queue) in all.take_while(|(command, _)| command.starts_with(&*of.prefix)) {
        let queue = store.tasks().queue(*queue);
        let is_empty = queue.depth().is_empty() && queue.part.is_none();
        let is_asked = of.commands.as_ref().is_none_or(|commands| commands.contains(command));
        let is_in_question = of.paused.is_none_or(|paused| paused == queue.pause.is_some());
        let is_in_question = is_in_question && (!of.with_policy || queue.limiter.is_some());
        if is_asked && is_in_question && !(of.non_empty && is_empty) {
            queues.push(stats(store, queue));
        }
        scanned += 1;
        // Read one queue more than the limit, to find out whether there is another page.
        if queues.len() > of.limit || scanned == QUEUES_SCANNED_MAX {
            return Answer::QueuePage { queues, looked_to: Some(command.clone()) };
        }
    }
    Answer::QueuePage { queues, looked_to: None }
}

pub(super) fn changed_queues(store: &TaskStore, since: Since, limit: usize) -> Answer {
    let mut queues = Vec::new();
    let (first, entry) = match since {
        Since::Queue { first: 0, .. } => (0, store.entry().index),
        Since::Queue { first, entry } => (first, entry),
        Since::Entry(after) => match store.queue_changes().later(after) {
            None => return Answer::Changes { queues, next: Since::BEGINNING, has_more: true },
            Some(later) => {
                let mut last = after;
                for (entry, number) in later {
                    if queues.len() >= limit && entry != last {
                        return Answer::Changes { queues, next: Since::Entry(last), has_more: true };
                    }
                    last = entry;
                    let queue = store.tasks().queue(number as u32);
                    // A queue that changed again comes later.
                    if queue.changed_in == entry {
                        queues.push(stats(store, queue));
                    }
                }
                return Answer::Changes { queues, next: Since::Entry(last), has_more: false };
            }
        },
    };
    let mut rest = store.tasks().queues().numbered_from(first);
    queues.extend(rest.by_ref().take(limit).map(|(_, queue)| stats(store, queue)));
    match rest.next() {
        Some((first, _)) => Answer::Changes { queues, next: Since::Queue { first, entry }, has_more: true },
        None => Answer::Changes { queues, next: Since::Entry(entry), has_more: false },
    }
}

pub(super) fn holdings(store: &TaskStore, tenant: &str) -> Vec<Holding> {
    let queues = store.tasks().tenant(tenant).into_iter().flat_map(|owner| owner.queues.values());
    let queues = queues.map(|queue| store.tasks().queue(*queue));
    let of_queue = |queue: &Queue| {
        let command = queue.command.clone();
        let holding = move |holder: &Holder| Holding {
            worker: holder.worker.clone(),
            instance: holder.instance.clone().unwrap_or_default(),
            command: command.clone(),
            leases: u64::from(holder.leases),
            claimed_at: holder.claimed_at,
            seen_at: holder.claimed_at.max(holder.extended_at),
        };
        queue.holders.all().map(holding).collect::<Vec<_>>()
    };
    queues.filter(|queue| queue.holders.leases > 0).flat_map(of_queue).take(HOLDINGS_MAX).collect()
}

/// Reads the ages of the oldest ready tasks. The others became ready between the last of them and the newest task, and
/// are assumed to be evenly distributed over this time.
pub(super) fn ages(store: &TaskStore, queue: Option<&Queue>, bounds: &[Millis]) -> Answer {
    let mut counts = vec![0_u64; bounds.len() + 1];
    let mut is_estimated = false;
    let mut left = AGES_MAX;
    let age = |slot| store.clocks().schedule - store.tasks().get(slot).updated_at;
    let place = |age: Millis| bounds.partition_point(|bound| *bound <= age);
    for (priority, list) in (0..).zip(queue.into_iter().flat_map(|queue| &queue.lists)) {
        let window = queue.and_then(|queue| queue.windows.get(&Order::Ready(priority)));
        let mut next = list.first();
        let mut oldest = Millis(0);
        let mut rest = u64::from(list.length) + window.map_or(0, |window| window.unlisted());
        let unread = window.filter(|window| window.paged > 0).map_or(0, |window| rest - window.head as u64);
        while let Some(slot) = next.filter(|_| left > 0 && rest > unread) {
            oldest = age(slot);
            counts[place(oldest)] += 1;
            (left, rest) = (left - 1, rest - 1);
            next = match store.tasks().get(slot).stage {
                Stage::Ready { after, .. } if after != Slot::NONE => Some(after),
                _ => None,
            };
        }
        let Some(last) = list.last().filter(|_| rest > 0) else { continue };
        let oldest = oldest.max(next.map_or(oldest, age));
        let newest = age(last).min(window.map_or(Millis::MAX, |window| store.clocks().schedule - window.newest));
        is_estimated |= place(oldest) != place(newest);
        for part in 0..PARTS {
            let age = oldest.0 - (oldest.0 - newest.0.min(oldest.0)) * part / (PARTS - 1);
            counts[place(Millis(age))] += rest * (part + 1) / PARTS - rest * part / PARTS;
        }
    }
    let mut rest = queue.map_or(0, |queue| (queue.ready() - queue.listed()) as u64);
    let held = queue.into_iter().flat_map(|queue| queue.held_tasks()).take(left);
    for slot in held.filter_map(|key| store.tasks().find(key)) {
        counts[place(age(slot))] += 1;
        rest -= 1;
    }
    if rest > 0 {
        // The ages of the other held tasks are assumed to be distributed like those found so far.
        let found = counts.iter().sum::<u64>();
        let mut before = 0;
        for count in &mut counts {
            let after = before + *count;
            *count += rest * after / found - rest * before / found;
            before = after;
        }
        is_estimated = true;
    }
    Answer::Ages { counts, is_estimated }
}

pub(super) fn stats(store: &TaskStore, queue: &Queue) -> QueueStats {
    // A ready task does not change, and the first task of a list became ready before the others, except for tasks with
    // keys.
    let heads = queue.lists.iter().filter_map(|list| list.first());
    let of_keys = queue.first_of_keys().take(KEYS_SCANNED_MAX).filter_map(|key| store.tasks().find(key));
    QueueStats {
        tenant: queue.tenant.clone(),
        command: queue.command.clone(),
        depth: queue.depth(),
        totals: queue.counters.totals,
        oldest_ready: heads.chain(of_keys).map(|slot| store.tasks().get(slot).updated_at).min(),
        next_due: queue.delayed.next(store.delay_clocks()),
        consumers: queue.holders.workers(),
        pause: queue.pause.as_ref().map(|pause| pause.view.clone()),
        policy: queue.limiter.as_ref().filter(|_| !queue.is_mirror()).map(|limiter| limiter.view.clone()),
        updated_at: queue.updated_at,
        is_spread: queue.part.is_some(),
        has_returned: queue.part.as_ref().is_some_and(|part| part.spread.has_returned()),
        holders: queue.part.iter().flat_map(|_| queue.holders.numbers()).collect(),
    }
}
