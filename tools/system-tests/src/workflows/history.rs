//! What the test has done to a workflow. Only this can justify a failure.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use base::rng::mix_all;

#[derive(Default)]
pub(super) struct History {
    /// In the order of their appearance.
    pub(super) runs: Vec<Run>,
    /// The ids of the batches that the operator has cancelled or skipped.
    pub(super) cancelled: BTreeSet<String>,
    /// The skipped steps by their batches and numbers. A child batch has no step.
    pub(super) skipped: BTreeMap<(String, u64), Option<usize>>,
}

/// One task of a step, with all its attempts and redrives.
#[derive(Default)]
pub(super) struct Run {
    pub(super) id: String,
    pub(super) step: usize,
    /// The edition of its payload, and the one for which an attempt has saved its state.
    pub(super) edition: u64,
    pub(super) saved: Option<u64>,
    /// The largest number of steps that an attempt has added, and their child batch.
    pub(super) added: usize,
    pub(super) child: Option<String>,
    /// The edition with which it was last live. Another one discards its children.
    pub(super) live_edition: u64,
    /// The test has failed, cancelled or purged it, or let it expire, and it has not been live since.
    pub(super) is_broken: bool,
    /// The operator has requested another run.
    pub(super) is_replaced: bool,
    /// The tasks that returned to their queues while this one was leased. It may stay ahead of them.
    pub(super) ahead_of: BTreeSet<String>,
    pub(super) completion: Option<Completion>,
}

pub(super) struct Completion {
    /// A random input, so that no two runs have the same result.
    pub(super) salt: u64,
    /// The other inputs, as the worker has read them. That of a failed or skipped task is 0.
    pub(super) inputs: Vec<u64>,
    /// The items that should have had a result.
    pub(super) missing: Vec<String>,
}

/// The function that each task computes. Its values are small enough to be added up.
pub(super) fn compute(salt: u64, inputs: &[u64]) -> u64 {
    1 + mix_all(&[salt, mix_all(inputs)]) % 1_000_000
}

impl History {
    pub(super) fn find(&self, id: &str) -> Option<&Run> {
        self.runs.iter().find(|run| run.id == id)
    }

    pub(super) fn run(&mut self, id: &str) -> Result<&mut Run> {
        self.runs.iter_mut().find(|run| run.id == id).with_context(|| format!("no list has shown the task {id}"))
    }

    pub(super) fn latest(&self, step: usize) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.step == step)
    }
}
