//! Leases ready tasks to a worker.

use std::sync::Arc;

use base::Millis;

use crate::rules::lease::{lease_bounds, time_limit};
use crate::state::packed::Field;
use crate::state::task::{Lease, LeaseDetails, Slot};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::lifecycle::LEASE_EXPIRED;
use crate::task::selection::Selection;
use crate::task::store::TaskStore;
use crate::types::edition::Edition;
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
    let has_kept_apart = claim(store, op, observer, |store, Leased { slot, token, length }| {
        let leased = store.tasks().get(slot);
        let mut task = store.view(leased);
        // Such a worker enforces the limit itself, from the start of the function.
        if let Some(limit) = op.free_slots.and_then(|_| time_limit(store, leased.queue, leased)) {
            Arc::make_mut(task.options.get_or_insert_default()).attempt_timeout = Some(limit);
        }
        grants.push(Grant { task, token, length });
    });
    if op.count == 0 && store.next_for(op).is_some() {
        Outcome::Done
    } else if grants.is_empty() && has_kept_apart {
        Outcome::KeptApart
    } else {
        Outcome::Claimed(grants)
    }
}

/// Leases ready tasks until the claim has its number or its size, or finds no further task. Returns whether it has
/// met a suspect that its holder cannot take.
pub(crate) fn claim(
    store: &mut TaskStore,
    claim: &Claim<'_>,
    observer: &mut impl TaskObserver,
    mut on_leased: impl FnMut(&TaskStore, Leased),
) -> bool {
    if claim.records_instances {
        store.record_instances();
    }
    let holder = Holder { worker: claim.worker.into(), instance: claim.instance.into() };
    let (mut count, mut has_kept_apart) = (0, false);
    let mut room = claim.bytes_max.unwrap_or(u64::MAX);
    while count < claim.count {
        let Some(selection) = store.next_for(claim) else { break };
        if store.selected(&selection).has_expired(store.clocks().schedule) {
            // The due phase has reached its limit before this task. The end of one with any key can need rows on disk.
            let task = store.selected(&selection);
            if (store.edition() >= Edition::V6 && (task.has_keys() || task.has(Field::IdempotencyKey)))
                || !store.count_expiry()
            {
                store.wake_claims(selection.queue);
                break;
            }
            store.expire(store.first_of(&selection), observer);
            continue;
        }
        if store.is_kept_apart(store.selected(&selection), claim) {
            has_kept_apart = true;
            if !store.delay_suspect(&selection, claim) {
                store.wake_claims(selection.queue);
                break;
            }
            continue;
        }
        let is_prefetched = claim.free_slots.is_some_and(|slots| count >= slots);
        if is_prefetched && needs_free_slot(store, &selection, claim.tenant) {
            store.wake_claims(selection.queue);
            break;
        }
        // A ready task does not change, so this is the time at which it became ready.
        let waited = store.clocks().schedule - store.selected(&selection).updated_at;
        let size = store.selected(&selection).size();
        if size > room && count > 0 {
            break;
        }
        room = room.saturating_sub(size);
        let leased = lease(store, &selection, claim, &holder, is_prefetched);
        store.count_transition(selection.queue, Transition::Claimed { waited });
        on_leased(store, leased);
        count += 1;
    }
    has_kept_apart
}

/// Returns whether a task must start as soon as it is claimed: a limit counts its lease, it can expire, or it may have
/// killed its last worker.
fn needs_free_slot(store: &TaskStore, selection: &Selection, tenant: &str) -> bool {
    let task = store.selected(selection);
    store.queue_policy(selection.queue).is_some_and(|own| own.limits.counts_leases())
        || store.tasks().tenant(tenant).is_some_and(|tenant| tenant.limiter.is_some())
        || task.expires_at().is_some()
        || task.text(Field::LastError) == Some(LEASE_EXPIRED)
}

fn lease(
    store: &mut TaskStore,
    selection: &Selection,
    claim: &Claim<'_>,
    holder: &Holder,
    is_prefetched: bool,
) -> Leased {
    let worker = claim.worker;
    let attempt = store.selected(selection).attempts + 1;
    let token = store.next_lease_token(attempt);
    let limit = time_limit(store, selection.queue, store.selected(selection));
    let length = lease_bounds(store, selection.queue).clamp(claim.lease).min(limit.unwrap_or(Millis::MAX));
    let deadline = store.clocks().lease + length;
    let until = store.clocks().schedule + length;
    let latest = limit.filter(|_| !is_prefetched).map(|limit| store.clocks().lease + limit);
    let details = LeaseDetails { instance: holder.instance.clone(), latest, is_prefetched }.stored();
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
