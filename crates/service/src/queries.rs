//! The queries of the queue, each with the type of its answer.
//!
//! The state machine has one enum for all queries and one for all answers. Only this file knows which belong together.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Index, Millis, ScheduleTime};
use queue::account;
use queue::admission::{Demand, ShardUsage, Storage};
use queue::batches::{BatchDuties, BatchId, BatchOf, BatchRow, Hold, IdlePage, Located, RoomLimit};
use queue::bulk::Operation;
use queue::channels::{MessagePage, MessagesOf};
use queue::history::Terms;
use queue::op::Claim;
use queue::outbox::{Dispatch, Mark};
use queue::outcome::{Holding, Offer, OwnedCredential, QueueStats, QueuesOf};
use queue::queue_policy::{QuotaView, TenantLimits};
use queue::schedules::{DuePlace, SchedulePage, SchedulesOf};
use queue::subscriptions::Subscription;
use queue::values::{ValuePage, ValuesOf};
use queue::webhooks::{CallbackPage, CallbacksOf};
use queue::{Answer, Op, Policy, Query, Rejection, TaskId, TaskView, codec};

/// A query whose answer is a `T`.
#[derive(Clone)]
pub struct Question<T> {
    query: Query,
    read: fn(Answer) -> Option<T>,
}

impl<T> Question<T> {
    fn new(query: Query, read: fn(Answer) -> Option<T>) -> Question<T> {
        Question { query, read }
    }

    pub(crate) fn into_parts(self) -> (Query, fn(Answer) -> Option<T>) {
        (self.query, self.read)
    }
}

/// The result of a search for a task in memory.
#[derive(Clone, Debug)]
pub enum Lookup {
    /// The task is live, or has ended recently.
    Found(Arc<TaskView>),
    /// Only the checkpoint can have the task.
    NotInMemory {
        /// Slices of the checkpoint whose rows of this task are outdated.
        dropped: Vec<u32>,
    },
}

fn lookup(answer: Answer) -> Option<Lookup> {
    match answer {
        Answer::Task(task) => Some(Lookup::Found(task)),
        Answer::NotLive { dropped } => Some(Lookup::NotInMemory { dropped }),
        _ => None,
    }
}

/// Finds a task in memory. With `until_ended`, a waiting read returns when the task has ended.
pub fn task(tenant: Arc<str>, id: TaskId, until_ended: bool) -> Question<Lookup> {
    Question::new(Query::Task { tenant, id, until_ended }, lookup)
}

/// Finds a task in memory. A waiting read returns when the task has changed after `index`.
pub fn task_after(tenant: Arc<str>, id: TaskId, index: Index) -> Question<Lookup> {
    Question::new(Query::TaskAfter { tenant, id, index }, lookup)
}

/// Finds a task in memory with its history. A waiting read returns when the task has changed after `after`.
pub fn history(tenant: Arc<str>, id: TaskId, after: Option<Index>) -> Question<Lookup> {
    Question::new(Query::History { tenant, id, after }, lookup)
}

/// Reads the terms of the log, and the applied index.
pub fn terms() -> Question<(Terms, Option<Index>)> {
    Question::new(Query::Terms, |answer| match answer {
        Answer::Terms { terms, applied } => Some((terms, applied)),
        _ => None,
    })
}

/// Checks whether `credential` proves the lease of a task.
pub fn lease(tenant: Arc<str>, id: TaskId, credential: OwnedCredential) -> Question<Result<(), Rejection>> {
    Question::new(Query::Lease { tenant, id, credential }, |answer| match answer {
        Answer::Lease(held) => Some(held),
        _ => None,
    })
}

/// Reads a queue. An unknown queue is empty.
pub fn queue(tenant: Arc<str>, command: Arc<str>) -> Question<Box<QueueStats>> {
    Question::new(Query::Queue { tenant, command }, |answer| match answer {
        Answer::Queue(queue) => Some(queue),
        _ => None,
    })
}

/// Reads what a claim would find.
pub fn offer(claim: Claim<'_>) -> Question<Option<Box<Offer>>> {
    let mut bytes = Vec::new();
    codec::encode(&Op::Claim(claim), &mut bytes);
    Question::new(Query::Offer(bytes.into()), |answer| match answer {
        Answer::Offer(offer) => Some(offer),
        _ => None,
    })
}

/// Reads a page of the queues of a tenant, and the name after which the next page begins.
pub fn queue_page(of: QueuesOf) -> Question<(Vec<QueueStats>, Option<Arc<str>>)> {
    Question::new(Query::QueuesOf(of), |answer| match answer {
        Answer::QueuePage { queues, looked_to } => Some((queues, looked_to)),
        _ => None,
    })
}

/// Reads the queues of all tenants.
pub fn all_queues() -> Question<Vec<QueueStats>> {
    Question::new(Query::Queues, |answer| match answer {
        Answer::Queues(queues) => Some(queues),
        _ => None,
    })
}

/// Reads the limits of a tenant.
pub fn tenant_limits(tenant: Arc<str>) -> Question<TenantLimits> {
    Question::new(Query::Limits(tenant), |answer| match answer {
        Answer::Limits(limits) => Some(limits),
        _ => None,
    })
}

/// Reads the names of the tenants.
pub fn tenants() -> Question<BTreeSet<Arc<str>>> {
    Question::new(Query::Tenants, |answer| match answer {
        Answer::Tenants(names) => Some(names),
        _ => None,
    })
}

/// Reads the quota of a tenant with its usage.
pub fn quota(tenant: Arc<str>) -> Question<QuotaView> {
    Question::new(Query::Quota(tenant), |answer| match answer {
        Answer::Quota(quota) => Some(quota),
        _ => None,
    })
}

/// Reads which workers hold leases.
pub fn holdings(tenant: Arc<str>) -> Question<Vec<Holding>> {
    Question::new(Query::Holdings { tenant }, |answer| match answer {
        Answer::Holdings(holdings) => Some(holdings),
        _ => None,
    })
}

/// Counts the ready tasks of a queue by age. The flag says whether the counts are estimates.
pub fn ages(tenant: Arc<str>, command: Arc<str>, bounds: &'static [Millis]) -> Question<(Vec<u64>, bool)> {
    Question::new(Query::Ages { tenant, command, bounds }, |answer| match answer {
        Answer::Ages { counts, is_estimated } => Some((counts, is_estimated)),
        _ => None,
    })
}

/// Reads operations on many tasks: those of one tenant or of all, and with `running` only those that run.
pub fn bulk_operations(tenant: Option<Arc<str>>, running: bool) -> Question<Vec<Operation>> {
    Question::new(Query::Operations { tenant, running }, |answer| match answer {
        Answer::Operations(operations) => Some(operations),
        _ => None,
    })
}

/// Reads the operations on many tasks that the shard should forget.
pub fn outdated_bulk_operations(now: ScheduleTime) -> Question<Vec<Operation>> {
    Question::new(Query::OutdatedOperations(now), |answer| match answer {
        Answer::Operations(operations) => Some(operations),
        _ => None,
    })
}

/// Reads the contents of a task's artifacts, if they are in memory.
pub fn artifact_contents(id: TaskId) -> Question<Option<Arc<[u8]>>> {
    Question::new(Query::Contents(id), |answer| match answer {
        Answer::Contents(contents) => Some(contents),
        _ => None,
    })
}

/// Reads a page of callbacks.
pub fn callbacks(of: CallbacksOf) -> Question<CallbackPage> {
    Question::new(Query::Callbacks(of), |answer| match answer {
        Answer::Callbacks(page) => Some(page),
        _ => None,
    })
}

/// Reads the subscriptions of one tenant, or of all.
pub fn subscriptions(tenant: Option<Arc<str>>) -> Question<Vec<Subscription>> {
    Question::new(Query::Subscriptions(tenant), |answer| match answer {
        Answer::Subscriptions(subscriptions) => Some(subscriptions),
        _ => None,
    })
}

/// Reads a page of schedules.
pub fn schedules(of: SchedulesOf) -> Question<SchedulePage> {
    Question::new(Query::Schedules(of), |answer| match answer {
        Answer::Schedules(page) => Some(page),
        _ => None,
    })
}

/// Reads a page of schedules in the order of their next times.
pub fn due_schedules(after: Option<DuePlace>, limit: usize) -> Question<SchedulePage> {
    Question::new(Query::DueSchedules { after, limit }, |answer| match answer {
        Answer::Schedules(page) => Some(page),
        _ => None,
    })
}

/// Locates a batch. A waiting read returns when it has no task in transit.
pub fn batch(of: BatchOf) -> Question<Located> {
    Question::new(Query::Batch(of), |answer| match answer {
        Answer::Batch(located) => Some(located),
        _ => None,
    })
}

/// Reads the encoded creation of a task that waits for room, in the shard of its queue.
pub fn held_task(batch: BatchId, number: u32) -> Question<Option<Arc<[u8]>>> {
    Question::new(Query::HeldTask(batch, number), |answer| match answer {
        Answer::HeldTask(creation) => Some(creation),
        _ => None,
    })
}

/// Reads where the tasks of a batch's descendants wait for room.
pub fn held_below(id: BatchId) -> Question<Vec<Hold>> {
    Question::new(Query::HeldBelow(id), |answer| match answer {
        Answer::Holds(holds) => Some(holds),
        _ => None,
    })
}

/// Reads the limit that leaves no room for a task in a queue.
pub fn reached_limit(tenant: Arc<str>, command: Arc<str>) -> Question<Option<RoomLimit>> {
    Question::new(Query::ReachedLimit { tenant, command }, |answer| match answer {
        Answer::ReachedLimit(limit) => Some(limit),
        _ => None,
    })
}

/// Reads a row of a batch, if the checkpoint may not have it yet.
pub fn batch_row(row: BatchRow) -> Question<Option<Arc<[u8]>>> {
    Question::new(Query::BatchRow(row), |answer| match answer {
        Answer::BatchRow(row) => Some(row),
        _ => None,
    })
}

/// Reads whether a batch in memory has received tasks from the request with this key.
pub fn batch_request(id: BatchId, key: [u8; 16]) -> Question<bool> {
    Question::new(Query::BatchRequest(id, key), |answer| match answer {
        Answer::BatchRequest(is_known) => Some(is_known),
        _ => None,
    })
}

/// Reads what the leader must do for batches.
pub fn batch_duties() -> Question<BatchDuties> {
    Question::new(Query::BatchDuties, |answer| match answer {
        Answer::BatchDuties(duties) => Some(duties),
        _ => None,
    })
}

/// Reads a page of the batches that have not changed for a long time.
pub fn idle_batches(after: Option<BatchId>) -> Question<IdlePage> {
    Question::new(Query::IdleBatches(after), |answer| match answer {
        Answer::IdleBatches(page) => Some(page),
        _ => None,
    })
}

/// Reads the last unconfirmed operation to each shard.
pub fn unconfirmed() -> Question<Vec<Mark>> {
    Question::new(Query::Unconfirmed, |answer| match answer {
        Answer::Unconfirmed(marks) => Some(marks),
        _ => None,
    })
}

/// Counts the unconfirmed operations up to `mark`. A waiting read returns at the next confirmation.
pub fn undelivered(mark: Mark) -> Question<u64> {
    Question::new(Query::Undelivered(mark), |answer| match answer {
        Answer::Undelivered(count) => Some(count),
        _ => None,
    })
}

/// Reads what the leader must propose for the outbox.
pub fn outbox() -> Question<Vec<Dispatch>> {
    Question::new(Query::Outbox, |answer| match answer {
        Answer::Outbox(dispatches) => Some(dispatches),
        _ => None,
    })
}

/// Reads why the shard has no room for a task of this tenant.
pub fn refusal(tenant: Arc<str>, demand: Demand) -> Question<Option<Rejection>> {
    Question::new(Query::Refusal(tenant, demand), |answer| match answer {
        Answer::Refusal(answer) => Some(answer),
        _ => None,
    })
}

/// Reads which of these encoded operations are repeats.
pub fn repeats(operations: Vec<Box<[u8]>>) -> Question<Vec<bool>> {
    Question::new(Query::Repeats(operations.into()), |answer| match answer {
        Answer::Repeats(answer) => Some(answer),
        _ => None,
    })
}

/// Finds when the idempotency keys of tasks expire.
pub fn key_ends(keys: Vec<(queue::TaskKey, [u8; 16])>) -> Question<Vec<Option<base::ScheduleTime>>> {
    Question::new(Query::KeyEnds(keys.into()), |answer| match answer {
        Answer::KeyEnds(answer) => Some(answer),
        _ => None,
    })
}

/// Compares an encoded part of a declaration of schedules with the state.
pub fn differs(operation: Arc<[u8]>) -> Question<Result<bool, Rejection>> {
    Question::new(Query::Differs(operation), |answer| match answer {
        Answer::Differs(answer) => Some(answer),
        _ => None,
    })
}

/// Reads whether the last entry has left due tasks for the next one.
pub fn overdue() -> Question<bool> {
    Question::new(Query::Overdue, |answer| match answer {
        Answer::Overdue(answer) => Some(answer),
        _ => None,
    })
}

/// Reads the generated key of webhooks.
pub(crate) fn signing_key() -> Question<Option<[u8; 32]>> {
    Question::new(Query::SigningKey, |answer| match answer {
        Answer::SigningKey(key) => Some(key),
        _ => None,
    })
}

/// Reads what the shard holds.
pub fn usage() -> Question<ShardUsage> {
    Question::new(Query::Usage, |answer| match answer {
        Answer::Usage(answer) => Some(answer),
        _ => None,
    })
}

/// Reads a page of what the tenants take, beginning with the queue of this number.
pub(crate) fn account(first: u32) -> Question<account::Page> {
    Question::new(Query::Account(first), |answer| match answer {
        Answer::Account(page) => Some(page),
        _ => None,
    })
}

/// Reads what a tenant stores in the shard, with its quota.
pub fn storage(tenant: Arc<str>) -> Question<Storage> {
    Question::new(Query::Storage(tenant), |answer| match answer {
        Answer::Storage(answer) => Some(answer),
        _ => None,
    })
}

/// Reads the cluster-wide settings.
pub fn policy() -> Question<Policy> {
    Question::new(Query::Policy, |answer| match answer {
        Answer::Policy(policy) => Some(policy),
        _ => None,
    })
}

/// Finds values.
pub fn values(of: ValuesOf) -> Question<ValuePage> {
    Question::new(Query::Values(of), |answer| match answer {
        Answer::Values(page) => Some(page),
        _ => None,
    })
}

/// Reads a channel.
pub fn messages(of: MessagesOf) -> Question<MessagePage> {
    Question::new(Query::Messages(of), |answer| match answer {
        Answer::Messages(page) => Some(page),
        _ => None,
    })
}
