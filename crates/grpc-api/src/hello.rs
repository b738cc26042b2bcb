//! The beginning of a stream, which its first message authenticates, and the reasons for which the server ends it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use api::{Code, Problem};
use auth::rate_limits::Client;
use auth::{Action, Principal, Proof, TOKEN_BYTES_MAX, token_of};
use base::Millis;
use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{sleep, timeout};

use crate::exchange::{Replies, Requests};
use crate::state::Grpc;
use crate::status::{Kind, Status};

/// Time limit for the first message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the first message, in bytes. Anyone can send one.
const HELLO_BYTES_MAX: usize = TOKEN_BYTES_MAX + (8 << 10);

/// A call whose service has not begun.
pub(crate) struct Opening {
    pub(super) grpc: Arc<Grpc>,
    pub(super) requests: Requests,
    pub(super) replies: Replies,
    pub(super) proof: Proof,
    /// The metadata `Codeq-Worker`. May be empty.
    pub(super) profile: Box<str>,
}

impl Opening {
    /// Takes one of the node's permits for streams.
    pub(super) fn enter(&self) -> Result<OwnedSemaphorePermit, Status> {
        let shared = &self.grpc.shared;
        if self.grpc.is_draining() {
            return Err(draining());
        }
        shared.streams.clone().try_acquire_owned().map_err(|_| {
            let most = shared.settings.grpc.streams_max;
            let text =
                format!("this node serves {most} streams, which is the maximum (grpc.maxStreams); use another node");
            Status::new(Kind::ResourceExhausted, text)
        })
    }

    /// Waits for the first message.
    pub(super) async fn first(&mut self) -> Result<Bytes, Status> {
        match timeout(HELLO_TIMEOUT, self.requests.next(HELLO_BYTES_MAX)).await {
            Ok(Ok(Some(message))) => Ok(message),
            Ok(Ok(None)) => Err(no_hello()),
            Ok(Err(status)) => Err(status),
            Err(_) => Err(Status::new(Kind::DeadlineExceeded, "no Hello arrived within 10 s")),
        }
    }

    /// Authenticates the client by the token of its first message or, without one, by the header `Authorization`.
    pub(super) async fn identify(&self, action: Action, token: &str) -> Result<Identity, Status> {
        let mut proof = self.proof.clone();
        let token = token.trim();
        let token = match token.split_at_checked(7) {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer ") => token.trim_start(),
            _ => token,
        };
        if !token.is_empty() {
            proof.authorization = Some(format!("Bearer {token}").into_bytes().into());
        }
        let principal = self.grpc.shared.auth.authenticate(action, &proof.credentials()).await;
        let principal = principal.map_err(|problem| refused(action, problem))?;
        let client = Client::of(&token_of(proof.authorization.as_deref()).unwrap_or_default());
        let shared = &self.grpc.shared;
        let expiry = Box::pin(expiry(self.grpc.clone(), action, proof, principal.clone()));
        let (drain, grace) = (Box::pin(shared.state.lifecycle.drained()), shared.settings.grpc.drain_grace);
        Ok(Identity { principal, client, end: End { expiry, drain, is_draining: false, grace } })
    }
}

/// An authenticated client.
pub(super) struct Identity {
    pub(super) principal: Arc<Principal>,
    /// The client, for rate limits.
    pub(super) client: Client,
    pub(super) end: End,
}

/// Ends a stream whose client continues it: when its token is no longer valid, and when the server stops.
pub(super) struct End {
    /// Completes when the token is no longer valid.
    expiry: Pin<Box<dyn Future<Output = Status> + Send>>,
    /// Completes when the server begins to stop, and a second time when the stream must end.
    drain: Pin<Box<dyn Future<Output = ()> + Send>>,
    pub(super) is_draining: bool,
    /// Time that a stream has to end.
    grace: Millis,
}

impl End {
    /// Ready with a number: the server stops, and the drain has begun. Ready with a status: the stream ends.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<u32, Status>> {
        if let Poll::Ready(status) = self.expiry.as_mut().poll(context) {
            return Poll::Ready(Err(status));
        }
        ready!(self.drain.as_mut().poll(context));
        Poll::Ready(if self.is_draining { Err(draining()) } else { Ok(self.begin_drain()) })
    }

    /// Begins the time that the stream has to end, and returns it in milliseconds.
    pub(super) fn begin_drain(&mut self) -> u32 {
        self.is_draining = true;
        self.drain = Box::pin(sleep(self.grace.to_std()));
        u32::try_from(self.grace.0).unwrap_or(u32::MAX)
    }
}

async fn expiry(grpc: Arc<Grpc>, action: Action, proof: Proof, principal: Arc<Principal>) -> Status {
    refused(action, grpc.shared.auth.revoked(action, &proof, &principal).await)
}

/// The status for a refused token. Contains no reason beyond those that codeQ names.
fn refused(action: Action, problem: Box<Problem>) -> Status {
    let failed = |reason: &str| Status::new(Kind::Unauthenticated, format!("auth failed: {reason}"));
    match problem.code {
        Code::MissingCredentials => failed("missing token"),
        Code::InvalidCredentials | Code::TokenExpired => failed("invalid token"),
        Code::WorkerClaimsMissing => failed(problem.error_text()),
        Code::AuthNotConfigured if action == Action::Create => {
            Status::new(Kind::Unauthenticated, "no producer validator configured")
        }
        Code::AuthNotConfigured => Status::new(Kind::Unauthenticated, "no worker validator configured"),
        _ => problem.into(),
    }
}

/// The status of a stream whose first message is another one.
pub(super) fn no_hello() -> Status {
    Status::new(Kind::FailedPrecondition, "first event must be Hello")
}

/// The status of a stream that ends because the server stops.
pub(super) fn draining() -> Status {
    Status::new(Kind::Unavailable, "server is draining")
}

/// What a client announces with the features of its first message.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Features {
    /// It understands `Cancel`.
    pub(super) cancel: bool,
    /// It understands `Drain`.
    pub(super) drain: bool,
    /// It handles errors of its requests for tasks, so the stream continues after them.
    pub(super) ready_errors: bool,
    /// It understands the acknowledgement of a batch of heartbeats.
    pub(super) heartbeat_batch: bool,
    /// It understands `Withdrawn`.
    pub(super) withdraw: bool,
    /// It needs the properties of a new task in its acknowledgement.
    pub(super) details: bool,
}

impl Features {
    /// The features of the worker stream.
    pub(super) const OF_WORKERS: [&str; 5] = ["cancel", "drain", "heartbeat-batch", "withdraw", "ready-errors"];
    /// The features of the producer stream.
    pub(super) const OF_PRODUCERS: [&str; 3] = ["drain", "details", "options"];

    /// Unknown names are ignored.
    pub(super) fn of(names: &[&str]) -> Features {
        let has = |name| names.contains(&name);
        Features {
            cancel: has("cancel"),
            drain: has("drain"),
            ready_errors: has("ready-errors"),
            heartbeat_batch: has("heartbeat-batch"),
            withdraw: has("withdraw"),
            details: has("details"),
        }
    }
}
