//! Due times across outages and beside the backlogs of other queues.

use base::Millis;
use base::machine::StateMachine;
use queue::op::{Create, ReadyAt};
use queue::options::TaskMetadata;
use queue::{Op, Outcome, State, TaskId};

use crate::support::{Shard, claim};

fn adopted() -> Shard {
    let mut shard = Shard::new(1_767_225_600_000);
    shard.apply(&Op::AdoptRules { is_from_0_4: false });
    shard
}

fn create(shard: &mut Shard, command: &str, schedule: ReadyAt) -> TaskId {
    match shard.apply(&Op::Create(Create { schedule, ..Create::new("acme", command, b"1") })) {
        Outcome::Created(created) => created.id,
        other => panic!("{other:?}"),
    }
}

/// Goal: after an outage, tasks are ready in the order of their times, a later one keeps its time, and a lease holds.
#[test]
fn an_outage_counts_for_delays_and_not_for_leases() {
    let (shard, hours) = (&mut adopted(), |count: u64| Millis(count * 3_600_000));
    let (begun, leased) = (shard.stamps.schedule, create(shard, "mail", ReadyAt::Now));
    claim(shard, "w");
    let times = [ReadyAt::After(hours(3)), ReadyAt::At(begun + hours(2)), ReadyAt::After(hours(1))];
    let [third, second, first] = times.map(|time| create(shard, "mail", time));
    let later = create(shard, "mail", ReadyAt::After(hours(9)));
    shard.apply(&Op::CountOutage(hours(8)));
    shard.jump_wall_clock(hours(8));
    shard.restart();
    let claimed: Vec<_> = std::iter::from_fn(|| claim(shard, "w")).map(|grant| grant.task.id).collect();
    assert_eq!(claimed, [first, second, third]);
    let task = |id| shard.task(id).expect("it is live");
    assert_eq!((task(later).run_at, task(leased).state), (Some(begun + hours(9)), State::Leased));
    assert_eq!(
        shard.machine.digest(),
        Some(6_306_626_128_396_901_171),
        "members of two versions must compute the same digest"
    );
}

/// Goal: a queue gets a turn in each entry, although expiries and earlier tasks of one or many queues fill it.
#[test]
fn queues_take_turns_when_many_tasks_are_due() {
    for (queues, other_queues, entries) in [(1, 1, 1), (1, 2, 1), (20, 1, 2), (20, 2, 1)] {
        let shard = &mut adopted();
        shard.machine.limit_due(4);
        let begun = shard.stamps.schedule;
        let both = |after: u64| [ReadyAt::After(Millis(after)), ReadyAt::At(begun + Millis(after))];
        for number in 0..60 {
            for time in both(1_000) {
                create(shard, &format!("busy-{}", number % queues), time);
            }
            let options = TaskMetadata { expires_at: Some(begun + Millis(500)), ..TaskMetadata::default() }.stored();
            shard.apply(&Op::Create(Create { options, ..Create::new("acme", "expiring", b"1") }));
        }
        let others = [0, 1].map(|clock| create(shard, &format!("other-{}", clock % other_queues), both(2_000)[clock]));
        shard.advance(Millis(2_000));
        for _ in 0..entries {
            shard.tick();
        }
        assert_eq!(others.map(|id| shard.task(id).map(|task| task.state)), [Some(State::Ready); 2]);
        assert!(shard.machine.next_due().overdue);
    }
}

/// Goal: a task does not overtake earlier ones of its queue that wait on the other clock and fill several entries.
#[test]
fn a_queue_keeps_its_order_when_many_tasks_are_due() {
    let shard = &mut adopted();
    shard.machine.limit_due(4);
    let begun = shard.stamps.schedule;
    let times = [ReadyAt::After(Millis(1_000)), ReadyAt::At(begun + Millis(2_000)), ReadyAt::After(Millis(3_000))];
    let created: Vec<_> = times.iter().flat_map(|time| [*time; 10]).map(|time| create(shard, "mail", time)).collect();
    shard.advance(Millis(3_000));
    shard.tick();
    let claimed: Vec<_> = std::iter::from_fn(|| claim(shard, "w")).map(|grant| grant.task.id).collect();
    assert_eq!(claimed, created);
}

/// Goal: a new task overtakes no due task of its ordering key that the due phase has not reached, even if it is created
/// in the very millisecond of a start time and the clocks then round differently.
#[test]
fn a_new_task_follows_the_due_tasks_of_its_ordering_key() {
    for has_start_time in [false, true] {
        let shard = &mut adopted();
        shard.machine.limit_due(4);
        let due = Millis(1_000);
        let time = if has_start_time { ReadyAt::At(shard.stamps.schedule + due) } else { ReadyAt::After(due) };
        let with_key = |shard: &mut Shard, schedule| {
            let options = TaskMetadata { ordering_key: Some("o".into()), ..TaskMetadata::default() }.stored();
            match shard.apply(&Op::Create(Create { schedule, options, ..Create::new("acme", "mail", b"1") })) {
                Outcome::Created(created) => created.id,
                other => panic!("{other:?}"),
            }
        };
        let mut expected: Vec<_> = (0..20).map(|_| create(shard, "mail", time)).collect();
        expected.push(with_key(shard, time));
        shard.advance(due);
        let newer = with_key(shard, ReadyAt::Now);
        shard.stamps.lease = shard.stamps.lease + Millis(1);
        while shard.machine.next_due().overdue {
            shard.tick();
        }
        let claimed: Vec<_> = std::iter::from_fn(|| claim(shard, "w")).map(|grant| grant.task.id).collect();
        assert_eq!(claimed, expected);
        assert_eq!(shard.task(newer).map(|task| task.state), Some(State::Ready));
    }
}
