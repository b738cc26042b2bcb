//! The first program version that can apply each operation and store each option.
//!
//! A member stops at an entry that it cannot decode, so no node proposes an operation while a member is older than the
//! operation's version. Everything else keeps working during an upgrade. The functions here name every variant and
//! every field, so a new one does not compile until it has a version.

use base::Index;

use crate::format::codec::decode;
use crate::types::backoff::RetryDelay;
use crate::types::batches::{BatchOp, Report};
use crate::types::callbacks::CallbackOp;
use crate::types::create::{Create, CreationKey};
use crate::types::op::{Claim, End, Op};
use crate::types::options::{BatchPart, Dependency, IdempotencyMode, TaskMetadata};
use crate::types::outbox::OutboxOp;
use crate::types::queue_policy::{OwnBackoff, OwnLease, OwnRetention, QueueLimits, QueuePolicy, Rate, TenantLimits};
use crate::types::schedules::ScheduleOp;

/// A program version: major and minor. Releases that differ only in the third number apply the same operations.
pub type Version = (u32, u32);

/// What every member can apply, also one that has not reported its version yet: all of version 0.3. A cluster has no
/// older member.
pub const ALWAYS: Version = (0, 0);

/// Version 0.4.
pub const V0_4: Version = (0, 4);

/// Version 0.5.
pub const V0_5: Version = (0, 5);

/// Version 0.6.
pub const V0_6: Version = (0, 6);

/// The version that can apply every operation.
pub const NEWEST: Version = V0_6;

/// The versions after [`ALWAYS`], ascending.
pub const LATER: [Version; 3] = [V0_4, V0_5, V0_6];

/// The version of a schedule's start, end and overlap. They are in its rule, which only leaders read.
pub const TIMETABLE_SINCE: Version = V0_4;

/// The version of a bulk operation that selects by batch, key, instance or payload, or redrives by state. Only leaders
/// read its filter.
pub const WIDE_FILTER_SINCE: Version = V0_4;

/// The version of [`CallbackOp::Restart`].
pub const RESTART_SINCE: Version = V0_4;

/// Returns the latest of the versions whose fields are set.
fn latest<const N: usize>(fields: [(bool, Version); N]) -> Version {
    fields.into_iter().filter_map(|(is_set, version)| is_set.then_some(version)).max().unwrap_or(ALWAYS)
}

impl Op<'_> {
    /// Returns the first version that can apply the operation.
    pub fn since(&self) -> Version {
        match self {
            Op::Extend { .. }
            | Op::Cancel { .. }
            | Op::Redrive(_)
            | Op::Edit(_)
            | Op::Amend(_)
            | Op::Delete(_)
            | Op::BulkSetState { .. }
            | Op::Pause { .. }
            | Op::Resume { .. }
            | Op::Configure(_)
            | Op::Progress { .. }
            | Op::Discard(_)
            | Op::Subscription(_) => ALWAYS,
            Op::Save { .. } | Op::Log { .. } | Op::SetQuota { .. } | Op::DeleteQueue { .. } => V0_4,
            Op::PostponeDeletion(_)
            | Op::ResetTime
            | Op::Conserve(_)
            | Op::AllowPaging { .. }
            | Op::SpreadIfNew { .. }
            | Op::SetStorageQuota { .. }
            | Op::Declare(_)
            | Op::Readmit(_)
            | Op::Rewrite(_)
            | Op::PutValue(_)
            | Op::DeleteValues(_)
            | Op::Publish { .. }
            | Op::ForgetSessions { .. } => V0_5,
            Op::AdoptRules { .. } | Op::CountOutage(_) | Op::DoubtTime(_) | Op::Start(_) | Op::Defer(_) => V0_6,
            Op::SetOwned(owned) => owned.schedules.iter().map(|(_, set)| set.task.since()).fold(V0_5, Version::max),
            Op::Mirror(mirror) => latest([(true, V0_5), (mirror.spread.has_additions(), V0_6)]),
            Op::Create(create) => create.since(),
            Op::BulkStart(start) => latest([(start.is_checked, V0_5)]),
            Op::BulkStep(step) => latest([(!step.notes.is_empty(), V0_5)]),
            Op::EndAttempt { end, .. } => end.since(),
            Op::Claim(claim) => claim.since(),
            Op::SetPolicy(set) => set.policy.as_deref().map_or(ALWAYS, QueuePolicy::since),
            Op::LimitTenant { limits, .. } => limits.since(),
            Op::Callback(op) => op.since(),
            Op::Schedule(op) => op.since(),
            Op::Batch(op) => op.since(),
            Op::Outbox(op) => op.since(),
        }
    }
}

impl Create<'_> {
    /// Returns the first version that can apply the creation.
    pub fn since(&self) -> Version {
        let of_key = match self.key {
            None | Some(CreationKey::Ordinary(_)) => ALWAYS,
            Some(CreationKey::Session { .. }) => V0_4,
        };
        self.options.as_deref().map_or(ALWAYS, TaskMetadata::since).max(of_key)
    }
}

impl End<'_> {
    fn since(&self) -> Version {
        latest([
            (matches!(self, End::Retry { delay: RetryDelay::Exact(_), .. }), V0_4),
            (self.failure().is_some_and(|failure| failure.details.is_some()), V0_4),
            (matches!(self, End::Resubmit { .. }), V0_6),
        ])
    }
}

impl Claim<'_> {
    fn since(&self) -> Version {
        latest([(self.records_instances, V0_4), (self.count == 0, V0_5), (self.free_slots.is_some(), V0_6)])
    }
}

impl TaskMetadata {
    /// Returns the first version that can store these options.
    pub fn since(&self) -> Version {
        let TaskMetadata {
            trace_parent: _,
            trace_state: _,
            payload_encoding: _,
            dead_letter_topic: _,
            endings: _,
            gained_attempts,
            scheduled: _,
            artifacts: _,
            retry,
            expires_at: _,
            expires_in: _,
            attempt_timeout: _,
            labels: _,
            progress: _,
            idempotency_mode,
            session_key,
            ordering_key: _,
            fairness_key: _,
            batch,
            starts_batch,
            absent_after_moves,
            is_successor,
            last_attempt,
            error,
            saved,
            logs,
        } = self;
        latest([
            (retry.is_some(), retry.unwrap_or_default().since()),
            (batch.is_some(), batch.as_deref().map_or(ALWAYS, BatchPart::since)),
            (*starts_batch, V0_5),
            (absent_after_moves.is_some() || *is_successor || last_attempt.is_some() || *gained_attempts > 0, V0_6),
            (*idempotency_mode == Some(IdempotencyMode::Debounce) || session_key.is_some(), V0_6),
            (error.is_some(), V0_4),
            (!saved.is_empty(), V0_4),
            (logs.is_some(), V0_4),
        ])
    }
}

impl BatchPart {
    fn since(&self) -> Version {
        let BatchPart {
            id: _,
            number: _,
            has_name: _,
            is_admitted,
            reports_result,
            depends_on,
            ancestors,
            waits_for_room,
            run,
            revision,
            parent,
            is_detached,
        } = self;
        let own = latest([
            (*is_admitted || *reports_result || !ancestors.is_empty(), V0_4),
            (*waits_for_room || *run > 0 || *revision > 0 || parent.is_some(), V0_5),
            (*is_detached, V0_6),
        ]);
        depends_on.iter().map(Dependency::since).fold(own, Version::max)
    }
}

impl Dependency {
    fn since(&self) -> Version {
        let Dependency { name: _, task_id: _, failure, is_skipped, child, result: _, stored, loaded: _ } = self;
        latest([
            (stored.is_some() || failure.is_some(), V0_4),
            (*is_skipped || child.is_some() || (stored.is_some() && failure.is_some()), V0_5),
        ])
    }
}

impl OwnBackoff {
    /// Returns the first version that can follow these delays.
    pub fn since(self) -> Version {
        let OwnBackoff { policy: _, base: _, max: _, keeps_base } = self;
        if keeps_base { V0_4 } else { ALWAYS }
    }
}

impl QueuePolicy {
    /// Returns the first version that can enforce this policy.
    pub fn since(&self) -> Version {
        let QueuePolicy {
            priority_tiers: _,
            max_attempts: _,
            dead_letter_topic: _,
            retention: OwnRetention { all: _, completed: _, failed: _, dead: _ },
            backoff,
            lease: OwnLease { default: _, min: _, max: _ },
            max_run: _,
            idempotency_window: _,
            limits,
            fairness_weights: _,
            spread,
        } = self;
        let QueueLimits {
            pending: _,
            payload_bytes: _,
            in_flight: _,
            consumers: _,
            rate,
            pending_per_key,
            in_flight_per_key: _,
            rate_per_key,
        } = limits;
        let is_contrary = spread.is_some_and(|shards| shards > 0) && !self.allows_spreading();
        let own = latest([(spread.is_some(), V0_5), (is_contrary || pending_per_key.is_some(), V0_6)]);
        let own = own.max(backoff.since());
        [rate, rate_per_key].into_iter().flatten().map(|rate| rate.since()).fold(own, Version::max)
    }
}

impl TenantLimits {
    fn since(self) -> Version {
        let TenantLimits { in_flight: _, rate } = self;
        rate.map_or(ALWAYS, Rate::since)
    }
}

impl Rate {
    fn since(self) -> Version {
        let Rate { starts: _, period, burst: _ } = self;
        if period == Rate::MINUTE { ALWAYS } else { V0_4 }
    }
}

impl CallbackOp<'_> {
    fn since(&self) -> Version {
        match self {
            CallbackOp::Begin | CallbackOp::Retry { .. } | CallbackOp::End(_) => ALWAYS,
            CallbackOp::Resend(resend) => latest([(resend.slice.is_some(), V0_6)]),
            CallbackOp::Adopt | CallbackOp::Keep { .. } => V0_4,
            CallbackOp::Restart(_) => RESTART_SINCE,
        }
    }
}

impl ScheduleOp<'_> {
    fn since(&self) -> Version {
        match self {
            ScheduleOp::Set(set) => set.task.since(),
            ScheduleOp::SetAmongMany(set) => set.task.since().max(V0_5),
            ScheduleOp::Step(step) if step.plain_next().is_none() => V0_4,
            ScheduleOp::Pause { .. } | ScheduleOp::Remove(_) | ScheduleOp::Step(_) => ALWAYS,
        }
    }
}

impl OutboxOp<'_> {
    fn since(&self) -> Version {
        match self {
            OutboxOp::Deliver(delivery) => {
                delivery.operations.iter().map(|operation| self::since(operation)).fold(ALWAYS, Version::max)
            }
            OutboxOp::Confirm { .. } => ALWAYS,
        }
    }
}

impl BatchOp<'_> {
    fn since(&self) -> Version {
        match self {
            BatchOp::Add(add) if add.keeps_runs || add.recognition.iter().any(|all| all.saved.is_some()) => V0_6,
            BatchOp::Add(add) if add.recognition.is_some() => V0_5,
            BatchOp::Add(add) if add.absent_at > Index(0) || add.is_extended() => V0_4,
            BatchOp::Add(add) => add.tasks.iter().map(|new| new.task.since()).fold(ALWAYS, Version::max),
            BatchOp::Cancel { .. } => ALWAYS,
            BatchOp::Report(Report { id: _, number, task: _, state: _, result: _, run, revision, tenant }) => {
                latest([(*number == Report::OF_PARENT || *run > 0 || *revision > 0 || tenant.is_some(), V0_5)])
            }
            BatchOp::AdoptReruns | BatchOp::Held(_) | BatchOp::Withdraw { .. } | BatchOp::Skip { .. } => V0_5,
            BatchOp::Rerun(rerun) => rerun.definitions.iter().map(|(_, task)| task.since()).fold(V0_5, Version::max),
            BatchOp::Adopt | BatchOp::Wake { .. } | BatchOp::Expire { .. } => V0_4,
        }
    }
}

/// Returns the first program version that can apply an encoded operation.
pub(crate) fn since(bytes: &[u8]) -> Version {
    decode(bytes).map_or(NEWEST, |op| op.since())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::codec;

    /// Goal: the version of an encoded creation is that of its options, not that of the program.
    #[test]
    fn an_option_has_its_own_version() {
        let since = |options: TaskMetadata| {
            let mut bytes = Vec::new();
            codec::encode(&Op::Create(Create { options: options.stored(), ..Create::new("t", "q", b"1") }), &mut bytes);
            super::since(&bytes)
        };
        assert_eq!(since(TaskMetadata::default()), ALWAYS);
        assert_eq!(since(TaskMetadata { ordering_key: Some("k".into()), ..TaskMetadata::default() }), ALWAYS);
        let retry = Some(OwnBackoff { keeps_base: true, ..OwnBackoff::default() });
        assert_eq!(since(TaskMetadata { retry, ..TaskMetadata::default() }), V0_4);
        assert_eq!(super::since(&[u8::MAX]), NEWEST);
    }
}
