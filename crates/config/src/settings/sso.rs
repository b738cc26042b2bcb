//! The settings of the dashboard's single sign-on.

use std::fmt;
use std::sync::Arc;

use auth::Issuer;
use url::form_urlencoded;

/// The parameters of an authorisation request that the protocol decides.
const RESERVED: [&str; 9] = [
    "client_id",
    "code_challenge",
    "code_challenge_method",
    "nonce",
    "redirect_uri",
    "response_mode",
    "response_type",
    "scope",
    "state",
];

/// The dashboard as a client of an OpenID Connect provider.
#[derive(Clone, Debug)]
pub struct SsoSettings {
    /// The provider, as `auth.issuers` configures it.
    pub issuer: Arc<Issuer>,
    /// The id under which the provider knows the dashboard.
    pub client_id: String,
    /// `None`: the dashboard is a public client.
    pub client_secret: Option<ClientSecret>,
    /// The scopes, separated by spaces. They include `openid`.
    pub scopes: String,
    /// Further parameters of the authorisation request.
    pub parameters: Vec<(String, String)>,
    /// The token that gives the user's rights.
    pub token: SsoToken,
}

/// One of the two tokens that a provider issues at a sign-in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SsoToken {
    /// The ID token, whose audience is the client id.
    Id,
    /// The access token, which must be a JSON Web Token.
    Access,
}

/// The secret of a client. `Debug` hides it.
#[derive(Clone)]
pub struct ClientSecret(pub String);

impl fmt::Debug for ClientSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClientSecret")
    }
}

/// Whether a text is a list of scopes (RFC 6749, section 3.3) with `openid`.
pub(crate) fn are_scopes(text: &str) -> bool {
    let is_allowed = |byte: u8| matches!(byte, b' '..=b'~') && !matches!(byte, b'"' | b'\\');
    text.bytes().all(is_allowed) && text.split(' ').any(|scope| scope == "openid")
}

/// Parses parameters in the form of a query. `None`: one has no value, or the protocol decides it.
pub(crate) fn parameters(text: &str) -> Option<Vec<(String, String)>> {
    let pairs: Vec<(String, String)> = form_urlencoded::parse(text.as_bytes()).into_owned().collect();
    let is_allowed = |(name, value): &(String, String)| !value.is_empty() && !RESERVED.contains(&name.as_str());
    pairs.iter().all(is_allowed).then_some(pairs)
}
