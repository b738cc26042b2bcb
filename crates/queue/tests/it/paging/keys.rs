//! What stays in memory of tasks with ordering and fairness keys, and what their claims fetch.

use std::sync::Arc;

use base::Millis;
use base::rows::{Changes, Unreadable};
use queue::checkpoint::LIVE;
use queue::op::{Create, ReadyAt, SetPolicy};
use queue::options::TaskMetadata;
use queue::queue_policy::{QueueLimits, QueuePolicy, Rate};
use queue::{Edition, Op, Outcome, Rejection};

use super::examples::{cancel, claimed, create, mail, run, save_and_evict, with_paging};
use super::member::{Member, claim};
use crate::support::suspect;

#[test]
fn a_flood_leaves_memory_and_keeps_its_order() {
    let mut member = adopted();
    let flood = create(&mut member, &fair("flood"), 300);
    let small = create(&mut member, &fair("small"), 2);
    assert_eq!(save_and_evict(&mut member), 300 - 4);
    member.restart();
    assert!(member.usage().paged_tasks > 260);

    assert_eq!(claimed(&mut member, 4), Ok(vec![flood[0], small[0], flood[1], small[1]]));
    assert_eq!(claimed(&mut member, 400), Ok(flood[2..].to_vec()));
}

/// Goal: a worker that never reports fills no memory, also at a start. Its leases still end by a request or by time.
#[test]
fn leased_tasks_leave_memory() {
    for task in [mail(), fair("flood")] {
        let mut member = adopted();
        let ids = create(&mut member, &task, 300);
        assert_eq!(claimed(&mut member, 300), Ok(ids.clone()));
        assert_eq!(save_and_evict(&mut member), 300);
        member.restart();
        assert!(member.usage().paged_tasks > 260);

        assert!(matches!(run(&mut member, &[cancel(ids[299])]).as_deref(), Ok([Outcome::Cancelled(_)])));
        for _ in 0..2 {
            member.shard.advance(Millis(3_600_000));
            run(&mut member, &[]).unwrap();
        }
        assert_eq!(claimed(&mut member, 300).map(|ids| ids.len()), Ok(299));
    }
}

#[test]
fn a_leased_task_without_its_row_is_damage() {
    let mut member = adopted();
    let ids = create(&mut member, &mail(), 5);
    claimed(&mut member, 5).unwrap();
    save_and_evict(&mut member);
    let mut changes = Changes::default();
    changes.delete(LIVE, 0, ids[3].key.0 as i64);
    member.shard.store.apply(&changes).unwrap();
    member.shard.advance(Millis(3_600_000));
    assert_eq!(run(&mut member, &[]), Err(Unreadable(format!("table live lacks row {}", ids[3].key.0))));
}

#[test]
fn the_tasks_of_an_ordering_key_leave_memory() {
    let mut member = adopted();
    let options = TaskMetadata { ordering_key: Some("a".into()), ..TaskMetadata::default() }.stored();
    let ids = create(&mut member, &Create { options, ..mail() }, 50);
    assert_eq!(save_and_evict(&mut member), 50 - 3);
    member.restart();

    run(&mut member, &ids[..20].iter().copied().map(cancel).collect::<Vec<_>>()).unwrap();
    for id in &ids[20..] {
        assert_eq!(claimed(&mut member, 5), Ok(vec![*id]));
        run(&mut member, &[cancel(*id)]).unwrap();
        save_and_evict(&mut member);
    }
}

/// Goal: a claim fetches for the turns of each lane and each queue, not its whole number for each.
#[test]
fn a_claim_leaves_many_long_lanes_on_disk() {
    let names: Vec<String> = (0..20).map(|number| format!("n{number}")).collect();
    for has_many_queues in [false, true] {
        let mut member = adopted();
        for name in &names {
            create(&mut member, &Create { command: if has_many_queues { name } else { "mail" }, ..fair(name) }, 70);
        }
        assert_eq!(save_and_evict(&mut member), 20 * 66);
        assert_eq!(claimed(&mut member, 60).map(|ids| ids.len()), Ok(60));
        assert!(member.usage().paged_tasks >= 20 * 63, "{:?}", member.usage());
    }
}

/// Goal: delayed tasks reserve what will stay of their keys, so that they fit when they become due.
#[test]
fn delayed_tasks_reserve_memory_for_each_key() {
    let [one_key, many_keys] = [1, 100].map(|keys| {
        let mut member = adopted();
        for number in 0..100 {
            create(
                &mut member,
                &Create { schedule: ReadyAt::After(Millis(60_000)), ..fair(&(number % keys).to_string()) },
                1,
            );
        }
        assert_eq!(save_and_evict(&mut member), 98);
        let reserved = member.usage().due_bytes;
        assert!(member.shard.account().tenants["acme"].total.memory > reserved, "the reserve has an owner");
        member.restart();
        assert!(member.usage().due_bytes >= reserved);
        member.shard.advance(Millis(60_000));
        assert_eq!(claimed(&mut member, 200).map(|ids| ids.len()), Ok(100));
        assert_eq!(member.usage().due_bytes, 0);
        reserved
    });
    assert!(one_key < 98 * 50 && many_keys > 98 * 400, "{one_key}, {many_keys}");
}

#[test]
fn a_full_key_refuses_only_its_own_tasks_also_if_they_are_on_disk() {
    let mut member = adopted();
    create(&mut member, &fair("flood"), 20);
    create(&mut member, &Create { schedule: ReadyAt::After(Millis(60_000)), ..fair("flood") }, 20);
    let limits = QueueLimits { pending_per_key: Some(40), ..QueueLimits::default() };
    limit(&mut member, limits);
    member.restart();
    let full = Ok(vec![Outcome::Rejected(Rejection::KeyFull)]);

    assert_eq!(run(&mut member, &[Op::Create(fair("flood"))]), full);
    create(&mut member, &fair("other"), 1);
    create(&mut member, &mail(), 1);
    claimed(&mut member, 1).unwrap();
    create(&mut member, &fair("flood"), 1);
    assert_eq!(run(&mut member, &[Op::Create(fair("flood"))]), full);
}

#[test]
fn a_vanished_held_task_is_an_error_and_is_not_skipped() {
    let mut member = adopted();
    let ids = create(&mut member, &fair("flood"), 30);
    save_and_evict(&mut member);
    let (intact, mut changes) = (member.shard.store.clone(), Changes::default());
    changes.delete(LIVE, 0, ids[20].key.0 as i64);
    member.shard.store.apply(&changes).unwrap();

    let Unreadable(error) = claimed(&mut member, 30).unwrap_err();
    assert!(error.contains(&format!("lacks row {}", ids[20].key.0)), "{error}");
    member.shard.store = intact;
    assert_eq!(claimed(&mut member, 30), Ok(ids));
}

/// Goal: a claim finds the suspects of a lane that it delays, although they are far more than the lane may start.
#[test]
fn a_claim_passes_suspects_on_disk() {
    let rate_per_key = Some(Rate::per_minute(1, 2));
    for (in_flight_per_key, rate_per_key) in [(None, None), (Some(2), None), (None, rate_per_key)] {
        let mut member = adopted();
        member.shard.apply(&Op::Adopt(Edition::V7));
        limit(&mut member, QueueLimits { in_flight_per_key, rate_per_key, ..QueueLimits::default() });
        let suspects = create(&mut member, &suspect(fair("flood")), 300);
        let behind = create(&mut member, &fair("flood"), 1);
        assert_eq!(claimed(&mut member, 5), Ok(vec![suspects[0]]));
        assert!(save_and_evict(&mut member) > 250);
        assert_eq!(run(&mut member, &[Op::Claim(claim(1))]), Ok(vec![Outcome::KeptApart]));
        assert_eq!(claimed(&mut member, 1), Ok(behind));
    }
}

fn limit(member: &mut Member, limits: QueueLimits) {
    let policy = Some(Arc::new(QueuePolicy { limits, ..QueuePolicy::default() }));
    let set = SetPolicy { tenant: "acme", command: "mail", policy, version: None, by: "ann" };
    run(member, &[Op::SetPolicy(set)]).expect("the rows are intact");
}

fn adopted() -> Member {
    let mut member = with_paging();
    member.shard.apply(&Op::AdoptRules { is_from_0_4: false });
    member
}

fn fair(key: &str) -> Create<'static> {
    Create { options: TaskMetadata { fairness_key: Some(key.into()), ..TaskMetadata::default() }.stored(), ..mail() }
}
