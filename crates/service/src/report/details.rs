//! Decides how much of an error enters the log. No report is refused because of its error.

use std::borrow::Cow;

use queue::admission::{Demand, RESERVED_ERROR_BYTES, RESERVED_RESULT_BYTES};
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
    /// Returns the message and the details of a failure. `demand` gives the demand of a size. Without room for it, they
    /// shrink to what the task has reserved.
    pub(super) fn of_failure(
        shards: &Shards,
        tenant: &str,
        (field, message): (&'static str, &'a str),
        sent: ErrorDetails<'a>,
        demand: fn(usize) -> Demand,
        warnings: &Warnings,
    ) -> (Cow<'a, str>, KeptDetails<'a>) {
        if sent.kind.len() > TYPE_BYTES_MAX {
            warnings.add("errorType", format!("the task keeps the first {TYPE_BYTES_MAX} bytes of errorType"));
        }
        let kind = &sent.kind[..sent.kind.floor_char_boundary(TYPE_BYTES_MAX)];
        let stack = cut_middle(sent.stack, STACK_BYTES_MAX);
        let (admission, demand) = (shards.admission(), demand(message.len() + stack.len()));
        let Some(refusal) = admission.scarcity().and_then(|scarcity| admission.take(&scarcity, tenant, demand)) else {
            return (message.into(), KeptDetails { kind, stack });
        };
        let cause = admission.cause(refusal.shortage);
        if message.len() > RESERVED_ERROR_BYTES {
            warnings.add(field, format!("the task may keep only a part of the error, because {cause}"));
        }
        if !stack.is_empty() {
            warnings.add("errorStack", format!("the task does not keep errorStack, because {cause}"));
        }
        (cut_middle(message, RESERVED_RESULT_BYTES), KeptDetails { kind, stack: cut_middle(sent.stack, 0) })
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

/// Returns the names of the fields that the worker has sent.
fn fields(sent: ErrorDetails<'_>) -> impl Iterator<Item = &'static str> {
    let fields = [("errorType", sent.kind), ("errorStack", sent.stack)];
    fields.into_iter().filter(|(_, text)| !text.is_empty()).map(|(field, _)| field)
}
