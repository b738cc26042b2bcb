//! The properties that a seed can violate.

use std::fmt;

use anyhow::{Result, anyhow};

/// The context of an error names its property. An error without one violates [`Property::Responses`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Property {
    Evaluation,
    Results,
    Children,
    Limits,
    Cancellation,
    Uniqueness,
    Order,
    Redrive,
    Edits,
    Waiting,
    Progress,
    Responses,
}

impl Property {
    pub(super) fn check(self, holds: bool, detail: impl FnOnce() -> String) -> Result<()> {
        if holds { Ok(()) } else { Err(self.violated(detail())) }
    }

    pub(super) fn violated(self, detail: String) -> anyhow::Error {
        anyhow!(detail).context(self)
    }
}

impl fmt::Display for Property {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Property::Evaluation => "a workflow ends as its sequential evaluation does",
            Property::Results => "a result lasts until its readers have ended",
            Property::Children => "a later attempt adds only the children that are new",
            Property::Limits => "a limit neither refuses a batch nor misses it",
            Property::Cancellation => "no task of a cancelled batch returns to its queue",
            Property::Uniqueness => "a unique key has one live task",
            Property::Order => "the tasks of an ordering key run in the order of their creation",
            Property::Redrive => "only a documented obstacle stops a redrive",
            Property::Edits => "an attempt has the last payload, and only the state that was saved for it",
            Property::Waiting => "a list finds each waiting task",
            Property::Progress => "batches follow their tasks, and all work ends",
            Property::Responses => "each request gets a documented response",
        })
    }
}
