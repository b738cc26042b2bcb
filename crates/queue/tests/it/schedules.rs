//! A shard with many schedules, and schedules that start batches.

use base::ScheduleTime;
use base::machine::StateMachine;
use base::rows::Changes;
use queue::batches::{BatchLimit, BatchLimits};
use queue::op::Create;
use queue::options::TaskMetadata;
use queue::schedules::{
    Missed, OF_TENANT_MAX, ScheduleName, ScheduleOp, ScheduleStep, SchedulesOf, SetSchedule, TaskSchedule,
};
use queue::{Answer, Op, Outcome, Query, QueueMachine, Rejection, codec};

use crate::batch_steps::{add, complete, duties, fail, pass, redrive, task};
use crate::support::{INFO, Shard, claim};
use crate::workflows::{children, finish};

const TOO_MANY: Outcome = Outcome::Rejected(Rejection::TooManySchedules);

fn schedule<'a>(tenant: &'a str, name: &'a str) -> Box<SetSchedule<'a>> {
    let task = Create::new(tenant, "mail", b"1");
    Box::new(SetSchedule { name, rule: "{}", missed: Missed::Once, request: "{}", task })
}

fn set(name: &str) -> Op<'_> {
    Op::Schedule(ScheduleOp::SetAmongMany(schedule("acme", name)))
}

fn named(name: &str) -> ScheduleName<'_> {
    ScheduleName { tenant: "acme", command: "mail", name }
}

fn select(machine: &QueueMachine, name: Option<&str>) -> Vec<TaskSchedule> {
    let (command, name) = (Some("mail".into()), name.map(Into::into));
    let of = SchedulesOf { tenant: "acme".into(), command, name, after: None, limit: usize::MAX };
    let (Answer::Schedules(page), _) = machine.query(&Query::Schedules(of)) else { panic!("asked for schedules") };
    page.found
}

/// Looks for each schedule before it creates it, as the server does.
fn shard_with(count: usize) -> Shard {
    let mut shard = Shard::new(0);
    for name in (0..count).map(|number| number.to_string()) {
        assert!(select(&shard.machine, Some(&name)).is_empty());
        assert_eq!(shard.apply_here(&set(&name)), Outcome::Done);
    }
    shard
}

/// Goal: the released operation keeps its limit, also after a restart. The other one differs only in its kind.
#[test]
fn only_the_later_operation_exceeds_a_thousand() {
    let mut shard = shard_with(1_000);
    shard.restart();
    let released = |tenant| Op::Schedule(ScheduleOp::Set(schedule(tenant, "x")));
    assert_eq!(shard.apply(&released("acme")), TOO_MANY);
    assert_eq!(shard.apply(&released("other")), Outcome::Done);
    shard.apply(&Op::Schedule(ScheduleOp::Remove(named("0"))));
    assert_eq!(shard.apply(&released("acme")), Outcome::Done);
    assert_eq!(shard.apply(&set("y")), Outcome::Done);

    let (mut old, mut new) = (Vec::new(), Vec::new());
    codec::encode(&released("acme"), &mut old);
    codec::encode(&set("x"), &mut new);
    assert_eq!(new, [&[40, 6], &old[2..]].concat());
}

/// Goal: a tenant reaches its limit, and a save lists its schedules in small parts.
#[test]
fn a_tenant_reaches_its_limit() {
    let mut shard = shard_with(OF_TENANT_MAX);
    assert_eq!(shard.apply(&set("x")), TOO_MANY);
    shard.machine.freeze();
    let (mut rows, mut is_complete) = (0, false);
    while !is_complete {
        let mut part = Changes::default();
        is_complete = shard.machine.collect(100, &mut part);
        assert!(part.len() < 500, "{}", part.len());
        rows += part.len();
    }
    assert!(rows >= OF_TENANT_MAX);
}

/// Goal: a checkpoint has the schedules of its freeze, whatever changes during the save. The next one has the changes.
#[test]
fn a_save_does_not_see_later_changes() {
    let mut shard = shard_with(1_000);
    // The first new schedule takes the row of this one.
    shard.apply(&Op::Schedule(ScheduleOp::Remove(named("999"))));
    let frozen = select(&shard.machine, None);
    let mut turns = 0;
    shard.save(10, |shard| {
        turns += 1;
        shard.apply(&set(&format!("new-{turns}")));
        shard.apply(&Op::Schedule(ScheduleOp::Remove(named(&(999 - turns).to_string()))));
        shard.apply(&Op::Schedule(ScheduleOp::Pause { of: named(&(500 - turns).to_string()), is_paused: true }));
    });
    assert!(turns > 10);
    assert_eq!(select(&QueueMachine::restore(INFO, &mut shard.store).expect("it reads back"), None), frozen);
    let changed = select(&shard.machine, None);
    shard.restart();
    assert_eq!(select(&shard.machine, None), changed);
}

fn shard_with_workflow() -> Shard {
    let (mut shard, mut nightly) = (Shard::new(1_000), schedule("acme", "nightly"));
    nightly.task.options = TaskMetadata { starts_batch: true, ..TaskMetadata::default() }.stored();
    let op = Op::Schedule(ScheduleOp::Set(nightly));
    assert_eq!(shard.apply(&op), Outcome::Done);
    shard
}

/// Runs a past slot, unless it overlaps.
fn run(shard: &mut Shard, slot: u64) -> Outcome {
    let (of, version) = (named("nightly"), select(&shard.machine, None)[0].version);
    let (run, next) = (Some(ScheduleTime(slot)), Some(ScheduleTime(slot + 1)));
    let step = ScheduleStep { of, version, run, skipped: None, next, skips_overlap: true };
    shard.apply(&Op::Schedule(ScheduleOp::Step(step)))
}

/// Goal: a run lasts until its batch has succeeded or failed, and a redrive continues it, also across restarts.
#[test]
fn a_run_lasts_as_long_as_its_batch() {
    let mut shard = shard_with_workflow();
    for slot in [1, 3, 5] {
        assert!(matches!(run(&mut shard, slot), Outcome::Created(_)));
        shard.restart();
        let first = claim(&mut shard, "w").unwrap();
        assert_eq!(add(&mut shard, children(&first, 1, None, vec![task("a", &[])])), Outcome::Done);
        finish(&mut shard, &first);
        shard.restart();
        assert_eq!(run(&mut shard, slot + 1), Outcome::Done);
        if slot == 1 {
            complete(&mut shard, "1");
        } else if slot == 3 {
            fail(&mut shard);
        }
    }
    let failed = fail(&mut shard);
    pass(&mut shard, BatchLimits::DEFAULT.idle_for);
    assert_eq!(duties(&shard).resident, 0);
    redrive(&mut shard, failed);
    shard.restart();
    assert_eq!(run(&mut shard, 7), Outcome::Done);
}

/// Goal: without room for its batch, a run creates nothing, and the schedule shows why.
#[test]
fn the_limits_of_batches_block_a_run() {
    let mut shard = shard_with_workflow();
    shard.machine.limit_batches(BatchLimits { tenant_batches: 0, ..BatchLimits::DEFAULT });
    let of = SchedulesOf { tenant: "acme".into(), limit: 1, ..SchedulesOf::default() };
    let (Answer::Schedules(page), _) = shard.query(&Query::Schedules(of)) else { panic!("asked for schedules") };
    assert_eq!(page.refusals, [Some(Rejection::BatchLimit(BatchLimit::TenantBatches))]);
    assert_eq!(run(&mut shard, 1), Outcome::Rejected(Rejection::BatchLimit(BatchLimit::TenantBatches)));
    assert!(claim(&mut shard, "w").is_none());
    assert_eq!(select(&shard.machine, None), page.found);
}
