//! The actions of workers. They compute their results only from what the server gives them.

use std::ops::Range;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::workflows::api::is_for_limit;
use crate::workflows::history::{Completion, compute};
use crate::workflows::plan::{CALLBACKS, Children, QUEUES, SPELLINGS, TIMER_SECONDS, between, name};
use crate::workflows::property::Property;
use crate::workflows::trial::Trial;
use crate::workflows::view::{Task, items, number, text};

/// Far more actions than workers need to finish any plan.
const DRAIN_ACTIONS_MAX: usize = 1_000;

/// Claims a task, or ends an attempt.
pub(super) fn act(trial: &mut Trial) -> Result<()> {
    let Some(task) = trial.choose_task(Task::is_leased) else { return claim(trial).map(drop) };
    match trial.rng.below(5) {
        0 => claim(trial).map(drop),
        1 | 2 => fail(trial, &task),
        _ => complete(trial, &task),
    }
}

/// Completes tasks until none is live.
pub(super) fn drain(trial: &mut Trial) -> Result<()> {
    for _ in 0..DRAIN_ACTIONS_MAX {
        if trial.view.live().next().is_none() {
            return Ok(());
        } else if let Some(task) = trial.choose_task(Task::is_leased) {
            complete(trial, &task)?;
        } else if !claim(trial)? {
            if trial.view.live().all(|task| task.state != "DELAYED") {
                break;
            }
            trial.end_timers()?;
        }
    }
    Err(Property::Progress.violated(format!("workers cannot finish {:?}", trial.view.live().collect::<Vec<_>>())))
}

/// Returns whether any queue had a task.
fn claim(trial: &mut Trial) -> Result<bool> {
    let mut queues: Vec<&str> = QUEUES.into_iter().chain([CALLBACKS]).collect();
    queues.rotate_left(between(&mut trial.rng, 0, QUEUES.len()));
    queues.retain(|queue| trial.view.live().any(|task| task.queue == *queue && task.state == "READY"));
    for queue in queues {
        let request = json!({ "commands": [queue], "leaseSeconds": TIMER_SECONDS });
        let grant = trial.api.send("POST", "/tasks/claim", &request)?;
        if !grant.is_null() {
            trial.settle()?;
            check_grant(trial, &grant)?;
            trial.grants.insert(text(&grant["id"]), grant);
            return Ok(true);
        }
    }
    Ok(false)
}

fn check_grant(trial: &Trial, grant: &Value) -> Result<()> {
    let id = text(&grant["id"]);
    let (task, run) = trial.view.task(&id).zip(trial.history.find(&id)).context("the list lacks a leased task")?;
    let saved = run.saved.filter(|saved| *saved == run.edition);
    let is_current = grant["payload"]["edition"] == run.edition && grant["savedState"]["edition"].as_u64() == saved;
    Property::Edits.check(is_current, || format!("expected edition {}, saved {saved:?} in {grant}", run.edition))?;
    let has_key = |other: &Task| other.queue == task.queue && trial.plan.steps[other.step].is_ordered;
    for other in trial.view.live().filter(|other| has_key(task) && has_key(other) && other.id != id) {
        let may_start = !other.is_leased() && (task.place < other.place || run.ahead_of.contains(&other.id));
        Property::Order.check(may_start, || format!("{task:?} starts before the end of {other:?}"))?;
    }
    Ok(())
}

fn fail(trial: &mut Trial, task: &Task) -> Result<()> {
    save_edition(trial, task)?;
    if let Some(children) = trial.plan.steps[task.step].children.clone() {
        let all = children.group.steps.len();
        let count = if trial.plan.features.changing_children { between(&mut trial.rng, 1, all) } else { all };
        let has_added = add_children(trial, task, &children, count)?;
        let is_whole = count == trial.history.run(&task.id)?.added;
        if trial.plan.features.cursors && has_added && is_whole && !children.is_batch && trial.rng.one_in(2) {
            report(trial, task, "save", json!({ "state": { "next": count } }))?;
        }
    }
    let (verb, body) = match trial.rng.below(4) {
        0 => ("result", json!({ "status": "FAILED", "error": "planned" })),
        1 => ("nack", json!({ "delaySeconds": TIMER_SECONDS })),
        _ => ("nack", json!({ "delaySeconds": 0 })),
    };
    trial.history.run(&task.id)?.is_broken = verb == "result" || !task.has_attempts_left;
    report(trial, task, verb, body)?;
    trial.settle()
}

/// Saves the first step of each attempt.
fn save_edition(trial: &mut Trial, task: &Task) -> Result<()> {
    if trial.plan.features.edits {
        report(trial, task, "save", json!({ "state": { "edition": task.edition } }))?;
        trial.history.run(&task.id)?.saved = Some(task.edition);
    }
    Ok(())
}

fn complete(trial: &mut Trial, task: &Task) -> Result<()> {
    save_edition(trial, task)?;
    let step = trial.plan.steps[task.step].clone();
    if let Some(children) = &step.children {
        add_children(trial, task, children, children.group.steps.len())?;
    }
    let mut seen = Completion { salt: trial.rng.next_u64(), inputs: Vec::new(), missing: Vec::new() };
    for (on, _) in &step.depends_on {
        let grant = &trial.grants[&task.id];
        let input = items(&grant["dependsOn"]).find(|input| text(&input["name"]) == name(*on));
        let input = input.ok_or_else(|| Property::Evaluation.violated(format!("{grant} lacks step {on}")))?;
        seen.inputs.push(value_of(input, &mut seen.missing));
    }
    if step.queue == CALLBACKS || step.depends_on_all.is_some() {
        let include = if step.queue == CALLBACKS { "children,final" } else { "children" };
        seen.inputs.push(sum(trial, &task.batch, include, &mut seen.missing)?);
    }
    let result = json!({ "n": compute(seen.salt, &seen.inputs) });
    trial.history.run(&task.id)?.completion = Some(seen);
    report(trial, task, "result", json!({ "status": "COMPLETED", "result": result }))?;
    if trial.plan.features.short_retention && trial.rng.one_in(3) { trial.pause() } else { trial.settle() }
}

/// Adds up the results of a batch, and of its child batches that have succeeded.
fn sum(trial: &mut Trial, batch: &str, include: &str, missing: &mut Vec<String>) -> Result<u64> {
    let includes = trial.plan.features.rare_requests;
    let query = if includes { format!("&include={include}") } else { String::new() };
    let mut total = 0;
    for item in trial.api.list(&format!("/batches/{batch}/results"), &query)? {
        let child = item["childBatchId"].as_str().filter(|_| item["state"] == "COMPLETED");
        if let Some(child) = child {
            total += sum(trial, child, "children", missing)?;
        }
        if child.is_none() || includes {
            total += value_of(&item, missing);
        }
    }
    Ok(total)
}

/// Returns the result in an item of `dependsOn` or `results`. The oracle decides whether a missing one matters, because
/// the run may be discarded.
fn value_of(item: &Value, missing: &mut Vec<String>) -> u64 {
    let has_completed = item["state"].as_str().is_none_or(|state| state == "COMPLETED");
    if has_completed && item["result"].is_null() && item["noResult"].is_null() {
        missing.push(item.to_string());
    }
    number(&item["result"]["n"])
}

/// Adds the steps of `children` from the saved cursor up to `count`. Returns whether the server has accepted any. The
/// oracle finds lost children, and this function doubled ones.
fn add_children(trial: &mut Trial, task: &Task, children: &Children, count: usize) -> Result<bool> {
    let places = number(&trial.grants[&task.id]["savedState"]["next"]) as usize..count;
    if places.is_empty() {
        return Ok(false);
    }
    let request = children_request(trial, task, children, places);
    let run = trial.history.run(&task.id)?;
    let batch = match trial.api.offer("POST", &format!("/tasks/{}/children", task.id), &request)? {
        Ok(batch) => batch,
        // The oracle checks that this run does not count.
        Err(refusal) if refusal["code"] == "batch_sealed" => return Ok(false),
        Err(refusal) if is_for_limit(&refusal) => return Err(Property::Limits.violated(refusal.to_string())),
        Err(refusal) if run.added > 0 => return Err(Property::Children.violated(refusal.to_string())),
        Err(refusal) => bail!("the children of step {} were refused: {refusal}", task.step),
    };
    let mut new = count.saturating_sub(run.added);
    run.added += new;
    if children.is_batch && run.child.is_none() {
        run.child = Some(text(&batch["batchId"]));
        new += 1 + usize::from(children.group.last.is_some());
    }
    let before = trial.view.members().count();
    trial.settle()?;
    let added = trial.view.members().count().saturating_sub(before);
    Property::Children
        .check(added <= new, || format!("step {} has {new} new children, but added {added}", task.step))?;
    Ok(true)
}

fn children_request(trial: &mut Trial, task: &Task, children: &Children, places: Range<usize>) -> String {
    let mut tasks = Vec::new();
    for &step in children.group.steps[places].iter().chain(&children.group.last) {
        let mut child = trial.plan.task(step);
        if children.has_keys {
            child["key"] = json!(name(step));
            child["payload"]["nonce"] = json!(trial.rng.below(100));
        }
        tasks.push(child);
    }
    let mut request = match (children.is_batch, children.has_keys) {
        (false, _) => json!({ "tasks": tasks }),
        (true, false) => json!({ "batch": { "name": name(task.step), "tasks": tasks } }),
        (true, true) => json!({ "batch": { "name": name(task.step), "tasks": tasks }, "batchKey": "child" }),
    };
    request["leaseToken"] = trial.grants[&task.id]["leaseToken"].clone();
    let spelling = usize::from(trial.plan.features.changing_children && trial.rng.one_in(3));
    request.to_string().replace(SPELLINGS[0], SPELLINGS[spelling])
}

fn report(trial: &mut Trial, task: &Task, verb: &str, mut body: Value) -> Result<()> {
    body["leaseToken"] = trial.grants[&task.id]["leaseToken"].clone();
    trial.api.send("POST", &format!("/tasks/{}/{verb}", task.id), &body).map(drop)
}
