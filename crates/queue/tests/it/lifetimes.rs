//! How long ended tasks and their keys last, and how many slices they need.

use base::Millis;
use queue::op::{Create, End, SetPolicy};
use queue::policy::Retention;
use queue::queue_policy::{OwnRetention, QueuePolicy};
use queue::{Answer, FINE_SLICES_MAX, Op, Outcome, Policy, Query, TaskId};

use crate::support::{Shard, claim, lease};

const MINUTE: u64 = 60_000;
const DAY: u64 = 1_440 * MINUTE;

fn with_settings(retention: u64, window: u64) -> Shard {
    let mut shard = Shard::new(1_767_225_600_000);
    shard.apply(&Op::AdoptRules { is_from_0_4: false });
    configure(&mut shard, retention, window);
    shard
}

fn configure(shard: &mut Shard, retention: u64, window: u64) {
    let retention = Retention { completed: Millis(retention), failed: Millis(retention), dead: Millis(retention) };
    shard.apply(&Op::Configure(Policy { retention, idempotency_window: Millis(window), ..Policy::default() }));
}

fn set_policy(shard: &mut Shard, command: &str, retention: u64, window: Option<u64>) {
    let retention = OwnRetention { all: Some(Millis(retention)), ..OwnRetention::default() };
    let policy = QueuePolicy { retention, idempotency_window: window.map(Millis), ..QueuePolicy::default() };
    shard.apply(&Op::SetPolicy(SetPolicy {
        tenant: "acme",
        command,
        policy: Some(policy.into()),
        version: None,
        by: "",
    }));
}

fn create(shard: &mut Shard, command: &str, key: Option<&str>) -> Outcome {
    let plain = Create::new("acme", command, b"1");
    shard.apply(&Op::Create(key.into_iter().fold(plain, Create::keyed)))
}

fn ended(shard: &mut Shard, command: &str, key: Option<&str>, end: End<'static>) -> TaskId {
    create(shard, command, key);
    let grant = claim(shard, "w").expect("the task is ready");
    shard.apply(&lease(&grant).end(end));
    grant.task.id
}

fn completed(shard: &mut Shard, command: &str, key: Option<&str>) -> TaskId {
    ended(shard, command, key, End::complete(b"1", ""))
}

fn slices(shard: &Shard) -> usize {
    let (Answer::Usage(usage), _) = shard.query(&Query::Usage) else { panic!("it is answered") };
    usage.slices
}

/// Checks that a task lasts for `least` from now on, and at most `late` longer.
#[track_caller]
fn lasts(shard: &mut Shard, task: TaskId, least: u64, late: u64) {
    for (time, exists) in [(least - 1, true), (late + 2, false)] {
        shard.restart();
        shard.advance(Millis(time));
        shard.tick();
        assert_eq!(shard.task(task).is_some(), exists);
    }
}

#[test]
fn keys_need_few_slices_and_keep_only_their_own_tasks() {
    let shard = &mut with_settings(MINUTE, DAY);
    for number in 0..1_000 {
        shard.advance(Millis(2 * MINUTE));
        completed(shard, "mail", Some(&number.to_string()));
        assert!(slices(shard) <= 33, "{} slices", slices(shard));
    }
    let [keyed, plain] = [Some("last"), None].map(|key| completed(shard, "mail", key));
    lasts(shard, plain, MINUTE, MINUTE / 16);
    lasts(shard, keyed, DAY - MINUTE - MINUTE / 16 - 1, DAY / 16);
}

#[test]
fn the_retention_of_a_queue_does_not_depend_on_others() {
    let shard = &mut with_settings(DAY, DAY);
    for (queue, retention) in [("audit", 365 * DAY), ("hot", 5 * MINUTE), ("private", 10 * MINUTE)] {
        set_policy(shard, queue, retention, None);
    }
    completed(shard, "audit", None);
    for number in 0..120 {
        shard.advance(Millis(20_000));
        completed(shard, "hot", Some(&number.to_string()));
    }
    let private = completed(shard, "private", None);
    lasts(shard, private, 10 * MINUTE, 10 * MINUTE / 16);
}

/// Goal: thousands of different times need few slices beyond the limit, and a task then lasts at most twice as long.
#[test]
fn many_retention_times_make_slices_longer() {
    let shard = &mut with_settings(DAY, MINUTE);
    for retention in std::iter::successors(Some(24_000 * DAY), |time| (*time > DAY).then(|| time - time / 50)) {
        set_policy(shard, "mail", retention, None);
        for (name, end) in [("c", End::complete(b"1", "")), ("f", End::fail(None, "no"))] {
            ended(shard, "mail", Some(&format!("{name}{retention}")), end.clone());
            ended(shard, "mail", None, end);
        }
    }
    assert!((FINE_SLICES_MAX..FINE_SLICES_MAX + 20).contains(&slices(shard)), "{} slices", slices(shard));
    set_policy(shard, "mail", MINUTE, None);
    let task = completed(shard, "mail", None);
    lasts(shard, task, MINUTE, MINUTE);
}

#[test]
fn a_change_of_the_settings_reaches_ended_tasks() {
    for (before, after) in [(3_650 * DAY, 60 * MINUTE), (MINUTE, 60 * DAY)] {
        let shard = &mut with_settings(before, 30 * DAY);
        let task = completed(shard, "mail", Some("k"));
        configure(shard, after, MINUTE);
        lasts(shard, task, after, after / 16);
    }
}

/// Goal: neither a shorter policy, shorter settings nor a reset of the time takes back what a policy has promised.
#[test]
fn tasks_and_keys_keep_the_times_of_their_policy() {
    let shard = &mut with_settings(DAY, 30 * DAY);
    set_policy(shard, "pay", MINUTE, Some(20 * DAY));
    set_policy(shard, "audit", 90 * DAY, None);
    let (keyed, audited) = (completed(shard, "pay", Some("k")), completed(shard, "audit", None));
    ["pay", "audit"].into_iter().for_each(|queue| set_policy(shard, queue, MINUTE, Some(MINUTE)));
    configure(shard, MINUTE, MINUTE);
    shard.advance(Millis(DAY));
    shard.apply(&Op::ResetTime);
    assert_eq!(create(shard, "pay", Some("k")), Outcome::Replayed(keyed));
    lasts(shard, keyed, 19 * DAY, 2 * DAY - 1);
    lasts(shard, audited, 68 * DAY, 6 * DAY);
}
