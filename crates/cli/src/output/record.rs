//! Formats one JSON object of a response: as a table with a line per field, as JSON, or as single fields.

use base::colour::plain;
use serde_json::value::RawValue;

use crate::output::escape::{escaped, escaped_line};
use crate::output::fields::FieldArgs;
use crate::output::letters::with_letters;
use crate::output::names;
use crate::output::repeats::FailureTexts;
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
    let text = String::from_utf8_lossy(body).into_owned();
    match format {
        Format::Table => Record::parse(body).map_or_else(|| escaped(&text).into_owned(), |record| record.to_text()),
        Format::Json => text,
        Format::Fields(fields) => {
            fields.warn_about_absent(&[&text]);
            fields.line(&text)
        }
    }
}

/// The fields that can have colour codes and be stack traces. With several lines, they follow the table.
const ERRORS: [&str; 5] = ["error", "lastError", "errorType", "errorSummary", "errorStack"];

/// The fields of an object with their texts, in the words of the command line.
#[derive(Default)]
pub(crate) struct Record(Vec<(String, String)>);

impl<'de> serde::Deserialize<'de> for Record {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Record, D::Error> {
        struct Members;
        impl<'de> serde::de::Visitor<'de> for Members {
            type Value = Record;
            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Record, A::Error> {
                let mut record = Record::default();
                while let Some((name, value)) = map.next_entry::<String, Box<RawValue>>()? {
                    // Text unchanged, other values as JSON with all their digits.
                    let text = serde_json::from_str(value.get()).unwrap_or_else(|_| with_letters(value.get()));
                    record.push(names::in_text(&name), text);
                }
                Ok(record)
            }
        }
        deserializer.deserialize_map(Members)
    }
}

impl Record {
    /// Returns `None` unless `body` is a JSON object.
    pub(crate) fn parse(body: &[u8]) -> Option<Record> {
        let mut record: Record = serde_json::from_slice(body).ok()?;
        record.remove("warnings");
        record.replace_legacy_state();
        record.remove_repeated_error("error");
        record.remove_repeated_error("lastError");
        Some(record)
    }

    /// If the field `name` and the stack trace have the output of a program, keeps only one of them.
    fn remove_repeated_error(&mut self, name: &str) {
        let text = |name: &str| self.0.iter().find(|(known, _)| known == name).map_or("", |(_, text)| text);
        let texts = FailureTexts { kind: text("errorType"), message: text(name), stack: text("errorStack"), log: "" };
        if texts.without_repeats().message != texts.message {
            let is_one_line = !texts.message.contains('\n') && texts.message.ends_with(texts.stack.trim());
            self.remove(if is_one_line { "errorStack" } else { name });
        }
    }

    /// Replaces codeQ's fields for the state of a task.
    fn replace_legacy_state(&mut self) {
        if self.remove("lastKnownLocation").is_some() {
            self.remove("status");
            self.remove("resultKey");
            if let Some(state) = self.remove("state") {
                let after_queue = self.0.len().min(2);
                self.0.insert(after_queue, ("state".into(), state));
            }
        }
        let Some((name, text)) = self.0.iter_mut().find(|(name, _)| name == "status") else { return };
        (*name, *text) = match text.as_str() {
            "dlq" => ("state".into(), "DEAD".into()),
            "COMPLETED" | "FAILED" => ("state".into(), text.clone()),
            // Such as `requeued`, which stands for two states.
            _ => ("outcome".into(), text.clone()),
        };
    }

    pub(crate) fn push(&mut self, name: &str, text: String) {
        self.0.push((name.into(), text));
    }

    /// Removes a field and returns its text.
    pub(crate) fn remove(&mut self, name: &str) -> Option<String> {
        let index = self.0.iter().position(|(known, _)| known == name)?;
        Some(self.0.remove(index).1)
    }

    /// The name and the text of a field, to change them.
    pub(crate) fn field(&mut self, name: &str) -> Option<&mut (String, String)> {
        self.0.iter_mut().find(|(known, _)| known == name)
    }

    pub(crate) fn to_text(&self) -> String {
        let mut rows = Vec::new();
        let mut traces = Vec::new();
        for (name, text) in &self.0 {
            let is_error = ERRORS.contains(&&**name);
            if is_error && text.contains('\n') {
                traces.push(format!("\n{name}:\n{}", indented(text, 2)));
            } else {
                let text = if is_error { plain(text) } else { text.into() };
                rows.push(vec![escaped_line(name).into_owned(), escaped(&text).replace('\n', "\n  ")]);
            }
        }
        [columns(&rows), traces].concat().join("\n")
    }
}

/// Indents each line of an error or a log, removes its colour codes, and escapes its control characters.
pub(crate) fn indented(text: &str, spaces: usize) -> String {
    let text = plain(text);
    let lines = text.trim_matches('\n').lines().map(|line| format!("{:spaces$}{}", "", escaped(line)));
    lines.collect::<Vec<_>>().join("\n")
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
        assert_eq!(render(br#"{"command":"a","dlq":1}"#, Format::Table), "queue  a\ndead   1");
    }

    /// Goal: JSON allows some control characters in its strings. They do not reach the terminal either.
    #[test]
    fn a_payload_cannot_control_the_terminal() {
        assert_eq!(render("{\"payload\":[\"\u{9b}2J\"]}".as_bytes(), Format::Table), r#"payload  ["\u{9b}2J"]"#);
    }

    #[test]
    fn a_stack_trace_follows_the_table() {
        let task = br#"{"error":"no card","errorStack":"Error: no card\n    at \u001b[2J\n","attempts":2}"#;
        let expected = "error     no card\nattempts  2\n\nerrorStack:\n  Error: no card\n      at \\u{1b}[2J";
        assert_eq!(render(task, Format::Table), expected);
    }

    #[test]
    fn the_output_of_a_program_is_shown_once() {
        let shown = |output: &str| {
            let error = format!("exit status 1: {output}");
            let task = serde_json::json!({"error": error, "errorStack": output, "errorType": "exit status 1"});
            render(task.to_string().as_bytes(), Format::Table)
        };
        assert_eq!(shown("\x1b[31mno card"), "error      exit status 1: no card\nerrorType  exit status 1");
        assert_eq!(shown("start\nno card"), "errorType  exit status 1\n\nerrorStack:\n  start\n  no card");
    }

    /// Goal: the table of a task has one state. JSON keeps all members.
    #[test]
    fn a_task_shows_one_state() {
        let task = br#"{"id":"x","status":"PENDING","lastKnownLocation":"PENDING_LIST","state":"READY"}"#;
        assert_eq!(render(task, Format::Table), "id     x\nstate  READY");
        assert_eq!(render(task, Format::Json), String::from_utf8_lossy(task));
        assert_eq!(render(br#"{"status":"COMPLETED"}"#, Format::Table), "state  COMPLETED");
        assert_eq!(render(br#"{"status":"dlq"}"#, Format::Table), "state  DEAD");
    }
}
