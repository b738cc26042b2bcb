//! When idempotency keys leave memory, and what finds them on disk.

use base::Millis;
use base::machine::StateMachine;
use queue::account::Kind;
use queue::{Op, Outcome, Rejection, TaskId};

use super::examples::{create, mail, run, save_and_evict};
use super::member::{Member, encoded};

/// Half of this holds 50 keys.
const ROOM_BYTES: u64 = 20_000;

#[test]
fn few_keys_stay_and_need_no_fetch() {
    let (mut member, ids) = with_keys(50);
    assert_eq!(resident_keys(&member), 50);
    assert_eq!(repeat(&mut member, 49), Outcome::Replayed(ids[49]));
    assert!(member.fetches.is_empty());
}

#[test]
fn many_keys_leave_memory_and_still_find_their_tasks() {
    let (mut member, ids) = with_keys(400);
    assert_eq!(resident_keys(&member), 25);
    assert_eq!(repeat(&mut member, 300), Outcome::Replayed(ids[300]));
    member.restart();
    assert_eq!(resident_keys(&member), 1);
    assert_eq!(repeat(&mut member, 399), Outcome::Replayed(ids[399]));
    assert!(matches!(repeat(&mut member, 400), Outcome::Created(_)));
}

/// Goal: one entry frees as many keys as on a replica that has all, and the rest returns to memory.
#[test]
fn keys_on_disk_expire() {
    let (mut member, _) = with_keys(400);
    member.shard.advance(Millis(12 * 3_600_000));
    let later = create(&mut member, &mail().keyed("later"), 1);
    save_and_evict(&mut member);
    member.shard.advance(Millis(12 * 3_600_000));
    run(&mut member, &[]).unwrap();
    save_and_evict(&mut member);
    let table = queue::schema().tables.iter().position(|table| table.name == "idempotency").unwrap();
    assert_eq!((resident_keys(&member), member.shard.store.count(table as u8)), (1, 1));

    member.fetches.clear();
    assert_eq!(run(&mut member, &[Op::Create(mail().keyed("later"))]), Ok(vec![Outcome::Replayed(later[0])]));
    assert!(matches!(repeat(&mut member, 7), Outcome::Created(_)) && member.fetches.is_empty());
}

#[test]
fn a_full_shard_refuses_only_new_keys() {
    let (mut member, _) = with_keys(400);
    member.shard.machine.limit_live_tasks(400);
    for (key, refusal) in [("300", None), ("400", Some(Outcome::Rejected(Rejection::TooManyTasks)))] {
        let creation = encoded(&Op::Create(mail().keyed(key)));
        assert!(!member.shard.machine.prepare_refusal(&creation));
        member.fetch_until(|member| member.shard.machine.prepare_refusal(&creation));
        assert_eq!(member.shard.machine.refuse(&creation), refusal);
    }
}

fn with_keys(count: usize) -> (Member, Vec<TaskId>) {
    let mut member = Member::new();
    member.shard.machine.limit_resident(ROOM_BYTES);
    let ids = (0..count).map(|number| create(&mut member, &mail().keyed(&number.to_string()), 1)[0]).collect();
    save_and_evict(&mut member);
    (member, ids)
}

fn repeat(member: &mut Member, number: usize) -> Outcome {
    run(member, &[Op::Create(mail().keyed(&number.to_string()))]).expect("the rows are intact").remove(0)
}

fn resident_keys(member: &Member) -> u64 {
    member.shard.footprint(Kind::Keys).memory / 200
}
