//! Determines which property is violated when an answer differs from the reference model's.

use crate::model::Model;
use crate::record::{Answer, Call, Credential, Export, Grant, Lease, Name, Rejection, State, Task, View};

/// The property, a description, and the affected task.
pub(crate) type Blame = (&'static str, String, Option<Task>);

/// Explains why `answer` is wrong, given that the model returned `expected`. `closed`: the task whose grant the
/// operation closed last.
pub(crate) fn answer(
    model: &Model,
    call: &Call,
    answer: &Answer,
    expected: &Answer,
    closed: impl Fn(Task) -> Option<(u32, u64)>,
) -> Blame {
    let describe = |what: &str| format!("wrong answer to {what}: {call:?} returned {answer:?}, expected {expected:?}");
    match (call, answer, expected) {
        (Call::Claim(claim), Answer::Claimed(granted), Answer::Claimed(expected)) => {
            claimed(model, claim.tenant, granted, expected, &describe)
        }
        (Call::Create(create), ..) => {
            let id = match (answer, expected) {
                (Answer::Created { .. }, Answer::Created { .. }) => "S16",
                (Answer::Created { .. } | Answer::Replayed(_), _)
                    if create.key.is_some() || create.session.is_some() =>
                {
                    "S7"
                }
                _ => "S8",
            };
            (id, describe("a creation"), None)
        }
        (
            Call::Extend { lease, .. }
            | Call::Save { lease, .. }
            | Call::Log { lease, .. }
            | Call::Release { lease, .. }
            | Call::Nack { lease, .. }
            | Call::Complete { lease, .. }
            | Call::Fail { lease, .. },
            ..,
        ) => held(model, call, lease, answer, expected, &closed, &describe),
        (Call::Cancel { tenant, task, .. }, ..) => {
            let foreign = model.view(*task).is_some_and(|view| view.tenant != *tenant);
            (if foreign { "S18" } else { "S20" }, describe("a cancellation"), Some(*task))
        }
        (Call::Redrive(redrive), Answer::Redriven(found), Answer::Redriven(expected)) => {
            (view(found, expected), describe("a redrive"), Some(redrive.task))
        }
        (Call::Redrive(redrive), ..) => ("S8", describe("a redrive"), Some(redrive.task)),
        (Call::Edit(edit), ..) => {
            let foreign = model.view(edit.task).is_some_and(|view| view.tenant != edit.tenant);
            let id = match (answer, expected) {
                (Answer::Edited(found), Answer::Edited(expected)) => view(found, expected),
                _ if foreign => "S18",
                (Answer::Edited(_), Answer::Rejected(Rejection::IsLeased)) => "S4",
                (Answer::Rejected(Rejection::NotLive), Answer::Edited(_)) => "S1",
                _ => "S16",
            };
            (id, describe("an edit"), Some(edit.task))
        }
        (Call::Amend(amend), ..) => {
            let foreign = model.view(amend.task).is_some_and(|view| view.tenant != amend.tenant);
            let id = match (answer, expected) {
                (Answer::Edited(found), Answer::Edited(expected)) => view(found, expected),
                _ if foreign => "S18",
                _ => "S16",
            };
            (id, describe("an amendment of a dead task"), Some(amend.task))
        }
        (Call::Read { tenant, task, .. }, ..) => {
            let id = match (answer, expected) {
                (Answer::Found(found), Answer::Found(expected)) => view(found, expected),
                (Answer::Missing, Answer::Found(_)) => "S1",
                _ if model.view(*task).is_some_and(|view| view.tenant != *tenant) => "S18",
                _ => "S2",
            };
            (id, describe("a read"), Some(*task))
        }
        (Call::Operations { .. }, Answer::Operations(_), Answer::Operations(_)) => {
            ("I6", describe("a list of bulk operations"), None)
        }
        _ => ("S16", describe("an operation"), None),
    }
}

/// A claim returned other tasks than expected, or none.
fn claimed(
    model: &Model,
    tenant: Name,
    granted: &[Grant],
    expected: &[Grant],
    describe: &impl Fn(&str) -> String,
) -> Blame {
    let differs = granted.iter().zip(expected).find(|(one, other)| one.task.task != other.task.task);
    if let Some(grant) = differs.map(|(grant, _)| grant).or_else(|| granted.get(expected.len())) {
        let task = grant.task.task;
        let later = expected.iter().any(|other| other.task.task == task);
        let (id, what) = match model.view(task) {
            None => ("S2", "a claim that granted a task that does not exist"),
            Some(view) if view.tenant != tenant => ("S18", "a claim that granted another tenant's task"),
            Some(_) if later => ("S12", "a claim that granted a task out of order"),
            Some(view) => match view.state {
                State::Delayed => ("S11", "a claim that granted a delayed task too early"),
                State::Ready if model.stats(view.tenant, view.command).pause.is_some() => {
                    ("S12", "a claim that granted a task of a paused queue")
                }
                State::Ready => ("S12", "a claim that granted a task out of order"),
                State::Leased => ("S4", "a claim that granted a leased task"),
                State::Cancelled => ("S20", "a claim that granted a cancelled task"),
                State::Completed | State::Failed | State::Dead => ("S4", "a claim that granted a task that has ended"),
            },
        };
        return (id, describe(what), Some(task));
    }
    if let Some(missed) = expected.get(granted.len()) {
        return ("S13", describe("a claim that missed a ready task"), Some(missed.task.task));
    }
    let pairs = || granted.iter().zip(expected);
    let token = |grant: &Grant| (grant.token.attempt, grant.token.index);
    let differs = pairs().find(|(one, other)| one.task != other.task || token(one) != token(other));
    match differs {
        Some((one, other)) if one.task != other.task => {
            (view(&one.task, &other.task), describe("a claim"), Some(one.task.task))
        }
        Some((one, other)) if one.token.attempt != other.token.attempt => {
            ("S9", describe("a claim"), Some(one.task.task))
        }
        Some((one, _)) => ("S16", describe("a claim"), Some(one.task.task)),
        None => {
            ("S16", describe("a claim whose lease has the wrong length"), granted.first().map(|grant| grant.task.task))
        }
    }
}

/// The server decided wrongly whether the caller holds the lease, or returned a wrong consequence.
fn held(
    model: &Model,
    call: &Call,
    lease: &Lease,
    answer: &Answer,
    expected: &Answer,
    closed: &impl Fn(Task) -> Option<(u32, u64)>,
    describe: &impl Fn(&str) -> String,
) -> Blame {
    let now = model.view(lease.task);
    let id = match (answer, expected) {
        (Answer::Rejected(_), Answer::Rejected(_)) => "S8",
        (Answer::Rejected(Rejection::NotLive), _) => "S1",
        (Answer::Rejected(_), _) => "S16",
        (_, Answer::Rejected(_)) => match now {
            None => "S2",
            Some(view) if view.tenant != lease.tenant => "S18",
            Some(view) if view.state == State::Cancelled => "S20",
            Some(view) if matches!(view.state, State::Completed | State::Failed) => match call {
                Call::Complete { .. } | Call::Fail { .. } => "S3",
                _ => "S8",
            },
            Some(_) => match (call, lease.by) {
                (Call::Nack { .. } | Call::Release { .. }, Credential::Token(token))
                    if closed(lease.task) == Some((token.attempt, token.index)) =>
                {
                    "S8"
                }
                _ => "S4",
            },
        },
        (Answer::Cancelled, _) | (_, Answer::Cancelled) => "S20",
        (Answer::Deadlettered { .. }, Answer::Retried { .. })
        | (Answer::Retried { .. }, Answer::Deadlettered { .. }) => "S10",
        (Answer::Retried { attempts: one, .. }, Answer::Retried { attempts: other, .. })
        | (Answer::Deadlettered { attempts: one }, Answer::Deadlettered { attempts: other })
        | (Answer::Finished { attempt: one }, Answer::Finished { attempt: other })
            if one != other =>
        {
            "S9"
        }
        (Answer::Extended { cancel_requested: one, .. }, Answer::Extended { cancel_requested: other, .. })
            if one != other =>
        {
            "S20"
        }
        _ => "S16",
    };
    (id, describe("an operation on a lease"), Some(lease.task))
}

/// Returns the property that is violated if two views of one task differ.
fn view(found: &View, expected: &View) -> &'static str {
    let dead = |view: &View| view.state == State::Dead;
    match () {
        () if found.task != expected.task => "S16",
        () if found.tenant != expected.tenant => "S18",
        () if (found.payload, found.command) != (expected.payload, expected.command) => "S2",
        () if dead(found) != dead(expected) => "S10",
        () if (found.attempts, found.max_attempts) != (expected.attempts, expected.max_attempts) => "S9",
        () if found.cancel_requested != expected.cancel_requested => "S20",
        () if (found.state == State::Cancelled) != (expected.state == State::Cancelled) => "S20",
        () if found.result != expected.result => "S3",
        () if found.priority != expected.priority => "S12",
        () if found.key != expected.key => "S7",
        () => "S14",
    }
}

/// Compares the state of a node with the model at the same position.
pub(crate) fn export(model: &Model, export: &Export) -> Result<(), Blame> {
    let mut held = export.tasks.iter().peekable();
    for expected in model.tasks() {
        if let Some(extra) = held.next_if(|view| view.task < expected.task) {
            return Err((
                "S2",
                format!("a task exists without an operation that created it: {extra:?}"),
                Some(extra.task),
            ));
        }
        let Some(found) = held.next_if(|view| view.task == expected.task) else {
            return Err(("S1", format!("a task is missing: {expected:?}"), Some(expected.task)));
        };
        if *found != expected {
            return Err((
                view(found, &expected),
                format!("wrong state of a task: found {found:?}, expected {expected:?}"),
                Some(found.task),
            ));
        }
    }
    if let Some(extra) = held.next() {
        return Err(("S2", format!("a task exists without an operation that created it: {extra:?}"), Some(extra.task)));
    }
    let mut keys: Vec<_> = model.bound().collect();
    keys.sort_unstable();
    if keys != export.keys {
        let differs = keys.iter().find(|key| !export.keys.contains(key));
        let differs = differs.or_else(|| export.keys.iter().find(|key| !keys.contains(key))).copied();
        let task = differs.map(|bound| bound.task);
        return Err((
            "S7",
            format!("an idempotency key is bound either only on the node or only in the model: {differs:?}"),
            task,
        ));
    }
    let queues: Vec<_> = model.queues().collect();
    if queues != export.queues {
        let differs = queues.iter().find(|queue| !export.queues.contains(queue));
        return Err(("I6", format!("wrong queue statistics: expected {differs:?}, found {:?}", export.queues), None));
    }
    if !model.operations().eq(export.operations.iter().cloned()) {
        let differs = model.operations().find(|operation| !export.operations.contains(operation));
        let what = format!("wrong state of a bulk operation: expected {differs:?}, found {:?}", export.operations);
        return Err(("I6", what, None));
    }
    if !model.callbacks().eq(export.callbacks.iter().copied()) {
        let differs = model.callbacks().find(|due| !export.callbacks.contains(due));
        let differs =
            differs.or_else(|| export.callbacks.iter().copied().find(|due| !model.callbacks().any(|own| own == *due)));
        let what = format!("a callback is due either only on the node or only in the model: {differs:?}");
        return Err(("S22", what, differs.map(|due| due.task)));
    }
    Ok(())
}
