//! The usage of tenants does not depend on what a replica has in memory. The model test covers the rule itself.

use queue::op::{Create, End};
use queue::queue_policy::{Quota, Usage};
use queue::{Answer, Op, Outcome, Payload, Query, Rejection};

use crate::support::{Shard, claim, lease};

fn create(shard: &mut Shard, tenant: &str) -> Result<(), Rejection> {
    match shard.apply(&Op::Create(Create::new(tenant, "mail", b"1234"))) {
        Outcome::Rejected(rejection) => Err(rejection),
        _ => Ok(()),
    }
}

fn usage(shard: &Shard) -> Usage {
    let (Answer::Quota(quota), _) = shard.query(&Query::Quota("acme".into())) else { panic!("it is answered") };
    quota.usage
}

/// Goal: quotas and the default hold after a restart and when payloads have left memory. The end of a task makes room.
#[test]
fn a_quota_counts_payloads_outside_memory() {
    for restarts in [false, true] {
        let mut shard = Shard::new(0);
        shard.machine.limit_payload_memory(0);
        create(&mut shard, "acme").expect("there is no quota");
        shard.apply(&Op::SetQuota { tenant: "acme", quota: Quota { tasks: Some(9), bytes: Some(7) } });
        shard.apply(&Op::SetQuota { tenant: Quota::DEFAULT_TENANT, quota: Quota { tasks: Some(1), bytes: None } });
        create(&mut shard, "acme").expect("the last task may exceed the bytes");
        create(&mut shard, "other").expect("each tenant has its own usage");
        if restarts {
            shard.restart();
        } else {
            shard.save(usize::MAX, |_| ());
        }
        assert_eq!(usage(&shard), Usage { tasks: 2, bytes: 8 });
        assert_eq!(create(&mut shard, "other"), Err(Rejection::TaskQuota { most: 1 }));
        let grant = claim(&mut shard, "w").expect("claims continue");
        assert!(matches!(grant.task.payload, Payload::Stored(4)));
        assert_eq!(create(&mut shard, "acme"), Err(Rejection::ByteQuota { most: 7 }), "a leased task counts");
        shard.apply(&lease(&grant).end(End::complete(b"{}", "")));
        assert_eq!(usage(&shard), Usage { tasks: 1, bytes: 4 });
        assert_eq!(create(&mut shard, "acme"), Ok(()));
    }
}

/// Goal: a tenant without queues and quota leaves the checkpoint, also if that happens during a save. The tenant that
/// takes its number keeps its tasks.
#[test]
fn a_tenant_that_has_nothing_is_removed() {
    let mut shard = Shard::new(0);
    let set =
        |shard: &mut Shard, tenant, tasks| shard.apply(&Op::SetQuota { tenant, quota: Quota { tasks, bytes: None } });
    let assert_rows = |shard: &Shard, rows| {
        assert!(shard.tables().contains(&format!("\ntenants {rows}\n")), "{}", shard.tables());
    };
    for tenant in ["a", "b", "c"] {
        set(&mut shard, tenant, Some(5));
    }
    shard.apply(&Op::Pause { tenant: "c", command: "mail", length: None, reason: "", by: "" });
    create(&mut shard, "acme").expect("there is no quota");
    shard.save(1, |shard| drop(set(shard, "a", None)));
    assert_rows(&shard, 4);
    set(&mut shard, "c", None);
    shard.save(1, |_| ());
    assert_rows(&shard, 3);
    shard.apply(&Op::DeleteQueue { tenant: "c", command: "mail", by: "" });
    set(&mut shard, "b", None);
    create(&mut shard, "acme").expect("there is no quota");
    assert_eq!(usage(&shard), Usage { tasks: 2, bytes: 8 });
    shard.restart();
    assert_rows(&shard, 1);
    assert_eq!(usage(&shard), Usage { tasks: 2, bytes: 8 });
    assert!(claim(&mut shard, "w").is_some());
}
