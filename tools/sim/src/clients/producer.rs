//! Producers create tasks, and repeat creations with idempotency keys.

use std::sync::Arc;

use base::rng::SplitMix;
use base::{Incarnation, Millis, ScheduleTime, ShardId};
use queue::idempotency::SessionKey;
use queue::op::{Create, ReadyAt};
use queue::options::{IdempotencyMode, TaskMetadata};
use queue::queue_policy::OwnBackoff;
use queue::spread::Spread;
use queue::{BackoffPolicy, Op, Outcome, Rejection, TaskId, TaskKey, codec};

use crate::clients::requests::payload;
use crate::clients::state::Requester;
use crate::clock::EPOCH_MS;
use crate::random::happens;
use crate::world::World;

/// Number of tasks that other clients know.
const KNOWN_MAX: u64 = 400;

/// Draws the rare properties of a task.
fn rare(rng: &mut SplitMix, is_keyed: bool, floods: bool) -> Option<Arc<TaskMetadata>> {
    let mut ms = |most| rng.one_in(8).then(|| Millis(1 + rng.below(most)));
    let base = ms(2_000);
    let expires_in = ms(20_000);
    let timeout = ms(5_000);
    let mut key = |keys: &[&str], among: u64| keys.get(rng.below(among) as usize).map(|key| (*key).into());
    let (ordering_key, fairness_key) = (key(&["a", "b"], 12), key(&["a", "b", "c"], if floods { 3 } else { 12 }));
    let mode = IdempotencyMode::NAMES.get(rng.below(8) as usize).filter(|_| is_keyed);
    let options = TaskMetadata {
        retry: base.map(|_| OwnBackoff { policy: Some(BackoffPolicy::Linear), base, max: None, keeps_base: false }),
        expires_in,
        attempt_timeout: timeout.map(|longest| longest + Millis(1_000)),
        idempotency_mode: mode.map(|(mode, _)| *mode),
        ordering_key,
        fairness_key,
        ..TaskMetadata::default()
    };
    options.stored()
}

/// Maximum number of repetitions of a creation.
const REPEATS_MAX: u32 = 5;

/// The distance between the sequence and the floor of a session key.
const FLOOR_LAG: u64 = 6;

pub(super) fn act(world: &mut World, by: Requester) -> bool {
    let (tenant, command, shard) = world.some_queue();
    let tenant = tenant.as_str();
    let command = command.as_str();
    let imports = world.may_spread(command);
    let options = &world.options;
    let time = world.time;
    let clients = &mut world.clients;
    let rng = &mut clients.rng;
    let count = if options.batch > 1 && rng.one_in(4) { 1 + rng.below(options.batch) } else { 1 };
    let create = |part| {
        let delay = rng.below(options.delay_ms + 1);
        let schedule = match happens(rng, options.delayed) {
            false => ReadyAt::Now,
            true if rng.one_in(3) => ReadyAt::At(ScheduleTime(EPOCH_MS + time / 1_000 + delay)),
            true => ReadyAt::After(Millis(delay)),
        };
        let priority = if rng.one_in(3) { rng.below(10) as u8 } else { 5 };
        let payload = &*payload(by.number, part, rng);
        let max_attempts = rng.one_in(5).then(|| 1 + rng.below(4) as u32);
        let webhook = if options.webhooks > 0 && rng.one_in(4) { "http://somewhere/" } else { "" };
        clients.keys += 1;
        // Several creations share some of the keys.
        let text = &*format!("k{}", if rng.one_in(10) { rng.below(5) } else { clients.keys + 5 });
        let import_key = format!("import:{}", TaskId::new(Incarnation(1), ShardId(0), TaskKey(clients.keys)));
        let is_keyed = happens(rng, options.keyed);
        let options = rare(rng, is_keyed, options.floods > 0);
        let create = Create { tenant, command, priority, payload, schedule, webhook, max_attempts, key: None, options };
        let has_mode = create.options.as_ref().is_some_and(|options| options.idempotency_mode.is_some());
        let create = match is_keyed {
            true if clients.keys.is_multiple_of(3) && !has_mode => create.in_session(session_key(by, clients.keys)),
            true if clients.keys % 3 == 1 && !has_mode && imports => create.keyed(&import_key),
            true => create.keyed(text),
            false => create,
        };
        let mut bytes = Vec::new();
        codec::encode(&Op::Create(create), &mut bytes);
        bytes
    };
    let creations: Vec<Vec<u8>> = (0..count as usize).map(create).collect();
    send(world, by, shard, &creations, 0, None);
    true
}

/// Returns a key in the session of a client. The floor follows at a distance, so that some repeats come too late.
fn session_key(by: Requester, sequence: u64) -> SessionKey {
    let floor = sequence.saturating_sub(FLOOR_LAG).max(1);
    SessionKey { session: (by.client as u128).to_be_bytes(), sequence, floor }
}

/// Sends encoded creations. Those with keys are sent again if there is no answer. In a spread queue, the first one
/// selects the shard, which must reject the others if they do not belong there.
fn send(world: &mut World, by: Requester, home: ShardId, creations: &[Vec<u8>], repeats: u32, asked: Option<Spread>) {
    let mut ops: Vec<Op<'_>> = creations.iter().map(|op| codec::decode(op).expect("it was encoded")).collect();
    let has_keys = ops.iter().all(|op| matches!(op, Op::Create(create) if create.key.is_some()));
    let Some(Op::Create(first)) = ops.first_mut() else { return };
    let again = creations.to_vec();
    let tenant = first.tenant.to_owned();
    let (shard, asked) = world.route(first, home, asked);
    world.submit(by, shard, &ops, None, move |world, outcomes| {
        outcomes.iter().for_each(|outcome| note_created(world, &tenant, outcome));
        world.reach_if(&[(shard != home && matches!(outcomes.first(), Some(Outcome::Created(_))), "spread-task")]);
        let asked = asked.filter(|_| matches!(outcomes.first(), Some(Outcome::Rejected(Rejection::WrongShard))));
        // Some keys are used again after a success.
        if has_keys && repeats < REPEATS_MAX && (outcomes.is_empty() || asked.is_some() || world.clients.rng.one_in(4))
        {
            world.then(by.client, move |world, by| send(world, by, home, &again, repeats + 1, asked));
        }
    });
}

/// Adds a created task to those that other clients know.
fn note_created(world: &mut World, tenant: &str, outcome: &Outcome) {
    let clients = &mut world.clients;
    match outcome {
        Outcome::Created(created) => {
            let known = (tenant.to_owned(), created.id);
            match clients.known.get_mut(clients.rng.below(KNOWN_MAX) as usize) {
                Some(place) => *place = known,
                None => clients.known.push(known),
            }
        }
        Outcome::Rejected(Rejection::WrongShard) => world.reach("wrong-shard"),
        Outcome::Replayed(_) => world.reach("replayed"),
        _ => {}
    }
}
