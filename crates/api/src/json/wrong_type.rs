//! The error for a string in the place of another value. The parser's own error repeats the whole string with escapes,
//! which can take six times the memory of a body.

use serde::de::{Error, Expected, Unexpected};

/// Number of bytes of a string that an error repeats.
const REPEATED_MAX: usize = 100;

/// Returns the error for `text` in the place of `expected`. A visitor gets to see the string only through
/// `deserialize_any`.
pub fn unexpected_string<E: Error>(text: &str, expected: &dyn Expected) -> E {
    let shown = &text[..text.floor_char_boundary(REPEATED_MAX)];
    let rest = if shown.len() < text.len() { "…" } else { "" };
    E::invalid_type(Unexpected::Str(&format!("{shown}{rest}")), expected)
}
