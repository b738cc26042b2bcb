//! The due phase, with which each entry begins: pauses, rates, expiries, delays and leases whose time has come.

use base::Stamps;
use base::machine::Notice;

use crate::format::history::last_state;
use crate::state::task::{Lease, Slot, Stage};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::lifecycle::LEASE_EXPIRED;
use crate::task::store::TaskStore;
use crate::types::backoff::RetryDelay;
use crate::types::edition::Edition;
use crate::types::failure::Failure;
use crate::types::history::HistoryKind;
use crate::types::signal::Transition;
use crate::types::task_state::State;

impl TaskStore {
    /// Adds a waiting task to the index of expiries, if it can expire.
    pub(super) fn watch_expiry(&mut self, slot: Slot) {
        let task = self.tasks.slab.get(slot);
        if let Some(time) = task.expires_at() {
            self.tasks.due.expiries.insert((time, task.key));
        }
    }

    /// Ends waiting tasks that have expired, at most `at_most`. Returns their number.
    fn end_expired(&mut self, at_most: usize, observer: &mut impl TaskObserver) -> usize {
        for ended in 0..at_most {
            let Some(key) = self.tasks.due.next_expired(&self.clocks) else { return ended };
            self.expire(self.tasks.find(key).expect("what expires is live"), observer);
        }
        at_most
    }

    /// Processes pauses, rates and expiries, together at most as many as the limit for an entry, and then the leases
    /// and delays that have their turn.
    pub(crate) fn due_phase(&mut self, observer: &mut impl TaskObserver) {
        // The entry was prepared for exactly these tasks, so they are chosen before anything changes.
        let due_tasks = self.due_tasks(self.clocks);
        let ended = self.end_pauses(self.due_limit());
        let ended = ended + self.open_gates(self.due_limit() - ended);
        let ended = ended + self.end_expired(self.due_limit() - ended, observer);
        if let Some(due_tasks) = due_tasks {
            return due_tasks.into_iter().for_each(|key| self.pass_deadline(key, observer));
        }
        // Before that edition, leases and delays get the rest of the limit, in the order of their times.
        for _ in ended..self.due_limit() {
            let Some(key) = self.tasks.due.next(&self.clocks) else { return };
            self.pass_deadline(key, observer);
        }
    }

    /// Returns the tasks whose leases and delays end in an entry with these clocks. `None` before
    /// [`Edition::V6`].
    pub(super) fn due_tasks(&self, now: Stamps) -> Option<Vec<u64>> {
        (self.edition >= Edition::V6)
            .then(|| self.tasks.due.turns(now, self.due_limit(), |queue| &self.tasks.queue(queue).delayed))
    }

    /// Ends the delay or the lease of a task, unless the task has just expired.
    fn pass_deadline(&mut self, key: u64, observer: &mut impl TaskObserver) {
        let Some(slot) = self.tasks.find(key) else { return };
        match &self.tasks.get(slot).stage {
            Stage::Delayed(_) => {
                self.leave_stage(slot);
                self.become_ready(slot);
                let task = self.tasks.get(slot);
                // A claim can delay a suspect very often. Like the beginning of such a delay, its end is not recorded.
                if self.is_suspect(task) && last_state(task.history()) != Some(State::Delayed) {
                    return;
                }
                let (from, to, attempt) = (Some(State::Delayed), Some(State::Ready), task.attempts);
                self.note(slot, HistoryKind::Ready, &HistoryNote { from, to, attempt, ..HistoryNote::default() });
            }
            Stage::Leased(_) => {
                let queue = self.tasks.get(slot).queue;
                self.change_queue(queue);
                self.tasks.queues[queue as usize].counters.totals.expired += 1;
                self.count_transition(queue, Transition::LeaseExpired);
                let task = self.tasks.get(slot);
                if task.lease().is_some_and(Lease::is_prefetched) && !task.cancel_requested {
                    self.give_back_expired(slot);
                } else {
                    self.end_attempt(slot, RetryDelay::Backoff, Failure::plain(LEASE_EXPIRED), observer);
                }
            }
            Stage::Ready { .. } | Stage::Held => panic!("a ready task has no deadline"),
        }
    }

    /// Returns the notice for a new leader: the number of leases, and the time until the next one expires. Returns
    /// `None` if there are no leases.
    pub(crate) fn leases_resumed(&self) -> Option<Notice> {
        let leases: u64 = self.tasks.queues.iter().map(|queue| queue.holders.leases).sum();
        if leases == 0 {
            return None;
        }
        let mut fields = vec![("leases", leases)];
        let mut text = format!("took over {leases} leases");
        if let Some((deadline, _)) = self.tasks.due.leases.first() {
            let left = (*deadline - self.clocks.lease.min(*deadline)).0;
            fields.push(("nextExpiryMs", left));
            text = format!("{text}, the next one expires in {left} ms");
        }
        Some(Notice { name: "queue.leases.resumed", text, fields })
    }

    /// Returns true if the last due phase reached its limit.
    pub(crate) fn is_overdue(&self) -> bool {
        let next = self.tasks.pauses.next().into_iter().chain(self.tasks.openings.next()).min();
        let task = self.tasks.due.next_expired(&self.clocks).or_else(|| self.tasks.due.next(&self.clocks));
        let may_expire = self.paging.expiry_frontier.is_some_and(|(time, _)| time <= self.clocks.schedule.0);
        task.is_some() || may_expire || next.is_some_and(|time| time <= self.clocks.lease)
    }
}
