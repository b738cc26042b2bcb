//! The requests of a stream for tasks. Each is a waiting claim: it has a place in the line of its queues, and the
//! commit that makes a task ready serves it. Nothing polls.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use auth::Principal;
use auth::rate_limits::{Client, Quota, RetryAfter};
use base::Position;
use futures_util::future::{AbortHandle, Abortable};
use futures_util::stream::{FuturesUnordered, StreamExt};
use observe::workers::Profile;
use queue::outcome::Grant;
use service::claim::{Claimant, ValidClaim};
use tokio::time::sleep;

use crate::state::Grpc;

/// Number of requests of a stream that are in line at the same time. It limits the tasks that wait for a client that
/// does not read. Further requests follow as these are served.
const IN_LINE_MAX: usize = 128;

/// Time without a leader after which a worker should use another node.
const WITHOUT_LEADER_MAX: Duration = Duration::from_secs(10);

/// The worker of a stream.
pub(super) struct Worker {
    pub(super) principal: Arc<Principal>,
    /// The name that its leases have.
    pub(super) name: Arc<str>,
    /// The name that the client knows.
    pub(super) id: Arc<str>,
    /// The process, if several have the same name.
    pub(super) instance: Box<str>,
    /// The program, as the list of workers shows it.
    pub(super) agent: Box<str>,
    /// The members of its [`Profile`].
    pub(super) host: Box<str>,
    pub(super) slots: u32,
    pub(super) run: Box<str>,
    /// The client, for rate limits.
    pub(super) client: Client,
    /// Whether claims have failed for [`WITHOUT_LEADER_MAX`] because this node has no leader.
    pub(super) is_cut_off: AtomicBool,
}

impl Worker {
    pub(super) fn claimant(&self) -> Claimant<'_> {
        let Worker { principal, name, instance, agent, host, slots, run, .. } = self;
        Claimant { tenant: &principal.tenant, name, instance, agent, profile: Profile { host, slots: *slots, run } }
    }
}

/// A request for tasks.
pub(super) struct TaskRequest {
    /// Chosen by the client. 0: none.
    pub(super) id: u64,
    /// Whether the reply is a single task instead of a batch.
    pub(super) is_single: bool,
    pub(super) claim: ValidClaim<Box<str>>,
}

/// The tasks for a request, at least one.
pub(super) struct Served {
    pub(super) id: u64,
    pub(super) is_single: bool,
    pub(super) position: Position,
    pub(super) grants: Vec<Grant>,
}

/// The open requests of a stream.
#[derive(Default)]
pub(super) struct Claims {
    /// Requests that are not in line yet.
    later: VecDeque<TaskRequest>,
    in_line: FuturesUnordered<Abortable<Pin<Box<dyn Future<Output = (u64, Served)> + Send>>>>,
    /// The requests in line.
    waiting: Vec<Waiting>,
    next: u64,
}

/// A request in line.
struct Waiting {
    number: u64,
    /// Chosen by the client.
    id: u64,
    cancel: AbortHandle,
}

impl Claims {
    pub(super) fn len(&self) -> usize {
        self.later.len() + self.waiting.len()
    }

    /// Adds a request at the end. [`Claims::poll_served`] puts it in line.
    pub(super) fn add(&mut self, request: TaskRequest) {
        self.later.push_back(request);
    }

    /// Fills the places in line that served and withdrawn requests have left.
    fn line_up(&mut self, grpc: &Arc<Grpc>, worker: &Arc<Worker>) {
        while self.waiting.len() < IN_LINE_MAX
            && let Some(request) = self.later.pop_front()
        {
            self.next += 1;
            let (number, (cancel, registration)) = (self.next, AbortHandle::new_pair());
            self.waiting.push(Waiting { number, id: request.id, cancel });
            let (grpc, worker) = (grpc.clone(), worker.clone());
            let claim: Pin<Box<dyn Future<Output = (u64, Served)> + Send>> =
                Box::pin(async move { (number, claim(grpc, worker, request).await) });
            self.in_line.push(Abortable::new(claim, registration));
        }
    }

    /// The next request that is served. Call this again after each request that it returns, and after each change of
    /// the requests.
    pub(super) fn poll_served(
        &mut self,
        context: &mut Context<'_>,
        grpc: &Arc<Grpc>,
        worker: &Arc<Worker>,
    ) -> Poll<Served> {
        self.line_up(grpc, worker);
        while let Poll::Ready(Some(ended)) = self.in_line.poll_next_unpin(context) {
            // A cancelled request left the line when it was cancelled.
            let Ok((number, served)) = ended else { continue };
            self.waiting.retain(|waiting| waiting.number != number);
            return Poll::Ready(served);
        }
        Poll::Pending
    }

    /// Cancels the requests that `chosen` selects, and returns their ids. Tasks that the cluster has just leased for
    /// them return to their queues.
    pub(super) fn withdraw(&mut self, chosen: impl Fn(u64) -> bool) -> Vec<u64> {
        let mut withdrawn = Vec::new();
        self.waiting.retain(|waiting| {
            let is_chosen = chosen(waiting.id);
            if is_chosen {
                waiting.cancel.abort();
                withdrawn.push(waiting.id);
            }
            !is_chosen
        });
        self.later.retain(|request| {
            let is_chosen = chosen(request.id);
            withdrawn.extend(is_chosen.then_some(request.id));
            !is_chosen
        });
        withdrawn
    }
}

/// Claims tasks for a request, however long it takes.
async fn claim(grpc: Arc<Grpc>, worker: Arc<Worker>, request: TaskRequest) -> Served {
    while let Err(RetryAfter(wait)) = grpc.shared.rate_limits.take(Quota::Claim, || worker.client) {
        sleep(wait).await;
    }
    let without_leader = |time: Duration| {
        worker.is_cut_off.fetch_or(time > WITHOUT_LEADER_MAX, Ordering::Relaxed);
    };
    let bytes_max = grpc.shared.settings.grpc.reply_bytes_max;
    let (position, grants) =
        grpc.claiming.claim_until_served(worker.claimant(), &request.claim, bytes_max, without_leader).await;
    Served { id: request.id, is_single: request.is_single, position, grants }
}
