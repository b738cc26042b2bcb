//! The course of an entry: its clocks, the ranks of its tasks and leases, and its effects.

use base::ScheduleTime;
use base::machine::{EntryInfo, NextDue};

use crate::format::events::EventBuffer;
use crate::state::wait_keys::change_of;
use crate::task::context::{Context, EffectBuffer, TaskObserver};
use crate::task::store::{EntryCounts, TaskStore};
use crate::types::bulk::BulkId;
use crate::types::id::{LeaseToken, TaskKey};
use crate::types::op::{Op, Originator};
use crate::types::signal::Signal;

impl TaskStore {
    /// Adopts an entry and its clocks.
    pub(crate) fn begin_entry(&mut self, entry: &EntryInfo) {
        self.entry = *entry;
        self.paging.horizon = None;
        self.paging.awaited.clear();
        self.terms.note(entry.index, entry.term);
        self.originator = Originator::SYSTEM;
        self.counts = EntryCounts::default();
        self.changes.begin(entry.index);
        self.queue_changes.begin(entry.index);
        self.begin_events();
        self.clocks.lease = self.clocks.lease.max(entry.stamps.lease);
        self.clocks.schedule = self.clocks.schedule.max(entry.stamps.schedule);
    }

    /// Processes what is due at the clocks of the entry, and removes what has outlived its time.
    pub(crate) fn apply_due(&mut self, observer: &mut impl TaskObserver) {
        self.due_phase(observer);
        self.forget_paces();
        self.tidy_keys();
        self.drop_slices(observer);
    }

    /// Returns when [`TaskStore::apply_due`] has work again.
    pub(crate) fn next_due(&self, observer: &impl TaskObserver) -> NextDue {
        // No task that is paged out expires earlier.
        let schedule = self.paging.expiry_frontier.map(|(time, _)| ScheduleTime(time));
        let tidying =
            earliest(self.next_drop(observer), NextDue { lease: self.next_key_tidying(), schedule, overdue: false });
        NextDue { overdue: self.is_overdue(), ..earliest(self.tasks.next_due(), tidying) }
    }

    /// Attributes the following changes to the originator of `op`.
    pub(crate) fn begin_op(&mut self, op: &Op<'_>) {
        self.originator = Originator::of(op);
    }

    /// Attributes the following changes of the current operation to a bulk operation.
    pub(crate) fn act_for_bulk(&mut self, id: BulkId) {
        self.originator.operation = Some(id);
    }

    /// Emits the events of the due phase or of an operation, and resumes the requests that wait for its changes.
    pub(crate) fn flush(&mut self) {
        self.flush_events();
        self.wake_opened();
        self.effects.woken.extend(self.changes.take_unreported().map(change_of));
    }

    pub(crate) fn context(&mut self) -> Context<'_> {
        Context { index: self.entry.index, clocks: self.clocks, ids: &self.ids, effects: &mut self.effects }
    }

    pub(crate) fn effects(&mut self) -> &mut EffectBuffer {
        &mut self.effects
    }

    pub(crate) fn events(&mut self) -> &mut EventBuffer {
        &mut self.events
    }

    /// Reports something to the node.
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.effects.signals.push(signal);
    }

    /// Records that the entry has changed the task `key`, for requests that wait for it.
    pub(crate) fn note_change(&mut self, key: u64) {
        self.changes.note(self.entry.index, key);
    }

    /// Returns the key for the next task that the entry creates.
    pub(crate) fn next_task_key(&mut self) -> TaskKey {
        let key = TaskKey::new(self.entry.index, self.counts.creations);
        self.counts.creations += 1;
        key
    }

    /// Returns the token for the next lease that the entry grants.
    pub(crate) fn next_lease_token(&mut self, attempt: u32) -> LeaseToken {
        let token = LeaseToken::new(attempt, self.entry.index, &self.entry.seed, self.counts.grants);
        self.counts.grants += 1;
        token
    }

    /// Counts an expired task that a claim is about to end. Returns false if the claims of the entry have reached their
    /// limit.
    pub(crate) fn count_expiry(&mut self) -> bool {
        let is_allowed = self.counts.expiries < self.due_limit();
        self.counts.expiries += usize::from(is_allowed);
        is_allowed
    }
}

/// Returns the earlier time on each clock.
pub(crate) fn earliest(one: NextDue, other: NextDue) -> NextDue {
    NextDue {
        lease: one.lease.into_iter().chain(other.lease).min(),
        schedule: one.schedule.into_iter().chain(other.schedule).min(),
        overdue: one.overdue || other.overdue,
    }
}
