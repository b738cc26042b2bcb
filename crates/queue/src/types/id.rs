//! Task ids and lease tokens, as clients see them.

use std::fmt;
use std::hash::Hasher;
use std::str::FromStr;

use base::{Incarnation, Index, ShardId};
use siphasher::sip128::{Hasher128, SipHasher24};

/// A task's number within its shard: the index of the entry that created it (46 bits), then its rank among the tasks
/// created by that entry (16 bits). Increases with each creation and is never reused in a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskKey(pub u64);

const RANK_BITS: u32 = 16;
const KEY_BITS: u32 = 62;
/// The part of a cluster's incarnation that task ids contain.
const INCARNATION_MASK: u64 = (1 << 48) - 1;

impl TaskKey {
    /// Returns the key of creation number `rank` of the entry at `index`.
    pub fn new(index: Index, rank: u16) -> TaskKey {
        assert!(index.0 < 1 << (KEY_BITS - RANK_BITS), "a log of 2^46 entries has no successor");
        TaskKey(index.0 << RANK_BITS | u64::from(rank))
    }

    /// Reads a short id: the key in hexadecimal digits, as a task's id ends with it.
    pub fn of_short_id(text: &str) -> Option<TaskKey> {
        let is_valid = (4..=16).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        u64::from_str_radix(text, 16).ok().filter(|_| is_valid).map(|key| TaskKey(key & ((1 << KEY_BITS) - 1)))
    }

    /// Returns the index of the entry that created the task.
    pub fn index(self) -> Index {
        Index(self.0 >> RANK_BITS)
    }
}

/// Returns the shard of a queue. The result must never change, because data directories depend on it.
///
/// SipHash-2-4 with a fixed key distributes queues evenly, regardless of their names.
pub fn shard_of(tenant: &str, command: &str, shards: u16) -> ShardId {
    if shards == 1 {
        return ShardId(0);
    }
    let mut hasher = siphasher::sip::SipHasher24::new();
    hasher.write(tenant.as_bytes());
    hasher.write_u8(0);
    hasher.write(command.as_bytes());
    ShardId((hasher.finish() % u64::from(shards)) as u16)
}

/// A task's id as clients see it. It is globally unique and contains the shard.
///
/// Written as a UUID of version 8 (RFC 9562): 48 bits of the cluster's incarnation, 12 bits of the shard, 62 bits of
/// [`TaskKey`]. The ids of one shard therefore sort by creation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId {
    /// The low 48 bits of the cluster's incarnation at the creation of the task.
    pub incarnation: u64,
    /// The shard of the task.
    pub shard: ShardId,
    /// The task's number in the shard.
    pub key: TaskKey,
}

impl TaskId {
    /// Creates the id of a task created under `incarnation`.
    pub fn new(incarnation: Incarnation, shard: ShardId, key: TaskKey) -> TaskId {
        TaskId { incarnation: incarnation.0 & INCARNATION_MASK, shard, key }
    }

    /// Returns the id as text, always 36 characters.
    pub fn text(&self) -> [u8; 36] {
        let high = self.incarnation << 16 | 0x8000 | u64::from(self.shard.0);
        let low = 0x8000_0000_0000_0000 | self.key.0;
        let digits = hex((u128::from(high) << 64 | u128::from(low)).to_be_bytes());
        let mut text = [b'-'; 36];
        text[..8].copy_from_slice(&digits[..8]);
        text[9..13].copy_from_slice(&digits[8..12]);
        text[14..18].copy_from_slice(&digits[12..16]);
        text[19..23].copy_from_slice(&digits[16..20]);
        text[24..].copy_from_slice(&digits[20..]);
        text
    }
}

/// Encodes bytes as hexadecimal digits in lower case.
fn hex(bytes: [u8; 16]) -> [u8; 32] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut digits = [0; 32];
    for (pair, byte) in digits.as_chunks_mut().0.iter_mut().zip(bytes) {
        *pair = [DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 0xf)]];
    }
    digits
}

/// Decodes 32 hexadecimal digits in either case. It has no branch on a digit, which the processor could not predict.
pub(crate) fn unhex(digits: &[u8; 32]) -> Option<[u8; 16]> {
    let is_digit = |digit: u8| (digit.wrapping_sub(b'0') < 10) | ((digit | 0x20).wrapping_sub(b'a') < 6);
    let value = |digit: u8| (digit & 0xf) + 9 * (digit >> 6 & 1);
    let bytes = std::array::from_fn(|place| value(digits[2 * place]) << 4 | value(digits[2 * place + 1]));
    digits.iter().fold(true, |all, digit| all & is_digit(*digit)).then_some(bytes)
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(std::str::from_utf8(&self.text()).expect("hexadecimal digits"))
    }
}

/// The text is not a task id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoTaskId;

impl FromStr for TaskId {
    type Err = NoTaskId;

    /// Accepts upper-case digits, because ids are compared as numbers.
    fn from_str(text: &str) -> Result<TaskId, NoTaskId> {
        let bytes = text.as_bytes();
        if bytes.len() != 36 || [8, 13, 18, 23].iter().any(|place| bytes[*place] != b'-') {
            return Err(NoTaskId);
        }
        let mut digits = [0; 32];
        digits[..8].copy_from_slice(&bytes[..8]);
        digits[8..12].copy_from_slice(&bytes[9..13]);
        digits[12..16].copy_from_slice(&bytes[14..18]);
        digits[16..20].copy_from_slice(&bytes[19..23]);
        digits[20..].copy_from_slice(&bytes[24..]);
        let bits = u128::from_be_bytes(unhex(&digits).ok_or(NoTaskId)?);
        let (high, low) = ((bits >> 64) as u64, bits as u64);
        if (high >> 12) & 0xf != 8 || low >> KEY_BITS != 0b10 {
            return Err(NoTaskId);
        }
        Ok(TaskId {
            incarnation: high >> 16,
            shard: ShardId((high & 0xfff) as u16),
            key: TaskKey(low & ((1 << KEY_BITS) - 1)),
        })
    }
}

/// Identifies one lease of one task. A client with the token can extend, complete, fail, nack or release the task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct LeaseToken {
    /// The number of the attempt, from 1.
    pub attempt: u32,
    /// The entry that granted the lease.
    pub index: Index,
    /// 128 unpredictable bits: a one-way function of the entry's seed and the rank of the lease in the entry.
    pub suffix: [u8; 16],
}

impl LeaseToken {
    /// Creates the token of grant number `rank` of an entry.
    ///
    /// SipHash-2-4 with 128-bit output is a pseudo-random function under its key, so a known suffix reveals nothing
    /// about other suffixes of the same entry. Source: Aumasson and Bernstein, "SipHash: a fast short-input PRF",
    /// INDOCRYPT 2012.
    pub fn new(attempt: u32, index: Index, seed: &[u8; 16], rank: u32) -> LeaseToken {
        let mut hasher = SipHasher24::new_with_key(seed);
        hasher.write_u64(index.0);
        hasher.write_u32(rank);
        LeaseToken { attempt, index, suffix: hasher.finish128().as_u128().to_le_bytes() }
    }
}

/// Formats the token as `<attempt>-<index>-<32 hexadecimal digits>`, at most 64 characters. Clients must treat it as
/// opaque.
impl fmt::Display for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let suffix = hex(self.suffix);
        let suffix = std::str::from_utf8(&suffix).expect("hexadecimal digits");
        write!(f, "{}-{}-{suffix}", self.attempt, self.index)
    }
}

/// Omits the suffix, which is secret.
impl fmt::Debug for LeaseToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeaseToken({}-{}-…)", self.attempt, self.index)
    }
}

/// The text is not a lease token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoLeaseToken;

impl FromStr for LeaseToken {
    type Err = NoLeaseToken;

    fn from_str(text: &str) -> Result<LeaseToken, NoLeaseToken> {
        let mut parts = text.splitn(3, '-');
        let mut part = || parts.next().ok_or(NoLeaseToken);
        let attempt = part()?.parse().map_err(|_| NoLeaseToken)?;
        let index = Index(part()?.parse().map_err(|_| NoLeaseToken)?);
        let suffix = part()?.as_bytes().try_into().ok().and_then(unhex).ok_or(NoLeaseToken)?;
        Ok(LeaseToken { attempt, index, suffix })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: every byte is decoded as the standard library decodes it.
    #[test]
    fn only_hexadecimal_digits_are_decoded() {
        for digit in 0..=u8::MAX {
            let expected = char::from(digit).to_digit(16).map(|value| [value as u8 * 0x11; 16]);
            assert_eq!(unhex(&[digit; 32]), expected, "{digit}");
        }
    }

    #[test]
    fn ids_read_back_and_sort_by_creation() {
        let id =
            |index, rank| TaskId::new(Incarnation(0xfedc_ba98_7654_3210), ShardId(5), TaskKey::new(Index(index), rank));
        let texts: Vec<String> =
            [id(2, 0), id(2, 1), id(2, 65535), id(3, 0), id(1 << 45, 7)].iter().map(TaskId::to_string).collect();
        assert_eq!(texts[0], "ba987654-3210-8005-8000-000000020000");
        assert!(texts.is_sorted());
        for text in &texts {
            assert_eq!(text.parse::<TaskId>().map(|id| id.to_string()).as_ref(), Ok(text));
        }
        assert_eq!(texts[1].to_uppercase().parse::<TaskId>(), Ok(id(2, 1)));
    }

    #[test]
    fn queues_keep_their_shard_for_ever() {
        let shards = |command| [1, 4, 64].map(|shards| shard_of("acme", command, shards).0);
        assert_eq!([shards("mail"), shards("thumbnails"), shards("a")], [[0, 3, 27], [0, 3, 63], [0, 1, 1]]);
    }

    #[test]
    fn other_texts_are_no_ids() {
        for bad in [
            "",
            "claim",
            "ba987654-3210-4005-8000-000000020000", // another UUID version
            "ba987654-3210-8005-c000-000000020000", // another UUID variant
            "ba9876543-210-8005-8000-000000020000",
            "ba987654-3210-8005-8000-00000002000g",
            "ba987654-3210-8005-8000-0000000200000",
            "ba987654-3210-8005-8000-00000002000é",
        ] {
            assert_eq!(bad.parse::<TaskId>(), Err(NoTaskId), "{bad:?}");
        }
    }

    #[test]
    fn tokens_read_back_differ_by_rank_and_keep_their_secret_in_debug_output() {
        let token = LeaseToken::new(3, Index(99), &[7; 16], 0);
        assert_eq!(token.to_string().parse(), Ok(token));
        assert_ne!(token, LeaseToken::new(3, Index(99), &[7; 16], 1));
        assert_eq!(format!("{token:?}"), "LeaseToken(3-99-…)");
        for bad in [
            "",
            "1",
            "1-2",
            "1-2-",
            "1-2-00",
            "x-2-00000000000000000000000000000000",
            "1-2-+0000000000000000000000000000000",
        ] {
            assert_eq!(bad.parse::<LeaseToken>(), Err(NoLeaseToken), "{bad:?}");
        }
    }
}
