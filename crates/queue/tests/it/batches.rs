//! Batches at volume, over time and at their limits. `testdata/batches/` has the rules of single batches.

use base::{Index, Millis};
use queue::batches::record::Found;
use queue::batches::{AddTasks, BatchLimit, BatchLimits, BatchOp, NewPart, Report, When};
use queue::op::{Create, End};
use queue::{Answer, Op, Outcome, Policy, Query, Rejection, State};

use crate::batch_steps::{
    DAY, add, adopted, callback, called, complete, create, duties, fail, id, pass, redrive, request, rows, send, task,
    view, whole, with_record,
};
use crate::support::{Shard, claim, lease};

/// Goal: the results of ended batches take no room, so later dependents still receive their inputs.
#[test]
fn every_dependent_receives_its_input() {
    let mut shard = adopted();
    for number in 0..1_400 {
        let result = format!("\"{number:050000}\"");
        create(&mut shard, number, vec![task("a", &[]), task("b", &["a"])]);
        complete(&mut shard, &result);
        if number % 200 == 0 {
            shard.restart();
        }
        let grant = claim(&mut shard, "w").unwrap();
        assert!(shard.inputs(&grant.task) == [Some(result)], "batch {number}");
        shard.apply(&lease(&grant).end(End::complete(b"1", "")));
    }
    shard.restart();
    assert_eq!((duties(&shard).resident, rows(&shard, "batch_results"), rows(&shard, "closed_batches")), (0, 0, 1_400));
    assert_eq!(view(&shard, 0).unwrap().counts.completed, 2);
}

/// Goal: a result is stored once, however many tasks depend on it. A task learns which results exceed its limit.
#[test]
fn a_result_is_stored_once() {
    let mut shard = adopted();
    let dependents = (0..500).map(|_| task("", &["a", "b"]));
    create(&mut shard, 1, [task("a", &[]), task("b", &[])].into_iter().chain(dependents).collect());
    let result = format!("\"{}\"", "x".repeat(600_000));
    complete(&mut shard, &result);
    complete(&mut shard, &result);
    shard.restart();
    assert_eq!(rows(&shard, "batch_results"), 2);
    let grant = claim(&mut shard, "w").unwrap();
    assert!(grant.task.options.as_ref().unwrap().to_json().len() < 400);
    assert!(shard.inputs(&grant.task) == [Some(result), None]);
}

/// Goal: a batch whose task waits for a failed one leaves memory, outlasts other batches and the time for which ended
/// ones are kept, and continues after the redrive with its results.
#[test]
fn a_batch_with_a_waiting_task_is_never_evicted() {
    let mut shard = adopted();
    let mut policy = shard.policy();
    policy.retention.failed = Millis(30 * DAY.0);
    shard.apply(&Op::Configure(policy));
    let tasks =
        vec![task("order", &[]), task("charge", &[]), task("ship", &["order", "charge"]), callback(When::Succeeded)];
    create(&mut shard, 0, tasks);
    complete(&mut shard, "7");
    let charge = fail(&mut shard);
    for number in 1..=20_001 {
        create(&mut shard, number, Vec::new());
    }
    pass(&mut shard, Millis(9 * DAY.0));
    shard.restart();
    assert_eq!((duties(&shard).resident, view(&shard, 1)), (0, None));
    redrive(&mut shard, charge);
    complete(&mut shard, "8");
    shard.restart();
    assert_eq!(duties(&shard).to_wake, [id(0)]);
    assert_eq!(with_record(&mut shard, 0, true), Outcome::Rejected(Rejection::RecordChanged), "reports wait for it");
    assert_eq!(with_record(&mut shard, 0, false), Outcome::Done);
    let ship = claim(&mut shard, "w").unwrap();
    assert_eq!(shard.inputs(&ship.task), [Some("7".into()), Some("8".into())]);
    shard.apply(&lease(&ship).end(End::complete(b"1", "")));
    send(&mut shard);
    assert_eq!(called(&shard, 0), [When::Succeeded]);
}

/// Goal: each limit refuses the tenant that reaches it and no other, and forgotten open batches stop counting.
#[test]
fn each_tenant_has_its_own_room() {
    let default = BatchLimits::DEFAULT;
    let bytes = task("", &[]).bytes();
    for (limits, reached) in [
        (BatchLimits { tenant_batches: 2, ..default }, BatchLimit::TenantBatches),
        (BatchLimits { tenant_tasks: 2, ..default }, BatchLimit::TenantTasks),
        (BatchLimits { tenant_bytes: 2 * bytes + bytes / 2, ..default }, BatchLimit::TenantBytes),
    ] {
        let mut shard = adopted();
        shard.machine.limit_batches(limits);
        let mut open = |tenant, number| {
            let request = request(&shard, number, vec![callback(When::Died)]);
            let outcome = add(&mut shard, AddTasks { tenant, is_sealed: false, ..request });
            pass(&mut shard, if number == 4 { default.idle_for } else { Millis(0) });
            outcome
        };
        assert_eq!([open("acme", 1), open("acme", 2)], [Outcome::Done, Outcome::Done]);
        assert_eq!(open("acme", 3), Outcome::Rejected(Rejection::BatchLimit(reached)));
        assert_eq!([open("other", 4), open("acme", 3)], [Outcome::Done, Outcome::Done]);
        assert!(matches!(shard.batch(&whole(1)), Some(Found::Dormant(_))));
    }
}

/// Goal: callback tasks do not count towards the size of a batch.
#[test]
fn a_full_batch_has_room_for_callbacks() {
    let mut shard = adopted();
    let tasks = |count| (0..count).map(|_| task("", &[])).chain(When::NAMES.map(|(when, _)| callback(when))).collect();
    shard.machine.limit_batches(BatchLimits { tasks: 10_000, ..BatchLimits::DEFAULT });
    let too_many = request(&shard, 1, tasks(10_001));
    assert_eq!(add(&mut shard, too_many), Outcome::Rejected(Rejection::BatchLimit(BatchLimit::Tasks)));
    create(&mut shard, 1, tasks(10_000));
    shard.restart();
    assert_eq!(view(&shard, 1).unwrap().counts.active, 10_000);
    shard.machine.limit_batches(BatchLimits { bytes: 50, ..BatchLimits::DEFAULT });
    let too_large = request(&shard, 2, tasks(1));
    assert_eq!(add(&mut shard, too_large), Outcome::Rejected(Rejection::BatchLimit(BatchLimit::Bytes)));
}

/// Goal: a cancelled batch ends, but does not succeed, even if all its tasks have completed.
#[test]
fn a_cancelled_batch_does_not_succeed() {
    let mut shard = adopted();
    let request = request(&shard, 1, vec![task("", &[]), callback(When::Ended), callback(When::Succeeded)]);
    add(&mut shard, AddTasks { is_sealed: false, ..request });
    complete(&mut shard, "1");
    shard.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id: id(1) }));
    send(&mut shard);
    assert_eq!(called(&shard, 1), [When::Ended]);
}

/// Goal: a cancellation reaches a redriven task that the batch still takes for failed, and so does its repetition.
#[test]
fn a_cancellation_reaches_redriven_tasks() {
    let mut shard = adopted();
    create(&mut shard, 1, vec![task("", &[])]);
    let failed = fail(&mut shard);
    redrive(&mut shard, failed);
    // The report of a redrive in another shard would still be under way.
    let outdated = Report { id: id(1), number: 0, task: Some(failed), state: Some(State::Failed), ..Report::default() };
    shard.apply(&Op::Batch(BatchOp::Report(outdated)));
    for _ in 0..2 {
        shard.apply(&Op::Batch(BatchOp::Cancel { tenant: "acme", id: id(1) }));
        send(&mut shard);
        assert!(claim(&mut shard, "w").is_none());
        redrive(&mut shard, failed);
    }
}

/// Goal: a producer can repeat all its requests to an open batch, however many there were.
#[test]
fn every_request_to_a_batch_is_remembered() {
    let mut shard = adopted();
    for number in (0..200).chain(0..200) {
        let request = request(&shard, 1, vec![task("", &[])]);
        add(&mut shard, AddTasks { is_new: number == 0, key: [number; 16], is_sealed: false, ..request });
    }
    assert_eq!(view(&shard, 1).unwrap().counts.active, 200);
}

/// Goal: a request that arrives after its first copy has created the batch, and after the batch has closed, creates
/// nothing.
#[test]
fn a_late_repetition_does_not_create_a_closed_batch_again() {
    let mut shard = adopted();
    let first = request(&shard, 1, vec![task("", &[])]);
    add(&mut shard, first.clone());
    complete(&mut shard, "1");
    shard.restart();
    assert_eq!(add(&mut shard, first), Outcome::Rejected(Rejection::RecordChanged));
    assert!(claim(&mut shard, "w").is_none());
}

/// Goal: a closed batch lasts for the window of its idempotency key, which pauses in an outage. Otherwise a repeated
/// creation would run all its tasks again.
#[test]
fn a_closed_batch_lasts_for_the_idempotency_window() {
    let hours = |count: u64| Millis(count * 3_600_000);
    for (window, outage, rest) in [(720, 0, 744), (24, 0, 192), (24, 48, 144), (24, 1_000, 24), (720, 1_000, 720)] {
        let mut shard = adopted();
        shard.apply(&Op::AdoptRules { is_from_0_4: false });
        shard.apply(&Op::Configure(Policy { idempotency_window: hours(window), ..Policy::default() }));
        create(&mut shard, 1, vec![task("", &[])]);
        complete(&mut shard, "1");
        shard.apply(&Op::CountOutage(hours(outage)));
        shard.jump_wall_clock(hours(outage));
        shard.restart();
        pass(&mut shard, hours(rest - 1));
        assert!(view(&shard, 1).is_some(), "window {window} h, outage {outage} h");
        pass(&mut shard, hours(1));
        assert_eq!(view(&shard, 1), None, "window {window} h, outage {outage} h");
    }
}

/// Goal: an expired batch that is open is cancelled and announces its end. It is deleted when its time is over.
#[test]
fn a_forgotten_batch_expires() {
    let mut shard = adopted();
    let request = request(&shard, 1, vec![callback(When::Ended), callback(When::Succeeded)]);
    add(&mut shard, AddTasks { is_sealed: false, ..request });
    let idle = |shard: &Shard| match shard.query(&Query::IdleBatches(None)).0 {
        Answer::IdleBatches(page) => page.found,
        other => panic!("{other:?}"),
    };
    pass(&mut shard, Millis(6 * DAY.0));
    assert!(idle(&shard).is_empty());
    assert_eq!(with_record(&mut shard, 1, true), Outcome::Rejected(Rejection::RecordChanged));
    pass(&mut shard, DAY);
    assert_eq!(idle(&shard), [id(1)]);
    assert_eq!(with_record(&mut shard, 1, true), Outcome::Done);
    assert_eq!((view(&shard, 1).unwrap().is_cancelled, called(&shard, 1)), (true, vec![When::Ended]));
    shard.save(usize::MAX, |_| ());
    pass(&mut shard, Millis(8 * DAY.0));
    assert_eq!(view(&shard, 1), None);
    shard.restart();
    assert_eq!((rows(&shard, "dormant_batches"), rows(&shard, "closed_batches")), (0, 0));
}

/// Goal: batches of version 0.3 continue under the current rules with the results that they hold.
#[test]
fn batches_of_the_earlier_rules_are_adopted() {
    let mut shard = Shard::new(1_767_225_600_000);
    let legacy = |shard: &mut Shard, number, tasks| {
        let request = AddTasks { absent_at: Index(0), ..request(shard, number, tasks) };
        add(shard, request);
    };
    legacy(&mut shard, 1, vec![task("a", &[])]);
    complete(&mut shard, "1");
    legacy(&mut shard, 2, vec![task("a", &[]), task("b", &[]), task("c", &["a", "b"])]);
    complete(&mut shard, "2");
    shard.restart();
    shard.apply(&Op::Batch(BatchOp::Adopt));
    shard.restart();
    assert!(matches!(shard.batch(&whole(1)), Some(Found::Closed(_))));
    complete(&mut shard, "3");
    let last = claim(&mut shard, "w").unwrap();
    assert_eq!(shard.inputs(&last.task), [Some("2".into()), Some("3".into())]);
}

/// Goal: tasks that wait in batches reserve the memory for their start, small ones also beyond their size.
#[test]
fn waiting_tasks_reserve_memory() {
    let mut shard = adopted();
    let payload = format!("\"{}\"", "x".repeat(10_000));
    let large = NewPart { task: Create::new("acme", "work", payload.as_bytes()), ..task("", &["gate"]) };
    let reserve = |shard: &Shard| shard.usage().reserve().memory;
    create(&mut shard, 1, vec![task("gate", &[]), large]);
    assert!(reserve(&shard) > 10_000);
    complete(&mut shard, "{}");
    assert!(reserve(&shard) < 1_000);
    create(&mut shard, 3, [task("gate", &[])].into_iter().chain(vec![task("", &["gate"]); 40]).collect());
    assert!(reserve(&shard) > 10_000, "small tasks count with what they will take in their queues");
}
