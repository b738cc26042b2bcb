//! A random workflow, and the JSON of its tasks.

use base::rng::SplitMix;
use serde_json::{Value, json};

/// The queues of the steps.
pub(super) const QUEUES: [&str; 3] = ["red", "green", "blue"];
/// The queue of the callbacks, which no limit holds up.
pub(super) const CALLBACKS: &str = "callbacks";

/// The steps that are the callbacks of the outermost batch.
pub(super) const ENDED: usize = 0;
pub(super) const SUCCEEDED: usize = 1;

/// The length of leases, backoff and expiry. It is so long that only the test makes it pass.
pub(super) const TIMER_SECONDS: u64 = 3_600;

/// A member of each payload, and the same JSON value in another spelling.
pub(super) const SPELLINGS: [&str; 2] = [r#"{"x":1,"y":2}"#, r#"{"y": 2, "x": 1}"#];

/// Beyond this depth or this number of steps, a step has no children.
const DEPTH_MAX: usize = 3;
const STEPS_MAX: usize = 14;

/// The number of tasks outside batches.
const SINGLES: usize = 6;

/// What a seed uses. Each seed has only some features, so that a frequent violation does not hide a rare one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Features {
    /// Reruns, skips, bulk retries, keys of children, and lists of waiting tasks and of the results of children.
    pub(super) rare_requests: bool,
    pub(super) shards: usize,
    pub(super) max_pending: Option<usize>,
    /// The quota of live tasks in each shard.
    pub(super) max_tasks: Option<usize>,
    pub(super) short_retention: bool,
    /// The attempts of a task differ in the number and the spelling of their children.
    pub(super) changing_children: bool,
    /// A task saves how many tasks it has added, and its next attempt continues behind them.
    pub(super) cursors: bool,
    pub(super) ended_callback: bool,
    pub(super) edits: bool,
    pub(super) cancellations: bool,
    pub(super) purges: bool,
    if_failed: bool,
    ordering: bool,
    unique_keys: bool,
    expiry: bool,
}

impl Features {
    fn new(seed: u64, rng: &mut SplitMix) -> Features {
        let rare_requests = !seed.is_multiple_of(2);
        let mut has = || rng.below(3) < if rare_requests { 2 } else { 1 };
        let (limits_queues, limits_tenant) = (has(), has());
        Features {
            rare_requests,
            shards: if seed % 4 < 2 { 1 } else { 3 },
            short_retention: has(),
            changing_children: has(),
            ended_callback: has(),
            edits: has(),
            cancellations: has(),
            purges: has(),
            if_failed: has(),
            ordering: has(),
            unique_keys: has(),
            expiry: has(),
            cursors: rare_requests && seed % 8 < 4,
            max_pending: (limits_queues && rng.one_in(2)).then(|| between(rng, 1, 3)),
            max_tasks: (limits_tenant && rng.one_in(2)).then(|| between(rng, 1, 4)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IfFailed {
    Wait,
    Cancel,
    Run,
}

impl IfFailed {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// The definition of a task. Its index in [`Plan::steps`] is in its payload.
#[derive(Clone, Default)]
pub(super) struct Step {
    pub(super) queue: &'static str,
    pub(super) depends_on: Vec<(usize, IfFailed)>,
    pub(super) depends_on_all: Option<IfFailed>,
    pub(super) children: Option<Children>,
    /// Whether it has the one ordering key of its queue.
    pub(super) is_ordered: bool,
    /// Whether it has the one unique key of the workflow.
    pub(super) is_unique: bool,
    pub(super) expires: bool,
    is_named: bool,
    retries: u64,
}

/// Steps that are added together. Each depends only on those before it.
#[derive(Clone, Default)]
pub(super) struct Group {
    pub(super) steps: Vec<usize>,
    /// A further step with `dependsOnAll`. Only a batch has one.
    pub(super) last: Option<usize>,
}

#[derive(Clone)]
pub(super) struct Children {
    pub(super) group: Group,
    pub(super) is_batch: bool,
    pub(super) has_keys: bool,
}

pub(super) struct Plan {
    pub(super) features: Features,
    pub(super) steps: Vec<Step>,
    pub(super) root: Group,
    /// Steps outside batches, which compete for room and keys.
    pub(super) singles: Vec<usize>,
}

impl Plan {
    pub(super) fn new(seed: u64, rng: &mut SplitMix) -> Plan {
        let features = Features::new(seed, rng);
        let steps = vec![Step { queue: CALLBACKS, ..Step::default() }; 2];
        let mut plan = Plan { features, steps, root: Group::default(), singles: Vec::new() };
        plan.root = plan.add_batch(rng, 0);
        for _ in 0..SINGLES {
            let single = plan.add_step(rng);
            plan.steps[single].queue = QUEUES[0];
            plan.steps[single].is_unique = features.unique_keys;
            plan.singles.push(single);
        }
        plan
    }

    fn add_batch(&mut self, rng: &mut SplitMix, depth: usize) -> Group {
        let mut group = self.add_group(rng, depth);
        if !rng.one_in(3) {
            let last = self.add_step(rng);
            self.steps[last].depends_on_all = Some(self.if_failed(rng));
            group.last = Some(last);
        }
        group
    }

    fn add_group(&mut self, rng: &mut SplitMix, depth: usize) -> Group {
        let steps: Vec<usize> = (0..between(rng, 2, 4)).map(|_| self.add_step(rng)).collect();
        for (place, &step) in steps.iter().enumerate() {
            for &earlier in &steps[..place] {
                if rng.one_in(3) {
                    let if_failed = self.if_failed(rng);
                    self.steps[step].depends_on.push((earlier, if_failed));
                    self.steps[earlier].is_named = true;
                }
            }
            if depth < DEPTH_MAX && self.steps.len() < STEPS_MAX && rng.one_in(2) {
                let (is_batch, has_keys) = (rng.one_in(2), self.features.rare_requests && rng.one_in(3));
                let group = if is_batch { self.add_batch(rng, depth + 1) } else { self.add_group(rng, depth + 1) };
                self.steps[step].children = Some(Children { group, is_batch, has_keys });
            }
        }
        Group { steps, last: None }
    }

    fn add_step(&mut self, rng: &mut SplitMix) -> usize {
        self.steps.push(Step {
            queue: QUEUES[between(rng, 0, QUEUES.len() - 1)],
            is_ordered: self.features.ordering && !rng.one_in(4),
            expires: self.features.expiry && rng.one_in(3),
            is_named: rng.one_in(3),
            retries: rng.below(2),
            ..Step::default()
        });
        self.steps.len() - 1
    }

    fn if_failed(&self, rng: &mut SplitMix) -> IfFailed {
        let choices = [IfFailed::Wait, IfFailed::Cancel, IfFailed::Run];
        choices[if self.features.if_failed { between(rng, 0, 2) } else { 0 }]
    }

    /// Returns the request that creates the outermost batch.
    pub(super) fn batch(&self) -> Value {
        let tasks: Vec<Value> = self.root.steps.iter().chain(&self.root.last).map(|&step| self.task(step)).collect();
        let mut batch = json!({ "tasks": tasks, "callbacks": { "succeeded": self.task(SUCCEEDED) } });
        if self.features.ended_callback {
            batch["callbacks"]["ended"] = self.task(ENDED);
        }
        batch
    }

    pub(super) fn task(&self, index: usize) -> Value {
        let step = &self.steps[index];
        let mut task = json!({ "command": step.queue, "payload": payload(index, 0), "maxAttempts": step.retries + 1 });
        if step.is_named && !self.singles.contains(&index) {
            task["name"] = json!(name(index));
        }
        if !step.depends_on.is_empty() {
            let inputs = step.depends_on.iter();
            task["dependsOn"] =
                inputs.map(|(on, rule)| json!({ "name": name(*on), "ifFailed": rule.name() })).collect();
        }
        if let Some(rule) = step.depends_on_all {
            task["dependsOnAll"] = json!(true);
            task["ifFailed"] = json!(rule.name());
        }
        if step.is_ordered {
            task["orderingKey"] = json!("ordered");
        }
        if step.is_unique {
            task["idempotencyKey"] = json!("unique");
            task["idempotencyMode"] = json!("untilEnded");
        }
        if step.expires {
            task["expiresInSeconds"] = json!(TIMER_SECONDS);
        }
        task
    }
}

pub(super) fn name(step: usize) -> String {
    format!("step-{step}")
}

/// Each edit increases `edition`.
pub(super) fn payload(step: usize, edition: u64) -> Value {
    json!({ "step": step, "edition": edition, "point": { "x": 1, "y": 2 } })
}

/// Returns a number from `min` to `max`.
pub(super) fn between(rng: &mut SplitMix, min: usize, max: usize) -> usize {
    min + rng.below((max - min + 1) as u64) as usize
}

pub(super) fn choose<T>(rng: &mut SplitMix, choices: impl Iterator<Item = T>) -> Option<T> {
    let mut choices: Vec<T> = choices.collect();
    let last = choices.len().checked_sub(1)?;
    Some(choices.swap_remove(between(rng, 0, last)))
}
