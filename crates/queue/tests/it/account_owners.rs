//! From edition 7 on, the account names the tenant of each idempotency key, and the queue of each finished task.

use base::Millis;
use queue::account::Kind;
use queue::op::{Create, Delete, Discard, End, Redrive};
use queue::options::TaskMetadata;
use queue::{Edition, Op, Outcome, TaskView};

use crate::support::{Shard, claim, lease};

const ADOPT: Op<'static> = Op::Adopt(Edition::V7);

/// The payloads are multiples of this size, so that the rest of a record does not matter.
const UNIT: usize = 10_000;

fn adopted() -> Shard {
    let mut shard = Shard::new(0);
    shard.apply(&ADOPT);
    shard
}

/// Runs a task of `acme` with one attempt, and returns it as it has ended.
fn finish(shard: &mut Shard, queue: &str, units: usize, end: End<'_>) -> TaskView {
    let payload = vec![b'1'; units * UNIT];
    shard.apply(&Op::Create(Create { max_attempts: Some(1), ..Create::new("acme", queue, &payload) }));
    let grant = claim(shard, "w").expect("the task is ready");
    shard.apply(&lease(&grant).end(end));
    shard.task(grant.task.id).expect("it is kept")
}

fn complete(shard: &mut Shard, queue: &str, units: usize) -> TaskView {
    finish(shard, queue, units, End::complete(b"1", ""))
}

fn kill(shard: &mut Shard, queue: &str, units: usize) -> TaskView {
    finish(shard, queue, units, End::nack(None, "no"))
}

fn discard(shard: &mut Shard, task: &TaskView, command: Option<&str>) {
    let discard = Discard { tenant: "acme", task: task.id.key, finished_at: task.updated_at, key: None, command };
    assert_eq!(shard.apply(&Op::Discard(discard)), Outcome::Done);
}

fn purge(shard: &mut Shard, task: &TaskView) {
    let delete = Delete { tenant: "acme", task: task.id.key, ended_at: task.ended_at, key: None };
    assert_eq!(shard.apply(&Op::Delete(delete)), Outcome::Done);
}

/// Checks the queues of a kind with their units on disk, before and after a restart. `-` stands for no queue.
#[track_caller]
fn check(shard: &mut Shard, kind: Kind, expected: &str) {
    for _ in 0..2 {
        let rows = shard
            .account()
            .tenants
            .remove("acme")
            .expect("it has a queue")
            .rows
            .into_iter()
            .filter(|((of, _), _)| *of == kind);
        let rows =
            rows.map(|((_, queue), size)| format!("{}:{}", queue.as_deref().unwrap_or("-"), size.disk / UNIT as u64));
        assert_eq!(Vec::from_iter(rows).join(" "), expected);
        shard.restart();
    }
}

/// Goal: keys count for the tenant that has bound them, until they expire. Labels are no keys.
#[test]
fn keys_count_for_their_tenant() {
    let mut shard = Shard::new(0);
    shard.apply(&Op::Create(Create::new("sync", "mail", b"1").keyed("before")));
    shard.apply(&ADOPT);
    let options = TaskMetadata { labels: [("region".into(), "x".repeat(100).into())].into(), ..Default::default() };
    for number in 0..30 {
        shard.apply(&Op::Create(Create { options: options.clone().stored(), ..Create::new("archive", "mail", b"1") }));
        let tenant = if number < 20 { "sync" } else { "acme" };
        shard.apply(&Op::Create(Create::new(tenant, "mail", b"1").keyed(&number.to_string())));
    }
    let keys = |shard: &Shard| {
        let tenants = shard.account().tenants;
        ["", "acme", "archive", "sync"].map(|tenant| {
            let row = tenants.get(tenant).and_then(|own| own.rows.get(&(Kind::Keys, None)));
            row.map_or(0, |size| size.disk / 110)
        })
    };
    assert_eq!(keys(&shard), [1, 10, 0, 20]);
    shard.restart();
    assert_eq!(keys(&shard), [1, 10, 0, 20]);
    shard.advance(shard.policy().idempotency_window + Millis(1));
    shard.tick();
    assert_eq!(keys(&shard), [0; 4]);
}

/// Goal: a cleanup takes the bytes from the queue of each task, although the queues share a slice.
#[test]
fn completed_tasks_count_for_their_queue() {
    let mut shard = adopted();
    let mails = [1, 3].map(|units| complete(&mut shard, "mail", units));
    let report = complete(&mut shard, "reports", 20);
    check(&mut shard, Kind::Results, "mail:4 reports:20");
    for mail in &mails {
        discard(&mut shard, mail, Some("mail"));
    }
    check(&mut shard, Kind::Results, "reports:20");
    // A node that does not know of the adoption yet names no queue.
    discard(&mut shard, &report, None);
    check(&mut shard, Kind::Results, "");
}

#[test]
fn tasks_that_keys_keep_count_for_their_queue() {
    let mut shard = adopted();
    shard.apply(&Op::Create(Create::new("acme", "mail", &vec![b'1'; 2 * UNIT]).keyed("k")));
    let grant = claim(&mut shard, "w").unwrap();
    shard.apply(&lease(&grant).end(End::complete(b"1", "")));
    check(&mut shard, Kind::Keys, "-:0 mail:2");
}

/// Goal: purges and redrives are exact, whether a start counts the dead letters or leaves them on disk.
#[test]
fn dead_letters_count_for_their_queue() {
    for is_paging in [false, true] {
        let mut shard = adopted();
        if is_paging {
            shard.apply(&Op::AllowPaging { head: 1 });
        }
        let [small, large] = [1, 5].map(|units| kill(&mut shard, "mail", units));
        let report = kill(&mut shard, "reports", 20);
        check(&mut shard, Kind::DeadLetters, "mail:6 reports:20");
        let (task, ended_at, record) = (large.id.key, large.ended_at.unwrap(), &shard.record(large));
        let redrive =
            Redrive { tenant: "acme", task, ended_at, record, keep_attempts: false, delay: Millis(0), priority: None };
        shard.apply(&Op::Redrive(redrive));
        check(&mut shard, Kind::DeadLetters, "mail:1 reports:20");
        purge(&mut shard, &report);
        check(&mut shard, Kind::DeadLetters, "mail:1");
        purge(&mut shard, &small);
        check(&mut shard, Kind::DeadLetters, "");
    }
}

/// Goal: tasks from before the edition have no queue, also after a start has counted them, as on the other replicas.
#[test]
fn earlier_tasks_have_no_queue() {
    let mut shard = Shard::new(0);
    shard.apply(&Op::AdoptRules { is_from_0_4: false });
    let (completed, dead) = (complete(&mut shard, "old", 7), kill(&mut shard, "old", 7));
    shard.apply(&ADOPT);
    complete(&mut shard, "mail", 2);
    kill(&mut shard, "mail", 2);
    check(&mut shard, Kind::Results, "-:7 mail:2");
    check(&mut shard, Kind::DeadLetters, "-:7 mail:2");
    discard(&mut shard, &completed, Some("old"));
    purge(&mut shard, &dead);
    check(&mut shard, Kind::Results, "mail:2");
    check(&mut shard, Kind::DeadLetters, "mail:2");
}

/// Goal: a slice names 32 queues, among them the largest one, and the sum stays whole.
#[test]
fn the_smallest_queue_gives_way() {
    let mut shard = adopted();
    for number in 0..50 {
        complete(&mut shard, &number.to_string(), if number == 40 { 9 } else { 1 });
    }
    shard.restart();
    let rows = &shard.account().tenants["acme"].rows;
    let units = |queue: Option<&str>| rows[&(Kind::Results, queue.map(Into::into))].disk / UNIT as u64;
    assert_eq!([units(Some("40")), units(None)], [9, 18]);
    assert_eq!(rows.keys().filter(|(kind, queue)| *kind == Kind::Results && queue.is_some()).count(), 32);
}
