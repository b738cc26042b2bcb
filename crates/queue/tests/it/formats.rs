//! Compares the encodings in logs, in checkpoints and between nodes with golden files. Data that was written once must
//! remain readable, so a difference requires a new version of the format, not a new golden file. Views are an
//! exception, because they are created anew when a checkpoint is opened. `UPDATE_GOLDENFILES=1` writes the files.

use std::fmt::Write;
use std::sync::Arc;

use base::codec::Malformed;
use base::machine::StateMachine;
use base::rows::RowSource;
use base::{Index, Millis, ScheduleTime, ShardId};
use queue::artifacts::Artifact;
use queue::batches::{
    AddTasks, Addition, BatchLimit, BatchOp, ChildMatch, Description, Held, Identity, IfFailed, NewPart, Parent,
    PartRun, Recognition, Report, Rerun, RoomLimit, When, new_id,
};
use queue::bulk::{BulkKind, BulkState, ItemNote};
use queue::failure::{ErrorDetails, Failure};
use queue::idempotency::SessionKey;
use queue::op::{
    Amend, BulkStart, BulkStep, Claim, ClaimOrder, Create, CreationKey, Credential, Delete, Discard, Edit, End,
    IdempotencyKey, LeaseRef, ReadyAt, Redrive, RetryDelay, SetPolicy,
};
use queue::options::{
    BatchPart, Dependency, IdempotencyMode, PayloadEncoding, Progress, Scheduled, StoredResult, TaskMetadata,
};
use queue::outbox::{Delivery, OutboxOp};
use queue::outcome::{Created, Grant};
use queue::queue_policy::{
    OwnBackoff, OwnLease, OwnRetention, PolicyView, QueueLimits, QueuePolicy, Quota, Rate, TenantLimits,
};
use queue::schedules::{Declare, Missed, ScheduleName, ScheduleOp, ScheduleStep, SetOwned, SetSchedule};
use queue::spread::{Mirror, MirroredPause, Spread};
use queue::subscriptions::{Mode, Subscribe, SubscriptionOp};
use queue::values::{DeleteValues, PutValue, Stored};
use queue::webhooks::{CallbackEnd, CallbackId, CallbackOp, Resend};
use queue::{
    Backoff, BackoffPolicy, LeaseToken, Op, Outcome, Payload, Policy, QueueMachine, Rejection, State, TaskId, TaskKey,
    TaskView, codec,
};

use crate::support::{self, Shard};
use crate::values::PUT;

#[expect(clippy::disallowed_methods, reason = "golden files are on disk")]
fn compare(golden: &str, found: &str) {
    let path = format!("testdata/golden/{golden}");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::create_dir_all("testdata/golden").expect("it can be made");
        std::fs::write(&path, found).expect("it can be written");
    }
    assert_eq!(found, std::fs::read_to_string(&path).expect("the file exists"));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn mail() -> Create<'static> {
    Create {
        tenant: "acme",
        command: "mail",
        priority: 5,
        payload: br#"{"to":"you"}"#,
        schedule: ReadyAt::Now,
        webhook: "",
        max_attempts: None,
        key: None,
        options: None,
    }
}

fn artifact() -> Artifact {
    let (name, url) = ("a/b.txt".into(), "https://example.org/b".into());
    Artifact { name, url, content_type: Some("text/plain".into()), size: Some(3) }
}

/// Returns every option of a task.
fn options() -> Option<Arc<TaskMetadata>> {
    let options = TaskMetadata {
        trace_parent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into()),
        trace_state: Some("a=1".into()),
        payload_encoding: Some(PayloadEncoding::Base64),
        dead_letter_topic: Some("letters".into()),
        endings: Some(2),
        scheduled: Some(Box::new(Scheduled { name: "nightly".into(), slot: Some(1_767_225_600_000) })),
        artifacts: vec![artifact()],
        ..TaskMetadata::default()
    };
    options.stored()
}

/// Returns the options that few tasks have.
fn rare_options() -> Option<Arc<TaskMetadata>> {
    let some = |ms| Some(Millis(ms));
    let options = TaskMetadata {
        retry: Some(OwnBackoff { policy: Some(BackoffPolicy::Fixed), base: some(1), max: some(2), keeps_base: false }),
        expires_at: Some(ScheduleTime(1_767_225_600_000)),
        expires_in: some(3),
        attempt_timeout: some(4),
        labels: [("region".into(), "eu".into())].into(),
        progress: Some(Progress { percent: 40, text: "page 4".into() }),
        idempotency_mode: Some(IdempotencyMode::UntilEnded),
        ordering_key: Some("order 7".into()),
        fairness_key: Some("acme".into()),
        ..TaskMetadata::default()
    };
    options.stored()
}

/// Returns the options of a task in a batch.
fn batch_options() -> Option<Arc<TaskMetadata>> {
    let on = Dependency { name: "a".into(), task_id: "b".into(), result: Some("{}".into()), ..Dependency::default() };
    let id = "bat-07070707070707070707070707070707".into();
    let part = BatchPart { id, number: 3, has_name: true, depends_on: vec![on], ..BatchPart::default() };
    TaskMetadata { batch: Some(Box::new(part)), ..TaskMetadata::default() }.stored()
}

/// Returns the options of a task whose batch stores its input.
fn stored_input_options() -> Option<Arc<TaskMetadata>> {
    let stored = Some(StoredResult { key: 300, number: 1, bytes: 2 });
    let on = Dependency { name: "a".into(), task_id: "b".into(), stored, ..Dependency::default() };
    let id = "bat-07070707070707070707070707070707".into();
    let part = BatchPart { id, number: 3, reports_result: true, depends_on: vec![on], ..BatchPart::default() };
    TaskMetadata { batch: Some(Box::new(part)), ..TaskMetadata::default() }.stored()
}

/// Returns new tasks of a batch in shard 0.
fn add_tasks() -> AddTasks<'static> {
    let part = |name, on: &[&'static str], when| NewPart {
        name,
        depends_on: on.iter().map(|name| (*name).into()).collect(),
        after_all: None,
        when,
        shard: ShardId(1),
        task: mail(),
    };
    AddTasks {
        tenant: "acme",
        id: new_id(ShardId(0), [7; 16]),
        is_new: true,
        absent_at: Index(0),
        key: [8; 16],
        body: [9; 16],
        is_sealed: false,
        tasks: vec![part("a", &[], None), part("b", &["a"], None), part("", &[], Some(When::Died))],
        ..AddTasks::default()
    }
}

/// Returns a request for a child batch with every field that version 0.3 does not have.
fn child_batch() -> AddTasks<'static> {
    let mut request = add_tasks();
    request.tasks[1].depends_on[0].if_failed = IfFailed::Cancel;
    request.tasks[1].after_all = Some(IfFailed::Run);
    let description = Description { name: "crawl".into(), labels: [("region".into(), "eu".into())].into() };
    let parent = Some(Parent { batch: new_id(ShardId(0), [9; 16]), number: 0 });
    AddTasks { id: new_id(ShardId(0), [6; 16]), key: [6; 16], is_sealed: true, description, parent, ..request }
}

/// Returns the options of a task in a child batch that runs after a failure, and has saved a value.
fn child_options() -> Option<Arc<TaskMetadata>> {
    let on = Dependency { name: "a".into(), failure: Some("DEAD".into()), ..Dependency::default() };
    let [id, parent] = ["06", "09"].map(|byte| format!("bat-{}", byte.repeat(16)).into());
    let part =
        BatchPart { id, is_admitted: true, depends_on: vec![on], ancestors: vec![parent], ..BatchPart::default() };
    let saved = [("page".into(), "4".into())].into();
    TaskMetadata { batch: Some(Box::new(part)), saved, ..TaskMetadata::default() }.stored()
}

/// Returns a policy with every field.
fn queue_policy() -> QueuePolicy {
    let some = |ms| Some(Millis(ms));
    QueuePolicy {
        spread: None,
        priority_tiers: vec![0, 5, 10],
        max_attempts: Some(3),
        dead_letter_topic: "letters".into(),
        retention: OwnRetention { all: some(1), completed: some(2), failed: some(3), dead: some(4) },
        backoff: OwnBackoff {
            policy: Some(BackoffPolicy::ExpFullJitter),
            base: some(5),
            max: some(6),
            keeps_base: false,
        },
        lease: OwnLease { default: some(7), min: some(8), max: some(9) },
        max_run: some(10),
        idempotency_window: some(11),
        limits: QueueLimits {
            pending: Some(12),
            payload_bytes: Some(13),
            in_flight: Some(14),
            consumers: Some(15),
            rate: Some(Rate::per_minute(16, 17)),
            pending_per_key: None,
            in_flight_per_key: Some(18),
            rate_per_key: Some(Rate::per_minute(20, 21)),
        },
        fairness_weights: [("acme".into(), 19)].into(),
    }
}

const DECLARE: Declare<'static> = Declare { tenant: "acme", owner: "shop", list: [7; 16] };

fn owned() -> SetOwned<'static> {
    let set = SetSchedule { name: "hourly", rule: "{}", missed: Missed::Once, request: "{}", task: mail() };
    SetOwned { tenant: "acme", owner: "shop", takes_over: true, schedules: vec![([8; 16], set)] }
}

/// Returns a request for a child batch that a later attempt can extend.
fn recognised_batch() -> AddTasks<'static> {
    let identity = |number: u8| Identity { key: [number; 16], content: 300 };
    let batch = Some(ChildMatch::Content { frame: [3; 16], whole: identity(4) });
    let known = Recognition { attempt: 7, tasks: vec![identity(1), identity(2)], batch, ..Recognition::default() };
    AddTasks { recognition: Some(Box::new(known)), ..child_batch() }
}

/// Returns whether the server requests an operation for itself.
fn is_the_servers(op: &Op<'_>) -> bool {
    match op {
        Op::Callback(op) => !matches!(op, CallbackOp::Resend(_)),
        Op::Schedule(op) => matches!(op, ScheduleOp::Step(_)),
        Op::Batch(op) => !matches!(
            op,
            BatchOp::Add(_)
                | BatchOp::Cancel { .. }
                | BatchOp::Rerun(_)
                | BatchOp::Skip { .. }
                | BatchOp::CancelWaiting { .. }
        ),
        Op::ForgetSessions { .. } | Op::AllowPaging { .. } | Op::AdoptRules { .. } | Op::Adopt(_) => true,
        Op::CountOutage(_) | Op::DoubtTime(_) | Op::OfferSigningKey(_) => true,
        _ => matches!(op, Op::Configure(_) | Op::Conserve(_) | Op::Outbox(_) | Op::PostponeDeletion(_) | Op::ResetTime),
    }
}

/// Encodes every kind of operation, with and without each optional field, one per line. Those of a client take the
/// turns of its tenant.
#[test]
fn operations() {
    let token = LeaseToken { attempt: 3, index: Index(77), suffix: [3; 16] };
    let lease = |credential| LeaseRef { tenant: "acme", task: TaskKey(300), credential };
    let record = b"record";
    let policy = Policy {
        backoff: Backoff { policy: BackoffPolicy::Linear, base: Millis(250), max: Millis(60_000) },
        ..Policy::default()
    };
    let key = IdempotencyKey { text: "once", scope: [1; 16], body: [2; 16] };
    let claim = Claim {
        tenant: "acme",
        worker: "w1",
        instance: "",
        records_instances: false,
        free_slots: None,
        commands: vec!["mail", "print"],
        order: ClaimOrder::Request,
        count: 10,
        lease: Some(Millis(30_000)),
        bytes_max: None,
    };
    let for_slots = Claim { free_slots: Some(300), records_instances: true, ..claim.clone() };
    let redrive = Redrive {
        tenant: "acme",
        task: TaskKey(300),
        ended_at: Index(99),
        record,
        keep_attempts: true,
        delay: Millis(5),
        priority: Some(9),
    };
    let callback = CallbackId { task: TaskKey(300), ending: 2 };
    let schedule = ScheduleName { tenant: "acme", command: "mail", name: "nightly" };
    let slot = ScheduleTime(1_767_225_600_000);
    let step =
        ScheduleStep { of: schedule, version: 1, run: None, skipped: None, next: Some(slot), skips_overlap: false };
    let ended = CallbackEnd { id: callback, is_delivered: true, reason: "200", ended_at: Index(99), record };
    let mut completion = Vec::new();
    codec::encode(&lease(Credential::Token(token)).end(End::complete(b"{}", "")), &mut completion);
    completion.insert(0, completion.len() as u8);
    let operations = vec![
        Op::Create(mail()),
        Op::Create(Create {
            schedule: ReadyAt::After(Millis(1_500)),
            webhook: "https://example.org/done",
            max_attempts: Some(7),
            key: Some(CreationKey::Ordinary(key)),
            ..mail()
        }),
        Op::Create(Create { schedule: ReadyAt::At(ScheduleTime(1_767_225_600_000)), ..mail() }),
        Op::Claim(claim.clone()),
        Op::Claim(Claim { commands: vec![], order: ClaimOrder::Fair, count: 1, lease: None, ..claim.clone() }),
        Op::Claim(Claim { order: ClaimOrder::Priority, ..claim.clone() }),
        Op::Extend { lease: lease(Credential::Token(token)), length: Some(Millis(60_000)) },
        Op::Extend { lease: lease(Credential::Worker("w1")), length: None },
        lease(Credential::Unknown).end(End::Release { delay: Millis(0) }),
        lease(Credential::Token(token)).end(End::nack(Some(Millis(0)), "busy")),
        lease(Credential::Token(token)).end(End::nack(None, "")),
        lease(Credential::Token(token)).end(End::complete(b"{}", "")),
        lease(Credential::Token(token)).end(End::fail(Some(b"[1]"), "no")),
        lease(Credential::Token(token)).end(End::fail(None, "no")),
        Op::Cancel { tenant: "acme", task: TaskKey(300), reason: "typo", force: true },
        Op::Redrive(redrive.clone()),
        Op::Redrive(Redrive { keep_attempts: false, priority: None, ..redrive }),
        Op::Configure(policy),
        Op::Pause { tenant: "acme", command: "mail", length: Some(Millis(60_000)), reason: "relay down", by: "ann" },
        Op::Pause { tenant: "acme", command: "mail", length: None, reason: "", by: "" },
        Op::Resume { tenant: "acme", command: "mail" },
        Op::Edit(Edit {
            version: None,
            tenant: "acme",
            task: TaskKey(300),
            priority: Some(9),
            schedule: Some(ReadyAt::After(Millis(5))),
            payload: Some(b"[1]"),
            max_attempts: Some(7),
            webhook: Some(""),
        }),
        Op::Edit(Edit {
            version: None,
            tenant: "acme",
            task: TaskKey(300),
            priority: None,
            schedule: None,
            payload: None,
            max_attempts: None,
            webhook: None,
        }),
        Op::Delete(Delete { tenant: "acme", task: TaskKey(300), ended_at: Some(Index(99)), key: Some([1; 16]) }),
        Op::Delete(Delete { tenant: "acme", task: TaskKey(300), ended_at: None, key: None }),
        Op::BulkStart(BulkStart {
            tenant: "acme",
            id: [7; 16],
            kind: BulkKind::QueuePurge,
            commands: vec!["mail", "print"],
            request: b"{}",
            dry_run: true,
            takes_all: true,
            by: "ann",
            is_checked: false,
        }),
        Op::BulkStep(BulkStep {
            tenant: "acme",
            id: [7; 16],
            after: 3,
            cursor: b"there",
            is_last: true,
            items: vec![b"one", b"two"],
            counted: 2,
            samples: vec![TaskId { incarnation: 1, shard: ShardId(2), key: TaskKey(300) }],
            notes: Vec::new(),
        }),
        Op::BulkSetState { tenant: "acme", id: [7; 16], to: BulkState::Failed, error: "no" },
        Op::Amend(Amend { tenant: "acme", task: TaskKey(300), ended_at: Index(99), record: &[1, 0, 2] }),
        Op::Create(Create { options: options(), ..mail() }),
        Op::Claim(Claim { count: 300, instance: "host-7", bytes_max: Some(4 << 20), ..claim.clone() }),
        Op::Discard(Discard {
            tenant: "acme",
            task: TaskKey(300),
            finished_at: ScheduleTime(1_767_225_600_000),
            key: Some([1; 16]),
            command: None,
        }),
        Op::SetPolicy(SetPolicy {
            tenant: "acme",
            command: "mail",
            policy: Some(Arc::new(queue_policy())),
            version: Some(3),
            by: "ann",
        }),
        Op::SetPolicy(SetPolicy { tenant: "acme", command: "mail", policy: None, version: None, by: "" }),
        Op::LimitTenant {
            tenant: "acme",
            limits: TenantLimits { in_flight: Some(300), rate: Some(Rate::per_minute(600, 20)) },
        },
        Op::LimitTenant { tenant: "acme", limits: TenantLimits::default() },
        Op::SetQuota { tenant: "acme", quota: Quota { tasks: Some(300), bytes: Some(1 << 30) } },
        Op::DeleteQueue { tenant: "acme", command: "mail", by: "ada" },
        lease(Credential::Token(token)).end(End::Complete {
            artifacts: vec![(artifact(), Some(b"abc")), (artifact(), None)],
            result: b"{}",
            remark: "",
        }),
        Op::Callback(CallbackOp::Begin),
        Op::Callback(CallbackOp::Retry { id: callback, tries: 1, delay: Millis(2_000), error: "503" }),
        Op::Callback(CallbackOp::End(ended)),
        Op::Callback(CallbackOp::End(CallbackEnd { is_delivered: false, record: b"", ..ended })),
        Op::Callback(CallbackOp::Resend(Resend {
            slice: None,
            tenant: "acme",
            command: "mail",
            task: TaskKey(300),
            ending: 2,
            url: "https://example.org/done",
            ended: ScheduleTime(1_767_225_600_000),
        })),
        Op::Callback(CallbackOp::Adopt),
        Op::Callback(CallbackOp::Keep { id: callback, record: b"record" }),
        Op::Callback(CallbackOp::Restart(callback)),
        Op::Callback(CallbackOp::Remove(callback)),
        Op::Subscription(SubscriptionOp::Add(Subscribe {
            id: [7; 16],
            tenant: "acme",
            url: "https://example.org/ready",
            commands: vec!["mail", "print"],
            mode: Mode::Group,
            group: "g",
            min_interval: Millis(5_000),
            length: Millis(300_000),
            tenant_max: 10_000,
        })),
        Op::Subscription(SubscriptionOp::Renew { tenant: "acme", id: [7; 16], length: Millis(300_000) }),
        Op::Subscription(SubscriptionOp::Remove { tenant: "acme", id: [7; 16] }),
        lease(Credential::Token(token)).end(End::Release { delay: Millis(60_000) }),
        Op::Progress { lease: lease(Credential::Token(token)), length: None, percent: 40, text: "page 4" },
        Op::Create(Create { options: rare_options(), ..mail() }),
        Op::Schedule(ScheduleOp::Set(Box::new(SetSchedule {
            name: "nightly",
            rule: "{}",
            missed: Missed::All,
            request: "{}",
            task: mail(),
        }))),
        Op::Schedule(ScheduleOp::Pause { of: schedule, is_paused: true }),
        Op::Schedule(ScheduleOp::Pause { of: schedule, is_paused: false }),
        Op::Schedule(ScheduleOp::Remove(schedule)),
        Op::Schedule(ScheduleOp::Step(ScheduleStep {
            version: 300,
            run: Some(slot),
            skipped: Some((slot, slot)),
            ..step
        })),
        Op::Schedule(ScheduleOp::Step(step)),
        Op::Create(Create { options: batch_options(), ..mail() }),
        Op::Batch(BatchOp::Add(add_tasks())),
        Op::Batch(BatchOp::Cancel { tenant: "acme", id: [7; 16] }),
        Op::Batch(BatchOp::Report(Report {
            id: [7; 16],
            number: 300,
            task: Some(TaskId { incarnation: 1, shard: ShardId(2), key: TaskKey(300) }),
            state: Some(State::Completed),
            result: Some(b"{}".as_slice().into()),
            ..Report::default()
        })),
        Op::Batch(BatchOp::Report(Report { id: [7; 16], number: 300, ..Report::default() })),
        Op::Outbox(OutboxOp::Deliver(Delivery {
            from: ShardId(2),
            incarnation: 1,
            first: 300,
            operations: vec![b"one", b"two"],
        })),
        Op::Outbox(OutboxOp::Confirm { by: ShardId(2), last: 300 }),
        Op::Create(Create { options: stored_input_options(), ..mail() }),
        Op::Batch(BatchOp::Add(AddTasks { absent_at: Index(300), ..add_tasks() })),
        Op::Batch(BatchOp::Adopt),
        Op::Batch(BatchOp::Wake { id: [7; 16], updated_at: ScheduleTime(300), record: b"record" }),
        Op::Batch(BatchOp::Expire { id: [7; 16], updated_at: ScheduleTime(300), record: b"" }),
        lease(Credential::Token(token)).end(End::retry(Millis(300), "busy")),
        Op::Create(mail().in_session(SessionKey { session: [7; 16], sequence: 300, floor: 299 })),
        lease(Credential::Token(token)).end(End::Retry {
            delay: RetryDelay::Backoff,
            failure: Failure { message: "busy", details: Some(ErrorDetails { kind: "KeyError", stack: "at x" }) },
        }),
        Op::Schedule(ScheduleOp::Step(ScheduleStep { run: Some(slot), skips_overlap: true, ..step })),
        Op::Schedule(ScheduleOp::Step(ScheduleStep { next: None, ..step })),
        Op::Batch(BatchOp::Add(child_batch())),
        Op::Create(Create { options: child_options(), ..mail() }),
        Op::Save { lease: lease(Credential::Token(token)), values: vec![("page", "4"), ("sum", "null")] },
        Op::LimitTenant {
            tenant: "acme",
            limits: TenantLimits { in_flight: None, rate: Some(Rate { starts: 1, burst: 2, period: Millis(300) }) },
        },
        Op::Claim(Claim { instance: "host-7", records_instances: true, ..claim }),
        Op::Log { lease: lease(Credential::Token(token)), offset: Some(300), text: "a line\n" },
        Op::PostponeDeletion(Millis(864_000_000)),
        Op::ResetTime,
        Op::Conserve(true),
        Op::Conserve(false),
        Op::SetStorageQuota { tenant: "acme", bytes: Some(300) },
        Op::SetStorageQuota { tenant: "acme", bytes: None },
        Op::Declare(DECLARE),
        Op::SetOwned(owned()),
        Op::SetOwned(SetOwned { takes_over: false, schedules: Vec::new(), ..owned() }),
        Op::ForgetSessions { idle_since: Index(300), keep: 7 },
        Op::Readmit(redrive),
        Op::Rewrite(Edit {
            version: None,
            tenant: "acme",
            task: TaskKey(300),
            priority: None,
            schedule: None,
            payload: Some(b"2"),
            max_attempts: None,
            webhook: None,
        }),
        Op::BulkStart(BulkStart {
            tenant: "acme",
            id: [7; 16],
            kind: BulkKind::DeadRedrive,
            commands: Vec::new(),
            request: b"{}",
            dry_run: false,
            takes_all: false,
            by: "ann",
            is_checked: true,
        }),
        Op::BulkStep(BulkStep {
            tenant: "acme",
            id: [7; 16],
            after: 3,
            cursor: b"there",
            is_last: false,
            items: vec![b"one"],
            counted: 0,
            samples: Vec::new(),
            notes: vec![ItemNote { cursor: b"here", is_in_batch: true, is_barred: false }],
        }),
        Op::Batch(BatchOp::AdoptReruns),
        Op::Batch(BatchOp::Add(recognised_batch())),
        Op::Batch(BatchOp::Report(Report { id: [7; 16], run: 2, tenant: Some("acme".into()), ..Report::default() })),
        Op::Batch(BatchOp::Held(Held { id: [7; 16], number: 300, limit: RoomLimit::Tasks, bytes: 20 })),
        Op::Batch(BatchOp::Withdraw { id: [7; 16], number: 300 }),
        Op::Batch(BatchOp::Rerun(Rerun {
            tenant: "acme",
            id: [7; 16],
            definitions: vec![(300, mail())],
            from: Some(PartRun { number: 300, run: 2 }),
        })),
        Op::Batch(BatchOp::Skip { tenant: "acme", id: [7; 16], number: 300 }),
        Op::AllowPaging { head: 300 },
        Op::SpreadIfNew { tenant: "acme", command: "mail", shards: 4 },
        Op::Mirror(Mirror {
            tenant: "acme",
            command: "mail",
            spread: Spread {
                home: base::ShardId(1),
                shards: 4,
                last_session: [7; 16],
                last_sequence: 300,
                moves: 0,
                divides_imports: false,
            },
            policy: Some(QueuePolicy { spread: Some(4), ..QueuePolicy::default() }.into()),
            pause: Some(MirroredPause { remaining: Some(Millis(300)), reason: "repair", by: "ann" }),
        }),
        Op::PutValue(PUT),
        Op::PutValue(PutValue { member: Some("m"), weight: -300, is_final: true, ..PUT }),
        Op::DeleteValues(DeleteValues { tenant: "acme", key: "k", members: vec!["m"], version_max: 300 }),
        Op::Publish { tenant: "acme", channel: "c", message: b"1" },
        Op::AdoptRules { is_from_0_4: false },
        Op::CountOutage(Millis(300)),
        Op::DoubtTime(Millis(300)),
        Op::Callback(CallbackOp::Resend(Resend {
            tenant: "acme",
            command: "mail",
            task: TaskKey(300),
            ending: 2,
            url: "http://x",
            ended: ScheduleTime(300),
            slice: Some(300),
        })),
        Op::AdoptRules { is_from_0_4: true },
        Op::Adopt(queue::Edition::V7),
        Op::OfferSigningKey([7; 32]),
        Op::Edit(Edit {
            tenant: "acme",
            task: TaskKey(300),
            priority: Some(1),
            schedule: None,
            payload: None,
            max_attempts: None,
            webhook: None,
            version: Some(300),
        }),
        Op::Batch(BatchOp::CancelWaiting { tenant: "acme", id: [7; 16], number: 300 }),
        Op::Schedule(ScheduleOp::Replace {
            set: Box::new(SetSchedule {
                name: "hourly",
                rule: "{}",
                missed: Missed::Once,
                request: "{}",
                task: mail(),
            }),
            version: 300,
        }),
        Op::Discard(Discard {
            tenant: "acme",
            task: TaskKey(300),
            finished_at: ScheduleTime(1_767_225_600_000),
            key: None,
            command: Some("mail"),
        }),
        Op::Batch(BatchOp::Add(AddTasks { keeps_runs: true, parent: None, ..child_batch() })),
        Op::Batch(BatchOp::Add(AddTasks {
            recognition: Some(Box::new(Recognition { saved: Some(300), ..Recognition::default() })),
            ..child_batch()
        })),
        Op::Mirror(Mirror {
            tenant: "acme",
            command: "mail",
            spread: Spread {
                home: base::ShardId(1),
                shards: 4,
                last_session: [7; 16],
                last_sequence: 300,
                moves: 3,
                divides_imports: true,
            },
            policy: None,
            pause: None,
        }),
        lease(Credential::Token(token)).end(End::Resubmit {
            delay: Millis(300),
            failure: Failure { message: "busy", details: Some(ErrorDetails { kind: "KeyError", stack: "at x" }) },
            payload: b"2",
            priority: Some(7),
        }),
        Op::Claim(for_slots),
        Op::Start(lease(Credential::Token(token))),
        Op::Defer(lease(Credential::Token(token))),
    ];
    let (mut found, mut tenant) = (String::new(), None);
    for operation in &operations {
        let mut bytes = Vec::new();
        codec::encode(operation, &mut bytes);
        assert_eq!(codec::decode(&bytes).as_ref(), Ok(operation), "it reads back");
        let originator = QueueMachine::originator(&bytes);
        let expected = if is_the_servers(operation) { 0 } else { *tenant.get_or_insert(originator) };
        assert_eq!(originator, expected, "{operation:?}");
        // The golden file has a placeholder for the completion that artifacts wrap.
        if let Some(artifacts) = bytes.strip_suffix(completion.as_slice()) {
            bytes = [artifacts, b"\x06result"].concat();
        }
        writeln!(found, "{}", hex(&bytes)).expect("a string takes all");
    }
    assert_ne!(tenant, Some(0), "0 stands for the server itself");
    compare("operations.hex", &found);
}

/// Encodes every kind of outcome and rejection, and tasks with all and with none of their optional fields.
fn outcomes() -> Vec<Outcome> {
    let id = TaskId { incarnation: 0xba98_7654_3210, shard: ShardId(5), key: TaskKey::new(Index(77), 2) };
    let at = |offset: u64| ScheduleTime(1_767_225_600_000 + offset);
    let bare = TaskView {
        instance: None,
        id,
        tenant: "acme".into(),
        command: "mail".into(),
        payload: Payload::Resident(br#"{"to":"you"}"#.as_slice().into()),
        priority: 5,
        state: State::Ready,
        worker: None,
        lease_until: None,
        attempts: 0,
        max_attempts: 5,
        error: "".into(),
        run_at: None,
        created_at: at(0),
        updated_at: at(1),
        finished_at: None,
        ended_at: None,
        result: None,
        webhook: "".into(),
        idempotency_key: "".into(),
        cancel_requested: false,
        options: None,
        history: Vec::new(),
    };
    let full = TaskView {
        payload: Payload::Stored(70_000),
        priority: 9,
        state: State::Cancelled,
        worker: Some("w1".into()),
        lease_until: Some(at(30_000)),
        attempts: 300,
        max_attempts: u32::MAX,
        error: "typo".into(),
        run_at: Some(at(5)),
        finished_at: Some(at(9)),
        ended_at: Some(Index(99)),
        result: Some(b"\xff".as_slice().into()),
        webhook: "https://example.org/done".into(),
        idempotency_key: "once".into(),
        cancel_requested: true,
        ..bare.clone()
    };
    let token = LeaseToken { attempt: 3, index: Index(77), suffix: [3; 16] };
    let grant = |view: &TaskView| Grant { task: view.clone(), token, length: Millis(30_000) };
    let states = State::NAMES.map(|(state, _)| Outcome::Redriven(Box::new(TaskView { state, ..bare.clone() })));
    let rejections = [
        Rejection::NotLive,
        Rejection::NotLeased,
        Rejection::NotOwner,
        Rejection::LeaseLost { held: false },
        Rejection::LeaseLost { held: true },
        Rejection::KeyConflict { first: id },
        Rejection::NotEnded,
        Rejection::RecordChanged,
        Rejection::TooManyTasks,
        Rejection::TooManyQueues,
    ];
    let later_rejections = [
        Rejection::QueueFull,
        Rejection::PayloadTooLarge { most: 1_024 },
        Rejection::VersionMismatch { current: 300 },
        Rejection::NoCallback,
        Rejection::NoSubscription,
        Rejection::TooManySubscriptions,
        Rejection::NoSchedule,
        Rejection::TooManySchedules,
        Rejection::NoBatch,
        Rejection::BatchSealed,
        Rejection::BatchFull,
        Rejection::BatchConflict,
        Rejection::UnknownDependency { place: 300 },
        Rejection::DuplicateName { place: 3 },
        Rejection::QueueHasTasks,
        Rejection::QueueHasSchedules,
        Rejection::TaskQuota { most: 300 },
        Rejection::ByteQuota { most: 1 << 30 },
    ];
    let policy = PolicyView { policy: Arc::new(queue_policy()), version: 300, created_at: at(0), updated_at: at(1) };
    let later = [
        Outcome::Edited(Box::new(TaskView { options: options(), ..full.clone() })),
        Outcome::Created(Created { id, at: at(0), run_at: None, max_attempts: 5, priority: Some(7) }),
        Outcome::PolicySet { policy, created: true },
    ];
    let others = [
        Outcome::Created(Created { id, at: at(0), run_at: None, max_attempts: 5, priority: None }),
        Outcome::Created(Created { id, at: at(0), run_at: Some(at(1)), max_attempts: 5, priority: None }),
        Outcome::Replayed(id),
        Outcome::Claimed(vec![]),
        Outcome::Claimed(vec![
            grant(&TaskView { worker: Some("w1".into()), ..bare.clone() }),
            grant(&full),
            grant(&TaskView { tenant: "other".into(), command: "print".into(), ..full.clone() }),
        ]),
        Outcome::Extended { remaining: Millis(60_000), until: at(60_000), cancel_requested: true },
        Outcome::Released,
        Outcome::Retried { delay: Millis(1_500), attempts: 2 },
        Outcome::DeadLettered { attempts: 5 },
        Outcome::Finished { at: at(7), attempt: 1 },
        Outcome::Cancelled(Box::new(full.clone())),
        Outcome::CancelRequested(Box::new(full)),
        Outcome::Redriven(Box::new(bare)),
        Outcome::Configured,
        Outcome::Done,
    ];
    others
        .into_iter()
        .chain(states)
        .chain(rejections.map(Outcome::Rejected))
        .chain(later)
        .chain(later_rejections.map(Outcome::Rejected))
        .chain(BatchLimit::ALL[..5].iter().map(of_limit))
        .chain([Rejection::BatchDormant, Rejection::ParentEnded, Rejection::StateTooLarge].map(Outcome::Rejected))
        .chain(BatchLimit::ALL[5..].iter().map(of_limit))
        .chain([Outcome::Rejected(Rejection::StorageQuota { most: 300 })])
        .chain([Addition::Done { id: [7; 16], has_discarded: true }, Addition::Dormant([7; 16])].map(Outcome::Added))
        .chain([Rejection::WrongShard, Rejection::IsSpread, Rejection::TooManySpread].map(Outcome::Rejected))
        .chain([Outcome::Stored(Stored { is_new: true, sum: -300 }), Outcome::Rejected(Rejection::KeyCollision)])
        .chain([Outcome::Rejected(Rejection::KeyFull), Outcome::KeptApart])
        .collect()
}

fn of_limit(limit: &BatchLimit) -> Outcome {
    Outcome::Rejected(Rejection::BatchLimit(*limit))
}

fn encoded(outcome: &Outcome) -> Vec<u8> {
    let mut bytes = Vec::new();
    QueueMachine::encode_outcome(outcome, &mut bytes);
    bytes
}

#[test]
fn outcomes_between_nodes() {
    let mut found = String::new();
    for outcome in outcomes() {
        let bytes = encoded(&outcome);
        assert_eq!(QueueMachine::decode_outcome(&bytes).as_ref(), Ok(&outcome), "it reads back");
        writeln!(found, "{}", hex(&bytes)).expect("a string takes all");
    }
    compare("outcomes.hex", &found);
}

/// Data from other nodes may be invalid. Every prefix of an outcome and every outcome with trailing bytes is malformed.
/// An outcome with one changed bit is malformed, or decodes to another outcome that can be encoded again.
#[test]
fn outcomes_that_are_none_are_noticed() {
    for outcome in outcomes() {
        let bytes = encoded(&outcome);
        for length in 0..bytes.len() {
            assert_eq!(QueueMachine::decode_outcome(&bytes[..length]), Err(Malformed), "{length} bytes of {outcome:?}");
        }
        assert_eq!(QueueMachine::decode_outcome(&[&bytes[..], &[0]].concat()), Err(Malformed));
        for place in 0..bytes.len() {
            for bit in 0..8 {
                let mut changed = bytes.clone();
                changed[place] ^= 1 << bit;
                if let Ok(other) = QueueMachine::decode_outcome(&changed) {
                    assert_eq!(QueueMachine::decode_outcome(&encoded(&other)), Ok(other));
                }
            }
        }
    }
}

/// Writes the tables of a shard with example rows: a task in every stage and with every ending, an idempotency key and
/// counters.
#[test]
fn checkpoint() {
    let mut shard = Shard::new(1_767_225_600_000);
    let key = IdempotencyKey { text: "once", scope: [1; 16], body: [2; 16] };
    for create in [
        Create { priority: 9, ..mail() },
        Create { priority: 8, ..mail() },
        Create { priority: 7, max_attempts: Some(1), ..mail() },
        Create { priority: 6, ..mail() },
        Create { key: Some(CreationKey::Ordinary(key)), webhook: "https://example.org/done", ..mail() },
        Create { schedule: ReadyAt::After(Millis(60_000)), ..mail() },
        Create { schedule: ReadyAt::At(ScheduleTime(1_767_230_000_000)), ..mail() },
    ] {
        shard.apply(&Op::Create(create));
    }
    let claim = Claim {
        tenant: "acme",
        worker: "w1",
        instance: "",
        records_instances: false,
        free_slots: None,
        commands: vec!["mail"],
        order: ClaimOrder::Request,
        count: 4,
        lease: None,
        bytes_max: None,
    };
    let Outcome::Claimed(grants) = shard.apply(&Op::Claim(claim.clone())) else { panic!("four tasks are ready") };
    let lease = |nth: usize| LeaseRef {
        tenant: "acme",
        task: grants[nth].task.id.key,
        credential: Credential::Token(grants[nth].token),
    };
    shard.apply(&lease(0).end(End::complete(b"{\"sent\":true}", "")));
    shard.apply(&lease(1).end(End::fail(None, "no such address")));
    shard.apply(&lease(2).end(End::nack(None, "busy")));
    shard.apply(&Op::Create(Create { options: options(), ..mail() }));
    let policy = Some(Arc::new(QueuePolicy { max_run: Some(Millis(60_000)), ..queue_policy() }));
    shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command: "ruled", policy, version: None, by: "" }));
    let rate = Some(Rate::per_minute(600, 20));
    shard.apply(&Op::LimitTenant { tenant: "acme", limits: TenantLimits { in_flight: Some(300), rate } });
    let keyed = IdempotencyKey { scope: [3; 16], ..key };
    shard.apply(&Op::Create(Create { command: "ruled", key: Some(CreationKey::Ordinary(keyed)), ..mail() }));
    shard.apply(&Op::Create(Create { command: "ruled", ..mail() }));
    let both = Claim { commands: vec!["ruled"], instance: "host-7", count: 2, ..claim };
    let Outcome::Claimed(grants) = shard.apply(&Op::Claim(both)) else { panic!("two tasks are ready") };
    let lease = LeaseRef { tenant: "acme", task: grants[0].task.id.key, credential: Credential::Worker("w1") };
    shard.apply(&lease.end(End::complete(b"1", "")));
    shard.apply(&Op::Callback(CallbackOp::Begin));
    let webhook = "https://example.org/done";
    let Outcome::Created(created) = shard.apply(&Op::Create(Create { webhook, ..mail() })) else { panic!("it is new") };
    shard.apply(&Op::Cancel { tenant: "acme", task: created.id.key, reason: "", force: false });
    shard.apply(&Op::Subscription(SubscriptionOp::Add(Subscribe {
        id: [7; 16],
        tenant: "acme",
        url: "https://example.org/ready",
        commands: vec!["mail"],
        mode: Mode::Fanout,
        group: "",
        min_interval: Millis(5_000),
        length: Millis(300_000),
        tenant_max: 10_000,
    })));
    let set = SetSchedule { name: "nightly", rule: "{}", missed: Missed::Once, request: "{}", task: mail() };
    shard.apply(&Op::Schedule(ScheduleOp::Set(Box::new(set))));
    shard.apply(&Op::Batch(BatchOp::Add(add_tasks())));
    shard.apply_here(&Op::Declare(DECLARE));
    shard.apply_here(&Op::SetOwned(owned()));
    shard.save(usize::MAX, |_| ());
    let mut found = printed(&shard, |_| true);
    for view in QueueMachine::schema().views {
        writeln!(found, "{}: {}", view.name, view.select).expect("a string takes all");
    }
    compare("checkpoint.txt", &found);
}

/// Goal: the rows of resident, dormant, closed and child batches, of a result and of a waiting report keep their
/// bytes.
#[test]
fn the_rows_of_stored_batches_are_those_on_record() {
    let mut shard = Shard::new(1_767_225_600_000);
    let id = |number| new_id(ShardId(0), [number; 16]);
    let task = Some(TaskId { incarnation: 7, shard: ShardId(1), key: TaskKey(300) });
    let report = |state, result: Option<&[u8]>| {
        Op::Batch(BatchOp::Report(Report {
            id: id(7),
            task,
            state,
            result: result.map(Into::into),
            ..Report::default()
        }))
    };
    let add = |number, count, is_sealed| {
        let tasks = add_tasks().tasks[..count].to_vec();
        Op::Batch(BatchOp::Add(AddTasks { id: id(number), is_sealed, tasks, ..add_tasks() }))
    };
    shard.apply_all(&[Op::Batch(BatchOp::Adopt), add(7, 1, false), add(8, 0, true), add(9, 3, true)]);
    shard.apply(&Op::Batch(BatchOp::Add(child_batch())));
    shard.apply(&report(Some(State::Completed), Some(b"{}")));
    shard.advance(Millis(60_000));
    shard.apply(&report(None, None));
    shard.restart();
    compare("batches.txt", &printed(&shard, |table| table.contains("batch") || table == "shard"));
}

/// Goal: the same for the fields of version 0.5.
#[test]
fn the_rows_of_batches_with_runs_are_those_on_record() {
    let mut shard = Shard::new(1_767_225_600_000);
    let (id, child) = (new_id(ShardId(0), [9; 16]), recognised_batch());
    let failure = Report { id: child.id, state: Some(State::Failed), ..Report::default() };
    let operations = [
        BatchOp::AdoptReruns,
        BatchOp::Add(AddTasks { id, ..add_tasks() }),
        BatchOp::Add(child),
        BatchOp::Report(failure),
        BatchOp::Held(Held { id, number: 0, limit: RoomLimit::Bytes, bytes: 300 }),
    ];
    shard.apply_all(&operations.map(Op::Batch));
    shard.restart();
    compare("batch_runs.txt", &printed(&shard, |table| table.contains("batch") || table == "shard"));
}

/// Goal: the row of a producer session keeps its bytes.
#[test]
fn the_row_of_a_session_is_that_on_record() {
    let mut shard = Shard::new(1_767_225_600_000);
    for (sequence, floor) in [(1, 1), (300, 2), (3, 2)] {
        shard.apply(&Op::Create(mail().in_session(SessionKey { session: [7; 16], sequence, floor })));
    }
    shard.restart();
    compare("sessions.txt", &printed(&shard, |table| table == "sessions" || table == "shard"));
}

/// Goal: the sums of a long queue and of its dead and failed tasks keep their bytes. A short queue has none.
#[test]
fn the_sums_of_a_backlog_are_those_on_record() {
    let mut shard = Shard::new(1_767_225_600_000);
    let retry = End::retry(Millis(60_000), "busy");
    for (attempts, end) in [(1, retry.clone()), (2, retry), (1, End::fail(None, "no such address"))] {
        shard.apply(&Op::Create(Create { max_attempts: Some(attempts), ..mail() }));
        let grant = support::claim(&mut shard, "w1").expect("a task is ready");
        shard.apply(&support::lease(&grant).end(end));
    }
    let later = Create { schedule: ReadyAt::At(ScheduleTime(1_767_230_000_000)), ..mail() };
    shard.apply_all(&[mail(), mail(), later, Create { command: "short", ..mail() }].map(Op::Create));
    shard.restart();
    shard.apply_all(&[Op::AllowPaging { head: 2 }, Op::AllowPaging { head: 300 }]);
    shard.restart();
    compare("backlog.txt", &printed(&shard, |table| ["queues", "shard", "usage"].contains(&table)));
}

#[test]
fn the_row_of_a_spread_queue_is_that_on_record() {
    let mut shard = Shard::new(1_767_225_600_000);
    shard.apply(&Op::SpreadIfNew { tenant: "acme", command: "mail", shards: 2 });
    shard.restart();
    compare("spread.txt", &printed(&shard, |table| ["outbox", "spread_queues"].contains(&table)));
}

#[test]
fn the_rows_of_values_are_those_on_record() {
    let mut member = crate::paging::member::Member::new();
    member.run(&[PUT, PutValue { member: Some("m"), weight: -3, is_final: true, ..PUT }].map(Op::PutValue));
    member.restart();
    compare("values.txt", &printed(&member.shard, |table| table.starts_with("value_") || table == "shard"));
}

/// Prints the selected tables of the checkpoint with their rows.
fn printed(shard: &Shard, is_selected: fn(&str) -> bool) -> String {
    let mut found = String::new();
    for (number, table) in QueueMachine::schema().tables.iter().enumerate().filter(|(_, table)| is_selected(table.name))
    {
        let columns: Vec<String> =
            table.columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
        writeln!(found, "{number} {} ({})", table.name, columns.join(", ")).expect("a string takes all");
        let mut rows = shard.store.clone();
        let mut print = |slice: u32, key: i64, row: base::rows::Row<'_>| {
            let mut reader = row.reader();
            write!(found, "  {slice} {key}:")?;
            while !reader.is_empty() {
                write!(found, " {:?}", reader.value()?)?;
            }
            found.push('\n');
            Ok(())
        };
        rows.for_each(number as u8, &mut |slice, key, row| {
            print(slice, key, row).map_err(|_: Box<dyn std::error::Error>| base::codec::Malformed)
        })
        .expect("the rows read back");
    }
    found
}
