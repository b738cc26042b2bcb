//! Records what the servers have answered, and checks its consequences. Performs no I/O.
//!
//! Every test records the acknowledged and the delivered tasks, as runs of ids, so that millions of them take little
//! memory. A test can also record its claims, for [`order`], or each task's [`attempts`].

pub(crate) mod attempts;
pub(crate) mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use anyhow::{Context, Result, ensure};

/// A task's id as a number, or its [`order::Place`].
pub(crate) type Id = u128;

/// The responses of the servers, and the requests with an unknown outcome.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    /// The acknowledged tasks, without the cancelled ones.
    pub(crate) expected: Ids,
    /// The tasks that workers have received, once for each grant.
    pub(crate) delivered: Ids,
    pub(crate) cancelled: u64,
    /// The most tasks that requests without a response can have created, and the most that they can have claimed.
    pub(crate) doubtful_tasks: u64,
    pub(crate) doubtful_grants: u64,
    /// The requests that were refused at least in part, and the last reason.
    pub(crate) refused: u64,
    pub(crate) refusal: Option<String>,
    /// Responses that break the protocol.
    pub(crate) wrong: Vec<String>,
    claims: Vec<Claim>,
    /// The numbered tasks that are known to exist, and the numbers whose creation has an unknown outcome.
    pub(crate) tasks: BTreeMap<Id, Task>,
    pub(crate) maybe_created: BTreeSet<Number>,
}

/// The client's own number of a task. The queue and the payload are derived from it, so that every reader can check
/// them.
pub(crate) type Number = u64;

/// What the responses say about one task.
#[derive(Clone, Debug, Default)]
pub(crate) struct Task {
    /// The numbers with which responses have shown it.
    numbers: BTreeSet<Number>,
    granted: Vec<u32>,
    /// The attempts whose result the server has acknowledged.
    pub(crate) completed: Vec<u32>,
    /// The attempts whose result a worker has sent.
    pub(crate) reported: Vec<u32>,
}

/// A claim that has returned tasks.
#[derive(Clone)]
pub(crate) struct Claim {
    /// The index of its entry.
    pub(crate) index: u64,
    pub(crate) places: Ids,
    /// Whether it was sent after a claim had found no task.
    pub(crate) follows_empty: bool,
}

impl Ledger {
    /// Checks that no response was wrong, and that each creation has returned a new task.
    pub(crate) fn check_responses(&self) -> Result<()> {
        ensure!(self.wrong.is_empty(), "{}", self.wrong.join("; "));
        let repeated = self.expected.sorted().1.map(text);
        ensure!(repeated.is_none(), "two creations returned the task {repeated:?}");
        Ok(())
    }

    /// Checks that requests with an unknown outcome explain the delivered tasks without an acknowledgement.
    pub(crate) fn check_unacknowledged(&self) -> Result<()> {
        let (found, most) = (self.unacknowledged(), self.doubtful_tasks);
        ensure!(found <= most, "{found} delivered tasks were never acknowledged; expected at most {most}");
        Ok(())
    }

    pub(crate) fn unacknowledged(&self) -> u64 {
        self.delivered.without(&self.expected).count() as u64
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (created, grants) = (self.expected.count() + self.cancelled, self.delivered.count());
        write!(f, "{created} tasks created, {grants} grants, {} refusals", self.refused)?;
        self.refusal.iter().try_for_each(|last| write!(f, ", the last one: {last}"))
    }
}

/// A list of ids, as runs of consecutive ones. No run is empty.
#[derive(Clone, Default)]
pub(crate) struct Ids {
    runs: Vec<Range<Id>>,
    count: u64,
}

impl Ids {
    pub(crate) fn push(&mut self, id: Id) {
        self.push_run(id..id + 1);
    }

    pub(crate) fn append(&mut self, other: &Ids) {
        other.runs.iter().for_each(|run| self.push_run(run.clone()));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Id> {
        self.runs.iter().cloned().flatten()
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the ids that `other` lacks, each once.
    pub(crate) fn without(&self, other: &Ids) -> impl Iterator<Item = Id> + use<> {
        let (others, mut missing) = (other.sorted().0.runs, Vec::new());
        for mut run in self.sorted().0.runs {
            let later = &others[others.partition_point(|other| other.end <= run.start)..];
            for other in later.iter().take_while(|other| other.start < run.end) {
                missing.push(run.start..other.start);
                run.start = other.end;
            }
            missing.push(run);
        }
        missing.into_iter().flatten()
    }

    /// Returns each id once, in ascending order, and the first id that the list has twice.
    fn sorted(&self) -> (Ids, Option<Id>) {
        let (mut runs, mut sorted, mut repeated) = (self.runs.clone(), Ids::default(), None);
        runs.sort_by_key(|run| run.start);
        for run in runs {
            let end = sorted.runs.last().map_or(0, |last| last.end);
            repeated = repeated.or((run.start < end).then_some(run.start));
            sorted.push_run(run.start.max(end)..run.end.max(end));
        }
        (sorted, repeated)
    }

    fn push_run(&mut self, run: Range<Id>) {
        self.count += (run.end - run.start) as u64;
        match self.runs.last_mut() {
            Some(last) if last.end == run.start => last.end = run.end,
            _ => self.runs.push(run),
        }
    }
}

/// Parses an id.
pub(crate) fn id(text: &str) -> Result<Id> {
    Id::from_str_radix(&text.replace('-', ""), 16).with_context(|| format!("{text} is not the id of a task"))
}

/// Formats an id as the API does.
pub(crate) fn text(id: Id) -> String {
    let digits = format!("{id:032x}");
    format!("{}-{}-{}-{}-{}", &digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_read_as_it_is_written() {
        let written = "7b06e441-4628-8000-8000-000000030000";
        assert_eq!(id(written).ok().map(text).as_deref(), Some(written));
        assert_eq!(id("no id").ok(), None);
    }
}
