//! Fetches the key set of an issuer over HTTP. Without a configured URL, the issuer's discovery document names it
//! (OpenID Connect Discovery 1.0, section 4).

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::header::ACCEPT;
use reqwest::{Client, StatusCode};
use serde::Deserialize;
use tls::ClientTls;
use url::{Host, Url};

use crate::key_set::{self, Key};

/// Maximum size of a key set or a discovery document, in bytes.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;

/// Kubernetes answers 406 to a request for keys that does not accept the first type.
const MEDIA_TYPES: &str = "application/jwk-set+json, application/json";

/// The server that has the keys of an issuer.
#[derive(Debug)]
pub(crate) struct KeyServer {
    pub(crate) location: Location,
    /// The authorities that the server's certificate must come from, PEM. `None`: those of the system.
    pub(crate) ca_file: Option<PathBuf>,
    /// The bearer token that the server requires.
    pub(crate) token_file: Option<PathBuf>,
    /// Time limit of a fetch, with its discovery.
    pub(crate) timeout: Duration,
}

/// The first document of a fetch.
#[derive(Debug)]
pub(crate) enum Location {
    KeySet(Url),
    /// The discovery document at `url`, which must describe `issuer`.
    Discovery {
        url: Url,
        issuer: String,
    },
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl Location {
    /// The discovery document of an issuer. `None`: the issuer is no URL, or has a query or a fragment.
    pub(crate) fn of_issuer(issuer: &str) -> Option<Location> {
        key_set_url(issuer).filter(|url| url.query().is_none() && url.fragment().is_none())?;
        let url = key_set_url(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))?;
        Some(Location::Discovery { url, issuer: issuer.into() })
    }

    pub(crate) fn url(&self) -> &Url {
        let (Location::KeySet(url) | Location::Discovery { url, .. }) = self;
        url
    }
}

impl KeyServer {
    /// Fetches the keys. Reads the authorities and the token anew, because they are replaced while the server runs.
    ///
    /// # Errors
    /// The reason, for the log and the alarm.
    pub(crate) async fn fetch(&self) -> Result<Vec<Key>, String> {
        let fetch = async {
            let client = outbound::builder(&self.tls()?).build().map_err(|error| outbound::cause(&error))?;
            let first = self.get(&client, self.location.url()).await?;
            match &self.location {
                Location::KeySet(_) => key_set::read(&first),
                Location::Discovery { url, issuer } => {
                    key_set::read(&self.get(&client, &discovered(&first, url, issuer)?).await?)
                }
            }
        };
        let late = |_| Err(format!("no complete response within {:?}", self.timeout));
        tokio::time::timeout(self.timeout, fetch).await.unwrap_or_else(late)
    }

    fn tls(&self) -> Result<ClientTls, String> {
        if let Some(path) = &self.ca_file {
            let unusable = |why| format!("cannot use {}: {why}", path.display());
            return ClientTls::to_others_with(Some(read(path)?.as_bytes()), None).map_err(unusable);
        }
        // A machine without authorities can still fetch keys without encryption.
        let tls = match ClientTls::to_others() {
            Err(_) if self.location.url().scheme() == "http" => ClientTls::without_authorities(),
            tls => tls,
        };
        tls.map_err(|why| why.to_string())
    }

    async fn get(&self, client: &Client, url: &Url) -> Result<Vec<u8>, String> {
        let mut request = client.get(url.clone()).header(ACCEPT, MEDIA_TYPES);
        if let Some(path) = &self.token_file {
            request = request.bearer_auth(read(path)?.trim());
        }
        let broken = |why: String| format!("no complete response from {url}: {why}");
        let response = request.send().await.map_err(|error| broken(outbound::cause(&error)))?;
        if response.status() != StatusCode::OK {
            return Err(format!("the server answers with status {} at {url}", response.status()));
        }
        outbound::body(response, DOCUMENT_BYTES_MAX).await.map(Vec::from).map_err(broken)
    }
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|cause| format!("cannot read {}: {cause}", path.display()))?;
    base::text::decode(&bytes).map_err(|why| format!("cannot use {}: {why}", path.display()))
}

/// The URL of the key set in the discovery document `json`, which came from `from`.
fn discovered(json: &[u8], from: &Url, issuer: &str) -> Result<Url, String> {
    let document: Discovery =
        serde_json::from_slice(json).map_err(|error| format!("{from} is not a discovery document: {error}"))?;
    if document.issuer != issuer {
        return Err(format!("{from} describes the issuer {:?}; configure exactly this name", document.issuer));
    }
    let url = key_set_url(&document.jwks_uri).ok_or_else(|| format!("the jwks_uri in {from} is not a URL"))?;
    let is_weaker = url.scheme() == "http" && (from.scheme() == "https" || (is_readable(&url) && !is_readable(from)));
    if is_weaker { Err(format!("{from} names the key set {url}, which is not encrypted")) } else { Ok(url) }
}

/// Parses the URL of a key set: http or https, with a host, without credentials.
pub fn key_set_url(text: &str) -> Option<Url> {
    let url = Url::parse(text.trim()).ok()?;
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    (matches!(url.scheme(), "http" | "https") && !has_credentials).then_some(url)
}

/// Whether requests to `url` pass another machine without encryption.
pub(crate) fn is_readable(url: &Url) -> bool {
    let is_local = match url.host() {
        Some(Host::Ipv4(address)) => IpAddr::V4(address).is_loopback(),
        Some(Host::Ipv6(address)) => IpAddr::V6(address).is_loopback(),
        name => name == Some(Host::Domain("localhost")),
    };
    url.scheme() == "http" && !is_local
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_discovery_document_is_below_the_issuer() {
        let url = |issuer: &str| Location::of_issuer(issuer).map(|location| location.url().to_string());
        for issuer in ["https://id.example/realms/a", "https://id.example/realms/a/"] {
            assert_eq!(url(issuer).as_deref(), Some("https://id.example/realms/a/.well-known/openid-configuration"));
        }
        for wrong in ["id.example", "https://id.example?a", "https://id.example#a", "https://me@id.example"] {
            assert_eq!(url(wrong), None, "{wrong}");
        }
    }

    /// Goal: a discovery document cannot speak for another issuer, or lead to keys with less protection than its own.
    #[test]
    fn discovery_documents_are_checked() {
        let check = |issuer: &str, named: &str, keys: &str| {
            let json = json!({"issuer": named, "jwks_uri": keys}).to_string();
            discovered(json.as_bytes(), Location::of_issuer(issuer).unwrap().url(), issuer).map(drop)
        };
        let (secure, local, plain) = ("https://id.example", "http://127.0.0.1", "http://id.example");
        for (issuer, keys) in [(secure, "https://keys.example/a"), (local, "http://localhost/a"), (plain, plain)] {
            assert_eq!(check(issuer, issuer, keys), Ok(()), "{issuer}");
        }
        for (issuer, named, keys, why) in [
            (secure, "https://id.example/", secure, "describes the issuer \"https://id.example/\""),
            (secure, secure, local, "not encrypted"),
            (local, local, plain, "not encrypted"),
            (secure, secure, "file:///keys", "not a URL"),
        ] {
            assert!(check(issuer, named, keys).is_err_and(|text| text.contains(why)), "{issuer} {named} {keys}");
        }
    }
}
