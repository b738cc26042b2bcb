//! The rare properties of tasks: expiry, retries of their own, and keys that are bound until the task has ended.

use queue::op::{Create, CreationKey, ReadyAt};
use queue::options::IdempotencyMode;
use queue::queue_policy::OwnBackoff;
use queue::{Backoff, Op, Payload, Rejection, TaskView};

use super::state::{Binding, Model, Queue, Stage};
use crate::record::Encoded;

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
    /// It runs, and the new task takes over its key.
    Followed,
}

impl<'a> Model<'a> {
    pub(super) fn match_key(&self, create: &Create<'a>, binding: &Binding) -> KeyMatch {
        let stage = self.tasks.get(&binding.task).map(|item| &item.stage);
        match (create.options.as_ref().and_then(|options| options.idempotency_mode), stage) {
            (None, _) if content(create) == binding.content => KeyMatch::Same,
            (None, _) => KeyMatch::Other,
            (Some(_), None | Some(Stage::Ended { .. })) => KeyMatch::Over,
            (Some(IdempotencyMode::UntilEnded), _) | (Some(IdempotencyMode::Replace), Some(Stage::Leased { .. })) => {
                KeyMatch::Same
            }
            (Some(IdempotencyMode::Debounce), Some(Stage::Leased { .. })) => KeyMatch::Followed,
            (Some(IdempotencyMode::Replace | IdempotencyMode::Debounce), _) => KeyMatch::Replaced,
        }
    }

    /// Makes room for a redriven task and binds its unique key. It can replace only an older task that is not leased.
    pub(super) fn bind_again(&mut self, record: &TaskView, queue: Queue<'a>, name: &'a str) -> Result<(), Rejection> {
        let task = record.id.key.0;
        let Payload::Resident(payload) = &record.payload else { panic!("a record has its payload") };
        let item = &self.tasks[&task];
        let create = Create {
            tenant: item.tenant,
            command: item.command,
            priority: item.priority,
            payload,
            schedule: ReadyAt::Now,
            webhook: item.webhook,
            max_attempts: None,
            key: None,
            options: item.options.clone().stored(),
        };
        let rival = self.bound.get(&(queue, name)).map(|binding| (binding.task, self.match_key(&create, binding)));
        match rival {
            None | Some((_, KeyMatch::Over)) => self.check_room(queue)?,
            Some((first, KeyMatch::Followed)) if first < task => self.check_room(queue)?,
            Some((first, KeyMatch::Replaced)) if first < task => {
                self.check_growth(first, payload.len())?;
                self.end_cancelled(first, "REPLACED");
            }
            Some((first, _)) => return Err(Rejection::KeyConflict { first: self.task(first) }),
        }
        self.bound.insert((queue, name), Binding { task, content: content(&create), since: u64::MAX });
        Ok(())
    }

    /// Frees the key of a task that has ended, if it was bound until then.
    pub(super) fn free_unique(&mut self, key: u64) {
        let item = &self.tasks[&key];
        let name = item.key.filter(|_| item.options.idempotency_mode.is_some());
        let bound = name.map(|name| ((item.tenant, item.command), name));
        if let Some(bound) = bound.filter(|bound| self.bound.get(bound).is_some_and(|binding| binding.task == key)) {
            self.bound.remove(&bound);
        }
    }

    pub(super) fn has_expired(&self, key: u64) -> bool {
        self.tasks[&key].options.expires_at.is_some_and(|time| time.0 <= self.schedule)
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
                self.end_cancelled(key, "EXPIRED");
                ended += 1;
            }
        }
        ended
    }

    /// Returns the backoff of a task's queue with the changes that the task itself makes.
    pub(super) fn backoff_of(&self, key: u64) -> Backoff {
        let item = &self.tasks[&key];
        inherit(item.options.retry.unwrap_or_default(), self.policy_of((item.tenant, item.command)).backoff)
    }
}

/// Completes a backoff with the fields of a more general one.
pub(super) fn inherit(own: OwnBackoff, general: Backoff) -> Backoff {
    let base = own.base.unwrap_or(general.base);
    let max = own.max.unwrap_or(if own.keeps_base { general.max.max(base) } else { general.max });
    Backoff { policy: own.policy.unwrap_or(general.policy), base, max }
}

pub(super) fn idempotency_key<'a>(create: &Create<'a>) -> Option<&'a str> {
    if let Some(CreationKey::Ordinary(key)) = create.key { Some(key.text) } else { None }
}

/// Returns what must be equal in a repeated creation. The model does not rely on the digest in its key.
pub(super) fn content(create: &Create<'_>) -> Encoded {
    Encoded::of(&Op::Create(Create { key: None, options: None, ..*create }))
}
