//! The creation of a task. Schedules and batches contain it, too.

use std::sync::Arc;

use base::{Millis, ScheduleTime};

use crate::types::options::{IdempotencyMode, LastAttempt, TaskMetadata};
use crate::types::session::SessionKey;

/// A new task.
#[derive(Clone, Debug, PartialEq)]
pub struct Create<'a> {
    /// The tenant of the queue.
    pub tenant: &'a str,
    /// The name of the queue.
    pub command: &'a str,
    /// The priority, 0 to 9. Tasks with a higher priority are claimed first.
    pub priority: u8,
    /// The payload, as JSON.
    pub payload: &'a [u8],
    /// When it becomes ready.
    pub schedule: ReadyAt,
    /// The URL that receives a webhook when the task ends. May be empty.
    pub webhook: &'a str,
    /// Maximum number of attempts, 1 to `ATTEMPTS_MAX`. `None` uses the policy's.
    pub max_attempts: Option<u32>,
    /// Makes a repeated creation return the first task.
    pub key: Option<CreationKey<'a>>,
    /// Rare properties, if the task has any. They do not count when requests with the same key are compared.
    pub options: Option<Arc<TaskMetadata>>,
}

impl<'a> Create<'a> {
    /// Creates a task of priority 0 that is ready at once, without optional properties.
    pub fn new(tenant: &'a str, command: &'a str, payload: &'a [u8]) -> Create<'a> {
        Create {
            tenant,
            command,
            priority: 0,
            payload,
            schedule: ReadyAt::Now,
            webhook: "",
            max_attempts: None,
            key: None,
            options: None,
        }
    }

    /// Returns whether the task is the first of a new batch.
    pub fn starts_batch(&self) -> bool {
        self.options.as_ref().is_some_and(|options| options.starts_batch)
    }

    /// See [`TaskMetadata::is_successor`].
    pub fn is_successor(&self) -> bool {
        self.options.as_ref().is_some_and(|options| options.is_successor)
    }

    /// Returns the idempotency mode, if the key is unique only while its task is live.
    pub fn idempotency_mode(&self) -> Option<IdempotencyMode> {
        self.options.as_ref()?.idempotency_mode
    }

    /// Returns the last attempt of a task that has run in another cluster.
    pub fn last_attempt(&self) -> Option<&LastAttempt> {
        self.options.as_ref()?.last_attempt.as_deref()
    }
}

/// When a new task becomes ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadyAt {
    /// Immediately.
    Now,
    /// After this time on the lease clock.
    After(Millis),
    /// At this time on the schedule clock.
    At(ScheduleTime),
}

/// The key by which a repeated creation is recognised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreationKey<'a> {
    /// Any text. The task stores it, and the shard remembers it for the idempotency window.
    Ordinary(IdempotencyKey<'a>),
    /// A sequence of a producer session. The shard remembers it until the floor of the session has passed it.
    Session {
        /// The key.
        key: SessionKey,
        /// The checksum of the queue's name and the request, which reveals a sequence that is used twice.
        checksum: u32,
    },
}

impl<'a> CreationKey<'a> {
    /// Returns the text that the task stores, which is empty for a session key.
    pub fn stored_text(self) -> &'a str {
        match self {
            CreationKey::Ordinary(key) => key.text,
            CreationKey::Session { .. } => "",
        }
    }
}

/// An ordinary idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IdempotencyKey<'a> {
    /// The key as sent, 1 to 256 bytes.
    pub text: &'a str,
    /// `idempotency::scope_digest` of tenant, queue and key.
    pub scope: [u8; 16],
    /// `idempotency::body_digest` of the request.
    pub body: [u8; 16],
}
