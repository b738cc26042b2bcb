//! Escapes control characters in text from tasks, servers and programs. In a terminal, they could move the cursor, hide
//! lines or change the window title.

use std::borrow::Cow;

use icu_properties::props::{DefaultIgnorableCodePoint, GeneralCategory, GeneralCategoryGroup};
use icu_properties::{CodePointMapData, CodePointSetData};

/// Invisible characters that belong to emoji and to words in Persian and in Indic scripts.
const JOINERS: [char; 3] = ['\u{200c}', '\u{200d}', '\u{fe0f}'];

const BRAILLE_BLANK: char = '\u{2800}';

/// Returns whether `c` has no shape of its own: it is a control, changes the direction of text, or is ignorable,
/// private or unassigned.
pub(super) fn is_invisible(c: char) -> bool {
    GeneralCategoryGroup::Other.contains(CodePointMapData::<GeneralCategory>::new().get(c))
        || CodePointSetData::new::<DefaultIgnorableCodePoint>().contains(c)
        || c == BRAILLE_BLANK
}

/// Escapes control characters and other invisible ones, for example as `\u{1b}`. Keeps line feeds, tabs and joiners.
pub(crate) fn escaped(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_invisible(c) && !matches!(c, '\n' | '\t') && !JOINERS.contains(&c))
}

/// Escapes all control characters, so that text cannot start a new line in a log.
pub(crate) fn escaped_line(text: &str) -> Cow<'_, str> {
    escape(text, char::is_control)
}

/// Escapes U+007F to U+009F as JSON does, for example as `\u009b`. JSON allows these controls in strings, so servers
/// send them unchanged. The result is JSON with the same value.
pub(crate) fn escaped_json(text: &str) -> Cow<'_, str> {
    let is_unsafe = |c: char| ('\u{7f}'..='\u{9f}').contains(&c);
    replace(text, is_unsafe, |c| format!("\\u{:04x}", u32::from(c)))
}

fn escape(text: &str, is_unsafe: fn(char) -> bool) -> Cow<'_, str> {
    replace(text, is_unsafe, |c| c.escape_default().to_string())
}

fn replace(text: &str, is_unsafe: fn(char) -> bool, replacement: fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return text.into();
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if is_unsafe(c) { escaped.push_str(&replacement(c)) } else { escaped.push(c) }
    }
    escaped.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_control_character_stays() {
        let text = "a\tb\n\x1b]0;title\x07 \x1b[2J\r\u{9b}31m\x7f ü";
        let safe = "a\tb\n\\u{1b}]0;title\\u{7} \\u{1b}[2J\\r\\u{9b}31m\\u{7f} ü";
        assert_eq!(escaped(text), safe);
        assert_eq!(escaped(safe), safe);
        assert_eq!(escaped_line("Grüße\tfrom\r\nERROR\u{7f}"), r"Grüße\tfrom\r\nERROR\u{7f}");
    }

    #[test]
    fn invisible_characters_are_escaped_except_in_emoji() {
        assert_eq!(escaped("a\u{202e}b\u{200b} ❤\u{fe0f}"), "a\\u{202e}b\\u{200b} ❤\u{fe0f}");
    }

    #[test]
    fn escaped_json_has_the_same_value() {
        let value = "\\\u{9b}31m\u{7f}\u{a0}ü";
        let json = serde_json::to_string(value).unwrap();
        assert_eq!(escaped_json(&json), "\"\\\\\\u009b31m\\u007f\u{a0}ü\"");
        assert_eq!(serde_json::from_str::<String>(&escaped_json(&json)).unwrap(), value);
    }
}
