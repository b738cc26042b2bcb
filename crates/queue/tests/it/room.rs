//! Tasks of batches that wait for room, and lists of waiting tasks and of batches' tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Millis;
use base::machine::StateMachine;
use base::rowstore::StoreLook;
use queue::batches::record::Found;
use queue::batches::{BatchLimits, BatchOp, BatchState, NewPart, RoomLimit, batch_text};
use queue::listing::{Family, Listing, Order, Reached, Search, WaitingPlace};
use queue::op::{Create, SetPolicy};
use queue::queue_policy::{QueueLimits, QueuePolicy, Quota};
use queue::search::{ALL_TENANTS, Filter};
use queue::{Answer, Op, Outcome, Query, Rejection};

use crate::batch_steps::{complete, create, current, fail, id, pass, rows, send, task, view, whole};
use crate::support::{INFO, Shard};

pub(crate) fn limit_pending(shard: &mut Shard, pending: Option<u64>) {
    let limits = QueueLimits { pending, ..QueueLimits::default() };
    let policy = Some(Arc::new(QueuePolicy { limits, ..QueuePolicy::default() }));
    shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command: "work", policy, version: None, by: "" }));
}

pub(crate) fn limit_tasks(shard: &mut Shard, tasks: u64) {
    shard.apply(&Op::SetQuota { tenant: "acme", quota: Quota { tasks: Some(tasks), bytes: None } });
}

fn tasks(command: &str, count: usize) -> Vec<NewPart<'_>> {
    vec![NewPart { task: Create::new("acme", command, b"{}"), ..task("", &[]) }; count]
}

fn ready(shard: &Shard, command: &str) -> u64 {
    let query = Query::Queue { tenant: "acme".into(), command: command.into() };
    let (Answer::Queue(queue), _) = shard.query(&query) else { panic!("it is answered") };
    queue.depth.ready_total()
}

/// Applies the entries that the leader would propose, and checks that they end.
pub(crate) fn settle(shard: &mut Shard) {
    for _ in 0..10 {
        if !shard.machine.next_due().overdue {
            return;
        }
        shard.tick();
    }
    panic!("the shard asks for entries without end");
}

/// Goal: tasks enter a full queue in order, and a replica that restores from checkpoints gives them the same ids.
#[test]
fn tasks_enter_as_room_appears() {
    let run = |restarts: bool| {
        let mut shard = current();
        limit_pending(&mut shard, Some(2));
        create(&mut shard, 1, tasks("work", 6));
        assert_eq!(view(&shard, 1).unwrap().tasks[2].held, Some(RoomLimit::Pending));
        let mut ids = Vec::new();
        for left in (1..=6).rev() {
            settle(&mut shard);
            assert_eq!(ready(&shard, "work"), u64::min(left, 2));
            if restarts {
                shard.restart();
            }
            ids.push(complete(&mut shard, "1").task.id);
        }
        shard.restart();
        let batch = view(&shard, 1).unwrap();
        assert_eq!((batch.state, rows(&shard, "held_tasks")), (BatchState::Succeeded, 0));
        assert_eq!(batch.tasks.iter().filter_map(|part| part.task).collect::<Vec<_>>(), ids);
        ids
    };
    assert_eq!(run(false), run(true));
}

/// Goal: an entry releases a limited number and size of tasks.
#[test]
fn a_raised_limit_releases_in_steps() {
    for (step, bytes) in [(2, 1), (1_000, 600_000)] {
        let mut shard = current();
        limit_pending(&mut shard, Some(1));
        let payload = vec![b'1'; bytes];
        create(&mut shard, 1, vec![NewPart { task: Create::new("acme", "work", &payload), ..task("", &[]) }; 6]);
        shard.machine.limit_batches(BatchLimits { step, ..BatchLimits::DEFAULT });
        limit_pending(&mut shard, None);
        shard.tick();
        assert_eq!(ready(&shard, "work"), 3);
        settle(&mut shard);
        assert_eq!(ready(&shard, "work"), 6);
    }
}

/// Goal: room in a quota goes to the queue with the fewest tasks, and the batch learns which limit applies next.
#[test]
fn queues_share_a_quota() {
    let mut shard = current();
    limit_tasks(&mut shard, 2);
    limit_pending(&mut shard, Some(3));
    create(&mut shard, 1, [tasks("work", 9), tasks("mail", 9)].concat());
    for (quota, expected, limit) in
        [(2, (2, 0), RoomLimit::Tasks), (4, (2, 2), RoomLimit::Tasks), (9, (3, 6), RoomLimit::Pending)]
    {
        limit_tasks(&mut shard, quota);
        settle(&mut shard);
        assert_eq!((ready(&shard, "work"), ready(&shard, "mail")), expected);
        assert_eq!(view(&shard, 1).unwrap().tasks[3].held, Some(limit));
    }
    complete(&mut shard, "1");
    settle(&mut shard);
    assert_eq!(ready(&shard, "work") + ready(&shard, "mail"), 9, "the end of a task makes room");
}

/// Goal: held tasks take room and keep their queue, until their batch is cancelled.
#[test]
fn a_cancellation_withdraws_held_tasks() {
    let usage = |shard: &Shard| match (shard.query(&Query::Usage).0, shard.query(&Query::Storage("acme".into())).0) {
        (Answer::Usage(usage), Answer::Storage(stored)) => (usage.waiting_tasks, stored.live),
        other => panic!("{other:?}"),
    };
    let mut shard = current();
    limit_tasks(&mut shard, 1);
    shard.apply(&Op::Create(Create::new("acme", "mail", b"1")));
    let before = usage(&shard);
    create(&mut shard, 1, tasks("work", 3));
    shard.restart();
    assert!(matches!(usage(&shard), (3, bytes) if bytes > before.1));
    let delete = Op::DeleteQueue { tenant: "acme", command: "work", by: "" };
    assert_eq!(shard.apply(&delete), Outcome::Rejected(Rejection::QueueHasTasks));
    shard.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id: id(1) }));
    send(&mut shard);
    assert_eq!((view(&shard, 1).unwrap().counts.cancelled, usage(&shard)), (3, before));
    assert_eq!(shard.apply(&delete), Outcome::Done);
}

fn search(filter: &Filter, limit: usize) -> Search {
    let order = Order::Created { descending: true };
    Search { filter: filter.clone(), order, limit, with_payload: false, with_result: false }
}

fn read(shard: &Shard, listing: &mut Listing, has_time: bool) -> Reached {
    let mut look = StoreLook { store: &shard.store, schema: queue::schema() };
    listing.read(vec![(INFO.shard, &mut look)], &|| has_time).expect("the rows are valid")
}

/// Goal: each waiting task of dormant, resident and held batches is on one page, also if every page runs out of time.
/// There are more batches, and more parts in one, than a list reads at a time.
#[test]
fn waiting_tasks_are_listed_once() {
    let mut shard = current();
    create(&mut shard, 0, vec![task("a", &[]), task("b", &["a"])]);
    fail(&mut shard);
    pass(&mut shard, BatchLimits::DEFAULT.idle_for);
    assert!(matches!(shard.batch(&whole(0)), Some(Found::Dormant(_))));
    limit_pending(&mut shard, Some(1));
    create(&mut shard, 1, [vec![task("a", &[])], vec![task("", &["a"]); 260]].concat());
    let mut expected = vec![(id(0), 1)];
    expected.extend((1..=260).map(|number| (id(1), number)));
    for batch in 2..260 {
        pass(&mut shard, Millis(1));
        create(&mut shard, batch, tasks("work", 1));
        expected.push((id(batch), 0));
    }
    shard.restart();
    for (tenant, has_time) in [("acme", true), (ALL_TENANTS, false), ("other", true)] {
        let (mut places, mut place, mut found) = (BTreeMap::new(), None, Vec::new());
        loop {
            let mut listing = Listing::new(search(&Filter::of(&tenant.into()), 300), places).with_waiting(place);
            let reached = read(&shard, &mut listing, has_time);
            let waiting = listing.waiting.unwrap();
            assert!(listing.found.len() + waiting.found.len() <= 300);
            found.extend(waiting.found.iter().map(|task| (task.reference.batch, task.reference.number)));
            if reached == Reached::End {
                break;
            }
            places = listing.places;
            place = waiting.place.map(|place| WaitingPlace::decode(&place.encode()).unwrap());
        }
        assert_eq!(found, if tenant == "other" { Vec::new() } else { expected.clone() }, "{tenant}");
    }
}

/// Goal: the list of a batch examines no other task.
#[test]
fn an_index_finds_the_tasks_of_a_batch() {
    let mut shard = current();
    create(&mut shard, 1, tasks("work", 3));
    create(&mut shard, 2, tasks("work", 40));
    complete(&mut shard, "1");
    shard.restart();
    let filter = Filter { batch: Some(batch_text(&id(1)).into()), ..Filter::of(&"acme".into()) };
    let mut listing = Listing::new(search(&filter, 50), BTreeMap::new()).with_family(Some(Family::Outermost(id(1))));
    assert_eq!(read(&shard, &mut listing, true), Reached::End);
    assert_eq!((listing.found.len(), listing.scanned), (3, 3));
}
