//! A shard with many schedules.

use base::machine::StateMachine;
use base::rows::Changes;
use queue::op::Create;
use queue::schedules::{Missed, OF_TENANT_MAX, ScheduleName, ScheduleOp, SchedulesOf, SetSchedule, TaskSchedule};
use queue::version::{ALWAYS, V0_5};
use queue::{Answer, Op, Outcome, Query, QueueMachine, Rejection, codec};

use crate::support::{INFO, Shard};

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

    assert_eq!((released("acme").since(), set("x").since()), (ALWAYS, V0_5));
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
