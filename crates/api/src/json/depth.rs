//! The depth and the width of a request body, found without parsing it.

/// Maximum nesting of objects and arrays in a body.
pub const DEPTH_MAX: usize = 128;

/// Whether JSON is nested deeper than [`DEPTH_MAX`]. Checked before parsing, because the parser does not limit the
/// depth of skipped values.
pub fn is_too_deep(json: &[u8]) -> bool {
    // Each level takes a bracket. Counting them is faster than following the strings. The count of a chunk fits into a
    // byte.
    let brackets =
        |part: &[u8]| usize::from(part.iter().fold(0u8, |sum, byte| sum.wrapping_add(u8::from(byte | 0x20 == b'{'))));
    if json.len() <= DEPTH_MAX || json.chunks(224).map(brackets).sum::<usize>() <= DEPTH_MAX {
        return false;
    }
    let mut depth = 0usize;
    outside_strings(json).any(|byte| {
        match byte {
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth > DEPTH_MAX
    })
}

/// Whether JSON has more than `most` items and members, at any depth. An empty list or object counts as one.
pub fn is_too_wide(json: &[u8], most: usize) -> bool {
    outside_strings(json).filter(|byte| matches!(byte, b'[' | b'{' | b',')).nth(most).is_some()
}

/// Returns the bytes outside strings, and the opening quote of each string.
fn outside_strings(mut json: &[u8]) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        let byte = *json.split_off_first()?;
        if byte == b'"' {
            json = after_string(json);
        }
        Some(byte)
    })
}

/// Skips the rest of a string, with its closing quote.
fn after_string(mut json: &[u8]) -> &[u8] {
    while let Some(found) = memchr::memchr2(b'"', b'\\', json) {
        match json[found] {
            b'"' => return &json[found + 1..],
            _ => json = json.get(found + 2..).unwrap_or_default(),
        }
    }
    &[]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_counted_outside_strings() {
        let json = br#"{"a": [1, {"b,[": "\",{"}], "c": 2}"#;
        assert!(is_too_wide(json, 4) && !is_too_wide(json, 5));
    }

    #[test]
    fn depth_is_counted_outside_strings() {
        let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
        assert!(!is_too_deep(nested(DEPTH_MAX).as_bytes()));
        assert!(is_too_deep(nested(DEPTH_MAX + 1).as_bytes()));
        assert!(is_too_deep("[".repeat(100_000).as_bytes()));
        assert!(is_too_deep("{\"a\":".repeat(129).as_bytes()));
        assert!(!is_too_deep(format!("\"{}\"", "[".repeat(1000)).as_bytes()));
        assert!(!is_too_deep(format!("\"\\\"{}\"", "[".repeat(1000)).as_bytes()));
        assert!(is_too_deep(format!("\"\\\\\"{}", "[".repeat(1000)).as_bytes()));
        assert!(!is_too_deep(format!("\"{}\\", "[".repeat(1000)).as_bytes()));
        assert!(!is_too_deep("[],".repeat(1000).as_bytes()));
    }
}
