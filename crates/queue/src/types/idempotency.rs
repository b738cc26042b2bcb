//! The digests by which a repeated creation is recognised.

use std::borrow::Cow;
use std::hash::Hasher;

use base::{Millis, ScheduleTime};
use sha2::{Digest, Sha256};
use siphasher::sip::SipHasher13;

use crate::types::create::{Create, CreationKey, IdempotencyKey, ReadyAt};
use crate::types::session::SessionKey;

impl<'a> Create<'a> {
    /// Adds an ordinary idempotency key. The other properties must not change afterwards.
    #[must_use]
    pub fn keyed(self, text: &'a str) -> Create<'a> {
        Create { key: Some(CreationKey::Ordinary(self.ordinary_key(text))), ..self }
    }

    /// Adds the key of a producer session. The other properties must not change afterwards.
    #[must_use]
    pub fn in_session(self, key: SessionKey) -> Create<'a> {
        Create { key: Some(self.session_key(key)), ..self }
    }

    /// Returns the session key that `text` is for this creation. With an idempotency mode, every key is ordinary.
    pub fn parse_session_key(&self, text: &str) -> Option<SessionKey> {
        SessionKey::parse(text).filter(|_| self.idempotency_mode().is_none())
    }

    /// Returns the session key that this creation carries as an ordinary key.
    pub fn session_in_text(&self) -> Option<SessionKey> {
        self.parse_session_key(self.key?.stored_text())
    }

    /// Returns the session key that this creation has in addition to a unique key. Its checksum covers that key too.
    pub fn additional_key(&self) -> Option<CreationKey<'a>> {
        let key = *self.options.as_ref()?.session_key.as_deref()?;
        Some(CreationKey::Session { key, checksum: self.checksum(self.key?.stored_text()) })
    }

    pub(crate) fn ordinary_key<'t>(&self, text: &'t str) -> IdempotencyKey<'t> {
        let scope = scope_digest(self.tenant, self.command, text);
        let body = body_digest(self.payload, self.priority, self.webhook, self.max_attempts, &self.schedule);
        IdempotencyKey { text, scope, body }
    }

    pub(crate) fn session_key(&self, key: SessionKey) -> CreationKey<'a> {
        CreationKey::Session { key, checksum: self.checksum("") }
    }

    /// The checksum covers the queue's name, what [`body_digest`] covers, and `unique_key`. It needs no cryptographic
    /// strength: only the producer itself could be misled by a collision.
    fn checksum(&self, unique_key: &str) -> u32 {
        let numbers = numbers(self.priority, self.max_attempts, &self.schedule);
        let mut hasher = SipHasher13::new();
        for part in [self.command.as_bytes(), &without_space(self.payload), self.webhook.as_bytes()] {
            hasher.write(&(part.len() as u64).to_le_bytes());
            hasher.write(part);
        }
        hasher.write(numbers.as_flattened());
        hasher.write(unique_key.as_bytes());
        hasher.finish() as u32
    }
}

/// The error of a task that a new one has replaced.
pub const REPLACED: &str = "REPLACED";

/// Returns the digest of a key with its scope: one tenant and one queue.
pub fn scope_digest(tenant: &str, command: &str, key: &str) -> [u8; 16] {
    digest(&[tenant.as_bytes(), command.as_bytes(), key.as_bytes()])
}

/// Returns the digest of a request. Two requests are equal if they have the same payload, ignoring white space outside
/// strings, and the same priority, webhook, attempts and schedule.
pub fn body_digest(
    payload: &[u8],
    priority: u8,
    webhook: &str,
    max_attempts: Option<u32>,
    schedule: &ReadyAt,
) -> [u8; 16] {
    digest(&[&without_space(payload), webhook.as_bytes(), numbers(priority, max_attempts, schedule).as_flattened()])
}

/// Returns the bytes of the numbers in a request.
fn numbers(priority: u8, max_attempts: Option<u32>, schedule: &ReadyAt) -> [[u8; 8]; 4] {
    let schedule = match schedule {
        ReadyAt::Now => [0, 0],
        ReadyAt::After(Millis(delay)) => [1, *delay],
        ReadyAt::At(ScheduleTime(time)) => [2, *time],
    };
    [u64::from(priority), max_attempts.map_or(0, u64::from), schedule[0], schedule[1]].map(u64::to_le_bytes)
}

/// Returns the first 128 bits of the SHA-256 of the parts, each preceded by its length.
pub(crate) fn digest(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = Sha256::new();
    for part in parts {
        hasher.update((part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    *hasher.finalize().first_chunk().expect("a SHA-256 digest has 32 bytes")
}

/// Removes white space outside strings from JSON.
pub fn without_space(json: &[u8]) -> Cow<'_, [u8]> {
    // Without an early exit, the processor compares many bytes at once.
    if json.iter().fold(true, |is_dense, byte| is_dense & (*byte > b' ')) {
        return json.into();
    }
    let mut in_string = false;
    let mut escaped = false;
    let mut kept = json.to_vec();
    kept.retain(|byte| {
        if in_string {
            in_string = escaped || *byte != b'"';
            escaped = !escaped && *byte == b'\\';
            return true;
        }
        in_string = *byte == b'"';
        !matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
    });
    kept.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_space_outside_strings_is_ignored() {
        for (json, stripped) in [
            (r#" { "a" : [ 1 , 2 ] } "#, r#"{"a":[1,2]}"#),
            ("\"a b\"", "\"a b\""),
            (r#""a\" b" "#, r#""a\" b""#),
            (r#""a\\" , " b""#, r#""a\\"," b""#),
            ("\t\r\n1", "1"),
        ] {
            assert_eq!(String::from_utf8_lossy(&without_space(json.as_bytes())), stripped, "{json:?}");
        }
    }

    #[test]
    fn each_part_of_a_body_counts() {
        let digest = |payload: &str, priority, webhook, attempts, schedule| {
            body_digest(payload.as_bytes(), priority, webhook, attempts, &schedule)
        };
        let first = digest("{}", 0, "", None, ReadyAt::Now);
        assert_eq!(first, digest("{ }", 0, "", None, ReadyAt::Now));
        for other in [
            digest("[]", 0, "", None, ReadyAt::Now),
            digest("{}", 1, "", None, ReadyAt::Now),
            digest("{}", 0, "http://x", None, ReadyAt::Now),
            digest("{}", 0, "", Some(5), ReadyAt::Now),
            digest("{}", 0, "", None, ReadyAt::After(Millis(1))),
            digest("{}", 0, "", None, ReadyAt::At(ScheduleTime(1))),
        ] {
            assert_ne!(first, other);
        }
    }

    #[test]
    fn parts_cannot_flow_into_each_other() {
        assert_ne!(scope_digest("a", "bc", "d"), scope_digest("ab", "c", "d"));
    }
}
