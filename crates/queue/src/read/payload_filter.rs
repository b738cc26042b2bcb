//! Conditions on the payload of a task. No index helps with them, so a search reads each payload.

use std::collections::BTreeMap;

use serde::de::{Deserialize, Deserializer, Visitor};
use serde_json::value::RawValue;

use crate::read::text::contains;

/// Conditions that a payload must meet. Without any, every payload matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PayloadFilter {
    /// A part of its text or of one of its strings, in lower case.
    pub part: Option<Box<str>>,
    /// Values that it has.
    pub fields: Vec<PayloadField>,
}

/// A value at a path of a payload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadField {
    /// The names of the members that lead to it. A list on the way matches if one of its items does.
    pub path: Vec<Box<str>>,
    /// The content of a string, or the JSON text of another value.
    pub value: Box<str>,
}

/// Maximum number of lists and strings with JSON that a path passes.
const DEPTH_MAX: usize = 16;

impl PayloadFilter {
    /// Returns whether it has no condition.
    pub fn is_empty(&self) -> bool {
        self.part.is_none() && self.fields.is_empty()
    }

    pub(crate) fn matches(&self, payload: &[u8]) -> bool {
        let Ok(json) = str::from_utf8(payload) else { return false };
        // Some encoders escape all characters outside ASCII, so the text can differ from its strings.
        let has_escapes = json.contains('\\');
        let has_field = |field: &PayloadField| {
            (has_escapes || json.contains(&*field.value))
                && has_value(json.trim(), &field.path, &field.value, DEPTH_MAX)
        };
        self.part.as_deref().is_none_or(|part| contains(json, part) || (has_escapes && is_in_a_string(json, part)))
            && self.fields.iter().all(has_field)
    }
}

/// Returns whether a name or a string of a JSON text contains `part`.
fn is_in_a_string(mut json: &str, part: &str) -> bool {
    while let Some(quote) = json.find('"') {
        let mut strings = serde_json::Deserializer::from_str(&json[quote..]).into_iter::<LossyString>();
        let Some(Ok(LossyString(text))) = strings.next() else { return false };
        if contains(&text, part) {
            return true;
        }
        json = &json[quote + strings.byte_offset()..];
    }
    false
}

/// A JSON string that may contain lone surrogates, as a text does that was cut inside an emoji.
struct LossyString(String);

impl<'de> Deserialize<'de> for LossyString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<LossyString, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = LossyString;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string")
            }
            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<LossyString, E> {
                Ok(LossyString(String::from_utf8_lossy(bytes).into_owned()))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

fn has_value(json: &str, path: &[Box<str>], value: &str, depth: usize) -> bool {
    let inner = |json: &str| depth > 0 && has_value(json, path, value, depth - 1);
    match (json.bytes().next(), path) {
        (Some(b'['), _) => {
            serde_json::from_str::<Vec<&RawValue>>(json).is_ok_and(|items| items.iter().any(|item| inner(item.get())))
        }
        (Some(b'{'), [name, rest @ ..]) => {
            serde_json::from_str::<BTreeMap<String, &RawValue>>(json).is_ok_and(|members| {
                members.get(&**name).is_some_and(|member| has_value(member.get(), rest, value, depth))
            })
        }
        (Some(b'"'), []) => serde_json::from_str::<String>(json).is_ok_and(|text| text == value),
        // Producers in codeQ's dialect, and some frameworks, put JSON into a string.
        (Some(b'"'), _) => serde_json::from_str::<String>(json).is_ok_and(|text| inner(text.trim())),
        (_, []) => json == value,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDER: &str = r#"{"order": {"id": 100015, "big": 12345678901234567890123}, "city": "M\u00fcnchen",
        "items": [{"sku": "A/1"}, {"sku": "B\/2"}], "paid": true, "body": "{\"user\": 7}"}"#;

    #[test]
    fn a_text_is_found_in_any_case_and_behind_escapes() {
        for (part, is_found) in [("100015", true), ("münchen", true), ("b/2", true), ("100016", false), ("köln", false)]
        {
            let filter = PayloadFilter { part: Some(part.into()), fields: Vec::new() };
            assert_eq!(filter.matches(ORDER.as_bytes()), is_found, "{part}");
        }
    }

    #[test]
    fn a_lone_surrogate_hides_no_text() {
        let payload = br#"["\u0421\u0447\u0451\u0442 \ud83d", "\ud83e\udd80 \u00fc"]"#;
        for part in ["счёт", "🦀 ü"] {
            assert!(PayloadFilter { part: Some(part.into()), fields: Vec::new() }.matches(payload), "{part}");
        }
    }

    #[test]
    fn a_field_has_exactly_its_value() {
        for (path, value, is_found) in [
            ("order.id", "100015", true),
            ("order.id", "10001", false),
            ("id", "100015", false),
            ("order.big", "12345678901234567890123", true),
            ("city", "München", true),
            ("city", "münchen", false),
            ("items.sku", "B/2", true),
            ("paid", "true", true),
            ("body.user", "7", true),
            ("paid.more", "true", false),
        ] {
            let field = PayloadField { path: path.split('.').map(Into::into).collect(), value: value.into() };
            let filter = PayloadFilter { part: None, fields: vec![field] };
            assert_eq!(filter.matches(ORDER.as_bytes()), is_found, "{path}:{value}");
        }
    }
}
