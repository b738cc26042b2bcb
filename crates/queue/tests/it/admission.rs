//! Tasks stay within their reserve, stored bytes add up, and repeats need no room.

use base::Millis;
use base::machine::StateMachine;
use queue::account::Kind;
use queue::admission::{RESERVED_ERROR_BYTES, Storage, TASK_BYTES};
use queue::batches::{BatchOp, NewPart};
use queue::history::{HistoryKind, entries};
use queue::idempotency::SessionKey;
use queue::op::{Amend, Create, Delete, Discard, Edit, End, Redrive};
use queue::queue_policy::Quota;
use queue::schedules::{Missed, ScheduleName, ScheduleOp, SetSchedule};
use queue::{Answer, Op, Outcome, Payload, Query, QueueMachine, Rejection, TaskId, TaskView, codec};

use crate::batch_steps::{self, DAY, adopted, request, task};
use crate::support::{INFO, Shard, claim, lease};

/// Longer than the default lease and the longest backoff.
const HOUR: Millis = Millis(3_600_000);

fn mail() -> Create<'static> {
    Create::new("acme", "mail", b"1234")
}

fn create(shard: &mut Shard, max_attempts: u32) -> TaskId {
    let outcome = shard.apply(&Op::Create(Create { max_attempts: Some(max_attempts), ..mail() }));
    let Outcome::Created(created) = outcome else { panic!("the task is created") };
    created.id
}

fn attempt(shard: &mut Shard, end: End<'_>) {
    let grant = claim(shard, "w").expect("a task is ready");
    shard.apply(&lease(&grant).end(end));
}

fn figures(machine: &QueueMachine) -> Storage {
    let (Answer::Storage(figures), _) = machine.query(&Query::Storage("acme".into())) else { panic!("it is answered") };
    figures
}

/// Returns the stored bytes of live and of ended tasks. A restored state must have the same.
fn stored(shard: &mut Shard) -> (u64, u64) {
    let before = figures(&shard.machine);
    shard.save(usize::MAX, |_| ());
    let restored = QueueMachine::restore(INFO, &mut shard.store).expect("the checkpoint reads back");
    assert_eq!(figures(&restored), before);
    (before.live, before.ended)
}

fn refusal(shard: &Shard, op: &Op<'_>) -> Option<Outcome> {
    let mut bytes = Vec::new();
    codec::encode(op, &mut bytes);
    shard.machine.refuse(&bytes)
}

/// Lets the lease of the only task expire. Then the task is snoozed, and then it fails with a long error.
fn return_three_times(shard: &mut Shard) {
    let error = "x".repeat(1_000);
    for end in [None, Some(End::Release { delay: HOUR }), Some(End::retry(HOUR, &error))] {
        let grant = claim(shard, "w").expect("the task is ready");
        shard.apply(&Op::Progress { lease: lease(&grant), length: None, percent: 5, text: "begun" });
        if let Some(end) = end {
            shard.apply(&lease(&grant).end(end));
        }
        for _ in 0..2 {
            shard.advance(HOUR);
            shard.tick();
        }
    }
}

/// Returns the number of entries in a history, including the dropped ones.
fn history_length(task: &TaskView) -> u64 {
    let all = entries(task).expect("the history reads back");
    all.iter().map(|entry| if entry.what == HistoryKind::Truncated { entry.count } else { 1 }).sum()
}

/// Goal: while its shard conserves, a task does not grow with its attempts, also after a restart.
#[test]
fn a_conserved_task_does_not_grow() {
    let mut shard = Shard::new(0);
    let id = create(&mut shard, 1_000);
    assert_eq!(shard.apply(&Op::Conserve(true)), Outcome::Done);
    shard.restart();
    assert!(shard.usage().is_conserving);
    // From 128 dropped entries on, their number takes two bytes.
    (0..25).for_each(|_| return_three_times(&mut shard));
    shard.restart();
    let before = (shard.usage(), shard.footprint(Kind::Tasks));
    (0..100).for_each(|_| return_three_times(&mut shard));
    shard.restart();
    assert_eq!((shard.usage(), shard.footprint(Kind::Tasks)), before);
    let task = shard.task(id).expect("it is live");
    assert_eq!((task.error.len(), task.options), (RESERVED_ERROR_BYTES, None));

    shard.apply(&Op::Conserve(false));
    shard.restart();
    return_three_times(&mut shard);
    assert_eq!(shard.task(id).expect("it is live").error.len(), 1_000);
}

/// Goal: a history counts each entry that it drops, to conserve or for its length. Method: compare with a shard that
/// never conserves.
#[test]
fn a_conserved_history_counts_all_entries() {
    let length = |conserves: bool| {
        let mut shard = Shard::new(0);
        let id = create(&mut shard, 1_000);
        for round in 0..90 {
            shard.apply(&Op::Conserve(conserves && round % 3 < 2));
            return_three_times(&mut shard);
        }
        history_length(&shard.history(id).expect("it is live"))
    };
    assert_eq!(length(true), length(false));
}

/// Goal: the log and the result of a task count until the task is discarded.
#[test]
fn stored_bytes_follow_a_completed_task() {
    let mut shard = Shard::new(0);
    let id = create(&mut shard, 1);
    assert_eq!(stored(&mut shard), (TASK_BYTES + 4, 0));
    let grant = claim(&mut shard, "w").expect("the task is ready");
    let (leased, _) = stored(&mut shard);
    shard.apply(&Op::Log { lease: lease(&grant), offset: None, text: &"x".repeat(500) });
    assert!(stored(&mut shard).0 >= leased + 500);
    shard.apply(&lease(&grant).end(End::complete(&[b'1'; 1_000], "")));
    let (live, ended) = stored(&mut shard);
    assert!(live == 0 && ended >= leased + 1_500, "{live}, {ended}");
    let finished_at = shard.stamps().schedule;
    shard.apply(&Op::Discard(Discard { tenant: "acme", task: id.key, finished_at, key: None, command: None }));
    assert_eq!(stored(&mut shard), (0, 0));
}

/// Goal: a dead task counts with its current record, as a live task after a redrive, and no longer after its deletion.
#[test]
fn stored_bytes_follow_a_dead_task() {
    let mut shard = Shard::new(0);
    let id = create(&mut shard, 1);
    let (tenant, task) = ("acme", id.key);
    attempt(&mut shard, End::nack(None, "no"));
    let (_, dead) = stored(&mut shard);
    let payload = Payload::Resident(vec![b'1'; 1_004].into());
    let record = &shard.record(TaskView { payload, ..shard.history(id).expect("it is kept") });
    shard.apply(&Op::Amend(Amend { tenant, task, ended_at: shard.entry(), record }));
    let (_, amended) = stored(&mut shard);
    assert!((dead + 1_000..dead + 1_100).contains(&amended), "{dead}, {amended}");

    let record = &shard.record(shard.history(id).expect("it is kept"));
    let (ended_at, delay) = (shard.entry(), Millis(0));
    shard.apply(&Op::Redrive(Redrive { tenant, task, ended_at, record, keep_attempts: false, delay, priority: None }));
    assert!(matches!(stored(&mut shard), (1_004.., 0)));
    attempt(&mut shard, End::fail(None, "no"));
    assert!(matches!(stored(&mut shard), (0, 1_004..)));
    shard.apply(&Op::Delete(Delete { tenant, task, ended_at: Some(shard.entry()), key: None }));
    let waiting = create(&mut shard, 1);
    shard.apply(&Op::Delete(Delete { tenant, task: waiting.key, ended_at: None, key: None }));
    assert_eq!(stored(&mut shard), (0, 0));
}

/// Goal: ended tasks fill the quota until their retention time is over.
#[test]
fn retention_frees_the_quota() {
    let mut shard = Shard::new(0);
    let most = 3 * TASK_BYTES;
    shard.apply(&Op::SetStorageQuota { tenant: "acme", bytes: Some(most) });
    for end in [End::complete(b"{}", ""), End::fail(None, "no"), End::nack(None, "no")] {
        create(&mut shard, 1);
        attempt(&mut shard, end);
    }
    shard.restart();
    assert_eq!(refusal(&shard, &Op::Create(mail())), Some(Outcome::Rejected(Rejection::StorageQuota { most })));
    assert_eq!(refusal(&shard, &Op::Create(Create { tenant: "other", ..mail() })), None);
    shard.advance(Millis(30 * DAY.0));
    shard.tick();
    assert_eq!(stored(&mut shard), (0, 0));
    assert_eq!(refusal(&shard, &Op::Create(mail())), None);
}

/// Goal: at a limit of the node and at a quota, the leader refuses new tasks and batches, but not their repeats.
#[test]
fn repeats_need_no_room() {
    let keyed = |text: &'static str| Op::Create(mail().keyed(text));
    let in_session = |sequence| Op::Create(mail().in_session(SessionKey { session: [7; 16], sequence, floor: 1 }));
    let tasks = || vec![task("a", &[]), task("b", &["a"])];
    for rejection in [Rejection::TooManyTasks, Rejection::StorageQuota { most: 1 }] {
        let mut shard = adopted();
        shard.apply_all(&[keyed("first"), in_session(1)]);
        batch_steps::create(&mut shard, 1, tasks());
        if rejection == Rejection::TooManyTasks {
            shard.machine.limit_live_tasks(1);
        } else {
            shard.apply(&Op::SetStorageQuota { tenant: Quota::DEFAULT_TENANT, bytes: Some(1) });
        }
        let batch = |number| Op::Batch(BatchOp::Add(request(&shard, number, tasks())));
        for repeat in [keyed("first"), in_session(1), batch(1)] {
            assert_eq!(refusal(&shard, &repeat), None, "{repeat:?}");
        }
        for new in [keyed("second"), in_session(2), Op::Create(mail())] {
            assert_eq!(refusal(&shard, &new), Some(Outcome::Rejected(rejection)), "{new:?}");
        }
        // The tasks of a batch wait for the limit of live tasks.
        let of_batch = (rejection != Rejection::TooManyTasks).then_some(Outcome::Rejected(rejection));
        assert_eq!(refusal(&shard, &batch(2)), of_batch);
    }
}

/// Goal: at its quota, a tenant can replace a payload, but not by a larger one.
#[test]
fn only_a_larger_payload_needs_room() {
    let mut shard = Shard::new(0);
    let (tenant, task) = ("acme", create(&mut shard, 1).key);
    shard.apply(&Op::SetStorageQuota { tenant, bytes: Some(1) });
    let edit = |payload| Edit {
        version: None,
        tenant,
        task,
        priority: None,
        schedule: None,
        payload,
        max_attempts: None,
        webhook: None,
    };
    assert_eq!(refusal(&shard, &Op::Edit(edit(Some(b"4321")))), None);
    let refused = Some(Outcome::Rejected(Rejection::StorageQuota { most: 1 }));
    assert_eq!(refusal(&shard, &Op::Edit(edit(Some(b"12345")))), refused);
}

/// Goal: a schedule counts until it is removed. At the quota, it can be set again, but no other one.
#[test]
fn schedules_count_towards_the_quota() {
    let mut shard = Shard::new(0);
    let set = |name| {
        let schedule = SetSchedule { name, rule: "{}", missed: Missed::Once, request: "{}", task: mail() };
        Op::Schedule(ScheduleOp::Set(Box::new(schedule)))
    };
    shard.apply(&Op::SetStorageQuota { tenant: "acme", bytes: Some(1_000) });
    shard.apply(&set("first"));
    assert!(stored(&mut shard).0 > 1_000);
    assert_eq!(refusal(&shard, &set("first")), None);
    assert_eq!(refusal(&shard, &set("second")), Some(Outcome::Rejected(Rejection::StorageQuota { most: 1_000 })));
    shard.apply(&Op::Schedule(ScheduleOp::Remove(ScheduleName { tenant: "acme", command: "mail", name: "first" })));
    assert_eq!(stored(&mut shard), (0, 0));
}

/// Goal: a saved value, a log and a result beyond its reserve need room only the first time.
#[test]
fn reports_are_recognised_as_repeats() {
    let mut shard = Shard::new(0);
    create(&mut shard, 1);
    let grant = claim(&mut shard, "w").expect("the task is ready");
    let save = Op::Save { lease: lease(&grant), values: vec![("step", "1")] };
    let log = Op::Log { lease: lease(&grant), offset: Some(0), text: "begun" };
    let result = [b'1'; 300];
    for op in [save, log, lease(&grant).end(End::complete(&result, ""))] {
        let mut bytes = Vec::new();
        codec::encode(&op, &mut bytes);
        for expected in [false, true] {
            let (answer, _) = shard.query(&Query::Repeats(vec![bytes.clone().into()].into()));
            assert!(op.can_repeat() && matches!(answer, Answer::Repeats(found) if found == [expected]), "{op:?}");
            shard.apply(&op);
        }
    }
}

/// Goal: a waiting task counts, and reserves room for its start, while its batch is resident, dormant and woken.
#[test]
fn a_dormant_batch_keeps_its_reserve() {
    let mut shard = adopted();
    let large = NewPart { task: Create::new("acme", "mail", &[b'1'; 10_000]), ..task("b", &["a"]) };
    batch_steps::create(&mut shard, 1, vec![task("a", &[]), large]);
    batch_steps::fail(&mut shard);
    let counted = |shard: &mut Shard| (stored(shard).0 / 10_000, shard.usage().reserve().disk / 10_000);
    assert_eq!(counted(&mut shard), (1, 3));
    batch_steps::pass(&mut shard, HOUR);
    assert_eq!((counted(&mut shard), batch_steps::rows(&shard, "dormant_batches")), ((1, 3), 1));
    assert_eq!(batch_steps::with_record(&mut shard, 1, false), Outcome::Done);
    assert_eq!(counted(&mut shard), (1, 3));
}
