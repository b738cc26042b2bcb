//! Formats one JSON object of a response: as a table with a line per field, as JSON, or as single fields.

use serde_json::Value;

use crate::output::escape::escaped;
use crate::output::fields::FieldArgs;
use crate::output::table::columns;

/// How a command prints responses: the result of `--output` and `--field`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format<'a> {
    Table,
    Json,
    Fields(&'a FieldArgs),
}

/// Formats a JSON value. In a table, an object has one line per field.
pub(crate) fn render(body: &[u8], format: Format<'_>) -> String {
    render_with(body, format, &[])
}

/// The same with other `names` for some fields in a table.
pub(crate) fn render_with(body: &[u8], format: Format<'_>, names: &[(&str, &str)]) -> String {
    let text = String::from_utf8_lossy(body).into_owned();
    match format {
        Format::Table => serde_json::from_slice::<Record>(body).map_or(text, |fields| fields.to_text(names)),
        Format::Json => text,
        Format::Fields(fields) => {
            fields.warn_about_absent(&[&text]);
            fields.line(&text)
        }
    }
}

/// codeQ's members for the state of a task. A table omits them, because `state` says the same more exactly.
const LEGACY_STATE: [&str; 2] = ["status", "lastKnownLocation"];

/// The members that can be stack traces. With several lines, they follow the table.
const ERRORS: [&str; 3] = ["error", "lastError", "errorStack"];

/// The members of an object, unchanged and in their original order.
struct Record(Vec<(String, Box<serde_json::value::RawValue>)>);

impl<'de> serde::Deserialize<'de> for Record {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Record, D::Error> {
        struct Members;
        impl<'de> serde::de::Visitor<'de> for Members {
            type Value = Record;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Record, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Record(members))
            }
        }
        deserializer.deserialize_map(Members)
    }
}

impl Record {
    fn to_text(&self, names: &[(&str, &str)]) -> String {
        let mut rows = Vec::new();
        let mut traces = Vec::new();
        let has = |member: &str| self.0.iter().any(|(name, _)| name == member);
        let is_task = has("state") && has("lastKnownLocation");
        let is_hidden = |name: &str| name == "warnings" || (is_task && LEGACY_STATE.contains(&name));
        for (name, value) in self.0.iter().filter(|(name, _)| !is_hidden(name)) {
            // Text unchanged, other values as JSON.
            let text = match serde_json::from_str::<Value>(value.get()) {
                Ok(Value::String(text)) => escaped(&text).into_owned(),
                _ => value.get().to_owned(),
            };
            let other = names.iter().find(|(known, _)| known == name).map(|(_, other)| (*other).to_owned());
            let name = other.unwrap_or_else(|| name.clone());
            if ERRORS.contains(&&*name) && text.contains('\n') {
                traces.push(format!("\n{name}:\n  {}", text.trim_matches('\n').replace('\n', "\n  ")));
            } else {
                rows.push(vec![name, text.replace('\n', "\n  ")]);
            }
        }
        [columns(&rows), traces].concat().join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: large numbers and the order of members are preserved.
    #[test]
    fn an_object_is_shown_line_by_line() {
        let body = br#"{"id":"x","payload":{"n":12345678901234567890123,"a":1},"attempts":2}"#;
        let expected = "id        x\npayload   {\"n\":12345678901234567890123,\"a\":1}\nattempts  2";
        assert_eq!(render(body, Format::Table), expected);
        assert_eq!(render(body, Format::Json), String::from_utf8_lossy(body));
        assert_eq!(render(b"ok", Format::Table), "ok");
        let names = [("dlq", "dead")];
        assert_eq!(render_with(br#"{"dlq":1}"#, Format::Table, &names), "dead  1");
        assert_eq!(render_with(br#"{"dlq":1}"#, Format::Json, &names), r#"{"dlq":1}"#);
    }

    #[test]
    fn a_stack_trace_follows_the_table() {
        let task = br#"{"error":"no card","errorStack":"Error: no card\n    at \u001b[2J\n","attempts":2}"#;
        let expected = "error     no card\nattempts  2\n\nerrorStack:\n  Error: no card\n      at \\u{1b}[2J";
        assert_eq!(render(task, Format::Table), expected);
    }

    /// Goal: the table of a task has one state. A result keeps its `status`, and JSON keeps all members.
    #[test]
    fn a_task_shows_one_state() {
        let task = br#"{"id":"x","status":"PENDING","lastKnownLocation":"PENDING_LIST","state":"READY"}"#;
        assert_eq!(render(task, Format::Table), "id     x\nstate  READY");
        assert_eq!(render(task, Format::Json), String::from_utf8_lossy(task));
        assert_eq!(render(br#"{"status":"COMPLETED"}"#, Format::Table), "status  COMPLETED");
    }
}
