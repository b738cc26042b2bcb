//! The digests by which a batch recognises the children of a task. Batches store them, so they must not change.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use api::v1::limits::NAME_BYTES_MAX;
use api::v1::{BatchBody, ChildBody};
use api::value::canonical;
use api::{ApiResult, Code, Problem};
use data_encoding::HEXLOWER;
use queue::batches::{ChildMatch, Identity};
use queue::idempotency::scope_digest;
use serde_json::value::{RawValue, to_raw_value};

use crate::batches::service::digest;
use crate::error::{MapField, invalid_body};

/// Size of a task up to which its notation does not count, in bytes. That takes many times its size in memory.
const CANONICAL_BYTES_MAX: usize = 1 << 20;

/// The tasks in a request of the running task `parent`.
pub(super) struct Children<'a> {
    parent: &'a str,
    /// The tasks without `key` and `occurrence`.
    tasks: Vec<Cow<'a, RawValue>>,
    pub(super) identities: Vec<Identity>,
    /// The places of the tasks without `key`.
    pub(super) keyless: Vec<u32>,
    pub(super) has_occurrences: bool,
}

impl<'a> Children<'a> {
    pub(super) fn read(parent: &'a str, tasks: &[&'a RawValue]) -> ApiResult<Children<'a>> {
        let mut all =
            Children { parent, tasks: Vec::new(), identities: Vec::new(), keyless: Vec::new(), has_occurrences: false };
        let (mut equals, mut keys) = (BTreeMap::new(), BTreeSet::new());
        for (index, json) in tasks.iter().copied().enumerate() {
            let identity =
                all.push(json, &mut equals).map_err(|problem| problem.map_field(&format!("tasks[{index}]")))?;
            if !keys.insert(identity.key) {
                let detail = "another task of the request has this key, or the same content and occurrence";
                return Err(invalid(&format!("tasks[{index}]"), detail));
            }
        }
        Ok(all)
    }

    /// `equals` has the next occurrence of each content.
    fn push(&mut self, json: &'a RawValue, equals: &mut BTreeMap<[u8; 16], i64>) -> ApiResult<Identity> {
        let unreadable = |error: serde_json::Error| invalid_body(format!("invalid task: {error}"));
        let marks: ChildBody<'_> = serde_json::from_str(json.get()).map_err(unreadable)?;
        let (key, occurrence) = (marks.key.as_deref(), marks.occurrence.map(|occurrence| occurrence.0));
        let is_marked = key.is_some() || occurrence.is_some();
        let task = if is_marked { Cow::Owned(without_marks(json).map_err(unreadable)?) } else { Cow::Borrowed(json) };
        // Removing the marks sorts the members, and their order counts in a large task.
        let sorted = (task.get().len() > CANONICAL_BYTES_MAX).then(|| without_marks(&task)).transpose();
        let content = content_of(sorted.map_err(unreadable)?.as_deref().unwrap_or(&task));
        let name = match (key, occurrence) {
            (Some(_), Some(_)) => return Err(invalid("occurrence", "a task with a key has no occurrence")),
            (Some(key), None) => format!("key {}", check_key("key", key)?),
            (None, Some(..0)) => return Err(invalid("occurrence", "occurrence must be 0 or more")),
            (None, _) => {
                let next = equals.entry(content).or_default();
                let occurrence = occurrence.unwrap_or(*next);
                *next = occurrence.saturating_add(1);
                format!("{} {occurrence}", HEXLOWER.encode(&content))
            }
        };
        let whole = scope_digest(self.parent, "task", &name);
        // A task with a key is equal to no other.
        let identity = Identity { key: whole, content: shortened(content) ^ key.map_or(0, |_| shortened(whole)) };
        self.keyless.extend(key.is_none().then_some(self.tasks.len() as u32));
        self.has_occurrences |= occurrence.is_some();
        self.tasks.push(task);
        self.identities.push(identity);
        Ok(identity)
    }

    pub(super) fn has_keys(&self) -> bool {
        self.keyless.len() < self.tasks.len()
    }

    pub(super) fn tasks(&self) -> Vec<&RawValue> {
        self.tasks.iter().map(|task| &**task).collect()
    }

    /// Returns the digest of the tasks in any order, and of the rest of their child batch.
    pub(super) fn digest(&self, batch: Option<&BatchBody<'_>>) -> [u8; 16] {
        let sorted: BTreeSet<&Identity> = self.identities.iter().collect();
        let tasks = sorted.into_iter().flat_map(|task| task.key.into_iter().chain(task.content.to_be_bytes()));
        let bytes: Vec<u8> = batch.map(frame_of).into_iter().flatten().chain(tasks).collect();
        scope_digest(self.parent, "request", &HEXLOWER.encode(&bytes))
    }

    /// Returns how to find the child batch of these tasks.
    pub(super) fn child_match(&self, batch: &BatchBody<'_>, key: Option<&str>) -> ChildMatch {
        let frame = frame_of(batch);
        if let Some(key) = key {
            return ChildMatch::Key(Identity {
                key: scope_digest(self.parent, "batch", key),
                content: shortened(frame),
            });
        }
        let key = self.digest(Some(batch));
        ChildMatch::Content { frame, whole: Identity { key, content: shortened(key) } }
    }
}

fn without_marks(task: &RawValue) -> Result<Box<RawValue>, serde_json::Error> {
    let mut members: BTreeMap<String, &RawValue> = serde_json::from_str(task.get())?;
    members.retain(|name, _| !name.eq_ignore_ascii_case("key") && !name.eq_ignore_ascii_case("occurrence"));
    to_raw_value(&members)
}

fn content_of(json: &RawValue) -> [u8; 16] {
    let text = Some(json.get()).filter(|text| text.len() <= CANONICAL_BYTES_MAX).and_then(canonical);
    text.map_or_else(|| digest(json.get().as_bytes()), |text| scope_digest("", "content", &text))
}

/// Returns the digest of a child batch without its tasks.
fn frame_of(batch: &BatchBody<'_>) -> [u8; 16] {
    let others = [batch.labels, batch.callbacks].map(|json| json.map(content_of).unwrap_or_default());
    scope_digest(batch.name.as_deref().unwrap_or_default(), "frame", &HEXLOWER.encode(others.as_flattened()))
}

pub(super) fn shortened(digest: [u8; 16]) -> u64 {
    u128::from_be_bytes(digest) as u64
}

pub(super) fn check_key<'k>(field: &str, key: &'k str) -> ApiResult<&'k str> {
    if (1..=NAME_BYTES_MAX).contains(&key.len()) {
        return Ok(key);
    }
    Err(invalid(field, &format!("{field} must have 1 to {NAME_BYTES_MAX} bytes")))
}

fn invalid(field: &str, detail: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, detail).field(field))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identities(list: &str) -> Result<Vec<Identity>, Option<String>> {
        let tasks: Vec<&RawValue> = serde_json::from_str(list).unwrap();
        Children::read("parent", &tasks).map(|children| children.identities).map_err(|problem| problem.field)
    }

    #[test]
    fn a_list_in_parts_has_the_identities_of_the_whole() {
        let whole = identities(r#"[{"a":1,"b":2}, {"a":1,"b":2}, {"a":1,"b":2}]"#).unwrap();
        assert_eq!(identities(r#"[{"b": 2, "a": 1.0}]"#).unwrap(), whole[..1]);
        assert_eq!(identities(r#"[{"a":1,"b":2,"occurrence":1}, {"a":1,"b":2}]"#).unwrap(), whole[1..]);
    }

    #[test]
    fn only_white_space_is_ignored_in_a_large_task() {
        let text = "x".repeat(CANONICAL_BYTES_MAX);
        let with = |number: &str| identities(&format!(r#"[{{"a":"{text}","b":{number}}}]"#));
        assert!(with("1") == with(" 1") && with("1") != with("1.0"));
        assert!(with(r#"1,"aa":2"#) == with(r#"1,"aa":2,"occurrence":0"#));
    }

    #[test]
    fn invalid_marks_are_named() {
        for (list, field) in [
            (r#"[{"key":"k"}, {"key":"k","a":1}]"#, "tasks[1]"),
            (r#"[{}, {"occurrence":0}]"#, "tasks[1]"),
            (r#"[{"key":""}]"#, "tasks[0].key"),
            (r#"[{"occurrence":-1}]"#, "tasks[0].occurrence"),
            (r#"[{"key":"k","occurrence":1}]"#, "tasks[0].occurrence"),
        ] {
            assert_eq!(identities(list), Err(Some(field.into())), "{list}");
        }
    }
}
