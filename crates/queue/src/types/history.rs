//! The history of a task: one entry for each transition.

use base::{Index, Millis, ScheduleTime, Term};

use crate::types::failure::ErrorDetails;
use crate::types::task_state::State;

/// Maximum value of a policy's limit of history entries.
pub const ENTRIES_MAX: u32 = 10_000;

/// Size limit of a reason in an entry, in bytes. The task itself keeps its whole last error.
pub const REASON_BYTES_MAX: usize = 256;

/// Number of terms whose first entry is remembered. The terms of older entries are unknown.
pub(crate) const TERMS_MAX: usize = 1_000;

/// The kind of a history entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HistoryKind {
    /// The task was created.
    Created,
    /// The start time of a delayed task was reached.
    Ready,
    /// A worker claimed the task.
    Claimed,
    /// The worker extended its lease.
    Extended,
    /// The worker released the task. The attempt does not count.
    Released,
    /// An attempt failed. The task is retried.
    Retry,
    /// The lease expired. The task is retried.
    Expired,
    /// The task completed.
    Completed,
    /// The worker failed the task without a retry.
    Failed,
    /// The last attempt failed. The task is a dead letter.
    Dead,
    /// The worker was asked to stop.
    CancelRequested,
    /// The task was cancelled.
    Cancelled,
    /// The task was redriven.
    Redriven,
    /// The delayed or ready task was edited.
    Edited,
    /// The task was deleted. Only events contain this kind, because the history is deleted with the task.
    Deleted,
    /// A result was refused because the sender no longer held the lease.
    ResultRefused,
    /// Entries were dropped here.
    Truncated,
    /// The receiver of the webhook accepted the callback.
    WebhookDelivered,
    /// All tries to deliver the callback failed.
    WebhookFailed,
}

impl HistoryKind {
    /// All kinds in the order of the variants, with their names in the API.
    pub const NAMES: [(HistoryKind, &'static str); 19] = [
        (HistoryKind::Created, "created"),
        (HistoryKind::Ready, "ready"),
        (HistoryKind::Claimed, "claimed"),
        (HistoryKind::Extended, "extended"),
        (HistoryKind::Released, "released"),
        (HistoryKind::Retry, "retry"),
        (HistoryKind::Expired, "expired"),
        (HistoryKind::Completed, "completed"),
        (HistoryKind::Failed, "failed"),
        (HistoryKind::Dead, "dead"),
        (HistoryKind::CancelRequested, "cancel_requested"),
        (HistoryKind::Cancelled, "cancelled"),
        (HistoryKind::Redriven, "redriven"),
        (HistoryKind::Edited, "edited"),
        (HistoryKind::Deleted, "deleted"),
        (HistoryKind::ResultRefused, "result_refused"),
        (HistoryKind::Truncated, "truncated"),
        (HistoryKind::WebhookDelivered, "webhook_delivered"),
        (HistoryKind::WebhookFailed, "webhook_failed"),
    ];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

/// The originator of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Actor {
    /// A producer.
    Producer,
    /// A worker.
    Worker,
    /// An administrator of the tenant, or a bulk operation.
    Admin,
    /// The server, at a due time.
    System,
}

impl Actor {
    /// All actors in the order of the variants, with their names in the API.
    pub const NAMES: [(Actor, &'static str); 4] =
        [(Actor::Producer, "producer"), (Actor::Worker, "worker"), (Actor::Admin, "admin"), (Actor::System, "system")];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

/// An entry in the history of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The kind.
    pub what: HistoryKind,
    /// The index of the log entry. For consecutive heartbeats, that of the last one. Unknown for
    /// [`HistoryKind::Truncated`].
    pub index: Index,
    /// The time on the schedule clock. For consecutive heartbeats, that of the last one.
    pub at: ScheduleTime,
    /// The actor.
    pub actor: Actor,
    /// The name of the worker that the operation names or that held the task. Otherwise empty.
    pub worker: &'a str,
    /// The process of an attempt that this entry ends without completing it. May be empty.
    pub instance: &'a str,
    /// The task's state before.
    pub from: Option<State>,
    /// The task's state after.
    pub to: Option<State>,
    /// The number of the attempt.
    pub attempt: u32,
    /// The reason. May be empty.
    pub reason: &'a str,
    /// The type and the stack trace of a failed attempt. May be empty.
    pub details: ErrorDetails<'a>,
    /// Time until the task is ready.
    pub delay: Option<Millis>,
    /// Time until the lease expires.
    pub lease: Option<Millis>,
    /// The number of consecutive heartbeats or of dropped entries. Otherwise 1.
    pub count: u64,
}

impl<'a> Entry<'a> {
    /// Creates an entry without optional fields.
    pub(crate) fn new(what: HistoryKind, index: Index, at: ScheduleTime, actor: Actor) -> Entry<'a> {
        Entry {
            what,
            index,
            at,
            actor,
            worker: "",
            instance: "",
            from: None,
            to: None,
            attempt: 0,
            reason: "",
            details: ErrorDetails::default(),
            delay: None,
            lease: None,
            count: 1,
        }
    }
}

/// Numbers the entries: each gets the index of its log entry and its rank among the task's entries there. The numbers
/// stay the same while the history grows. A truncation mark is ordered after the entry before it.
pub fn numbered<'a>(entries: Vec<Entry<'a>>) -> impl Iterator<Item = ((Index, u32), Entry<'a>)> {
    let mut last: Option<(Index, u32)> = None;
    entries.into_iter().map(move |entry| {
        let index = match (entry.what, last) {
            (HistoryKind::Truncated, Some((before, _))) => before,
            _ => entry.index,
        };
        let place = last.filter(|(before, _)| *before == index).map_or(0, |(_, place)| place + 1);
        last = Some((index, place));
        ((index, place), entry)
    })
}

/// The first entries of terms, as far as remembered. History entries contain only the index of their log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms(pub(crate) Vec<(Index, Term)>);

impl Terms {
    /// Records that an entry of this term was applied.
    pub(crate) fn note(&mut self, index: Index, term: Term) {
        if self.0.last().is_none_or(|(_, last)| *last != term) {
            if self.0.len() == TERMS_MAX {
                self.0.remove(0);
            }
            self.0.push((index, term));
        }
    }

    /// Returns the term of a log entry, or 0 if it is unknown.
    pub fn of(&self, index: Index) -> Term {
        let known = self.0.iter().rev().find(|(first, _)| *first <= index);
        known.map_or(Term(0), |(_, term)| *term)
    }
}
