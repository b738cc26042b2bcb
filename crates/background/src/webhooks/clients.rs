//! The HTTP clients of calls. They connect only to addresses that webhooks may reach, and keep their connections.
//!
//! `reqwest` limits idle connections only for each host, and tenants choose the hosts. So each client has one
//! connection, and the number of idle clients has a limit.

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use config::settings::{Targets, WebhookSettings};
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Url};
use tls::ClientTls;

/// Time limit for a connection.
const CONNECT: Duration = Duration::from_secs(5);

/// How long an idle connection is kept. Many servers close it after 5 s, which would fail a call that starts then.
const IDLE: Duration = Duration::from_secs(4);

/// How long the system's certificate authorities are kept.
const AUTHORITIES: Duration = Duration::from_secs(300);

pub(super) type Addresses = Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>> + Send>>;

/// Finds the addresses of a host name.
pub(super) type LookUp = fn(String) -> Addresses;

/// Asks the operating system.
pub(super) fn system(host: String) -> Addresses {
    Box::pin(async move { Ok(tokio::net::lookup_host((host, 0)).await?.map(|address| address.ip()).collect()) })
}

/// Lends clients to calls.
pub(super) struct Clients {
    settings: Arc<WebhookSettings>,
    look_up: LookUp,
    tls: Mutex<Option<(Instant, ClientTls)>>,
    /// Clients by origin, with the end of their last call, oldest first.
    idle: Mutex<VecDeque<(String, Instant, Client)>>,
}

impl Clients {
    pub(super) fn new(settings: Arc<WebhookSettings>, look_up: LookUp) -> Clients {
        Clients { settings, look_up, tls: Mutex::default(), idle: Mutex::default() }
    }

    /// Returns a client for one call to `url`.
    ///
    /// # Errors
    /// The settings forbid the URL, or it needs certificate authorities and the system has none.
    pub(super) fn take(&self, url: &Url) -> Result<Client, String> {
        // An address in the URL never reaches the resolver.
        if let Some(refusal) = self.settings.refusal(url) {
            return Err(refusal.into());
        }
        let origin = url.origin().ascii_serialization();
        let mut idle = self.idle.lock();
        let known = idle.iter().rposition(|(of, since, _)| *of == origin && since.elapsed() < IDLE);
        known.and_then(|place| idle.remove(place)).map_or_else(|| self.build(url), |(.., client)| Ok(client))
    }

    /// Keeps the client of a finished call for the next call to the same origin.
    pub(super) fn give_back(&self, url: &Url, client: Client) {
        let mut idle = self.idle.lock();
        idle.push_back((url.origin().ascii_serialization(), Instant::now(), client));
        if idle.len() > self.settings.calls_max {
            idle.pop_front();
        }
    }

    fn build(&self, url: &Url) -> Result<Client, String> {
        let tls = if url.scheme() == "https" { self.tls() } else { ClientTls::without_authorities() };
        let builder = outbound::builder(&tls.map_err(|why| why.to_string())?)
            .http1_only()
            .connect_timeout(CONNECT)
            .pool_idle_timeout(IDLE)
            .pool_max_idle_per_host(1);
        let resolver = |targets| CheckingResolver { targets, look_up: self.look_up };
        let client = match &self.settings.proxy {
            None => builder.dns_resolver(resolver(self.settings.targets.clone())).build(),
            // Only the name of the proxy is resolved here. The proxy resolves the others, and decides on them.
            Some(proxy) => reqwest::Proxy::all(proxy.0.clone())
                .and_then(|proxy| builder.proxy(proxy).dns_resolver(resolver(Targets::Any)).build()),
        };
        client.map_err(|error| outbound::cause(&error))
    }

    fn tls(&self) -> Result<ClientTls, tls::Unusable> {
        let mut kept = self.tls.lock();
        if let Some((_, tls)) = kept.as_ref().filter(|(since, _)| since.elapsed() < AUTHORITIES) {
            return Ok(tls.clone());
        }
        Ok(kept.insert((Instant::now(), ClientTls::to_others()?)).1.clone())
    }
}

/// Returns the addresses of a name only if webhooks may reach all of them. The client connects to these, so a name
/// server cannot change them after the check.
struct CheckingResolver {
    targets: Targets,
    look_up: LookUp,
}

impl Resolve for CheckingResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let (host, targets, look_up) = (name.as_str().to_owned(), self.targets.clone(), self.look_up);
        Box::pin(async move {
            let addresses = look_up(host.clone()).await.map_err(|_| format!("{host} has no address"))?;
            if !addresses.iter().all(|address| targets.allow(*address)) {
                return Err(format!("webhooks must not reach {host} (webhook.targets)").into());
            }
            Ok(Box::new(addresses.into_iter().map(|address| SocketAddr::new(address, 0))) as Addrs)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn idle_clients_have_a_limit() {
        let settings = WebhookSettings { calls_max: 2, ..WebhookSettings::default() };
        let clients = Clients::new(Arc::new(settings), |host| panic!("{host} is not called"));
        for host in ["a", "b", "c"] {
            let url = Url::parse(&format!("http://{host}.test/")).unwrap();
            clients.give_back(&url, clients.take(&url).unwrap());
        }
        let origins: Vec<String> = clients.idle.lock().iter().map(|(origin, ..)| origin.clone()).collect();
        assert_eq!(origins, ["http://b.test", "http://c.test"]);
    }
}
