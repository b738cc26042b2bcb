//! How a batch recognises the children that an earlier request of the same task has added.

use crate::types::id::TaskId;

/// What identifies the children in a request of a running task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recognition {
    /// The task, which its children name as their parent.
    pub task: Option<TaskId>,
    /// The run of the task in its batch, plus its revision.
    pub run: u32,
    /// A digest that differs between the attempts of the task.
    pub attempt: u64,
    /// The identities of the tasks in their order, without callback tasks. Empty if only the key of the request counts.
    pub tasks: Vec<Identity>,
    /// The places of the tasks that the client has neither numbered nor given a key. Each matches any task with its
    /// content for which no other request of this attempt has asked.
    pub unnumbered: Vec<u32>,
    /// How to find the child batch. `None` for tasks, or if only the key of the request counts.
    pub batch: Option<ChildMatch>,
    /// A digest of the task's saved state, or 0 without one. An attempt continues from that state, so children that
    /// were added with another one match only their own request, their key or their name. `None` before version 0.6.
    pub saved: Option<u64>,
}

/// Maximum number of child batches whose tasks are compared with those of a request.
pub const COMPARED_MAX: usize = 16;

/// Identifies a child among those of its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// A digest of the adding task's id, and of the child's key or else its content.
    pub key: [u8; 16],
    /// A digest of the content, which reveals a key that is used for other content.
    pub content: u64,
}

/// How a request finds the child batch of an earlier one, which then receives the tasks that it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildMatch {
    /// By its key. The content is that of the name, the labels and the callbacks.
    Key(Identity),
    /// It has the same content, or it comes from another attempt and only lacks tasks. Since version 0.6 it
    /// can also be the only one of another attempt that has this frame and shares a task.
    Content {
        /// A digest of the name, the labels and the callbacks.
        frame: [u8; 16],
        /// The digests of the whole batch.
        whole: Identity,
    },
}
