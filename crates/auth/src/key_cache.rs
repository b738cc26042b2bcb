//! The current keys of one issuer, and the times at which they are fetched.
//!
//! - The keys are fetched again after [`REFRESH`], so that a removed key is refused within five minutes.
//! - If the key server is away, the last keys stay valid for [`LAST_GOOD`].
//! - A token that no key verifies is invalid only if the keys were fetched after the token first arrived. Otherwise it
//!   causes a fetch and waits for it. Invalid tokens can therefore delay the first token of a new key, by [`SPACING`]
//!   at most, but cannot cause its refusal.
//!
//! [`KeyFetcher`](crate::KeyFetcher) fetches in the background, one fetch at a time for each issuer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};

use crate::accepted::Accepted;
use crate::key_set::Key;

/// Age at which the keys are fetched again.
const REFRESH: Duration = Duration::from_secs(4 * 60);
/// Time between a failed fetch and the next one, if no token waits for it.
const RETRY: Duration = Duration::from_secs(10);
/// Minimum time between the beginnings of two fetches.
const SPACING: Duration = Duration::from_secs(1);
/// Age at which the keys are no longer valid.
const LAST_GOOD: Duration = Duration::from_secs(3_600);
/// Longest time that a request waits for keys. It is shorter than the time limits of the clients.
const WAIT_MAX: Duration = Duration::from_secs(3);
/// Time after which the same invalid token causes another fetch.
const RECHECK: Duration = Duration::from_secs(10);
/// Maximum number of remembered tokens, of the valid and of the invalid ones. Beyond it, all are forgotten.
const TOKENS_MAX: usize = 10_000;

/// The SHA-256 of a token.
pub(crate) type TokenDigest = [u8; 32];

/// The keys of an issuer.
#[derive(Default)]
pub(crate) struct KeyCache {
    keys: RwLock<Option<Arc<Keys>>>,
    failure: Mutex<Option<Failure>>,
    /// The tokens that no key has verified, with the time of their arrival.
    unverified: Mutex<HashMap<TokenDigest, Instant>>,
    /// Wakes the fetcher before the next regular fetch.
    wanted: Notify,
    /// Changes after each fetch.
    ended: watch::Sender<()>,
}

/// A fetched key set. A new set replaces it together with the tokens that it has verified.
pub(crate) struct Keys {
    pub(crate) keys: Vec<Key>,
    /// The beginning of the fetch.
    since: Instant,
    /// Each with the time until which it is accepted, in seconds since 1970.
    verified: Mutex<HashMap<TokenDigest, (Accepted, u64)>>,
}

/// The fetches that have failed since the last successful one.
struct Failure {
    count: u32,
    /// The beginning of the last one, and its reason.
    begun: Instant,
    why: String,
}

/// The key server has not delivered the keys that would decide on a token.
#[derive(Debug)]
pub(crate) struct KeysAway;

impl Keys {
    /// Applies `read` to the rights of a token that these keys have verified, if it is still valid at `now`.
    pub(crate) fn recall<T>(&self, token: &TokenDigest, now: u64, read: impl FnOnce(&Accepted) -> T) -> Option<T> {
        self.verified.lock().get(token).filter(|(_, until)| now < *until).map(|(accepted, _)| read(accepted))
    }

    pub(crate) fn remember(&self, token: TokenDigest, accepted: Accepted, until: u64) {
        let mut verified = self.verified.lock();
        if verified.len() >= TOKENS_MAX {
            verified.clear();
        }
        verified.insert(token, (accepted, until));
    }
}

impl KeyCache {
    /// The current keys, unless they are too old.
    pub(crate) fn keys(&self) -> Option<Arc<Keys>> {
        self.keys_at(Instant::now())
    }

    fn keys_at(&self, now: Instant) -> Option<Arc<Keys>> {
        let keys = self.keys.read();
        keys.as_ref().filter(|keys| now.saturating_duration_since(keys.since) < LAST_GOOD).cloned()
    }

    /// Waits until the keys decide on a token: `lacks_key` is false, or the keys are newer than the token's arrival.
    pub(crate) async fn settle(&self, token: TokenDigest, lacks_key: impl Fn() -> bool) -> Result<(), KeysAway> {
        let asked = Instant::now();
        let mut ended = self.ended.subscribe();
        let wait = async {
            while lacks_key() {
                let arrival = self.arrival(token, asked);
                if self.keys().is_some_and(|keys| keys.since >= arrival) {
                    break;
                }
                if self.failure.lock().as_ref().is_some_and(|failure| failure.begun >= asked) {
                    return Err(KeysAway);
                }
                self.wanted.notify_one();
                ended.changed().await.map_err(|_| KeysAway)?;
            }
            Ok(())
        };
        tokio::time::timeout(WAIT_MAX, wait).await.unwrap_or(Err(KeysAway))
    }

    /// The time at which an unverified token first arrived, within the last [`RECHECK`].
    fn arrival(&self, token: TokenDigest, now: Instant) -> Instant {
        let mut unverified = self.unverified.lock();
        if unverified.len() >= TOKENS_MAX {
            unverified.clear();
        }
        let arrival = unverified.entry(token).or_insert(now);
        if now.saturating_duration_since(*arrival) >= RECHECK {
            *arrival = now;
        }
        *arrival
    }

    /// Takes the result of a fetch that began at `begun`.
    pub(crate) fn on_fetched(&self, issuer: &str, fetched: Result<Vec<Key>, String>, begun: Instant) {
        match fetched {
            Ok(keys) => {
                *self.keys.write() = Some(Arc::new(Keys { keys, since: begun, verified: Mutex::default() }));
                if self.failure.lock().take().is_some() {
                    tracing::info!(event = "auth.keys_fetched", %issuer, "the key server answers again");
                }
            }
            Err(why) => {
                let mut failure = self.failure.lock();
                let failures = failure.as_ref().map_or(1, |failure| failure.count.saturating_add(1));
                if failures.is_power_of_two() {
                    let text = "cannot fetch the issuer's keys";
                    tracing::warn!(event = "auth.keys_failed", %issuer, failures, "{text}: {why}");
                }
                *failure = Some(Failure { count: failures, begun, why });
            }
        }
        self.ended.send_replace(());
    }

    /// Waits until the keys must be fetched again. The last fetch began at `begun`.
    pub(crate) async fn until_due(&self, begun: Instant) {
        // An early wake-up and the end of the time have the same effect.
        let _ = tokio::time::timeout(self.pause(), self.wanted.notified()).await;
        tokio::time::sleep(SPACING.saturating_sub(begun.elapsed())).await;
    }

    fn pause(&self) -> Duration {
        if self.failure.lock().is_some() { RETRY } else { REFRESH }
    }

    /// The text of the alarm while the key server is away.
    pub(crate) fn alarm(&self, issuer: &str) -> Option<String> {
        let why = self.failure.lock().as_ref()?.why.clone();
        Some(match self.keys() {
            Some(keys) => {
                let left = LAST_GOOD.saturating_sub(keys.since.elapsed()).as_secs() / 60;
                format!("cannot fetch the keys of {issuer}: {why}; its tokens are refused in {left} min")
            }
            None => format!("cannot fetch the keys of {issuer}: {why}; its tokens are refused"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accepted::Rules;
    use crate::standard_claims::Claims;

    fn digest(number: usize) -> TokenDigest {
        let mut digest = [0; 32];
        digest[..8].copy_from_slice(&(number as u64).to_le_bytes());
        digest
    }

    /// Goal: a client that repeats an invalid token causes one fetch in ten seconds, and each other token counts from
    /// its own arrival.
    #[test]
    fn a_token_keeps_its_arrival_for_ten_seconds() {
        let (cache, start) = (KeyCache::default(), Instant::now());
        let arrival =
            |token, second| (cache.arrival(digest(token), start + Duration::from_secs(second)) - start).as_secs();
        assert_eq!([arrival(1, 0), arrival(1, 9), arrival(2, 9), arrival(1, 10)], [0, 0, 9, 10]);
    }

    #[test]
    fn remembered_tokens_are_limited() {
        let (cache, now) = (KeyCache::default(), Instant::now());
        cache.on_fetched("id", Ok(Vec::new()), now);
        let (keys, accepted) = (cache.keys().unwrap(), Claims::default().accept(&Rules::default()));
        for token in (0..=TOKENS_MAX).map(digest) {
            cache.arrival(token, now);
            keys.remember(token, accepted.clone(), 1);
        }
        assert_eq!((cache.unverified.lock().len(), keys.verified.lock().len()), (1, 1));
    }

    /// Goal: keys are fetched again every four minutes, and after ten seconds if that failed. The last keys are valid
    /// for an hour.
    #[test]
    fn the_last_keys_are_valid_for_an_hour() {
        let (cache, start) = (KeyCache::default(), Instant::now());
        let has_keys = |minutes: u64| cache.keys_at(start + Duration::from_secs(60 * minutes)).is_some();
        assert!(!has_keys(0));
        cache.on_fetched("id", Ok(Vec::new()), start);
        assert_eq!((cache.pause(), cache.alarm("id")), (REFRESH, None));
        cache.on_fetched("id", Err("away".into()), start);
        assert_eq!(cache.pause(), RETRY);
        assert!(cache.alarm("id").is_some_and(|text| text.contains("id: away; its tokens are refused in 5")));
        assert!(has_keys(59) && !has_keys(60));
        cache.on_fetched("id", Ok(Vec::new()), start + Duration::from_secs(3_600));
        assert_eq!(cache.alarm("id"), None);
        assert!(has_keys(61));
    }
}
