//! The authentication provider of one side, producers or workers: its static tokens, and the issuers whose tokens it
//! accepts.

use std::sync::Arc;

use crate::accepted::{Accepted, Rules};
use crate::issuer::Issuer;
use crate::issuer_config::read_provider;
use crate::jwt::{InvalidToken, Token};
use crate::principal::Principal;
use crate::refusal::Refusal;
use crate::static_tokens::StaticTokens;

/// Allowed number of members in a `multi` provider.
const MEMBERS: std::ops::RangeInclusive<usize> = 2..=16;

/// An authentication provider. The first member that knows a token decides on its rights, static tokens first.
#[derive(Clone, Debug, Default)]
pub struct Provider {
    tokens: StaticTokens,
    issuers: Vec<Arc<Issuer>>,
}

/// A member of a `multi` provider.
#[derive(serde::Deserialize)]
struct Member {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    config: serde_json::Value,
}

/// The configuration of a `multi` provider.
#[derive(serde::Deserialize)]
struct Multi {
    providers: Vec<Member>,
}

impl Provider {
    /// Reads the configuration of a provider. `kind` is `static`, `jwks` or `multi`, `config` is JSON.
    ///
    /// # Errors
    /// The reason. Contains no values, because the configuration is secret.
    pub fn from_config(kind: &str, config: &str, rules: &Rules) -> Result<Provider, String> {
        if kind != "multi" {
            return Provider::single(kind, config, rules);
        }
        let multi: Multi = serde_json::from_str(config).map_err(|error| {
            let place = format!("line {} column {}", error.line(), error.column());
            format!(
                "multi auth: invalid config: it is not {{\"providers\": [{{\"type\": …, \"config\": …}}]}}, at {place}"
            )
        })?;
        if !MEMBERS.contains(&multi.providers.len()) {
            let (least, most) = (MEMBERS.start(), MEMBERS.end());
            return Err(format!("multi auth: {} providers; expected {least} to {most}", multi.providers.len()));
        }
        let mut all = Provider::default();
        for (place, member) in multi.providers.iter().enumerate() {
            let provider = Provider::single(member.kind.trim(), &member.config.to_string(), rules)
                .map_err(|why| format!("multi auth: provider {}: {why}", place + 1))?;
            all.tokens.extend(provider.tokens);
            all.issuers.extend(provider.issuers);
        }
        Ok(all)
    }

    fn single(kind: &str, config: &str, rules: &Rules) -> Result<Provider, String> {
        match kind {
            "static" => Ok(Provider { tokens: StaticTokens::from_config(config, rules)?, ..Provider::default() }),
            "jwks" => {
                let issuer = read_provider(config, rules)?;
                Ok(Provider { issuers: vec![Arc::new(issuer)], ..Provider::default() })
            }
            "multi" | "composite" => Err("multi providers cannot be nested".into()),
            _ => Err("unknown type; expected static or jwks".into()),
        }
    }

    /// Adds issuers after its own.
    pub fn add_issuers(&mut self, issuers: &[Arc<Issuer>]) {
        self.issuers.extend_from_slice(issuers);
    }

    /// The static tokens.
    pub fn tokens(&self) -> &StaticTokens {
        &self.tokens
    }

    /// The issuers of accepted tokens.
    pub fn issuers(&self) -> &[Arc<Issuer>] {
        &self.issuers
    }

    /// The principal of a token, if this is the provider of producers.
    pub(crate) fn find(&self, token: &str) -> Result<Arc<Principal>, Refusal> {
        self.accept(token, |accepted| accepted.principal.clone())?
    }

    /// The principal of a token, if this is the provider of workers.
    pub(crate) fn find_worker(&self, token: &str) -> Result<Arc<Principal>, Refusal> {
        self.accept(token, |accepted| accepted.worker.clone())?
    }

    /// The principal of a token, with worker rights on all queues.
    pub(crate) fn find_as_worker(&self, token: &str) -> Option<Arc<Principal>> {
        self.accept(token, |accepted| accepted.as_worker.clone()).ok().flatten()
    }

    fn accept<T>(&self, token: &str, read: impl Fn(&Accepted) -> T) -> Result<T, Refusal> {
        if let Some(accepted) = self.tokens.find(token) {
            return Ok(read(accepted));
        }
        let mut refusal = Refusal::Unknown;
        // Otherwise each issuer before the right one would decode the token again.
        let decoded = (self.issuers.len() > 1).then(|| Token::read(token).ok()).flatten();
        let may_be_of =
            |issuer: &&Arc<Issuer>| decoded.as_ref().is_none_or(|token| token.issuer() == Some(issuer.name()));
        for issuer in self.issuers.iter().filter(may_be_of) {
            match issuer.accept(token, &read) {
                Ok(found) => return Ok(found),
                Err(InvalidToken::Expired(_)) => refusal = Refusal::Expired,
                Err(_) => {}
            }
        }
        Err(refusal)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_multi_provider_asks_its_members_in_turn() {
        let json = r#"{"providers": [
            {"type": "static", "config": {"token": "first-token-of-two", "subject": "one"}},
            {"type": "static", "config": {"token": "first-token-of-two", "subject": "never"}},
            {"type": "static", "config": "another-long-token"}]}"#;
        let provider = Provider::from_config("multi", json, &Rules::default()).expect("it is a configuration");
        let subject = |token: &str| provider.find(token).expect("it is known").subject.to_string();
        assert_eq!(subject("first-token-of-two"), "one");
        assert_eq!(subject("another-long-token"), "static");
        assert_eq!(provider.find("third"), Err(Refusal::Unknown));
    }

    #[test]
    fn what_is_wrong_with_a_provider_is_said_without_its_values() {
        let refusal = |kind: &str, json: &str| {
            Provider::from_config(kind, json, &Rules::default()).map(|_| ()).expect_err("it is refused")
        };
        assert!(refusal("multi", "{\"providers\": \"hidden\"}").starts_with("multi auth: invalid config: it is not "));
        assert!(!refusal("multi", "{\"providers\": \"hidden\"}").contains("hidden"));
        assert_eq!(refusal("multi", "{\"providers\": []}"), "multi auth: 0 providers; expected 2 to 16");
        let two = |member: &str| {
            refusal("multi", &format!("{{\"providers\": [{{\"type\": \"static\", \"config\": \"x\"}}, {member}]}}"))
        };
        assert_eq!(two("{\"type\": \"composite\"}"), "multi auth: provider 2: multi providers cannot be nested");
        assert_eq!(two("{\"type\": \"static\"}"), "multi auth: provider 2: static auth: missing config");
        assert_eq!(two("{\"type\": \"ldap\"}"), "multi auth: provider 2: unknown type; expected static or jwks");
        assert_eq!(
            two("{\"type\": \"jwks\", \"config\": {}}"),
            "multi auth: provider 2: jwks auth: issuer is required"
        );
        let jwks = |more: &str| {
            let config = format!(r#"{{"jwksUrl": "https://id/keys", "issuer": "id", "audience": "codeq"{more}}}"#);
            Provider::from_config("jwks", &config, &Rules::default()).map(|_| ())
        };
        assert_eq!(jwks(r#", "clockSkew": 60000000000, "httpTimeout": "3s", "algorithms": ["ES256"]"#), Ok(()));
        for wrong in [
            r#", "algorithms": ["HS256"]"#,
            r#", "algorithms": ["none"]"#,
            r#", "requireexp": true"#,
            r#", "clockSkew": "1d""#,
            r#", "httpTimeout": "hidden""#,
            r#", "requireExp": "hidden""#,
        ] {
            let why = jwks(wrong).expect_err("it is refused");
            assert!(why.starts_with("jwks auth: ") && !why.contains("hidden"), "{why}");
        }
        for url in ["", "id/keys", "ftp://id/keys", "https://me:hidden@id/keys", "file:///keys"] {
            let why = refusal("jwks", &format!(r#"{{"jwksUrl": "{url}", "issuer": "id", "audience": "codeq"}}"#));
            assert!(why.starts_with("jwks auth: jwksUrl ") && !why.contains("hidden"), "{why}");
        }
    }
}
