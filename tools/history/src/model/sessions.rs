//! Producer sessions: the floor of each, and the tasks from it on.

use super::state::{Model, Session};
use crate::record::{Answer, Create, Options, Rejection};

/// Maximum number of sessions that an operation removes.
const FORGOTTEN_MAX: usize = 4_096;

impl Model {
    /// Returns the answer to a creation that its session decides: a repeat, or a settled sequence.
    pub(super) fn answer_of_session(&self, create: &Create) -> Option<Result<Answer, Rejection>> {
        let key = create.session?;
        let session = self.sessions.get(&(create.tenant, key.session)).filter(|session| self.lease < session.ends)?;
        if key.sequence < session.floor {
            return Some(Err(Rejection::SequenceSettled));
        }
        let (task, request) = session.tasks.get(&key.sequence)?;
        let first = self.task(*task);
        let plain = |create: &Create| Create { session: None, options: Options::default(), ..create.clone() };
        Some(if plain(create) == plain(request) {
            Ok(Answer::Replayed(first))
        } else {
            Err(Rejection::KeyConflict { first })
        })
    }

    /// Adds a new task to its session, if it has one.
    pub(super) fn add_to_session(&mut self, create: &Create, task: u64) {
        let Some(key) = create.session else { return };
        let session = self.sessions.entry((create.tenant, key.session)).or_default();
        if session.ends <= self.lease {
            *session = Session { id: key.id, first: task, ..Session::default() };
        }
        session.used = self.index;
        session.ends = session.ends.max(self.lease.saturating_add(self.policy.idempotency_window));
        session.floor = session.floor.max(key.floor);
        session.tasks.insert(key.sequence, (task, create.clone()));
        session.tasks = session.tasks.split_off(&session.floor);
    }

    pub(super) fn forget_sessions(&mut self, idle_since: u64, keep: u64) -> Answer {
        let current = self.sessions.iter().filter(|(_, session)| self.lease < session.ends);
        let mut by_use: Vec<_> = current.map(|(name, session)| (session.used, session.first, *name)).collect();
        by_use.sort_unstable();
        by_use.truncate(by_use.len().saturating_sub(keep as usize).min(FORGOTTEN_MAX));
        for (.., name) in by_use.into_iter().filter(|(used, ..)| *used <= idle_since) {
            self.sessions.remove(&name);
        }
        Answer::Done
    }
}
