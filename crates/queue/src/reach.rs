//! Names the tasks that an operation or a query can touch, so that they are in memory before it runs.
//!
//! Naming too much costs a read. Naming too little would make replicas differ, so no `match` here has a wildcard for
//! operations.

use crate::features::schedules::Schedules;
use crate::format::create::{is_creation, plain_creation};
use crate::format::{codec, record};
use crate::state::paging::Scope;
use crate::task::paging::prepare::Reach;
use crate::task::store::TaskStore;
use crate::types::callbacks::CallbackOp;
use crate::types::create::{Create, CreationKey};
use crate::types::id::TaskKey;
use crate::types::idempotency::scope_digest;
use crate::types::op::{Op, Redrive, SetPolicy};
use crate::types::outbox::OutboxOp;
use crate::types::query::Query;
use crate::types::schedules::ScheduleOp;
use crate::types::spread::Mirror;

/// The state through which operations find tasks that they do not name. Within an entry it can only come to refer to
/// tasks that the entry has created or redriven.
pub(crate) struct References<'s> {
    pub(crate) store: &'s TaskStore,
    pub(crate) schedules: &'s Schedules,
}

impl References<'_> {
    pub(crate) fn of_entry<'a>(&self, operations: impl Iterator<Item = &'a [u8]>) -> Reach<'a> {
        let mut reach = Reach::default();
        operations.for_each(|operation| self.add(operation, &mut reach));
        reach
    }

    pub(crate) fn of_query<'a>(&self, query: &'a Query) -> Reach<'a> {
        match query {
            Query::Task { id, .. }
            | Query::TaskAfter { id, .. }
            | Query::History { id, .. }
            | Query::Lease { id, .. } => Reach { tasks: vec![(id.key, Scope::Live)], ..Reach::default() },
            Query::Repeats(operations) => self.of_entry(operations.iter().map(|operation| &**operation)),
            _ => Reach::default(),
        }
    }

    fn add<'a>(&self, operation: &'a [u8], reach: &mut Reach<'a>) {
        // This spares most creations the decoding of their options.
        if is_creation(operation) && plain_creation(operation).is_ok_and(|create| self.bound_task(&create).is_none()) {
            return;
        }
        // Apply stops at an unknown operation.
        let Ok(op) = codec::decode(operation) else { return };
        let live = |task| (task, Scope::Live);
        let ended = |task| (task, Scope::Ended);
        match op {
            Op::Create(create) => {
                let is_unique = create.options.as_ref().is_some_and(|options| options.idempotency_mode.is_some());
                reach.tasks.extend(self.bound_task(&create).filter(|_| is_unique).map(live));
            }
            Op::Claim(claim) => {
                reach.claims_follow_policy |= !reach.policies.is_empty();
                let any = claim.commands.is_empty().then_some(None);
                for command in claim.commands.iter().copied().map(Some).chain(any) {
                    *reach.claims.entry((claim.tenant, command)).or_default() += usize::from(claim.count);
                }
            }
            // The lease may have ended, and the refusal depends on the state of the task.
            Op::Extend { lease, .. }
            | Op::Progress { lease, .. }
            | Op::Save { lease, .. }
            | Op::Log { lease, .. }
            | Op::EndAttempt { lease, .. } => reach.tasks.push(live(lease.task)),
            Op::Cancel { task, .. } => reach.tasks.push(live(task)),
            Op::Edit(edit) | Op::Rewrite(edit) => reach.tasks.push(live(edit.task)),
            Op::Readmit(redrive) | Op::Redrive(redrive) => {
                reach.tasks.push(ended(redrive.task));
                reach.tasks.extend(self.rivals(&redrive).into_iter().flatten().flatten().map(live));
            }
            Op::Amend(amend) => reach.tasks.push(ended(amend.task)),
            Op::Delete(delete) => reach.tasks.push(ended(delete.task)),
            Op::Discard(discard) => reach.tasks.push(ended(discard.task)),
            Op::Callback(CallbackOp::End(end)) => reach.tasks.push(ended(end.id.task)),
            Op::Callback(CallbackOp::Resend(resend)) => reach.tasks.push(ended(resend.task)),
            Op::Schedule(ScheduleOp::Step(step)) => reach.tasks.extend(self.schedules.overlapped(&step).map(live)),
            Op::BulkStep(step) => step.items.iter().for_each(|item| self.add(item, reach)),
            Op::Outbox(OutboxOp::Deliver(delivery)) => delivery.operations.iter().for_each(|op| self.add(op, reach)),
            Op::SetPolicy(SetPolicy { tenant, command, policy, .. })
            | Op::Mirror(Mirror { tenant, command, policy, .. }) => {
                reach.closes_queues = true;
                reach.policies.push((tenant, command, policy));
            }
            Op::Pause { .. } | Op::DeleteQueue { .. } => reach.closes_queues = true,
            // A batch changes tasks only through the outbox. Its tasks, and those of schedules, have no unique keys.
            Op::Batch(_)
            | Op::Callback(
                CallbackOp::Begin
                | CallbackOp::Retry { .. }
                | CallbackOp::Adopt
                | CallbackOp::Keep { .. }
                | CallbackOp::Restart(_),
            )
            | Op::Schedule(
                ScheduleOp::Set(_) | ScheduleOp::SetAmongMany(_) | ScheduleOp::Pause { .. } | ScheduleOp::Remove(_),
            )
            | Op::Outbox(OutboxOp::Confirm { .. })
            | Op::BulkStart(_)
            | Op::BulkSetState { .. }
            | Op::Resume { .. }
            | Op::SpreadIfNew { .. }
            | Op::LimitTenant { .. }
            | Op::SetQuota { .. }
            | Op::SetStorageQuota { .. }
            | Op::Subscription(_)
            | Op::Declare(_)
            | Op::SetOwned(_)
            | Op::Configure(_)
            | Op::Conserve(_)
            | Op::AllowPaging { .. }
            | Op::AdoptRules { .. }
            | Op::CountOutage(_)
            | Op::DoubtTime(_)
            | Op::PostponeDeletion(_)
            | Op::ResetTime
            | Op::PutValue(_)
            | Op::DeleteValues(_)
            | Op::Publish { .. }
            | Op::ForgetSessions { .. } => {}
        }
    }

    /// Returns the task to which the key of a creation is bound.
    fn bound_task(&self, create: &Create<'_>) -> Option<TaskKey> {
        let CreationKey::Ordinary(key) = create.key? else { return None };
        self.store.bound_task(&key.scope)
    }

    /// Returns the tasks that have the unique key and the turn of a task that is redriven.
    fn rivals(&self, redrive: &Redrive<'_>) -> Option<[Option<TaskKey>; 2]> {
        let task = record::decode(redrive.record, self.store.id(redrive.task.0)).ok()?;
        let options = task.options.as_ref()?;
        let scope = options.idempotency_mode.map(|_| scope_digest(&task.tenant, &task.command, &task.idempotency_key));
        let turn = self.store.queue_id(&task.tenant, &task.command).zip(options.ordering_key.as_deref());
        let holder = turn.and_then(|(queue, name)| self.store.turn_holder(queue, name));
        Some([scope.and_then(|scope| self.store.bound_task(&scope)), holder.map(TaskKey)])
    }
}
