//! Producer sessions. A repeated creation returns the first task until the floor of its session has passed it.
//!
//! In the logs of a cluster with a member of version 0.3, the text of a session key is an ordinary key, so a creation
//! and its repeat can differ in form. The first task that a session creates in the shard separates two periods.
//! Before it, an ordinary key is bound as in every release. After it, such a text counts as a session key in both
//! forms, and a session key also finds the task to which its text was bound before.

use base::Index;

use crate::state::sessions::{NEVER, Unsettled};
use crate::task::idempotency::Duplicate;
use crate::task::store::TaskStore;
use crate::types::create::{Create, CreationKey};
use crate::types::edition::Edition;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::session::{SessionKey, SessionUsage};

impl TaskStore {
    /// Returns the key of a creation in the form in which this shard treats it.
    pub(crate) fn effective_key<'a>(&self, create: &Create<'a>) -> Option<CreationKey<'a>> {
        let session = self.first_session_task.and_then(|_| create.session_in_text());
        session.map(|key| create.session_key(key)).or(create.key)
    }

    /// Returns the effect of a session key on a creation.
    pub(super) fn find_in_session(
        &self,
        queue: u32,
        create: &Create<'_>,
        key: &SessionKey,
        checksum: u32,
    ) -> Duplicate {
        let found = self.sessions.find(create.tenant, key, self.clocks.lease);
        if let Ok(Some(first)) = found {
            let id = self.id(first.task);
            let is_same = first.checksum == checksum;
            return Duplicate::Answer(
                is_same.then_some(Outcome::Replayed(id)).ok_or(Rejection::KeyConflict { first: id }),
            );
        }
        match (self.find_earlier_binding(queue, create, key), found) {
            (Duplicate::None, Err(rejection)) => Duplicate::Answer(Err(rejection)),
            (duplicate, _) => duplicate,
        }
    }

    /// Returns the effect of an ordinary key with the same text that was bound before the first session.
    fn find_earlier_binding(&self, queue: u32, create: &Create<'_>, key: &SessionKey) -> Duplicate {
        if !self.has_keys_before_sessions() {
            return Duplicate::None;
        }
        let first_session_task = self.first_session_task.unwrap_or(u64::MAX);
        let text = key.to_string();
        let ordinary = create.ordinary_key(&text);
        match self.binding(queue, &ordinary.scope) {
            Some(bound) if bound.task < first_session_task => self.find_bound(queue, &ordinary, None),
            _ => Duplicate::None,
        }
    }

    /// Returns whether a key from before the first session is still bound. If not, a session key needs no digests.
    pub(super) fn has_keys_before_sessions(&self) -> bool {
        self.bindings.logs().oldest_task().is_some_and(|oldest| oldest < self.first_session_task.unwrap_or(u64::MAX))
    }

    /// See [`crate::Op::ForgetSessions`].
    pub(crate) fn forget_sessions(&mut self, idle_since: Index, keep: u64) {
        self.sessions.forget(idle_since, keep);
    }

    pub(crate) fn session_usage(&self) -> SessionUsage {
        self.sessions.usage()
    }

    /// Returns the number of sessions of each tenant.
    pub(crate) fn session_counts(&self) -> impl Iterator<Item = (&std::sync::Arc<str>, u64)> {
        self.sessions.counts()
    }

    /// Records the new task of a session key.
    pub(super) fn add_to_session(&mut self, queue: u32, key: &SessionKey, checksum: u32, task: u64) {
        self.first_session_task.get_or_insert(task);
        let now = self.clocks.lease;
        let is_import = key.is_import() && self.edition >= Edition::V7;
        let ends = if is_import { NEVER } else { now + self.key_window(queue) };
        let new = Unsettled { sequence: key.sequence, task, checksum };
        self.sessions.add(&self.tasks.queue(queue).tenant, key, new, now, ends);
    }
}
