//! The operations of a worker on its lease: which worker may act on a task, and until when.

use base::{LeaseTime, Millis};

use crate::rules::limits::check_payload;
use crate::state::task::{Lease, Slot, Task};
use crate::task::context::TaskObserver;
use crate::task::events::HistoryNote;
use crate::task::lifecycle::{AttemptEnd, Ending};
use crate::task::store::TaskStore;
use crate::types::backoff::RetryDelay;
use crate::types::failure::Failure;
use crate::types::history::HistoryKind;
use crate::types::logs::AttemptLog;
use crate::types::op::{Credential, End, LeaseRef};
use crate::types::options::{EXPIRED, PROGRESS_BYTES_MAX, Progress, SAVED_BYTES_MAX, pair_bytes};
use crate::types::outcome::Outcome;
use crate::types::policy::LeaseBounds;
use crate::types::rejection::Rejection;
use crate::types::task_state::State;

/// Returns the bounds for the length of a queue's leases.
pub(super) fn lease_bounds(store: &TaskStore, queue: u32) -> LeaseBounds {
    store.queue_policy(queue).map_or(store.policy().lease, |own| own.lease(store.policy()))
}

/// Returns the maximum time of an attempt of a task in `queue`.
pub(super) fn time_limit(store: &TaskStore, queue: u32, task: &Task) -> Option<Millis> {
    store.queue_policy(queue).and_then(|policy| policy.max_run).into_iter().chain(task.attempt_timeout()).min()
}

/// Returns the task if the caller holds its lease now.
///
/// Checks the deadline in the task's record, not a timer: the lease ends at its deadline, even if the due phase has not
/// processed it yet.
pub(crate) fn leased_slot(store: &TaskStore, lease: &LeaseRef<'_>) -> Result<Slot, Rejection> {
    let slot = store.live(lease.tenant, lease.task).ok_or(Rejection::NotLive)?;
    check(store.tasks().get(slot), &lease.credential, store.clocks().lease).map(|()| slot)
}

/// Extends a lease. Its deadline never moves back, and never beyond the time limit of the attempt.
pub(crate) fn extend(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    length: Option<Millis>,
) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    let task = store.tasks().get(slot);
    let length = lease_bounds(store, task.queue).clamp(length);
    let lease = task.lease().expect("it is held");
    let latest = match lease.is_prefetched() {
        // The task can start at any time.
        true => limit_from_now(store, task),
        false => lease.details.as_ref().and_then(|details| details.latest),
    };
    let asked = store.clocks().lease + length;
    let deadline = lease.deadline.max(latest.map_or(asked, |latest| asked.min(latest)));
    let remaining = deadline - store.clocks().lease;
    let until = store.clocks().schedule + remaining;
    store.note_extension(store.tasks().get(slot).queue, lease.holder());
    store.move_deadline(slot, deadline, until);
    note_lease(store, slot, HistoryKind::Extended, State::Leased, Some(remaining));
    Ok(Outcome::Extended { remaining, until, cancel_requested: store.tasks().get(slot).cancel_requested })
}

fn limit_from_now(store: &TaskStore, task: &Task) -> Option<LeaseTime> {
    time_limit(store, task.queue, task).map(|limit| store.clocks().lease + limit)
}

/// Records that the function of a task starts now.
pub(crate) fn start(store: &mut TaskStore, lease: &LeaseRef<'_>) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    let latest = limit_from_now(store, store.tasks().get(slot));
    store.change_lease(slot, |details| (details.is_prefetched, details.latest) = (false, latest));
    Ok(Outcome::Done)
}

/// Records that the function of a task has not started.
pub(crate) fn defer(store: &mut TaskStore, lease: &LeaseRef<'_>) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    store.change_lease(slot, |details| (details.is_prefetched, details.latest) = (true, None));
    Ok(Outcome::Done)
}

/// Extends a lease, and records the progress of the attempt.
pub(crate) fn report_progress(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    length: Option<Millis>,
    percent: u8,
    text: &str,
) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    let text = text[..text.floor_char_boundary(PROGRESS_BYTES_MAX)].into();
    let progress = Some(Progress { percent: percent.min(100), text });
    store.change_extras(slot, |extras| extras.change_reports(|reports| reports.progress = progress));
    extend(store, lease, length)
}

/// Saves values for later attempts: all of them, or none.
pub(crate) fn save(store: &mut TaskStore, lease: &LeaseRef<'_>, values: &[(&str, &str)]) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    let mut saved = store.tasks().get(slot).reports().map(|reports| reports.saved.clone()).unwrap_or_default();
    saved.extend(values.iter().map(|(name, value)| ((*name).into(), (*value).into())));
    if pair_bytes(&saved) > SAVED_BYTES_MAX {
        return Err(Rejection::StateTooLarge);
    }
    store.change_extras(slot, |extras| extras.change_reports(|reports| reports.saved = saved));
    if store.tasks().get(slot).lease().is_some_and(Lease::is_prefetched) {
        return start(store, lease);
    }
    Ok(Outcome::Done)
}

/// Adds text to the log of the attempt.
pub(crate) fn log(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    offset: Option<u64>,
    text: &str,
) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    let task = store.tasks().get(slot);
    let held = task.lease().expect("it is held");
    let empty =
        AttemptLog::new(held.index, task.attempts, &held.instance().unwrap_or_default(), store.clocks().schedule);
    store.change_extras(slot, |extras| {
        extras.change_reports(|reports| reports.logs.get_or_insert_default().append(empty, offset, text));
    });
    Ok(Outcome::Done)
}

/// Records an action of the lease holder in the task's history.
fn note_lease(store: &mut TaskStore, slot: Slot, what: HistoryKind, to: State, lease: Option<Millis>) {
    let task = store.tasks().get(slot);
    let worker = task.lease().map(|lease| lease.worker.clone()).unwrap_or_default();
    let from = Some(State::Leased);
    let attempt = task.attempts;
    store.note(
        slot,
        what,
        &HistoryNote { from, to: Some(to), worker: &worker, attempt, lease, ..HistoryNote::default() },
    );
}

/// Records that a result was refused because the sender does not hold the lease. Changes nothing else, not even the
/// task's `updated_at`.
fn note_refused(store: &mut TaskStore, lease: &LeaseRef<'_>, why: Rejection) {
    let Some(slot) = store.live(lease.tenant, lease.task) else { return };
    let task = store.tasks().get(slot);
    let (worker, attempt) = match lease.credential {
        Credential::Token(token) => ("", token.attempt),
        Credential::Worker(worker) => (worker, task.attempts),
        Credential::Unknown => ("", task.attempts),
    };
    let reason = match why {
        Rejection::NotOwner => "not_owner",
        Rejection::NotLeased => "not_in_progress",
        _ => "lease_lost",
    };
    let state = Some(task.state());
    let key = task.key;
    store.note_change(key);
    store.note(
        slot,
        HistoryKind::ResultRefused,
        &HistoryNote { from: state, to: state, worker, attempt, reason, ..HistoryNote::default() },
    );
}

/// Ends an attempt as its worker reports.
pub(crate) fn end_attempt(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    end: &End<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    match *end {
        End::Release { delay } => release(store, lease, delay, observer),
        End::Retry { delay, failure } => retry(store, lease, delay, failure, observer),
        End::Resubmit { delay, failure, payload, priority } => {
            prepare_resubmission(store, leased_slot(store, lease)?, payload, priority)?;
            retry(store, lease, RetryDelay::Exact(delay), failure, observer)
        }
        End::Complete { result, remark, ref artifacts } => {
            finish(store, lease, &Ending::Completed { result, error: remark, artifacts }, observer)
        }
        End::Fail { result, failure, ref artifacts } => {
            finish(store, lease, &Ending::Failed { result, failure, artifacts }, observer)
        }
    }
}

/// Returns a task to its queue, from which workers get it after `delay`.
fn release(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    delay: Millis,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    let task = store.tasks().get(slot);
    if task.cancel_requested || task.has_expired(store.clocks().schedule) {
        let reason = if task.cancel_requested { store.cancel_reason(slot) } else { EXPIRED.into() };
        let view = store.finish(slot, &Ending::Cancelled { reason: &reason }, observer);
        return Ok(Outcome::Cancelled(view.into()));
    }
    let worker = task.lease().map(|lease| lease.worker.clone()).unwrap_or_default();
    let attempt = task.attempts;
    let delay = Some(delay).filter(|delay| *delay > Millis(0));
    let to = Some(if delay.is_some() { State::Delayed } else { State::Ready });
    let instance = store.recorded_instance(slot);
    let note = HistoryNote {
        from: Some(State::Leased),
        to,
        worker: &worker,
        instance,
        attempt,
        delay,
        ..HistoryNote::default()
    };
    store.note(slot, HistoryKind::Released, &note);
    store.give_back(slot, delay.map(|delay| store.due_after(delay)));
    Ok(Outcome::Released)
}

/// Gives a leased task one more attempt, and the payload and the priority for it.
fn prepare_resubmission(
    store: &mut TaskStore,
    slot: Slot,
    payload: &[u8],
    priority: Option<u8>,
) -> Result<(), Rejection> {
    let queue = store.tasks().get(slot).queue;
    check_payload(store, queue, payload)?;
    let priority =
        priority.map(|asked| store.queue_policy(queue).map_or(asked.min(9), |own| own.priority(asked.min(9))));
    store.replace_payload(slot, payload);
    let details = store.change_details(slot);
    *details.max_attempts = details.max_attempts.saturating_add(1);
    *details.priority = priority.unwrap_or(*details.priority);
    store.change_extras(slot, |extras| {
        extras.packed.change_options(|options| options.gained_attempts = options.gained_attempts.saturating_add(1));
        extras.change_reports(|reports| reports.saved.clear());
    });
    Ok(())
}

/// Ends a failed attempt.
fn retry(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    delay: RetryDelay,
    failure: Failure<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let slot = leased_slot(store, lease)?;
    Ok(match store.end_attempt(slot, delay, failure, observer) {
        AttemptEnd::Retried { delay, attempts } => Outcome::Retried { delay, attempts },
        AttemptEnd::Dead { attempts } => Outcome::DeadLettered { attempts },
        AttemptEnd::Cancelled(view) => Outcome::Cancelled(view),
    })
}

/// Completes or fails a task. The history of the task records a result that is refused.
fn finish(
    store: &mut TaskStore,
    lease: &LeaseRef<'_>,
    ending: &Ending<'_>,
    observer: &mut impl TaskObserver,
) -> Result<Outcome, Rejection> {
    let slot = match leased_slot(store, lease) {
        Ok(slot) => slot,
        Err(why) => {
            note_refused(store, lease, why);
            return Err(why);
        }
    };
    let attempt = store.tasks().get(slot).attempts;
    store.finish(slot, ending, observer);
    Ok(Outcome::Finished { at: store.clocks().schedule, attempt })
}

fn check(task: &Task, credential: &Credential<'_>, now: LeaseTime) -> Result<(), Rejection> {
    let current = task.lease().filter(|lease| now < lease.deadline);
    match (credential, current) {
        (Credential::Token(token), Some(lease)) if lease.token(task.attempts) == *token => Ok(()),
        (Credential::Token(_) | Credential::Unknown, current) => Err(Rejection::LeaseLost { held: current.is_some() }),
        (Credential::Worker(worker), Some(lease)) if *lease.worker == **worker => Ok(()),
        (Credential::Worker(_), Some(_)) => Err(Rejection::NotOwner),
        (Credential::Worker(_), None) => Err(Rejection::NotLeased),
    }
}
