//! The rules of batches since version 0.5: what runs again, and what a batch keeps.

use base::ShardId;
use base::machine::StateMachine;
use queue::account::Kind;
use queue::batches::IfFailed::{Cancel, Run, Wait};
use queue::batches::record::Found;
use queue::batches::{
    AddTasks, Addition, BatchLimits, BatchOp, BatchState, ChildMatch, HOLDS_SHOWN_MAX, Held, Identity, NewPart, Parent,
    PartRun, Recognition, RedriveBar, Rerun, RoomLimit, Standing, When, redrive_bar,
};
use queue::op::{Create, Edit, End};
use queue::outcome::Grant;
use queue::{Op, Outcome, Rejection, State, TaskId};

use crate::batch_steps::{
    add, adopted, callback, complete, create, current, duties, fail, id, pass, redrive, request, rows, send, task,
    view, whole, with_record,
};
use crate::support::{Shard, claim, lease};
use crate::workflows::{after, after_all, catch_up, children, finish, state, states};

const RUNS: Option<State> = Some(State::Ready);
const DONE: Option<State> = Some(State::Completed);
const FAILED: Option<State> = Some(State::Failed);
const CANCELLED: Option<State> = Some(State::Cancelled);

fn apply(shard: &mut Shard, op: BatchOp<'_>) -> Outcome {
    let outcome = shard.apply(&Op::Batch(op));
    send(shard);
    outcome
}

fn bar(shard: &Shard, task: TaskId) -> Option<RedriveBar> {
    let options = shard.task(task).and_then(|task| task.options).expect("the task exists");
    redrive_bar(options.batch.as_deref().expect("it is in a batch"), view(shard, 1).as_ref())
}

/// Lets all idle batches leave memory, and restarts the shard.
fn rest(shard: &mut Shard) {
    pass(shard, BatchLimits::DEFAULT.idle_for);
    shard.restart();
}

/// Goal: a redrive revives cancelled dependents, repeats what has run on the failure, and leads to a second `ended`.
#[test]
fn a_redrive_repeats_what_followed_the_failure() {
    let mut shard = current();
    let tasks =
        vec![task("a", &[]), after("b", "a", Cancel), after_all(Run), task("", &["all"]), callback(When::Ended)];
    create(&mut shard, 1, tasks);
    let failed = fail(&mut shard);
    let first = ["0", "0", "0"].map(|result| complete(&mut shard, result));
    assert_eq!((states(&shard, 1), &*first[2].task.command), (vec![FAILED, CANCELLED, DONE, DONE], "ended"));
    rest(&mut shard);
    redrive(&mut shard, failed);
    shard.restart();
    with_record(&mut shard, 1, false);
    assert_eq!(states(&shard, 1), [RUNS, None, None, None]);
    let second = ["1", "2", "3", "4"].map(|result| complete(&mut shard, result));
    assert_eq!((state(&shard, 1), shard.inputs(&second[3].task)), (BatchState::Succeeded, vec![Some("3".into())]));
    assert_eq!(&*complete(&mut shard, "0").task.command, "ended");
    shard.restart();
    assert_eq!((duties(&shard).resident, rows(&shard, "batch_results")), (0, 0));
}

/// Goal: a task with outdated inputs ends before it runs again, and its children stop counting at once.
#[test]
fn an_outdated_run_is_discarded_with_its_children() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("a", &[]), after("b", "a", Run)]);
    let failed = fail(&mut shard);
    let outdated = claim(&mut shard, "w").unwrap();
    add(&mut shard, children(&outdated, 1, None, vec![task("x", &[]), task("y", &[])]));
    let child = fail(&mut shard);
    redrive(&mut shard, failed);
    send(&mut shard);
    complete(&mut shard, "1");
    assert_eq!(
        (states(&shard, 1), bar(&shard, child)),
        (vec![DONE, RUNS, CANCELLED, CANCELLED], Some(RedriveBar::Superseded))
    );
    redrive(&mut shard, child);
    send(&mut shard);
    assert!(claim(&mut shard, "w").is_none());
    shard.restart();
    finish(&mut shard, &outdated);
    let again = claim(&mut shard, "w").unwrap();
    assert_eq!(add(&mut shard, children(&again, 2, None, vec![task("x", &[])])), Outcome::Done);
    finish(&mut shard, &again);
    complete(&mut shard, "1");
    assert_eq!((state(&shard, 1), view(&shard, 1).unwrap().counts.completed), (BatchState::Succeeded, 3));
}

/// Goal: a task in its queue does not run with inputs that are known to be outdated.
#[test]
fn an_outdated_task_leaves_its_queue() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("a", &[]), after("b", "a", Run)]);
    let failed = fail(&mut shard);
    redrive(&mut shard, failed);
    send(&mut shard);
    assert_eq!(states(&shard, 1), [RUNS, None]);
    complete(&mut shard, "5");
    let again = claim(&mut shard, "w").unwrap();
    assert_eq!(shard.inputs(&again.task), vec![Some("5".into())]);
}

/// Goal: a replica that restarts after each step of a rerun passes through the same states as one that does not.
#[test]
fn the_steps_of_a_rerun_survive_restarts() {
    let trace = |restarts: bool| {
        let (mut shard, mut trace) = (current(), Vec::new());
        let tasks = [after("b", "a", Cancel), after("c", "b", Run), after("d", "c", Wait), after_all(Run)];
        create(&mut shard, 1, [task("a", &[])].into_iter().chain(tasks).collect());
        let failed = fail(&mut shard);
        let parent = claim(&mut shard, "w").unwrap();
        add(&mut shard, children(&parent, 1, None, vec![task("", &[]); 2]));
        finish(&mut shard, &parent);
        (0..4).for_each(|_| drop(complete(&mut shard, "1")));
        let limits = BatchLimits { step: 1, ..BatchLimits::DEFAULT };
        shard.machine.limit_batches(limits);
        redrive(&mut shard, failed);
        while shard.machine.next_due().overdue {
            if restarts {
                shard.restart();
                shard.machine.limit_batches(limits);
            }
            shard.tick();
            trace.push(view(&shard, 1));
        }
        assert_eq!(states(&shard, 1), [RUNS, None, None, None, None, CANCELLED, CANCELLED]);
        trace
    };
    assert_eq!(trace(true), trace(false));
}

/// Goal: a task that has run on a failure under version 0.4 fails after the redrive, and a rerun repairs it once.
#[test]
fn a_task_without_a_definition_fails_instead_of_keeping_its_result() {
    let mut shard = adopted();
    create(&mut shard, 1, vec![task("", &[]), after_all(Run)]);
    let failed = fail(&mut shard);
    complete(&mut shard, "0");
    apply(&mut shard, BatchOp::AdoptReruns);
    redrive(&mut shard, failed);
    complete(&mut shard, "1");
    assert_eq!((state(&shard, 1), view(&shard, 1).unwrap().tasks[1].standing), (BatchState::Failed, Standing::Lost));
    let (definitions, from) = (vec![(1, task("", &[]).task)], Some(PartRun { number: 1, run: 1 }));
    let rerun = BatchOp::Rerun(Rerun { tenant: "acme", id: id(1), definitions, from });
    assert_eq!(apply(&mut shard, rerun.clone()), Outcome::Done);
    assert_eq!(apply(&mut shard, rerun), Outcome::Rejected(Rejection::RecordChanged));
    complete(&mut shard, "1");
    assert_eq!(state(&shard, 1), BatchState::Succeeded);
}

/// Goal: a skipped task and a task of a cancelled batch are barred, and are cancelled if they are redriven anyway.
#[test]
fn a_barred_task_is_cancelled() {
    for (op, reason) in [
        (BatchOp::Skip { tenant: "acme", id: id(1), number: 0 }, RedriveBar::Skipped),
        (BatchOp::Cancel { tenant: "acme", id: id(1) }, RedriveBar::Cancelled),
    ] {
        let mut shard = current();
        create(&mut shard, 1, vec![task("", &[])]);
        let failed = fail(&mut shard);
        assert_eq!((bar(&shard, failed), apply(&mut shard, op)), (None, Outcome::Done));
        assert_eq!(bar(&shard, failed), Some(reason));
        redrive(&mut shard, failed);
        send(&mut shard);
        assert!(claim(&mut shard, "w").is_none());
    }
}

/// Goal: the results of a child batch stay, outside memory and counted, while a failed callback of its parent can be
/// redriven. A cancellation frees them, and leaves the state as it is.
#[test]
fn results_outlast_the_callbacks_of_the_outermost_batch() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("", &[]), callback(When::Succeeded)]);
    let parent = claim(&mut shard, "w").unwrap();
    add(&mut shard, children(&parent, 1, Some(2), vec![task("", &[])]));
    finish(&mut shard, &parent);
    complete(&mut shard, "100");
    fail(&mut shard);
    let kept = |shard: &mut Shard| {
        rest(shard);
        (duties(shard).resident, rows(shard, "batch_results"), shard.footprint(Kind::Batches).disk)
    };
    assert_eq!(kept(&mut shard), (0, 2, 4));
    with_record(&mut shard, 1, false);
    apply(&mut shard, BatchOp::Cancel { tenant: "acme", id: id(1) });
    assert_eq!(duties(&shard).to_wake, [id(2)]);
    with_record(&mut shard, 2, false);
    assert_eq!((kept(&mut shard), state(&shard, 1)), ((0, 0, 0), BatchState::Succeeded));
}

/// Goal: the cancellation of a failed child batch ends, although it takes steps and its parent is still resident.
#[test]
fn a_cancellation_reaches_a_failed_child_batch() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("", &[])]);
    let parent = claim(&mut shard, "w").unwrap();
    add(&mut shard, children(&parent, 1, Some(2), vec![task("a", &[]), task("", &["a"])]));
    fail(&mut shard);
    shard.machine.limit_batches(BatchLimits { step: 1, ..BatchLimits::DEFAULT });
    apply(&mut shard, BatchOp::Cancel { tenant: "acme", id: id(1) });
    catch_up(&mut shard);
    assert_eq!((states(&shard, 1), states(&shard, 2)), (vec![RUNS, CANCELLED], vec![FAILED, CANCELLED]));
}

/// The request of an attempt for a child batch with a final task and `count` others.
fn child_batch(parent: &Grant, attempt: u64, count: u8) -> AddTasks<'static> {
    let identity = |number: u8| Identity { key: [number; 16], content: number.into() };
    let batch = Some(ChildMatch::Content { frame: [0; 16], whole: identity(100 + count) });
    let known = Recognition { attempt, tasks: (0..=count).map(identity).collect(), batch, ..Recognition::default() };
    let tasks = [after_all(Wait)].into_iter().chain(vec![task("", &[]); count.into()]).collect();
    let request = children(parent, count, Some(10 + u64::from(count)), tasks);
    AddTasks { body: [count; 16], recognition: Some(Box::new(known)), ..request }
}

/// Goal: a later attempt extends a child batch that has succeeded and left memory, whose final task then runs again.
/// Within one attempt, a larger batch is another one.
#[test]
fn a_later_attempt_extends_its_child_batch() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("", &[])]);
    let parent = claim(&mut shard, "w").unwrap();
    let done = |number| Outcome::Added(Addition::Done { id: id(number), has_discarded: false });
    assert_eq!(add(&mut shard, child_batch(&parent, 1, 1)), done(11));
    (0..2).for_each(|_| drop(complete(&mut shard, "1")));
    rest(&mut shard);
    assert!(matches!(shard.batch(&whole(11)), Some(Found::Dormant(_))));
    assert_eq!(add(&mut shard, child_batch(&parent, 2, 2)), Outcome::Added(Addition::Dormant(id(11))));
    with_record(&mut shard, 11, false);
    for outcome in [done(11), Outcome::Added(Addition::Repeated(id(11)))] {
        assert_eq!(add(&mut shard, child_batch(&parent, 2, 2)), outcome);
    }
    assert_eq!((states(&shard, 1), states(&shard, 11)), (vec![RUNS, RUNS], vec![None, DONE, RUNS]));
    (0..2).for_each(|_| drop(complete(&mut shard, "1")));
    assert_eq!(states(&shard, 1), [RUNS, DONE]);
    assert_eq!(add(&mut shard, child_batch(&parent, 2, 3)), done(13));
}

/// Goal: a later attempt neither extends nor replaces a cancelled child batch.
#[test]
fn a_cancelled_child_batch_stays_cancelled() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("", &[])]);
    let parent = claim(&mut shard, "w").unwrap();
    add(&mut shard, child_batch(&parent, 1, 1));
    apply(&mut shard, BatchOp::Cancel { tenant: "acme", id: id(11) });
    let discarded = Outcome::Added(Addition::Done { id: id(11), has_discarded: true });
    assert_eq!(add(&mut shard, child_batch(&parent, 2, 2)), discarded);
    assert_eq!(states(&shard, 1), [RUNS, CANCELLED]);
}

/// Goal: a request is compared with four child batches that share a task with it, and not with a fifth.
#[test]
fn the_search_among_overlapping_child_batches_is_bounded() {
    let extended = Addition::Done { id: id(14), has_discarded: false };
    for (others, addition) in [(3_u8, extended), (4, Addition::Unmatched(id(19)))] {
        let mut shard = current();
        create(&mut shard, 1, vec![task("", &[])]);
        let parent = claim(&mut shard, "w").unwrap();
        let mut ask = |attempt: u64, number: u8, contents: &[u8]| {
            let mut request = child_batch(&parent, attempt, number);
            request.tasks = vec![task("", &[]); contents.len()];
            request.recognition.as_mut().unwrap().tasks =
                contents.iter().map(|content| Identity { key: [*content; 16], content: 0 }).collect();
            add(&mut shard, request)
        };
        for number in 0..others {
            ask(1, number + 1, &[number, 50]);
        }
        ask(1, others + 1, &[others]);
        let expected = Outcome::Added(addition);
        assert_eq!(ask(2, 9, &[0, 1, 2, 3, 4]), expected);
    }
}

/// Goal: children name their parent, although its shard has not reported it yet, and after a restart.
#[test]
fn children_name_their_parent() {
    for child in [None, Some(2)] {
        let mut shard = current();
        create(&mut shard, 3, vec![task("", &[])]);
        let stand_in = claim(&mut shard, "w").unwrap();
        let unsent = request(&shard, 1, vec![task("", &[])]);
        shard.apply(&Op::Batch(BatchOp::Add(unsent)));
        let request = AddTasks {
            id: id(child.unwrap_or(1)),
            parent: Some(Parent { batch: id(1), number: 0 }),
            recognition: Some(Box::new(Recognition { task: Some(stand_in.task.id), ..Recognition::default() })),
            ..children(&stand_in, 1, child, vec![task("a", &[]), task("", &["a"])])
        };
        add(&mut shard, request);
        shard.restart();
        // The real task of the parent. If the batch knows the stand-in, it has cancelled that task.
        if child.is_some() {
            complete(&mut shard, "1");
        }
        for _ in 0..2 {
            let grant = complete(&mut shard, "1");
            let part = grant.task.options.as_ref().and_then(|options| options.batch.as_deref()).unwrap();
            assert_eq!(part.parent.as_deref(), Some(stand_in.task.id.to_string().as_str()));
        }
    }
}

/// Goal: child batches do not expire before their parent. After it, a finished one closes, a failed one can expire, and
/// no result is left.
#[test]
fn nested_batches_expire_from_the_outside() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("", &[])]);
    let parent = claim(&mut shard, "w").unwrap();
    for child in [2_u8, 3] {
        add(&mut shard, children(&parent, child, Some(child.into()), vec![task("a", &[])]));
    }
    finish(&mut shard, &parent);
    complete(&mut shard, "1");
    fail(&mut shard);
    pass(&mut shard, BatchLimits::DEFAULT.kept_for);
    for child in [2, 3] {
        assert_eq!(with_record(&mut shard, child, true), Outcome::Rejected(Rejection::RecordChanged));
    }
    assert_eq!(with_record(&mut shard, 1, true), Outcome::Done);
    assert_eq!(duties(&shard).to_wake, [id(2)]);
    with_record(&mut shard, 2, false);
    assert_eq!(with_record(&mut shard, 3, true), Outcome::Done);
    shard.restart();
    assert!((1..=3).all(|number| matches!(shard.batch(&whole(number)), Some(Found::Closed(_)))));
    assert_eq!(rows(&shard, "batch_results"), 0);
}

/// Goal: the children of a skipped task still count, and only the skip that changes the outcome repeats `ended`.
#[test]
fn a_skip_keeps_the_children_of_its_task() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("", &[]), callback(When::Ended)]);
    let parent = claim(&mut shard, "w").unwrap();
    add(&mut shard, children(&parent, 1, None, vec![task("", &[])]));
    shard.apply(&lease(&parent).end(End::fail(None, "no")));
    fail(&mut shard);
    assert_eq!(&*complete(&mut shard, "1").task.command, "ended");
    for (number, expected) in [(0, (BatchState::Failed, false)), (2, (BatchState::Succeeded, true))] {
        apply(&mut shard, BatchOp::Skip { tenant: "acme", id: id(1), number });
        assert_eq!((state(&shard, 1), claim(&mut shard, "w").is_some()), expected);
    }
}

/// Goal: the retry of a request that version 0.4 has recorded adds nothing, and causes no warning.
#[test]
fn a_request_of_the_earlier_rules_is_recognised() {
    let mut shard = adopted();
    create(&mut shard, 1, vec![task("", &[])]);
    let retry = child_batch(&claim(&mut shard, "w").unwrap(), 2, 1);
    add(&mut shard, AddTasks { body: [0; 16], recognition: None, ..retry.clone() });
    apply(&mut shard, BatchOp::AdoptReruns);
    assert_eq!(add(&mut shard, retry), Outcome::Added(Addition::Done { id: id(11), has_discarded: false }));
    assert_eq!((states(&shard, 1).len(), states(&shard, 11).len()), (2, 2));
}

/// Goal: held tasks wait and keep their batch running, which names a limited number of their queues.
#[test]
fn held_tasks_count_as_waiting() {
    let mut shard = current();
    let queues: Vec<String> = (0..=HOLDS_SHOWN_MAX).map(|number| format!("q{number}")).collect();
    let tasks = queues.iter().map(|queue| Create::new("acme", queue, b"1"));
    let tasks = tasks.map(|create| NewPart { shard: ShardId(1), task: create, ..task("", &[]) }).collect();
    let request = request(&shard, 1, tasks);
    shard.apply(&Op::Batch(BatchOp::Add(request)));
    for number in 0..queues.len() as u32 {
        shard.apply(&Op::Batch(BatchOp::Held(Held { id: id(1), number, limit: RoomLimit::Tasks, bytes: 20 })));
    }
    rest(&mut shard);
    let batch = view(&shard, 1).unwrap();
    assert_eq!((batch.state, batch.counts.waiting as usize, batch.in_transit), (BatchState::Running, queues.len(), 0));
    assert_eq!(batch.progress.unwrap().held_by.len(), HOLDS_SHOWN_MAX);
    shard.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id: id(1) }));
    assert_eq!(view(&shard, 1).unwrap().in_transit, queues.len());
}

/// Goal: the dependent of a skipped task still waits for the dependency of that task, also after a restart.
#[test]
fn a_skip_keeps_the_order() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("a", &[]), task("b", &["a"]), task("c", &["b"])]);
    apply(&mut shard, BatchOp::Skip { tenant: "acme", id: id(1), number: 1 });
    shard.restart();
    assert_eq!(states(&shard, 1), [RUNS, None, None]);
    complete(&mut shard, "1");
    assert_eq!(states(&shard, 1), [DONE, CANCELLED, RUNS]);
}

/// Goal: a new payload supersedes the children of a task and frees their names, also after a restart.
#[test]
fn a_revision_survives_a_restart() {
    let mut shard = current();
    create(&mut shard, 1, vec![task("p", &[])]);
    let parent = claim(&mut shard, "w").unwrap();
    add(&mut shard, children(&parent, 1, None, vec![task("x", &["p"])]));
    let key = parent.task.id.key;
    shard.apply(&Op::Cancel { tenant: "acme", task: key, reason: "", force: true });
    redrive(&mut shard, parent.task.id);
    let payload = Some(b"2".as_slice());
    let edit = Edit {
        version: None,
        tenant: "acme",
        task: key,
        priority: None,
        schedule: None,
        payload,
        max_attempts: None,
        webhook: None,
    };
    shard.apply(&Op::Rewrite(edit));
    shard.restart();
    let parent = claim(&mut shard, "w").unwrap();
    add(&mut shard, children(&parent, 2, None, vec![task("x", &["p"])]));
    finish(&mut shard, &parent);
    assert_eq!(states(&shard, 1), [DONE, CANCELLED, RUNS]);
}
