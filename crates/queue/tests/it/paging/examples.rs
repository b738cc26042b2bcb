//! When tasks leave memory, what starts and fetches read, and what a damaged row stops.

use base::Millis;
use base::machine::StateMachine;
use base::rows::{Changes, Unreadable, Value};
use queue::checkpoint::LIVE;
use queue::op::{Claim, ClaimOrder, Create, Edit, End, ReadyAt};
use queue::options::TaskMetadata;
use queue::{Op, Outcome, Query, Rejection, TaskId};

use super::member::{ALLOW_PAGING, Member, STEPS_MAX, apply, claim, encoded};
use crate::support;

#[test]
fn a_task_leaves_memory_only_after_the_operation_and_a_save() {
    let mut member = Member::new();
    create(&mut member, &mail(), 10);
    assert_eq!(save_and_evict(&mut member), 0);
    member.restart();
    assert_eq!((member.usage().paged_tasks, member.usage().wants_paging), (0, true));

    create(&mut member, &mail(), 5);
    assert_eq!(run(&mut member, &[ALLOW_PAGING]), Ok(vec![Outcome::Done]));
    member.step_fetch().unwrap();
    assert_eq!((member.usage().paged_tasks, member.usage().wants_paging), (8, false));
    assert_eq!(save_and_evict(&mut member), 13);
}

#[test]
fn a_start_reads_as_many_rows_for_2_000_tasks_as_for_200() {
    let [few, many] = [200, 2_000].map(|count: usize| {
        let mut member = with_paging();
        for _ in create(&mut member, &Create { max_attempts: Some(1), ..mail() }, count / 4) {
            let grant = support::claim(&mut member.shard, "w1").unwrap();
            member.shard.apply(&support::lease(&grant).end(End::nack(None, "busy")));
        }
        let later = member.shard.stamps.schedule + Millis(60_000);
        let options = TaskMetadata { expires_at: Some(later), ..TaskMetadata::default() }.stored();
        for schedule in [ReadyAt::Now, ReadyAt::After(Millis(60_000)), ReadyAt::At(later)] {
            create(&mut member, &Create { schedule, options: options.clone(), ..mail() }, count / 4);
        }
        let rows = member.restart();
        assert_eq!(member.usage().live_tasks as usize, count / 4 * 3);
        rows
    });
    assert_eq!(few, many);
}

#[test]
fn a_short_queue_never_fetches_beside_a_backlog() {
    let mut member = with_paging();
    create(&mut member, &Create { tenant: "other", ..mail() }, 20);
    for round in 0..4 {
        let ids = create(&mut member, &mail(), 2);
        if round == 2 {
            member.restart();
        }
        assert!(save_and_evict(&mut member) >= 18);
        assert_eq!(claimed(&mut member, 5), Ok(ids.clone()));
        run(&mut member, &[cancel(ids[0]), cancel(ids[1])]).unwrap();
    }
    assert!(member.fetches.is_empty() && !member.is_fetching());
}

#[test]
fn heads_shrink_when_more_queues_are_long() {
    let mut member = with_paging();
    // A quarter of this holds 40 tasks.
    member.shard.machine.limit_resident(40 << 10);
    let in_memory = ["a", "b", "c", "d"].map(|command| {
        create(&mut member, &Create { command, ..mail() }, 200);
        member.usage().live_tasks - save_and_evict(&mut member)
    });
    assert_eq!(in_memory, [32, 2 * 20, 3 * 13, 4 * 10]);
}

/// Goal: a claim without a queue fetches for the turns of each queue, not its whole number for each.
#[test]
fn a_claim_of_any_queue_leaves_many_backlogs_on_disk() {
    let mut member = with_paging();
    let names: Vec<String> = (0..20).map(|number| format!("q{number}")).collect();
    for command in &names {
        create(&mut member, &Create { command, ..mail() }, 50);
    }
    assert_eq!(save_and_evict(&mut member), 20 * 48);
    assert_eq!(claimed(&mut member, 40).map(|ids| ids.len()), Ok(40));
    let rows: usize = member.fetches.iter().sum();
    assert!(rows <= 20 * 8, "{rows} rows");
}

/// Goal: heads that have grown for one entry shrink with the next save, although nothing else happens.
#[test]
fn heads_shrink_after_a_large_claim() {
    let mut member = with_paging();
    // A quarter of this holds 10 tasks.
    member.shard.machine.limit_resident(10 << 10);
    let names = ["a", "b", "c", "d", "e"];
    for command in names {
        create(&mut member, &Create { command, ..mail() }, 100);
    }
    save_and_evict(&mut member);
    run(&mut member, &[Op::Claim(Claim { commands: names.into(), order: ClaimOrder::Request, ..claim(60) })]).unwrap();
    assert_eq!(save_and_evict(&mut member), 5 * 100 - 60 - 5 * 2);
}

/// Goal: under pressure, tasks leave memory before they have reached their limit.
#[test]
fn a_shard_that_conserves_evicts_at_once() {
    let mut member = with_paging();
    member.shard.machine.limit_resident(100 << 10);
    create(&mut member, &mail(), 300);
    assert_eq!(save_and_evict(&mut member), 0);
    run(&mut member, &[Op::Conserve(true)]).unwrap();
    member.step_fetch().unwrap();
    assert_eq!(member.usage().paged_tasks, 300 - 32);
}

/// Goal: tasks on their way to the disk need no reserve for draining, but those that are pinned do.
#[test]
fn only_heads_and_pinned_tasks_stay() {
    let mut member = with_paging();
    create(&mut member, &mail(), 20);
    assert_eq!(member.usage().staying_tasks, 20);
    save_and_evict(&mut member);
    create(&mut member, &mail(), 20);
    assert_eq!(member.usage().staying_tasks, 2);
    let options = TaskMetadata { fairness_key: Some("a".into()), ..TaskMetadata::default() }.stored();
    create(&mut member, &Create { command: "keyed", options, ..mail() }, 10);
    save_and_evict(&mut member);
    assert_eq!(member.usage().staying_tasks, 12);
}

#[test]
fn a_damaged_row_stops_only_what_needs_it() {
    let mut member = with_paging();
    let ids = create(&mut member, &mail(), 20);
    save_and_evict(&mut member);
    let intact = member.shard.store.clone();
    let key = ids[10].key.0 as i64;
    let mut values = intact.find(LIVE, key).unwrap().1.reader();
    let mut changes = Changes::default();
    changes.put(LIVE, 0, key, |row| {
        while let Ok(value) = values.value() {
            row.value(if value == Value::Text("READY") { Value::Text("REDDY") } else { value });
        }
    });
    member.shard.store.apply(&changes).unwrap();

    let query = Query::Task { tenant: "acme".into(), id: ids[10], until_ended: false };
    let Unreadable(error) = wait(&mut member, |member| member.shard.machine.prepare_query(&query)).unwrap_err();
    assert!(error.contains(&key.to_string()), "{error}");
    assert!(matches!(run(&mut member, &[cancel(ids[19])]).as_deref(), Ok([Outcome::Cancelled(_)])));
    assert_eq!(claimed(&mut member, 9), Ok(ids[..9].to_vec()));
    assert!(claimed(&mut member, 10).is_err());
    assert!(claimed(&mut member, 10).is_err(), "a second fetch does not pass the row");

    member.shard.store = intact;
    assert_eq!(claimed(&mut member, 10), Ok(ids[9..19].to_vec()));
}

#[test]
fn a_list_that_ends_too_early_is_an_error_and_no_empty_claim() {
    let mut member = with_paging();
    let ids = create(&mut member, &mail(), 20);
    save_and_evict(&mut member);
    let mut changes = Changes::default();
    changes.delete(LIVE, 0, ids[19].key.0 as i64);
    member.shard.store.apply(&changes).unwrap();

    assert_eq!(claimed(&mut member, 18), Ok(ids[..18].to_vec()));
    let Unreadable(error) = claimed(&mut member, 2).unwrap_err();
    assert!(error.contains("lacks tasks of the queue mail"), "{error}");
}

/// Goal: an entry gets all its tasks, from a list or by key, if they exceed the rows or the bytes of one fetch.
#[test]
fn a_fetch_at_its_limits_continues() {
    let long = "x".repeat(128 << 10);
    for (count, webhook, rows_max) in [(1_100, "", 1_024), (40, long.as_str(), 32)] {
        for is_by_key in [false, true] {
            let mut member = with_paging();
            // Without room for payloads, a fetch reads one row for each task.
            member.shard.machine.limit_payload_memory(0);
            let ids = create(&mut member, &Create { webhook, ..mail() }, count);
            save_and_evict(&mut member);
            if is_by_key {
                run(&mut member, &ids.into_iter().map(cancel).collect::<Vec<_>>()).unwrap();
                assert_eq!(member.usage().live_tasks, 0);
            } else {
                assert_eq!(claimed(&mut member, 3_000), Ok(ids));
            }
            assert_eq!(member.fetches.iter().max(), Some(&rows_max));
        }
    }
}

/// Goal: a list that is complete again stays in memory while its entry waits for another one.
#[test]
fn an_entry_that_empties_two_lists_does_not_wait_for_ever() {
    for (first, second) in [(5, 5), (5, 60), (40, 60), (60, 5)] {
        let mut member = with_paging();
        let mut ids = create(&mut member, &Create { priority: 9, ..mail() }, first);
        save_and_evict(&mut member);
        // This list is in memory when the entry begins to wait, and the next sweep evicts it.
        ids.extend(create(&mut member, &mail(), second));
        member.shard.save(usize::MAX, |_| ());
        assert_eq!(claimed(&mut member, (first + second) as u16), Ok(ids));
    }
}

#[test]
fn a_task_outside_memory_does_not_grow_beyond_the_quota_of_stored_bytes() {
    let mut member = with_paging();
    let ids = create(&mut member, &mail(), 10);
    run(&mut member, &[Op::SetStorageQuota { tenant: "acme", bytes: Some(1) }]).unwrap();
    let growth = encoded(&Op::Edit(Edit {
        version: None,
        tenant: "acme",
        task: ids[9].key,
        priority: None,
        schedule: None,
        payload: Some(b"[1,2,3]"),
        max_attempts: None,
        webhook: None,
    }));
    let refusal = Some(Outcome::Rejected(Rejection::StorageQuota { most: 1 }));
    assert_eq!(member.shard.machine.refuse(&growth), refusal);
    assert_eq!(save_and_evict(&mut member), 8);
    assert_eq!(member.shard.machine.refuse(&growth), refusal);
}

pub(super) fn with_paging() -> Member {
    let mut member = Member::new();
    member.shard.apply(&ALLOW_PAGING);
    member
}

pub(super) fn mail() -> Create<'static> {
    Create::new("acme", "mail", b"{}")
}

pub(super) fn cancel(id: TaskId) -> Op<'static> {
    Op::Cancel { tenant: "acme", task: id.key, reason: "", force: true }
}

pub(super) fn create(member: &mut Member, task: &Create<'_>, count: usize) -> Vec<TaskId> {
    let id = |_| match run(member, &[Op::Create(task.clone())]).as_deref() {
        Ok([Outcome::Created(created)]) => created.id,
        other => panic!("created a task, got {other:?}"),
    };
    (0..count).map(id).collect()
}

pub(super) fn claimed(member: &mut Member, count: u16) -> Result<Vec<TaskId>, Unreadable> {
    let Outcome::Claimed(grants) = run(member, &[Op::Claim(claim(count))])?.remove(0) else { panic!("it is a claim") };
    Ok(grants.iter().map(|grant| grant.task.id).collect())
}

/// Returns the number of live tasks that are only in the checkpoint afterwards.
pub(super) fn save_and_evict(member: &mut Member) -> u64 {
    member.shard.save(usize::MAX, |_| ());
    wait(member, |member| !member.is_fetching() && !member.shard.machine.wants_to_page()).expect("rows are intact");
    member.usage().paged_tasks
}

/// Applies an entry as soon as its tasks are in memory.
pub(super) fn run(member: &mut Member, ops: &[Op<'_>]) -> Result<Vec<Outcome>, Unreadable> {
    let operations: Vec<_> = ops.iter().map(encoded).collect();
    wait(member, |member| member.prepare(&operations))?;
    Ok(apply(&mut member.shard, &operations))
}

/// Fetches until `is_ready`. Returns the error of a fetch only if its intact rows were not enough.
fn wait(member: &mut Member, is_ready: impl Fn(&mut Member) -> bool) -> Result<(), Unreadable> {
    let mut fetched = Ok(());
    for _ in 0..STEPS_MAX {
        if is_ready(member) {
            return Ok(());
        }
        fetched?;
        fetched = member.step_fetch();
    }
    panic!("it still waits after {STEPS_MAX} steps");
}
