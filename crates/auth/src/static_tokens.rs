//! Tokens from the configuration.

use std::collections::BTreeSet;

use data_encoding::HEXLOWER_PERMISSIVE;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use crate::accepted::{Accepted, Rules};
use crate::roles::ClusterRole;
use crate::standard_claims::Claims;

/// The tokens of one provider.
#[derive(Clone, Debug, Default)]
pub struct StaticTokens {
    tokens: Vec<StaticToken>,
    /// The members of the configuration that have no effect, each with the reason.
    ignored: Vec<String>,
}

/// A token, stored as its digest only.
#[derive(Clone)]
pub(crate) struct StaticToken {
    digest: [u8; 32],
    accepted: Accepted,
    weakness: Option<&'static str>,
}

impl std::fmt::Debug for StaticToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StaticToken").field("accepted", &self.accepted).finish_non_exhaustive()
    }
}

/// A `static` provider's configuration, or one of its tokens.
#[derive(Default, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct Config {
    token: Option<String>,
    /// The SHA-256 of the token in hexadecimal digits, so that the configuration does not contain the token.
    token_sha256: Option<String>,
    /// Several tokens, instead of a single one.
    #[serde(default)]
    tokens: Vec<Config>,
    #[serde(default)]
    subject: String,
    /// Accepted for compatibility with codeQ.
    #[serde(default, rename = "email")]
    _email: String,
    #[serde(default)]
    scopes: Vec<String>,
    #[serde(default)]
    event_types: Vec<String>,
    #[serde(default)]
    raw: serde_json::Map<String, serde_json::Value>,
    /// All other members. As in codeQ, they do not prevent the start.
    #[serde(flatten)]
    unknown: serde_json::Map<String, serde_json::Value>,
}

impl Config {
    /// The members that have no effect, each with the reason.
    fn ignored(&self) -> Vec<String> {
        let mut ignored: Vec<String> = self.unknown.keys().map(|name| format!("{name} (unknown)")).collect();
        let given = [
            ("subject", !self.subject.is_empty()),
            ("scopes", !self.scopes.is_empty()),
            ("eventTypes", !self.event_types.is_empty()),
            ("raw", !self.raw.is_empty()),
        ];
        let beside_list = given.into_iter().filter(|(_, is_given)| *is_given && !self.tokens.is_empty());
        ignored.extend(beside_list.map(|(name, _)| format!("{name} (each of the tokens needs its own)")));
        let role = self.raw.get("clusterRole");
        if role.is_some_and(|role| role.as_str().and_then(ClusterRole::named).is_none()) {
            ignored.push("raw.clusterRole (unknown role)".into());
        }
        if self.raw.contains_key("role") && Claims::read(&self.raw).roles.is_empty() {
            ignored.push("raw.role (unknown role; use admin, application, viewer or observer)".into());
        }
        ignored.extend(self.tokens.iter().flat_map(Config::ignored));
        ignored
    }
}

/// Maximum number of tokens of a provider. Each request is compared with all of them.
const TOKENS_MAX: usize = 1_000;

/// Tokens with fewer bytes are weak.
pub(crate) const SHORT: usize = 16;

/// Tokens from public examples, of codeQ and other programs.
const WELL_KNOWN: [&str; 11] = [
    "dev-token",
    "test-token",
    "producer-token",
    "worker-token",
    "token",
    "secret",
    "changeme",
    "change-me",
    "password",
    "a-long-random-one",
    "another-long-one",
];

impl StaticTokens {
    /// Reads the configuration of a `static` provider: JSON, an object or the token as a string.
    ///
    /// # Errors
    /// The reason, in the same words as codeQ.
    pub(crate) fn from_config(json: &str, rules: &Rules) -> Result<StaticTokens, String> {
        if json.trim().is_empty() {
            return Err("static auth: missing config".into());
        }
        let value: serde_json::Value =
            serde_json::from_str(json).map_err(|error| format!("static auth: invalid config: {error}"))?;
        let config = match value {
            serde_json::Value::Null => return Err("static auth: missing config".into()),
            serde_json::Value::String(token) => Config { token: Some(token), ..Config::default() },
            // The parser's message may contain a value, and the configuration is secret.
            _ => serde_json::from_str(json).map_err(|error| {
                let place = format!("line {} column {}", error.line(), error.column());
                format!("static auth: invalid config: a member is of the wrong type, at {place}")
            })?,
        };
        let ignored = config.ignored();
        if config.tokens.is_empty() {
            return Ok(StaticTokens { tokens: vec![StaticToken::of(config, rules)?], ignored });
        }
        if config.token.is_some() || config.token_sha256.is_some() {
            return Err("static auth: tokens conflicts with token and tokenSha256; use only one of them".into());
        }
        if config.tokens.len() > TOKENS_MAX || config.tokens.iter().any(|one| !one.tokens.is_empty()) {
            return Err(format!("static auth: tokens must be a list of at most {TOKENS_MAX} tokens"));
        }
        let tokens = config.tokens.into_iter().map(|one| StaticToken::of(one, rules));
        Ok(StaticTokens { tokens: tokens.collect::<Result<_, _>>()?, ignored })
    }

    /// Adds the tokens of another provider. Earlier tokens take precedence.
    pub(crate) fn extend(&mut self, other: StaticTokens) {
        self.tokens.extend(other.tokens);
        self.ignored.extend(other.ignored);
    }

    /// The members of the configuration that have no effect, each with the reason, and each once.
    pub fn ignored(&self) -> BTreeSet<&str> {
        self.ignored.iter().map(String::as_str).collect()
    }

    /// The weaknesses of the tokens, to complete the sentence "a token …".
    pub fn weaknesses(&self) -> impl Iterator<Item = &'static str> {
        self.tokens.iter().filter_map(|token| token.weakness)
    }

    /// The rights of a token. Compares all tokens, each in constant time, so that the response time does not reveal
    /// whether a token is known.
    pub(crate) fn find(&self, token: &str) -> Option<&Accepted> {
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        let mut found = None;
        for known in &self.tokens {
            if bool::from(known.digest.ct_eq(&digest)) {
                found = found.or(Some(&known.accepted));
            }
        }
        found
    }

    /// Whether `others` has each of these tokens.
    pub fn are_among(&self, others: &StaticTokens) -> bool {
        self.tokens.iter().all(|token| others.tokens.iter().any(|other| other.digest == token.digest))
    }

    /// The tenants of the tokens.
    pub fn tenants(&self) -> impl Iterator<Item = &str> {
        self.tokens
            .iter()
            .filter_map(|token| token.accepted.principal.as_ref().ok())
            .map(|principal| &*principal.tenant)
    }
}

impl StaticToken {
    fn of(config: Config, rules: &Rules) -> Result<StaticToken, String> {
        let Config { token, token_sha256, subject, scopes, event_types, raw, .. } = config;
        let given = |text: Option<String>| text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty());
        let (digest, weakness) = match (given(token), given(token_sha256)) {
            // This also refuses placeholders such as `${TOKEN}`, whatever their form.
            (Some(token), None)
                if !token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte)) =>
            {
                let rule = "a token has only letters, digits and -._~+/=; create tokens with codeq credentials create";
                return Err(format!("static auth: {rule}"));
            }
            (Some(token), None) => (Sha256::digest(token.as_bytes()).into(), weakness_of(&token)),
            (None, Some(digits)) => {
                let digest =
                    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).ok().and_then(|digest| digest.try_into().ok());
                let wrong = "static auth: tokenSha256 must be the SHA-256 of the token, 64 hexadecimal digits";
                (digest.ok_or(wrong)?, None)
            }
            (Some(_), Some(_)) => {
                return Err("static auth: token conflicts with tokenSha256; use only one of them".into());
            }
            (None, None) => return Err("static auth: token is required".into()),
        };
        let mut claims = Claims { scopes, event_types, ..Claims::read(&raw) };
        claims.identity.subject = if subject.trim().is_empty() { "static".into() } else { subject };
        Ok(StaticToken { digest, accepted: claims.accept(rules), weakness })
    }
}

fn weakness_of(token: &str) -> Option<&'static str> {
    if WELL_KNOWN.contains(&token.to_ascii_lowercase().as_str()) {
        return Some("appears in public examples");
    }
    (token.len() < SHORT).then_some("has fewer than 16 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Action;

    #[test]
    fn codeq_configurations_are_understood() {
        let json = r#"{"token": " dev-token ", "subject": "worker", "eventTypes": ["*"], "scopes": ["codeq:claim"],
                       "raw": {"role": "ADMIN", "tenantId": "dev-tenant"}}"#;
        let tokens = StaticTokens::from_config(json, &Rules::default()).expect("it is a configuration");
        let principal = |tokens: &StaticTokens| {
            let accepted = tokens.find("dev-token").expect("the token is known");
            accepted.principal.clone().expect("the tenant is valid")
        };
        let known = principal(&tokens);
        assert_eq!((&*known.tenant, &*known.subject), ("dev-tenant", "worker"));
        assert!(known.may(Action::Administer) && known.may_in_all(Action::Claim) && !known.may(Action::Complete));
        assert!(tokens.find("dev-token2").is_none() && tokens.find("").is_none());

        let short = StaticTokens::from_config(r#""dev-token""#, &Rules::default()).expect("a string is the token");
        let known = principal(&short);
        assert_eq!((&*known.tenant, &*known.subject), ("static", "static"));
    }

    #[test]
    fn codeq_texts_say_what_is_wrong() {
        let refusal =
            |json: &str| StaticTokens::from_config(json, &Rules::default()).map(|_| ()).expect_err("it is refused");
        assert_eq!(refusal(""), "static auth: missing config");
        assert_eq!(refusal("null"), "static auth: missing config");
        assert_eq!(refusal("{}"), "static auth: token is required");
        assert_eq!(refusal(r#"{"token": "  "}"#), "static auth: token is required");
        assert!(refusal("{").starts_with("static auth: invalid config: "));
        let wrong = "static auth: invalid config: a member is of the wrong type, at line 1 column 19";
        assert_eq!(refusal(r#"{"token": 987654321}"#), wrong, "the reason repeats no value");
    }

    /// Goal: a provider can have several tokens, and need not contain them.
    #[test]
    fn several_tokens_can_be_digests() {
        let digest = "9f735e0df9a1ddc702bf0a1a7b83033f9f7153a00c29de82cedadc9957289b05";
        let json = format!(
            r#"{{"tokens": [{{"tokenSha256": "{digest}", "subject": "one"}},
                {{"token": "a-second-long-token", "subject": "two"}}]}}"#
        );
        let tokens = StaticTokens::from_config(&json, &Rules::default()).expect("it is a configuration");
        let subject = |token: &str| Some(tokens.find(token)?.principal.as_ref().ok()?.subject.to_string());
        assert_eq!(subject("testpassword").as_deref(), Some("one"));
        assert_eq!(subject("a-second-long-token").as_deref(), Some("two"));
        assert_eq!((subject(digest), tokens.weaknesses().count()), (None, 0));
        for wrong in [
            r#"{"tokenSha256": "12"}"#,
            r#"{"token": "x", "tokenSha256": "12"}"#,
            r#"{"token": "x", "tokens": [{"token": "y"}]}"#,
            r#"{"tokens": [{"tokens": [{"token": "y"}]}]}"#,
            r#"{"tokens": [{"subject": "y"}]}"#,
        ] {
            let why = StaticTokens::from_config(wrong, &Rules::default()).map(|_| ()).expect_err("it is refused");
            assert!(why.starts_with("static auth: token"), "{why}");
        }
    }

    /// Goal: the tokens in the manual of earlier releases are weak, although they are long enough.
    #[test]
    fn published_tokens_are_weak() {
        for token in ["a-long-random-one", "another-long-one"] {
            assert_eq!(weakness_of(token), Some("appears in public examples"));
        }
    }

    #[test]
    fn the_token_is_in_no_debug_output() {
        let tokens =
            StaticTokens::from_config(r#""a-secret-token""#, &Rules::default()).expect("it is a configuration");
        assert!(!format!("{tokens:?}").contains("secret"));
    }
}
