//! A redriven task passes the rules for new ones: unique keys, order and limits, alone and in bulk.

use std::sync::Arc;

use base::Millis;
use base::machine::{Admission, StateMachine};
use base::rowstore::StoreLook;
use queue::bulk::steps::{Ahead, Plan};
use queue::bulk::{BulkKind, BulkState, Hold, Operation};
use queue::op::{Create, End, Redrive, SetPolicy};
use queue::options::TaskMetadata;
use queue::queue_policy::{QueueLimits, QueuePolicy};
use queue::search::Filter;
use queue::{Answer, Op, Outcome, Query, Rejection, State, TaskId, codec};

use crate::batch_steps;
use crate::room::{limit_pending, limit_tasks, settle};
use crate::support::{INFO, Shard, claim, lease};

const START: u64 = 1_767_225_600_000;
const ORDERED: &str = r#"{"orderingKey":"o"}"#;
const UNIQUE: &str = r#"{"idempotencyMode":"untilEnded"}"#;

/// Creates a task, or returns the one that holds its unique key.
fn create(shard: &mut Shard, json: &str) -> TaskId {
    let options = TaskMetadata::from_json(json).expect("the options are valid");
    let create = Create { options, ..Create::new("acme", "mail", b"1") };
    match shard.apply(&Op::Create(if json.contains("idempotencyMode") { create.keyed("k") } else { create })) {
        Outcome::Created(created) => created.id,
        Outcome::Replayed(first) => first,
        other => panic!("{other:?}"),
    }
}

fn cancel(shard: &mut Shard, id: TaskId) -> TaskId {
    shard.apply(&Op::Cancel { tenant: "acme", task: id.key, reason: "", force: true });
    id
}

fn cancelled(shard: &mut Shard, options: &str) -> TaskId {
    let id = create(shard, options);
    cancel(shard, id)
}

/// Redrives a task, and returns its rejection.
fn redrive(shard: &mut Shard, id: TaskId) -> Option<Rejection> {
    let task = shard.task(id).expect("it is kept");
    let (ended_at, delay, priority) = (task.ended_at.expect("it has ended"), Millis(0), None);
    let record = &shard.record(task);
    let redrive = Redrive { tenant: "acme", task: id.key, ended_at, record, keep_attempts: false, delay, priority };
    let Outcome::Rejected(rejection) = shard.apply(&Op::Readmit(redrive)) else { return None };
    Some(rejection)
}

/// Completes all tasks that can start, and returns them in that order.
fn work(shard: &mut Shard) -> Vec<TaskId> {
    let mut done = Vec::new();
    while let Some(grant) = claim(shard, "w1") {
        shard.apply(&lease(&grant).end(End::complete(b"{}", "")));
        done.push(grant.task.id);
    }
    done
}

/// Begins to redrive all cancelled tasks.
fn begin(shard: &mut Shard, rate: u64) -> Plan {
    let plan = Plan {
        kind: BulkKind::DeadRedrive,
        filter: Filter { states: [State::Cancelled].into(), ..Filter::of(&"acme".into()) },
        keep_attempts: false,
        clears_saved: false,
        priority: None,
        delay: Millis(0),
        reason: String::new(),
        force: false,
        rate,
        dry_run: false,
        waits_for_room: true,
        is_checked: true,
    };
    assert_eq!(shard.apply(&Op::BulkStart(plan.begin([1; 16], b"{}", false, "ann"))), Outcome::Done);
    plan
}

fn operation(shard: &Shard) -> Operation {
    let query = Query::Operations { tenant: None, running: false };
    let (Answer::Operations(all), _) = shard.query(&query) else { panic!("asked for operations") };
    all.into_iter().next().expect("it has begun")
}

/// Takes the next step as a new leader does after a restart. Returns whether the step needed an entry.
fn step(shard: &mut Shard, plan: &Plan) -> bool {
    shard.restart();
    let (operation, mut ahead) = (operation(shard), Ahead::default());
    let page = loop {
        let (mut listing, _) = ahead.search(plan, &operation, 1);
        let mut look = StoreLook { store: &shard.store, schema: queue::schema() };
        let reached = listing.read(vec![(INFO.shard, &mut look)], &|| true).expect("rows in memory can be read");
        if let Some(page) = ahead.page(&operation, listing.found, listing.places, &reached) {
            break page;
        }
    };
    let bytes = plan.step(&operation, &page);
    let is_proposed = matches!(shard.machine.admit(&bytes, &mut Vec::new()), Admission::Propose);
    if is_proposed {
        assert_eq!(shard.apply(&codec::decode(&bytes).expect("it was encoded here")), Outcome::Done);
    }
    is_proposed
}

/// Goal: a key that is freed and bound again between two checkpoints survives a restart.
#[test]
fn a_redriven_task_takes_its_unique_key_again() {
    let shard = &mut Shard::new(START);
    let [first, second] = [UNIQUE; 2].map(|options| cancelled(shard, options));
    assert_eq!(redrive(shard, first), None);
    shard.restart();
    assert_eq!(redrive(shard, second), Some(Rejection::KeyConflict { first }));
    assert_eq!(create(shard, UNIQUE), first);
    cancel(shard, first);
    assert_eq!(redrive(shard, second), None);
    assert_eq!(work(shard), [second]);
    shard.restart();
    assert!(shard.tables().contains("idempotency 0\n"), "{}", shard.tables());
}

#[test]
fn a_redriven_task_replaces_only_an_older_one() {
    let shard = &mut Shard::new(START);
    let [old, new] = [r#"{"idempotencyMode":"replace"}"#; 2].map(|options| cancelled(shard, options));
    assert_eq!([redrive(shard, old), redrive(shard, new)], [None, None]);
    assert_eq!(redrive(shard, old), Some(Rejection::KeyConflict { first: new }));
    assert_eq!(work(shard), [new]);
}

/// Goal: redriven tasks run before newer ones, whatever the order of the redrives. A leased task keeps the turn.
#[test]
fn a_redriven_task_returns_to_its_place() {
    for options in [ORDERED, r#"{"orderingKey":"o","fairnessKey":"f"}"#] {
        let shard = &mut Shard::new(START);
        let ended = [options; 4].map(|options| cancelled(shard, options));
        let live = [options; 2].map(|options| create(shard, options));
        for place in [2, 3, 1] {
            assert_eq!(redrive(shard, ended[place]), None);
            shard.restart();
        }
        assert_eq!(claim(shard, "w1").map(|grant| grant.task.id), Some(ended[1]));
        assert_eq!(redrive(shard, ended[0]), None);
        assert!(work(shard).is_empty());
        cancel(shard, ended[1]);
        assert_eq!(work(shard), [ended[0], ended[2], ended[3], live[0], live[1]]);
    }
}

/// Goal: a task between two attempts lets an older one pass, but no newer one, until it has ended.
#[test]
fn a_task_in_its_backoff_keeps_its_place() {
    for is_cancelled in [false, true] {
        let shard = &mut Shard::new(START);
        let old = cancelled(shard, ORDERED);
        let [retried, new] = [ORDERED; 2].map(|options| create(shard, options));
        let grant = claim(shard, "w1").expect("it is ready");
        shard.apply(&lease(&grant).end(End::retry(Millis(1_000), "no")));
        assert_eq!(redrive(shard, old), None);
        shard.restart();
        if is_cancelled {
            cancel(shard, retried);
            assert_eq!(work(shard), [old, new]);
        } else {
            assert_eq!(work(shard), [old]);
            shard.restart();
            shard.advance(Millis(1_000));
            assert_eq!(work(shard), [retried, new]);
        }
    }
}

/// Goal: at one task a step, a fast worker still gets the tasks of a key in order. Other tasks keep the rate.
#[test]
fn a_slow_redrive_keeps_the_order() {
    let shard = &mut Shard::new(START);
    let ordered = [ORDERED; 6].map(|options| create(shard, options));
    for place in [3, 0, 2, 1] {
        cancel(shard, ordered[place]);
    }
    let plain = [""; 2].map(|options| cancelled(shard, options));
    let plan = begin(shard, 1);
    for expected in [&ordered[..], &plain[..1], &plain[1..]] {
        assert!(step(shard, &plan));
        assert_eq!(work(shard), expected);
    }
    assert_eq!(operation(shard).state, BulkState::Succeeded);
}

/// Goal: a step stays bounded, however many tasks a key has. They keep their order across the steps.
#[test]
fn a_step_returns_at_most_500_tasks_of_a_key() {
    let shard = &mut Shard::new(START);
    let ids: Vec<TaskId> = (0..502).map(|_| create(shard, ORDERED)).collect();
    for id in ids[..501].iter().rev() {
        cancel(shard, *id);
    }
    let plan = begin(shard, 1);
    for changed in [500, 501] {
        assert!(step(shard, &plan));
        assert_eq!(operation(shard).changed, changed);
    }
    assert_eq!(work(shard), ids);
}

/// Goal: a full queue loses no task of a redrive, counts none twice, and costs no entries.
#[test]
fn a_bulk_redrive_waits_for_room() {
    let shard = &mut Shard::new(START);
    let ids = [UNIQUE, UNIQUE, "", "", ""].map(|options| cancelled(shard, options));
    let limits = QueueLimits { pending: Some(2), ..QueueLimits::default() };
    let policy = Some(Arc::new(QueuePolicy { limits, ..QueuePolicy::default() }));
    shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command: "mail", policy, version: None, by: "ann" }));
    let plan = begin(shard, 100);
    assert_eq!([step(shard, &plan), step(shard, &plan)], [true, false]);
    assert_eq!(operation(shard).held_by(), [Hold { command: "mail".into(), limit: "maxPending".into() }]);
    assert_eq!(work(shard), [ids[0], ids[2]]);
    assert!(step(shard, &plan));
    assert_eq!(work(shard), [ids[3], ids[4]]);
    let done = operation(shard);
    assert_eq!((done.state, done.changed, done.skipped, done.held_by().len()), (BulkState::Succeeded, 4, 1, 0));
    assert_eq!(done.details.expect("it is checked").skipped_by["uniqueKey"], 1);
}

/// Goal: the next room goes to a waiting redrive, also after a restart. Held tasks continue when it ends or stops.
#[test]
fn a_bulk_redrive_comes_before_held_tasks() {
    let next = |shard: &mut Shard| {
        settle(shard);
        let grant = claim(shard, "w1")?;
        Some(cancel(shard, grant.task.id))
    };
    for (has_quota, stops) in [(false, false), (true, false), (false, true)] {
        let shard = &mut batch_steps::current();
        if has_quota {
            limit_tasks(shard, 1);
        } else {
            limit_pending(shard, Some(1));
        }
        batch_steps::create(shard, 1, vec![batch_steps::task("", &[]); 3]);
        let first = next(shard).expect("it is ready");
        let plan = begin(shard, 100);
        assert!(step(shard, &plan));
        assert!(next(shard).is_some_and(|second| second != first));
        shard.restart();
        assert_eq!(next(shard), None);
        if stops {
            shard.apply(&Op::BulkSetState { tenant: "acme", id: [1; 16], to: BulkState::Stopped, error: "" });
        } else {
            assert!(step(shard, &plan));
            assert_eq!(next(shard), Some(first));
        }
        assert!(next(shard).is_some());
    }
}
