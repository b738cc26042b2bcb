//! A row of the table: the request that it stands for, and the lanes in which it keeps its order.
//!
//! The server decides whether a task is valid. This module reads only the keys, also those of an invalid task, because
//! a refused row holds back the later rows of its keys.

use std::borrow::Cow;
use std::collections::BTreeMap;

use api::names::{Meaning, meaning};
use serde_json::value::{RawValue, to_raw_value};
use sha2::{Digest, Sha256};

/// Maximum size of the column `task`: the largest payload that a server can accept, and 1 MiB for the other fields.
pub(crate) const TASK_BYTES_MAX: usize = 4 << 20;

/// The fields of a task that the relay reads.
pub(crate) const KEY_FIELDS: [&str; 5] = ["command", "orderingKey", "fairnessKey", "idempotencyKey", "idempotencyMode"];

/// The digest of a queue and a key. Rows with the same lane are sent one at a time, by their ids. The table stores
/// lanes, so their computation must not change.
pub(crate) type Lane = i64;

/// The column `task`, as the relay has read it.
pub(crate) enum Content<'a> {
    Whole(&'a [u8]),
    /// It exceeds [`TASK_BYTES_MAX`]. These are its [`KEY_FIELDS`] as an object, if PostgreSQL can extract them.
    TooLarge(Option<&'a [u8]>),
}

#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) id: i64,
    /// Whether an earlier round has set it aside.
    pub(crate) is_held: bool,
    /// The JSON for the server, or the reason why the relay itself refuses the row.
    pub(crate) body: Result<String, String>,
    pub(crate) ordering_lane: Option<Lane>,
    /// The lane of an idempotency key with a mode, under which a later task can replace an earlier one.
    pub(crate) unique_lane: Option<Lane>,
    /// The digest of the queue.
    pub(crate) queue: i64,
    /// The digest of the queue and the fairness key.
    pub(crate) fairness_key: i64,
}

type Members<'a> = BTreeMap<String, &'a RawValue>;

impl Row {
    /// Reads a row that is not held. `key` is its column `key`.
    pub(crate) fn new(id: i64, key: &str, content: &Content<'_>) -> Row {
        let (Content::Whole(json) | Content::TooLarge(Some(json))) = *content else {
            let reason = format!("{}; its keys are unreadable, so it holds back no other row", too_large());
            return Row::invalid(id, reason);
        };
        let members: Members<'_> = match serde_json::from_slice(json) {
            Ok(members) => members,
            Err(_) if json.trim_ascii_start().starts_with(b"{") => {
                return Row::invalid(id, "the task has text that is not valid Unicode".into());
            }
            Err(_) => return Row::invalid(id, "the task must be a JSON object with a command and a payload".into()),
        };
        let [queue, ordering_key, fairness_key, own_key, mode] = key_fields(&members);
        let (queue, has_key) = (queue.trim(), !own_key.trim().is_empty());
        let has_mode = !matches!(mode.as_str(), "" | "window");
        let ordering_key = if mode == "debounce" { &own_key } else { &ordering_key };
        Row {
            id,
            is_held: false,
            body: match content {
                Content::TooLarge(_) => Err(too_large()),
                // The server refuses a mode without a key. The row's key would hide that mistake.
                Content::Whole(_) => Ok(body(members, (!has_key && !has_mode).then_some(key))),
            },
            ordering_lane: (!ordering_key.is_empty()).then(|| digest(&["ordering", queue, ordering_key])),
            unique_lane: (has_key && has_mode).then(|| digest(&["unique", queue, &own_key])),
            queue: digest(&[queue]),
            fairness_key: digest(&[queue, &fairness_key]),
        }
    }

    fn invalid(id: i64, reason: String) -> Row {
        Row { id, is_held: false, body: Err(reason), ordering_lane: None, unique_lane: None, queue: 0, fairness_key: 0 }
    }

    /// Returns the JSON of a valid row for one request. An idempotency key with a mode does not reveal a late copy of a
    /// request, so such a task gets `session_key` too.
    pub(crate) fn task(&self, session_key: impl FnOnce() -> String) -> Cow<'_, str> {
        let body = self.body.as_deref().expect("a plan sends no invalid row");
        match body.strip_suffix('}').filter(|_| self.unique_lane.is_some()) {
            Some(members) => format!(r#"{members},"sessionKey":"{}"}}"#, session_key()).into(),
            None => body.into(),
        }
    }

    pub(crate) fn lanes(&self) -> impl Iterator<Item = Lane> + use<> {
        self.ordering_lane.into_iter().chain(self.unique_lane)
    }
}

fn too_large() -> String {
    format!("the task has more than {} MiB; store the data elsewhere, and pass a reference", TASK_BYTES_MAX >> 20)
}

/// Returns the values of [`KEY_FIELDS`], in any spelling that the server accepts. An absent one is empty, and one of
/// another type is its JSON: the refused key `7` holds back `"7"`.
fn key_fields(members: &Members<'_>) -> [String; 5] {
    let mut fields = [const { String::new() }; 5];
    for (name, value) in members {
        let meant = meaning(name, &KEY_FIELDS);
        if let Some(index) = KEY_FIELDS.iter().position(|field| meant == Meaning::Known(field)) {
            let text = serde_json::from_str::<Option<String>>(value.get());
            fields[index] = text.map_or_else(|_| value.get().into(), Option::unwrap_or_default);
        }
    }
    fields
}

/// Returns the task with the idempotency key `key`. The values keep their bytes.
fn body(members: Members<'_>, key: Option<&str>) -> String {
    const FIELD: &str = "idempotencyKey";
    let key = key.map(|key| to_raw_value(key).expect("text is JSON"));
    let mut members = members;
    if let Some(key) = &key {
        members.retain(|name, _| meaning(name, &[FIELD]) != Meaning::Known(FIELD));
        members.insert(FIELD.into(), key);
    }
    serde_json::to_string(&members).expect("the names are text")
}

fn digest(parts: &[&str]) -> i64 {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    i64::from_be_bytes(*hash.finalize().first_chunk().expect("the hash has 32 bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(task: &str) -> Row {
        Row::new(1, "row", &Content::Whole(task.as_bytes()))
    }

    #[test]
    fn a_task_without_a_key_gets_that_of_its_row() {
        for (task, body) in [
            (r#"{"payload": [1.10, "\u0000"]}"#, r#"{"idempotencyKey":"row","payload":[1.10, "\u0000"]}"#),
            (r#"{"idempotency_key": " "}"#, r#"{"idempotencyKey":"row"}"#),
            (r#"{"idempotencyKey": null}"#, r#"{"idempotencyKey":"row"}"#),
            (r#"{"idempotency_key": "own"}"#, r#"{"idempotency_key":"own"}"#),
            (r#"{"idempotencyKey": 7}"#, r#"{"idempotencyKey":7}"#),
            (r#"{"idempotencyMode": "replace"}"#, r#"{"idempotencyMode":"replace"}"#),
        ] {
            assert_eq!(row(task).body.as_deref(), Ok(body));
        }
    }

    #[test]
    fn rows_share_a_lane_if_their_order_matters() {
        let share = |one: &str, other: &str| {
            let [one, other] = [one, other].map(|fields| row(&format!(r#"{{"command":"a",{fields}}}"#)));
            one.lanes().any(|lane| other.lanes().any(|same| same == lane))
        };
        let (ordered, keyed) = (r#""orderingKey":"7""#, r#""idempotencyKey":"7""#);
        let with_mode = |mode| format!(r#"{keyed},"idempotencyMode":"{mode}""#);
        assert!(share(ordered, r#""ordering_key":7,"priority":"high""#));
        assert!(share(ordered, &with_mode("debounce")));
        assert!(share(&with_mode("replace"), &format!(r#"{},"orderingKey":"8""#, with_mode("untilEnded"))));
        assert!(!share(ordered, &format!(r#"{ordered},"command":"b""#)));
        assert!(!share(ordered, &with_mode("replace")));
        assert!(!share(keyed, keyed));
    }

    /// Goal: relays of two versions find each other's rows.
    #[test]
    fn the_digest_of_a_lane_does_not_change() {
        assert_eq!(row(r#"{"command":"a","orderingKey":"7"}"#).ordering_lane, Some(4_450_112_475_964_364_547));
    }

    #[test]
    fn the_relay_refuses_what_it_cannot_send() {
        for task in ["null", "[]", r#""{}""#, r#"{"\ud800":1}"#] {
            assert!(row(task).body.is_err(), "{task}");
        }
        let large = Row::new(1, "row", &Content::TooLarge(Some(br#"{"command":"a","orderingKey":"7"}"#)));
        assert!(large.body.is_err() && large.ordering_lane.is_some());
    }
}
