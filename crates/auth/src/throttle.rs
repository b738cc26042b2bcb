//! Limits attempts to guess tokens, so that other clients behind the same address do not suffer.
//!
//! - After 50 refused tokens within a minute, the invalid tokens of an address get 429 for a minute. Tokens are still
//!   checked, so valid ones pass.
//! - Only short tokens can be guessed, and only a check reveals a right guess. After 50 guesses within a minute, short
//!   tokens from the address are not checked for a minute, except those accepted within the last minute from any
//!   address. A client that repeats one wrong token makes one guess.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::static_tokens::SHORT;

/// Number of refused tokens, or of guesses, within a minute that reaches the limit.
const REFUSALS_MAX: u32 = 50;
/// The period for counting refusals, for blocking an address, and for passing recently accepted tokens.
const MINUTE: Duration = Duration::from_secs(60);
/// Maximum number of stored addresses. Beyond it, the oldest address is dropped.
const ADDRESSES_MAX: usize = 10_000;
/// Number of slots for accepted tokens. A token can overwrite another one.
const ACCEPTED_MAX: usize = 1_024;

/// Refusals by address.
#[derive(Debug)]
pub(crate) struct Throttle {
    /// Number of stored addresses. Avoids the lock in the common case of 0.
    known: AtomicUsize,
    addresses: Mutex<BTreeMap<IpAddr, Address>>,
    accepted: Accepted,
}

#[derive(Debug)]
struct Address {
    since: Instant,
    refusals: u32,
    guesses: u32,
    /// The hash of the last guess.
    last_guess: Option<u64>,
}

impl Address {
    fn new(since: Instant) -> Address {
        Address { since, refusals: 0, guesses: 0, last_guess: None }
    }
}

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle { known: AtomicUsize::new(0), addresses: Mutex::default(), accepted: Accepted::new() }
    }
}

impl Throttle {
    /// Whether this token from this address must be refused without a check.
    pub(crate) fn is_blocked(&self, from: IpAddr, token: &str) -> bool {
        if token.len() >= SHORT || self.known.load(Ordering::Relaxed) == 0 {
            return false;
        }
        let mut addresses = self.addresses.lock();
        let Some(address) = addresses.get(&from) else { return false };
        if address.since.elapsed() >= MINUTE {
            addresses.remove(&from);
            self.known.store(addresses.len(), Ordering::Relaxed);
            return false;
        }
        address.guesses >= REFUSALS_MAX && !self.accepted.is_recent(token)
    }

    /// Counts a refused token, and returns whether the address is beyond its limit. Logs the reason for the first one
    /// of an address, and then at doubling counts.
    pub(crate) fn on_refused(&self, from: IpAddr, token: &str, why: impl FnOnce() -> String) -> bool {
        let now = Instant::now();
        let mut addresses = self.addresses.lock();
        let address = addresses.entry(from).or_insert(Address::new(now));
        if now - address.since >= MINUTE {
            *address = Address::new(now);
        }
        let guess = (token.len() < SHORT).then(|| self.accepted.hasher.hash_one(token));
        let is_new_guess = guess.is_some() && guess != address.last_guess;
        address.last_guess = guess.or(address.last_guess);
        address.guesses += u32::from(is_new_guess);
        address.refusals = address.refusals.saturating_add(1);
        let refusals = address.refusals;
        // The minute starts with the refusal that reaches a limit.
        if refusals == REFUSALS_MAX || (is_new_guess && address.guesses == REFUSALS_MAX) {
            address.since = now;
        }
        if addresses.len() > ADDRESSES_MAX {
            let oldest = addresses.iter().min_by_key(|(_, address)| address.since).map(|(from, _)| *from);
            oldest.map(|from| addresses.remove(&from));
        }
        self.known.store(addresses.len(), Ordering::Relaxed);
        drop(addresses);
        if refusals.is_power_of_two() {
            tracing::info!(event = "auth.refused", %from, refusals, "refused a token: {}", why());
        }
        refusals > REFUSALS_MAX
    }

    pub(crate) fn on_accepted(&self, token: &str) {
        if token.len() < SHORT {
            self.accepted.note(token);
        }
    }
}

/// Recently accepted tokens. Lock-free, because every request updates it.
#[derive(Debug)]
struct Accepted {
    /// Randomly keyed, so that an attacker cannot construct a token with the hash of a valid one.
    hasher: RandomState,
    began: Instant,
    /// Indexed by the lowest bits of a token's hash. A slot contains the higher bits and, in [`SECONDS_BITS`], the
    /// second of the acceptance.
    slots: Vec<AtomicU64>,
}

/// Bits for the seconds since the start. They wrap around after twelve days.
const SECONDS_BITS: u32 = 20;

impl Accepted {
    fn new() -> Accepted {
        let slots = (0..ACCEPTED_MAX).map(|_| AtomicU64::new(0)).collect();
        Accepted { hasher: RandomState::new(), began: Instant::now(), slots }
    }

    /// The slot of a token, and the value to store if the token is accepted now.
    fn place(&self, token: &str) -> (&AtomicU64, u64) {
        let hash = self.hasher.hash_one(token);
        let second = self.began.elapsed().as_secs() & ((1 << SECONDS_BITS) - 1);
        (&self.slots[hash as usize % ACCEPTED_MAX], hash >> SECONDS_BITS << SECONDS_BITS | second)
    }

    fn note(&self, token: &str) {
        let (slot, now) = self.place(token);
        // Skips redundant writes, which would move the cache line between threads.
        if slot.load(Ordering::Relaxed) != now {
            slot.store(now, Ordering::Relaxed);
        }
    }

    fn is_recent(&self, token: &str) -> bool {
        let (slot, now) = self.place(token);
        now.wrapping_sub(slot.load(Ordering::Relaxed)) <= MINUTE.as_secs()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guesses_block_the_short_tokens_of_their_address() {
        let throttle = Throttle::default();
        let [bad, good] = ["192.0.2.1", "192.0.2.2"].map(|address| address.parse().expect("an address"));
        for number in 0..REFUSALS_MAX - 1 {
            throttle.on_refused(bad, &number.to_string(), String::new);
        }
        assert!(!throttle.is_blocked(bad, "any"));
        throttle.on_accepted("right");
        throttle.on_refused(bad, "last", String::new);
        assert!(throttle.is_blocked(bad, "any"));
        assert!(!throttle.is_blocked(bad, "right"), "a token accepted within the last minute passes");
        assert!(!throttle.is_blocked(good, "any"));
        assert!(!throttle.is_blocked(bad, "a-token-of-sixteen"), "a long token is always checked");
    }

    /// Goal: a misconfigured client reaches the limit, but blocks no token.
    #[test]
    fn a_repeated_or_long_token_is_no_guess() {
        let (throttle, from) = (Throttle::default(), IpAddr::from([192, 0, 2, 1]));
        for number in 0..2 * REFUSALS_MAX {
            assert_eq!(throttle.on_refused(from, "wrong", String::new), 2 * number >= REFUSALS_MAX);
            throttle.on_refused(from, &format!("{number:016}"), String::new);
        }
        assert!(!throttle.is_blocked(from, "any"));
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let throttle = Throttle::default();
        for number in 0..ADDRESSES_MAX as u32 + 100 {
            throttle.on_refused(IpAddr::V4(number.into()), "wrong", String::new);
        }
        assert_eq!(throttle.addresses.lock().len(), ADDRESSES_MAX);
    }
}
