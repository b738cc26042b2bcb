//! Claims as many tasks as there are free slots. While no task is ready, the claim waits at the server.
//!
//! A worker that shuts down does not drop a claim, because its answer may be under way, and the tasks in it would stay
//! leased. It withdraws a claim on a stream. HTTP cannot do that, so those claims wait only briefly. In both cases, the
//! worker awaits the answer and releases its tasks.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::Code;
use api::v1::limits::COMMANDS_MAX;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::error::Error;
use crate::key::jitter;
use crate::repeat::repetition_pause;
use crate::routes::leases::Claim;
use crate::streams::Claimed;
use crate::worker::attempt;
use crate::worker::lease::is_lost;
use crate::worker::state::{Phase, WorkerState};

/// Number of tasks in a claim over HTTP, until claims return full.
const HTTP_CLAIM_MIN: usize = 10;
/// Limit of tasks in a claim over HTTP.
const HTTP_CLAIM_MAX: usize = 100;
/// The same limit over a stream.
const STREAM_CLAIM_MAX: usize = 256;

/// Time that a claim over HTTP waits at the server.
const CLAIM_WAIT: Duration = Duration::from_secs(2);

/// Time limit for the answer to a claim after the shutdown has begun, and again for releasing its tasks.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Time that the claims of all groups wait together, if the queues do not fit into one claim.
const ROUND_WAIT: Duration = Duration::from_millis(500);

/// Time limit for trying a claim at all servers before the worker reports the outage. An election or a restart is
/// shorter.
const OUTAGE_AFTER: Duration = Duration::from_secs(2);

/// Limit of concurrent claims.
const CLAIMERS_MAX: usize = 4;

/// The number of concurrent claims for `slots` slots.
pub(super) fn claimers(slots: usize) -> usize {
    slots.div_ceil(HTTP_CLAIM_MIN).min(CLAIMERS_MAX)
}

/// Returns the claims that a claimer sends in turn: one for each group of as many queues as a claim may name.
fn claims(state: &WorkerState, commands: &[&str]) -> Vec<Claim> {
    let wait = match commands.len().div_ceil(COMMANDS_MAX) {
        1 => CLAIM_WAIT,
        groups => ROUND_WAIT.div_f64(groups as f64),
    };
    let claim = |group: &[&str]| {
        let claim = Claim::of(group.iter().copied()).lease(state.lease).wait(wait);
        let claim = claim.instance(&state.identity.instance).slots(state.identity.slots);
        // Claim by priority, so that no queue starves another one of the same priority.
        if group.len() > 1 { claim.by_priority() } else { claim }
    };
    commands.chunks(COMMANDS_MAX).map(claim).collect()
}

/// Claims tasks until the worker shuts down.
///
/// # Errors
/// The server refuses the claim.
pub(super) async fn claim(state: Arc<WorkerState>) -> Result<(), Error> {
    let commands: Vec<&str> = state.handlers.keys().map(String::as_str).collect();
    let mut claims = claims(&state, &commands).into_iter().cycle();
    let groups = commands.len().div_ceil(COMMANDS_MAX);
    let mut failures = 0;
    let mut empty_in_a_row = groups;
    let mut http_size = HTTP_CLAIM_MIN;
    loop {
        // After a failure, only an HTTP call shows at once whether the outage is over.
        let open_stream = state.stream.get().filter(|_| failures == 0 && commands.len() <= COMMANDS_MAX);
        state.was_accepted.fetch_or(open_stream.is_some(), Ordering::Relaxed);
        let most = if open_stream.is_some() { STREAM_CLAIM_MAX } else { http_size };
        let slots = tokio::select! {
            biased;
            () = state.reaches(Phase::Draining) => return Ok(()),
            slots = free_slots(&state, most) => slots,
        };
        let count = slots.num_permits();
        let mut request = claims.next().expect("a worker has a queue").count(count.min(HTTP_CLAIM_MAX));
        let has_backlog = groups > 1 && empty_in_a_row < groups;
        if failures > 0 || has_backlog {
            // Without a wait, the server answers immediately. That shows that an outage is over, and keeps an empty
            // group of queues from delaying a busy one.
            request = request.wait(Duration::ZERO);
        }
        let mut claiming = pin!(async {
            if let Some(open_stream) = open_stream
                && let Some(tasks) =
                    open_stream.claim(&commands, count, state.lease, state.reaches(Phase::Draining)).await
            {
                return Ok(tasks);
            }
            if state.is_working() {
                let claimed = state.client.claim_within(&request, Some(OUTAGE_AFTER)).await;
                claimed.map(|tasks| tasks.into_iter().map(Box::new).collect())
            } else {
                Ok(Vec::new())
            }
        });
        let claimed = tokio::select! {
            biased;
            () = state.reaches(Phase::Draining) => {
                if let Ok(Ok(tasks)) = timeout(LAST_ANSWER_TIMEOUT, claiming).await {
                    give_back(&state, tasks).await;
                }
                return Ok(());
            }
            claimed = &mut claiming => claimed,
        };
        match claimed {
            Ok(tasks) => {
                failures = 0;
                // Claims grow while they return full.
                let size = if tasks.len() == count { 2 * count } else { tasks.len() };
                http_size = size.clamp(HTTP_CLAIM_MIN, HTTP_CLAIM_MAX);
                empty_in_a_row = if tasks.is_empty() { groups.min(empty_in_a_row + 1) } else { 0 };
                state.was_accepted.store(true, Ordering::Relaxed);
                state.note_claim_result(None);
                attempt::start(&state, tasks, slots);
            }
            Err(error) if ends_worker(&state, &error) => return Err(error),
            Err(error) => {
                failures += 1;
                // A single lost answer does not indicate an outage. The next attempt shows whether a server is
                // available.
                if failures > 1 || matches!(error, Error::Unavailable(_)) {
                    state.note_claim_result(Some(error));
                }
                drop(slots);
                tokio::select! {
                    () = sleep(repetition_pause(failures, jitter())) => {}
                    () = state.reaches(Phase::Draining) => return Ok(()),
                }
            }
        }
    }
}

/// Waits for a free slot, and takes up to `most`.
async fn free_slots(state: &WorkerState, most: usize) -> OwnedSemaphorePermit {
    let mut slots = state.slots.clone().acquire_owned().await.expect("the semaphore is never closed");
    let more = state.slots.available_permits().min(most - 1);
    // Another claimer may be faster.
    if let Ok(more) = state.slots.clone().try_acquire_many_owned(more as u32) {
        slots.merge(more);
    }
    slots
}

/// Whether the error of a claim shows a mistake in the settings of the worker. After they have worked, the worker
/// outlasts a token that is being renewed and a proxy that is being reconfigured.
fn ends_worker(state: &WorkerState, error: &Error) -> bool {
    let was_accepted = state.was_accepted.load(Ordering::Relaxed);
    let may_pass = state.client.may_pass(error) && (was_accepted || error.is(Code::TokenExpired));
    matches!(error, Error::Refused(_) | Error::Unusable(_)) && !may_pass
}

/// Releases tasks that no handler has seen.
async fn give_back(state: &Arc<WorkerState>, tasks: Claimed) {
    let mut releases = JoinSet::new();
    for task in tasks {
        let state = state.clone();
        releases.spawn(async move {
            match timeout(LAST_ANSWER_TIMEOUT, state.client.release(&task.id, &task.lease_token)).await {
                Ok(Err(error)) if !is_lost(&error) => state.lose(&task, format!("cannot release the task: {error}")),
                Ok(_) => {}
                Err(_) => state.lose(&task, format!("cannot release the task within {LAST_ANSWER_TIMEOUT:?}")),
            }
        });
    }
    while releases.join_next().await.is_some() {}
}
