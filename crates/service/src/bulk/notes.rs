//! What the server stores with the request of an operation: the waiting tasks that it has cancelled, and the bounds
//! that a dry run has set.

use std::collections::BTreeMap;

use base::{Index, ShardId};
use queue::bulk::Operation;
use queue::bulk::steps::Page;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The member of the stored request that has the notes. A client's request with it is refused.
const MEMBER: &str = "codeq:notes";

/// The notes of an operation.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Notes {
    /// The number of tasks that waited in batches.
    pub(super) waiting: u64,
    /// By shard: the entry in which the dry run began, and the number of tasks that it found. `None`: no bound.
    pub(super) counted: Option<BTreeMap<u16, (u64, u64)>>,
}

impl Notes {
    /// Returns the notes of a stored operation.
    pub fn of(operation: &Operation) -> Notes {
        Notes::take(&mut serde_json::from_slice(&operation.request).unwrap_or_default())
    }

    /// Removes the notes from a stored request.
    pub(super) fn take(request: &mut Value) -> Notes {
        let member = request.as_object_mut().and_then(|members| members.remove(MEMBER));
        member.and_then(|notes| serde_json::from_value(notes).ok()).unwrap_or_default()
    }

    /// Adds the notes to a request, which is an object, unless they are empty.
    pub(super) fn add_to(&self, request: &mut Value) {
        if *self != Notes::default() {
            request[MEMBER] = serde_json::json!(self);
        }
    }

    fn counted_in(&self, shard: ShardId) -> Option<(u64, u64)> {
        self.counted.as_ref().map(|counted| counted.get(&shard.0).copied().unwrap_or_default())
    }

    /// Returns the part of an operation in `shard` as if it had begun with its dry run, so that it finds no newer task.
    pub fn backdate(&self, shard: ShardId, operation: &Operation) -> Operation {
        let begun = self.counted_in(shard).map_or(operation.begun, |(begun, _)| Index(begun));
        Operation { begun, ..operation.clone() }
    }

    /// Ends the operation with this page if it reaches the count of the dry run. Older tasks can match since then, such
    /// as one whose lease has expired.
    pub fn bound(&self, shard: ShardId, operation: &Operation, page: &mut Page) {
        let left = self.counted_in(shard).map(|(_, count)| count.saturating_sub(operation.processed) as usize);
        if let Some(left) = left.filter(|left| page.tasks.len() >= *left) {
            page.tasks.truncate(left);
            page.is_last = true;
        }
    }
}
