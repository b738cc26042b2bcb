//! Finds a text in another one, in any letter case.

/// Returns whether `text` contains `lower_part`, which is in lower case and not empty.
pub(super) fn contains(text: &str, lower_part: &str) -> bool {
    if text.is_ascii() {
        let text = text.as_bytes();
        let part = lower_part.as_bytes();
        return text.windows(part.len()).any(|window| window.eq_ignore_ascii_case(part));
    }
    text.to_lowercase().contains(lower_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_of_an_error_is_found_whatever_its_case() {
        for (text, part, found) in [
            ("Connection Refused", "refused", true),
            ("Connection Refused", "refuses", false),
            ("ÄRGER hier", "ärger", true),
            ("x", "longer than that", false),
        ] {
            assert_eq!(contains(text, part), found, "{text} {part}");
        }
    }
}
