//! The actions of an operator. An action does nothing if no task suits it, and accepts a refusal only with its cause.

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::workflows::history::History;
use crate::workflows::plan::{CALLBACKS, ENDED, choose, name, payload};
use crate::workflows::property::Property;
use crate::workflows::trial::Trial;
use crate::workflows::view::{Task, text};

/// Tasks per second of a bulk operation: the server's maximum.
const RATE: u64 = 50_000;

/// Takes a random action.
pub(super) fn act(trial: &mut Trial) -> Result<()> {
    let features = trial.plan.features;
    match trial.rng.below(22) {
        0..=3 => create_single(trial),
        4..=6 => trial.choose_task(Task::has_failed).map_or(Ok(()), |task| redrive(trial, &task)),
        7..=9 => redrive_many(trial),
        10 | 11 if features.edits => edit(trial),
        12 if features.cancellations => cancel_task(trial),
        13 if features.cancellations => cancel_batch(trial),
        14 if features.purges => purge(trial),
        15..=17 if features.rare_requests => rerun(trial),
        18 | 19 if features.rare_requests => skip(trial),
        20 => trial.end_timers(),
        21 => trial.pause(),
        _ => Ok(()),
    }
}

/// Tries to redrive each task that has failed, also those of discarded runs and of cancelled batches.
pub(super) fn repair(trial: &mut Trial) -> Result<()> {
    let tasks = trial.view.tasks.clone();
    tasks.iter().filter(|task| task.has_failed()).try_for_each(|task| redrive(trial, task))
}

pub(super) fn find_waiting(trial: &mut Trial) -> Result<()> {
    if !trial.plan.features.rare_requests {
        return Ok(());
    }
    let found = trial.api.list("/tasks", "&state=WAITING&order=created")?.len();
    let waiting = trial.view.members().filter(|member| member.state == "WAITING").count();
    Property::Waiting.check(found == waiting, || format!("{waiting} tasks wait, but the list has {found}"))
}

fn create_single(trial: &mut Trial) -> Result<()> {
    let unused = trial.plan.singles.iter().find(|step| trial.history.latest(**step).is_none());
    let Some(&step) = unused else { return Ok(()) };
    if let Err(refusal) = trial.api.offer("POST", "/tasks", &trial.plan.task(step).to_string())? {
        let is_full = !trial.room.exists(&trial.view, trial.plan.steps[step].queue);
        ensure!(is_full && refusal["status"] == 429, "step {step} was refused: {refusal}");
    }
    trial.settle()
}

fn redrive(trial: &mut Trial, task: &Task) -> Result<()> {
    let edits = trial.plan.features.edits && trial.rng.one_in(3);
    let body = if edits { json!({ "payload": payload(task.step, task.edition + 1) }) } else { json!({}) };
    if let Err(refusal) = trial.api.offer("POST", &format!("/tasks/{}/redrive", task.id), &body.to_string())? {
        let has_cause = obstacles(trial, task).into_iter().any(|code| refusal["code"] == code);
        return Property::Redrive.check(has_cause, || format!("{task:?} was refused: {refusal}"));
    }
    trial.history.run(&task.id)?.edition += u64::from(edits);
    trial.settle()?;
    Property::Redrive.check(trial.view.is_live(&task.id), || format!("{task:?} was accepted, but is not live"))
}

/// Returns the codes with which the server may refuse to redrive `task`.
fn obstacles(trial: &Trial, task: &Task) -> Vec<&'static str> {
    let Trial { view, plan, room, .. } = trial;
    let mut codes = Vec::new();
    let counts = view.open_members().any(|(_, member)| member.task == task.id && member.has_failed());
    // A batch that has continued no longer needs the callback of its earlier end.
    if task.step == ENDED || (task.is_member() && !counts) {
        codes.push("batch_sealed");
    }
    if plan.steps[task.step].is_unique && view.live().any(|other| plan.steps[other.step].is_unique) {
        codes.push("idempotency_conflict");
    }
    if !room.exists(view, &task.queue) {
        codes.extend(["queue_full", "quota_exceeded"]);
    }
    codes
}

/// Redrives the tasks of one queue in one state, or runs its delayed ones now.
fn redrive_many(trial: &mut Trial) -> Result<()> {
    let (path, states): (&str, &[&str]) = if trial.plan.features.rare_requests {
        ("/tasks/retry", &["DEAD", "FAILED", "CANCELLED", "DELAYED"])
    } else {
        ("/dlq/redrive", &["DEAD", "FAILED"])
    };
    let chosen = trial.choose_task(|task| states.contains(&task.state.as_str()));
    let Some(Task { queue, state, .. }) = chosen else { return Ok(()) };
    let mut selected = trial.view.tasks.clone();
    selected.retain(|task| task.queue == queue && task.state == state);
    let is_stopped = bulk(trial, path, json!({ "filter": { "command": queue }, "states": [state] }))?;
    for task in selected {
        let is_ready = trial.view.task(&task.id).is_some_and(|task| task.state == "READY");
        let is_excused = task.has_failed() && (is_stopped || !obstacles(trial, &task).is_empty());
        Property::Redrive.check(is_ready || is_excused, || format!("{path} has left out {task:?}"))?;
    }
    Ok(())
}

/// Runs a bulk operation. One that waits for room would race with the next actions, so this stops it and returns true.
fn bulk(trial: &mut Trial, path: &str, mut request: Value) -> Result<bool> {
    request["ratePerSecond"] = json!(RATE);
    let path = format!("/operations/{}", text(&trial.api.send("POST", path, &request)?["operationId"]));
    let operation = eventually(PATIENCE, || {
        let operation = trial.api.get(&path)?;
        ensure!(operation["state"] != "RUNNING" || operation["heldBy"].is_array(), "{operation} does not end");
        Ok(operation)
    });
    let operation = operation.context(Property::Progress)?;
    let is_held = operation["state"] != "SUCCEEDED";
    if is_held {
        let has_limit = trial.plan.features.max_pending.or(trial.plan.features.max_tasks).is_some();
        ensure!(has_limit && operation["state"] == "RUNNING", "{operation} has not succeeded");
        if let Err(refusal) = trial.api.offer("POST", &format!("{path}/stop"), "{}")? {
            ensure!(trial.api.get(&path)?["state"] == "SUCCEEDED", "the operation does not stop: {refusal}");
        }
    }
    trial.settle()?;
    Ok(is_held)
}

fn edit(trial: &mut Trial) -> Result<()> {
    let Some(task) = trial.choose_task(|task| task.is_pending() || task.state == "DEAD") else { return Ok(()) };
    let edit = json!({ "payload": payload(task.step, task.edition + 1) });
    trial.api.send("PATCH", &format!("/tasks/{}", task.id), &edit)?;
    trial.history.run(&task.id)?.edition += 1;
    trial.settle()
}

fn cancel_task(trial: &mut Trial) -> Result<()> {
    let chosen = trial.choose_task(|task| task.queue != CALLBACKS && (task.is_pending() || task.is_leased()));
    let Some(task) = chosen else { return Ok(()) };
    trial.api.send("POST", &format!("/tasks/{}/cancel", task.id), &json!({ "force": true }))?;
    trial.history.run(&task.id)?.is_broken = true;
    trial.settle()
}

fn cancel_batch(trial: &mut Trial) -> Result<()> {
    let batches = trial.view.batches.iter().filter(|batch| batch.can_continue() && is_whole(&trial.history, &batch.id));
    let Some(batch) = choose(&mut trial.rng, batches) else { return Ok(()) };
    trial.api.send("POST", &format!("/batches/{}/cancel", batch.id), &json!({}))?;
    trial.history.cancelled.insert(batch.id.clone());
    trial.settle()
}

/// Whether no later attempt extends a batch. The oracle does not know that a cancelled one discards new tasks.
fn is_whole(history: &History, batch: &str) -> bool {
    history.runs.iter().all(|run| run.child.as_deref() != Some(batch) || run.completion.is_some())
}

fn purge(trial: &mut Trial) -> Result<()> {
    let chosen = trial.choose_task(|task| task.queue != CALLBACKS && (task.is_pending() || task.state == "DEAD"));
    let Some(Task { queue, state, .. }) = chosen else { return Ok(()) };
    if state == "DEAD" {
        return bulk(trial, "/dlq/purge", json!({ "filter": { "command": queue }, "confirm": "purge" })).map(drop);
    }
    for task in trial.view.live().filter(|task| task.queue == queue && task.is_pending()) {
        trial.history.run(&task.id)?.is_broken = true;
    }
    bulk(trial, &format!("/queues/{queue}/purge"), json!({ "confirm": queue })).map(drop)
}

fn rerun(trial: &mut Trial) -> Result<()> {
    let started = trial.view.open_members().filter(|(_, member)| !member.task.is_empty());
    let ended = started.filter(|(_, member)| member.state == "COMPLETED" || member.has_failed());
    let Some((batch, member)) = choose(&mut trial.rng, ended) else { return Ok(()) };
    let request = json!({ "task": member.number }).to_string();
    if let Err(refusal) = trial.api.offer("POST", &format!("/batches/{batch}/rerun"), &request)? {
        // The server can have deleted a task since the last view.
        let deletes = trial.plan.features.short_retention
            || trial.history.runs.iter().any(|run| trial.view.task(&run.id).is_none());
        ensure!(deletes && refusal["code"] == "task_not_found", "the rerun of {member:?} was refused: {refusal}");
    } else {
        trial.history.run(&member.task)?.is_replaced = true;
    }
    trial.settle()
}

fn skip(trial: &mut Trial) -> Result<()> {
    let members = trial.view.open_members().filter(|(_, member)| member.state == "WAITING" || member.has_failed());
    let choices = members.filter_map(|(batch, member)| {
        if !member.child.is_empty() {
            return is_whole(&trial.history, &member.child).then_some((batch, member, None));
        }
        let named = (0..trial.plan.steps.len()).find(|step| name(*step) == member.name);
        let step = named.or_else(|| trial.history.find(&member.task).map(|run| run.step))?;
        // The oracle does not evaluate the children of a skipped task.
        trial.plan.steps[step].children.is_none().then_some((batch, member, Some(step)))
    });
    let Some((batch, member, step)) = choose(&mut trial.rng, choices) else { return Ok(()) };
    trial.api.send("POST", &format!("/batches/{batch}/skip"), &json!({ "task": member.number }))?;
    trial.history.skipped.insert((batch.to_owned(), member.number), step);
    if step.is_none() {
        trial.history.cancelled.insert(member.child.clone());
    }
    trial.settle()
}
