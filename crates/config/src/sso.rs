//! Checks the settings of single sign-on against each other and against the authentication of the server.

use auth::AuthSettings;

use crate::settings::sso::parameters;
use crate::settings::{ClientSecret, SsoSettings, SsoToken};
use crate::values::Values;

const ISSUER: &str = "sso.issuer";
const CLIENT_ID: &str = "sso.clientId";

/// Adds the problems of single sign-on, if it is configured.
pub(crate) fn check(values: &Values, auth: &AuthSettings, problems: &mut Vec<String>) {
    let Some(issuer) = values.maybe_text(ISSUER) else { return };
    let told = values.told(ISSUER);
    // An invalid issuer is missing from `auth`, and has its own problem.
    if problems.is_empty() && auth.issuers().all(|known| known.name() != issuer) {
        problems.push(format!("{told} requires exactly this issuer in auth.issuers, to verify its tokens"));
    }
    let lacks_client = values.maybe_text(CLIENT_ID).is_none();
    values.refuse_if(lacks_client, &[CLIENT_ID], problems, || format!("{told} requires {CLIENT_ID}"));
}

/// Returns the settings of single sign-on. `None`: it is off.
pub(crate) fn settings(values: &Values) -> Option<SsoSettings> {
    Some(SsoSettings {
        issuer: values.maybe_text(ISSUER)?.into(),
        client_id: values.maybe_text(CLIENT_ID)?.into(),
        client_secret: values.maybe_text("sso.clientSecret").map(|secret| ClientSecret(secret.into())),
        scopes: values.text("sso.scopes").into(),
        parameters: values.maybe_text("sso.parameters").and_then(parameters).unwrap_or_default(),
        token: if values.text("sso.token") == "access" { SsoToken::Access } else { SsoToken::Id },
    })
}
