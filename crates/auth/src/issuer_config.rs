//! Reads the configuration of issuers: the setting `auth.issuers`, and the provider `jwks`. Both have the same members.
//! The provider keeps codeQ's defaults, and its errors contain no values, because its configuration is secret.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base::Millis;
use serde::Deserialize;
use serde_json::{Value, json};
use url::Url;

use crate::accepted::Rules;
use crate::claim::ClaimName;
use crate::claim_rule::{RuleConfig, Texts};
use crate::discovery::{Discovery, key_set_url};
use crate::issuer::Issuer;
use crate::issuer_client::IssuerClient;
use crate::jwt::Expected;
use crate::key_cache::KeyCache;
use crate::key_set::Algorithm;
use crate::mapping::Mapping;
use crate::user_info::UserInfo;

/// Maximum number of issuers in `auth.issuers`.
const ISSUERS_MAX: usize = 32;
/// Default and maximum of `httpTimeout`.
const TIMEOUT: Duration = Duration::from_secs(5);
const TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// Maximum of `clockSkew`.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(600);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, expecting = "the URL of an issuer, or its configuration")]
struct Config {
    #[serde(default)]
    issuer: String,
    audience: Option<Texts>,
    audience_claim: Option<Texts>,
    subject_claim: Option<String>,
    /// An empty value is an empty list, so that a wrong indentation does not switch to the standard claims.
    #[serde(default, deserialize_with = "list_or_empty")]
    rules: Option<Vec<RuleConfig>>,
    #[serde(default, alias = "jwksURL")]
    jwks_url: String,
    #[serde(default)]
    discovery_url: String,
    #[serde(default)]
    proxy: String,
    #[serde(default)]
    user_info: bool,
    ca_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
    clock_skew: Option<Length>,
    http_timeout: Option<Length>,
    require_exp: Option<bool>,
    algorithms: Option<Vec<Algorithm>>,
}

fn list_or_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<Vec<RuleConfig>>, D::Error> {
    Option::<Vec<RuleConfig>>::deserialize(from).map(|rules| Some(rules.unwrap_or_default()))
}

/// The values of the members that a configuration omits.
struct Defaults {
    audience: &'static [&'static str],
    algorithms: &'static [Algorithm],
}

const OF_ISSUERS: Defaults = Defaults { audience: &["codeq"], algorithms: &Algorithm::ALL };
const OF_PROVIDER: Defaults =
    Defaults { audience: &[], algorithms: &[Algorithm::Rs256, Algorithm::Rs384, Algorithm::Rs512] };

/// A duration: a text such as `60s`, or nanoseconds, as in codeQ.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a duration such as 5s")]
enum Length {
    Text(String),
    Nanos(u64),
}

impl Length {
    fn read(self, name: &str, longest: Duration) -> Result<Duration, String> {
        let length = match self {
            Length::Text(text) => Millis::parse(&text).map(Millis::to_std),
            Length::Nanos(nanos) => Some(Duration::from_nanos(nanos)),
        };
        let wrong = || format!("{name} must be a duration such as \"5s\", at most {} s", longest.as_secs());
        length.filter(|length| *length <= longest).ok_or_else(wrong)
    }
}

/// Reads `auth.issuers`: a JSON list of issuers, or a single one.
///
/// # Errors
/// The reason, with the number of the issuer.
pub fn read_issuers(text: &str, rules: &Rules) -> Result<Vec<Arc<Issuer>>, String> {
    let listed = match serde_json::from_str(text) {
        Ok(Value::Array(listed)) => listed,
        Ok(one) => vec![one],
        Err(error) if text.starts_with(['[', '{']) => return Err(format!("invalid JSON: {error}")),
        Err(_) => vec![text.into()],
    };
    if !(1..=ISSUERS_MAX).contains(&listed.len()) {
        return Err(format!("{} issuers; expected 1 to {ISSUERS_MAX}", listed.len()));
    }
    let read = |one: Value| {
        let one = if one.is_string() { json!({"issuer": one}) } else { one };
        let issuer = Config::deserialize(one).map_err(|error| error.to_string())?.build(&OF_ISSUERS, rules)?;
        let advice = "rules are required, which say who may do what; see docs/operate/issuers.md";
        issuer.has_rules().then(|| Arc::new(issuer)).ok_or(advice.to_owned())
    };
    (1..).zip(listed).map(|(number, one)| read(one).map_err(|why| format!("issuer {number}: {why}"))).collect()
}

/// Reads the configuration of a `jwks` provider, JSON.
///
/// # Errors
/// The reason.
pub(crate) fn read_provider(json: &str, rules: &Rules) -> Result<Issuer, String> {
    let config = serde_json::from_str::<Config>(json).map_err(|error| {
        format!(
            "invalid config at line {} column {}; expected an object with issuer and audience, and optionally jwksUrl, \
             clockSkew, httpTimeout, algorithms and the other members of auth.issuers",
            error.line(),
            error.column()
        )
    });
    config.and_then(|config| config.build(&OF_PROVIDER, rules)).map_err(|why| format!("jwks auth: {why}"))
}

impl Config {
    fn build(self, defaults: &Defaults, rules: &Rules) -> Result<Issuer, String> {
        let issuer = self.issuer.trim().to_owned();
        if issuer.is_empty() {
            return Err("issuer is required".into());
        }
        if self.require_exp == Some(false) {
            return Err("requireExp cannot be false, because every token of an issuer must expire".into());
        }
        let audiences = names(self.audience, defaults.audience).ok_or("audience is required")?;
        let audience_claims = names(self.audience_claim, &["aud"]).ok_or("audienceClaim must name a claim")?;
        let read = |length: Option<Length>, name, longest| length.map(|length| length.read(name, longest)).transpose();
        let timeout = read(self.http_timeout, "httpTimeout", TIMEOUT_MAX)?.filter(|timeout| !timeout.is_zero());
        let clock_skew = read(self.clock_skew, "clockSkew", CLOCK_SKEW_MAX)?.unwrap_or(rules.clock_skew.to_std());
        let discovery = |url: &str| Discovery::at(url, &issuer);
        let discovery = given(&self.discovery_url, discovery, "discoveryUrl must be an http:// or https:// URL")?;
        let has_discovery_url = discovery.is_some();
        let client = IssuerClient {
            key_set: given(&self.jwks_url, key_set_url, "jwksUrl must be an http:// or https:// URL")?,
            discovery: discovery.or_else(|| Discovery::of_issuer(&issuer)),
            ca_file: self.ca_file,
            token_file: self.token_file,
            proxy: given(&self.proxy, proxy_url, "proxy must be a URL such as http://proxy:3128, without a password")?,
            timeout: timeout.unwrap_or(TIMEOUT),
        };
        check_client(&client)?;
        if has_discovery_url || self.user_info {
            check_discovery(&client)?;
        }
        let mapping = Mapping::read(self.subject_claim, self.rules)?;
        // A user can omit the access token, and a token without the standard claims has the rights of a producer.
        if self.user_info && !mapping.has_rules() {
            return Err("userInfo requires rules".into());
        }
        let algorithms = self.algorithms.filter(|algorithms| !algorithms.is_empty());
        let expected = Expected {
            issuer,
            audiences,
            audience_claims: audience_claims.into_iter().map(ClaimName).collect(),
            algorithms: algorithms.unwrap_or_else(|| defaults.algorithms.to_vec()),
            clock_skew: clock_skew.as_secs(),
        };
        let user_info = self.user_info.then(UserInfo::new);
        Ok(Issuer { expected, mapping, rules: rules.clone(), client, cache: KeyCache::default(), user_info })
    }
}

/// Parses a member, unless it is empty.
fn given<T>(text: &str, parse: impl Fn(&str) -> Option<T>, why: &'static str) -> Result<Option<T>, &'static str> {
    if text.trim().is_empty() { Ok(None) } else { parse(text).map(Some).ok_or(why) }
}

fn proxy_url(text: &str) -> Option<Url> {
    key_set_url(text).filter(|url| url.scheme() == "http" && url.path() == "/" && url.query().is_none())
}

fn check_client(client: &IssuerClient) -> Result<(), &'static str> {
    if client.key_set.is_none() && client.discovery.is_none() {
        return Err("jwksUrl is required if issuer is no http:// or https:// URL");
    }
    if client.token_file.is_some() && client.is_readable(client.keys_url()) {
        return Err("tokenFile requires https, because others could read the token");
    }
    let mut urls = client.key_set.iter().chain(client.discovery.as_ref().map(Discovery::url));
    if client.ca_file.is_some() && urls.all(|url| url.scheme() != "https") {
        return Err("caFile requires https");
    }
    Ok(())
}

/// The warning about missing encryption judges only the URL of the keys, so the document must not be weaker.
fn check_discovery(client: &IssuerClient) -> Result<(), &'static str> {
    let discovery = client.discovery.as_ref().ok_or("userInfo requires discoveryUrl if issuer is no URL")?;
    if client.is_readable(discovery.url()) && !client.is_readable(client.keys_url()) {
        return Err("discoveryUrl requires https, unless the keys also come without encryption");
    }
    Ok(())
}

/// The given names, or else the default ones. `None`: there is no name, or an empty one.
fn names(given: Option<Texts>, default: &[&str]) -> Option<Vec<String>> {
    let names = given.map_or_else(|| default.iter().map(|name| (*name).to_owned()).collect(), Texts::into_vec);
    let names: Vec<String> = names.iter().map(|name| name.trim().to_owned()).collect();
    (!names.is_empty() && names.iter().all(|name| !name.is_empty())).then_some(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    const URL: &str = "https://id.example";

    #[test]
    fn the_url_and_the_rules_of_an_issuer_are_enough() {
        let issuer = json!({"issuer": URL, "rules": [{"tenant": "acme", "role": "producer"}]});
        for text in [json!([issuer]).to_string(), issuer.to_string()] {
            let issuers = read_issuers(&text, &Rules::default()).unwrap();
            let [issuer] = &issuers[..] else { panic!("{text} has one issuer") };
            assert_eq!(issuer.url().as_str(), "https://id.example/.well-known/openid-configuration");
            assert_eq!((issuer.name(), &issuer.expected.audiences[..]), (URL, &["codeq".to_owned()][..]));
        }
        assert!(read_issuers(URL, &Rules::default()).unwrap_err().contains("rules are required"));
    }

    #[test]
    fn errors_name_the_issuer_and_the_member() {
        let refusal = |text: &str| read_issuers(text, &Rules::default()).unwrap_err();
        assert!(refusal("[{").starts_with("invalid JSON: "));
        assert_eq!(refusal("[]"), "0 issuers; expected 1 to 32");
        assert_eq!(refusal(&json!(vec![URL; ISSUERS_MAX + 1]).to_string()), "33 issuers; expected 1 to 32");
        for (mut issuer, why) in [
            (json!({"issuer": "id.example"}), "jwksUrl is required if issuer is no http"),
            (json!({"audiences": "a"}), "unknown field `audiences`"),
            (json!({"audience": []}), "audience is required"),
            (json!({"audience": 7}), "put numbers in quotes"),
            (json!({"algorithms": ["ES512"]}), "unknown variant `ES512`, expected one of `RS256`"),
            (json!({"rules": null}), "0 rules"),
            (json!({}), "rules are required"),
            (json!({"requireExp": false}), "every token of an issuer must expire"),
            (json!({"issuer": "http://id.example", "tokenFile": "token"}), "tokenFile requires https"),
            (json!({"discoveryUrl": "id:8080"}), "discoveryUrl must be an http"),
            (json!({"proxy": "proxy:3128"}), "proxy must be a URL such as"),
            (json!({"proxy": "http://me:secret@proxy"}), "proxy must be a URL such as"),
            (json!({"issuer": "http://localhost", "proxy": "http://proxy", "tokenFile": "a"}), "tokenFile requires"),
            (json!({"userInfo": true}), "userInfo requires rules"),
            (json!({"userInfo": true, "issuer": "id", "jwksUrl": URL}), "userInfo requires discoveryUrl"),
            (json!({"userInfo": true, "issuer": "http://id", "jwksUrl": URL}), "discoveryUrl requires https"),
            (json!({"discoveryUrl": "http://id", "jwksUrl": URL}), "discoveryUrl requires https"),
            (json!({"issuer": "http://localhost", "caFile": "ca.crt"}), "caFile requires https"),
        ] {
            issuer.as_object_mut().unwrap().entry("issuer").or_insert(URL.into());
            let text = refusal(&json!([{"issuer": URL, "rules": [{"role": "producer"}]}, issuer]).to_string());
            assert!(text.starts_with("issuer 2: ") && text.contains(why), "{text}");
        }
    }
}
