//! Answers queries, which change nothing.

use std::sync::Arc;

use base::Index;
use base::machine::WaitKey;

use crate::features::list::{Features, Observers};
use crate::features::outbox::confirmation_by;
use crate::format::codec;
use crate::read::capacity::Capacity;
use crate::read::stats::{ages, changed_queues, holdings, page, stats};
use crate::rules::lease::leased_slot;
use crate::rules::limits::reached_limit;
use crate::state::task::{Lease, Slot, Task};
use crate::state::wait_keys::change_of;
use crate::task::store::TaskStore;
use crate::types::bulk::BulkState;
use crate::types::id::TaskId;
use crate::types::op::{Credential, LeaseRef, Op};
use crate::types::query::{Answer, OwnedCredential, Query};
use crate::types::stats::QueueStats;
use crate::types::task::TaskView;

/// Returns the answer, and the key for which the query must wait if the answer is not the one that it asks for yet.
pub(crate) fn answer(
    store: &TaskStore,
    features: &Features,
    capacity: &Capacity<'_>,
    query: &Query,
) -> (Answer, Option<WaitKey>) {
    let Features { bulk, subscriptions, schedules, owners, held, values, channels, observers } = features;
    let Observers { callbacks, batches, outbox } = observers;
    let now = store.clocks().schedule;
    match query {
        Query::Task { tenant, id, until_ended } => {
            let waits = *until_ended && find(store, tenant, *id).is_some();
            (task(store, tenant, *id), waits.then(|| change_of(id.key.0)))
        }
        Query::TaskAfter { tenant, id, index } => {
            let answer = task(store, tenant, *id);
            let waits = find(store, tenant, *id).is_some() && !store.changes().has_changed(id.key.0, *index);
            (answer, waits.then(|| change_of(id.key.0)))
        }
        Query::History { tenant, id, after } => {
            let Some(slot) = find(store, tenant, *id) else {
                return (task(store, tenant, *id), None);
            };
            let task = store.tasks().get(slot);
            let history = task.history().to_vec();
            let waits = after.is_some_and(|after| !store.changes().has_changed(id.key.0, after));
            let view = TaskView { history, ..view_of(store, task) };
            (Answer::Task(Arc::new(view)), waits.then(|| change_of(id.key.0)))
        }
        Query::Terms => {
            let applied = Some(store.entry().index).filter(|index| *index > Index(0));
            (Answer::Terms { terms: store.terms().clone(), applied }, None)
        }
        Query::Lease { tenant, id, credential } => {
            let credential = match credential {
                OwnedCredential::Token(token) => Credential::Token(*token),
                OwnedCredential::Worker(worker) => Credential::Worker(worker),
                OwnedCredential::Unknown => Credential::Unknown,
            };
            let lease = LeaseRef { tenant, task: id.key, credential };
            (Answer::Lease(leased_slot(store, &lease).map(|_| ())), None)
        }
        Query::Offer(operation) => {
            let Ok(Op::Claim(claim)) = codec::decode(operation) else { return (Answer::Offer(None), None) };
            (Answer::Offer(store.offer_for(&claim).map(Box::new)), None)
        }
        Query::Tenants => (Answer::Tenants(store.tenants().chain(schedules.tenants()).cloned().collect()), None),
        Query::Limits(tenant) => (Answer::Limits(store.tenant_limits(tenant)), None),
        Query::Quota(tenant) => (Answer::Quota(store.quota(tenant)), None),
        Query::Queue { tenant, command } => {
            let known = store.queue_id(tenant, command).map(|queue| stats(store, store.tasks().queue(queue)));
            let unknown = || QueueStats {
                tenant: tenant.clone(),
                command: command.clone(),
                is_spread: store.parts().get(tenant, command).is_some(),
                has_returned: store.parts().get(tenant, command).is_some_and(|part| part.spread.has_returned()),
                ..QueueStats::default()
            };
            (Answer::Queue(Box::new(known.unwrap_or_else(unknown))), None)
        }
        Query::Queues => {
            (Answer::Queues(store.tasks().queues().iter().map(|queue| stats(store, queue)).collect()), None)
        }
        Query::QueuesOf(of) => (page(store, of), None),
        Query::Changes { since, limit } => (changed_queues(store, *since, *limit), None),
        Query::Holdings { tenant } => (Answer::Holdings(holdings(store, tenant)), None),
        Query::Ages { tenant, command, bounds } => {
            let queue = store.queue_id(tenant, command).map(|queue| store.tasks().queue(queue));
            (ages(store, queue, bounds), None)
        }
        Query::Operations { tenant, running } => {
            let of = bulk.of(tenant.as_deref());
            let asked = of.filter(|operation| !running || operation.state == BulkState::Running);
            (Answer::Operations(asked.cloned().collect()), None)
        }
        Query::OutdatedOperations(time) => (Answer::Operations(bulk.outdated(*time).cloned().collect()), None),
        Query::Contents(id) => (Answer::Contents(store.contents(*id)), None),
        Query::Callbacks(of) => {
            (Answer::Callbacks(callbacks.page(of, store.clocks().lease, store.overdue_slices())), None)
        }
        Query::Subscriptions(tenant) => {
            (Answer::Subscriptions(subscriptions.of(tenant.as_deref()).cloned().collect()), None)
        }
        Query::Schedules(of) => {
            (Answer::Schedules(schedules.page(of, now, &|found| capacity.refusal_of_run(found))), None)
        }
        Query::DueSchedules { after, limit } => {
            (Answer::Schedules(schedules.due_page(*after, *limit, now, &|found| capacity.refusal_of_run(found))), None)
        }
        Query::Batch(of) => {
            let (located, wait) = batches.locate(of);
            (Answer::Batch(located), wait)
        }
        Query::HeldTask(batch, number) => (Answer::HeldTask(held.creation(*batch, *number)), None),
        Query::HeldBelow(id) => (Answer::Holds(batches.held_below(id)), None),
        Query::ReachedLimit { tenant, command } => {
            (Answer::ReachedLimit(store.queue_id(tenant, command).and_then(|queue| reached_limit(store, queue))), None)
        }
        Query::BatchRow(row) => (Answer::BatchRow(batches.unsaved(*row)), None),
        Query::BatchRequest(id, key) => (Answer::BatchRequest(batches.has_request(id, key)), None),
        Query::BatchDuties => (Answer::BatchDuties(batches.duties(store.entry().index, now)), None),
        Query::IdleBatches(after) => (Answer::IdleBatches(batches.idle_page(*after, now)), None),
        Query::Unconfirmed => (Answer::Unconfirmed(outbox.unconfirmed()), None),
        Query::Undelivered(mark) => {
            let count = outbox.undelivered(*mark);
            (Answer::Undelivered(count), (count > 0).then(|| confirmation_by(mark.to)))
        }
        Query::Refusal(tenant, demand) => (Answer::Refusal(capacity.refusal_for(tenant, *demand)), None),
        Query::Repeats(operations) => {
            let repeats = operations.iter().map(|bytes| codec::decode(bytes).is_ok_and(|op| capacity.is_repeat(&op)));
            (Answer::Repeats(repeats.collect()), None)
        }
        Query::KeyEnds(keys) => {
            (Answer::KeyEnds(keys.iter().map(|(task, scope)| store.key_end(*task, scope)).collect()), None)
        }
        Query::Differs(operation) => {
            let differs = match codec::decode(operation) {
                Ok(Op::Declare(declare)) => Ok(!owners.is_in_effect(&declare)),
                Ok(Op::SetOwned(owned)) => schedules.differs(&owned),
                _ => Ok(true),
            };
            (Answer::Differs(differs), None)
        }
        Query::Values(of) => {
            let (page, wait) = values.answer(of, store.clocks().lease);
            (Answer::Values(page), wait)
        }
        Query::Messages(of) => {
            let (page, wait) = channels.answer(of);
            (Answer::Messages(page), wait)
        }
        Query::Overdue => (Answer::Overdue(store.is_overdue()), None),
        Query::SigningKey => (Answer::SigningKey(store.signing_key()), None),
        Query::Usage => (Answer::Usage(capacity.usage()), None),
        Query::Account(first) => (Answer::Account(capacity.account(*first)), None),
        Query::Storage(tenant) => (Answer::Storage(capacity.stored(tenant)), None),
        Query::Outbox => (Answer::Outbox(outbox.dispatches(store.ids())), None),
        Query::Policy => (Answer::Policy(*store.policy()), None),
    }
}

/// Returns a task if it is live or has ended recently.
fn task(store: &TaskStore, tenant: &str, id: TaskId) -> Answer {
    if let Some(slot) = find(store, tenant, id) {
        return Answer::Task(Arc::new(view_of(store, store.tasks().get(slot))));
    }
    let recent = store.unsaved_task(tenant, id);
    recent.map_or_else(|| Answer::NotLive { dropped: store.outdated_slices(id.key.0) }, Answer::Task)
}

fn view_of(store: &TaskStore, task: &Task) -> TaskView {
    TaskView { instance: task.lease().and_then(Lease::instance), ..store.view(task) }
}

fn find(store: &TaskStore, tenant: &str, id: TaskId) -> Option<Slot> {
    store.live(tenant, id.key).filter(|_| store.id(id.key.0) == id)
}
