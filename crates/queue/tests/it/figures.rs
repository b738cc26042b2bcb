//! What dashboards read: changed queues, the workers that hold leases, and the ages of ready tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Millis;
use base::rng::mix;
use queue::op::{Create, End, ReadyAt};
use queue::options::TaskMetadata;
use queue::outcome::{Grant, Outcome, QueueStats, Since};
use queue::{Answer, Op, Query};

use crate::support::{Shard, claim, lease};

fn create<'a>(tenant: &'a str, command: &'a str) -> Op<'a> {
    let (schedule, max_attempts) = (ReadyAt::Now, Some(9));
    Op::Create(Create {
        tenant,
        command,
        priority: 0,
        payload: b"1",
        schedule,
        webhook: "",
        max_attempts,
        key: None,
        options: None,
    })
}

/// A copy of a shard's queues that reads only changes.
struct Copied {
    queues: BTreeMap<(Arc<str>, Arc<str>), QueueStats>,
    since: Since,
}

impl Copied {
    /// Reads all changes, a few queues at a time. Returns the number of queues that it read.
    fn update(&mut self, shard: &Shard) -> usize {
        let mut read = 0;
        loop {
            let query = Query::Changes { since: self.since, limit: 2 };
            let (Answer::Changes { queues, next, has_more }, _) = shard.query(&query) else { panic!("it is answered") };
            read += queues.len();
            self.queues.extend(queues.into_iter().map(|queue| ((queue.tenant.clone(), queue.command.clone()), queue)));
            self.since = next;
            if !has_more {
                return read;
            }
        }
    }
}

/// Goal: a copy that reads only changes is always equal to the queues of the shard, and reads nothing when nothing has
/// changed.
#[test]
fn changes_suffice_for_a_copy() {
    let mut shard = Shard::new(1_700_000_000_000);
    let mut copied = Copied { queues: BTreeMap::new(), since: Since::BEGINNING };
    let mut held = Vec::new();
    for step in 0..600_u64 {
        let random = mix(step);
        let command = format!("q{}", random % 7);
        match random / 7 % 8 {
            0..3 => drop(shard.apply(&create(if random.is_multiple_of(3) { "other" } else { "acme" }, &command))),
            3..5 => held.extend(claim(&mut shard, "w")),
            5 => drop(held.pop().map(|grant| shard.apply(&lease(&grant).end(End::complete(b"{}", ""))))),
            6 => drop(held.pop().map(|grant| shard.apply(&lease(&grant).end(End::nack(None, ""))))),
            _ => {
                shard.advance(Millis(3_000));
                shard.tick();
            }
        }
        if random.is_multiple_of(5) {
            copied.update(&shard);
            let (Answer::Queues(queues), _) = shard.query(&Query::Queues) else { panic!("it is answered") };
            assert!(
                queues.iter().eq(queues
                    .iter()
                    .filter_map(|queue| { copied.queues.get(&(queue.tenant.clone(), queue.command.clone())) })),
                "step {step}"
            );
            assert_eq!(copied.queues.len(), queues.len());
            assert_eq!(copied.update(&shard), 0);
        }
    }
    // After a restart, a copy that has missed entries reads all queues once.
    shard.apply(&create("acme", "q1"));
    shard.restart();
    assert_eq!(copied.update(&shard), 0, "nothing has changed since the restart");
    shard.apply(&create("acme", "q1"));
    let all = copied.queues.len();
    assert_eq!((copied.update(&shard), copied.update(&shard)), (all, 0));
}

/// Goal: the workers of a tenant are listed with their leases by queue, also after a restart. Delayed tasks tell which
/// of them are retried.
#[test]
fn workers_and_retries_are_counted() {
    let mut shard = Shard::new(1_700_000_000_000);
    ["mail", "mail", "mail", "sms"].iter().for_each(|command| drop(shard.apply(&create("acme", command))));
    let grants: Vec<Grant> = ["a", "a", "b", "a"].iter().filter_map(|worker| claim(&mut shard, worker)).collect();
    let holdings = |shard: &Shard| {
        let (Answer::Holdings(holdings), _) = shard.query(&Query::Holdings { tenant: "acme".into() }) else {
            panic!("it is answered")
        };
        let mut counts: Vec<_> =
            holdings.iter().map(|held| (held.worker.to_string(), held.command.to_string(), held.leases)).collect();
        counts.sort_unstable();
        counts
    };
    let all = holdings(&shard);
    assert_eq!(all.iter().map(|(.., leases)| leases).sum::<u64>(), 4);
    shard.restart();
    assert_eq!(holdings(&shard), all);
    shard.apply(&lease(&grants[0]).end(End::nack(Some(Millis(60_000)), "")));
    assert_eq!(holdings(&shard).iter().map(|(.., leases)| leases).sum::<u64>(), 3);
    let delayed = ReadyAt::After(Millis(60_000));
    let Op::Create(later) = create("acme", &grants[0].task.command) else { panic!("it creates") };
    shard.apply(&Op::Create(Create { schedule: delayed, ..later }));
    let retrying = |shard: &Shard| {
        let (Answer::Queues(queues), _) = shard.query(&Query::Queues) else { panic!("it is answered") };
        queues.iter().map(|queue| (queue.depth.delayed, queue.depth.retrying)).max()
    };
    assert_eq!(retrying(&shard), Some((2, 1)));
    shard.restart();
    assert_eq!(retrying(&shard), Some((2, 1)));
    shard.advance(Millis(60_000));
    shard.tick();
    assert_eq!(retrying(&shard), Some((0, 0)));
}

/// Goal: ages are exact for the first 10,000 ready tasks, and every further task is counted in an age between its
/// neighbours.
#[test]
fn ages_are_counted_and_estimated() {
    static BOUNDS: [Millis; 2] = [Millis(10_000), Millis(60_000)];
    let mut shard = Shard::new(1_700_000_000_000);
    let ages = |shard: &Shard| match shard.query(&Query::Ages {
        tenant: "acme".into(),
        command: "mail".into(),
        bounds: &BOUNDS,
    }) {
        (Answer::Ages { counts, is_estimated }, _) => (counts, is_estimated),
        other => panic!("asked for ages, got {other:?}"),
    };
    assert_eq!(ages(&shard), (vec![0, 0, 0], false));
    let add = |shard: &mut Shard, count: usize, then: u64| {
        let tasks = vec![create("acme", "mail"); count];
        tasks.chunks(500).for_each(|tasks| drop(shard.apply_all(tasks)));
        shard.advance(Millis(then));
        shard.tick();
    };
    add(&mut shard, 3, 55_000);
    add(&mut shard, 2, 5_000);
    assert_eq!(ages(&shard), (vec![2, 0, 3], false));
    add(&mut shard, 9_998, 50_000);
    add(&mut shard, 1_000, 1_000);
    let (counts, is_estimated) = ages(&shard);
    assert!(is_estimated && counts.iter().sum::<u64>() == 11_003, "{counts:?}");
    assert_eq!(counts[2], 3, "the oldest ones are exact");
}

/// Goal: tasks that wait for another one with the same ordering key count as ready, with their ages.
#[test]
fn tasks_that_wait_for_their_keys_have_ages() {
    static BOUNDS: [Millis; 1] = [Millis(30_000)];
    let mut shard = Shard::new(1_700_000_000_000);
    let mut times = Vec::new();
    for _ in 0..3 {
        let options = TaskMetadata { ordering_key: Some("x".into()), ..TaskMetadata::default() }.stored();
        let Op::Create(task) = create("acme", "mail") else { panic!("it creates") };
        let created = shard.apply(&Op::Create(Create { options, ..task }));
        let Outcome::Created(created) = created else { panic!("it is created") };
        times.push(created.at);
        shard.advance(Millis(20_000));
        shard.tick();
    }
    assert!(claim(&mut shard, "w").is_some());
    let query = Query::Ages { tenant: "acme".into(), command: "mail".into(), bounds: &BOUNDS };
    let (Answer::Ages { counts, is_estimated }, _) = shard.query(&query) else { panic!("it is answered") };
    assert_eq!((counts, is_estimated), (vec![1, 1], false));
    let (Answer::Queues(queues), _) = shard.query(&Query::Queues) else { panic!("it is answered") };
    assert_eq!(queues.iter().find_map(|queue| queue.oldest_ready), Some(times[1]));
}

/// Goal: the oldest ready task is found behind any number of other keys.
#[test]
fn the_oldest_task_is_found_among_many_keys() {
    let mut shard = Shard::new(1_700_000_000_000);
    let mut oldest = None;
    for key in (0..200).rev() {
        let options = TaskMetadata { ordering_key: Some(format!("{key:03}").into()), ..TaskMetadata::default() };
        let Op::Create(task) = create("acme", "mail") else { panic!("it creates") };
        let task = Op::Create(Create { options: options.stored(), ..task });
        shard.apply(&task);
        let Outcome::Created(waiting) = shard.apply(&task) else { panic!("it is created") };
        oldest = oldest.or(Some(waiting.at));
        assert!(claim(&mut shard, "w").is_some());
        shard.advance(Millis(10));
    }
    let (Answer::Queues(queues), _) = shard.query(&Query::Queues) else { panic!("it is answered") };
    assert_eq!(queues[0].oldest_ready, oldest);
}
