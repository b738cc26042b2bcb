//! Comparison of JSON values.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::json::{Text, is_too_deep};

/// Whether two JSON texts have the same value.
///
/// White space, the order of object members and the notation of strings and numbers are ignored: `1.0` equals `1`, and
/// `"\u0061"` equals `"a"`. Numbers are compared exactly, regardless of their length. If an object has several members
/// with the same name, the last one applies. Invalid JSON is not equal to anything, including itself.
pub fn is_same(one: &str, other: &str) -> bool {
    let read = |text: &str| !is_too_deep(text.as_bytes());
    read(one) && read(other) && Value::read(one).is_some_and(|one| Value::read(other) == Some(one))
}

/// Returns a text that is equal for two JSON texts exactly if they are [the same](is_same), or `None` for invalid JSON.
/// It is no JSON itself. Digests of it are stored, so it must not change.
pub fn canonical(json: &str) -> Option<String> {
    if is_too_deep(json.as_bytes()) { None } else { Value::read(json).map(|value| value.canonical()) }
}

#[derive(PartialEq)]
enum Value<'a> {
    /// `true`, `false` or `null`.
    Word(&'a str),
    Number(Decimal),
    Text(Cow<'a, str>),
    List(Vec<Value<'a>>),
    Object(BTreeMap<Cow<'a, str>, Value<'a>>),
}

/// A number as digits without leading and trailing zeros, and a power of ten.
#[derive(PartialEq)]
struct Decimal {
    is_negative: bool,
    digits: String,
    exponent: i64,
}

impl<'a> Value<'a> {
    fn read(text: &'a str) -> Option<Value<'a>> {
        let mut rest = text;
        let value = Value::next(&mut rest)?;
        rest.trim_start().is_empty().then_some(value)
    }

    fn canonical(&self) -> String {
        let counted = |text: &str| format!("{}:{text}", text.len());
        match self {
            Value::Word(word) => format!("{word},"),
            Value::Number(Decimal { is_negative, digits, exponent }) => {
                format!("{}{digits}e{exponent},", if *is_negative { '-' } else { '+' })
            }
            Value::Text(text) => counted(text),
            Value::List(items) => format!("[{}]", items.iter().map(Value::canonical).collect::<String>()),
            Value::Object(members) => {
                let parts = members.iter().flat_map(|(name, value)| [counted(name), value.canonical()]);
                format!("({})", parts.collect::<String>())
            }
        }
    }

    /// Parses a value at the start of `rest`, and advances `rest`.
    fn next(rest: &mut &'a str) -> Option<Value<'a>> {
        *rest = rest.trim_start();
        match rest.as_bytes().first()? {
            b'"' => text(rest).map(Value::Text),
            b'[' => {
                let mut items = Vec::new();
                each(rest, ']', |rest| {
                    items.push(Value::next(rest)?);
                    Some(())
                })?;
                Some(Value::List(items))
            }
            b'{' => {
                let mut members = BTreeMap::new();
                each(rest, '}', |rest| {
                    let name = text(rest)?;
                    *rest = rest.trim_start().strip_prefix(':')?;
                    members.insert(name, Value::next(rest)?);
                    Some(())
                })?;
                Some(Value::Object(members))
            }
            _ => {
                let is_part = |char: char| char.is_ascii_alphanumeric() || matches!(char, '+' | '-' | '.');
                let (word, after) = rest.split_at(rest.find(|char| !is_part(char)).unwrap_or(rest.len()));
                *rest = after;
                match word {
                    "true" | "false" | "null" => Some(Value::Word(word)),
                    number => Decimal::read(number).map(Value::Number),
                }
            }
        }
    }
}

/// Parses a bracketed, comma-separated sequence with `item`.
fn each<'a>(rest: &mut &'a str, end: char, mut item: impl FnMut(&mut &'a str) -> Option<()>) -> Option<()> {
    *rest = rest[1..].trim_start();
    if let Some(after) = rest.strip_prefix(end) {
        *rest = after;
        return Some(());
    }
    loop {
        item(rest)?;
        *rest = rest.trim_start();
        if let Some(after) = rest.strip_prefix(end) {
            *rest = after;
            return Some(());
        }
        *rest = rest.strip_prefix(',')?.trim_start();
    }
}

/// Parses a string.
fn text<'a>(rest: &mut &'a str) -> Option<Cow<'a, str>> {
    let mut escaped = false;
    let is_end = |(_, byte): &(usize, u8)| {
        let is_end = *byte == b'"' && !escaped;
        escaped = !escaped && *byte == b'\\';
        is_end
    };
    let (last, _) = rest.bytes().enumerate().skip(1).find(is_end)?;
    let (string, after) = rest.split_at(last + 1);
    *rest = after;
    serde_json::from_str::<Text<'a>>(string).ok().map(|text| text.0)
}

impl Decimal {
    fn read(text: &str) -> Option<Decimal> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let (is_negative, whole) = whole.strip_prefix('-').map_or((false, whole), |whole| (true, whole));
        let all = format!("{whole}{fraction}");
        if all.is_empty() || !all.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = all.trim_end_matches('0');
        if digits.is_empty() {
            return Some(Decimal { is_negative: false, digits: String::new(), exponent: 0 });
        }
        let shift = (all.len() - digits.len()) as i64 - fraction.len() as i64;
        let exponent = exponent.parse::<i64>().ok()?.checked_add(shift)?;
        Some(Decimal { is_negative, digits: digits.trim_start_matches('0').to_owned(), exponent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canonical_form_is_that_on_record() {
        let form = canonical(r#"{"b": [1.50, -200, null], "a": "\u0078y"}"#);
        assert_eq!(form.as_deref(), Some("(1:a2:xy1:b[+15e-1,-2e2,null,])"));
        assert_eq!(canonical("[1"), None);
    }

    #[test]
    fn equal_values_are_the_same_however_they_are_written() {
        for (one, other) in [
            (r#"{"a":1,"b":[{"c":2,"d":3}]}"#, " { \"b\" : [ {\"d\":3, \"c\":2} ] ,\n\"a\" : 1 } "),
            (r#"{"a":1,"a":2}"#, r#"{"a":2}"#),
            (r#""caf\u00e9 \ud83e\udd80 \/ \"""#, r#""café 🦀 / \"""#),
            (r#"{"\u0061":""}"#, r#"{"a":""}"#),
            ("[1.0, 100, 0.5, -0, 1e3]", "[1, 1E+2, 5e-1, 0.0, 1000.0]"),
            ("[]", "[ ]"),
            ("{}", "{ }"),
        ] {
            assert!(is_same(one, other) && is_same(other, one), "{one} and {other}");
        }
    }

    #[test]
    fn other_values_are_not_the_same() {
        for (one, other) in [
            ("[1,2]", "[2,1]"),
            ("1", "\"1\""),
            ("null", "false"),
            ("{}", "[]"),
            ("{}", "{\"a\":null}"),
            ("1", "-1"),
            ("10", "1"),
            ("0.1", "0.01"),
            // More digits than a float can represent.
            ("1000000000000000000000001", "1000000000000000000000002"),
            ("\"a b\"", "\"ab\""),
            // An unpaired surrogate is not valid text.
            (r#""\ud800""#, r#""\ud800""#),
            ("1e99999999999999999999", "1e99999999999999999999"),
            ("[1", "[1"),
            ("[1]]", "[1]]"),
            ("", ""),
        ] {
            assert!(!is_same(one, other), "{one} and {other}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        assert!(!is_same(&deep, &deep));
    }
}
