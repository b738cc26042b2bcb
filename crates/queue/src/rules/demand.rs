//! The demand of each operation.

use crate::format::codec;
use crate::format::create::is_creation;
use crate::types::admission::{Demand, RESERVED_RESULT_BYTES, TASK_BYTES};
use crate::types::batches::{AddTasks, BatchOp};
use crate::types::op::{End, Op};
use crate::types::outbox::OutboxOp;
use crate::types::schedules::ScheduleOp;

impl AddTasks<'_> {
    /// Returns what the request demands, unless it is a repeat.
    pub fn demand(&self) -> Demand {
        let bytes = self.tasks.iter().map(|part| TASK_BYTES as usize + part.task.payload.len()).sum();
        if self.parent.is_some() { Demand::Continues(bytes) } else { Demand::AddsToBatch }
    }
}

impl Op<'_> {
    /// Returns whether a shard can recognise the operation as a repeat.
    pub fn can_repeat(&self) -> bool {
        match self {
            Op::Create(create) => create.key.is_some(),
            Op::SetOwned(_)
            | Op::Edit(_)
            | Op::Rewrite(_)
            | Op::Save { .. }
            | Op::Log { .. }
            | Op::SetPolicy(_)
            | Op::Pause { .. }
            | Op::EndAttempt { .. } => true,
            op => matches!(
                op,
                Op::Batch(_)
                    | Op::Schedule(ScheduleOp::Set(_) | ScheduleOp::SetAmongMany(_) | ScheduleOp::Replace { .. })
            ),
        }
    }

    /// Returns what the operation demands, unless it is a repeat. An error demands nothing: without room, its sender
    /// shortens it to what the task has reserved.
    pub fn demand(&self) -> Demand {
        match self {
            Op::Create(create) if create.is_successor() => Demand::Continues(create.payload.len()),
            Op::Create(_) => Demand::AddsTasks,
            Op::Schedule(ScheduleOp::Step(step)) if step.run.is_some() => Demand::AddsTasks,
            Op::Batch(BatchOp::Add(added)) if !added.tasks.is_empty() => added.demand(),
            Op::Batch(BatchOp::Rerun(rerun)) if !rerun.definitions.is_empty() => Demand::AddsToBatch,
            Op::Outbox(OutboxOp::Deliver(delivery)) if delivery.operations.iter().any(|op| is_creation(op)) => {
                Demand::StartsTasks
            }
            // Only its sender knows the former payload of an ended task, and demands the growth.
            Op::Redrive(_) | Op::Readmit(_) => Demand::ReturnsTasks,
            // Among the items of a step, only redrives demand something.
            Op::BulkStep(step) => {
                let mut demands = step.items.iter().filter_map(|item| codec::decode(item).ok()).map(|op| op.demand());
                demands.find(|demand| *demand != Demand::Nothing).unwrap_or(Demand::Nothing)
            }
            Op::Log { .. } | Op::Pause { .. } | Op::SpreadIfNew { .. } => Demand::Stores,
            Op::SetPolicy(set) if set.policy.is_some() => Demand::Stores,
            Op::Schedule(ScheduleOp::Set(_) | ScheduleOp::SetAmongMany(_) | ScheduleOp::Replace { .. }) => {
                Demand::GrowsPayload
            }
            Op::SetOwned(owned) if !owned.schedules.is_empty() => Demand::GrowsPayload,
            Op::Save { values, .. } => {
                Demand::GrowsTask(values.iter().map(|(name, value)| name.len() + value.len()).sum())
            }
            Op::Edit(edit) | Op::Rewrite(edit) => edit.payload.map_or(Demand::Nothing, |_| Demand::GrowsPayload),
            Op::Amend(amend) => Demand::EndsTask(amend.record.len()),
            Op::EndAttempt { end, .. } => {
                let (bytes, artifacts) = match end {
                    End::Release { .. } | End::Retry { .. } => return Demand::Nothing,
                    End::Resubmit { payload, .. } => return Demand::GrowsTask(payload.len()),
                    End::Complete { result, remark, artifacts } => (result.len() + remark.len(), artifacts),
                    End::Fail { result, artifacts, .. } => (result.map_or(0, <[u8]>::len), artifacts),
                };
                Demand::EndsTask(bytes + artifacts.iter().map(|(about, _)| about.stored_bytes()).sum::<usize>())
            }
            // A value is the result of a task, but no task has reserved its room.
            Op::PutValue(put) => Demand::EndsTask(put.bytes().max(RESERVED_RESULT_BYTES + 1)),
            // These free room, serve admitted tasks, or store little and have limits of their own.
            Op::Claim(_)
            | Op::Extend { .. }
            | Op::Progress { .. }
            | Op::Start(_)
            | Op::Defer(_)
            | Op::Cancel { .. }
            | Op::Delete(_)
            | Op::Discard(_)
            | Op::BulkStart(_)
            | Op::BulkSetState { .. }
            | Op::Resume { .. }
            | Op::SetPolicy(_)
            | Op::Mirror(_)
            | Op::LimitTenant { .. }
            | Op::SetQuota { .. }
            | Op::SetStorageQuota { .. }
            | Op::DeleteQueue { .. }
            | Op::Callback(_)
            | Op::Subscription(_)
            | Op::Schedule(_)
            | Op::Declare(_)
            | Op::SetOwned(_)
            | Op::DeleteValues(_)
            | Op::Publish { .. }
            | Op::ForgetSessions { .. }
            | Op::Batch(_)
            | Op::Outbox(_)
            | Op::Configure(_)
            | Op::Conserve(_)
            | Op::AllowPaging { .. }
            | Op::Adopt(_)
            | Op::AdoptRules { .. }
            | Op::CountOutage(_)
            | Op::DoubtTime(_)
            | Op::OfferSigningKey(_)
            | Op::PostponeDeletion(_)
            | Op::ResetTime => Demand::Nothing,
        }
    }
}
