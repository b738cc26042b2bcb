//! Claims as many tasks as there are free slots. While no task is ready, the claim waits at the server.

use std::sync::Arc;
use std::time::Duration;

use api::v1::limits::COMMANDS_MAX;
use tokio::time::Instant;

use crate::error::Error;
use crate::key::jitter;
use crate::repeat::backoff;
use crate::routes::leases::Claim;
use crate::worker::attempt;
use crate::worker::state::{Phase, WorkerState};

/// Default limit of tasks in a claim on the server, over HTTP.
const HTTP_CLAIM_MAX: usize = 10;
/// The same limit over a stream.
const STREAM_CLAIM_MAX: usize = 256;

/// Time that a claim waits at the server.
const CLAIM_WAIT: Duration = Duration::from_secs(20);

/// Time that the claims of all groups wait together, if the queues do not fit into one claim.
const ROUND_WAIT: Duration = Duration::from_millis(500);

/// Time limit for trying a claim at all servers before the worker reports the outage. An election or a restart is
/// shorter.
const OUTAGE_AFTER: Duration = Duration::from_secs(2);

/// Limit of concurrent claims.
const CLAIMERS_MAX: usize = 4;

/// The number of concurrent claims for `slots` slots.
pub(super) fn claimers(slots: usize) -> usize {
    slots.div_ceil(HTTP_CLAIM_MAX).min(CLAIMERS_MAX)
}

/// Returns the claims that a claimer sends in turn: one for each group of as many queues as a claim may name.
fn claims(state: &WorkerState, commands: &[&str]) -> Vec<Claim> {
    let wait = match commands.len().div_ceil(COMMANDS_MAX) {
        1 => CLAIM_WAIT,
        groups => ROUND_WAIT.div_f64(groups as f64),
    };
    let claim = |group: &[&str]| {
        let claim = Claim::of(group.iter().copied()).lease(state.lease).instance(&state.instance).wait(wait);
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
    let mut phase = state.phase.subscribe();
    let commands: Vec<&str> = state.handlers.keys().map(String::as_str).collect();
    let mut claims = claims(&state, &commands).into_iter().cycle();
    let groups = commands.len().div_ceil(COMMANDS_MAX);
    let mut failures = 0;
    let mut empty_in_a_row = groups;
    loop {
        // After a failure, only an HTTP call shows at once whether the outage is over.
        let open_stream = state.stream.get().filter(|_| failures == 0 && commands.len() <= COMMANDS_MAX);
        let most = if open_stream.is_some() { STREAM_CLAIM_MAX } else { HTTP_CLAIM_MAX };
        let mut permits = Vec::new();
        tokio::select! {
            permit = state.slots.clone().acquire_owned() => {
                permits.push(permit.expect("the semaphore is never closed"));
            }
            _ = phase.wait_for(|phase| *phase > Phase::Working) => return Ok(()),
        }
        while permits.len() < most
            && let Ok(permit) = state.slots.clone().try_acquire_owned()
        {
            permits.push(permit);
        }
        let mut request = claims.next().expect("a worker has a queue").count(permits.len().min(HTTP_CLAIM_MAX));
        let has_backlog = groups > 1 && empty_in_a_row < groups;
        if failures > 0 || has_backlog {
            // Without a wait, the server answers immediately. That shows that an outage is over, and keeps an empty
            // group of queues from delaying a busy one.
            request = request.wait(Duration::ZERO);
        }
        let claiming = async {
            if let Some(open_stream) = open_stream
                && let Some(tasks) = open_stream.claim(&commands, permits.len(), state.lease).await
            {
                return Ok(tasks);
            }
            state.client.claim_within(&request, OUTAGE_AFTER).await
        };
        let claimed = tokio::select! {
            biased;
            claimed = claiming => claimed,
            // Dropping the call closes its connection, and the server takes back tasks that it cannot deliver.
            _ = phase.wait_for(|phase| *phase > Phase::Working) => return Ok(()),
        };
        match claimed {
            Ok(tasks) => {
                failures = 0;
                empty_in_a_row = if tasks.is_empty() { groups.min(empty_in_a_row + 1) } else { 0 };
                state.note_claim_result(None);
                let received = Instant::now();
                for (task, permit) in tasks.into_iter().zip(permits) {
                    tokio::spawn(attempt::run(state.clone(), Arc::new(task), received, permit));
                }
            }
            Err(error @ (Error::Refused(_) | Error::Unusable(_))) if !state.client.awaits_token(&error) => {
                return Err(error);
            }
            Err(error) => {
                failures += 1;
                // A single lost answer does not indicate an outage. The next attempt shows whether a server is
                // available.
                if failures > 1 || matches!(error, Error::Unavailable(_)) {
                    state.note_claim_result(Some(error));
                }
                drop(permits);
                tokio::select! {
                    () = tokio::time::sleep(backoff(failures, jitter())) => {}
                    _ = phase.wait_for(|phase| *phase > Phase::Working) => return Ok(()),
                }
            }
        }
    }
}
