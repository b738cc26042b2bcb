//! Batches that grow, nest, continue after failures and are larger than one step, and the saved state of tasks.

use base::machine::StateMachine;
use base::rowstore::StoreLook;
use base::{Millis, ShardId};
use queue::batches::listing::{BatchFilter, BatchSearch};
use queue::batches::record::{Found, Page};
use queue::batches::{
    AddTasks, BatchLimit, BatchLimits, BatchOp, BatchRow, BatchState, DependsOn, Description, IfFailed, NewPart,
    Parent, When, batch_id,
};
use queue::op::{Create, End, SetPolicy};
use queue::options::SAVED_BYTES_MAX;
use queue::outcome::Grant;
use queue::queue_policy::{QueueLimits, QueuePolicy};
use queue::{Op, Outcome, Rejection, State};

use crate::batch_steps::{
    DAY, add, adopted, callback, called, complete, create, duties, fail, id, pass, redrive, request, rows, send, task,
    view, whole, with_record,
};
use crate::support::{Shard, claim, lease};

pub(crate) fn after_all(if_failed: IfFailed) -> NewPart<'static> {
    NewPart { after_all: Some(if_failed), ..task("all", &[]) }
}

pub(crate) fn after(name: &'static str, on: &'static str, if_failed: IfFailed) -> NewPart<'static> {
    NewPart { depends_on: vec![DependsOn { name: on, if_failed }], ..task(name, &[]) }
}

/// The request of a running task for more tasks in its batch, or for the child batch `child`.
pub(crate) fn children<'a>(parent: &Grant, key: u8, child: Option<u64>, tasks: Vec<NewPart<'a>>) -> AddTasks<'a> {
    let part = parent.task.options.as_ref().and_then(|options| options.batch.as_ref()).expect("it is in a batch");
    let parent = Parent { batch: batch_id(&part.id).expect("the id is valid"), number: part.number };
    let (id, is_new) = (child.map_or(parent.batch, id), child.is_some());
    let (key, parent) = ([key; 16], Some(parent));
    AddTasks { tenant: "acme", id, is_new, is_sealed: is_new, key, tasks, parent, ..AddTasks::default() }
}

pub(crate) fn finish(shard: &mut Shard, grant: &Grant) {
    shard.apply(&lease(grant).end(End::complete(b"1", "")));
    send(shard);
}

pub(crate) fn state(shard: &Shard, number: u64) -> BatchState {
    view(shard, number).expect("the batch exists").state
}

/// The state of each task: `None` while it waits, `Ready` while it runs.
pub(crate) fn states(shard: &Shard, number: u64) -> Vec<Option<State>> {
    let tasks = view(shard, number).expect("the batch exists").tasks.into_iter();
    tasks.map(|task| task.state.or(task.has_started.then_some(State::Ready))).collect()
}

/// Proposes the entries for which the state machine asks at once, and delivers the outbox after each.
pub(crate) fn catch_up(shard: &mut Shard) {
    send(shard);
    while shard.machine.next_due().overdue {
        shard.tick();
        send(shard);
    }
}

/// Goal: a sealed batch waits for the tasks that a running task adds. A later attempt adds nothing, and a task that has
/// ended cannot add.
#[test]
fn a_running_task_extends_its_batch_once() {
    let mut shard = adopted();
    create(&mut shard, 1, vec![task("", &[]), after_all(IfFailed::Wait), callback(When::Succeeded)]);
    let first = claim(&mut shard, "w").unwrap();
    assert_eq!(add(&mut shard, children(&first, 1, None, vec![task("", &[])])), Outcome::Done);
    shard.apply(&lease(&first).end(End::Release { delay: Millis(0) }));
    shard.restart();
    let grants = [claim(&mut shard, "w").unwrap(), claim(&mut shard, "w").unwrap()];
    assert_eq!(add(&mut shard, children(&first, 1, None, vec![task("", &[])])), Outcome::Done);
    assert_eq!(states(&shard, 1), [Some(State::Ready), None, Some(State::Ready)]);
    let (parent, child) = if grants[0].task.id == first.task.id { (0, 1) } else { (1, 0) };
    finish(&mut shard, &grants[parent]);
    let late = children(&first, 2, None, vec![task("", &[])]);
    assert_eq!(add(&mut shard, late), Outcome::Rejected(Rejection::ParentEnded));
    assert!(claim(&mut shard, "w").is_none());
    finish(&mut shard, &grants[child]);
    assert_eq!(view(&shard, 1).unwrap().tasks.iter().filter(|task| task.result.is_some()).count(), 2);
    assert_eq!(called(&shard, 1), []);
    complete(&mut shard, "2");
    assert_eq!((state(&shard, 1), called(&shard, 1)), (BatchState::Succeeded, vec![When::Succeeded]));
}

/// Goal: a parent follows its child batch through a failure, its time out of memory and a redrive.
#[test]
fn a_child_batch_counts_as_one_task() {
    let mut shard = adopted();
    create(&mut shard, 1, vec![task("", &[]), after_all(IfFailed::Wait)]);
    let parent = claim(&mut shard, "w").unwrap();
    for _ in 0..2 {
        assert_eq!(add(&mut shard, children(&parent, 1, Some(2), vec![task("", &[])])), Outcome::Done);
    }
    finish(&mut shard, &parent);
    assert_eq!((state(&shard, 1), view(&shard, 2).unwrap().parent), (BatchState::Running, Some(id(1))));
    let failed = fail(&mut shard);
    assert_eq!([state(&shard, 1), state(&shard, 2)], [BatchState::Failed; 2]);
    pass(&mut shard, Millis(60_000));
    shard.restart();
    redrive(&mut shard, failed);
    complete(&mut shard, "1");
    for number in [2, 1] {
        assert_eq!(duties(&shard).to_wake, [id(number)]);
        with_record(&mut shard, number, false);
    }
    assert_eq!(states(&shard, 1), [Some(State::Completed), Some(State::Ready), Some(State::Completed)]);
}

/// Goal: a cancellation reaches all descendants, and their depth has a limit.
#[test]
fn a_cancellation_reaches_child_batches() {
    let mut shard = adopted();
    let depth = BatchLimits::DEFAULT.depth as u64;
    create(&mut shard, 0, vec![task("", &[]), callback(When::Ended)]);
    for number in 1..=depth {
        let parent = claim(&mut shard, "w").unwrap();
        assert_eq!(add(&mut shard, children(&parent, number as u8, Some(number), vec![task("", &[])])), Outcome::Done);
        finish(&mut shard, &parent);
    }
    let last = claim(&mut shard, "w").unwrap();
    let too_deep = children(&last, 99, Some(99), Vec::new());
    assert_eq!(add(&mut shard, too_deep), Outcome::Rejected(Rejection::BatchLimit(BatchLimit::Depth)));
    shard.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id: id(0) }));
    send(&mut shard);
    assert_eq!((state(&shard, depth), called(&shard, 0)), (BatchState::Cancelled, Vec::new()));
    assert_eq!(add(&mut shard, children(&last, 98, None, Vec::new())), Outcome::Rejected(Rejection::BatchSealed));
    finish(&mut shard, &last);
    assert_eq!(called(&shard, 0), [When::Ended]);
}

/// Goal: after a failure, each dependent waits, is cancelled with its own dependents, or runs and learns the state.
#[test]
fn a_dependency_states_what_follows_a_failure() {
    use IfFailed::{Cancel, Run, Wait};
    let mut shard = adopted();
    let tasks = [after("w", "a", Wait), after("c", "a", Cancel), after("cc", "c", Cancel), after("r", "cc", Run)];
    create(&mut shard, 1, [task("a", &[])].into_iter().chain(tasks).chain([after_all(Run)]).collect());
    fail(&mut shard);
    let [failed, cancelled, runs] = [State::Failed, State::Cancelled, State::Ready].map(Some);
    assert_eq!(states(&shard, 1), [failed, None, cancelled, cancelled, runs, None]);
    let ran = complete(&mut shard, "1");
    let input = &ran.task.options.as_ref().unwrap().batch.as_ref().unwrap().depends_on[0];
    assert_eq!((input.failure.as_deref(), &*input.task_id), (Some("CANCELLED"), ""));
    assert_eq!(states(&shard, 1)[5], runs, "no other task runs or can start");

    complete(&mut shard, "1");
    create(&mut shard, 2, vec![task("", &[]), task("", &[]), after_all(Cancel)]);
    fail(&mut shard);
    assert_eq!(states(&shard, 2), [failed, runs, cancelled]);
    let too_many = vec![NewPart { name: "", ..after_all(Wait) }; BatchLimits::DEFAULT.after_all + 1];
    let too_many = request(&shard, 3, too_many);
    assert_eq!(add(&mut shard, too_many), Outcome::Rejected(Rejection::BatchLimit(BatchLimit::AfterAll)));
}

/// Creates a batch of 20,000 tasks that wait for its first one. Their numbers exceed the keys of version 0.3.
fn gated(shard: &mut Shard) {
    let first = request(shard, 1, vec![task("gate", &[]), callback(When::Ended)]);
    add(shard, AddTasks { is_sealed: false, ..first });
    for key in 1..=2 {
        let more = request(shard, 1, vec![task("", &["gate"]); 10_000]);
        assert_eq!(add(shard, AddTasks { is_new: false, is_sealed: key == 2, key: [key; 16], ..more }), Outcome::Done);
    }
}

/// Goal: no entry starts more than a step of tasks, the steps continue after a restart, and the closed batch leaves
/// memory in pages that remain readable meanwhile.
#[test]
fn a_large_batch_starts_and_closes_in_steps() {
    let mut shard = adopted();
    let step = BatchLimits::DEFAULT.step as u64;
    gated(&mut shard);
    let gate = claim(&mut shard, "w").unwrap();
    shard.apply(&lease(&gate).end(End::complete(b"1", "")));
    shard.restart();
    shard.tick();
    assert_eq!(view(&shard, 1).unwrap().counts.active, step, "the next step waits for the outbox");
    catch_up(&mut shard);
    assert!(shard.machine.wants_save());
    (0..20_000).for_each(|_| drop(complete(&mut shard, "1")));

    let completed = |shard: &Shard| {
        let Some(Found::Closed(stored)) = shard.batch(&whole(1)) else { panic!("the batch is closed") };
        let page =
            |number| Page::read(&shard.batch_row(BatchRow::Page(id(1), number)).unwrap(), &id(1)).unwrap().unwrap();
        let tasks =
            stored.pages(0).flat_map(|number| page(number).tasks(&whole(1))).chain(view(shard, 1).unwrap().tasks);
        tasks.filter(|task| task.state == Some(State::Completed)).count()
    };
    let mut entries = 0;
    while let Some(wait) = shard.next_due_within(Millis(1_000)) {
        pass(&mut shard, wait);
        entries += 1;
        if entries % 8 == 0 {
            shard.restart();
            assert_eq!(completed(&shard), 20_001);
        }
    }
    shard.restart();
    assert_eq!((entries, completed(&shard), view(&shard, 1).unwrap().counts.completed), (20, 20_001, 20_001));
    assert_eq!(["batches", "batch_tasks", "batch_results"].map(|table| rows(&shard, table)), [0; 3]);
    pass(&mut shard, Millis(9 * DAY.0));
    shard.restart();
    assert_eq!(rows(&shard, "batch_pages"), 0);
}

/// Goal: a large batch is cancelled in steps, also across a restart and a repeated request, and ends only after them.
#[test]
fn a_large_batch_is_cancelled_in_steps() {
    let mut shard = adopted();
    gated(&mut shard);
    for _ in 0..2 {
        shard.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id: id(1) }));
        shard.restart();
    }
    let batch = view(&shard, 1).unwrap();
    assert!((1..=3_000).contains(&batch.counts.cancelled) && batch.called.is_empty(), "{:?}", batch.counts);
    catch_up(&mut shard);
    assert_eq!((view(&shard, 1).unwrap().counts.cancelled, called(&shard, 1)), (20_001, vec![When::Ended]));
    pass(&mut shard, DAY);
    assert_eq!(duties(&shard).resident, 1, "it is too large to become dormant");
}

/// Goal: a task that met the limit of its queue when it was added is created after the limit was lowered.
#[test]
fn a_lowered_limit_loses_no_callback() {
    let mut shard = adopted();
    create(&mut shard, 1, vec![task("", &[]), callback(When::Ended)]);
    let limits = QueueLimits { payload_bytes: Some(1), ..QueueLimits::default() };
    let policy = Some(QueuePolicy { limits, ..QueuePolicy::default() }.into());
    shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command: "ended", policy, version: None, by: "" }));
    complete(&mut shard, "1");
    let create = Op::Create(Create::new("acme", "ended", b"{}"));
    assert_eq!(shard.apply(&create), Outcome::Rejected(Rejection::PayloadTooLarge { most: 1 }));
    assert_eq!(&*claim(&mut shard, "w").unwrap().task.command, "ended");
}

/// Goal: a list has each resident, dormant and closed batch once, newest first, whatever the size of its pages and
/// however little time it has. The metrics count those that have not ended.
#[test]
fn batches_are_listed_wherever_they_are() {
    let mut shard = adopted();
    for number in 0..900 {
        let description = Description { name: format!("Batch {}", number % 100).into(), ..Description::default() };
        let request = request(&shard, number, vec![task("", &[]); usize::from(number % 3 == 0)]);
        add(&mut shard, AddTasks { is_sealed: number % 3 != 1, description, ..request });
        pass(&mut shard, Millis(u64::from(number % 7 == 0)));
    }
    pass(&mut shard, Millis(60_000));
    shard.restart();
    assert_eq!(
        (duties(&shard).not_ended, duties(&shard).oldest_not_ended),
        (600, view(&shard, 0).map(|first| first.created_at))
    );
    let list = |filter: BatchFilter, limit, has_time: bool| {
        let (mut search, mut found) = (BatchSearch { tenant: "acme".into(), filter, after: None, limit }, Vec::new());
        let mut look = StoreLook { store: &shard.store, schema: queue::schema() };
        loop {
            let page = search.read(vec![(ShardId(0), &mut look)], &|| has_time).unwrap();
            found.extend(page.found.iter().map(|batch| (batch.created_at, batch.id)));
            search.after = page.next;
            if page.next.is_none() {
                assert!(found.is_sorted_by(|one, next| one > next));
                return found.len();
            }
        }
    };
    for (limit, has_time) in [(1, true), (50, true), (2_000, true), (2_000, false)] {
        assert_eq!(list(BatchFilter::default(), limit, has_time), 900);
    }
    assert_eq!(list(BatchFilter { states: [BatchState::Open].into(), ..BatchFilter::default() }, 50, true), 300);
    assert_eq!(list(BatchFilter { name: Some("Batch 7".into()), ..BatchFilter::default() }, 50, false), 9);
    assert_eq!(list(BatchFilter { name_part: Some("batch 7".into()), ..BatchFilter::default() }, 50, true), 99);
}

/// Goal: saved values reach the next attempt and a redrive, only the holder of the lease saves them, their size has a
/// limit, and a completed task has none.
#[test]
fn a_task_resumes_with_its_saved_state() {
    let mut shard = adopted();
    shard.apply(&Op::Create(Create::new("acme", "work", b"{}")));
    let first = claim(&mut shard, "w").unwrap();
    let save = |shard: &mut Shard, grant, name, value| {
        shard.apply(&Op::Save { lease: lease(grant), values: vec![(name, value)] })
    };
    for (name, value) in [("a", "1"), ("b", "2"), ("a", "3")] {
        assert_eq!(save(&mut shard, &first, name, value), Outcome::Done);
    }
    let large = "7".repeat(SAVED_BYTES_MAX - 4);
    assert_eq!(save(&mut shard, &first, "c", &large), Outcome::Rejected(Rejection::StateTooLarge));
    shard.apply(&lease(&first).end(End::fail(None, "no")));
    shard.restart();
    redrive(&mut shard, first.task.id);
    let second = claim(&mut shard, "w").unwrap();
    assert_eq!(
        second.task.options.as_ref().unwrap().saved,
        [("a".into(), "3".into()), ("b".into(), "2".into())].into()
    );
    assert_eq!(save(&mut shard, &first, "a", "4"), Outcome::Rejected(Rejection::LeaseLost { held: true }));
    assert_eq!(save(&mut shard, &second, "c", &large[1..]), Outcome::Done);
    finish(&mut shard, &second);
    assert_eq!(shard.task(first.task.id).unwrap().options, None);
}
