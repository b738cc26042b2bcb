//! Random values: idempotency keys and retry jitter.

use data_encoding::HEXLOWER;

/// Generates an idempotency key: 128 random bits in hexadecimal.
pub fn idempotency_key() -> String {
    let mut bits = [0; 16];
    getrandom::fill(&mut bits).expect("the operating system provides random numbers");
    HEXLOWER.encode(&bits)
}

/// Generates 32 hexadecimal digits: the time in milliseconds, followed by 80 random bits. The server appends such keys
/// to its index, while each random key changes another page.
pub(crate) fn ascending() -> String {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis().to_be_bytes();
    let mut key = [0; 16];
    key[..6].copy_from_slice(&now[10..]);
    getrandom::fill(&mut key[6..]).expect("the operating system provides random numbers");
    HEXLOWER.encode(&key)
}

/// Returns a random number from 0 to 1.
pub(crate) fn jitter() -> f64 {
    f64::from(random_bits()) / f64::from(u32::MAX)
}

pub(crate) fn random_bits() -> u32 {
    getrandom::u32().expect("the operating system provides random numbers")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn keys_differ_and_begin_with_the_time() {
        let now = || std::time::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis();
        let before = now();
        let keys = std::iter::repeat_with(ascending).take(100).collect::<BTreeSet<_>>();
        let after = now();
        assert_eq!(keys.len(), 100);
        for key in keys {
            let time = u128::from_str_radix(&key[..12], 16).expect("hexadecimal digits");
            assert!(key.len() == 32 && (before..=after).contains(&time), "{key}");
        }
    }
}
