//! Leases ready tasks to a worker.

use std::sync::Arc;

use base::Millis;

use crate::rules::lease::lease_bounds;
use crate::state::packed::Field;
use crate::state::task::{Lease, LeaseDetails, Slot};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::selection::Selection;
use crate::task::store::TaskStore;
use crate::types::history::HistoryKind;
use crate::types::id::LeaseToken;
use crate::types::op::Claim;
use crate::types::outcome::{Grant, Outcome};
use crate::types::signal::Transition;
use crate::types::task_state::State;

/// A task that a claim has leased.
pub(crate) struct Leased {
    slot: Slot,
    token: LeaseToken,
    length: Millis,
}

/// The names of a claim, which its leases share.
struct Holder {
    worker: Arc<str>,
    instance: Arc<str>,
}

/// Applies a claim whose client waits for the outcome.
pub(crate) fn outcome(store: &mut TaskStore, op: &Claim<'_>, observer: &mut impl TaskObserver) -> Outcome {
    let mut grants = Vec::with_capacity(usize::from(op.count).min(store.tasks().len()));
    claim(store, op, observer, |store, Leased { slot, token, length }| {
        grants.push(Grant { task: store.view(store.tasks().get(slot)), token, length });
    });
    if op.count == 0 && store.next_for(op).is_some() { Outcome::Done } else { Outcome::Claimed(grants) }
}

/// Leases ready tasks until the claim has its number or its size, or finds no further task.
pub(crate) fn claim(
    store: &mut TaskStore,
    claim: &Claim<'_>,
    observer: &mut impl TaskObserver,
    mut on_leased: impl FnMut(&TaskStore, Leased),
) {
    if claim.records_instances {
        store.record_instances();
    }
    let holder = Holder { worker: claim.worker.into(), instance: claim.instance.into() };
    let mut count = 0;
    let mut room = claim.bytes_max.unwrap_or(u64::MAX);
    while count < claim.count {
        let Some(selection) = store.next_for(claim) else { break };
        if store.selected(&selection).has_expired(store.clocks().schedule) {
            // The due phase has reached its limit before this task. The end of one with any key can need rows on disk.
            let task = store.selected(&selection);
            if (store.has_adopted() && (task.has_keys() || task.has(Field::IdempotencyKey))) || !store.count_expiry() {
                store.wake_claims(selection.queue);
                break;
            }
            store.expire(store.first_of(&selection), observer);
            continue;
        }
        // A ready task does not change, so this is the time at which it became ready.
        let waited = store.clocks().schedule - store.selected(&selection).updated_at;
        let size = store.selected(&selection).size();
        if size > room && count > 0 {
            break;
        }
        room = room.saturating_sub(size);
        let leased = lease(store, &selection, claim, &holder);
        store.count_transition(selection.queue, Transition::Claimed { waited });
        on_leased(store, leased);
        count += 1;
    }
}

fn lease(store: &mut TaskStore, selection: &Selection, claim: &Claim<'_>, holder: &Holder) -> Leased {
    let worker = claim.worker;
    let attempt = store.selected(selection).attempts + 1;
    let token = store.next_lease_token(attempt);
    let max_run = store.queue_policy(selection.queue).and_then(|policy| policy.max_run);
    let own = store.selected(selection).attempt_timeout();
    let limit = max_run.into_iter().chain(own).min();
    let length = lease_bounds(store, selection.queue).clamp(claim.lease).min(limit.unwrap_or(Millis::MAX));
    let deadline = store.clocks().lease + length;
    let until = store.clocks().schedule + length;
    let latest = limit.map(|limit| store.clocks().lease + limit);
    let details = LeaseDetails { instance: holder.instance.clone(), latest }.stored();
    let LeaseToken { index, suffix, .. } = token;
    let since = Some(store.clocks().schedule);
    let lease = Lease { worker: holder.worker.clone(), index, suffix, deadline, until, since, details };
    let slot = store.become_leased(selection, lease);
    let (from, to) = (Some(State::Ready), Some(State::Leased));
    store.note(
        slot,
        HistoryKind::Claimed,
        &HistoryNote { from, to, worker, attempt, lease: Some(length), ..HistoryNote::default() },
    );
    Leased { slot, token, length }
}
