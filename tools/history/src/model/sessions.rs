//! Producer sessions: the floor of each, and the tasks from it on.

use queue::op::{Create, CreationKey};
use queue::{Op, Outcome, Rejection};

use super::state::{Model, Session};
use crate::record::Encoded;

/// Maximum number of sessions that an operation removes.
const FORGOTTEN_MAX: usize = 4_096;

impl<'a> Model<'a> {
    /// Returns the answer to a creation that its session decides: a repeat, or a settled sequence.
    pub(super) fn answer_of_session(&self, create: &Create<'a>) -> Option<Result<Outcome, Rejection>> {
        let CreationKey::Session { key, .. } = create.additional_key().or(create.key)? else { return None };
        let session = self.sessions.get(&(create.tenant, key.session)).filter(|session| self.lease < session.ends)?;
        if key.sequence < session.floor {
            return Some(Err(Rejection::SequenceSettled));
        }
        let (task, request) = session.tasks.get(&key.sequence)?;
        let first = self.task(*task);
        Some(if request_of(create) == *request {
            Ok(Outcome::Replayed(first))
        } else {
            Err(Rejection::KeyConflict { first })
        })
    }

    /// Adds a new task to its session, if it has one.
    pub(super) fn add_to_session(&mut self, create: &Create<'a>, task: u64) {
        let Some(CreationKey::Session { key, .. }) = create.additional_key().or(create.key) else { return };
        let session = self.sessions.entry((create.tenant, key.session)).or_default();
        if session.ends <= self.lease {
            *session = Session { first: task, ..Session::default() };
        }
        session.used = self.index;
        session.ends = session.ends.max(self.lease.saturating_add(self.policy.idempotency_window.0));
        session.floor = session.floor.max(key.floor);
        session.tasks.insert(key.sequence, (task, request_of(create)));
        session.tasks = session.tasks.split_off(&session.floor);
    }

    pub(super) fn forget_sessions(&mut self, idle_since: u64, keep: u64) -> Outcome {
        let current = self.sessions.iter().filter(|(_, session)| self.lease < session.ends);
        let mut by_use: Vec<_> = current.map(|(name, session)| (session.used, session.first, *name)).collect();
        by_use.sort_unstable();
        by_use.truncate(by_use.len().saturating_sub(keep as usize).min(FORGOTTEN_MAX));
        for (.., name) in by_use.into_iter().filter(|(used, ..)| *used <= idle_since) {
            self.sessions.remove(&name);
        }
        Outcome::Done
    }
}

/// Returns what must be equal in a repeated creation of a session. That includes a unique key.
fn request_of(create: &Create<'_>) -> Encoded {
    Encoded::of(&Op::Create(Create { key: create.additional_key().and(create.key), options: None, ..*create }))
}
