//! Determines which property is violated when an answer differs from the reference model's.

use base::Index;
use queue::op::{Credential, End, LeaseRef};
use queue::outcome::Grant;
use queue::{Op, Outcome, Query, Rejection, State, TaskId, TaskKey, TaskView};

use crate::model::Model;
use crate::record::{Answer, Export};

/// The property, a description, and the affected task.
pub(crate) type Blame = (&'static str, String, Option<TaskId>);

/// Explains why the outcome of `op` is wrong, given that the model returned `expected`. `closed` returns the attempt
/// and the entry of the last closed grant of a task.
pub(crate) fn outcome(
    model: &Model<'_>,
    op: &Op<'_>,
    answer: &Outcome,
    expected: &Outcome,
    closed: impl Fn(TaskKey) -> Option<(u32, Index)>,
) -> Blame {
    let describe = |what: &str| format!("wrong answer to {what}: {op:?} returned {answer:?}, expected {expected:?}");
    let (id, what) = match (op, answer, expected) {
        (Op::Claim(claim), Outcome::Claimed(granted), Outcome::Claimed(expected)) => {
            return claimed(model, claim.tenant, granted, expected, &describe);
        }
        (Op::Create(create), ..) => {
            let id = match (answer, expected) {
                (Outcome::Created(_), Outcome::Created(_)) => "S16",
                (Outcome::Created(_) | Outcome::Replayed(_), _) if create.key.is_some() => "S7",
                _ => "S8",
            };
            (id, "a creation")
        }
        (
            Op::Extend { lease, .. }
            | Op::Progress { lease, .. }
            | Op::Start(lease)
            | Op::Defer(lease)
            | Op::Save { lease, .. }
            | Op::Log { lease, .. }
            | Op::EndAttempt { lease, .. },
            ..,
        ) => (held(model, op, lease, answer, expected, &closed), "an operation on a lease"),
        (Op::Cancel { tenant, task, .. }, ..) => {
            (if is_foreign(model, tenant, *task) { "S18" } else { "S20" }, "a cancellation")
        }
        (_, Outcome::Redriven(found), Outcome::Redriven(expected)) => (view(found, expected), "a redrive"),
        (Op::Redrive(_) | Op::Readmit(_), ..) => ("S8", "a redrive"),
        (Op::Edit(edit) | Op::Rewrite(edit), ..) => {
            let id = match (answer, expected) {
                (Outcome::Edited(found), Outcome::Edited(expected)) => view(found, expected),
                _ if is_foreign(model, edit.tenant, edit.task) => "S18",
                (Outcome::Edited(_), Outcome::Rejected(Rejection::IsLeased)) => "S4",
                (Outcome::Rejected(Rejection::NotLive), Outcome::Edited(_)) => "S1",
                _ => "S16",
            };
            (id, "an edit")
        }
        (Op::Amend(amend), ..) => {
            let id = match (answer, expected) {
                (Outcome::Edited(found), Outcome::Edited(expected)) => view(found, expected),
                _ if is_foreign(model, amend.tenant, amend.task) => "S18",
                _ => "S16",
            };
            (id, "an amendment of a dead task")
        }
        _ => ("S16", "an operation"),
    };
    (id, describe(what), task_of(op).map(|task| model.task(task.0)))
}

/// Explains why the answer to a read is wrong.
pub(crate) fn read(model: &Model<'_>, query: &Query, answer: &Answer, expected: &Answer) -> Blame {
    let id = match (query, answer, expected) {
        (_, Answer::Found(found), Answer::Found(expected)) => view(found, expected),
        (_, Answer::Missing, Answer::Found(_)) => "S1",
        (Query::Task { tenant, id, .. }, ..) if is_foreign(model, tenant, id.key) => "S18",
        (Query::Task { .. }, ..) => "S2",
        (_, Answer::Operations(_), Answer::Operations(_)) => "I6",
        _ => "S16",
    };
    let task = if let Query::Task { id, .. } = query { Some(*id) } else { None };
    (id, format!("wrong answer to a read: {query:?} returned {answer:?}, expected {expected:?}"), task)
}

/// Returns the task that a client's operation names.
pub(crate) fn task_of(op: &Op<'_>) -> Option<TaskKey> {
    match op {
        Op::Extend { lease, .. }
        | Op::Progress { lease, .. }
        | Op::Start(lease)
        | Op::Defer(lease)
        | Op::Save { lease, .. }
        | Op::Log { lease, .. }
        | Op::EndAttempt { lease, .. } => Some(lease.task),
        Op::Cancel { task, .. } => Some(*task),
        Op::Redrive(redrive) | Op::Readmit(redrive) => Some(redrive.task),
        Op::Edit(edit) | Op::Rewrite(edit) => Some(edit.task),
        Op::Amend(amend) => Some(amend.task),
        Op::Delete(delete) => Some(delete.task),
        Op::Discard(discard) => Some(discard.task),
        _ => None,
    }
}

fn is_foreign(model: &Model<'_>, tenant: &str, task: TaskKey) -> bool {
    model.view(task).is_some_and(|view| *view.tenant != *tenant)
}

/// A claim returned other tasks than expected, or none.
fn claimed(
    model: &Model<'_>,
    tenant: &str,
    granted: &[Grant],
    expected: &[Grant],
    describe: &impl Fn(&str) -> String,
) -> Blame {
    let differs = granted.iter().zip(expected).find(|(one, other)| one.task.id != other.task.id);
    if let Some(grant) = differs.map(|(grant, _)| grant).or_else(|| granted.get(expected.len())) {
        let task = grant.task.id;
        let later = expected.iter().any(|other| other.task.id == task);
        let (id, what) = match model.view(task.key).filter(|view| view.id == task) {
            None => ("S2", "a claim that granted a task that does not exist"),
            Some(view) if &*view.tenant != tenant => ("S18", "a claim that granted another tenant's task"),
            Some(_) if later => ("S12", "a claim that granted a task out of order"),
            Some(view) => match view.state {
                State::Delayed => ("S11", "a claim that granted a delayed task too early"),
                State::Ready if model.stats(&view.tenant, &view.command).pause.is_some() => {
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
        return ("S13", describe("a claim that missed a ready task"), Some(missed.task.id));
    }
    let pairs = || granted.iter().zip(expected);
    let token = |grant: &Grant| (grant.token.attempt, grant.token.index);
    let differs = pairs().find(|(one, other)| one.task != other.task || token(one) != token(other));
    match differs {
        Some((one, other)) if one.task != other.task => {
            (view(&one.task, &other.task), describe("a claim"), Some(one.task.id))
        }
        Some((one, other)) if one.token.attempt != other.token.attempt => {
            ("S9", describe("a claim"), Some(one.task.id))
        }
        Some((one, _)) => ("S16", describe("a claim"), Some(one.task.id)),
        None => {
            ("S16", describe("a claim whose lease has the wrong length"), granted.first().map(|grant| grant.task.id))
        }
    }
}

/// The server decided wrongly whether the caller holds the lease, or returned a wrong consequence.
fn held(
    model: &Model<'_>,
    op: &Op<'_>,
    lease: &LeaseRef<'_>,
    answer: &Outcome,
    expected: &Outcome,
    closed: &impl Fn(TaskKey) -> Option<(u32, Index)>,
) -> &'static str {
    match (answer, expected) {
        (Outcome::Rejected(_), Outcome::Rejected(_)) => "S8",
        (Outcome::Rejected(Rejection::NotLive), _) => "S1",
        (Outcome::Rejected(_), _) => "S16",
        (_, Outcome::Rejected(_)) => match model.view(lease.task) {
            None => "S2",
            Some(view) if &*view.tenant != lease.tenant => "S18",
            Some(view) if view.state == State::Cancelled => "S20",
            Some(view) if matches!(view.state, State::Completed | State::Failed) => match op {
                Op::EndAttempt { end: End::Complete { .. } | End::Fail { .. }, .. } => "S3",
                _ => "S8",
            },
            Some(_) => match (op, lease.credential) {
                (
                    Op::EndAttempt { end: End::Retry { .. } | End::Resubmit { .. } | End::Release { .. }, .. },
                    Credential::Token(token),
                ) if closed(lease.task) == Some((token.attempt, token.index)) => "S8",
                _ => "S4",
            },
        },
        (Outcome::Cancelled(_), _) | (_, Outcome::Cancelled(_)) => "S20",
        (Outcome::DeadLettered { .. }, Outcome::Retried { .. })
        | (Outcome::Retried { .. }, Outcome::DeadLettered { .. }) => "S10",
        (Outcome::Retried { attempts: one, .. }, Outcome::Retried { attempts: other, .. })
        | (Outcome::DeadLettered { attempts: one }, Outcome::DeadLettered { attempts: other })
        | (Outcome::Finished { attempt: one, .. }, Outcome::Finished { attempt: other, .. })
            if one != other =>
        {
            "S9"
        }
        (Outcome::Extended { cancel_requested: one, .. }, Outcome::Extended { cancel_requested: other, .. })
            if one != other =>
        {
            "S20"
        }
        _ => "S16",
    }
}

/// Returns the property that is violated if two views of one task differ.
fn view(found: &TaskView, expected: &TaskView) -> &'static str {
    let dead = |view: &TaskView| view.state == State::Dead;
    match () {
        () if found.id != expected.id => "S16",
        () if found.tenant != expected.tenant => "S18",
        () if (&found.payload, &found.command) != (&expected.payload, &expected.command) => "S2",
        () if dead(found) != dead(expected) => "S10",
        () if (found.attempts, found.max_attempts) != (expected.attempts, expected.max_attempts) => "S9",
        () if found.cancel_requested != expected.cancel_requested => "S20",
        () if (found.state == State::Cancelled) != (expected.state == State::Cancelled) => "S20",
        () if found.result != expected.result => "S3",
        () if found.priority != expected.priority => "S12",
        () if found.idempotency_key != expected.idempotency_key => "S7",
        () => "S14",
    }
}

/// Compares the state of a node with the model at the same position.
pub(crate) fn export(model: &Model<'_>, export: &Export) -> Result<(), Blame> {
    let mut held = export.tasks.iter().peekable();
    for expected in model.tasks() {
        if let Some(extra) = held.next_if(|view| view.id < expected.id) {
            return Err((
                "S2",
                format!("a task exists without an operation that created it: {extra:?}"),
                Some(extra.id),
            ));
        }
        let Some(found) = held.next_if(|view| view.id == expected.id) else {
            return Err(("S1", format!("a task is missing: {expected:?}"), Some(expected.id)));
        };
        if *found != expected {
            return Err((
                view(found, &expected),
                format!("wrong state of a task: found {found:?}, expected {expected:?}"),
                Some(found.id),
            ));
        }
    }
    if let Some(extra) = held.next() {
        return Err(("S2", format!("a task exists without an operation that created it: {extra:?}"), Some(extra.id)));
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
