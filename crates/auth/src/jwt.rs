//! Verifies JSON Web Tokens (RFC 7519): a function of the token, the issuer's keys and the time.
//!
//! The keys come only from the issuer's key set. The headers `jku`, `jwk`, `x5u` and `x5c`, with which a token brings
//! its own key, have no effect.
//!
//! The token of a single sign-on can end with `~` and an access token for the issuer's UserInfo endpoint. Nothing after
//! the `~` means that the token is that access token itself.

use std::fmt;

use data_encoding::BASE64URL_NOPAD;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::claim::ClaimName;
use crate::key_set::{Algorithm, Key, is_key_id};

/// Maximum length of a token, in bytes. It leaves room for other headers in the default `http.maxHeaderBytes`.
pub const TOKEN_BYTES_MAX: usize = 24 << 10;

/// Separates a token from the access token that it carries. JSON Web Tokens do not contain it.
pub(crate) const CARRIES: char = '~';

/// Maximum number of characters of a value that a reason repeats.
const QUOTED_MAX: usize = 200;

/// The accepted values of the header `typ`, without `application/`. The last one is that of Okta's access tokens.
const TYPES: [&str; 3] = ["jwt", "at+jwt", "okta-internal-at+jwt"];

/// The requirements for a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    pub(crate) issuer: String,
    /// One of `audience_claims` must contain one of these.
    pub(crate) audiences: Vec<String>,
    pub(crate) audience_claims: Vec<ClaimName>,
    pub(crate) algorithms: Vec<Algorithm>,
    /// Tolerance for the clock of the issuer, in seconds.
    pub(crate) clock_skew: u64,
}

/// The reason why a token was refused. The holder of the token can read it, so it repeats a configured value only
/// after the signature is verified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InvalidToken {
    /// The token was valid until this number of seconds ago.
    Expired(u64),
    /// The issuer's keys are not available.
    NoKeys,
    /// The issuer's key set has no key with this id.
    UnknownKey(String),
    /// No key of the issuer has made the signature.
    Signature,
    /// The token carries an access token, and this node has not read its UserInfo yet.
    NoUserInfo,
    /// Any other reason.
    Other(String),
}

impl InvalidToken {
    /// Whether newer keys could verify the token.
    pub(crate) fn depends_on_keys(&self) -> bool {
        matches!(self, InvalidToken::NoKeys | InvalidToken::UnknownKey(_) | InvalidToken::Signature)
    }
}

impl fmt::Display for InvalidToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidToken::Expired(seconds) => write!(f, "it expired {seconds} s ago"),
            InvalidToken::NoKeys => f.write_str("the keys of its issuer are not available"),
            InvalidToken::UnknownKey(id) => write!(f, "the key set of its issuer has no key {id:?}"),
            InvalidToken::Signature => f.write_str("its signature is invalid"),
            InvalidToken::NoUserInfo => f.write_str("the UserInfo of its issuer is not available"),
            InvalidToken::Other(why) => f.write_str(why),
        }
    }
}

#[derive(Deserialize)]
struct Header {
    alg: Value,
    kid: Option<String>,
    typ: Option<String>,
    crit: Option<Value>,
}

/// The parts of a token. Nothing is verified.
pub(crate) struct Token<'a> {
    header: Header,
    pub(crate) claims: Map<String, Value>,
    /// The access token that it carries. The signature does not cover it.
    pub(crate) access_token: Option<&'a str>,
    message: &'a str,
    signature: Vec<u8>,
}

impl Token<'_> {
    /// Splits and decodes a token.
    pub(crate) fn read(token: &str) -> Result<Token<'_>, InvalidToken> {
        if token.len() > TOKEN_BYTES_MAX {
            return refuse(format!("it has {} bytes; the maximum is {TOKEN_BYTES_MAX}", token.len()));
        }
        let (token, access_token) = match token.split_once(CARRIES) {
            Some((token, "")) => (token, Some(token)),
            Some((token, access_token)) => (token, Some(access_token)),
            None => (token, None),
        };
        let decode = |part: &str| BASE64URL_NOPAD.decode(part.as_bytes()).ok();
        let parts = || {
            let (message, signature) = token.rsplit_once('.')?;
            let (header, claims) = message.split_once('.')?;
            let header = serde_json::from_slice(&decode(header)?).ok()?;
            let claims = serde_json::from_slice(&decode(claims)?).ok()?;
            Some(Token { header, claims, access_token, message, signature: decode(signature)? })
        };
        parts().map_or_else(|| refuse("it is neither a configured token nor a JSON Web Token"), Ok)
    }

    /// The issuer that the token names.
    pub(crate) fn issuer(&self) -> Option<&str> {
        self.claims.get("iss").and_then(Value::as_str)
    }

    /// Verifies the token at the time `now`, and returns the time until which it is accepted. Both are seconds since
    /// 1970.
    pub(crate) fn verify(&self, expected: &Expected, keys: &[Key], now: u64) -> Result<u64, InvalidToken> {
        if self.issuer() != Some(&*expected.issuer) {
            return refuse("it is from another issuer");
        }
        let algorithm = self.header.check(&expected.algorithms)?;
        // A token or a key without an id fits every other one (RFC 7515, section 4.1.4).
        let id = self.header.kid.as_ref();
        let mut fitting =
            keys.iter().filter(|key| id.is_none() || key.id.is_none() || key.id.as_ref() == id).peekable();
        if let Some(id) = id.filter(|_| fitting.peek().is_none()) {
            return Err(InvalidToken::UnknownKey(id.clone()));
        }
        if !fitting.any(|key| key.verifies(algorithm, self.message.as_bytes(), &self.signature)) {
            return Err(InvalidToken::Signature);
        }
        check_claims(&self.claims, expected, now)
    }
}

impl Header {
    /// Returns the algorithm of an acceptable header.
    fn check(&self, allowed: &[Algorithm]) -> Result<Algorithm, InvalidToken> {
        let typ = self.typ.as_deref().unwrap_or("JWT").to_ascii_lowercase();
        if !TYPES.contains(&typ.strip_prefix("application/").unwrap_or(&typ)) {
            return refuse(format!("it is a token of another type, {}", quoted(&typ)));
        }
        if self.crit.is_some() {
            return refuse("it requires an extension");
        }
        if self.kid.as_deref().is_some_and(|id| !is_key_id(id)) {
            return refuse("its key id is invalid");
        }
        let name = || quoted(&self.alg.as_str().unwrap_or_default());
        match Algorithm::deserialize(&self.alg) {
            Ok(algorithm) if allowed.contains(&algorithm) => Ok(algorithm),
            Ok(_) => refuse(format!("its algorithm {} is not among the issuer's algorithms", name())),
            Err(_) => refuse(format!("its algorithm {} is not supported", name())),
        }
    }
}

/// Checks the audience and the times of a token, and returns the time until which it is accepted.
pub(crate) fn check_claims(claims: &Map<String, Value>, expected: &Expected, now: u64) -> Result<u64, InvalidToken> {
    let Expected { audiences, audience_claims, clock_skew, .. } = expected;
    let named: Vec<String> = audience_claims.iter().flat_map(|claim| claim.values(claims)).collect();
    if !named.iter().any(|audience| audiences.contains(audience)) {
        let place = audience_claims.iter().map(ToString::to_string).collect::<Vec<_>>().join(" or ");
        return refuse(format!("its audience ({place}) is {}; expected one of {audiences:?}", quoted(&named)));
    }
    if let Some(from) = time(claims, "nbf")?.filter(|from| *from > now.saturating_add(*clock_skew)) {
        return refuse(format!("it becomes valid in {} s; compare the clocks of issuer and server", from - now));
    }
    // The last check, so that only the holder of a valid token learns that it has expired.
    match time(claims, "exp")? {
        Some(expiry) if expiry.saturating_add(*clock_skew) <= now => Err(InvalidToken::Expired(now - expiry)),
        Some(expiry) => Ok(expiry.saturating_add(*clock_skew)),
        None => refuse("it has no expiry time"),
    }
}

/// A time claim in seconds since 1970. Fractions are dropped.
fn time(claims: &Map<String, Value>, name: &str) -> Result<Option<u64>, InvalidToken> {
    match claims.get(name) {
        None => Ok(None),
        // The conversion saturates: a negative time is in the past.
        Some(Value::Number(number)) => Ok(number.as_f64().map(|seconds| seconds as u64)),
        Some(_) => refuse(format!("its claim {name} is not a number")),
    }
}

fn refuse<T>(why: impl Into<String>) -> Result<T, InvalidToken> {
    Err(InvalidToken::Other(why.into()))
}

/// A value of a token for a reason: in quotes, without control characters, and shortened.
pub(crate) fn quoted(value: &impl fmt::Debug) -> String {
    let text = format!("{value:?}");
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
