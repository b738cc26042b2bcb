//! The claims that an issuer has only at its UserInfo endpoint (OpenID Connect Core, section 5.3).
//!
//! Nodes share no sessions, so the token of a single sign-on carries the access token for that endpoint. Each node asks
//! once, and keeps the answer until the token expires: as with signed claims, a change applies at the next renewal.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering};

use data_encoding::BASE64URL_NOPAD;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256, Sha384, Sha512};
use tokio::sync::Semaphore;

use crate::issuer_client::IssuerClient;
use crate::jwt::InvalidToken;
use crate::key_cache::TokenDigest;

/// Maximum number of concurrent calls to the endpoint. Further ones wait.
const CALLS_MAX: usize = 16;
/// Maximum size of the remembered answers, in bytes.
const ANSWERS_BYTES_MAX: usize = 4 << 20;
/// The memory of an answer without its text, in bytes.
const ENTRY_BYTES: usize = 128;
/// Time for which a refusal is remembered, in seconds from the start of its call. It exceeds every `httpTimeout`.
const REFUSAL_SECONDS: u64 = 70;

/// The UserInfo endpoint of an issuer, with its answers.
pub(crate) struct UserInfo {
    answers: Mutex<Answers>,
    calls: Semaphore,
    /// The calls that have failed since the last answer.
    failures: AtomicU32,
}

#[derive(Default)]
struct Answers {
    by_token: HashMap<TokenDigest, Answer>,
    /// The size of all answers that were added since the last cleaning.
    bytes: usize,
}

struct Answer {
    /// The claims as JSON, or the reason why the token is refused.
    claims: Result<Box<[u8]>, &'static str>,
    /// Seconds since 1970.
    until: u64,
}

/// A verified token that carries an access token.
pub(crate) struct Question<'a> {
    pub(crate) digest: TokenDigest,
    pub(crate) claims: &'a Map<String, Value>,
    pub(crate) access_token: &'a str,
    /// Whether the token is that access token itself.
    pub(crate) is_access_token: bool,
    /// The time until which the token is accepted, in seconds since 1970.
    pub(crate) until: u64,
}

impl UserInfo {
    pub(crate) fn new() -> UserInfo {
        UserInfo { answers: Mutex::default(), calls: Semaphore::new(CALLS_MAX), failures: AtomicU32::new(0) }
    }

    /// Adds the remembered claims of a token to its own `claims`, which take precedence.
    pub(crate) fn add_to(
        &self,
        claims: &mut Map<String, Value>,
        token: &TokenDigest,
        now: u64,
    ) -> Result<(), InvalidToken> {
        let json = self.recall(token, now).ok_or(InvalidToken::NoUserInfo)?;
        let json = json.map_err(|why| InvalidToken::Other(why.into()))?;
        let mut more: Map<String, Value> = serde_json::from_slice(&json).expect("it was parsed when it arrived");
        // The user can change the address after the token was issued.
        if claims.get("email").is_some_and(|email| Some(email) != more.get("email")) {
            more.remove("email_verified");
        }
        for (name, value) in more {
            claims.entry(name).or_insert(value);
        }
        Ok(())
    }

    fn recall(&self, token: &TokenDigest, now: u64) -> Option<Result<Box<[u8]>, &'static str>> {
        self.answers.lock().by_token.get(token).filter(|answer| now < answer.until).map(|answer| answer.claims.clone())
    }

    /// Asks the endpoint about a token, and remembers its claims or its refusal.
    ///
    /// # Errors
    /// The reason why the endpoint has given neither.
    pub(crate) async fn fetch(&self, client: &IssuerClient, question: &Question<'_>, now: u64) -> Result<(), String> {
        let fetch = async {
            let _permit = self.calls.acquire().await.expect("the semaphore is never closed");
            if self.recall(&question.digest, now).is_none() {
                let claims = ask(client, question).await?;
                let until = if claims.is_ok() { question.until } else { now + REFUSAL_SECONDS };
                self.answers.lock().add(question.digest, Answer { claims, until }, now);
            }
            Ok(())
        };
        let fetched = client.in_time(fetch).await;
        match &fetched {
            Ok(()) => self.failures.store(0, Ordering::Relaxed),
            Err(why) => {
                let failures = self.failures.fetch_add(1, Ordering::Relaxed).wrapping_add(1);
                if failures.is_power_of_two() {
                    tracing::warn!(event = "auth.user_info_failed", failures, "cannot read UserInfo: {why}");
                }
            }
        }
        fetched
    }
}

impl Answers {
    /// Beyond [`ANSWERS_BYTES_MAX`], drops refusals and expired answers, or all if that frees less than half.
    fn add(&mut self, token: TokenDigest, answer: Answer, now: u64) {
        if self.bytes + answer.bytes() > ANSWERS_BYTES_MAX {
            self.by_token.retain(|_, known| known.claims.is_ok() && now < known.until);
            self.bytes = self.by_token.values().map(Answer::bytes).sum();
            if self.bytes > ANSWERS_BYTES_MAX / 2 {
                *self = Answers::default();
            }
        }
        self.bytes += answer.bytes();
        self.by_token.insert(token, answer);
    }
}

impl Answer {
    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.claims.as_ref().map_or(0, |json| json.len())
    }
}

/// The inner error refuses the token. The outer one is a failure of the issuer.
async fn ask(client: &IssuerClient, question: &Question<'_>) -> Result<Result<Box<[u8]>, &'static str>, String> {
    if !question.is_access_token && !question.is_own_access_token() {
        return Ok(Err("it has no claim at_hash that matches its access token, which userInfo requires"));
    }
    let (connection, document) = client.discover().await?;
    let url = document.user_info_endpoint()?;
    let response = connection.get(&url, question.access_token).await?;
    match response.status {
        200 => {}
        400 | 401 | 403 => return Ok(Err("the issuer's UserInfo endpoint refuses its access token")),
        _ => return Err(response.unexpected(&url)),
    }
    let claims: Map<String, Value> = serde_json::from_slice(&response.body)
        .map_err(|_| format!("{url} sends no JSON object; turn off the signing and encryption of UserInfo"))?;
    let is_same_user = claims.get("sub").is_some_and(|sub| sub.is_string() && Some(sub) == question.claims.get("sub"));
    Ok(if is_same_user { Ok(response.body.into()) } else { Err("the issuer's UserInfo describes another user (sub)") })
}

impl Question<'_> {
    /// Whether the access token has the hash in the claim `at_hash` (section 3.1.3.8). The user's
    /// access token for another application could otherwise bring the roles of that application.
    fn is_own_access_token(&self) -> bool {
        let Some(expected) = self.claims.get("at_hash") else { return false };
        let token = self.access_token;
        // The lengths differ, so the signed claim itself selects the function.
        let hashes = [Sha256::digest(token).to_vec(), Sha384::digest(token).to_vec(), Sha512::digest(token).to_vec()];
        hashes.iter().any(|hash| *expected == BASE64URL_NOPAD.encode(&hash[..hash.len() / 2]))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn answer(claims: &Value) -> Answer {
        Answer { claims: Ok(claims.to_string().into_bytes().into()), until: 10 }
    }

    /// Goal: the token's own claims win, an address is verified only by an answer about it, and answers expire.
    #[test]
    fn claims_are_added_until_the_token_expires() {
        let user_info = UserInfo::new();
        user_info.answers.lock().add([1; 32], answer(&json!({"email": "a", "email_verified": true, "aud": "x"})), 0);
        let merged = |mut claims: Value, now| {
            user_info.add_to(claims.as_object_mut().unwrap(), &[1; 32], now).map(|()| claims.clone())
        };
        assert_eq!(merged(json!({"aud": "y"}), 9), Ok(json!({"email": "a", "email_verified": true, "aud": "y"})));
        assert_eq!(merged(json!({"email": "b"}), 9), Ok(json!({"email": "b", "aud": "x"})));
        assert_eq!(merged(json!({}), 10), Err(InvalidToken::NoUserInfo));
    }

    /// Goal: answers stay below their limit, and refusals displace no claims.
    #[test]
    fn remembered_answers_are_limited() {
        let mut answers = Answers::default();
        let digest = |number: usize| Sha256::digest(number.to_le_bytes()).into();
        answers.add([1; 32], answer(&json!({})), 0);
        for number in 0..=ANSWERS_BYTES_MAX / ENTRY_BYTES {
            answers.add(digest(number), Answer { claims: Err("refused"), until: 10 }, 0);
        }
        assert!(answers.by_token.contains_key(&[1; 32]) && answers.by_token.len() < 10);
        for number in 0..50 {
            answers.add(digest(number), answer(&json!({"groups": "x".repeat(200_000)})), 0);
            assert!(answers.by_token.values().map(Answer::bytes).sum::<usize>() <= ANSWERS_BYTES_MAX);
            assert!(answers.by_token.contains_key(&digest(number)));
        }
    }
}
