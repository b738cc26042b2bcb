//! The calls to the identity provider. They reach only `sso.issuer`, and the endpoints that its discovery document
//! names. No request of a browser can choose a URL.

use std::fmt::Display;
use std::time::Duration;

use api::{ApiResult, Code, Problem};
use bytes::Bytes;
use config::settings::{ClientSecret, SsoSettings};
use hyper::StatusCode;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder};
use serde::Deserialize;
use tls::ClientTls;
use tokio::sync::{Semaphore, SemaphorePermit};
use url::{Url, form_urlencoded};

use crate::oidc::attempt::Attempt;

/// Time limit of one call.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Time after which a client should ask again for a provider that is unavailable.
const RETRY_MS: u64 = 5_000;

/// Maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 256 << 10;

/// Maximum number of concurrent calls of a node. Clients cause them without a token.
const CALLS_MAX: usize = 32;

/// The identity provider.
pub(crate) struct Provider {
    pub(crate) settings: SsoSettings,
    calls: Semaphore,
}

/// The provider with its current endpoints, for the calls of one request.
pub(crate) struct Endpoints<'a> {
    settings: &'a SsoSettings,
    client: Client,
    document: Discovery,
    _permit: SemaphorePermit<'a>,
}

/// A discovery document.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    revocation_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The tokens that the provider has issued.
#[derive(Deserialize)]
pub(crate) struct Tokens {
    #[serde(rename = "id_token")]
    pub(crate) id: Option<String>,
    #[serde(rename = "access_token")]
    pub(crate) access: Option<String>,
    #[serde(rename = "refresh_token")]
    pub(crate) refresh: Option<String>,
}

/// An error response of OAuth 2.0.
#[derive(Deserialize)]
pub(crate) struct Refusal {
    pub(crate) error: String,
    pub(crate) error_description: Option<String>,
}

impl Provider {
    pub(crate) fn new(settings: SsoSettings) -> Provider {
        Provider { settings, calls: Semaphore::new(CALLS_MAX) }
    }

    /// Reads the discovery document. It is not cached: sign-ins are rare, and the user of a provider that is down
    /// should get a message instead of a page that does not load.
    pub(crate) async fn discover(&self) -> ApiResult<Endpoints<'_>> {
        let Ok(permit) = self.calls.try_acquire() else {
            let cause = format!("has not answered {CALLS_MAX} calls of this node yet, which is the maximum");
            return Err(unavailable(&self.settings, cause));
        };
        let settings = &self.settings;
        let client =
            client(settings).await.map_err(|cause| unavailable(settings, format!("cannot be called: {cause}")))?;
        let url = format!("{}/.well-known/openid-configuration", settings.issuer.trim_end_matches('/'));
        let (status, body) = send(settings, client.get(&url)).await?;
        if status != StatusCode::OK {
            return Err(unavailable(settings, format!("answers with status {status} at {url}")));
        }
        let document: Discovery = serde_json::from_slice(&body)
            .map_err(|cause| unavailable(settings, format!("has an invalid discovery document: {cause}")))?;
        if document.issuer != settings.issuer {
            let cause = format!("calls itself {:?}; sso.issuer must have exactly this value", document.issuer);
            return Err(unavailable(settings, cause));
        }
        Ok(Endpoints { settings, client, document, _permit: permit })
    }
}

impl Endpoints<'_> {
    /// The page at which the user signs in. `prompt` is added to the one in `sso.parameters`.
    pub(crate) fn sign_in_page(&self, attempt: &Attempt<'_>, callback: &str, prompt: Option<&str>) -> ApiResult<Url> {
        let settings = self.settings;
        let mut url = self.url_of(&self.document.authorization_endpoint)?;
        let (prompts, others): (Vec<_>, Vec<_>) = settings.parameters.iter().partition(|(name, _)| name == "prompt");
        let mut prompts: Vec<&str> = prompts.iter().flat_map(|(_, values)| values.split(' ')).collect();
        prompts.extend(prompt.filter(|prompt| !prompts.contains(prompt)));
        url.query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", &settings.client_id)
            .append_pair("redirect_uri", callback)
            .append_pair("scope", &settings.scopes)
            .append_pair("state", &attempt.state())
            .append_pair("nonce", &attempt.nonce())
            .append_pair("code_challenge", &attempt.challenge())
            .append_pair("code_challenge_method", "S256")
            .extend_pairs((!prompts.is_empty()).then(|| ("prompt", prompts.join(" "))))
            .extend_pairs(others);
        Ok(url)
    }

    /// Exchanges the code of a sign-in for tokens.
    pub(crate) async fn redeem(&self, attempt: &Attempt<'_>, callback: &str, code: &str) -> ApiResult<Tokens> {
        let verifier = attempt.verifier();
        let grant = ("grant_type", "authorization_code");
        self.tokens(&[grant, ("code", code), ("redirect_uri", callback), ("code_verifier", &verifier)]).await
    }

    /// Exchanges a refresh token for new tokens.
    pub(crate) async fn refresh(&self, token: &str) -> ApiResult<Tokens> {
        self.tokens(&[("grant_type", "refresh_token"), ("refresh_token", token)]).await
    }

    /// Revokes a refresh token (RFC 7009), if the provider offers that.
    pub(crate) async fn revoke(&self, token: &str) -> ApiResult<()> {
        let Some(endpoint) = &self.document.revocation_endpoint else { return Ok(()) };
        self.post(endpoint, &[("token", token), ("token_type_hint", "refresh_token")]).await.map(drop)
    }

    async fn tokens(&self, fields: &[(&str, &str)]) -> ApiResult<Tokens> {
        let body = self.post(&self.document.token_endpoint, fields).await?;
        // The parser's message could quote a token.
        serde_json::from_slice(&body).map_err(|_| unavailable(self.settings, "has sent an invalid token response"))
    }

    /// Sends a form with the client's credentials, and returns the body of a success.
    async fn post(&self, endpoint: &str, fields: &[(&str, &str)]) -> ApiResult<Bytes> {
        let (status, body) = send(self.settings, self.form(self.url_of(endpoint)?, fields)).await?;
        let is_final = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
        match serde_json::from_slice::<Refusal>(&body) {
            _ if status.is_success() => Ok(body),
            Ok(refusal) if is_final => Err(refusal.problem()),
            _ => Err(unavailable(self.settings, format!("answers with status {status} at {endpoint}"))),
        }
    }

    fn form(&self, url: Url, fields: &[(&str, &str)]) -> RequestBuilder {
        let SsoSettings { client_id, client_secret, .. } = self.settings;
        let methods = self.document.token_endpoint_auth_methods_supported.as_ref();
        let takes_basic = methods.is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        let mut request = self.client.post(url).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let mut form = form_urlencoded::Serializer::new(String::new());
        form.extend_pairs(fields);
        match client_secret {
            Some(ClientSecret(secret)) if takes_basic => {
                // RFC 6749, section 2.3.1, escapes both parts before Base64.
                let escaped = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                request = request.basic_auth(escaped(client_id), Some(escaped(secret)));
            }
            secret => {
                form.append_pair("client_id", client_id);
                form.extend_pairs(secret.as_ref().map(|ClientSecret(secret)| ("client_secret", secret)));
            }
        }
        request.body(form.finish())
    }

    /// Parses an endpoint. Its host can differ from the issuer's, but it must not be less encrypted.
    fn url_of(&self, endpoint: &str) -> ApiResult<Url> {
        let is_allowed = |url: &Url| url.scheme() == "https" || url.scheme() == "http" && allows_http(self.settings);
        Url::parse(endpoint).ok().filter(is_allowed).ok_or_else(|| {
            unavailable(self.settings, format!("names the endpoint {endpoint:?}, which is not an https URL"))
        })
    }
}

impl Refusal {
    pub(crate) fn problem(&self) -> Box<Problem> {
        let description = self.error_description.as_ref().map(|text| format!(": {text}")).unwrap_or_default();
        let detail = format!("the identity provider answered {}{description}", self.error);
        let (code, hint) = match self.error.as_str() {
            "server_error" | "temporarily_unavailable" => (Code::SsoUnavailable, "try again later"),
            "invalid_client" | "unauthorized_client" => {
                (Code::SsoRefused, "an operator must check sso.clientId and sso.clientSecret")
            }
            "invalid_scope" => (Code::SsoRefused, "an operator must check sso.scopes"),
            "access_denied" => (Code::SsoRefused, "sign in again, or ask the provider's administrator for access"),
            _ => (Code::SsoRefused, "sign in again"),
        };
        let retry_after_ms = (code == Code::SsoUnavailable).then_some(RETRY_MS);
        Box::new(Problem { hint: Some(hint.into()), retry_after_ms, ..Problem::new(code, detail) })
    }
}

fn allows_http(settings: &SsoSettings) -> bool {
    settings.issuer.starts_with("http://")
}

/// Returns a client with the certificate authorities that the machine has now.
async fn client(settings: &SsoSettings) -> Result<Client, String> {
    let tls = match tokio::task::spawn_blocking(ClientTls::to_others).await.map_err(|cause| cause.to_string())? {
        Err(_) if allows_http(settings) => ClientTls::without_authorities(),
        tls => tls,
    };
    let tls = tls.map_err(|cause| cause.to_string())?;
    outbound::builder(&tls).timeout(TIMEOUT).build().map_err(|error| outbound::cause(&error))
}

async fn send(settings: &SsoSettings, request: RequestBuilder) -> ApiResult<(StatusCode, Bytes)> {
    let sent = request.header(ACCEPT, "application/json").send().await;
    let response =
        sent.map_err(|error| unavailable(settings, format!("does not answer: {}", outbound::cause(&error))))?;
    let status = response.status();
    let body = outbound::body(response, RESPONSE_BYTES_MAX).await;
    Ok((status, body.map_err(|cause| unavailable(settings, format!("has sent no usable response: {cause}")))?))
}

/// `cause` continues a sentence whose subject is the provider.
fn unavailable(settings: &SsoSettings, cause: impl Display) -> Box<Problem> {
    let detail = format!("the identity provider {} {cause}", settings.issuer);
    Box::new(Problem::new(Code::SsoUnavailable, detail).retry_after(RETRY_MS))
}
