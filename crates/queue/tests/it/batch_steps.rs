//! The steps that tests of batches share.

use base::{Millis, ShardId};
use queue::batches::record::Found;
use queue::batches::{AddTasks, BatchId, BatchOf, BatchOp, BatchView, NewPart, When, new_id};
use queue::op::{Create, End, Redrive};
use queue::outcome::Grant;
use queue::{Answer, Op, Outcome, Query, TaskId, codec};

use crate::support::{INFO, Shard, claim, lease};

pub(crate) const DAY: Millis = Millis(24 * 3_600_000);

/// Returns a shard with the newest rules.
pub(crate) fn current() -> Shard {
    let mut shard = Shard::new(1_767_225_600_000);
    assert_eq!(shard.apply(&Op::Batch(BatchOp::AdoptReruns)), Outcome::Done);
    shard
}

/// Returns a shard with the rules of version 0.4.
pub(crate) fn adopted() -> Shard {
    let mut shard = Shard::new(1_767_225_600_000);
    assert_eq!(shard.apply(&Op::Batch(BatchOp::Adopt)), Outcome::Done);
    shard
}

pub(crate) fn id(number: u64) -> BatchId {
    new_id(INFO.shard, (u128::from(base::rng::mix(number)) << 64 | u128::from(number)).to_be_bytes())
}

pub(crate) fn task<'a>(name: &'a str, depends_on: &[&'a str]) -> NewPart<'a> {
    let task = Create::new("acme", "work", b"{}");
    NewPart {
        name,
        depends_on: depends_on.iter().map(|name| (*name).into()).collect(),
        after_all: None,
        when: None,
        shard: ShardId(0),
        task,
    }
}

pub(crate) fn callback(when: When) -> NewPart<'static> {
    NewPart { when: Some(when), task: Create::new("acme", when.name(), b"{}"), ..task("", &[]) }
}

/// A request that creates a sealed batch.
pub(crate) fn request<'a>(shard: &Shard, number: u64, tasks: Vec<NewPart<'a>>) -> AddTasks<'a> {
    AddTasks {
        tenant: "acme",
        id: id(number),
        is_new: true,
        absent_at: shard.entry(),
        is_sealed: true,
        tasks,
        ..AddTasks::default()
    }
}

pub(crate) fn add(shard: &mut Shard, request: AddTasks<'_>) -> Outcome {
    let outcome = shard.apply(&Op::Batch(BatchOp::Add(request)));
    send(shard);
    outcome
}

pub(crate) fn create(shard: &mut Shard, number: u64, tasks: Vec<NewPart<'_>>) {
    assert_eq!(add(shard, request(shard, number, tasks)), Outcome::Done, "batch {number}");
}

/// Delivers the outbox, as the leader does.
pub(crate) fn send(shard: &mut Shard) {
    while let (Answer::Outbox(mut dispatches), _) = shard.query(&Query::Outbox)
        && let Some(dispatch) = dispatches.pop()
    {
        for operation in [dispatch.operation, dispatch.confirmation] {
            assert_eq!(shard.apply(&codec::decode(&operation).expect("it was encoded")), Outcome::Done);
        }
    }
}

pub(crate) fn complete(shard: &mut Shard, result: &str) -> Grant {
    let grant = claim(shard, "w").expect("a task is ready");
    shard.apply(&lease(&grant).end(End::complete(result.as_bytes(), "")));
    send(shard);
    grant
}

pub(crate) fn fail(shard: &mut Shard) -> TaskId {
    let grant = claim(shard, "w").expect("a task is ready");
    shard.apply(&lease(&grant).end(End::fail(None, "no")));
    send(shard);
    grant.task.id
}

pub(crate) fn redrive(shard: &mut Shard, task: TaskId) {
    let view = shard.task(task).expect("the task exists");
    let (ended_at, record) = (view.ended_at.expect("it has ended"), shard.record(view));
    let (keep_attempts, priority, delay) = (false, None, Millis(0));
    let redrive = Redrive { tenant: "acme", task: task.key, ended_at, record: &record, keep_attempts, priority, delay };
    assert!(matches!(shard.apply(&Op::Redrive(redrive)), Outcome::Redriven(_)));
}

pub(crate) fn whole(number: u64) -> BatchOf {
    BatchOf { id: id(number), from: 0, limit: usize::MAX }
}

pub(crate) fn view(shard: &Shard, number: u64) -> Option<BatchView> {
    shard.batch(&whole(number)).map(|found| found.view(&whole(number)))
}

pub(crate) fn called(shard: &Shard, number: u64) -> Vec<When> {
    view(shard, number).expect("the batch exists").called.into_iter().map(|(when, _)| when).collect()
}

pub(crate) fn duties(shard: &Shard) -> queue::batches::BatchDuties {
    let (Answer::BatchDuties(duties), _) = shard.query(&Query::BatchDuties) else { panic!("asked for duties") };
    duties
}

/// Proposes `Wake` or `Expire` with the record of a dormant batch.
pub(crate) fn with_record(shard: &mut Shard, number: u64, expires: bool) -> Outcome {
    let Some(Found::Dormant(stored)) = shard.batch(&whole(number)) else { panic!("batch {number} is not dormant") };
    let (id, updated_at, record) = (id(number), stored.updated_at(), stored.record());
    let op =
        if expires { BatchOp::Expire { id, updated_at, record } } else { BatchOp::Wake { id, updated_at, record } };
    let outcome = shard.apply(&Op::Batch(op));
    send(shard);
    outcome
}

pub(crate) fn pass(shard: &mut Shard, time: Millis) {
    shard.advance(time);
    shard.tick();
}

pub(crate) fn rows(shard: &Shard, table: &str) -> usize {
    let tables = shard.tables();
    tables.lines().find_map(|line| line.strip_prefix(table)?.strip_prefix(' ')?.parse().ok()).expect("the table exists")
}
