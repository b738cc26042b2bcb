//! The discovery document of an issuer (OpenID Connect Discovery 1.0, sections 3 and 4), and the URLs of its endpoints.
//!
//! Nodes can reach an issuer at another address than browsers. Providers then name their endpoints at either address,
//! so each endpoint is moved to the address of its caller.

use std::net::IpAddr;

use serde_json::{Map, Value};
use url::{Host, Url};

use crate::jwt::quoted;

const WELL_KNOWN: &str = "/.well-known/openid-configuration";

/// The place of an issuer's discovery document.
#[derive(Clone, Debug)]
pub(crate) struct Discovery {
    url: Url,
    issuer: String,
}

/// A discovery document that describes the configured issuer.
pub struct Document {
    source: Discovery,
    members: Map<String, Value>,
}

/// Who calls an endpoint.
#[derive(Clone, Copy)]
enum Caller {
    Browser,
    Node,
}

impl Discovery {
    /// The document below an issuer. `None`: the issuer is no URL, or has a query or a fragment.
    pub(crate) fn of_issuer(issuer: &str) -> Option<Discovery> {
        key_set_url(issuer).filter(|url| url.query().is_none() && url.fragment().is_none())?;
        Discovery::at(&format!("{}{WELL_KNOWN}", issuer.trim_end_matches('/')), issuer)
    }

    /// The document of `issuer` at `url`. `None`: that is no URL.
    pub(crate) fn at(url: &str, issuer: &str) -> Option<Discovery> {
        Some(Discovery { url: key_set_url(url)?, issuer: issuer.into() })
    }

    pub(crate) fn url(&self) -> &Url {
        &self.url
    }

    /// Parses the document, and checks that it describes the issuer.
    pub(crate) fn read(&self, json: &[u8]) -> Result<Document, String> {
        let url = &self.url;
        let members: Map<String, Value> =
            serde_json::from_slice(json).map_err(|error| format!("{url} is not a discovery document: {error}"))?;
        match members.get("issuer").and_then(Value::as_str) {
            Some(named) if named == self.issuer => Ok(Document { source: self.clone(), members }),
            Some(named) => Err(format!("{url} describes the issuer {}; configure exactly this name", quoted(&named))),
            None => Err(format!("{url} is not a discovery document: it names no issuer")),
        }
    }

    /// An endpoint at the address of its caller. One on a third host stays there.
    fn locate(&self, endpoint: Url, caller: Caller) -> Url {
        let Some(issuer) = key_set_url(&self.issuer).filter(|issuer| issuer.origin() != self.url.origin()) else {
            return endpoint;
        };
        let origins = [&issuer, &self.url].map(|url| url.origin().ascii_serialization());
        // A reverse proxy can also change the path.
        let bases = self.url.as_str().strip_suffix(WELL_KNOWN).map(|own| [issuer.as_str().trim_end_matches('/'), own]);
        let moved = bases.into_iter().chain([origins.each_ref().map(String::as_str)]).find_map(|[public, own]| {
            let (from, to) = match caller {
                Caller::Browser => (own, public),
                Caller::Node => (public, own),
            };
            let rest = endpoint.as_str().strip_prefix(from).filter(|rest| rest.starts_with('/'))?;
            Url::parse(&format!("{to}{rest}")).ok()
        });
        moved.unwrap_or(endpoint)
    }
}

impl Document {
    /// The page at which a user signs in.
    ///
    /// # Errors
    /// The document names none, or one that is less encrypted than the issuer.
    pub fn authorization_endpoint(&self) -> Result<Url, String> {
        self.endpoint("authorization_endpoint", Caller::Browser)
    }

    /// The endpoint at which a node obtains tokens.
    ///
    /// # Errors
    /// The document names none, or one that is less encrypted than itself.
    pub fn token_endpoint(&self) -> Result<Url, String> {
        self.endpoint("token_endpoint", Caller::Node)
    }

    /// The endpoint at which a node revokes tokens (RFC 7009), if the issuer has one.
    ///
    /// # Errors
    /// It is less encrypted than the document.
    pub fn revocation_endpoint(&self) -> Result<Option<Url>, String> {
        let name = "revocation_endpoint";
        self.text(name).map(|_| self.endpoint(name, Caller::Node)).transpose()
    }

    /// Whether a client can send its secret with HTTP Basic, which is the default.
    pub fn takes_basic(&self) -> bool {
        let methods = self.members.get("token_endpoint_auth_methods_supported").and_then(Value::as_array);
        methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"))
    }

    pub(crate) fn key_set(&self) -> Result<Url, String> {
        self.source_of_rights("jwks_uri")
    }

    pub(crate) fn user_info_endpoint(&self) -> Result<Url, String> {
        self.source_of_rights("userinfo_endpoint")
    }

    /// An endpoint whose responses decide on rights. The warning about missing encryption judges only the configured
    /// URL, so a document on this machine cannot lead to another machine without encryption.
    fn source_of_rights(&self, name: &str) -> Result<Url, String> {
        let url = self.endpoint(name, Caller::Node)?;
        if is_readable(&url) && !is_readable(&self.source.url) { Err(self.not_encrypted(name, &url)) } else { Ok(url) }
    }

    fn endpoint(&self, name: &str, caller: Caller) -> Result<Url, String> {
        let Discovery { url: from, issuer } = &self.source;
        let text = self.text(name).ok_or_else(|| format!("{from} names no {name}"))?;
        let url = key_set_url(text).ok_or_else(|| format!("the {name} in {from} is not a URL with http or https"))?;
        let url = self.source.locate(url, caller);
        let allows_http = match caller {
            Caller::Browser => issuer.starts_with("http://"),
            Caller::Node => from.scheme() == "http",
        };
        if url.scheme() == "http" && !allows_http { Err(self.not_encrypted(name, &url)) } else { Ok(url) }
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.members.get(name)?.as_str()
    }

    fn not_encrypted(&self, name: &str, url: &Url) -> String {
        format!("{} names the {name} {url}, which is not encrypted", self.source.url)
    }
}

/// Parses a URL of an issuer, such as that of its key set: http or https, with a host, without credentials.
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
        let url = |issuer: &str| Discovery::of_issuer(issuer).map(|discovery| discovery.url().to_string());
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
            Discovery::of_issuer(issuer).unwrap().read(json.as_bytes())?.key_set().map(drop)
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

    /// Goal: browsers get the issuer's address and nodes that of the document, whichever one the document names.
    #[test]
    fn endpoints_are_at_the_address_of_their_caller() {
        let issuer = "https://id.example/auth/a";
        let locate = |base: &str, named: &str| {
            let json = json!({"issuer": issuer, "authorization_endpoint": named, "token_endpoint": named}).to_string();
            let document =
                Discovery::at(&format!("{base}{WELL_KNOWN}"), issuer).unwrap().read(json.as_bytes()).unwrap();
            [document.authorization_endpoint(), document.token_endpoint()].map(|url| url.ok().map(String::from))
        };
        for (public, own) in [
            ("https://id.example/auth/a/x?y=1", "http://id:8080/a/x?y=1"),
            ("https://id.example/auth/ab", "http://id:8080/auth/ab"),
            ("https://id.example.org/x", "https://id.example.org/x"),
        ] {
            for named in [public, own] {
                assert_eq!(locate("http://id:8080/a", named), [public, own].map(|url| Some(url.into())), "{named}");
            }
        }
        assert_eq!(locate("http://id:8080/a", "http://other/x"), [None, Some("http://other/x".into())]);
        let beside = "https://id.example/policy/x";
        assert_eq!(locate("https://id.example/policy", beside), [beside; 2].map(|url| Some(url.into())));
    }
}
