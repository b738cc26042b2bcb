//! What a batch remembers of the request that has added a child.

use crate::types::batch_children::{ChildMatch, Identity};
use crate::types::batches::AddTasks;

/// What a later request of its parent recognises a part by.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::features::batches) struct Recognised {
    pub(in crate::features::batches) identity: Identity,
    pub(in crate::features::batches) asker: Asker,
    /// `None` if a request of version 0.5 has added the part.
    pub(in crate::features::batches) context: Option<Context>,
}

/// The circumstances of a request that adds children, as digests.
#[derive(Clone, Copy, PartialEq)]
pub(in crate::features::batches) struct Context {
    /// See [`crate::batches::Recognition::saved`].
    pub(in crate::features::batches) saved: u64,
    /// The name, the labels and the callbacks of a child batch without a key. Otherwise 0.
    pub(in crate::features::batches) frame: u64,
}

impl Context {
    pub(in crate::features::batches) fn of(request: &AddTasks<'_>) -> Option<Context> {
        let recognition = request.recognition.as_deref()?;
        let frame = match recognition.batch {
            Some(ChildMatch::Content { frame, .. }) => u128::from_le_bytes(frame) as u64,
            Some(ChildMatch::Key(_)) | None => 0,
        };
        Some(Context { saved: recognition.saved?, frame })
    }
}

impl Recognised {
    pub(in crate::features::batches) fn new(identity: Identity, request: &AddTasks<'_>) -> Recognised {
        Recognised { identity, asker: Asker::of(request), context: Context::of(request) }
    }

    /// Whether the part is older than the saved state from which a request continues.
    pub(in crate::features::batches) fn precedes(&self, request: &AddTasks<'_>) -> bool {
        self.context.zip(Context::of(request)).is_some_and(|(then, now)| now.saved != 0 && now.saved != then.saved)
    }
}

/// The last attempt that has asked for a part, and its first request for it, as digests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::features::batches) struct Asker {
    pub(in crate::features::batches) attempt: u64,
    pub(in crate::features::batches) request: u64,
}

impl Asker {
    pub(in crate::features::batches) fn of(request: &AddTasks<'_>) -> Asker {
        let attempt = request.recognition.as_ref().map_or(0, |recognition| recognition.attempt);
        Asker { attempt, request: u128::from_le_bytes(request.body) as u64 }
    }
}
