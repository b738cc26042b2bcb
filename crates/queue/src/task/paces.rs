//! How fast the tasks of each fairness key start, if the policy of their queue limits it.
//!
//! A queue remembers the [`Credit`] of a key until it is full. Then the key can start as many tasks as one that the
//! queue does not know.

use std::sync::Arc;

use base::LeaseTime;
use base::codec::{Malformed, Reader};

use crate::state::credit::Credit;
use crate::state::lanes::Pace;
use crate::state::limiter::Opening;
use crate::task::store::TaskStore;
use crate::types::queue_policy::Rate;

impl TaskStore {
    fn rate_per_key(&self, queue: u32) -> Option<Rate> {
        self.queue_policy(queue)?.limits.rate_per_key
    }

    /// Returns how many tasks of a fairness key the rate allows to start at the time `now`.
    pub(super) fn starts_of_key_at(&self, queue: u32, name: &str, now: LeaseTime) -> u64 {
        let Some(rate) = self.rate_per_key(queue) else { return u64::MAX };
        let keyed = self.tasks.queues[queue as usize].keyed.as_ref();
        let pace = keyed.and_then(|keyed| keyed.paces.get(name));
        pace.map_or(rate.burst.into(), |pace| pace.credit.starts(rate, now))
    }

    /// Counts the start of a task with this fairness key, which the rate has allowed.
    pub(super) fn start_of_key(&mut self, queue: u32, name: &str) {
        let Some(rate) = self.rate_per_key(queue) else { return };
        // The previous state of its row does not have this start.
        self.save_queue(queue);
        let now = self.clocks.lease;
        let paces = &mut self.keyed(queue).paces;
        let known = paces.remove_entry(name);
        let (name, mut credit) =
            known.map_or_else(|| (name.into(), Credit::full(rate, now)), |(name, pace)| (name, pace.credit));
        let before = (credit.full_at(rate), queue, name.clone());
        credit.start(rate, now);
        paces.insert(name.clone(), Pace { credit, opening: None });
        self.tasks.full_credits.remove(&before);
        self.tasks.full_credits.insert((credit.full_at(rate), queue, name));
    }

    /// Determines when the rate allows the next start of a fairness key. `waiting` is the task that waits for it, if
    /// there is one.
    pub(super) fn follow_pace(&mut self, queue: u32, name: &str, waiting: Option<u64>) {
        let Some(rate) = self.rate_per_key(queue) else { return };
        let Some(pace) = self.keyed(queue).paces.get_mut(name) else { return };
        let opening = waiting.and_then(|task| Some((pace.credit.next_start(rate)?, Opening::Key(task))));
        let before = std::mem::replace(&mut pace.opening, opening);
        self.tasks.openings.replace(before, opening);
    }

    /// Applies another rate to the fairness keys of a queue. Their lanes must be balanced afterwards.
    pub(super) fn change_paces(&mut self, queue: u32, old: Option<Rate>, new: Option<Rate>) {
        let Some(old) = old.filter(|_| new != old) else { return };
        let now = self.clocks.lease;
        for (name, pace) in std::mem::take(&mut self.keyed(queue).paces) {
            self.tasks.openings.replace(pace.opening, None);
            self.tasks.full_credits.remove(&(pace.credit.full_at(old), queue, name.clone()));
            if let Some(new) = new {
                self.keep_pace(queue, new, name, pace.credit.under(old, new, now));
            }
        }
    }

    fn keep_pace(&mut self, queue: u32, rate: Rate, name: Arc<str>, credit: Credit) {
        self.tasks.full_credits.insert((credit.full_at(rate), queue, name.clone()));
        self.keyed(queue).paces.insert(name, Pace { credit, opening: None });
    }

    /// Restores the output of [`crate::state::lanes::encode`].
    pub(super) fn restore_paces(&mut self, queue: u32, bytes: &[u8]) -> Result<(), Malformed> {
        let mut reader = Reader::new(bytes);
        while !reader.is_empty() {
            let name = reader.text()?.into();
            let credit = Credit { units: reader.varint()?, at: LeaseTime(reader.varint()?) };
            let rate = self.rate_per_key(queue).ok_or(Malformed)?;
            self.keep_pace(queue, rate, name, credit);
        }
        Ok(())
    }

    /// Forgets fairness keys whose credit is full, at most as many as the limit for an entry.
    pub(crate) fn forget_paces(&mut self) {
        for _ in 0..self.due_limit() {
            let first = self.tasks.full_credits.first().filter(|(time, ..)| *time <= self.clocks.lease);
            let Some((_, queue, name)) = first.cloned() else { return };
            if self.keyed(queue).paces[&name].opening.is_some() {
                // The due phase has reached its limit before this key.
                return;
            }
            self.save_queue(queue);
            self.keyed(queue).paces.remove(&name);
            self.tasks.full_credits.pop_first();
        }
    }
}
