//! Turns the output of a program, or the response of a web application, into the result of a task.

use client::{Code, Failure, RESULT_BYTES_MAX};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

/// Output, up to the maximum size of a result.
#[derive(Default)]
pub(super) struct Output {
    bytes: Vec<u8>,
    is_too_large: bool,
}

impl Output {
    pub(super) fn add(&mut self, piece: &[u8]) {
        let room = RESULT_BYTES_MAX - self.bytes.len();
        self.is_too_large |= piece.len() > room;
        self.bytes.extend_from_slice(&piece[..piece.len().min(room)]);
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.is_too_large
    }

    pub(super) fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.bytes)
    }

    /// A JSON object unchanged; other output as text in `output`. `invalidUtf8` marks a text with replaced bytes.
    /// `name` stands for the output in an error.
    pub(super) fn result(&self, name: &str) -> Result<Box<RawValue>, Failure> {
        if self.is_too_large {
            let code = Code::ResultTooLarge.name();
            return Err(Failure::permanent(format!("{code}: {name} exceeds {RESULT_BYTES_MAX} bytes")));
        }
        let text = self.text();
        match serde_json::from_str::<Box<RawValue>>(text.trim_start_matches('\u{feff}').trim()) {
            _ if str::from_utf8(&self.bytes).is_err() => {
                Ok(to_raw_value(&json!({"output": text.trim_end(), "invalidUtf8": true}))?)
            }
            Ok(object) if object.get().starts_with('{') => Ok(object),
            _ => Ok(to_raw_value(&json!({"output": text.trim_end()}))?),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_program_prints_becomes_an_object() {
        let check = |output: &str, expected: &str| {
            let mut printed = Output::default();
            printed.add(output.as_bytes());
            assert_eq!(printed.result("it").expect("it becomes one").get(), expected);
        };
        check("{\"a\": 12345678901234567890123}\n", "{\"a\": 12345678901234567890123}");
        check("\u{feff}{}", "{}");
        check("", "{\"output\":\"\"}");
        check("two\nlines\n", "{\"output\":\"two\\nlines\"}");
        check("[1]", "{\"output\":\"[1]\"}");
        check("{\"a\"", "{\"output\":\"{\\\"a\\\"\"}");
    }

    #[test]
    fn output_that_is_no_text_is_marked() {
        let mut printed = Output::default();
        printed.add(b"a\xff");
        let result: serde_json::Value =
            serde_json::from_str(printed.result("it").expect("a result").get()).expect("JSON");
        assert_eq!(result, json!({"output": "a\u{fffd}", "invalidUtf8": true}));
    }
}
