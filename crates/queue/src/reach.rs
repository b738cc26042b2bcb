//! Names the tasks and idempotency keys that an operation or a query can touch, so that memory has them.
//!
//! For a claim, this module records only how many tasks it can take from which queues. `task::paging` describes
//! which tasks are in memory, and derives the rows to fetch from these numbers.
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
use crate::types::op::{Delete, Discard, Op, Redrive, SetPolicy};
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
            Query::KeyEnds(keys) => Reach { keys: keys.iter().map(|(_, scope)| *scope).collect(), ..Reach::default() },
            Query::Repeats(operations) => self.of_entry(operations.iter().map(|operation| &**operation)),
            _ => Reach::default(),
        }
    }

    fn add<'a>(&self, operation: &'a [u8], reach: &mut Reach<'a>) {
        if let Some(create) = is_creation(operation).then(|| plain_creation(operation).ok()).flatten() {
            reach.keys.extend(self.store.scope_of_creation(&create));
            // This spares most creations the decoding of their options.
            if self.bound_task(&create).is_none() {
                return;
            }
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
                    let delays = || self.store.delays_max(claim.tenant);
                    *reach.claims.entry((claim.tenant, command)).or_insert_with(delays) += usize::from(claim.count);
                }
            }
            // The lease may have ended, and the refusal depends on the state of the task.
            Op::Extend { lease, .. }
            | Op::Progress { lease, .. }
            | Op::Start(lease)
            | Op::Defer(lease)
            | Op::Save { lease, .. }
            | Op::Log { lease, .. }
            | Op::EndAttempt { lease, .. } => reach.tasks.push(live(lease.task)),
            Op::Cancel { task, .. } => reach.tasks.push(live(task)),
            Op::Edit(edit) | Op::Rewrite(edit) => reach.tasks.push(live(edit.task)),
            Op::Readmit(redrive) | Op::Redrive(redrive) => {
                reach.tasks.push(ended(redrive.task));
                self.add_rivals(&redrive, reach);
            }
            Op::Amend(amend) => reach.tasks.push(ended(amend.task)),
            Op::Delete(Delete { task, key, .. }) | Op::Discard(Discard { task, key, .. }) => {
                reach.tasks.push(ended(task));
                reach.keys.extend(key);
            }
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
            // A batch changes tasks only through the outbox. Its tasks and scheduled ones have no idempotency keys.
            Op::Batch(_)
            | Op::Callback(
                CallbackOp::Begin
                | CallbackOp::Retry { .. }
                | CallbackOp::Adopt
                | CallbackOp::Keep { .. }
                | CallbackOp::Restart(_)
                | CallbackOp::Remove(_),
            )
            | Op::Schedule(
                ScheduleOp::Set(_)
                | ScheduleOp::SetAmongMany(_)
                | ScheduleOp::Replace { .. }
                | ScheduleOp::Pause { .. }
                | ScheduleOp::Remove(_),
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
            | Op::Adopt(_)
            | Op::AdoptRules { .. }
            | Op::CountOutage(_)
            | Op::DoubtTime(_)
            | Op::OfferSigningKey(_)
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

    /// Adds the key of a task that is redriven, and the tasks that have its unique key and its turn.
    fn add_rivals(&self, redrive: &Redrive<'_>, reach: &mut Reach<'_>) {
        let Ok(task) = record::decode(redrive.record, self.store.id(redrive.task.0)) else { return };
        let text = Some(&task.idempotency_key).filter(|text| !text.is_empty());
        let scope = text.map(|text| scope_digest(&task.tenant, &task.command, text));
        reach.keys.extend(scope);
        let Some(options) = &task.options else { return };
        let rival = options.idempotency_mode.and(scope).and_then(|scope| self.store.bound_task(&scope));
        let turn = self.store.queue_id(&task.tenant, &task.command).zip(options.ordering_key.as_deref());
        let holder = turn.and_then(|(queue, name)| self.store.turn_holder(queue, name)).map(TaskKey);
        reach.tasks.extend(rival.into_iter().chain(holder).map(|task| (task, Scope::Live)));
    }
}
