//! The state of one seed. Each action waits until the server has settled, so that the seed repeats its choices.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail};
use base::rng::SplitMix;
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::workflows::api::{Api, is_for_limit};
use crate::workflows::history::{History, Run};
use crate::workflows::invariants::Change;
use crate::workflows::plan::{CALLBACKS, Plan, QUEUES, TIMER_SECONDS, choose};
use crate::workflows::property::Property;
use crate::workflows::view::{Room, Task, View, number, text};

const RETENTION_SECONDS: u64 = 2;

/// Longer than the short retention, and than the time after which an idle batch leaves memory.
const PAUSE_SECONDS: u64 = 11;

pub(super) struct Trial {
    pub(super) rng: SplitMix,
    pub(super) plan: Plan,
    pub(super) api: Api,
    pub(super) room: Room,
    pub(super) history: History,
    /// The server after the last action.
    pub(super) view: View,
    /// The id of the outermost batch.
    pub(super) root: String,
    /// The response to the last claim of each task.
    pub(super) grants: BTreeMap<String, Value>,
}

impl Trial {
    pub(super) fn start(codeq: &Path, seed: u64) -> Result<Trial> {
        let mut rng = SplitMix::new(seed);
        let plan = Plan::new(seed, &mut rng);
        Ok(Trial {
            api: Api::start(codeq, plan.features.shards)?,
            room: Room { features: plan.features, shards: BTreeMap::new() },
            rng,
            plan,
            history: History::default(),
            view: View::default(),
            root: String::new(),
            grants: BTreeMap::new(),
        })
    }

    pub(super) fn create_workflow(&mut self) -> Result<()> {
        let features = self.plan.features;
        let policy = json!({
            "limits": { "maxPending": features.max_pending },
            "retention": { "completedSeconds": features.short_retention.then_some(RETENTION_SECONDS) },
        });
        for queue in QUEUES.into_iter().chain([CALLBACKS]) {
            self.api.send("PATCH", &format!("/admin/topics/{queue}"), &policy)?;
            self.room.shards.insert(queue, number(&self.api.get(&format!("/queues/{queue}"))?["shard"]));
        }
        if let Some(part) = features.max_tasks {
            self.api.send("PUT", "/tenants/default/quota", &json!({ "maxTasks": part * features.shards }))?;
        }
        self.root = match self.api.offer("POST", "/batches", &self.plan.batch().to_string())? {
            Ok(batch) => text(&batch["batchId"]),
            Err(refusal) if is_for_limit(&refusal) => return Err(Property::Limits.violated(refusal.to_string())),
            Err(refusal) => bail!("the batch was refused: {refusal}"),
        };
        self.settle()
    }

    /// Waits for all consequences of an action, and checks the invariants.
    pub(super) fn settle(&mut self) -> Result<()> {
        let after = eventually(PATIENCE, || {
            let read = View::read(&mut self.api).and_then(|after| {
                Change { before: &self.view, after: &after }.check_cancellation()?;
                Ok(after)
            });
            if let Ok(after) = &read {
                after.check_settled(&self.room)?;
            }
            Ok(read)
        });
        let after = after.context(Property::Progress)??;
        let change = Change { before: &self.view, after: &after };
        change.check_unique_key(&self.plan)?;
        change.check_limits(&self.room)?;
        for Task { id, step, edition, .. } in &after.tasks {
            if self.history.find(id).is_none() {
                self.history.runs.push(Run { id: id.clone(), step: *step, edition: *edition, ..Run::default() });
            }
        }
        for task in after.live() {
            let run = self.history.run(&task.id)?;
            run.is_broken = false;
            if run.live_edition != run.edition {
                (run.live_edition, run.added, run.child) = (run.edition, 0, None);
            }
            if task.is_leased() {
                run.ahead_of.extend(change.entered().map(|other| other.id.clone()));
            }
        }
        self.view = after;
        Ok(())
    }

    pub(super) fn choose_task(&mut self, fits: impl Fn(&Task) -> bool) -> Option<Task> {
        choose(&mut self.rng, self.view.tasks.iter().filter(|task| fits(task))).cloned()
    }

    /// Lets the short retention end.
    pub(super) fn pause(&mut self) -> Result<()> {
        self.api.advance(PAUSE_SECONDS)?;
        self.settle()
    }

    /// Lets all leases, backoffs and expiry times end.
    pub(super) fn end_timers(&mut self) -> Result<()> {
        for task in self.view.live() {
            let dies = task.is_leased() && !task.has_attempts_left;
            self.history.run(&task.id)?.is_broken = dies || self.plan.steps[task.step].expires;
        }
        self.api.advance(TIMER_SECONDS + PAUSE_SECONDS)?;
        self.settle()
    }
}
