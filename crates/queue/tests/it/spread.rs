//! Which shard takes the tasks of a queue.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use base::machine::StateMachine;
use base::rng::SplitMix;
use base::rows::Changes;
use base::{Incarnation, ShardId};
use queue::id::shard_of;
use queue::idempotency::SessionKey;
use queue::op::{Create, SetPolicy};
use queue::queue_policy::QueuePolicy;
use queue::spread::{Mirror, QueuePart, SPREAD_QUEUES_MAX, Spread, Way, way_of};
use queue::{Op, Outcome, QueueMachine, Rejection, TaskId, TaskKey, codec};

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

    let spread = Spread {
        home: ShardId(1),
        shards: 2,
        last_session: [0; 16],
        last_sequence: 0,
        moves: 0,
        divides_imports: false,
    };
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

fn part_of(shard: &Shard) -> Option<Arc<QueuePart>> {
    shard.machine.spread_parts().next().cloned()
}

/// Goal: a key creates one task, however the queue moves, its mirrors lag and nodes use what they once knew.
#[test]
fn a_key_of_a_session_or_an_import_creates_one_task_in_all_shards() {
    let mut imported_elsewhere = 0;
    for seed in 0..200 {
        let mut rng = SplitMix::new(seed);
        let mut shards = [0, 1].map(|number| Shard::numbered(ShardId(number)));
        shards[0].apply(&Op::AdoptRules { is_from_0_4: false });
        let (mut mirrors, mut views) = (VecDeque::new(), vec![[None, None]]);
        let (mut created, mut asked) = (BTreeMap::new(), BTreeMap::new());
        for step in 0..300 {
            if rng.one_in(15) || (step == 0 && seed % 2 == 0) {
                let policy =
                    Some(Arc::new(QueuePolicy { spread: Some(2 * rng.below(2) as u16), ..Default::default() }));
                shards[0].apply(&Op::SetPolicy(SetPolicy { tenant: "t", command: "q", policy, version: None, by: "" }));
                mirrors.extend(part_of(&shards[0]).map(|part| part.spread));
            }
            if let Some(spread) = rng.one_in(3).then(|| mirrors.pop_front()).flatten() {
                shards[1].apply(&Op::Mirror(Mirror { tenant: "t", command: "q", spread, policy: None, pause: None }));
            }
            views.push([part_of(&shards[0]), part_of(&shards[1])]);
            let sequence = 1 + 128 * rng.below(2 + step / 20);
            let key = SessionKey { session: [rng.below(3) as u8; 16], sequence, floor: 1 };
            let is_imported = rng.one_in(3);
            let source = TaskId::new(Incarnation(7), ShardId(0), TaskKey(sequence));
            let name = if is_imported { format!("import:{source}") } else { key.to_string() };
            let (text, create) = (name.clone(), Create::new("t", "q", b"1"));
            let mut create = if is_imported { create.keyed(&text) } else { create.in_session(key) };
            let view = if rng.one_in(2) { views.len() - 1 } else { rng.below(views.len() as u64) as usize };
            let (spread, way) = match &views[view] {
                [Some(home), Some(other)] if home.spread == other.spread => {
                    let has_asked = asked.get(&name) == Some(&home.spread);
                    (Some(home.spread), way_of(home.spread, |_| other.earlier, &create, has_asked))
                }
                _ => (None, Way::Any),
            };
            if way == Way::Home {
                Arc::make_mut(create.options.get_or_insert_default()).absent_after_moves = spread.map(|of| of.moves);
            }
            let shard = if let Way::To(shard) | Way::Ask(shard) = way { usize::from(shard.0) } else { 0 };

            let outcome = shards[shard].apply(&Op::Create(create));

            imported_elsewhere += usize::from(is_imported && shard == 1 && matches!(outcome, Outcome::Created(_)));
            match outcome {
                Outcome::Created(task) => assert_eq!(created.insert(name, task.id), None, "seed {seed}, step {step}"),
                Outcome::Replayed(task) => assert_eq!(created[&name], task, "seed {seed}, step {step}"),
                _ if matches!(way, Way::Ask(_)) => asked.extend(spread.map(|spread| (name, spread))),
                rejection => assert_eq!(rejection, Outcome::Rejected(Rejection::WrongShard)),
            }
        }
    }
    assert!(imported_elsewhere > 0, "imports use all shards");
}
