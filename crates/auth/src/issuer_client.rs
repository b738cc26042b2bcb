//! The HTTP client of an issuer. All calls to an issuer use it: for keys, for UserInfo and for single sign-on.
//!
//! It reaches only the configured URLs, and the endpoints that the discovery document names. Errors are reasons for
//! the operator.

use std::path::{Path, PathBuf};
use std::time::Duration;

use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, Proxy, RequestBuilder};
use tls::{ClientTls, Unusable};
use url::{Url, form_urlencoded};

use crate::discovery::{Discovery, Document, is_readable};
use crate::key_set::{self, Key};

/// Maximum size of a response, in bytes.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Minimum of the time limit of a call for a user, because a failed one repeats the whole sign-in.
const SIGN_IN_TIMEOUT_MIN: Duration = Duration::from_secs(10);

const JSON: &str = "application/json";
/// Kubernetes answers 406 to a request for keys that does not accept the first type.
const KEY_SET_OR_JSON: &str = "application/jwk-set+json, application/json";

/// How a node reaches an issuer. It has a key set, a discovery document, or both.
#[derive(Debug)]
pub(crate) struct IssuerClient {
    /// `None`: the discovery document names the key set.
    pub(crate) key_set: Option<Url>,
    /// `None`: the issuer is no URL.
    pub(crate) discovery: Option<Discovery>,
    /// The authorities of the issuer's certificate, PEM. `None`: those of the system.
    pub(crate) ca_file: Option<PathBuf>,
    /// The bearer token that a fetch of the keys requires.
    pub(crate) token_file: Option<PathBuf>,
    /// The HTTP proxy for all calls.
    pub(crate) proxy: Option<Url>,
    /// Time limit of a fetch of the keys or of UserInfo, with its discovery.
    pub(crate) timeout: Duration,
}

/// Calls the endpoints of an issuer, with the certificate authorities that the files had at its creation.
pub struct IssuerConnection(Client);

/// A complete response of an issuer.
pub struct IssuerResponse {
    /// The HTTP status.
    pub status: u16,
    /// At most 256 KiB.
    pub body: Vec<u8>,
}

impl IssuerClient {
    /// The first URL of a fetch of the keys.
    pub(crate) fn keys_url(&self) -> &Url {
        let discovery = self.discovery.as_ref().map(Discovery::url);
        self.key_set.as_ref().or(discovery).expect("the configuration requires one of them")
    }

    /// Whether calls to `url` pass another machine without encryption.
    pub(crate) fn is_readable(&self, url: &Url) -> bool {
        is_readable(url) || (url.scheme() == "http" && self.proxy.as_ref().is_some_and(is_readable))
    }

    /// Fetches the keys. Reads the authorities and the token anew, because they are replaced while the server runs.
    pub(crate) async fn fetch_keys(&self) -> Result<Vec<Key>, String> {
        self.in_time(async {
            let connection = self.connect(self.keys_url(), ClientTls::trusting).await?;
            let url = match &self.key_set {
                Some(url) => url.clone(),
                None => self.document(&connection).await?.key_set()?,
            };
            key_set::read(&connection.document(&url, self.token()?.as_deref()).await?)
        })
        .await
    }

    /// Reads the discovery document, for calls on behalf of a user. These also trust the system's authorities, because
    /// a key server inside the network can have another authority than the public endpoints.
    pub(crate) async fn discover(&self) -> Result<(IssuerConnection, Document), String> {
        let connection = self.connect(self.discovery()?.url(), ClientTls::trusting_also).await?;
        let document = self.document(&connection).await?;
        Ok((connection, document))
    }

    /// Ends `fetch` at the issuer's time limit.
    pub(crate) async fn in_time<T>(&self, fetch: impl Future<Output = Result<T, String>>) -> Result<T, String> {
        let late = |_| Err(format!("no complete response within {:?}", self.timeout));
        tokio::time::timeout(self.timeout, fetch).await.unwrap_or_else(late)
    }

    fn discovery(&self) -> Result<&Discovery, String> {
        self.discovery.as_ref().ok_or_else(|| "the issuer has no discovery document; set discoveryUrl".into())
    }

    async fn document(&self, connection: &IssuerConnection) -> Result<Document, String> {
        let discovery = self.discovery()?;
        // With a configured key set, the token belongs to that server alone.
        let token = if self.key_set.is_none() { self.token()? } else { None };
        discovery.read(&connection.document(discovery.url(), token.as_deref()).await?)
    }

    fn token(&self) -> Result<Option<String>, String> {
        self.token_file.as_deref().map(|path| Ok(read(path)?.trim().to_owned())).transpose()
    }

    /// `first` is the first URL that will be called, and `trust` applies to the content of `ca_file`.
    async fn connect(&self, first: &Url, trust: Trust) -> Result<IssuerConnection, String> {
        let (ca_file, is_plain) = (self.ca_file.clone(), first.scheme() == "http");
        let tls = tokio::task::spawn_blocking(move || match ca_file {
            Some(path) => trust(read(&path)?.as_bytes()).map_err(|why| format!("cannot use {}: {why}", path.display())),
            None => system_tls(is_plain).map_err(|why| why.to_string()),
        });
        let tls = tls.await.map_err(|error| error.to_string())??;
        let mut builder = outbound::builder(&tls).timeout(self.timeout.max(SIGN_IN_TIMEOUT_MIN));
        if let Some(proxy) = &self.proxy {
            builder = builder.proxy(Proxy::all(proxy.clone()).map_err(|error| outbound::cause(&error))?);
        }
        builder.build().map(IssuerConnection).map_err(|error| outbound::cause(&error))
    }
}

type Trust = fn(&[u8]) -> Result<ClientTls, Unusable>;

fn system_tls(is_plain: bool) -> Result<ClientTls, Unusable> {
    match ClientTls::to_others() {
        // A machine without authorities can still call an issuer without encryption.
        Err(_) if is_plain => ClientTls::without_authorities(),
        tls => tls,
    }
}

impl IssuerConnection {
    /// Posts a form. `basic` has the id and the secret of a client that authenticates with HTTP Basic.
    ///
    /// # Errors
    /// The reason why there is no complete response.
    pub async fn post(
        &self,
        url: &Url,
        fields: &[(&str, &str)],
        basic: Option<(&str, &str)>,
    ) -> Result<IssuerResponse, String> {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        let mut request = self.0.post(url.clone()).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some((id, secret)) = basic {
            // RFC 6749, section 2.3.1, escapes both parts before Base64.
            let escaped = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
            request = request.basic_auth(escaped(id), Some(escaped(secret)));
        }
        send(url, request.header(ACCEPT, JSON).body(form)).await
    }

    /// Reads JSON with a bearer token.
    pub(crate) async fn get(&self, url: &Url, token: &str) -> Result<IssuerResponse, String> {
        send(url, self.0.get(url.clone()).header(ACCEPT, JSON).bearer_auth(token)).await
    }

    /// Reads a key set or a discovery document.
    async fn document(&self, url: &Url, token: Option<&str>) -> Result<Vec<u8>, String> {
        let mut request = self.0.get(url.clone()).header(ACCEPT, KEY_SET_OR_JSON);
        if let Some(token) = token {
            request = request.bearer_auth(token);
        }
        let response = send(url, request).await?;
        if response.status == 200 { Ok(response.body) } else { Err(response.unexpected(url)) }
    }
}

impl IssuerResponse {
    /// The reason for a status that the caller did not expect from `url`.
    pub fn unexpected(&self, url: &Url) -> String {
        format!("the server answers with status {} at {url}", self.status)
    }
}

async fn send(url: &Url, request: RequestBuilder) -> Result<IssuerResponse, String> {
    let broken = |why: String| format!("no complete response from {url}: {why}{}", remedy(&why));
    let response = request.send().await.map_err(|error| broken(outbound::cause(&error)))?;
    let status = response.status().as_u16();
    let body = outbound::body(response, RESPONSE_BYTES_MAX).await.map_err(broken)?;
    Ok(IssuerResponse { status, body: body.into() })
}

/// The remedy for the two names that rustls has for a certificate that is not trusted.
fn remedy(why: &str) -> &'static str {
    if ["UnknownIssuer", "CaUsedAsEndEntity"].iter().any(|name| why.contains(name)) {
        return "; put the server's authority, or its self-signed certificate, into the issuer's caFile";
    }
    ""
}

fn read(path: &Path) -> Result<String, String> {
    let bytes = std::fs::read(path).map_err(|cause| format!("cannot read {}: {cause}", path.display()))?;
    base::text::decode(&bytes).map_err(|why| format!("cannot use {}: {why}", path.display()))
}
