//! Checks the settings of single sign-on against each other and against the authentication of the server.

use std::sync::Arc;

use auth::{AuthSettings, Issuer};

use crate::settings::sso::parameters;
use crate::settings::{ClientSecret, SsoSettings, SsoToken};
use crate::values::Values;

const ISSUER: &str = "sso.issuer";
const CLIENT_ID: &str = "sso.clientId";

/// Adds the problems of single sign-on, if it is configured.
pub(crate) fn check(values: &Values, auth: &AuthSettings, problems: &mut Vec<String>) {
    if values.maybe_text(ISSUER).is_none() {
        return;
    }
    let (told, issuers) = (values.told(ISSUER), issuers(values, auth));
    // An invalid issuer is missing from `auth`, and has its own problem.
    if problems.is_empty() && issuers.is_empty() {
        problems.push(format!("{told} requires exactly this issuer in auth.issuers, to verify its tokens"));
    }
    if values.text("ui") != "off" && issuers.iter().any(|issuer| !issuer.has_rules()) {
        problems.push(format!(
            "{told} has no rules, so every account of the provider could sign in, read payloads and change tasks; add \
             rules"
        ));
    }
    let lacks_client = values.maybe_text(CLIENT_ID).is_none();
    values.refuse_if(lacks_client, &[CLIENT_ID], problems, || format!("{told} requires {CLIENT_ID}"));
}

/// The entries that can verify the tokens of a sign-in. An issuer can have several, for different audiences, and only
/// the audience of ID tokens is known.
fn issuers<'a>(values: &Values, auth: &'a AuthSettings) -> Vec<&'a Arc<Issuer>> {
    let mut named: Vec<_> = auth.issuers().filter(|known| Some(known.name()) == values.maybe_text(ISSUER)).collect();
    let audience = values.maybe_text(CLIENT_ID).filter(|_| token(values) == SsoToken::Id);
    if let Some(audience) = audience.filter(|audience| named.iter().any(|known| known.has_audience(audience))) {
        named.retain(|known| known.has_audience(audience));
    }
    named
}

fn token(values: &Values) -> SsoToken {
    if values.text("sso.token") == "access" { SsoToken::Access } else { SsoToken::Id }
}

/// Returns the settings of single sign-on. `None`: it is off.
pub(crate) fn settings(values: &Values, auth: &AuthSettings) -> Option<SsoSettings> {
    Some(SsoSettings {
        issuer: Arc::clone(issuers(values, auth).first()?),
        client_id: values.maybe_text(CLIENT_ID)?.into(),
        client_secret: values.maybe_text("sso.clientSecret").map(|secret| ClientSecret(secret.into())),
        scopes: values.text("sso.scopes").into(),
        parameters: values.maybe_text("sso.parameters").and_then(parameters).unwrap_or_default(),
        token: token(values),
    })
}
