//! The type and the stack trace of an error belong to its message: they stay and end with it, within their limits.

use std::cell::Cell;

use base::Millis;
use base::rowstore::StoreLook;
use queue::artifacts::Artifact;
use queue::failure::{ErrorDetails, Failure, HISTORY_STACK_BYTES_MAX, STACK_BYTES_MAX};
use queue::groups::Grouping;
use queue::history::{HistoryKind, REASON_BYTES_MAX, entries};
use queue::listing::{Listing, Order, PAGE_BYTES_MAX, Reached, Search};
use queue::op::{Create, End, LeaseRef, Redrive};
use queue::options::TaskMetadata;
use queue::outcome::Grant;
use queue::search::Filter;
use queue::{Op, Outcome, State, TaskView, codec};

use crate::support::{INFO, Shard, claim, lease};

const DETAILS: ErrorDetails<'static> = ErrorDetails { kind: "KeyError", stack: "Traceback\n  File \"job.py\"" };

fn leased(max_attempts: u32) -> (Shard, Grant) {
    let mut shard = Shard::new(0);
    shard.apply(&Op::Create(Create { max_attempts: Some(max_attempts), ..Create::new("acme", "mail", b"1") }));
    let grant = claim(&mut shard, "w").expect("it is ready");
    (shard, grant)
}

fn encoded(op: &Op<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(op, &mut bytes);
    bytes
}

fn report(shard: &mut Shard, report: &Op<'_>, details: ErrorDetails<'_>) -> Outcome {
    let mut op = report.clone();
    if let Op::EndAttempt { end: End::Retry { failure, .. } | End::Fail { failure, .. }, .. } = &mut op {
        failure.details = Some(details);
    }
    shard.apply(&op)
}

fn nack<'a>(lease: LeaseRef<'a>, reason: &'a str) -> Op<'a> {
    lease.end(End::nack(Some(Millis(0)), reason))
}

fn task(shard: &Shard, grant: &Grant) -> TaskView {
    shard.history(grant.task.id).expect("it exists")
}

/// Goal: each report of a failure has its usual effect, and the task and its history keep the details after a restart.
#[test]
fn every_failure_keeps_its_details() {
    let (_, first) = leased(2);
    let held = lease(&first);
    let fail = held.end(End::fail(None, "no card"));
    let artifact = Artifact { name: "log".into(), url: "/log".into(), content_type: None, size: None };
    let failure = Failure { message: "no card", details: None };
    let with_artifact = held.end(End::Fail { result: None, failure, artifacts: vec![(artifact, None)] });
    for (max_attempts, op, state) in [
        (2, nack(held, "no card"), State::Ready),
        (1, nack(held, "no card"), State::Dead),
        (2, held.end(End::retry(Millis(5), "no card")), State::Delayed),
        (2, fail, State::Failed),
        (2, with_artifact.clone(), State::Failed),
    ] {
        // Equal entries give equal leases.
        let (mut shard, grant) = leased(max_attempts);
        assert_eq!(report(&mut shard, &op, DETAILS), leased(max_attempts).0.apply(&op));
        shard.restart();
        let task = task(&shard, &grant);
        assert_eq!((task.state, &*task.error, task.error_details()), (state, "no card", DETAILS));
        let last = entries(&task).expect("it reads back").pop().expect("it has entries");
        assert_eq!((last.reason, last.details), ("no card", DETAILS));
        let artifacts = task.options.iter().flat_map(|options| &options.artifacts);
        assert_eq!(artifacts.count(), usize::from(op == with_artifact));
    }
}

/// Goal: in the log, details wrap only a failure, artifacts wrap only a result, and neither wraps itself.
#[test]
fn only_a_failure_has_details() {
    let (_, grant) = leased(2);
    let held = lease(&grant);
    let with_details = |inner: &[u8]| [&[36, 0, 0, inner.len() as u8], inner].concat();
    let with_artifacts = |inner: &[u8]| [&[32, 0, inner.len() as u8], inner].concat();
    let fail = encoded(&held.end(End::fail(None, "no")));
    assert!(codec::decode(&with_details(&with_artifacts(&fail))).is_ok());
    for malformed in [
        with_details(&encoded(&held.end(End::complete(b"{}", "")))),
        with_details(&with_details(&fail)),
        with_artifacts(&encoded(&nack(held, "no"))),
        with_artifacts(&with_artifacts(&fail)),
    ] {
        assert!(codec::decode(&malformed).is_err(), "{malformed:?}");
    }
}

/// Goal: no later error or end shows the details of an earlier attempt. The history keeps them.
#[test]
fn details_end_with_their_message() {
    let steps: [fn(&mut Shard, LeaseRef<'_>); 5] = [
        |shard, lease| drop(shard.apply(&nack(lease, "busy"))),
        |shard, lease| drop(shard.apply(&lease.end(End::complete(b"{}", "")))),
        |shard, lease| drop(shard.apply(&lease.end(End::fail(None, "no")))),
        |shard, lease| drop(shard.apply(&Op::Cancel { tenant: "acme", task: lease.task, reason: "", force: true })),
        |shard, _| {
            shard.advance(shard.policy().lease.default);
            shard.tick();
        },
    ];
    for step in steps {
        let (mut shard, first) = leased(3);
        report(&mut shard, &nack(lease(&first), "no card"), DETAILS);
        let second = claim(&mut shard, "w").expect("it is ready again");
        assert_eq!(second.task.error_details(), DETAILS);
        step(&mut shard, lease(&second));
        let task = task(&shard, &first);
        assert_eq!(task.options, None, "{}", task.error);
        assert_eq!(entries(&task).expect("it reads back").iter().filter(|entry| entry.details == DETAILS).count(), 1);
    }
}

/// Goal: the message and all stacks of a live task stay within the limit of an error, also after a redrive. A dead
/// letter has the whole stack.
#[test]
fn a_live_task_keeps_its_stacks_within_the_limit_of_an_error() {
    const ATTEMPTS: u32 = 20;
    let stack = format!("first{}last", "x".repeat(STACK_BYTES_MAX - 9));
    let (details, message) = (ErrorDetails { stack: &stack, ..DETAILS }, "m".repeat(200));
    let (mut shard, mut grant) = leased(ATTEMPTS);
    let half = shard.policy().error_bytes_max / 2;
    let check = |stack: &str, bytes_max: usize| {
        assert!(stack.starts_with("first") && stack.contains("bytes are missing") && stack.ends_with("last"));
        assert!((bytes_max - 50..=bytes_max).contains(&stack.len()), "{}", stack.len());
    };
    for _ in 1..ATTEMPTS {
        report(&mut shard, &nack(lease(&grant), &message), details);
        grant = claim(&mut shard, "w").expect("it is ready again");
        check(grant.task.error_details().stack, half - message.len());
    }
    report(&mut shard, &nack(lease(&grant), &message), details);
    let dead = task(&shard, &grant);
    assert_eq!((dead.state, dead.error_details()), (State::Dead, details));

    let mut retries = entries(&dead).expect("it reads back");
    retries.retain(|entry| entry.what == HistoryKind::Retry);
    check(retries[0].details.stack, HISTORY_STACK_BYTES_MAX);
    assert!(retries.iter().map(|entry| entry.details.stack.len()).sum::<usize>() <= half);
    let only_size = ErrorDetails { stack: "\n... 32768 bytes are missing ...\n", ..DETAILS };
    assert_eq!(retries.last().map(|entry| entry.details), Some(only_size));

    shard.apply(&Op::Redrive(Redrive {
        tenant: "acme",
        task: dead.id.key,
        ended_at: dead.ended_at.expect("it has ended"),
        record: &shard.record(dead.clone()),
        keep_attempts: false,
        delay: Millis(0),
        priority: None,
    }));
    check(task(&shard, &grant).error_details().stack, half - message.len());
}

/// Goal: the history keeps the end of a long message, except for the released operation, whose effect must not change.
#[test]
fn the_history_keeps_both_ends_of_a_long_message() {
    let message = format!("Traceback{}KeyError", "x".repeat(1_000));
    let (mut shard, first) = leased(3);
    shard.apply(&nack(lease(&first), &message));
    let second = claim(&mut shard, "w").expect("it is ready again");
    report(&mut shard, &nack(lease(&second), &message), ErrorDetails::default());
    let task = task(&shard, &first);
    let entries = entries(&task).expect("it reads back");
    let reasons: Vec<&str> = entries.iter().map(|entry| entry.reason).filter(|reason| !reason.is_empty()).collect();
    assert_eq!(reasons[0], &message[..REASON_BYTES_MAX]);
    assert!(
        reasons[1].len() <= REASON_BYTES_MAX && reasons[1].starts_with("Trace") && reasons[1].ends_with("KeyError")
    );
    assert_eq!((&*task.error, &task.options), (&*message, &None));
}

/// Goal: a group counts all its tasks, also if their stacks fill more than a page of a list.
#[test]
fn a_grouping_reads_beyond_one_page() {
    let (mut shard, stack) = (Shard::new(1_767_225_600_000), "x".repeat(STACK_BYTES_MAX));
    let count = PAGE_BYTES_MAX / STACK_BYTES_MAX + 2;
    for _ in 0..count {
        shard.apply(&Op::Create(Create::new("acme", "mail", b"1")));
        let grant = claim(&mut shard, "w").expect("it is ready");
        report(&mut shard, &lease(&grant).end(End::fail(None, "no card")), ErrorDetails { stack: &stack, ..DETAILS });
    }
    shard.restart();
    let mut grouping = Grouping::new(Filter { states: [State::Failed].into(), ..Filter::of(&"acme".into()) });
    let mut look = StoreLook { store: &shard.store, schema: queue::schema() };
    let calls = Cell::new(0);
    let reached = grouping.read(vec![(INFO.shard, &mut look)], &|| calls.replace(calls.get() + 1) < count);
    assert_eq!(reached.expect("the rows are valid"), Reached::End);
    assert_eq!(grouping.most_frequent(1).0[0].1.count, count as u64);
}

/// Goal: a page, and so the step of a bulk operation, counts the options of live tasks beside their payloads.
#[test]
fn options_fill_a_page_of_live_tasks() {
    let (mut shard, count) = (Shard::new(1_767_225_600_000), 66);
    let labels = [("large".into(), "x".repeat(PAGE_BYTES_MAX / 64).into())].into();
    let options = TaskMetadata { labels, ..TaskMetadata::default() }.stored();
    for _ in 0..count {
        shard.apply(&Op::Create(Create { options: options.clone(), ..Create::new("acme", "mail", b"1") }));
    }
    shard.restart();
    let filter = Filter { states: [State::Ready].into(), ..Filter::of(&"acme".into()) };
    let order = Order::Created { descending: false };
    let search = Search { filter, order, limit: count + 1, with_payload: true, with_result: false };
    let mut look = StoreLook { store: &shard.store, schema: queue::schema() };
    let reached = Listing::new(search, [].into()).read(vec![(INFO.shard, &mut look)], &|| true);
    assert_eq!(reached.expect("the rows are valid"), Reached::Full);
}
