//! Begins fetches, and brings the tasks that they find into memory.

use base::LeaseTime;
use base::rows::Unreadable;

use crate::format::record::RecordPlace;
use crate::format::tables::{COMPLETED, LIVE};
use crate::state::paging::{REDRIVABLE_BYTES, weight};
use crate::state::queue::QueueName;
use crate::state::task::{Stage, Task};
use crate::state::window::position_of;
use crate::task::paging::fetch::{BYTES_MAX, Found, ROWS_MAX, Request, Stop, Walk, invalid_row, missing_rows};
use crate::task::store::TaskStore;

impl TaskStore {
    /// See [`base::machine::StateMachine::wants_to_page`].
    pub(crate) fn wants_to_page(&self) -> bool {
        let paging = &self.paging;
        let wants_tasks = !(paging.named.is_empty() && paging.needed.is_empty() && paging.ahead.is_empty());
        let has_due = paging.wants_expiries || !paging.due_leases.is_empty();
        let has_needs = wants_tasks || has_due || !paging.short.is_empty();
        !paging.is_fetching && (has_needs || self.wants_to_evict())
    }

    /// Evicts some tasks, and begins a fetch if something is missing.
    pub(crate) fn page(&mut self) -> Option<Request> {
        if !self.wants_to_page() {
            return None;
        }
        // Any other task can be evicted now, after which a search would find it.
        self.paging.searched.retain(|key, _| self.paging.named.contains_key(key));
        self.evict_some();

        let unknown = self.paging.named.iter().filter(|(key, scope)| !self.knows(**key, **scope));
        let tasks: Vec<_> = unknown.map(|(key, scope)| (self.id(*key), *scope)).take(ROWS_MAX).collect();
        let (known, walks) = (self.next_known(), self.next_walks());
        if tasks.is_empty() && known.is_empty() && walks.is_empty() {
            self.paging.on_fetched();
            return None;
        }
        self.paging.is_fetching = true;
        let slices = self.ended.slices.iter().rev().filter(|slice| slice.table != COMPLETED);
        Some(Request {
            tasks,
            known,
            slices: slices.map(|slice| RecordPlace { table: slice.table, slice: slice.number }).collect(),
            walks,
            payload_bytes: self.cache.bytes_max.saturating_sub(self.cache.bytes).min(BYTES_MAX as u64) as usize,
        })
    }

    /// Returns the leased and the held tasks to fetch: those that the waiting entry lacks, and then others.
    fn next_known(&mut self) -> Vec<u64> {
        let is_paged = |(key, queue): &(u64, u32)| {
            let keyed = self.tasks.queues.get(*queue).and_then(|queue| queue.keyed.as_ref());
            self.tasks.find(*key).is_none() && keyed.is_some_and(|keyed| keyed.held_keys.contains(*key))
        };
        let needed = self.paging.needed.iter().map(|(key, queue)| (*key, *queue));
        let ahead = std::iter::from_fn(|| self.paging.ahead.pop_first());
        let ahead = ahead.filter(|(key, _)| !self.paging.needed.contains_key(key));
        let is_due = |(key, deadline): &(&u64, &LeaseTime)| self.tasks.due.leases.contains(&(**deadline, **key));
        let leased = self.paging.due_leases.iter().filter(is_due).map(|(key, _)| *key);
        let leased = leased.filter(|key| self.tasks.find(*key).is_none());
        leased.chain(needed.chain(ahead).filter(is_paged).map(|(key, _)| key)).take(ROWS_MAX).collect()
    }

    /// Returns a walk for each head that is still short, the shortest first, and one for expired tasks.
    fn next_walks(&mut self) -> Vec<Walk> {
        let mut walks = Vec::new();
        for sequence in std::mem::take(&mut self.paging.short) {
            if let Some(window) = self.window(sequence).filter(|window| window.paged > 0 && window.head < window.target)
            {
                let of = Some((sequence, self.tasks.queue(sequence.queue).name.clone()));
                walks.push((window.head, Walk { of, after: window.frontier, rows_max: window.target / 2 }));
                self.paging.short.insert(sequence);
            }
        }
        walks.sort_by_key(|(head, _)| *head);
        let expiries = self.paging.expiry_frontier.filter(|_| self.paging.wants_expiries);
        let expiries = expiries.map(|after| Walk { of: None, after, rows_max: self.due_limit() });
        expiries.into_iter().chain(walks.into_iter().map(|(_, walk)| walk)).collect()
    }

    /// Ends a fetch.
    pub(crate) fn load(&mut self, found: Found) -> Result<(), Unreadable> {
        let Found { live, ended, mut searched, mut walks, mut damage, .. } = found;
        for (queue, task) in live {
            let key = task.key;
            if !self.overrides_rows(key) && self.load_live(&queue, task).is_none() {
                damage = Some(invalid_row(LIVE, key));
                // No entry may be applied as if this task did not exist.
                searched.retain(|(other, _)| *other != key);
                walks.clear();
                self.paging.short.clear();
            }
        }
        for (key, place) in ended {
            if !self.overrides_rows(key) && self.ended.slices.iter().any(|slice| slice.number == place.slice) {
                self.ended.redrivable.insert(key, place);
                self.paging.fetched_bytes += REDRIVABLE_BYTES;
            }
        }
        for (walk, stop) in walks {
            damage = damage.or(self.end_walk(walk, stop).err());
        }
        self.paging.expiry_frontier.take_if(|_| self.tasks.paged.tasks == 0);
        self.paging.searched.extend(searched);
        self.paging.on_fetched();
        damage.map_or(Ok(()), Err)
    }

    /// Adds a live task to memory. Returns `None` if the row contradicts the state in memory, which is damage.
    fn load_live(&mut self, name: &QueueName, mut task: Task) -> Option<()> {
        task.queue = self.queue_id(&name.tenant, &name.command)?;
        let waits_at = position_of(&task);
        let is_paged = match waits_at {
            Some((sequence, position)) => {
                self.window(sequence).is_some_and(|own| own.paged > 0 && own.frontier < position)
            }
            None if task.lease().is_some() => self.tasks.due.has_lease_of(&task),
            None => {
                matches!(task.stage, Stage::Held)
                    && self.tasks.queue(task.queue).keyed.as_ref()?.held_keys.contains(task.key)
            }
        };
        is_paged.then_some(())?;
        // No save that is in progress has written its row.
        task.saving.save = self.saves.number.wrapping_sub(1);
        self.cache.enter(&task.payload);
        self.paging.fetched_bytes += weight(&task);
        self.tasks.change_paged(task.queue, self.tasks.sizes_of(&task), u64::saturating_sub);
        self.count_paged_keys(&task, false);
        let slot = self.tasks.slab.insert(task);
        if self.tasks.get(slot).lease().is_none() {
            self.watch_expiry(slot);
        }
        let Some((sequence, position)) = waits_at else { return Some(()) };
        if let Stage::Delayed(due) = self.tasks.get(slot).stage {
            let delayed = &mut self.tasks.queues[sequence.queue as usize].delayed;
            self.tasks.due.delay(delayed, sequence.queue, due, position.1);
        } else {
            self.window_mut(sequence).strays.insert(position, slot);
        }
        let window = self.window_mut(sequence);
        window.paged -= 1;
        if window.paged == 0 {
            self.close_window(sequence);
        }
        Some(())
    }

    /// Moves a frontier to the last row that its walk has read.
    fn end_walk(&mut self, walk: Walk, stop: Stop) -> Result<(), Unreadable> {
        let Some((sequence, name)) = walk.of else {
            self.paging.expiry_frontier = (stop != Stop::End).then_some(walk.after);
            return Ok(());
        };
        if self.window(sequence).is_none() {
            return Ok(());
        }
        self.advance(sequence, walk.after);
        // Loading the last paged task closes the window. If the index ends while it is open, rows are missing.
        self.window_mut(sequence).is_damaged = stop != Stop::Limit;
        if stop == Stop::Limit {
            return Ok(());
        }
        self.paging.short.remove(&sequence);
        Err(missing_rows(&name))
    }
}
