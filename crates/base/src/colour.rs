//! Removes colour codes from the errors and logs of programs, for display and search. Stored text keeps them.
//!
//! Other escape sequences remain, so that readers see them. A parser for all sequences would also remove the text after
//! an incomplete one. Fingerprints of errors depend on the result, and `dashboard/src/text.ts` has the same rule.

use std::borrow::Cow;

/// Returns `text` without its colour codes. The result is borrowed if there are none.
pub fn plain(text: &str) -> Cow<'_, str> {
    let (mut kept, mut start) = (String::new(), 0);
    for (escape, _) in text.match_indices('\x1b') {
        if let Some(rest) = after_code(&text[escape + 1..]) {
            kept.push_str(&text[start..escape]);
            start = text.len() - rest.len();
        }
    }
    if start == 0 { text.into() } else { (kept + &text[start..]).into() }
}

/// Skips the part of a code that follows ESC. GCC and grep add `[K` to each colour, and `tput sgr0` adds `(B`.
fn after_code(text: &str) -> Option<&str> {
    let Some(parameters) = text.strip_prefix('[') else { return text.strip_prefix("(B") };
    parameters.trim_start_matches(|c| matches!(c, '0'..='9' | ';' | ':')).strip_prefix(['m', 'K'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_colour_codes_are_removed() {
        assert_eq!(plain("\x1b[1;31mError:\x1b[0m card"), "Error: card");
        assert_eq!(plain("\x1b[38:5:208m\x1b[KСчёт\x1b(B\x1b[m"), "Счёт");
        for other in ["", "[31m", "\x1b[2J", "\x1b]0;title", "cut \x1b[1;3", "\x1bü"] {
            assert!(matches!(plain(other), Cow::Borrowed(text) if text == other), "{other:?}");
        }
    }
}
