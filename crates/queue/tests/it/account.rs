//! The account has all that tenants store, tasks reserve their results, and accepted work is refused last.

use base::machine::StateMachine;
use queue::account::Kind;
use queue::admission::GROWTH_TASKS_MIN;
use queue::op::{Create, End, SetPolicy};
use queue::options::TaskMetadata;
use queue::queue_policy::{QueueLimits, QueuePolicy, Quota};
use queue::schedules::{Missed, ScheduleOp, SetSchedule};
use queue::spread::{SPREAD_QUEUES_MAX, SPREAD_SHARE};
use queue::{Answer, Op, Outcome, Query, Rejection, codec};

use crate::batch_steps::{self, task};
use crate::support::{Shard, claim, lease};

const ADOPT: Op<'static> = Op::AdoptRules { is_from_0_4: false };

fn adopted() -> Shard {
    let mut shard = batch_steps::adopted();
    shard.apply(&ADOPT);
    shard
}

fn mail(payload: &[u8]) -> Create<'_> {
    Create::new("acme", "mail", payload)
}

fn encoded(op: &Op<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(op, &mut bytes);
    bytes
}

fn needs_no_room(shard: &Shard, op: &Op<'_>) -> bool {
    let (Answer::Repeats(repeats), _) = shard.query(&Query::Repeats([encoded(op).into()].into())) else { panic!() };
    repeats[0]
}

fn set_policy(command: &str, policy: QueuePolicy) -> Op<'_> {
    Op::SetPolicy(SetPolicy { tenant: "acme", command, policy: Some(policy.into()), version: None, by: "" })
}

fn with_weights(count: usize) -> QueuePolicy {
    let fairness_weights = (0..count).map(|number| (format!("customer-{number}").into(), 2)).collect();
    QueuePolicy { fairness_weights, ..QueuePolicy::default() }
}

/// Goal: whatever a tenant stores is its largest kind, also after a restart, and counts for no other tenant.
#[test]
fn each_kind_is_in_the_account() {
    let large = &*vec![b'1'; 100_000];
    let end = |shard: &mut Shard, create: Create<'_>, end: End<'_>| {
        shard.apply(&Op::Create(Create { max_attempts: Some(1), ..create }));
        let grant = claim(shard, "w").unwrap();
        shard.apply(&lease(&grant).end(end));
    };
    let schedule = SetSchedule { name: "s", rule: "{}", missed: Missed::Once, request: "{}", task: mail(large) };
    let waiting = || vec![task("a", &[]), queue::batches::NewPart { task: mail(large), ..task("b", &["a"]) }];
    let cases: [(Kind, &dyn Fn(&mut Shard)); 7] = [
        (Kind::Tasks, &|shard| drop(shard.apply(&Op::Create(mail(large))))),
        (Kind::Results, &|shard| end(shard, mail(b"1"), End::complete(large, ""))),
        (Kind::DeadLetters, &|shard| end(shard, mail(large), End::nack(None, "no"))),
        (Kind::Keys, &|shard| end(shard, mail(large).keyed("k"), End::complete(b"1", ""))),
        (Kind::Batches, &|shard| batch_steps::create(shard, 1, waiting())),
        (Kind::Schedules, &|shard| drop(shard.apply(&Op::Schedule(ScheduleOp::Set(schedule.clone().into()))))),
        (Kind::Policies, &|shard| drop(shard.apply(&set_policy("mail", with_weights(1_000))))),
    ];
    for (kind, store) in cases {
        let mut shard = adopted();
        store(&mut shard);
        shard.apply(&Op::Create(Create::new("quiet", "other", b"1")));
        shard.restart();
        let tenants = shard.account().tenants;
        assert_eq!(tenants["acme"].largest_kind(|of| of.disk), Some(kind));
        assert!(tenants["acme"].total.disk > 15_000 && tenants["quiet"].total.disk < 1_000, "{tenants:?}");
    }
}

#[test]
fn the_account_has_all_pages() {
    let mut shard = adopted();
    let names = Vec::from_iter((0..4_500).map(|number| number.to_string()));
    shard.apply_all(&Vec::from_iter(names.iter().map(|name| Op::Create(Create::new("acme", name, b"1")))));
    assert_eq!(shard.footprint(Kind::Policies).disk, 4_500 * 200);
}

/// Goal: a task reserves a result as large as its payload, within two limits, unless it is older than the upgrade.
#[test]
fn a_task_reserves_its_result() {
    let (mut shard, bytes) = (Shard::new(0), vec![b'1'; 100_000]);
    shard.apply(&Op::Create(mail(&bytes[..5_000])));
    shard.apply(&ADOPT);
    assert_eq!(shard.usage().result_bytes, 0);
    shard.apply(&Op::AllowPaging { head: 1 });
    shard.apply_all(&[5_256, 100_000, 10].map(|length| Op::Create(mail(&bytes[..length]))));
    shard.restart();
    assert_eq!(shard.usage().result_bytes, 5_000 + 16_128);
    for (reserved, rest) in [(256, 21_128), (5_256, 16_128), (16_384, 0)] {
        let grant = claim(&mut shard, "w").unwrap();
        let end = |length| lease(&grant).end(End::complete(&bytes[..length], ""));
        assert_eq!([reserved, reserved + 1].map(|length| needs_no_room(&shard, &end(length))), [true, false]);
        shard.apply(&end(1));
        assert_eq!(shard.usage().result_bytes, rest);
    }
    shard.apply(&Op::Create(mail(&bytes)));
    shard.machine.limit_result_reserve(1_256);
    assert_eq!(shard.usage().result_bytes, 2_000);
}

#[test]
fn recent_results_predict_those_of_a_backlog() {
    let mut shard = adopted();
    shard.apply_all(&vec![Op::Create(mail(b"1")); 400]);
    for _ in 0..300 {
        let grant = claim(&mut shard, "w").unwrap();
        shard.apply(&lease(&grant).end(End::complete(&[b'1'; 4_256], "")));
    }
    let usage = shard.usage();
    // A hundred results of 4,000 further bytes, each with half a page that it can leave unused.
    assert!(usage.result_bytes == 0 && (585_000..=610_000).contains(&usage.expected_bytes), "{usage:?}");
}

/// Goal: the reserve covers the pages that records take in SQLite, whether results or labels make them large.
#[test]
fn a_task_reserves_whole_pages() {
    let pages = |row: u64| match row {
        ..=4_061 => 4_096 / (4_088 / row),
        _ => (row - 489) / 4_092 * 4_096 + 4_096 / (4_088 / (489 + (row - 489) % 4_092)).max(1),
    };
    for (payload, label) in (300..16_000).step_by(97).flat_map(|payload| [0, 900, 1_900].map(|label| (payload, label)))
    {
        let mut shard = adopted();
        let options =
            TaskMetadata { labels: [("a".into(), "x".repeat(label).into())].into(), ..TaskMetadata::default() };
        shard.apply(&Op::Create(Create { options: options.stored(), ..mail(&vec![b'1'; payload]) }));
        shard.restart();
        // The record takes the place of the live row, which has the label too.
        let (reserve, row) = (shard.usage().reserve().disk, 100 + (payload + label) as u64);
        assert!(reserve + 100 + label as u64 >= pages(row), "{payload}, {label}: {reserve}");
    }
}

/// Goal: each limit refuses a successor at twice its size, and a small limit of tasks only after many more.
#[test]
fn successors_exceed_limits_within_a_bound() {
    let successor =
        Create { options: TaskMetadata { is_successor: true, ..TaskMetadata::default() }.stored(), ..mail(b"1") };
    let pending =
        QueuePolicy { limits: QueueLimits { pending: Some(3), ..QueueLimits::default() }, ..QueuePolicy::default() };
    let limits: [(Rejection, &dyn Fn(&mut Shard)); 4] = [
        (Rejection::TooManyTasks, &|shard| shard.machine.limit_live_tasks(3)),
        (Rejection::QueueFull, &|shard| drop(shard.apply(&set_policy("mail", pending.clone())))),
        (Rejection::TaskQuota { most: 3 }, &|shard| {
            shard.apply(&Op::SetQuota { tenant: "acme", quota: Quota { tasks: Some(3), bytes: None } });
        }),
        (Rejection::StorageQuota { most: 483 }, &|shard| {
            shard.apply(&Op::SetStorageQuota { tenant: "acme", bytes: Some(483) });
        }),
    ];
    for (rejection, limit) in limits {
        let mut shard = adopted();
        limit(&mut shard);
        let growth = if matches!(rejection, Rejection::StorageQuota { .. }) { 3 } else { GROWTH_TASKS_MIN };
        for (create, count) in [(mail(b"1"), 3), (successor.clone(), growth)] {
            let op = Op::Create(create);
            let mut offer = || shard.machine.refuse(&encoded(&op)).unwrap_or_else(|| shard.apply(&op));
            assert!((0..count).all(|_| matches!(offer(), Outcome::Created(_))), "{rejection:?}");
            assert_eq!(offer(), Outcome::Rejected(rejection));
        }
        assert_eq!(claim(&mut shard, "w").unwrap().task.options, None);
    }
}

/// Goal: a full server still pauses and limits its queues, but takes no new queue and no larger policy.
#[test]
fn only_new_or_larger_policies_need_room() {
    let mut shard = adopted();
    shard.apply(&set_policy("mail", with_weights(2)));
    let pause = |command| Op::Pause { tenant: "acme", command, length: None, reason: "", by: "" };
    let policy = |command, weights| set_policy(command, with_weights(weights));
    let ops = [pause("mail"), policy("mail", 2), pause("new"), policy("new", 0), policy("mail", 3)];
    assert_eq!(ops.map(|op| needs_no_room(&shard, &op)), [true, true, false, false, false]);
}

#[test]
fn a_tenant_has_a_share_of_the_spread_names() {
    let mut shard = adopted();
    for (tenant, tries) in [("large", SPREAD_QUEUES_MAX + 1), ("small", SPREAD_SHARE + 1)] {
        for number in 0..tries {
            shard.apply(&Op::SpreadIfNew { tenant, command: &number.to_string(), shards: 2 });
        }
    }
    assert_eq!(shard.machine.spread_parts().count(), SPREAD_QUEUES_MAX + SPREAD_SHARE);
}
