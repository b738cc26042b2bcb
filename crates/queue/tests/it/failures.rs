//! The type and the stack trace of an error belong to its message: they stay and end with it, within their limits.

use base::Millis;
use queue::artifacts::{Artifact, ReportWithArtifacts};
use queue::failure::{ErrorDetails, HISTORY_STACK_BYTES_MAX, STACK_BYTES_MAX};
use queue::history::{HistoryKind, REASON_BYTES_MAX, entries};
use queue::op::{Create, LeaseRef, Redrive};
use queue::outcome::Grant;
use queue::version::V0_4;
use queue::{Op, Outcome, Rejection, State, TaskView, codec};

use crate::support::{Shard, claim, lease};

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
    let op = Op::ReportWithDetails { details, report: &encoded(report) };
    assert_eq!(op.since(), V0_4);
    shard.apply(&op)
}

fn nack<'a>(lease: LeaseRef<'a>, reason: &'a str) -> Op<'a> {
    Op::Nack { lease, delay: Some(Millis(0)), reason }
}

fn task(shard: &Shard, grant: &Grant) -> TaskView {
    shard.history(grant.task.id).expect("it exists")
}

/// Goal: each report of a failure has its usual effect, and the task and its history keep the details after a restart.
#[test]
fn every_failure_keeps_its_details() {
    let (_, first) = leased(2);
    let held = lease(&first);
    let fail = Op::Fail { lease: held, result: None, error: "no card" };
    let artifact = Artifact { name: "log".into(), url: "/log".into(), content_type: None, size: None };
    let with_artifact = ReportWithArtifacts { artifacts: vec![(artifact, None)], result: &encoded(&fail) };
    for (max_attempts, op, state) in [
        (2, nack(held, "no card"), State::Ready),
        (1, nack(held, "no card"), State::Dead),
        (2, Op::Retry { lease: held, delay: Millis(5), reason: "no card" }, State::Delayed),
        (2, fail, State::Failed),
        (2, Op::ReportWithArtifacts(with_artifact), State::Failed),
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
        assert_eq!(artifacts.count(), usize::from(matches!(op, Op::ReportWithArtifacts(_))));
    }
    let (mut shard, _) = leased(2);
    let completion = Op::Complete { lease: held, result: b"{}", error: "" };
    assert_eq!(report(&mut shard, &completion, DETAILS), Outcome::Rejected(Rejection::NotLeased));
}

/// Goal: no later error or end shows the details of an earlier attempt. The history keeps them.
#[test]
fn details_end_with_their_message() {
    let steps: [fn(&mut Shard, LeaseRef<'_>); 5] = [
        |shard, lease| drop(shard.apply(&nack(lease, "busy"))),
        |shard, lease| drop(shard.apply(&Op::Complete { lease, result: b"{}", error: "" })),
        |shard, lease| drop(shard.apply(&Op::Fail { lease, result: None, error: "no" })),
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
