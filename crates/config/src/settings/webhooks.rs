//! The settings of webhooks, and the URLs that they allow.

use std::collections::BTreeMap;
use std::fmt;

use api::{ApiResult, Code, Problem};
use base::Millis;
use http::Uri;
use url::Url;

use crate::settings::targets::{Targets, literal_address};
use crate::signing::Secret;

/// Maximum length of a webhook's URL.
const URL_BYTES_MAX: usize = 2048;

/// Settings of outgoing calls and subscriptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebhookSettings {
    /// The secrets for signatures.
    pub secrets: Secrets,
    /// The addresses that calls may reach.
    pub targets: Targets,
    /// The HTTP proxy for all calls.
    pub proxy: Option<Proxy>,
    /// Whether to refuse URLs without encryption.
    pub require_tls: bool,
    /// Time limit of a call.
    pub timeout: Millis,
    /// Maximum number of tries of a callback.
    pub tries_max: u32,
    /// Delay after the first failed try. Doubles with each further one.
    pub backoff_base: Millis,
    /// Maximum delay between tries.
    pub backoff_max: Millis,
    /// Maximum number of calls at one time.
    pub calls_max: usize,
    /// Default duration of a subscription.
    pub subscription_length: Millis,
    /// Default of the minimum time between two notifications of a subscription.
    pub subscription_interval: Millis,
    /// Maximum number of subscriptions of a tenant.
    pub subscriptions_max: u64,
}

impl Default for WebhookSettings {
    fn default() -> WebhookSettings {
        WebhookSettings {
            secrets: Secrets::default(),
            targets: Targets::Public(Vec::new()),
            proxy: None,
            require_tls: false,
            timeout: Millis(15_000),
            tries_max: 40,
            backoff_base: Millis(2_000),
            backoff_max: Millis(3_600_000),
            calls_max: 64,
            subscription_length: Millis(300_000),
            subscription_interval: Millis(5_000),
            subscriptions_max: 10_000,
        }
    }
}

impl WebhookSettings {
    /// Refuses a URL that no call may reach, as far as this is known without its name server.
    ///
    /// # Errors
    /// `webhook.requireTls` or `webhook.targets` forbids the URL.
    pub fn check(&self, url: &str) -> ApiResult<()> {
        let refusal = Url::parse(url).ok().and_then(|url| self.refusal(&url));
        refusal.map_or(Ok(()), |detail| Err(Box::new(Problem::new(Code::WebhookTargetForbidden, detail))))
    }

    /// Returns why no call may reach a URL, as far as this is known without its name server.
    pub fn refusal(&self, url: &Url) -> Option<&'static str> {
        if self.require_tls && url.scheme() != "https" {
            return Some("webhooks of this server must begin with https (webhook.requireTls)");
        }
        let is_allowed = literal_address(url).is_none_or(|to| self.targets.allow(to))
            && url.port_or_known_default().is_some_and(|port| self.targets.allow_port(port));
        (!is_allowed).then_some("webhooks of this server may not reach this address or port (webhook.targets)")
    }
}

/// Whether calls can be sent to this URL.
pub fn is_webhook(url: &str) -> bool {
    webhook_url(url).is_some()
}

/// Parses an http or https URL with a host and without user information.
pub fn webhook_url(text: &str) -> Option<Url> {
    // The parser would skip these mistakes, and call another URL than the one that was written.
    let rest = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"))?;
    let authority = rest.split(['/', '?', '#', '\\']).next()?;
    let is_clean = !authority.is_empty() && !authority.contains('@') && !text.bytes().any(|b| b <= b' ' || b == 0x7f);
    let url = Url::parse(text).ok().filter(|_| is_clean && text.len() <= URL_BYTES_MAX)?;
    url.as_str().parse::<Uri>().is_ok().then_some(url)
}

/// The secrets with which calls are signed. In each list, the first one is the current one.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    /// They sign the calls of all tenants.
    pub shared: Vec<Secret>,
    /// The secrets of tenants are derived from them. They sign no call themselves.
    pub tenant_keys: Vec<Secret>,
    /// They replace the derived secrets of a tenant.
    pub of_tenants: BTreeMap<String, Vec<Secret>>,
}

impl Secrets {
    /// Returns the secrets that sign only the calls of this tenant.
    pub fn of_tenant(&self, tenant: &str) -> Vec<Secret> {
        let derived = || self.tenant_keys.iter().map(|key| key.derive(tenant)).collect();
        self.of_tenants.get(tenant).cloned().unwrap_or_else(derived)
    }

    /// Returns all secrets that sign a call of this tenant. The first one also makes codeQ's signature.
    pub fn of_call(&self, tenant: &str) -> Vec<Secret> {
        [self.shared.clone(), self.of_tenant(tenant)].concat()
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Secrets { shared, tenant_keys, of_tenants } = self;
        write!(f, "{} secrets, {} keys, secrets of {} tenants", shared.len(), tenant_keys.len(), of_tenants.len())
    }
}

/// The URL of an HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proxy(pub Url);

impl Proxy {
    /// Parses a URL such as `http://proxy:3128`. The default port is 80.
    pub fn parse(text: &str) -> Option<Proxy> {
        webhook_url(text).filter(|url| url.scheme() == "http" && url.path() == "/" && url.query().is_none()).map(Proxy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxies_are_plain_http_addresses() {
        assert_eq!(Proxy::parse("http://proxy:3128"), Url::parse("http://proxy:3128/").ok().map(Proxy));
        assert!(Proxy::parse("http://[::1]/").is_some());
        for bad in
            ["proxy:3128", "https://proxy", "http://", "http://me:secret@proxy", "http://proxy/path", "http://p:99999"]
        {
            assert_eq!(Proxy::parse(bad), None, "{bad}");
        }
    }
}
