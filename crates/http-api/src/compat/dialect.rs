//! The differences between codeQ's HTTP API and this server's on which codeQ's clients depend.
//!
//! Handlers call the methods of this module and contain no conditions about the dialect. The setting `http.dialect`
//! selects the dialect of a server, the header `Codeq-Payload` that of a single request. `docs/coming-from/codeq.md`
//! lists the differences.

use std::borrow::Cow;
use std::fmt;

use api::json::{Key, Writer, write_text};
use api::{ApiResult, Code, Problem};
use auth::Action;
use config::settings::Dialect;
use hyper::HeaderMap;
use hyper::header::HeaderValue;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::headers;
use crate::reply::Reply;

/// The dialect of a request: the one that its header chooses, or else `dialect`.
///
/// # Errors
/// The header has another value.
pub(crate) fn of(dialect: Dialect, headers: &HeaderMap) -> ApiResult<Dialect> {
    match codeq_header(headers, "x-codeq-payload").map(|value| value.as_bytes().trim_ascii()) {
        None | Some(b"") => Ok(dialect),
        Some(b"json") => Ok(Dialect::Native),
        Some(b"string") => Ok(Dialect::Codeq),
        Some(_) => {
            let detail = "the header Codeq-Payload must be json or string";
            Err(Box::new(Problem::new(Code::InvalidField, detail).field("Codeq-Payload")))
        }
    }
}

/// Writes a response. In codeQ's responses, the payload of a task is a string that contains JSON.
pub(crate) fn write(dialect: Dialect, answer: Reply) -> Reply {
    match dialect {
        Dialect::Native => answer,
        Dialect::Codeq => answer.map_json(with_text_payloads),
    }
}

/// The action that a token must be granted. `trusts_role`: as in codeQ's development mode, the header
/// `X-Role: ADMIN` makes a producer an administrator of its tenant.
pub(crate) fn action_with_role(action: Action, headers: &HeaderMap, trusts_role: bool) -> Action {
    let is_admin =
        || headers.get("x-role").is_some_and(|role| role.as_bytes().trim_ascii().eq_ignore_ascii_case(b"admin"));
    if matches!(action, Action::Inspect | Action::Control | Action::Administer) && trusts_role && is_admin() {
        Action::Manage
    } else {
        action
    }
}

/// Whether a request may come from a client of codeQ, whatever the dialect of the server. Our own clients name theirs.
pub(crate) fn may_be_from_codeq(headers: &HeaderMap) -> bool {
    of(Dialect::Codeq, headers) != Ok(Dialect::Native)
}

/// A request header of this server. `name` is in lower case and has the prefix `x-`, with which codeQ's clients spell
/// it.
pub(crate) fn codeq_header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    let short = name.strip_prefix("x-").unwrap_or(name);
    // Most requests have neither spelling.
    headers.keys().find(|known| known.as_str().ends_with(short))?;
    headers::first(headers, short).or_else(|| headers::first(headers, name))
}

/// Writes the JSON of a response again, with the payload of each task as a string.
fn with_text_payloads(json: Vec<u8>) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len() + 64);
    match serde_json::from_slice(&json) {
        Ok(response) => {
            write_again(response, &mut out);
            out
        }
        Err(_) => json,
    }
}

/// Searches only the members that contain tasks. Payloads and results can have members with the same names.
fn write_again(value: &RawValue, out: &mut Vec<u8>) {
    if let Ok(Members(members)) = serde_json::from_str(value.get()) {
        // A payload that is not JSON is in a string already.
        let is_json = members.iter().all(|(name, _)| name != "payloadEncoding");
        let mut object = Writer::object(out);
        for (name, value) in members {
            object.value(&name, |out| match &*name {
                "payload" if is_json => write_text(value.get(), out),
                "task" | "tasks" | "results" => write_again(value, out),
                _ => out.extend_from_slice(value.get().as_bytes()),
            });
        }
        object.end();
    } else if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(value.get()) {
        let mut array = Writer::array(out);
        elements.into_iter().for_each(|element| array.element(|out| write_again(element, out)));
        array.end();
    } else {
        out.extend_from_slice(value.get().as_bytes());
    }
}

/// The members of an object, in order and with their original values.
struct Members<'a>(Vec<(Cow<'a, str>, &'a RawValue)>);

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Members<'de>, D::Error> {
        struct OfObject;
        impl<'de> Visitor<'de> for OfObject {
            type Value = Members<'de>;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members<'de>, A::Error> {
                let mut members = Vec::new();
                while let Some((Key(name), value)) = map.next_entry()? {
                    members.push((name, value));
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(OfObject)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_of_tasks_become_texts_and_nothing_else_changes() {
        let check = |json: &str, expected: &str| {
            assert_eq!(String::from_utf8(with_text_payloads(json.into())).expect("text"), expected);
        };
        check(r#"{"id":"x","payload":{"b" : [1, "é\n"],"payload":2},"state":"READY"}"#, {
            r#"{"id":"x","payload":"{\"b\" : [1, \"é\\n\"],\"payload\":2}","state":"READY"}"#
        });
        check(r#"{"tasks":[{"payload":1},{"payload":"a"}]}"#, r#"{"tasks":[{"payload":"1"},{"payload":"\"a\""}]}"#);
        check(r#"{"results":[{"task":{"payload":null}},{"error":"x"}]}"#, {
            r#"{"results":[{"task":{"payload":"null"}},{"error":"x"}]}"#
        });
        check(r#"{"payload":"a b","payloadEncoding":"text"}"#, r#"{"payload":"a b","payloadEncoding":"text"}"#);
        // The result of a worker.
        let result = r#"{"task":{"payload":"[]"},"result":{"result":{"payload":1,"task":{"payload":1}}}}"#;
        check(&result.replace("\"[]\"", "[]"), result);
        for same in ["{}", "[]", "7", r#"{"ready":0}"#, "not JSON"] {
            check(same, same);
        }
        let deep = |payload: &str| format!(r#"{{"payload":{payload}}}"#);
        let nested = "[".repeat(128) + &"]".repeat(128);
        check(&deep(&nested), &deep(&format!("\"{nested}\"")));
    }

    #[test]
    fn a_header_chooses_the_dialect_of_a_request() {
        let of = |dialect: Dialect, name: &'static str, value: &'static str| {
            let headers = HeaderMap::from_iter([(name.parse().expect("a name"), HeaderValue::from_static(value))]);
            super::of(dialect, &headers).map_err(|problem| problem.code)
        };
        for dialect in [Dialect::Native, Dialect::Codeq] {
            assert_eq!(of(dialect, "codeq-payload", "json"), Ok(Dialect::Native));
            assert_eq!(of(dialect, "x-codeq-payload", " string "), Ok(Dialect::Codeq));
            assert_eq!(of(dialect, "codeq-payload", ""), Ok(dialect));
            assert_eq!(of(dialect, "codeq-payload", "xml"), Err(Code::InvalidField));
        }
    }
}
