//! Evaluates a workflow step by step, and compares it with a server on which no task is live.
//!
//! The evaluation knows no queues, attempts, limits or time. Each step that can start completes, unless the test has
//! broken its last run. Earlier runs have no effect.

use std::collections::BTreeMap;

use anyhow::Result;

use crate::workflows::history::{History, Run, compute};
use crate::workflows::plan::{ENDED, Group, IfFailed, Plan, SUCCEEDED};
use crate::workflows::property::Property;
use crate::workflows::view::{Batch, View, number};

/// The end of a step or of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Completed(u64),
    Skipped,
    Failed,
    Waiting,
}

impl Outcome {
    fn value(self) -> u64 {
        if let Outcome::Completed(value) = self { value } else { 0 }
    }

    fn is_success(self) -> bool {
        matches!(self, Outcome::Completed(_) | Outcome::Skipped)
    }
}

/// Checks each batch that counts, the callbacks, and the tasks outside batches.
pub(super) fn judge(plan: &Plan, history: &History, view: &View, root: &str) -> Result<()> {
    let oracle = Oracle { plan, history, view };
    let (outcome, total) = oracle.batch(root, &plan.root, plan.root.steps.len())?;
    let successes = history.runs.iter().filter(|run| run.step == SUCCEEDED).count();
    Property::Evaluation.check(successes == usize::from(outcome.is_success()), || {
        format!("the batch is {outcome:?}, and has called `succeeded` {successes} times")
    })?;
    if outcome.is_success() {
        evaluate(oracle.started(SUCCEEDED)?, &[total])?;
    }
    if plan.features.ended_callback {
        let ended = oracle.started(ENDED)?;
        // Both can change a batch that has ended without continuing it.
        if !history.cancelled.contains(root) && history.skipped.is_empty() {
            evaluate(ended, &[total])?;
        }
    }
    let mut singles = history.runs.iter().filter(|run| plan.singles.contains(&run.step));
    singles.try_for_each(|run| evaluate(run, &[]).map(drop))
}

struct Oracle<'a> {
    plan: &'a Plan,
    history: &'a History,
    view: &'a View,
}

impl Oracle<'_> {
    /// Evaluates a batch that has received `count` steps of `group`. Also returns the sum that its readers see.
    fn batch(&self, id: &str, group: &Group, count: usize) -> Result<(Outcome, u64)> {
        let batch = self.view.batch(id)?;
        if self.history.cancelled.contains(id) {
            check_state(batch, "CANCELLED")?;
            return Ok((Outcome::Failed, 0));
        }
        let mut parts = self.steps(batch, &group.steps[..count])?;
        let mut total: u64 = parts.iter().map(|part| part.value()).sum();
        if let Some(last) = group.last {
            let all =
                if parts.iter().all(|part| part.is_success()) { Outcome::Completed(total) } else { Outcome::Failed };
            let rule = self.plan.steps[last].depends_on_all.unwrap_or(IfFailed::Wait);
            let outcome = match self.without_run(batch, last, &[(all, rule)]) {
                Some(outcome) => outcome,
                None => evaluate(self.member(batch, last)?, &[total])?,
            };
            parts.push(outcome);
            if self.plan.features.rare_requests {
                total += outcome.value();
            }
        }
        check_counts(batch, &parts)?;
        let has_succeeded = parts.iter().all(|part| part.is_success());
        check_state(batch, if has_succeeded { "SUCCEEDED" } else { "FAILED" })?;
        Ok((if has_succeeded { Outcome::Completed(total) } else { Outcome::Failed }, total))
    }

    /// Returns the outcomes of `steps`, and of all that they add to `batch`.
    fn steps(&self, batch: &Batch, steps: &[usize]) -> Result<Vec<Outcome>> {
        let mut outcomes: BTreeMap<usize, Outcome> = BTreeMap::new();
        let mut added = Vec::new();
        for &step in steps {
            let depends_on = self.plan.steps[step].depends_on.iter();
            let before: Vec<(Outcome, IfFailed)> = depends_on.map(|(on, rule)| (outcomes[on], *rule)).collect();
            if let Some(outcome) = self.without_run(batch, step, &before) {
                outcomes.insert(step, outcome);
                continue;
            }
            let run = self.member(batch, step)?;
            let inputs: Vec<u64> = before.iter().map(|(outcome, _)| outcome.value()).collect();
            outcomes.insert(step, evaluate(run, &inputs)?);
            added.extend(self.children(batch, run)?);
        }
        Ok(outcomes.into_values().chain(added).collect())
    }

    fn children(&self, batch: &Batch, run: &Run) -> Result<Vec<Outcome>> {
        let Some(children) = &self.plan.steps[run.step].children else { return Ok(Vec::new()) };
        let is_whole = run.completion.is_none() || run.added == children.group.steps.len();
        Property::Children.check(is_whole, || format!("step {} counts, but its children were refused", run.step))?;
        let Some(child) = &run.child else { return self.steps(batch, &children.group.steps[..run.added]) };
        let (outcome, _) = self.batch(child, &children.group, run.added)?;
        let mut members = batch.members.iter().filter(|member| member.child == *child);
        let is_skipped = members.any(|member| self.history.skipped.contains_key(&(batch.id.clone(), member.number)));
        Ok(vec![if is_skipped { Outcome::Skipped } else { outcome }])
    }

    /// Returns the outcome of a step that does not start after the outcomes `before`.
    fn without_run(&self, batch: &Batch, step: usize, before: &[(Outcome, IfFailed)]) -> Option<Outcome> {
        // A skip ends when the run that has added the task is discarded, and the task leaves the batch.
        let is_skipped = |number: u64| self.history.skipped.get(&(batch.id.clone(), number)) == Some(&Some(step));
        // A task that was skipped while it waited keeps its dependents behind its dependencies.
        if batch.members.iter().any(|member| is_skipped(member.number) && member.state != "WAITING") {
            Some(Outcome::Skipped)
        } else if before.contains(&(Outcome::Failed, IfFailed::Cancel)) {
            Some(Outcome::Failed)
        } else if before.iter().any(|input| matches!(input, (Outcome::Waiting, _) | (Outcome::Failed, IfFailed::Wait)))
        {
            Some(Outcome::Waiting)
        } else {
            None
        }
    }

    /// Returns the last run of a step that must have started in `batch`.
    fn member(&self, batch: &Batch, step: usize) -> Result<&Run> {
        let run = self.started(step)?;
        Property::Evaluation.check(batch.members.iter().any(|member| member.task == run.id), || {
            format!("step {step} can start, but its last task {} is not among {:?}", run.id, batch.members)
        })?;
        Ok(run)
    }

    fn started(&self, step: usize) -> Result<&Run> {
        let run = self.history.latest(step).filter(|run| !run.is_replaced);
        run.ok_or_else(|| Property::Evaluation.violated(format!("step {step} can start, but has not")))
    }
}

/// Returns the outcome of a run that counts, and checks that its worker has read `inputs`.
fn evaluate(run: &Run, inputs: &[u64]) -> Result<Outcome> {
    let step = run.step;
    let Some(seen) = &run.completion else {
        Property::Evaluation.check(run.is_broken, || format!("step {step} ({}) has ended without a cause", run.id))?;
        return Ok(Outcome::Failed);
    };
    Property::Results.check(seen.missing.is_empty(), || format!("step {step} has read {}", seen.missing.join(", ")))?;
    Property::Evaluation
        .check(seen.inputs == inputs, || format!("step {step} has read {:?} instead of {inputs:?}", seen.inputs))?;
    Ok(Outcome::Completed(compute(seen.salt, inputs)))
}

fn check_state(batch: &Batch, state: &str) -> Result<()> {
    Property::Evaluation.check(batch.state() == state, || format!("expected {state}, but found {}", batch.shown))
}

fn check_counts(batch: &Batch, parts: &[Outcome]) -> Result<()> {
    let mut expected = [0_u64; 4];
    for part in parts {
        let place = match part {
            Outcome::Completed(_) => 0,
            Outcome::Skipped => 1,
            Outcome::Failed => 2,
            Outcome::Waiting => 3,
        };
        expected[place] += 1;
    }
    let count = |name: &str| number(&batch.shown["counts"][name]);
    let failed = count("failed") + count("dead") + count("cancelled");
    Property::Evaluation.check([count("completed"), count("skipped"), failed, count("waiting")] == expected, || {
        format!("expected {parts:?}, but found {} with {:?}", batch.shown, batch.members)
    })
}
