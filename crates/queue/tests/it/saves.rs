//! A save proceeds in turns of limited size and ends, regardless of the number of changes.

use std::sync::Arc;

use base::Millis;
use base::machine::StateMachine;
use base::rows::Changes;
use queue::admission::Footprint;
use queue::idempotency::scope_digest;
use queue::op::{Create, CreationKey, End, IdempotencyKey, ReadyAt, Redrive, SetPolicy};
use queue::outcome::{Outcome, State};
use queue::policy::Retention;
use queue::queue_policy::QueuePolicy;
use queue::{Op, Policy, Query, QueueMachine, checkpoint};

use crate::support::{INFO, Shard, claim, lease};

/// Number of rows in a turn.
const ROWS: usize = 64;

fn create(command: &str) -> Op<'_> {
    Op::Create(Create {
        tenant: "acme",
        command,
        priority: 0,
        payload: b"1",
        schedule: ReadyAt::Now,
        webhook: "",
        max_attempts: None,
        key: None,
        options: None,
    })
}

/// Claims and completes a task.
fn work(shard: &mut Shard) {
    let grant = claim(shard, "w").expect("a task is ready");
    shard.apply(&lease(&grant).end(End::complete(b"{}", "")));
}

/// Saves the current state in turns while `meanwhile` applies further operations. Returns the number of rows in each
/// turn.
fn save(shard: &mut Shard, mut meanwhile: impl FnMut(&mut Shard)) -> Vec<usize> {
    shard.machine.freeze();
    let mut turns = Vec::new();
    loop {
        assert!(turns.len() < 1_000, "the save ends");
        let mut changes = Changes::default();
        let done = shard.machine.collect(ROWS, &mut changes);
        turns.push(changes.len());
        shard.store.apply(&changes).expect("stored rows exist");
        if done {
            drop(shard.machine.saved());
            return turns;
        }
        meanwhile(shard);
    }
}

/// Restores the state from the checkpoint and returns the number of live and of completed tasks.
fn restored(shard: &Shard) -> (usize, usize) {
    let mut store = shard.store.clone();
    QueueMachine::restore(INFO, &mut store).expect("the checkpoint reads back");
    (store.count(checkpoint::LIVE), store.count(checkpoint::COMPLETED))
}

/// More live tasks have changed than fit into a turn, and more change during the save.
#[test]
fn many_live_tasks_are_saved_over_many_turns() {
    let mut shard = Shard::new(0);
    (0..1_000).for_each(|_| drop(shard.apply(&create("mail"))));
    let turns = save(&mut shard, |_| ());
    assert!(turns.iter().all(|rows| *rows <= ROWS + 8), "{turns:?}");
    assert_eq!(restored(&shard), (1_000, 0));
    (0..100).for_each(|_| work(&mut shard));
    (0..200).for_each(|_| drop(shard.apply(&create("mail"))));
    save(&mut shard, |shard| (0..10).for_each(|_| work(shard)));
    assert_eq!(restored(&shard), (1_100, 100), "the state at the freeze, whatever came later");
    save(&mut shard, |_| ());
    let (live, completed) = restored(&shard);
    assert_eq!(live + completed, 1_200);
    assert!(completed > 100, "work went on");
}

/// Restores the state from the checkpoint and returns the totals of each queue and the number of tasks that it granted
/// by turn.
fn totals(machine: &QueueMachine) -> Vec<String> {
    let of = |number: u64| {
        let query = Query::Queue { tenant: "acme".into(), command: format!("q{number}").into() };
        format!("{:?}", machine.query(&query).0)
    };
    (0..QUEUES).map(of).collect()
}

const QUEUES: u64 = 300;

/// New idempotency keys and changed queues are saved in as many turns as necessary. The checkpoint contains their state
/// at the freeze, even if they change during the save.
#[test]
fn many_keys_and_queues_are_saved_over_many_turns() {
    let mut shard = Shard::new(0);
    let keyed = |shard: &mut Shard, number: u64| {
        let (command, text) = (format!("q{}", number % QUEUES), format!("k{number}"));
        let key = IdempotencyKey { text: &text, scope: scope_digest("acme", &command, &text), body: [1; 16] };
        let Op::Create(create) = create(&command) else { panic!("it is a creation") };
        shard.apply(&Op::Create(Create { key: Some(CreationKey::Ordinary(key)), ..create }))
    };
    for number in 0..1_000 {
        assert!(matches!(keyed(&mut shard, number), Outcome::Created(_)));
    }
    (0..500).for_each(|_| work(&mut shard));
    let before = totals(&shard.machine);
    let mut next = 1_000;
    let turns = save(&mut shard, |shard| {
        work(shard);
        keyed(shard, next);
        next += 1;
    });
    // Rows of items that are about to change are listed in addition.
    assert!(turns.iter().all(|rows| *rows <= ROWS + 32), "{turns:?}");
    let mut store = shard.store.clone();
    let mut copy = QueueMachine::restore(INFO, &mut store).expect("the checkpoint reads back");
    assert_eq!(totals(&copy), before);
    // The restored state contains the saved key, but not the later one.
    std::mem::swap(&mut shard.machine, &mut copy);
    assert!(matches!(keyed(&mut shard, 999), Outcome::Replayed(_)));
    assert!(matches!(keyed(&mut shard, 1_000), Outcome::Created(_)));
}

/// A task that was redriven and ended again is deleted after the retention time of its second end, even if a checkpoint
/// or a save in progress still contains its first end.
#[test]
fn an_end_that_was_taken_back_is_not_shown_again() {
    for saved in [false, true] {
        let mut shard = Shard::new(0);
        let kept = Millis(1_000);
        let retention = Retention { completed: kept, failed: kept, dead: Millis(1_000_000) };
        shard.apply(&Op::Configure(Policy { retention, max_attempts: 1, ..shard.policy() }));
        let Outcome::Created(created) = shard.apply(&create("mail")) else { panic!("it is created") };
        let id = created.id;
        let grant = claim(&mut shard, "w").expect("a task is ready");
        shard.apply(&lease(&grant).end(End::nack(None, "")));
        let dead = shard.task(id).expect("it is kept");
        assert_eq!(dead.state, State::Dead);
        let come_and_go = |shard: &mut Shard| {
            let record = shard.record(dead.clone());
            let redriven = shard.apply(&Op::Redrive(Redrive {
                tenant: "acme",
                task: id.key,
                ended_at: dead.ended_at.expect("it has ended"),
                record: &record,
                keep_attempts: false,
                delay: Millis(0),
                priority: None,
            }));
            assert!(matches!(redriven, Outcome::Redriven(_)), "{redriven:?}");
            shard.apply(&Op::Cancel { tenant: "acme", task: id.key, reason: "", force: false });
            assert_eq!(shard.task(id).map(|task| task.state), Some(State::Cancelled));
            shard.advance(Millis(3_000));
            shard.tick();
            assert_eq!(shard.task(id), None, "it is gone");
        };
        shard.machine.freeze();
        let mut changes = Changes::default();
        if !saved {
            come_and_go(&mut shard);
        }
        while !shard.machine.collect(ROWS, &mut changes) {}
        shard.store.apply(&changes).expect("stored rows exist");
        drop(shard.machine.saved());
        if saved {
            come_and_go(&mut shard);
        }
        assert_eq!(shard.task(id), None, "nor does the checkpoint show it");
        save(&mut shard, |_| ());
        assert_eq!(shard.task(id), None, "nor the next one");
    }
}

/// Goal: a restarted replica frees the same idempotency keys as the others if more expire at once than an entry frees.
/// Method: a longer window shows which keys are still bound.
#[test]
fn keys_expire_in_the_same_order_after_a_restart() {
    let replayed = |restarts: bool| {
        let mut shard = Shard::new(0);
        let texts: Vec<String> = (0..5_000).map(|number| format!("k{number}")).collect();
        let keyed = |text| {
            let key = IdempotencyKey { text, scope: scope_digest("acme", "mail", text), body: [1; 16] };
            let Op::Create(create) = create("mail") else { panic!("it is a creation") };
            Op::Create(Create { key: Some(CreationKey::Ordinary(key)), ..create })
        };
        let creations: Vec<Op<'_>> = texts.iter().map(|text| keyed(text)).collect();
        shard.apply_all(&creations);
        let window = shard.policy().idempotency_window;
        let policy = QueuePolicy { idempotency_window: Some(window + window), ..QueuePolicy::default() };
        let policy = Some(Arc::new(policy));
        shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command: "mail", policy, version: None, by: "" }));
        if restarts {
            shard.restart();
        }
        shard.advance(window);
        let outcomes = shard.apply_all(&creations);
        outcomes.iter().map(|outcome| matches!(outcome, Outcome::Replayed(_))).collect::<Vec<bool>>()
    };
    let expected = replayed(false);
    assert!(expected.contains(&true) && expected.contains(&false), "an entry frees only some of the keys");
    assert_eq!(replayed(true), expected);
}

/// Goal: many ended tasks start a save early, unless it would also write many tasks that may end soon.
#[test]
fn many_ended_tasks_start_a_save() {
    let mut shard = Shard::new(1_000);
    for _ in 0..16_384 {
        assert!(!shard.machine.wants_save());
        shard.apply(&create("mail"));
        work(&mut shard);
    }
    assert!(shard.machine.wants_save());
    (0..4_000).for_each(|_| drop(shard.apply(&create("mail"))));
    assert!(!shard.machine.wants_save(), "many live tasks have changed");
    (0..4_000).for_each(|_| work(&mut shard));
    assert!(shard.machine.wants_save(), "they have ended");
    save(&mut shard, |_| ());
    assert!(!shard.machine.wants_save());
}

/// Goal: large tasks need little memory on their way to the checkpoint: parts are small, and ended tasks leave early.
#[test]
fn large_tasks_are_saved_in_small_parts_and_early() {
    let mut shard = Shard::new(1 << 30);
    let payload = vec![b'1'; 16 << 10];
    let Op::Create(create) = create("mail") else { panic!("it is a creation") };
    let large = Op::Create(Create { payload: &payload, ..create });
    (0..600).for_each(|_| drop(shard.apply(&large)));
    assert!(save(&mut shard, |_| ()).len() >= 600 / 16);

    let result = format!("{{\"text\":\"{}\"}}", "x".repeat(16 << 10));
    for _ in 0..600 {
        let grant = claim(&mut shard, "w").expect("a task is ready");
        shard.apply(&lease(&grant).end(End::complete(result.as_bytes(), "")));
    }
    assert!(shard.machine.wants_save());
    assert!(save(&mut shard, |_| ()).len() >= 600 / 16);
    assert!(!shard.machine.wants_save());
    assert_eq!(restored(&shard), (0, 600));
}

/// Goal: ended tasks in memory first start a save, and then hold further ends back. Their stored payloads need no
/// room on the disk.
#[test]
fn a_save_has_a_limited_size_of_ended_tasks() {
    let mut shard = Shard::new(0);
    shard.machine.limit_payload_memory(1 << 30);
    let payload = vec![b'1'; 1 << 20];
    let Op::Create(create) = create("mail") else { panic!("it is a creation") };
    let large = Op::Create(Create { payload: &payload, ..create });
    (0..24).for_each(|_| drop(shard.apply(&large)));
    save(&mut shard, |_| ());
    shard.machine.limit_saves(Footprint { memory: 24 << 20, disk: 1 << 20 });
    for ended in 1..=24 {
        work(&mut shard);
        assert_eq!((shard.machine.wants_save(), shard.machine.is_save_overdue()), (ended >= 12, ended == 24));
    }
    shard.machine.freeze();
    assert!(!shard.machine.wants_save() && !shard.machine.is_save_overdue());
}

/// Goal: stored tasks that become due together make a save overdue, although no operation changes them.
#[test]
fn many_due_tasks_make_a_save_overdue() {
    let mut shard = Shard::new(0);
    let delayed = Op::Create(Create { schedule: ReadyAt::After(Millis(1_000)), ..Create::new("acme", "mail", b"1") });
    (0..200).for_each(|_| drop(shard.apply(&delayed)));
    shard.restart();
    shard.machine.limit_saves(Footprint { memory: u64::MAX, disk: 1 << 20 });
    shard.machine.limit_due(50);
    shard.advance(Millis(1_000));
    for expected in [(false, false), (true, false), (true, true)] {
        shard.tick();
        assert_eq!((shard.machine.wants_save(), shard.machine.is_save_overdue()), expected);
    }
    shard.machine.freeze();
    assert!(!shard.machine.is_save_overdue());
}
