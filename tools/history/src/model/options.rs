//! The rare properties of tasks: expiry, retries of their own, and keys that are bound until the task has ended.

use super::state::{Binding, Model, Queue, Stage};
use crate::record::{
    Create, Digest, IdempotencyMode, Name, OptionValues, Options, Policy, ReadyAt, Redrive, Rejection,
};

/// What the task of a bound idempotency key means for a creation.
pub(super) enum KeyMatch {
    /// It was created by the same request, or takes the place of the new one.
    Same,
    /// It was created by another request.
    Other,
    /// It has ended, and the creation does not care for ended tasks.
    Over,
    /// The new task replaces it.
    Replaced,
}

impl Model {
    pub(super) fn match_key(&self, create: &Create, binding: &Binding) -> KeyMatch {
        let plain = |create: &Create| Create { options: Options::default(), ..create.clone() };
        let stage = self.tasks.get(&binding.task).map(|item| &item.stage);
        match (create.options.values().unique, stage) {
            (None, _) if plain(create) == plain(&binding.create) => KeyMatch::Same,
            (None, _) => KeyMatch::Other,
            (Some(_), None | Some(Stage::Ended { .. })) => KeyMatch::Over,
            (Some(IdempotencyMode::First), _) | (Some(IdempotencyMode::Last), Some(Stage::Leased { .. })) => {
                KeyMatch::Same
            }
            (Some(IdempotencyMode::Last), _) => KeyMatch::Replaced,
        }
    }

    /// Makes room for a redriven task and binds its unique key. It can replace only an older task that is not leased.
    pub(super) fn bind_again(&mut self, redrive: &Redrive, queue: Queue, name: Name) -> Result<(), Rejection> {
        let task = redrive.task.key;
        let item = &self.tasks[&task];
        let create = Create {
            tenant: item.tenant,
            command: item.command,
            priority: item.priority,
            payload: redrive.payload,
            schedule: ReadyAt::Now,
            webhook: item.webhook,
            max_attempts: None,
            key: Some(name),
            session: None,
            options: item.options.clone(),
        };
        let rival = self.bound.get(&(queue, name)).map(|binding| (binding.task, self.match_key(&create, binding)));
        match rival {
            None | Some((_, KeyMatch::Over)) => self.check_room(queue)?,
            Some((first, KeyMatch::Replaced)) if first < task => {
                self.check_growth(first, redrive.payload)?;
                self.end_cancelled(first, Digest::of(b"REPLACED"));
            }
            Some((first, _)) => return Err(Rejection::KeyConflict { first: self.task(first) }),
        }
        self.bound.insert((queue, name), Binding { task, create, since: u64::MAX });
        Ok(())
    }

    /// Frees the key of a task that has ended, if it was bound until then.
    pub(super) fn free_unique(&mut self, key: u64) {
        let item = &self.tasks[&key];
        let name = item.key.filter(|_| item.options.values().unique.is_some());
        let bound = name.map(|name| ((item.tenant, item.command), name));
        if let Some(bound) = bound.filter(|bound| self.bound.get(bound).is_some_and(|binding| binding.task == key)) {
            self.bound.remove(&bound);
        }
    }

    pub(super) fn has_expired(&self, key: u64) -> bool {
        let OptionValues { expires_at, .. } = self.tasks[&key].options.values();
        expires_at.is_some_and(|time| time <= self.schedule)
    }

    /// Ends waiting tasks that have expired, at most `at_most`. Returns their number.
    pub(super) fn end_expired(&mut self, at_most: u32) -> u32 {
        let mut ended = 0;
        while let Some((time, key)) = self.expiries.first().copied().filter(|(time, _)| *time <= self.schedule) {
            let stage = self.tasks.get(&key).map(|item| &item.stage);
            let waits = !matches!(stage, None | Some(Stage::Leased { .. } | Stage::Ended { .. }));
            if waits && ended == at_most {
                break;
            }
            self.expiries.remove(&(time, key));
            if waits {
                self.end_cancelled(key, Digest::of(b"EXPIRED"));
                ended += 1;
            }
        }
        ended
    }

    /// Returns the policy of a task's queue with the changes that the task itself makes.
    pub(super) fn policy_for(&self, key: u64) -> Policy {
        let item = &self.tasks[&key];
        let own = item.options.values();
        let general = self.policy_of((item.tenant, item.command));
        Policy {
            backoff: own.backoff.unwrap_or(general.backoff),
            backoff_base: own.backoff_base.unwrap_or(general.backoff_base),
            backoff_max: own.backoff_max.unwrap_or(general.inherited_max(own.backoff_base, own.keeps_base)),
            ..general
        }
    }
}

impl Policy {
    /// Returns the maximum delay of a backoff that names none. `base`: the base that it names.
    pub(super) fn inherited_max(&self, base: Option<u64>, keeps_base: bool) -> u64 {
        if keeps_base { self.backoff_max.max(base.unwrap_or(self.backoff_base)) } else { self.backoff_max }
    }
}
