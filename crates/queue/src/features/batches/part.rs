//! A part of a batch: a task, a callback task or a child batch.

use std::sync::Arc;

use base::{ScheduleTime, ShardId};

use crate::features::batches::counters::{Basis, Horizon, Revision, Revocations, Run};
use crate::features::batches::duplicates::fingerprint::Recognised;
use crate::format::create::plain_creation;
use crate::types::batches::{BatchId, Counts, IfFailed, PartRun, RoomLimit, Standing, When};
use crate::types::id::TaskId;
use crate::types::options::StoredResult;
use crate::types::task_state::State;

/// The key and the digest of a request that has added parts.
pub(super) type Request = ([u8; 16], [u8; 16]);

/// A task of a batch, a callback task or a child batch.
pub(super) struct Part {
    pub(super) name: Arc<str>,
    /// The numbers of the tasks on which it depends, ascending.
    pub(super) depends_on: Box<[(u32, IfFailed)]>,
    /// Set for `dependsOnAll`. The task waits for the whole batch, except other such tasks and their dependents, which
    /// would form a cycle.
    pub(super) after_all: Option<IfFailed>,
    /// The task has `after_all`, or depends on such a task, also indirectly. Set when the part enters its batch.
    pub(super) follows_all: bool,
    /// It is a callback task, which does not count.
    pub(super) when: Option<When>,
    /// The shard of its queue.
    pub(super) shard: ShardId,
    pub(super) stage: Stage,
    pub(super) origin: Option<Box<Origin>>,
    pub(super) tracking: Tracking,
}

/// What the batch knows of a part's origin and runs. Under [old rules](super::old), these fields keep their defaults.
#[derive(Default, PartialEq)]
pub(super) struct Tracking {
    /// Its queue. Set when it first stops waiting.
    pub(super) command: Arc<str>,
    /// The task that has added it, with its [generation](Tracking::generation) as the run.
    pub(super) parent: Option<PartRun>,
    pub(super) recognised: Option<Box<Recognised>>,
    pub(super) standing: Standing,
    pub(super) run: Run,
    pub(super) revision: Revision,
    pub(super) revocations: Revocations,
    pub(super) basis: Basis,
    pub(super) horizon: Horizon,
    /// Its creation, if it no longer waits but may have to run again.
    pub(super) definition: Option<Arc<[u8]>>,
    /// When the batch has learned that it is in its queue, and that it has ended. 0 before that.
    pub(super) started_at: ScheduleTime,
    pub(super) ended_at: ScheduleTime,
}

impl Tracking {
    /// See [`Run::generation`].
    pub(super) fn generation(&self) -> u32 {
        self.run.generation(self.revision)
    }
}

/// The request that has added a part. Only the first part of each request has it.
pub(super) struct Origin {
    pub(super) request: Request,
    /// The child batch for which the part stands.
    pub(super) child: Option<BatchId>,
}

pub(super) enum Stage {
    /// Contains the creation of the task, encoded by `codec::encode`.
    Waiting(Arc<[u8]>),
    /// The shard of its queue has not reported it yet.
    Started,
    /// The shard of its queue keeps its creation, which has this size, until there is capacity.
    Held(RoomLimit, u32),
    /// In its queue, or leased.
    Live(TaskId),
    /// A child batch that has not ended.
    ChildRuns,
    Ended {
        task: Option<TaskId>,
        state: State,
        result: Option<HeldResult>,
    },
}

/// A result that a batch holds for other tasks, or the error of a task that has not completed.
pub(super) enum HeldResult {
    /// In memory, under the rules of version 0.3.
    Inline(Arc<[u8]>),
    Stored(StoredResult),
}

impl Part {
    /// Returns a part without a name that depends on nothing.
    pub(super) fn new(shard: ShardId, stage: Stage) -> Part {
        Part {
            name: Arc::default(),
            depends_on: Box::default(),
            after_all: None,
            follows_all: false,
            when: None,
            shard,
            stage,
            origin: None,
            tracking: Tracking::default(),
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_))
    }

    /// Returns the state in which the part has ended.
    pub(super) fn ending(&self) -> Option<State> {
        if let Stage::Ended { state, .. } = self.stage { Some(state) } else { None }
    }

    pub(super) fn has_completed(&self) -> bool {
        self.ending() == Some(State::Completed)
    }

    pub(super) fn task(&self) -> Option<TaskId> {
        match &self.stage {
            Stage::Waiting(_) | Stage::Started | Stage::Held(..) | Stage::ChildRuns => None,
            Stage::Live(task) => Some(*task),
            Stage::Ended { task, .. } => *task,
        }
    }

    pub(super) fn child(&self) -> Option<BatchId> {
        self.origin.as_ref()?.child
    }

    pub(super) fn stored_result(&self) -> Option<StoredResult> {
        if let Stage::Ended { result: Some(HeldResult::Stored(stored)), .. } = self.stage { Some(stored) } else { None }
    }

    pub(super) fn is_skipped(&self) -> bool {
        self.tracking.standing == Standing::Skipped
    }

    /// Whether the batch counts it in no state. A part that is left out counts as active until it has stopped.
    pub(super) fn is_uncounted(&self) -> bool {
        self.tracking.standing.is_left_out() && self.ending().is_some()
    }

    /// Returns its creation, if the batch has it.
    pub(super) fn definition(&self) -> Option<&Arc<[u8]>> {
        if let Stage::Waiting(task) = &self.stage { Some(task) } else { self.tracking.definition.as_ref() }
    }

    /// Returns its queue. Empty for a child batch, and for a task that has started under version 0.4.
    pub(super) fn command(&self) -> &str {
        let creation = self.definition().and_then(|task| plain_creation(task).ok());
        creation.map_or(&self.tracking.command, |creation| creation.command)
    }

    /// Returns its queue and the limit, if it waits for capacity.
    pub(super) fn hold(&self) -> Option<(Arc<str>, RoomLimit)> {
        if let Stage::Held(limit, _) = self.stage { Some((self.tracking.command.clone(), limit)) } else { None }
    }

    pub(super) fn bytes(&self) -> usize {
        match &self.stage {
            Stage::Waiting(bytes) | Stage::Ended { result: Some(HeldResult::Inline(bytes)), .. } => bytes.len(),
            _ => self.tracking.definition.as_ref().map_or(0, |task| task.len()),
        }
    }
}

/// Sums over the parts of a batch.
#[derive(Clone, Copy, Default)]
pub(super) struct PartSums {
    /// All parts except callback tasks.
    pub(super) counts: Counts,
    /// Those of them that do not follow all.
    pub(super) awaited: Counts,
    /// Those of them that have not completed, and that a redrive can continue.
    pub(super) redrivable: usize,
    /// Tasks and callback tasks in [`Stage::Started`].
    pub(super) starting: usize,
    /// The size of the definitions, and of the results in memory.
    pub(super) bytes: usize,
    /// The size of the results and errors in the checkpoint.
    pub(super) copied_bytes: usize,
    /// The number and the size of the tasks in [`Stage::Held`]. Here they count as active.
    pub(super) held: usize,
    pub(super) held_bytes: usize,
    pub(super) skipped: usize,
    /// Tasks that no longer wait, but may have to run again.
    pub(super) provisional: usize,
    /// The recognisable tasks that this child batch has received from the task in its parent.
    pub(super) given: usize,
}

impl PartSums {
    pub(super) fn add(&mut self, part: &Part) {
        self.count(part, 1);
    }

    pub(super) fn subtract(&mut self, part: &Part) {
        self.count(part, -1);
    }

    fn count(&mut self, part: &Part, sign: isize) {
        let change = |sum: &mut usize, by: usize| *sum = sum.wrapping_add_signed(sign * by as isize);
        change(&mut self.starting, usize::from(matches!(part.stage, Stage::Started)));
        change(&mut self.bytes, part.bytes());
        change(&mut self.copied_bytes, part.stored_result().map_or(0, |stored| stored.bytes as usize));
        change(&mut self.given, usize::from(part.tracking.recognised.is_some() && part.tracking.parent.is_none()));
        change(&mut self.skipped, usize::from(part.is_skipped() && part.is_uncounted()));
        if part.when.is_some() || part.is_uncounted() {
            return;
        }
        if let Stage::Held(_, bytes) = part.stage {
            change(&mut self.held, 1);
            change(&mut self.held_bytes, bytes as usize);
        }
        change(&mut self.provisional, usize::from(part.tracking.definition.is_some()));
        let exists = part.task().is_some() || part.child().is_some();
        change(&mut self.redrivable, usize::from(exists && !part.has_completed()));
        let awaited = (!part.follows_all).then_some(&mut self.awaited);
        for counts in awaited.into_iter().chain([&mut self.counts]) {
            let count = count_of(counts, &part.stage);
            *count = count.wrapping_add_signed(sign as i64);
        }
    }
}

fn count_of<'a>(counts: &'a mut Counts, stage: &Stage) -> &'a mut u64 {
    match stage {
        Stage::Waiting(_) => &mut counts.waiting,
        Stage::Started | Stage::Held(..) | Stage::Live(_) | Stage::ChildRuns => &mut counts.active,
        Stage::Ended { state: State::Completed, .. } => &mut counts.completed,
        Stage::Ended { state: State::Failed, .. } => &mut counts.failed,
        Stage::Ended { state: State::Dead, .. } => &mut counts.dead,
        Stage::Ended { .. } => &mut counts.cancelled,
    }
}
