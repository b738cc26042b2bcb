//! The edition of a shard, and the operations that raise it.

use base::machine::StateMachine;
use queue::batches::{AddTasks, When};
use queue::{Edition, Op, Outcome, QueueMachine, codec};

use crate::batch_steps::{add, callback, create, request, task};
use crate::support::Shard;

const ADOPT: Op<'static> = Op::Adopt(Edition::V7);

/// Applies what a new leader proposes first. Returns the version that a member needs for it.
fn open(shard: &mut Shard, is_alone: bool) -> Option<(u32, u32)> {
    let operations = shard.machine.upgrading(is_alone);
    shard.tick();
    for operation in &operations {
        assert_eq!(shard.apply_here(&codec::decode(operation).expect("it is known")), Outcome::Done);
    }
    operations.iter().map(|operation| QueueMachine::since(operation)).max()
}

/// Goal: a leader ends all rules before 0.6 at once, with operations that a member of 0.6 can apply. Only a leader
/// without other members goes further.
#[test]
fn a_leader_adopts_what_every_member_knows() {
    for (is_alone, edition) in [(false, Edition::V6), (true, Edition::V7)] {
        let mut shard = Shard::new(0);
        assert_eq!(shard.machine.edition(), Edition::V5);
        assert_eq!(open(&mut shard, is_alone), Some(edition.version()));
        shard.restart();
        assert_eq!((shard.machine.edition(), shard.machine.members_since()), (edition, edition.version()));
        assert_eq!(open(&mut shard, is_alone), None, "the next leader has nothing to adopt");
    }
}

/// Goal: one operation ends every earlier rule, and nothing lowers the edition again.
#[test]
fn an_adoption_includes_the_earlier_ones() {
    let mut shard = Shard::new(0);
    shard.apply(&ADOPT);
    let digest = shard.machine.digest();
    shard.apply_all(&[Op::AdoptRules { is_from_0_4: true }, ADOPT]);
    shard.restart();
    assert_eq!((shard.machine.edition(), shard.machine.digest()), (Edition::V7, digest));
    assert!(digest.is_some() && !shard.machine.is_from_0_4());
    assert_eq!(open(&mut shard, true), None);
}

/// Goal: the digest stays that of 0.6 while a member can run that version, and covers batches afterwards.
#[test]
fn the_digest_covers_batches_from_edition_7_on() {
    let [mut without, mut with] = [Shard::new(0), Shard::new(0)];
    open(&mut without, false);
    open(&mut with, false);
    // No task starts, so no transition shows the batch.
    let request = request(&with, 1, vec![callback(When::Ended)]);
    add(&mut with, AddTasks { is_sealed: false, ..request });
    assert_eq!(with.machine.digest(), without.machine.digest());

    without.apply(&ADOPT);
    with.apply(&ADOPT);
    assert_ne!(with.machine.digest(), without.machine.digest());
    create(&mut with, 2, vec![task("a", &[]), task("b", &["a"])]);
    let digest = with.machine.digest();
    with.restart();
    assert_eq!(with.machine.digest(), digest);
}

/// Goal: a node stops at an edition that it does not know, instead of continuing under other rules.
#[test]
fn an_unknown_edition_is_an_unknown_operation() {
    let mut bytes = Vec::new();
    codec::encode(&ADOPT, &mut bytes);
    bytes[1] = Edition::NEWEST as u8 + 1;
    let mut shard = Shard::new(0);
    assert!(shard.machine.apply(&bytes, &mut shard.effects).is_err());
}
