//! A live task and its lease.

use std::sync::Arc;

use base::{Index, LeaseTime, Millis, ScheduleTime, Stamps};

use crate::format::backlog::Sizes;
use crate::state::dirty::SaveState;
use crate::state::extras::{Extras, Reports};
use crate::state::packed::Field;
use crate::state::wait_keys::hash;
use crate::types::admission::{RESERVED_RESULT_BYTES, RESERVED_RESULT_BYTES_MAX};
use crate::types::id::LeaseToken;
use crate::types::id::TaskKey;
use crate::types::options::TaskMetadata;
use crate::types::task::Payload;
use crate::types::task_state::State;

/// A task that has not ended.
pub(crate) struct Task {
    /// The [`crate::TaskKey`] as a number.
    pub(crate) key: u64,
    pub(crate) created_at: ScheduleTime,
    pub(crate) updated_at: ScheduleTime,
    pub(crate) payload: Payload,
    pub(crate) stage: Stage,
    pub(crate) extras: Option<Box<Extras>>,
    /// The number of its queue, see [`crate::state::live::LiveTasks::queue`].
    pub(crate) queue: u32,
    pub(crate) attempts: u32,
    pub(crate) max_attempts: u32,
    /// The priority, 0 to 9.
    pub(crate) priority: u8,
    pub(crate) cancel_requested: bool,
    pub(crate) saving: SaveState,
}

/// The stage of a live task.
pub(crate) enum Stage {
    Delayed(Due),
    Ready {
        /// The position among all tasks that ever became ready on this shard. Determines the FIFO order.
        place: u64,
        /// The neighbours in the ready list of the task's queue and priority.
        before: Slot,
        after: Slot,
    },
    /// Ready, but in no ready list: other tasks with the same keys come first, see `task::keys`.
    Held,
    Leased(Box<Lease>),
}

/// A due time on one of the two clocks. That of a delay includes the outages, see `state::deadlines`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Lease(LeaseTime),
    Schedule(ScheduleTime),
}

/// A lease of a task.
pub(crate) struct Lease {
    pub(crate) worker: Arc<str>,
    /// The entry that granted the lease and the secret part of its token.
    pub(crate) index: Index,
    pub(crate) suffix: [u8; 16],
    pub(crate) deadline: LeaseTime,
    /// The deadline, estimated on the schedule clock, for display.
    pub(crate) until: ScheduleTime,
    /// The time of the claim. `None` if the lease was restored from a checkpoint, which does not contain it.
    pub(crate) since: Option<ScheduleTime>,
    pub(crate) details: Option<Box<LeaseDetails>>,
}

/// Properties that few leases have.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct LeaseDetails {
    /// The instance of the worker. May be empty.
    pub(crate) instance: Arc<str>,
    /// Extensions do not move the deadline beyond this time.
    pub(crate) latest: Option<LeaseTime>,
    /// See [`crate::op::Claim::free_slots`]. Such a lease has no `latest`.
    pub(crate) is_prefetched: bool,
}

/// Maximum size of the other properties of a task in a message to its worker, in bytes: names, ids and times.
const OTHER_BYTES: usize = 1 << 10;

impl Lease {
    /// Returns the token of the lease for the attempt with this number.
    pub(crate) fn token(&self, attempt: u32) -> LeaseToken {
        LeaseToken { attempt, index: self.index, suffix: self.suffix }
    }

    pub(crate) fn is_prefetched(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_prefetched)
    }

    /// Returns the process of the worker, if the claim has named it.
    pub(crate) fn instance(&self) -> Option<Arc<str>> {
        self.details.as_ref().map(|details| details.instance.clone()).filter(|instance| !instance.is_empty())
    }

    pub(crate) fn holder(&self) -> u64 {
        holder(&self.worker, self.details.as_ref().map_or("", |details| &details.instance))
    }
}

impl LeaseDetails {
    /// Returns the value to store: `None` if no field is set.
    pub(crate) fn stored(self) -> Option<Box<LeaseDetails>> {
        (self.latest.is_some() || self.is_prefetched || !self.instance.is_empty()).then(|| Box::new(self))
    }
}

impl Task {
    pub(crate) fn state(&self) -> State {
        match self.stage {
            Stage::Delayed(_) => State::Delayed,
            Stage::Ready { .. } | Stage::Held => State::Ready,
            Stage::Leased(_) => State::Leased,
        }
    }

    /// Returns the size of the task in a message to its worker, in bytes.
    pub(crate) fn size(&self) -> u64 {
        let texts = self.extras.as_deref().map_or(0, Extras::text_bytes);
        (self.payload.len() + texts + OTHER_BYTES) as u64
    }

    /// Returns a copy of its options. Transitions use the accessors below.
    pub(crate) fn options(&self) -> Option<Arc<TaskMetadata>> {
        self.extras.as_ref()?.options()
    }

    pub(crate) fn has(&self, field: Field) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.packed.get(field).is_some())
    }

    pub(crate) fn text(&self, field: Field) -> Option<&str> {
        self.extras.as_ref()?.packed.text(field)
    }

    pub(crate) fn extra_bytes(&self) -> usize {
        self.extras.as_deref().map_or(0, Extras::size)
    }

    /// Returns what the task adds to the sums of its queue.
    /// Tasks from before the entry with [`crate::Op::AdoptRules`] keep the reserve with which they were admitted.
    pub(crate) fn sizes(&self, adopted_in: Option<Index>) -> Sizes {
        let (payloads, extras) = (self.payload.len() as u64, self.extra_bytes() as u64);
        let reserving = u64::from(adopted_in.is_some_and(|adopted| TaskKey(self.key).index() > adopted));
        let result = self.payload.len().min(RESERVED_RESULT_BYTES_MAX).saturating_sub(RESERVED_RESULT_BYTES) as u64;
        let errors = self.has(Field::LastError).into();
        Sizes { tasks: 1, payloads, extras, errors, reserving, results: reserving * result }
    }

    pub(crate) fn history(&self) -> &[u8] {
        self.extras.as_ref().map_or(&[], |extras| extras.history.bytes())
    }

    pub(crate) fn reports(&self) -> Option<&Reports> {
        self.extras.as_ref()?.reports()
    }

    pub(crate) fn attempt_timeout(&self) -> Option<Millis> {
        self.extras.as_ref()?.packed.number(Field::AttemptTimeout).map(Millis)
    }

    pub(crate) fn expires_at(&self) -> Option<ScheduleTime> {
        self.extras.as_ref()?.packed.number(Field::ExpiresAt).map(ScheduleTime)
    }

    /// Returns whether no worker may get the task any more.
    pub(crate) fn has_expired(&self, now: ScheduleTime) -> bool {
        self.expires_at().is_some_and(|time| time <= now)
    }

    pub(crate) fn lease(&self) -> Option<&Lease> {
        match &self.stage {
            Stage::Leased(lease) => Some(lease),
            _ => None,
        }
    }

    pub(crate) fn ordering_key(&self) -> Option<Box<str>> {
        self.text(Field::OrderingKey).map(Box::from)
    }

    pub(crate) fn fairness_key(&self) -> Option<Box<str>> {
        self.text(Field::FairnessKey).map(Box::from)
    }

    /// Returns whether other tasks decide when a worker can get the task.
    pub(crate) fn has_keys(&self) -> bool {
        self.has(Field::OrderingKey) || self.has(Field::FairnessKey)
    }
}

/// Estimates a due time on the schedule clock from the readings `clocks`.
pub(crate) fn estimate(due: Due, clocks: Stamps) -> ScheduleTime {
    match due {
        Due::Schedule(time) => time,
        Due::Lease(time) => clocks.schedule + (time - clocks.lease),
    }
}

/// The location of a live task. Valid until the task is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Slot(pub(crate) u32);

impl Slot {
    /// Marks the end of a list.
    pub(crate) const NONE: Slot = Slot(u32::MAX);
}

/// Returns the number that identifies a holder: a worker with its instance, which may be empty.
pub(crate) fn holder(worker: &str, instance: &str) -> u64 {
    if instance.is_empty() { hash(&[worker]).0 } else { hash(&[worker, "\0", instance]).0 }
}
