//! The claims of a token that the provider has issued. Reading them verifies no signature.

use config::settings::SsoSettings;
use data_encoding::BASE64URL_NOPAD;
use serde_json::Value;

/// A token is renewed this many seconds before it expires, or after three quarters of a short life.
const RENEWAL_LEAD_SECONDS_MAX: f64 = 120.0;

/// The claims of a JSON Web Token.
pub(crate) struct Claims(Value);

impl Claims {
    /// `None`: the token is not a JSON Web Token with readable claims.
    pub(crate) fn of(token: &str) -> Option<Claims> {
        let json = BASE64URL_NOPAD.decode(token.split('.').nth(1)?.as_bytes()).ok()?;
        serde_json::from_slice(&json).ok().map(Claims)
    }

    /// The claims of a session's token, with those that this node has read from the provider's UserInfo endpoint.
    pub(crate) fn of_session(settings: &SsoSettings, token: &str) -> Claims {
        Claims(settings.issuer.claims_of(token).into())
    }

    /// The names of the claims, for the operator who writes the rules.
    pub(crate) fn names(&self) -> Vec<&str> {
        self.0.as_object().into_iter().flat_map(|claims| claims.keys()).map(String::as_str).collect()
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.0[name].as_str()
    }

    /// The name by which people know the user. Most subjects are random ids.
    pub(crate) fn name(&self) -> &str {
        ["email", "preferred_username", "name", "sub"].iter().find_map(|name| self.text(name)).unwrap_or_default()
    }

    /// Checks that this is an ID token of the provider for the dashboard (OpenID Connect Core, section 3.1.3.7).
    ///
    /// # Errors
    /// The claim that does not fit.
    pub(crate) fn check_id_token(&self, settings: &SsoSettings) -> Result<(), &'static str> {
        let (audience, client) = (&self.0["aud"], settings.client_id.as_str());
        let audiences = audience.as_array().map_or(std::slice::from_ref(audience), Vec::as_slice);
        let checks = [
            ("iss", self.text("iss") == Some(settings.issuer.name())),
            ("aud", audiences.iter().any(|audience| audience == client)),
            ("azp", self.text("azp").is_none_or(|party| party == client)),
            ("exp", self.0["exp"].is_number()),
        ];
        checks.into_iter().find(|(_, fits)| !fits).map_or(Ok(()), |(claim, _)| Err(claim))
    }

    /// Milliseconds from `now_ms` until the token should be renewed. `None`: it does not expire.
    pub(crate) fn renew_in_ms(&self, now_ms: u64) -> Option<u64> {
        let expiry = self.0["exp"].as_f64()?;
        let life = expiry - self.0["iat"].as_f64().unwrap_or_default();
        let due = expiry - (life / 4.0).clamp(0.0, RENEWAL_LEAD_SECONDS_MAX);
        Some(((due * 1000.0) as u64).saturating_sub(now_ms))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tokens_are_renewed_before_they_expire() {
        for (claims, expected) in [
            (json!({"iat": 1000, "exp": 1060}), Some(45_000)),
            (json!({"iat": 1000, "exp": 4600}), Some(3_480_000)),
            (json!({"exp": 1600}), Some(480_000)),
            (json!({"iat": 900, "exp": 1010}), Some(0)),
            (json!({"iat": 1000}), None),
        ] {
            assert_eq!(Claims(claims.clone()).renew_in_ms(1_000_000), expected, "{claims}");
        }
    }
}
