//! Which shard takes the tasks of a queue.

use base::machine::StateMachine;
use base::rows::Changes;
use base::{Incarnation, ShardId};
use queue::id::shard_of;
use queue::op::Create;
use queue::spread::{Mirror, SPREAD_QUEUES_MAX, Spread};
use queue::{Op, Outcome, QueueMachine, Rejection, codec};

use crate::support::{INFO, Shard};

/// Goal: a restored shard takes the tasks of its own queues, and of others only when they are spread again.
#[test]
fn a_restore_undoes_a_later_spreading() {
    let mut shard = Shard::new(0);
    shard.restart();
    let mut changes = Changes::default();
    QueueMachine::renew(&mut shard.store, shard.next, Incarnation(7), &mut changes).unwrap();
    shard.store.apply(&changes).unwrap();
    shard.machine = QueueMachine::restore(INFO, &mut shard.store).unwrap();
    shard.machine.set_shard_count(2);

    let [own, foreign] = [0, 1].map(|home| {
        (0..100).map(|number| format!("q{number}")).find(|name| shard_of("t", name, 2) == ShardId(home)).unwrap()
    });
    let refusal = |shard: &Shard, command: &str| {
        let mut creation = Vec::new();
        codec::encode(&Op::Create(Create::new("t", command, b"1")), &mut creation);
        shard.machine.refuse(&creation)
    };
    assert_eq!(refusal(&shard, &own), None);
    assert_eq!(refusal(&shard, &foreign), Some(Outcome::Rejected(Rejection::WrongShard)));

    let spread = Spread { home: ShardId(1), shards: 2, last_session: [0; 16], last_sequence: 0 };
    shard.apply(&Op::Mirror(Mirror { tenant: "t", command: &foreign, spread, policy: None, pause: None }));
    assert_eq!(refusal(&shard, &foreign), None);
}

/// Goal: deleted queues count for the limit, and a queue beyond it takes its tasks in its home.
#[test]
fn queues_beyond_the_limit_stay_in_their_home() {
    let mut shard = Shard::new(0);
    for number in 0..SPREAD_QUEUES_MAX {
        let command = &number.to_string();
        shard.apply(&Op::SpreadIfNew { tenant: "t", command, shards: 2 });
        shard.apply(&Op::DeleteQueue { tenant: "t", command, by: "" });
    }
    shard.apply(&Op::SpreadIfNew { tenant: "t", command: "late", shards: 2 });
    assert_eq!(shard.machine.spread_parts().count(), SPREAD_QUEUES_MAX);
    assert!(matches!(shard.apply(&Op::Create(Create::new("t", "late", b"1"))), Outcome::Created(_)));
}
