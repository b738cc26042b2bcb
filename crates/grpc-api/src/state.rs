//! What the streams of all threads share, and what those of one thread share.

use std::sync::Arc;

use auth::rate_limits::RateLimits;
use auth::{Action, Authenticator, Principal};
use cluster::LaneId;
use config::settings::Settings;
use hyper::header::HeaderValue;
use observe::traces::Traces;
use service::caller::{Caller, Transport};
use service::claim::Claiming;
use service::create::TaskCreator;
use service::report::Reporting;
use service::shards::Shards;
use service::shared_state::SharedState;
use service::warnings::{WarningLog, Warnings};
use tokio::sync::Semaphore;

/// What the gRPC services need of the server.
pub struct Dependencies {
    /// The state that the services share.
    pub state: Arc<SharedState>,
    /// Checks the token of each stream.
    pub auth: Arc<Authenticator>,
    /// The limits that streams share with HTTP requests.
    pub rate_limits: Arc<RateLimits>,
    /// Records the spans of created tasks.
    pub traces: Arc<Traces>,
    /// A permit for each stream that may be open.
    pub streams: Arc<Semaphore>,
}

/// The state that the gRPC services of all threads share.
pub struct GrpcApi {
    pub(super) state: Arc<SharedState>,
    pub(super) settings: Arc<Settings>,
    pub(super) auth: Arc<Authenticator>,
    pub(super) rate_limits: Arc<RateLimits>,
    pub(super) traces: Arc<Traces>,
    pub(super) streams: Arc<Semaphore>,
    /// The name of the node.
    pub(super) name: HeaderValue,
}

impl GrpcApi {
    /// Returns the state of a server without streams.
    pub fn new(dependencies: Dependencies) -> GrpcApi {
        let Dependencies { state, auth, rate_limits, traces, streams } = dependencies;
        let name = HeaderValue::from_str(&state.shards.node().identity().node);
        let name = name.unwrap_or(HeaderValue::from_static("codeq"));
        GrpcApi { settings: state.settings.clone(), state, auth, rate_limits, traces, streams, name }
    }
}

/// The gRPC services of one thread.
pub struct Grpc {
    pub(super) shared: Arc<GrpcApi>,
    pub(super) shards: Shards,
    pub(super) creator: TaskCreator,
    pub(super) claiming: Claiming,
    pub(super) reporting: Reporting,
    pub(super) warning_log: WarningLog,
}

impl Grpc {
    /// Returns the services for a thread that receives its replies on `lane`.
    pub fn new(shared: Arc<GrpcApi>, lane: LaneId) -> Grpc {
        let shards = &shared.state.shards.on_lane(lane);
        Grpc {
            shards: shards.clone(),
            creator: TaskCreator::new(&shared.state, shards),
            claiming: Claiming::new(&shared.state, shards),
            reporting: Reporting::new(&shared.state, shards),
            warning_log: WarningLog::default(),
            shared,
        }
    }

    /// Returns the client of a stream, for one of its messages.
    pub(super) fn caller<'a>(&self, principal: &'a Principal, action: Action, warnings: &'a Warnings) -> Caller<'a> {
        Caller { principal, action, dialect: self.shared.settings.http.dialect, transport: Transport::Grpc, warnings }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.shared.state.lifecycle.is_draining()
    }

    pub(super) fn is_available(&self) -> bool {
        self.shared.state.lifecycle.is_available(self.shards.node())
    }
}
