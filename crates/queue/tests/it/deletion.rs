//! Deleted queues leave memory and the checkpoint. The model test covers their effect on later operations.

use std::sync::Arc;

use base::Millis;
use base::machine::StateMachine;
use queue::op::{Create, End, Redrive, SetPolicy};
use queue::outcome::Since;
use queue::queue_policy::QueuePolicy;
use queue::{Answer, Op, Outcome, Query, QueueMachine, Rejection, TaskId};

use crate::support::{INFO, Shard, claim, lease};

fn create(shard: &mut Shard, command: &str) -> TaskId {
    let Outcome::Created(created) = shard.apply(&Op::Create(Create::new("acme", command, b"1"))) else {
        panic!("the task is created")
    };
    created.id
}

/// Creates an empty queue.
fn pause(shard: &mut Shard, command: &str) {
    shard.apply(&Op::Pause { tenant: "acme", command, length: Some(Millis(1_000)), reason: "", by: "" });
}

fn delete(shard: &mut Shard, command: &str) -> Outcome {
    shard.apply(&Op::DeleteQueue { tenant: "acme", command, by: "ada" })
}

/// The queues in the order of their numbers.
fn names(machine: &QueueMachine) -> Vec<String> {
    let (Answer::Queues(queues), _) = machine.query(&Query::Queues) else { panic!("it is answered") };
    queues.iter().map(|queue| queue.command.to_string()).collect()
}

fn saved_names(shard: &Shard) -> Vec<String> {
    names(&QueueMachine::restore(INFO, &mut shard.store.clone()).expect("the checkpoint reads back"))
}

/// Goal: the row of a deleted queue is gone, and a new queue takes its number, also after a restart.
#[test]
fn a_new_queue_takes_the_place_of_a_deleted_one() {
    for restarts in [false, true] {
        let mut shard = Shard::new(0);
        ["a", "b", "c", "d"].into_iter().for_each(|command| pause(&mut shard, command));
        let policy = Some(Arc::new(QueuePolicy::default()));
        shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command: "b", policy, version: None, by: "" }));
        shard.save(usize::MAX, |_| ());
        for command in ["d", "b", "b", "unknown"] {
            assert_eq!(delete(&mut shard, command), Outcome::Done);
        }
        if restarts {
            shard.restart();
            assert!(shard.tables().contains("\nqueues 2\n"), "{}", shard.tables());
        }
        // The ends of the deleted pauses are forgotten.
        shard.advance(Millis(2_000));
        ["e", "f", "g"].into_iter().for_each(|command| pause(&mut shard, command));
        assert_eq!(names(&shard.machine), ["a", "e", "c", "f", "g"]);
    }
}

/// Goal: a checkpoint has the queues at its freeze, although queues are deleted and their numbers are used again while
/// it is saved.
#[test]
fn a_save_has_the_queues_at_its_freeze() {
    let mut shard = Shard::new(0);
    ["a", "b", "c", "d"].into_iter().for_each(|command| pause(&mut shard, command));
    shard.save(usize::MAX, |_| ());
    delete(&mut shard, "a");
    ["b", "c", "d"].into_iter().for_each(|command| pause(&mut shard, command));
    shard.save(1, |shard| {
        delete(shard, "d");
        pause(shard, "e");
    });
    assert_eq!(saved_names(&shard), ["b", "c", "d"]);
    shard.save(1, |_| ());
    assert_eq!(saved_names(&shard), ["e", "b", "c"]);
}

/// Goal: a leased task keeps its queue. A failed one does not, and its redrive creates the queue again.
#[test]
fn a_failed_task_outlives_its_queue() {
    let mut shard = Shard::new(0);
    let id = create(&mut shard, "mail");
    let grant = claim(&mut shard, "w").expect("a task is ready");
    assert_eq!(delete(&mut shard, "mail"), Outcome::Rejected(Rejection::QueueHasTasks));
    shard.apply(&lease(&grant).end(End::fail(None, "no")));
    assert_eq!(delete(&mut shard, "mail"), Outcome::Done);
    pause(&mut shard, "other");
    shard.restart();
    let task = shard.task(id).expect("its record remains");
    let (ended_at, record) = (task.ended_at.expect("it has ended"), shard.record(task));
    let (delay, priority) = (Millis(0), None);
    let redrive =
        Redrive { tenant: "acme", task: id.key, ended_at, record: &record, keep_attempts: false, delay, priority };
    assert!(matches!(shard.apply(&Op::Redrive(redrive)), Outcome::Redriven(_)));
    assert_eq!(names(&shard.machine), ["other", "mail"]);
}

/// Goal: a reader of changes cannot miss a deletion: it must list all queues again, once.
#[test]
fn readers_of_changes_begin_anew() {
    let mut shard = Shard::new(0);
    ["a", "b", "c"].into_iter().for_each(|command| pause(&mut shard, command));
    let mut since = Since::Entry(shard.entry());
    delete(&mut shard, "b");
    let mut pages = Vec::new();
    for _ in 0..4 {
        let (Answer::Changes { queues, next, .. }, _) = shard.query(&Query::Changes { since, limit: 1 }) else {
            panic!("it is answered")
        };
        pages.push(queues.iter().map(|queue| &*queue.command).collect::<String>());
        since = next;
    }
    assert_eq!(pages, ["", "a", "c", ""]);
    assert_eq!(since, Since::Entry(shard.entry()));
}
