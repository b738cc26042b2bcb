//! Shows the `\u` escapes of a JSON text as letters. Encoders such as Python's escape everything outside ASCII.

use crate::output::escape::is_invisible;

/// Length of `\uXXXX`, in bytes.
const ESCAPE_BYTES: usize = 6;

/// Returns JSON with the same value and the same digits. Only visible characters lose their escapes.
pub(crate) fn with_letters(mut json: &str) -> String {
    let mut shown = String::with_capacity(json.len());
    while let Some(backslash) = json.find('\\') {
        let (before, rest) = json.split_at(backslash);
        shown.push_str(before);
        if let Some(letter) = letter_at(rest) {
            shown.push(letter);
            json = &rest[letter.len_utf16() * ESCAPE_BYTES..];
        } else {
            // An escaped backslash starts no escape.
            let (kept, after) = rest.split_at(rest.ceil_char_boundary(2));
            shown.push_str(kept);
            json = after;
        }
    }
    shown + json
}

/// Decodes the escape or the surrogate pair at the start of `text`, unless it must stay escaped.
fn letter_at(text: &str) -> Option<char> {
    let unit = |index: usize| {
        let digits = text.get(index * ESCAPE_BYTES..(index + 1) * ESCAPE_BYTES)?.strip_prefix("\\u")?;
        u16::from_str_radix(digits, 16).ok()
    };
    let letter = char::decode_utf16((0..2).map_while(unit)).next()?.ok()?;
    (!matches!(letter, '"' | '\\') && !letter.is_whitespace() && !is_invisible(letter)).then_some(letter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visible_characters_become_letters() {
        let json = r#"{"\u0421\u0447\u0451\u0442": ["\uD83E\udd80 \u003c", "\\\u00fc", 12345678901234567890123]}"#;
        assert_eq!(with_letters(json), r#"{"Счёт": ["🦀 <", "\\ü", 12345678901234567890123]}"#);
        assert_eq!(with_letters(r#""\ud83d\u00fc""#), r#""\ud83dü""#);
    }

    #[test]
    fn other_escapes_stay() {
        let controls = r"\u001b\u007f\u009b\n\u2028 \u202e\u2066\u061c";
        let invisible = r"\u200b\u200d\u00ad\u00a0\ufeff\ufe0f\u3164\u2800\ue000\udb40\udc41";
        for text in [controls, invisible, r"\udd80\ud83e", r"\u0022\u005c \\u0421", r"\u04", r"\ü", "\\"] {
            assert_eq!(with_letters(text), text);
        }
    }
}
