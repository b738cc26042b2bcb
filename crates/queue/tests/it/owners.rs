//! Which list of an owner is in effect. The tests of the server cover the schedules in the lists.

use base::Millis;
use queue::schedules::{Declare, OWNERS_OF_TENANT_MAX, ROLLBACK_AFTER, SUPERSEDED_MAX};
use queue::{Op, Outcome};

use crate::support::Shard;

fn takes_effect(shard: &mut Shard, tenant: &str, owner: &str, list: usize) -> bool {
    let op = Op::Declare(Declare { tenant, owner, list: (list as u128).to_be_bytes() });
    shard.apply(&op) == Outcome::Done
}

#[test]
fn a_superseded_list_waits_until_the_later_one_is_not_repeated() {
    let mut shard = Shard::new(0);
    let almost = ROLLBACK_AFTER.0 - 1;
    let steps = [(0, 1, true), (0, 2, true), (almost, 2, true), (almost, 1, false), (1, 1, true), (0, 2, false)];
    for (step, (wait, list, expected)) in steps.into_iter().enumerate() {
        shard.restart();
        shard.advance(Millis(wait));
        shard.jump_wall_clock(ROLLBACK_AFTER);
        assert_eq!(takes_effect(&mut shard, "acme", "shop", list), expected, "step {step}");
    }
}

#[test]
fn the_oldest_lists_are_forgotten() {
    let mut shard = Shard::new(0);
    assert!((0..SUPERSEDED_MAX + 2).all(|list| takes_effect(&mut shard, "acme", "shop", list)));
    assert_eq!([1, 0].map(|list| takes_effect(&mut shard, "acme", "shop", list)), [false, true]);
}

#[test]
fn a_tenant_at_its_limit_loses_only_its_own_most_silent_owner() {
    let mut shard = Shard::new(0);
    let known = [("other", "shop"), ("acme", "silent"), ("acme", "shop")];
    for (tenant, owner) in known {
        assert!((1..=2).all(|list| takes_effect(&mut shard, tenant, owner, list)));
        shard.advance(Millis(1));
    }
    assert!((1..OWNERS_OF_TENANT_MAX).all(|number| takes_effect(&mut shard, "acme", &number.to_string(), 1)));
    shard.restart();
    let again = [known[0], known[2], known[1]].map(|(tenant, owner)| takes_effect(&mut shard, tenant, owner, 1));
    assert_eq!(again, [false, false, true]);
}
