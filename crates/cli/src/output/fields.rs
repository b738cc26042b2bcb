//! `--field`: prints single fields of a response, so that a script needs no JSON parser.
//!
//! Each item takes one line, and tabs separate its fields. Text has no quotes, and its control characters are escaped.
//! Other values are JSON, as the server sent them. Responses omit empty fields, so an absent field is no error: it is
//! printed as empty text, and a warning reveals a misspelled name.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::value::RawValue;

use crate::output;
use crate::output::escape::escaped_line;
use crate::output::names;

/// The members that `id` stands for: the first one that an item has.
const ID_MEMBERS: [&str; 4] = ["id", "taskId", "operationId", "batchId"];

/// Members of batches and operations that are usually absent, and so are no sign of a misspelling.
const USUALLY_ABSENT: [&str; 5] = ["heldBy", "skippedBy", "inBatches", "counts.skipped", "finalTask"];

/// The fields to print.
#[derive(Args, Debug, PartialEq, Eq)]
pub(crate) struct FieldArgs {
    /// Print only these fields of the JSON output, separated by tabs, one line per item. `id` is the ID of any item;
    /// dots select nested fields, as in counts.failed.
    #[arg(long = "field", value_name = "NAME,…", value_delimiter = ',')]
    fields: Vec<String>,
}

impl FieldArgs {
    /// Whether the user has selected fields.
    pub(crate) fn are_given(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Whether the user has selected this member, or a field inside it.
    pub(crate) fn has(&self, member: &str) -> bool {
        self.fields.iter().any(|name| name.split('.').next() == Some(member))
    }

    /// Prints the fields of each of these JSON values.
    pub(crate) fn print(&self, items: &[&str]) {
        self.warn_about_absent(items);
        items.iter().for_each(|item| output::data(&self.line(item)));
    }

    /// The fields of a JSON value.
    pub(crate) fn line(&self, item: &str) -> String {
        let texts: Vec<String> =
            self.fields.iter().map(|name| select(item, name).map(text).unwrap_or_default()).collect();
        texts.join("\t")
    }

    /// Warns about each field that none of the items has.
    pub(crate) fn warn_about_absent(&self, items: &[&str]) {
        let Some(first) = items.first() else { return };
        let expected = self.fields.iter().filter(|name| !USUALLY_ABSENT.contains(&name.as_str()));
        for name in expected.filter(|name| items.iter().all(|item| select(item, name).is_none())) {
            let known: Vec<String> = members(first).into_keys().collect();
            output::note(&format!("warning: the output has no field {name:?}; it has {}", known.join(", ")));
        }
    }
}

/// The items of the list `name` in a JSON object.
pub(crate) fn items<'a>(object: &'a str, name: &str) -> Vec<&'a str> {
    let items = find(object, name).and_then(|list| serde_json::from_str::<Vec<&RawValue>>(list).ok());
    items.unwrap_or_default().into_iter().map(RawValue::get).collect()
}

fn select<'a>(item: &'a str, name: &str) -> Option<&'a str> {
    match name {
        "id" => ID_MEMBERS.iter().find_map(|member| find(item, member)),
        // The headings of tables are in upper case.
        _ if name == name.to_uppercase() && name != name.to_lowercase() => {
            find(item, name).or_else(|| select(item, &name.to_lowercase()))
        }
        _ => find(item, name).or_else(|| find(item, names::in_json(name)?)),
    }
}

/// The JSON at a path. The name of a member can contain dots, as that of a label does.
pub(crate) fn find<'a>(json: &'a str, path: &str) -> Option<&'a str> {
    let members = members(json);
    if let Some(value) = members.get(path) {
        return Some(value.get());
    }
    path.match_indices('.').find_map(|(dot, _)| find(members.get(&path[..dot])?.get(), &path[dot + 1..]))
}

/// The members of an object, or the items of an array by their index. Numbers keep all their digits.
fn members(json: &str) -> BTreeMap<String, &RawValue> {
    match serde_json::from_str::<Vec<&RawValue>>(json) {
        Ok(items) => items.into_iter().enumerate().map(|(index, item)| (index.to_string(), item)).collect(),
        Err(_) => serde_json::from_str(json).unwrap_or_default(),
    }
}

fn text(json: &str) -> String {
    match serde_json::from_str::<String>(json) {
        Ok(text) => escaped_line(&text).into_owned(),
        // In JSON, these characters can only stand between values.
        Err(_) => escaped_line(&json.replace(['\n', '\r', '\t'], " ")).into_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(item: &str, names: &str, expected: &str) {
        let args = FieldArgs { fields: names.split(',').map(str::to_owned).collect() };
        assert_eq!(args.line(item), expected);
    }

    /// Goal: text has no quotes, other values keep their digits and order, and an absent field keeps its column.
    #[test]
    fn fields_are_printed_in_the_order_given() {
        let task =
            r#"{"id":"t","payload":{"n":12345678901234567890123,"a":[1,{"b":null}]},"labels":{"k8s.io/app":"x"}}"#;
        check(task, "payload.n,id", "12345678901234567890123\tt");
        check(task, "payload", r#"{"n":12345678901234567890123,"a":[1,{"b":null}]}"#);
        check(task, "payload.a.1.b,labels.k8s.io/app", "null\tx");
        check(task, "error,id.x,payload.a.2,,id", "\t\t\t\tt");
        check("ok", "id", "");
    }

    #[test]
    fn id_is_the_id_of_any_item() {
        check(r#"{"batchId":"b","id":"t"}"#, "id,batchId", "t\tb");
        check(r#"{"batchId":"b"}"#, "id", "b");
        check(r#"{"operationId":"o"}"#, "id", "o");
        check(r#"{"taskId":"t"}"#, "id", "t");
    }

    #[test]
    fn a_field_also_has_the_name_that_tables_show() {
        check(r#"{"command":"mail","dlq":2}"#, "queue,command,dead,leased", "mail\tmail\t2\t");
        check(r#"{"taskId":"t","command":"mail"}"#, "ID,QUEUE,OTHER", "t\tmail\t");
    }

    /// Goal: no value can start another line or column, or control the terminal.
    #[test]
    fn an_item_is_one_line() {
        check(r#"{"error":"a\tb\nc\u001b[2J"}"#, "error", r"a\tb\nc\u{1b}[2J");
        check("{\"payload\":[1,\n\t2]}", "payload", "[1,  2]");
    }
}
