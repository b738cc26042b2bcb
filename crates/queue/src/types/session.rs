//! The keys of producer sessions: `codeq-session:SESSION:SEQUENCE:FLOOR`.
//!
//! A producer numbers its creations. Each key also says which of them the producer will never repeat, so a shard
//! remembers only the others.

use std::fmt;

use base::Index;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::types::id::unhex;

/// Maximum number of sessions of a tenant in a shard, until the first [`crate::Op::ForgetSessions`].
pub const SESSIONS_MAX: usize = 1 << 20;

/// An estimate of the memory for a session with one task, in bytes.
pub const SESSION_BYTES: u64 = 400;

/// Maximum number of tasks that a shard remembers for a session: those from its floor on.
pub const UNSETTLED_MAX: usize = 1 << 20;

/// Sequences are below this number, so that every language can count them.
const SEQUENCE_END: u64 = 1 << 53;

/// The start of the id of an import's session. A shard remembers such a session without a time limit.
const IMPORT_MARK: [u8; 8] = *b"\0\0import";

/// Maximum number of imports of a tenant that a shard remembers. Beyond it, it forgets the oldest.
pub(crate) const IMPORTS_MAX: usize = 1_000;

/// The floor of an import is less than this far below its highest sequence.
pub(crate) const IMPORT_UNSETTLED_MAX: u64 = 100;

const PREFIX: &str = "codeq-session:";

/// The name of a session, unique in its tenant.
pub type SessionId = [u8; 16];

/// The sessions of a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionUsage {
    /// Their number.
    pub count: u64,
    /// The number that [`crate::Op::ForgetSessions`] has removed. `None` before the first such operation.
    pub forgotten: Option<u64>,
    /// The entry with the last task of the session that was idle longest. 0 without sessions.
    pub oldest_use: Index,
    /// The last entry in which one of them has created a task. 0 without sessions.
    pub newest_use: Index,
}

/// The idempotency key of a creation in a producer session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionKey {
    /// The session.
    pub session: SessionId,
    /// The number of the creation in the session, from 1.
    pub sequence: u64,
    /// The lowest sequence that the producer may still send, 1 to `sequence`.
    pub floor: u64,
}

impl SessionKey {
    /// Reads a key. Returns `None` for an ordinary key.
    ///
    /// Each session key has one spelling, because old logs compare the text.
    pub fn parse(text: &str) -> Option<SessionKey> {
        let (session, numbers) = text.strip_prefix(PREFIX)?.split_at_checked(32)?;
        let (sequence, floor) = numbers.strip_prefix(':')?.split_once(':')?;
        let key = SessionKey { session: session_id(session)?, sequence: number(sequence)?, floor: number(floor)? };
        key.is_valid().then_some(key)
    }

    /// Returns whether the session is that of an import.
    pub fn is_import(&self) -> bool {
        self.session.starts_with(&IMPORT_MARK)
    }

    /// Returns whether the sequence and the floor are in their ranges.
    pub(crate) fn is_valid(&self) -> bool {
        (1..=self.sequence).contains(&self.floor) && self.sequence < SEQUENCE_END
    }
}

impl fmt::Display for SessionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{:032x}:{}:{}", u128::from_be_bytes(self.session), self.sequence, self.floor)
    }
}

impl Serialize for SessionKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SessionKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SessionKey, D::Error> {
        SessionKey::parse(&String::deserialize(deserializer)?).ok_or_else(|| de::Error::custom("not a session key"))
    }
}

fn session_id(text: &str) -> Option<SessionId> {
    let digits: &[u8; 32] = text.as_bytes().try_into().ok()?;
    unhex(digits).filter(|_| *digits == digits.map(|digit| digit.to_ascii_lowercase()))
}

/// Reads a positive number without a sign or leading zeros.
fn number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|_| !text.starts_with(['0', '+']))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: &str = "019b5c3a7e10f3a94c0d22b17e65a8c1";

    #[test]
    fn a_key_reads_back_as_its_text() {
        for numbers in ["1:1", "1042:1037", "9007199254740991:1"] {
            let text = format!("codeq-session:{SESSION}:{numbers}");
            assert_eq!(SessionKey::parse(&text).map(|key| key.to_string()), Some(text));
        }
    }

    #[test]
    fn every_other_spelling_is_an_ordinary_key() {
        let numbers = ["", "1", "0:0", "1:0", "1:2", "01:1", "+1:1", "2:+1", "1:1:1", "1:1#0", "9007199254740992:1"];
        let sessions = [
            SESSION.to_uppercase(),
            SESSION[1..].into(),
            format!("+{}", &SESSION[1..]),
            format!("0{}", "é".repeat(16)),
        ];
        let with_numbers = numbers.map(|numbers| format!("codeq-session:{SESSION}:{numbers}"));
        let with_sessions = sessions.map(|session| format!("codeq-session:{session}:1:1"));
        for text in with_numbers.iter().chain(&with_sessions) {
            assert_eq!(SessionKey::parse(text), None, "{text}");
        }
    }
}
