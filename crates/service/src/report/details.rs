//! Decides how much of the type and the stack trace of an error enters the log. No report is refused because of them.

use std::borrow::Cow;

use queue::failure::{ErrorDetails, Failure, STACK_BYTES_MAX, TYPE_BYTES_MAX, cut_middle};
use queue::history::REASON_BYTES_MAX;

use crate::shards::Shards;
use crate::warnings::Warnings;

/// The details of an error, within their limits.
#[derive(Clone, Default)]
pub struct KeptDetails<'a> {
    /// The class of the exception. May be empty.
    pub kind: &'a str,
    /// The stack trace. May be empty.
    pub stack: Cow<'a, str>,
}

impl<'a> KeptDetails<'a> {
    /// Returns the details of a failure.
    pub(super) fn of_failure(sent: ErrorDetails<'a>, warnings: &Warnings) -> KeptDetails<'a> {
        if sent.kind.len() > TYPE_BYTES_MAX {
            warnings.add("errorType", format!("the task keeps the first {TYPE_BYTES_MAX} bytes of errorType"));
        }
        let kind = &sent.kind[..sent.kind.floor_char_boundary(TYPE_BYTES_MAX)];
        KeptDetails { kind, stack: cut_middle(sent.stack, STACK_BYTES_MAX) }
    }

    /// Returns the details of a failure after which the task may stay in memory. While a member lacks room, the stack
    /// is reduced to the line that says how many bytes are missing.
    pub(super) fn of_retry(shards: &Shards, sent: ErrorDetails<'a>, warnings: &Warnings) -> KeptDetails<'a> {
        let kept = KeptDetails::of_failure(sent, warnings);
        if !kept.stack.is_empty()
            && let Some(shortage) = shortage(shards)
        {
            warnings.add("errorStack", format!("the task does not keep errorStack, because {shortage}"));
            return KeptDetails { stack: cut_middle(sent.stack, 0), ..kept };
        }
        kept
    }

    /// Returns no details: a completed task has none.
    pub(super) fn of_completion(sent: ErrorDetails<'_>, warnings: &Warnings) -> KeptDetails<'a> {
        for field in fields(sent) {
            warnings.add(field, format!("{field} has no effect unless the status is FAILED"));
        }
        KeptDetails::default()
    }

    /// Returns the failure with this `message` and these details.
    pub(super) fn failure<'f>(&'f self, message: &'f str) -> Failure<'f> {
        let details = ErrorDetails { kind: self.kind, stack: &self.stack };
        // A long message can be a trace that names its exception last. Only a report with details keeps that end in the
        // history.
        let needs_both_ends = message.len() > REASON_BYTES_MAX;
        Failure { message, details: (needs_both_ends || !details.is_empty()).then_some(details) }
    }
}

/// Returns the message of a failure after which the task may stay in memory. It is short while a member lacks room.
pub(super) fn message_of_retry<'a>(shards: &Shards, sent: &'a str, warnings: &Warnings) -> Cow<'a, str> {
    match (sent.len() > REASON_BYTES_MAX).then(|| shortage(shards)).flatten() {
        Some(shortage) => {
            warnings.add("reason", format!("the task keeps {REASON_BYTES_MAX} bytes of the error, because {shortage}"));
            cut_middle(sent, REASON_BYTES_MAX)
        }
        None => sent.into(),
    }
}

/// Says which member lacks memory or disk space, if one does.
fn shortage(shards: &Shards) -> Option<String> {
    let of_memory = shards.node().lacks_memory().map(|member| format!("{member} lacks memory"));
    of_memory.or_else(|| shards.node().lacks_room().map(|member| format!("{member} lacks disk space")))
}

/// Returns the names of the fields that the worker has sent.
fn fields(sent: ErrorDetails<'_>) -> impl Iterator<Item = &'static str> {
    let fields = [("errorType", sent.kind), ("errorStack", sent.stack)];
    fields.into_iter().filter(|(_, text)| !text.is_empty()).map(|(field, _)| field)
}
