//! Producer sessions: repeats, the floor, expiry, checkpoints, and the moment of an upgrade.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Millis;
use base::machine::{Admission, StateMachine};
use proptest::prelude::*;
use queue::idempotency::SessionKey;
use queue::op::{Create, End, SetPolicy};
use queue::options::{IdempotencyMode, TaskMetadata};
use queue::queue_policy::{QueueLimits, QueuePolicy};
use queue::{Answer, Op, Outcome, Query, Rejection, TaskId, codec};

use crate::support::{Shard, claim, lease};

const START: u64 = 1_767_225_600_000;
const SETTLED: Outcome = Outcome::Rejected(Rejection::SequenceSettled);

pub(crate) fn key(sequence: u64, floor: u64) -> SessionKey {
    SessionKey { session: [7; 16], sequence, floor }
}

fn mail() -> Create<'static> {
    Create::new("acme", "mail", b"[1,2]")
}

fn send(shard: &mut Shard, create: Create<'_>, key: SessionKey) -> Outcome {
    shard.apply(&Op::Create(create.in_session(key)))
}

/// Sends the key as a node does while a member may be older.
fn send_as_text(shard: &mut Shard, create: Create<'_>, key: SessionKey) -> Outcome {
    shard.apply(&Op::Create(create.keyed(&key.to_string())))
}

#[track_caller]
fn new(outcome: &Outcome) -> TaskId {
    let Outcome::Created(created) = outcome else { panic!("expected a new task, got {outcome:?}") };
    created.id
}

fn rows(shard: &Shard, name: &str) -> usize {
    let table = queue::schema().tables.iter().position(|table| table.name == name).expect("the table exists");
    shard.store.count(table as u8)
}

/// Returns whether the leader would propose the creation.
fn is_admitted(shard: &Shard, key: SessionKey) -> bool {
    let mut bytes = Vec::new();
    codec::encode(&Op::Create(mail().in_session(key)), &mut bytes);
    matches!(shard.machine.admit(&bytes, &mut Vec::new()), Admission::Propose)
}

fn set_policy(shard: &mut Shard, command: &str, policy: QueuePolicy) {
    let policy = Some(Arc::new(policy));
    shard.apply(&Op::SetPolicy(SetPolicy { tenant: "acme", command, policy, version: None, by: "" }));
}

#[test]
fn a_repeat_returns_the_first_task_until_the_floor_has_passed_it() {
    let mut shard = Shard::new(START);
    let second = new(&send(&mut shard, mail(), key(2, 1)));
    let first = new(&send(&mut shard, mail(), key(1, 1)));
    let grant = claim(&mut shard, "w1").expect("a task is ready");
    assert_eq!(&*grant.task.idempotency_key, "");
    shard.apply(&lease(&grant).end(End::complete(b"1", "")));
    shard.restart();
    assert_eq!(send(&mut shard, mail(), key(1, 1)), Outcome::Replayed(first));

    new(&send(&mut shard, mail(), key(3, 2)));
    shard.restart();
    assert_eq!(send(&mut shard, mail(), key(1, 1)), SETTLED);
    assert_eq!(send(&mut shard, mail(), key(2, 1)), Outcome::Replayed(second));
    new(&send(&mut shard, Create { tenant: "other", ..mail() }, key(1, 1)));
}

#[test]
fn a_sequence_with_other_content_is_a_conflict() {
    let mut shard = Shard::new(START);
    let first = new(&send(&mut shard, mail(), key(1, 1)));
    for other in
        [Create { payload: b"3", ..mail() }, Create { command: "print", ..mail() }, Create { priority: 1, ..mail() }]
    {
        assert_eq!(send(&mut shard, other, key(1, 1)), Outcome::Rejected(Rejection::KeyConflict { first }));
    }
    assert_eq!(send(&mut shard, Create { payload: b"[1, 2]", ..mail() }, key(1, 1)), Outcome::Replayed(first));
}

#[test]
fn a_full_queue_answers_a_repeat_and_leaves_a_refused_sequence_unused() {
    let mut shard = Shard::new(START);
    let limits = QueueLimits { pending: Some(1), ..QueueLimits::default() };
    set_policy(&mut shard, "mail", QueuePolicy { limits, ..QueuePolicy::default() });
    let first = new(&send(&mut shard, mail(), key(1, 1)));
    assert_eq!(send(&mut shard, mail(), key(2, 1)), Outcome::Rejected(Rejection::QueueFull));
    assert!(is_admitted(&shard, key(1, 1)));
    assert!(!is_admitted(&shard, key(2, 1)));
    assert_eq!(send(&mut shard, mail(), key(1, 1)), Outcome::Replayed(first));
    claim(&mut shard, "w1").expect("a task is ready");
    new(&send(&mut shard, mail(), key(2, 1)));
}

#[test]
fn a_session_has_one_row_and_its_tasks_outlast_no_retention() {
    let mut shard = Shard::new(START);
    let mut policy = shard.policy();
    policy.retention.completed = Millis(1_000);
    shard.apply(&Op::Configure(policy));
    let mut last = None;
    for sequence in 1..=100 {
        last = Some(new(&send(&mut shard, mail(), key(sequence, sequence))));
        let grant = claim(&mut shard, "w1").expect("a task is ready");
        shard.apply(&lease(&grant).end(End::complete(b"1", "")));
    }
    shard.advance(Millis(5_000));
    shard.tick();
    shard.restart();
    assert_eq!(["sessions", "idempotency", "completed"].map(|table| rows(&shard, table)), [1, 0, 0]);
    assert_eq!(Some(send(&mut shard, mail(), key(100, 100))), last.map(Outcome::Replayed));
}

/// Goal: the order of the last tasks decides, whatever the windows of their queues, and also after a restart.
#[test]
fn the_sessions_that_were_idle_longest_are_forgotten() {
    for restarts in [false, true] {
        let mut shard = Shard::new(START);
        set_policy(&mut shard, "print", QueuePolicy { idempotency_window: Some(Millis(1)), ..QueuePolicy::default() });
        let of = |session: u8, sequence| SessionKey { session: [session; 16], sequence, floor: 1 };
        let tasks = [0, 1, 2].map(|session| new(&send(&mut shard, mail(), of(session, 2))));
        let idle_since = shard.entry();
        new(&send(&mut shard, Create { command: "print", ..mail() }, of(0, 1)));
        if restarts {
            shard.restart();
        }
        let forget = |keep| Op::ForgetSessions { idle_since, keep };
        shard.apply(&forget(2));
        assert_eq!(send(&mut shard, mail(), of(2, 2)), Outcome::Replayed(tasks[2]));
        shard.apply(&forget(0));
        shard.restart();
        assert_eq!(send(&mut shard, mail(), of(0, 2)), Outcome::Replayed(tasks[0]));
        let (Answer::Usage(usage), _) = shard.query(&Query::Usage) else { panic!("asked for the usage") };
        assert_eq!((usage.sessions.count, usage.sessions.forgotten, rows(&shard, "sessions")), (1, Some(2), 1));
        new(&send(&mut shard, mail(), of(1, 3)));
    }
}

/// Goal: copies of a process, whose sequences differ only in their random part, each get their task.
#[test]
fn sequences_can_be_sparse() {
    let mut shard = Shard::new(START);
    let sparse = |count: u64, random: u32| key((count << 32) + u64::from(random), count << 32);
    for count in [1, (1 << 21) - 1] {
        let keys = [u32::MAX, 0, 77].map(|random| sparse(count, random));
        let tasks = keys.map(|key| new(&send(&mut shard, mail(), key)));
        shard.restart();
        assert_eq!(keys.map(|key| send(&mut shard, mail(), key)), tasks.map(Outcome::Replayed));
    }
    assert_eq!(send(&mut shard, mail(), sparse(2, 5)), SETTLED);
}

/// Goal: memory is freed although no client writes.
#[test]
fn an_idle_shard_asks_for_an_entry_to_forget_sessions_and_keys() {
    for (create, table) in [(mail().in_session(key(1, 1)), "sessions"), (mail().keyed("once"), "idempotency")] {
        let mut shard = Shard::new(START);
        let window = shard.policy().idempotency_window;
        shard.advance(Millis(1));
        new(&shard.apply(&Op::Create(create)));
        shard.restart();
        assert_eq!(rows(&shard, table), 1);
        let wait = shard.next_due_within(window + Millis(10_000)).expect("the expiry is due");
        assert!(wait >= window);
        shard.advance(wait);
        shard.tick();
        shard.restart();
        assert_eq!(rows(&shard, table), 0);
        assert_eq!(shard.next_due_within(Millis(u64::MAX)), None);
    }
}

#[test]
fn a_session_lasts_for_the_longest_window_of_its_queues() {
    let mut shard = Shard::new(START);
    let window = shard.policy().idempotency_window;
    set_policy(&mut shard, "mail", QueuePolicy { idempotency_window: Some(window + window), ..QueuePolicy::default() });
    let first = new(&send(&mut shard, mail(), key(1, 1)));
    new(&send(&mut shard, Create { command: "print", ..mail() }, key(2, 1)));
    shard.advance(window);
    assert_eq!(send(&mut shard, mail(), key(1, 1)), Outcome::Replayed(first));
    shard.advance(window);
    new(&send(&mut shard, mail(), key(1, 1)));
}

#[test]
fn before_the_first_session_its_text_is_an_ordinary_key() {
    let mut shard = Shard::new(START);
    new(&send_as_text(&mut shard, mail(), key(5, 5)));
    let late = new(&send_as_text(&mut shard, mail(), key(1, 1)));
    assert_eq!(*shard.task(late).expect("it is live").idempotency_key, key(1, 1).to_string());
    shard.restart();
    assert_eq!([rows(&shard, "sessions"), rows(&shard, "idempotency")], [0, 2]);
}

#[test]
fn a_repeat_in_the_other_form_finds_the_first_task() {
    let mut shard = Shard::new(START);
    let ordinary = new(&send_as_text(&mut shard, mail(), key(1, 1)));
    assert_eq!(send(&mut shard, mail(), key(1, 1)), Outcome::Replayed(ordinary));
    let in_session = new(&send(&mut shard, mail(), key(2, 1)));
    let converted = new(&send_as_text(&mut shard, mail(), key(3, 1)));
    shard.restart();
    for (sequence, first) in (1..).zip([ordinary, in_session, converted]) {
        assert_eq!(send(&mut shard, mail(), key(sequence, 1)), Outcome::Replayed(first));
        assert_eq!(send_as_text(&mut shard, mail(), key(sequence, 1)), Outcome::Replayed(first));
    }
    assert_eq!(rows(&shard, "idempotency"), 1);
}

#[test]
fn with_an_idempotency_mode_the_text_stays_an_ordinary_key() {
    let mut shard = Shard::new(START);
    new(&send(&mut shard, mail(), key(5, 5)));
    let options = TaskMetadata { idempotency_mode: Some(IdempotencyMode::UntilEnded), ..TaskMetadata::default() };
    let unique = Create { options: options.stored(), ..mail() };
    let first = new(&send_as_text(&mut shard, unique.clone(), key(1, 1)));
    assert_eq!(send_as_text(&mut shard, unique, key(1, 1)), Outcome::Replayed(first));
}

#[derive(Clone, Debug)]
enum Step {
    /// A producer makes a key.
    Begin(usize),
    /// One of the keys arrives, perhaps again or late, in one of the two forms.
    Arrive {
        pick: prop::sample::Index,
        as_text: bool,
    },
    /// The producer of a key has its answer, or has a definite refusal.
    Settle(prop::sample::Index),
    Save,
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..2_usize).prop_map(Step::Begin),
        8 => any::<(prop::sample::Index, bool)>().prop_map(|(pick, as_text)| Step::Arrive { pick, as_text }),
        3 => any::<prop::sample::Index>().prop_map(Step::Settle),
        1 => Just(Step::Save),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(crate::support::seeded(256))]

    /// Goal: in any order of arrivals, forms and restarts, no key creates two tasks, and no producer that still waits
    /// is refused.
    #[test]
    fn a_key_creates_one_task(steps in prop::collection::vec(step(), 1..80), upgrade in 0..40_usize) {
        let mut shard = Shard::new(START);
        // Each key, and whether it is settled.
        let mut keys: Vec<(SessionKey, bool)> = Vec::new();
        let mut tasks: BTreeMap<usize, TaskId> = BTreeMap::new();
        for (number, step) in steps.into_iter().enumerate() {
            shard.advance(Millis(1));
            match step {
                Step::Begin(producer) => {
                    let session = [producer as u8; 16];
                    let mut own = keys.iter().filter(|(key, _)| key.session == session);
                    let sequence = own.clone().count() as u64 + 1;
                    let floor = own.find(|(_, is_settled)| !is_settled).map_or(sequence, |(key, _)| key.sequence);
                    keys.push((SessionKey { session, sequence, floor }, false));
                }
                Step::Arrive { .. } | Step::Settle(_) if keys.is_empty() => {}
                Step::Arrive { pick, as_text } => {
                    let place = pick.index(keys.len());
                    let (key, is_settled) = keys[place];
                    let form = if as_text || number < upgrade { send_as_text } else { send };
                    match form(&mut shard, mail(), key) {
                        Outcome::Created(created) => prop_assert_eq!(tasks.insert(place, created.id), None),
                        Outcome::Replayed(first) => prop_assert_eq!(tasks.get(&place), Some(&first)),
                        other => prop_assert!(other == SETTLED && is_settled, "{other:?}"),
                    }
                }
                Step::Settle(pick) => pick.get_mut(&mut keys).1 = true,
                Step::Save => shard.save(1, |_| ()),
                Step::Restart => shard.restart(),
            }
        }
    }
}
