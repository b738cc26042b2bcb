//! The ids of operations and subscriptions: a prefix and 16 random bytes as hexadecimal digits.

use data_encoding::HEXLOWER_PERMISSIVE;

/// Returns the bytes of a new id or key.
pub(crate) fn random<const BYTES: usize>() -> [u8; BYTES] {
    let mut id = [0; BYTES];
    getrandom::fill(&mut id).expect("the operating system has random numbers");
    id
}

/// Returns the bytes of an id that has this prefix.
pub(crate) fn parse(prefix: &str, text: &str) -> Option<[u8; 16]> {
    HEXLOWER_PERMISSIVE.decode(text.strip_prefix(prefix)?.as_bytes()).ok()?.try_into().ok()
}
