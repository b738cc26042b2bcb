//! The configuration of a client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hyper::header::HeaderValue;
use tls::ClientTls;
use tokio::sync::Semaphore;

use crate::client::{Client, Shared};
use crate::connection::Endpoint;
use crate::credentials::{Credentials, TokenSource};
use crate::error::Error;
use crate::hooks::Hooks;
use crate::known::Known;
use crate::servers::Servers;
use crate::streams::{Identity, Stream};
use crate::task::{Created, NewTask};
use crate::warning::{OnWarning, Warning};

/// Default limit of concurrent calls. Further calls wait.
const CALLS_MAX: usize = 256;

/// A timeout that never passes, and that can still be added to a time.
const TIMEOUT_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// Configures a [`Client`].
#[derive(Clone, Debug)]
pub struct Builder {
    endpoints: Vec<String>,
    is_in_order: bool,
    token: Option<TokenSource>,
    user: Option<String>,
    tenant: Option<String>,
    tls: Option<ClientTls>,
    connect_timeout: Duration,
    timeout: Option<Duration>,
    patience: Duration,
    calls_max: usize,
    hooks: Hooks,
    on_warning: OnWarning,
}

impl Builder {
    /// Sets the token, sent as `Authorization: Bearer`.
    #[must_use]
    pub fn token(mut self, token: &str) -> Builder {
        self.token = Some(TokenSource::Fixed(token.into()));
        self
    }

    /// Sets a function that returns the current token, for tokens that expire. The client calls it for each request, so
    /// it must return quickly: read a file, or a value that another task renews. While it fails, calls wait as
    /// in an outage. A worker whose token has expired waits for the next one.
    #[must_use]
    pub fn token_with<E: std::fmt::Display>(
        mut self,
        token: impl Fn() -> Result<String, E> + Send + Sync + 'static,
    ) -> Builder {
        self.token = Some(TokenSource::Function(Arc::new(move || token().map_err(|why| format!("{why:#}")))));
        self
    }

    /// Sets a file that contains the token. The client reads it for each request, and keeps the previous token
    /// while the file is empty or missing.
    #[must_use]
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Builder {
        self.token = Some(TokenSource::file(path.into()));
        self
    }

    /// Sends the token as the password of `user` in HTTP basic authentication, for proxies that do not support bearer
    /// tokens.
    #[must_use]
    pub fn basic(mut self, user: &str) -> Builder {
        self.user = Some(user.into());
        self
    }

    /// Sets the tenant in which the client acts. Only the token of an operator of the cluster can name another tenant
    /// than its own.
    #[must_use]
    pub fn tenant(mut self, tenant: &str) -> Builder {
        self.tenant = Some(tenant.into());
        self
    }

    /// Sets the trusted certificate authorities and the client certificate for `https://` endpoints. By default, the
    /// client trusts the system's authorities.
    #[must_use]
    pub fn tls(mut self, tls: ClientTls) -> Builder {
        self.tls = Some(tls);
        self
    }

    /// Makes the client begin with the first endpoint, whichever one other clients prefer, and leave an endpoint only
    /// after a failed request. It sends no probes. Use it for endpoints that are not interchangeable.
    #[must_use]
    pub fn in_order(mut self) -> Builder {
        self.is_in_order = true;
        self
    }

    /// Sets the time limit for opening a connection. Default: 3 s.
    #[must_use]
    pub fn connect_timeout(mut self, longest: Duration) -> Builder {
        self.connect_timeout = longest;
        self
    }

    /// Sets the response timeout, in addition to the time that a request asks the server to wait. Each attempt of a
    /// call gets this time. Default: 15 s, which is longer than a server takes to report an unknown outcome, or the
    /// rest of the [patience](Builder::patience) if that is shorter.
    #[must_use]
    pub fn timeout(mut self, longest: Duration) -> Builder {
        self.timeout = Some(longest.min(TIMEOUT_MAX));
        self
    }

    /// Sets how long the client retries a call. Unless [`Builder::timeout`] is set, the call ends after this time also
    /// if a server does not answer; only its last attempts get up to 0.5 s more. With zero, the client tries each
    /// server once. Default: 30 s.
    #[must_use]
    pub fn patience(mut self, longest: Duration) -> Builder {
        self.patience = longest;
        self
    }

    /// Sets the limit of concurrent calls. Each call uses its own connection. Further calls wait. As many
    /// calls again can wait at the server for results; further ones poll. Default: 256.
    #[must_use]
    pub fn calls_max(mut self, calls: usize) -> Builder {
        self.calls_max = calls.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// Adds a hook that can change each new task before the client sends it, for example to add a trace context or a
    /// label. It runs in the caller's Tokio task, for single tasks, lists, producers and batches, but not for
    /// schedules.
    #[must_use]
    pub fn before_create(mut self, hook: impl Fn(NewTask) -> NewTask + Send + Sync + 'static) -> Builder {
        self.hooks.before.push(Arc::new(hook));
        self
    }

    /// Adds a hook that receives the result of each task of [`Client::create`], [`Client::create_all`] and a
    /// [producer](Client::producer), for example for metrics. It must return quickly.
    #[must_use]
    pub fn after_create(mut self, hook: impl Fn(&NewTask, &Result<Created, Error>) + Send + Sync + 'static) -> Builder {
        self.hooks.after.push(Arc::new(hook));
        self
    }

    /// Sets a function that receives the parts of requests that the server has changed or ignored. It must return
    /// quickly. By default, the client logs them with the crate `tracing`, at most once a minute for each field.
    #[must_use]
    pub fn on_warning(mut self, receive: impl Fn(&Warning) + Send + Sync + 'static) -> Builder {
        self.on_warning = OnWarning(Arc::new(receive));
        self
    }

    /// Creates the client.
    ///
    /// # Errors
    /// `Error::Unusable` if there is no endpoint, or if an endpoint, the token, the user or the tenant is invalid.
    pub fn build(self) -> Result<Client, Error> {
        let endpoints = self.endpoints.iter().map(|url| Endpoint::new(url, self.tls.as_ref()));
        let endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
        if endpoints.is_empty() {
            return Err(Error::Unusable("the client has no endpoint; pass at least one server URL".into()));
        }
        if self.token.is_none() && self.user.is_some() {
            return Err(Error::Unusable("basic authentication needs a token; set it with `token`".into()));
        }
        let credentials = self.token.map(|token| Credentials::new(token, self.user)).transpose()?;
        let tenant = self.tenant.map(HeaderValue::try_from).transpose();
        let Known { preferred, session } = Known::of(endpoints.iter().map(|endpoint| endpoint.url.clone()).collect());
        let servers = Arc::new(Servers {
            are_probed: endpoints.len() > 1 && !self.is_in_order,
            endpoints,
            preferred: if self.is_in_order { Arc::default() } else { preferred },
            credentials,
            tenant: tenant.map_err(|why| Error::unusable("invalid tenant", why))?,
            connect_timeout: self.connect_timeout,
        });
        let shared = Shared {
            timeout: self.timeout,
            patience: self.patience,
            calls: Semaphore::new(self.calls_max),
            waits: Semaphore::new(self.calls_max),
            hooks: self.hooks,
            on_warning: self.on_warning,
            stream: Stream::new(servers.clone(), Identity::default()),
            session,
            servers,
        };
        Ok(Client { shared: Arc::new(shared) })
    }
}

impl Client {
    /// Creates a client for one server, without a token.
    ///
    /// # Errors
    /// `Error::Unusable` if `url` is invalid.
    pub fn new(url: &str) -> Result<Client, Error> {
        Client::builder([url]).build()
    }

    /// Configures a client with the settings of the environment: the endpoints in `CODEQ_ENDPOINTS`, separated by
    /// commas, or `http://localhost:8080`, and the token in `CODEQ_TOKEN`, or else in the file that
    /// `CODEQ_TOKEN_FILE` names.
    pub fn from_env() -> Builder {
        let read = |name: &str| std::env::var(name).ok().filter(|text| !text.trim().is_empty());
        let endpoints = read("CODEQ_ENDPOINTS").unwrap_or_else(|| "http://localhost:8080".into());
        let builder = Client::builder(endpoints.split(',').map(str::trim));
        match (read("CODEQ_TOKEN"), read("CODEQ_TOKEN_FILE")) {
            (Some(token), _) => builder.token(&token),
            (None, Some(path)) => builder.token_file(path),
            (None, None) => builder,
        }
    }

    /// Configures a client for the nodes of one cluster. An endpoint is `http://host:port`, `https://host:port`
    /// (requires [`Builder::tls`]) or `unix:` followed by the path of a socket. The client sends a call to the server
    /// that answered last, and to the next one if that server does not answer or cannot accept the call.
    /// The clients of a process with the same endpoints share this choice and their producer session.
    pub fn builder<U: Into<String>>(endpoints: impl IntoIterator<Item = U>) -> Builder {
        Builder {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            is_in_order: false,
            token: None,
            user: None,
            tenant: None,
            tls: None,
            connect_timeout: Duration::from_secs(3),
            timeout: None,
            patience: Duration::from_secs(30),
            calls_max: CALLS_MAX,
            hooks: Hooks::default(),
            on_warning: OnWarning::log(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_used_is_refused_at_once() {
        let none: [&str; 0] = [];
        for builder in [
            Client::builder(none),
            Client::builder(["http://a"]).token("a\nb"),
            Client::builder(["http://a"]).basic("me"),
            Client::builder(["http://a"]).tenant("a\nb"),
        ] {
            assert!(matches!(builder.build(), Err(Error::Unusable(_))));
        }
    }
}
