//! The requests of the authorisation code flow. The [`Issuer`](auth::Issuer) finds the endpoints and makes the calls,
//! so no request of a browser can choose a URL.

use std::fmt::Display;

use api::{ApiResult, Code, Problem};
use auth::{Document, IssuerConnection};
use config::settings::{ClientSecret, SsoSettings};
use serde::Deserialize;
use tokio::sync::{Semaphore, SemaphorePermit};
use url::Url;

use crate::oidc::attempt::Attempt;

/// Time after which a client should ask again for a provider that is unavailable.
const RETRY_MS: u64 = 5_000;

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
    connection: IssuerConnection,
    document: Document,
    token_endpoint: Url,
    _permit: SemaphorePermit<'a>,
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
        let settings = &self.settings;
        let Ok(permit) = self.calls.try_acquire() else {
            let why = format!("it has not answered {CALLS_MAX} calls of this node yet, which is the maximum");
            return Err(unavailable(settings, why));
        };
        let (connection, document) = settings.issuer.discover().await.map_err(|why| unavailable(settings, why))?;
        let token_endpoint = document.token_endpoint().map_err(|why| unavailable(settings, why))?;
        Ok(Endpoints { settings, connection, document, token_endpoint, _permit: permit })
    }
}

impl Endpoints<'_> {
    /// The page at which the user signs in. `prompt` replaces the one in `sso.parameters`, because some providers
    /// refuse several values.
    pub(crate) fn sign_in_page(&self, attempt: &Attempt<'_>, callback: &str, prompt: Option<&str>) -> ApiResult<Url> {
        let settings = self.settings;
        let mut url = self.document.authorization_endpoint().map_err(|why| unavailable(settings, why))?;
        let (prompts, others): (Vec<_>, Vec<_>) = settings.parameters.iter().partition(|(name, _)| name == "prompt");
        let configured = prompts.iter().map(|(_, value)| value.as_str());
        let prompts: Vec<&str> = prompt.map_or_else(|| configured.collect(), |prompt| vec![prompt]);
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
        let endpoint = self.document.revocation_endpoint().map_err(|why| unavailable(self.settings, why))?;
        let Some(endpoint) = endpoint else { return Ok(()) };
        self.post(&endpoint, &[("token", token), ("token_type_hint", "refresh_token")]).await.map(drop)
    }

    async fn tokens(&self, fields: &[(&str, &str)]) -> ApiResult<Tokens> {
        let body = self.post(&self.token_endpoint, fields).await?;
        // The parser's message could quote a token.
        serde_json::from_slice(&body).map_err(|_| unavailable(self.settings, "it has sent an invalid token response"))
    }

    /// Sends a form with the client's credentials, and returns the body of a success.
    async fn post(&self, endpoint: &Url, fields: &[(&str, &str)]) -> ApiResult<Vec<u8>> {
        let id = self.settings.client_id.as_str();
        let secret = self.settings.client_secret.as_ref().map(|ClientSecret(secret)| secret.as_str());
        let basic = secret.filter(|_| self.document.takes_basic()).map(|secret| (id, secret));
        let mut fields = fields.to_vec();
        if basic.is_none() {
            fields.push(("client_id", id));
            fields.extend(secret.map(|secret| ("client_secret", secret)));
        }
        let response = self.connection.post(endpoint, &fields, basic).await;
        let response = response.map_err(|why| unavailable(self.settings, why))?;
        match (response.status, serde_json::from_slice::<Refusal>(&response.body)) {
            (200..300, _) => Ok(response.body),
            (status @ 400..500, Ok(refusal)) if status != 429 => Err(refusal.problem()),
            _ => Err(unavailable(self.settings, response.unexpected(endpoint))),
        }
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

fn unavailable(settings: &SsoSettings, why: impl Display) -> Box<Problem> {
    let detail = format!("cannot use the identity provider {}: {why}", settings.issuer.name());
    Box::new(Problem::new(Code::SsoUnavailable, detail).retry_after(RETRY_MS))
}
