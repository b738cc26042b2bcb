//! The usage of tenants does not depend on what a replica has in memory. The model test covers the rule itself.

use queue::op::Create;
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
        shard.apply(&Op::Complete { lease: lease(&grant), result: b"{}", error: "" });
        assert_eq!(usage(&shard), Usage { tasks: 1, bytes: 4 });
        assert_eq!(create(&mut shard, "acme"), Ok(()));
    }
}
