//! The results of the passes: a summary of what they have checked, or the reason why they stop.

use std::collections::BTreeMap;

use queue::TaskId;

/// What was checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Number of operations.
    pub operations: usize,
    /// Number of answered operations.
    pub answered: usize,
    /// Operations with unknown outcome that took effect.
    pub happened: usize,
    /// Operations with unknown outcome that did not take effect.
    pub vanished: usize,
    /// Operations in the logs.
    pub logged: usize,
    /// Log entries.
    pub entries: usize,
    /// How often the logs show each rare event. docs/internals/simulation.md lists the names.
    pub reached: BTreeMap<&'static str, usize>,
}

/// A violation.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    /// Id of the violated property.
    pub(crate) id: &'static str,
    pub(crate) what: String,
    /// Indexes of the rows that show it.
    pub(crate) rows: Vec<usize>,
    pub(crate) task: Option<TaskId>,
    /// Shard and index of the entry that shows it.
    pub(crate) at: Option<(u16, u64)>,
}

impl Finding {
    pub(crate) fn new(id: &'static str, what: impl Into<String>) -> Finding {
        Finding { id, what: what.into(), rows: Vec::new(), task: None, at: None }
    }

    /// Adds an operation that shows the violation.
    pub(crate) fn by(mut self, row: usize) -> Finding {
        self.rows.push(row);
        self
    }

    pub(crate) fn of(mut self, task: TaskId) -> Finding {
        self.task = Some(task);
        self
    }

    pub(crate) fn at(mut self, shard: u16, index: u64) -> Finding {
        self.at = Some((shard, index));
        self
    }
}

/// Why a check ends early.
#[derive(Debug)]
pub(crate) enum Stop {
    Found(Finding),
    Inconclusive(String),
}

impl From<Finding> for Stop {
    fn from(finding: Finding) -> Stop {
        Stop::Found(finding)
    }
}
