//! Idempotency keys. A repeated creation returns the first task while its key is bound.

use base::{LeaseTime, Millis, ScheduleTime};

use crate::state::bindings::{Binding, BoundKey, UNTIL_ENDED, first_half, owner_of};
use crate::state::key_logs::KeyScope;
use crate::state::packed::Field;
use crate::state::task::{Slot, Task};
use crate::task::store::TaskStore;
use crate::types::create::{Create, CreationKey, IdempotencyKey};
use crate::types::edition::Edition;
use crate::types::id::TaskKey;
use crate::types::idempotency::scope_digest;
use crate::types::options::IdempotencyMode;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;

/// A shard without other entries frees expired keys and sessions at multiples of this time.
const TIDY_INTERVAL: Millis = Millis(10_000);

/// The effect of an earlier task with the same idempotency key on a creation.
pub(crate) enum Duplicate {
    /// The creation continues as without a key.
    None,
    /// The creation has this result: the earlier task, or a rejection.
    Answer(Result<Outcome, Rejection>),
    /// The new task replaces this one.
    Replace(Slot),
}

/// The keys of a creation, in the order in which they decide: its [additional key](Create::additional_key), and its
/// [effective key](TaskStore::effective_key).
pub(crate) type Keys<'a> = [Option<CreationKey<'a>>; 2];

impl TaskStore {
    /// Returns the idempotency window of a queue.
    pub(super) fn key_window(&self, queue: u32) -> Millis {
        self.own_window(queue).unwrap_or(self.policy.idempotency_window)
    }

    /// Returns the binding of a queue's key, if it is valid now.
    pub(super) fn binding(&self, queue: u32, scope: &[u8; 16]) -> Option<BoundKey> {
        // Before edition 6, a shorter window of the queue also ends its earlier keys.
        let window = |key: &BoundKey| if self.edition >= Edition::V6 { key.window } else { self.own_window(queue) };
        self.bindings.get(scope).filter(|key| self.is_valid(&BoundKey { window: window(key), ..*key }))
    }

    fn is_valid(&self, key: &BoundKey) -> bool {
        self.clocks.lease < key.end(self.policy.idempotency_window)
    }

    /// Returns the key of a task while it is bound to that task.
    pub(super) fn key_of(&self, task: TaskKey, scope: &[u8; 16]) -> Option<BoundKey> {
        self.bindings.get(scope).filter(|key| key.task == task.0 && self.is_valid(key))
    }

    /// Estimates on the schedule clock when that key expires.
    pub(crate) fn key_end(&self, task: TaskKey, scope: &[u8; 16]) -> Option<ScheduleTime> {
        let end = self.key_of(task, scope)?.end(self.policy.idempotency_window);
        Some(self.clocks.schedule + (end - self.clocks.lease))
    }

    /// Returns the task of a key that is in memory, whatever its window.
    pub(crate) fn bound_task(&self, scope: &[u8; 16]) -> Option<TaskKey> {
        self.knows_key(scope).then(|| self.bindings.get(scope))?.map(|bound| TaskKey(bound.task))
    }

    /// Returns the scope in which a creation looks for an earlier task.
    pub(crate) fn scope_of_creation(&self, create: &Create<'_>) -> Option<KeyScope> {
        match create.key? {
            CreationKey::Ordinary(key) => Some(key.scope),
            CreationKey::Session { key, .. } => {
                self.has_keys_before_sessions().then(|| scope_digest(create.tenant, create.command, &key.to_string()))
            }
        }
    }

    /// Returns whether memory shows if a creation is a repeat.
    pub(crate) fn knows_key_of(&self, create: &Create<'_>) -> bool {
        !self.has_paged_keys() || self.scope_of_creation(create).is_none_or(|scope| self.knows_key(&scope))
    }

    pub(super) fn scope_of_task(&self, task: &Task) -> Option<KeyScope> {
        let queue = self.tasks.queue(task.queue);
        Some(scope_digest(&queue.tenant, &queue.command, task.text(Field::IdempotencyKey)?))
    }

    /// Returns whether an earlier creation decides the outcome of this one.
    pub(crate) fn is_repeat(&self, queue: u32, create: &Create<'_>) -> bool {
        self.keys_of(create).iter().flatten().any(|key| match key {
            CreationKey::Ordinary(key) => self.binding(queue, &key.scope).is_some(),
            CreationKey::Session { key, checksum } => {
                !matches!(self.find_in_session(queue, create, key, *checksum), Duplicate::None)
            }
        })
    }

    /// Returns whether a creation would be answered without a new task. One that replaces a task is not.
    pub(crate) fn is_answered(&self, create: &Create<'_>) -> bool {
        let queue = self.queue_id(create.tenant, create.command);
        let duplicate = queue.map(|queue| self.find_duplicate(queue, create, &self.keys_of(create)));
        matches!(duplicate, Some(Duplicate::Answer(_)))
    }

    pub(crate) fn keys_of<'a>(&self, create: &Create<'a>) -> Keys<'a> {
        [create.additional_key(), self.effective_key(create)]
    }

    /// Returns the effect of the first of its keys that has one on a creation.
    pub(crate) fn find_duplicate(&self, queue: u32, create: &Create<'_>, keys: &Keys<'_>) -> Duplicate {
        let mut effects = keys.iter().flatten().map(|key| match key {
            CreationKey::Ordinary(key) => self.find_bound(queue, key, create.idempotency_mode()),
            CreationKey::Session { key, checksum } => self.find_in_session(queue, create, key, *checksum),
        });
        effects.find(|effect| !matches!(effect, Duplicate::None)).unwrap_or(Duplicate::None)
    }

    /// Remembers a new task under its keys.
    pub(crate) fn remember(&mut self, queue: u32, keys: &Keys<'_>, task: u64, mode: Option<IdempotencyMode>) {
        for key in keys.iter().flatten() {
            match key {
                CreationKey::Ordinary(key) => self.bind(queue, key, task, mode),
                CreationKey::Session { key, checksum } => self.add_to_session(queue, key, *checksum, task),
            }
        }
    }

    /// Removes expired keys and sessions.
    pub(super) fn tidy_keys(&mut self) {
        let freed = self.bindings.tidy(self.clocks.lease, self.policy.idempotency_window);
        self.count_key_changes(freed.len());
        self.saves.freed_keys.extend(freed);
        self.sessions.tidy(self.clocks.lease);
    }

    /// Returns when expired keys or sessions need an entry. Without it, a node that refuses new tasks for lack of
    /// memory would never free them.
    pub(super) fn next_key_tidying(&self) -> Option<LeaseTime> {
        let ends = [self.bindings.logs().next_end(self.policy.idempotency_window), self.sessions.next_end()];
        ends.into_iter().flatten().min()?.0.checked_next_multiple_of(TIDY_INTERVAL.0).map(LeaseTime)
    }

    /// Binds a key of a queue to a new task.
    fn bind(&mut self, queue: u32, key: &IdempotencyKey<'_>, task: u64, mode: Option<IdempotencyMode>) {
        let since = if mode.is_some() { UNTIL_ENDED } else { self.clocks.lease };
        let scope = key.scope;
        let owner = owner_of(&self.tasks.queue(queue).tenant).filter(|_| self.edition >= Edition::V7);
        let binding = Binding { task, body: key.body, since, owner };
        let window = self.own_window(queue);
        self.saves.freed_keys.extend(self.bindings.bind(scope, binding, window));
        self.saves.keys.push((scope, binding, window));
        self.count_key_changes(1);
    }

    fn count_key_changes(&mut self, keys: usize) {
        if self.has_many_keys() {
            self.saves.count_keys(keys);
        }
    }

    /// Returns the effect of an ordinary key on a creation.
    pub(super) fn find_bound(&self, queue: u32, key: &IdempotencyKey<'_>, mode: Option<IdempotencyMode>) -> Duplicate {
        let Some(BoundKey { task, body, since, .. }) = self.binding(queue, &key.scope) else { return Duplicate::None };
        let first = self.id(task);
        match (mode, self.tasks.find(task)) {
            (None, _) if body != first_half(&key.body) => Duplicate::Answer(Err(Rejection::KeyConflict { first })),
            // Admission fetches no task, but a key without a window shows that its task is live.
            (Some(IdempotencyMode::UntilEnded), None) if since == UNTIL_ENDED => {
                Duplicate::Answer(Ok(Outcome::Replayed(first)))
            }
            (Some(_), None) => Duplicate::None,
            (Some(IdempotencyMode::Replace | IdempotencyMode::Debounce), Some(slot))
                if self.tasks.get(slot).lease().is_none() =>
            {
                Duplicate::Replace(slot)
            }
            (Some(IdempotencyMode::Debounce), Some(_)) => Duplicate::None,
            _ => Duplicate::Answer(Ok(Outcome::Replayed(first))),
        }
    }

    /// Returns the effect of its unique key on the redrive of `task`. It replaces or follows only an older task.
    pub(crate) fn find_rival(
        &self,
        queue: u32,
        key: &IdempotencyKey<'_>,
        mode: Option<IdempotencyMode>,
        task: u64,
    ) -> Duplicate {
        let holder = self.binding(queue, &key.scope).map(|bound| bound.task);
        let newer = holder.filter(|holder| *holder > task && self.tasks.find(*holder).is_some());
        let first = match (self.find_bound(queue, key, mode), newer) {
            (Duplicate::Answer(Ok(Outcome::Replayed(first))), _) => first,
            (Duplicate::Replace(_) | Duplicate::None, Some(newer)) => self.id(newer),
            (other, _) => return other,
        };
        Duplicate::Answer(Err(Rejection::KeyConflict { first }))
    }

    /// Binds its unique key to a task that is redriven.
    pub(crate) fn bind_again(&mut self, queue: u32, key: &IdempotencyKey<'_>, task: u64) {
        self.bind(queue, key, task, Some(IdempotencyMode::UntilEnded));
        self.saves.rebound_keys.insert(task);
    }

    /// Frees the idempotency key of a task that leaves memory, if it is bound until then.
    pub(crate) fn release_key(&mut self, task: &Task) {
        if task.has(Field::IdempotencyMode) {
            let scope = self.scope_of_task(task).filter(|scope| self.bindings.lasts_for(scope, task.key));
            self.free_key(task.key, scope);
        }
    }

    /// Frees the idempotency key of a deleted task.
    pub(crate) fn free_key(&mut self, task: u64, scope: Option<[u8; 16]>) {
        if scope.is_some_and(|scope| self.bindings.unbind(&scope, task)) {
            self.saves.freed_keys.push(task);
            self.saves.rebound_keys.remove(&task);
            self.count_key_changes(1);
        }
    }
}
