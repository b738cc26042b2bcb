//! The state that all threads of the HTTP API share.

use std::sync::Arc;

use auth::Authenticator;
use auth::rate_limits::RateLimits;
use config::reload::Reload;
use config::settings::Settings;
use hyper::header::HeaderValue;
use hyper::http::request::Parts as Head;
use observe::metrics::Metrics;
use observe::traces::Traces;
use service::shards::Node;
use service::shared_state::SharedState;
use tokio::sync::Semaphore;
use transport::{OpenConnections, Source};

use crate::cookies::Jar;
use crate::oidc::provider::Provider;
use crate::open_dashboards::OpenDashboards;
use crate::pending_bodies::PendingBodies;
use crate::site::Site;
use crate::streams::Streams;
use crate::traffic::Traffic;

/// What the HTTP API shares with the rest of the server.
pub struct Dependencies {
    /// The state that the services share.
    pub shared: Arc<SharedState>,
    /// Checks tokens.
    pub auth: Arc<Authenticator>,
    /// The rate limits of clients.
    pub rate_limits: Arc<RateLimits>,
    /// The metrics of tasks and of background work.
    pub metrics: Arc<Metrics>,
    /// Records spans.
    pub traces: Arc<Traces>,
    /// Reloads the server's files.
    pub reload: Arc<Reload>,
    /// The permits of gRPC streams, for the metric of their number.
    pub grpc_streams: Arc<Semaphore>,
    /// The connections of clients, for the metric of their number.
    pub connections: Arc<OpenConnections>,
}

/// The state that all threads share.
pub(crate) struct HttpState {
    pub(crate) settings: Arc<Settings>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) auth: Arc<Authenticator>,
    pub(crate) rate_limits: Arc<RateLimits>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) traces: Arc<Traces>,
    pub(crate) reload: Arc<Reload>,
    pub(crate) grpc_streams: Arc<Semaphore>,
    pub(crate) connections: Arc<OpenConnections>,
    pub(crate) bodies: PendingBodies,
    /// The address of this server as browsers see it.
    pub(crate) site: Site,
    /// The node's name as a header value.
    pub(crate) name: HeaderValue,
    pub(crate) traffic: Traffic,
    pub(crate) streams: Streams,
    pub(crate) open_dashboards: OpenDashboards,
    /// The identity provider of the dashboard's single sign-on.
    pub(crate) sso: Option<Arc<Provider>>,
}

impl HttpState {
    pub(crate) fn new(dependencies: Dependencies, traffic: Traffic) -> HttpState {
        let Dependencies { shared, auth, rate_limits, metrics, traces, reload, grpc_streams, connections } =
            dependencies;
        let settings = shared.settings.clone();
        let is_encrypted = settings.files.http.is_some();
        let name = HeaderValue::from_str(&shared.shards.node().identity().node);
        HttpState {
            site: Site::new(&settings.node.url, settings.dashboard.trusted_proxies.clone(), is_encrypted),
            name: name.unwrap_or(HeaderValue::from_static("codeq")),
            traffic,
            streams: Streams::new(&shared, &auth),
            open_dashboards: OpenDashboards::new(!auth.is_open()),
            sso: settings.dashboard.sso.clone().map(|sso| Arc::new(Provider::new(sso))),
            bodies: PendingBodies::new(settings.limits.pending_body_bytes_max),
            settings,
            shared,
            auth,
            rate_limits,
            metrics,
            traces,
            reload,
            grpc_streams,
            connections,
        }
    }

    /// The cookies of a request.
    pub(crate) fn jar<'a>(&'a self, head: &'a Head, from: Source) -> Jar<'a> {
        Jar::new(self.node(), &self.site, &head.headers, from)
    }

    pub(crate) fn node(&self) -> &Node {
        self.shared.shards.node()
    }
}
