//! The work of one shard in a turn, as a value that any thread can run.
//!
//! A step owns its shard and its output, so steps share nothing. Between two calls of its [`Executor`], the replica has
//! all its shards, and can decide what concerns several of them without a lock.

use base::ShardId;
use base::machine::StateMachine;
use base::rows::Changes;

use crate::event::{Client, Effects, Now};
use crate::restores::Restores;
use crate::shard::{Halt, Shard};

/// Number of rows that one step collects for a checkpoint. This takes about 0.2 ms.
const ROWS_PER_STEP: usize = 512;

/// Runs the steps of a turn.
pub trait Executor<S: StateMachine, C> {
    /// Runs each step once, in any order or at the same time. Returns when `steps` has all of them again, in any order.
    fn run(&mut self, steps: &mut Vec<Step<S, C>>);
}

/// Runs steps one after the other, with this source of seeds.
pub struct InOrder<F>(pub F);

impl<S: StateMachine, C: Client, F: FnMut() -> [u8; 16]> Executor<S, C> for InOrder<F> {
    fn run(&mut self, steps: &mut Vec<Step<S, C>>) {
        steps.iter_mut().for_each(|step| step.run(&mut self.0));
    }
}

/// A shard with its next work.
pub struct Step<S: StateMachine, C> {
    pub(crate) id: ShardId,
    pub(crate) shard: Box<Shard<S, C>>,
    pub(crate) work: Work<S, C>,
}

/// The input and the output of a step.
pub(crate) enum Work<S: StateMachine, C> {
    /// `restores`: those that group 0 had recorded before this turn.
    Poll {
        now: Now,
        restores: Restores,
        effects: Box<Effects<S, C>>,
        result: Result<(), Halt>,
    },
    Collect(Collected),
}

/// Changes of a frozen state.
#[derive(Default)]
pub(crate) struct Collected {
    pub(crate) changes: Changes,
    /// Whether they are the last ones.
    pub(crate) is_complete: bool,
}

/// What takes the time of a step. Consecutive steps of one shard and kind take similar times.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StepKind {
    /// It has committed entries to apply.
    Apply,
    /// It collects rows for a checkpoint.
    Collect,
    /// It has only requests, messages and deadlines.
    Other,
}

impl<S: StateMachine, C: Client> Step<S, C> {
    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.id
    }

    /// Returns the kind of a step that has not run yet.
    pub fn kind(&self) -> StepKind {
        match self.work {
            Work::Collect(_) => StepKind::Collect,
            Work::Poll { .. } if self.shard.has_entries_to_apply() => StepKind::Apply,
            Work::Poll { .. } => StepKind::Other,
        }
    }

    /// Returns the signals of a step that has run. Those that remain become effects of the turn.
    pub fn signals(&mut self) -> Option<&mut Vec<S::Signal>> {
        match &mut self.work {
            Work::Poll { effects, .. } => Some(&mut effects.signals),
            Work::Collect(_) => None,
        }
    }

    /// Does the work. `seeds` returns 128 unpredictable bits for each proposed entry.
    pub fn run(&mut self, seeds: &mut impl FnMut() -> [u8; 16]) {
        match &mut self.work {
            Work::Poll { now, restores, effects, result } => {
                self.shard.follow_restores(restores, effects);
                *result = self.shard.poll(*now, seeds, effects);
            }
            Work::Collect(Collected { changes, is_complete }) => {
                *is_complete = self.shard.loaded_mut().collect(ROWS_PER_STEP, changes);
            }
        }
    }
}
