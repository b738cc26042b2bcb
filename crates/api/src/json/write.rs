//! Writes compact JSON: through serde, or by hand for the responses that the server sends for every task.

use std::io;

use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};

/// Returns `value` as JSON.
///
/// # Panics
/// `value` has no JSON form, such as a map whose keys are not texts.
pub fn to_vec(value: &impl Serialize) -> Vec<u8> {
    let mut out = Vec::with_capacity(512);
    append(value, &mut out);
    out
}

/// Appends `value` as JSON.
///
/// # Panics
/// As [`to_vec`].
pub fn append(value: &impl Serialize, out: &mut Vec<u8>) {
    let mut serializer = serde_json::Serializer::with_formatter(out, Escapes);
    value.serialize(&mut serializer).expect("the types of the API are JSON values");
}

/// Escapes the same characters in the same way as [`write_text`].
struct Escapes;

impl Formatter for Escapes {
    fn write_char_escape<W: io::Write + ?Sized>(&mut self, writer: &mut W, escape: CharEscape) -> io::Result<()> {
        let escape = match escape {
            CharEscape::Backspace => CharEscape::AsciiControl(0x08),
            CharEscape::FormFeed => CharEscape::AsciiControl(0x0c),
            other => other,
        };
        CompactFormatter.write_char_escape(writer, escape)
    }
}

/// Writes a JSON object or array.
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    is_first: bool,
    close: u8,
}

impl<'a> Writer<'a> {
    /// Starts an object.
    pub fn object(out: &'a mut Vec<u8>) -> Writer<'a> {
        out.push(b'{');
        Writer { out, is_first: true, close: b'}' }
    }

    /// Starts an array.
    pub fn array(out: &'a mut Vec<u8>) -> Writer<'a> {
        out.push(b'[');
        Writer { out, is_first: true, close: b']' }
    }

    /// Ends the object or array.
    pub fn end(self) {
        self.out.push(self.close);
    }

    fn comma(&mut self) {
        if !self.is_first {
            self.out.push(b',');
        }
        self.is_first = false;
    }

    /// Writes a member name, which must not need escapes.
    #[inline]
    fn name(&mut self, name: &str) {
        self.comma();
        self.out.push(b'"');
        self.out.extend_from_slice(name.as_bytes());
        self.out.extend_from_slice(b"\":");
    }

    /// Writes a string member.
    #[inline]
    pub fn text(&mut self, name: &str, text: &str) {
        self.name(name);
        write_text(text, self.out);
    }

    /// Writes a string member whose value needs no escapes.
    #[inline]
    pub fn plain(&mut self, name: &str, text: &str) {
        self.name(name);
        self.out.push(b'"');
        self.out.extend_from_slice(text.as_bytes());
        self.out.push(b'"');
    }

    /// Writes a number member.
    #[inline]
    pub fn number(&mut self, name: &str, number: u64) {
        self.name(name);
        write_number(number, self.out);
    }

    /// Writes a boolean member.
    pub fn flag(&mut self, name: &str, flag: bool) {
        self.raw(name, if flag { b"true" } else { b"false" });
    }

    /// Writes a time member, given in milliseconds since the Unix epoch.
    #[inline]
    pub fn time(&mut self, name: &str, ms: u64) {
        self.name(name);
        self.out.push(b'"');
        self.out.extend_from_slice(&crate::time::format(ms));
        self.out.push(b'"');
    }

    /// Writes a member whose value is already JSON.
    #[inline]
    pub fn raw(&mut self, name: &str, json: &[u8]) {
        self.name(name);
        self.out.extend_from_slice(json);
    }

    /// Writes a member whose value `write` appends as JSON.
    pub fn value(&mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.name(name);
        write(self.out);
    }

    /// Writes the members of `object`, which must serialize as a JSON object.
    pub fn members(&mut self, object: &impl Serialize) {
        let start = self.out.len();
        append(object, self.out);
        self.out.pop();
        if self.out.len() == start + 1 {
            self.out.pop();
        } else if std::mem::take(&mut self.is_first) {
            self.out.remove(start);
        } else {
            self.out[start] = b',';
        }
    }

    /// Writes an array element that `write` appends as JSON.
    pub fn element(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.comma();
        write(self.out);
    }
}

/// Appends a JSON string. `<`, `>` and `&` are not escaped.
pub fn write_text(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    let mut rest = text.as_bytes();
    while let Some(place) = first_to_escape(rest) {
        out.extend_from_slice(&rest[..place]);
        match rest[place] {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            control => {
                out.extend_from_slice(b"\\u00");
                out.extend([control >> 4, control & 0xf].map(|digit| b"0123456789abcdef"[usize::from(digit)]));
            }
        }
        rest = &rest[place + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

fn first_to_escape(text: &[u8]) -> Option<usize> {
    const CHUNK: usize = 16;
    let needs_escape = |byte: &u8| (*byte < 0x20) | (*byte == b'"') | (*byte == b'\\');
    // Without an early exit, the compiler tests all bytes of a chunk at once.
    let is_plain = |chunk: &&[u8; CHUNK]| !chunk.iter().fold(false, |found, byte| found | needs_escape(byte));
    let plain = CHUNK * text.as_chunks().0.iter().take_while(is_plain).count();
    Some(plain + text[plain..].iter().position(needs_escape)?)
}

/// Appends a number in decimal.
pub fn write_number(mut number: u64, out: &mut Vec<u8>) {
    let mut digits = [0; 20];
    let mut start = digits.len();
    loop {
        start -= 1;
        digits[start] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    out.extend_from_slice(&digits[start..]);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_reads_back() {
        let mut out = Vec::new();
        let mut object = Writer::object(&mut out);
        let text = "quote \" backslash \\ newline \n tab \t bell \u{7} null \0 <&> ü 🦀";
        object.text("text", text);
        object.number("number", u64::MAX);
        object.number("zero", 0);
        object.flag("flag", true);
        object.time("at", 0);
        object.raw("raw", b"{\"b\" :1}");
        object.value("list", |out| {
            let mut list = Writer::array(out);
            list.element(|out| write_text("a", out));
            list.element(|out| write_text("b", out));
            list.end();
        });
        object.end();
        let value: serde_json::Value = serde_json::from_slice(&out).unwrap();
        assert_eq!(value["text"], text);
        assert_eq!(value["number"], u64::MAX);
        assert_eq!(value["zero"], 0);
        assert_eq!(value["at"], "1970-01-01T00:00:00.000Z");
        assert_eq!(value["list"], serde_json::json!(["a", "b"]));
        assert!(String::from_utf8(out).unwrap().contains("\"raw\":{\"b\" :1}"));
    }

    #[test]
    fn both_ways_escape_alike() {
        let text: String = (0..=255).map(char::from).collect();
        let mut by_hand = Vec::new();
        write_text(&text, &mut by_hand);
        assert_eq!(to_vec(&text), by_hand);
    }

    #[test]
    fn members_join_the_open_object() {
        let mut out = Vec::new();
        let mut object = Writer::object(&mut out);
        for members in [r#"{}"#, r#"{"a":1}"#, r#"{}"#, r#"{"b":2,"c":{}}"#] {
            object.members(&serde_json::from_str::<serde_json::Value>(members).unwrap());
        }
        object.end();
        assert_eq!(out, br#"{"a":1,"b":2,"c":{}}"#);
    }
}
