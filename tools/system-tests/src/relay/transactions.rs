//! The seeded transactions of an application, and the tasks that must result from them.

use std::collections::{BTreeMap, BTreeSet};

use base::rng::SplitMix;
use serde_json::json;

/// The number of connections. Each has its own keys, so the order of a key is that of its writer.
pub(super) const WRITERS: usize = 4;

/// The number of ordering keys of a writer.
const KEYS: u64 = 50;

/// The number of those keys that get invalid rows. If all did, all would soon be held back.
const KEYS_WITH_MISTAKES: u64 = 3;

/// Deletes the rows that cannot be corrected, and corrects the others, also those that are still held.
pub(super) const REPAIR: &str = "
    DELETE FROM codeq_outbox WHERE task->>'runAt' IS NOT NULL;
    UPDATE codeq_outbox SET task = (task::jsonb - 'priority')::json, error = NULL WHERE task->>'priority' IS NOT NULL";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Valid,
    /// The server refuses the whole request. [`REPAIR`] corrects the row.
    WrongType,
    /// The server refuses this task. [`REPAIR`] deletes the row.
    WrongTime,
}

/// A transaction that inserts an order and a row. `number` is the payload of the task.
pub(super) struct Transaction {
    pub(super) number: u64,
    key: Option<String>,
    kind: Kind,
    pub(super) commits: bool,
    /// Whether it stays open while other writers commit rows with higher ids.
    is_late: bool,
}

/// The numbers of tasks by their ordering key. Those without a key are sorted.
pub(super) type Tasks = BTreeMap<Option<String>, Vec<u64>>;

/// Returns transactions whose numbers are their indexes.
pub(super) fn draw(count: u64, rng: &mut SplitMix) -> Vec<Transaction> {
    let one = |number| {
        let key = (!rng.one_in(4)).then(|| rng.below(KEYS));
        let is_invalid = key.is_none_or(|key| key < KEYS_WITH_MISTAKES) && rng.one_in(25);
        Transaction {
            number,
            key: key.map(|key| format!("{}-{key}", number % WRITERS as u64)),
            kind: if is_invalid { [Kind::WrongType, Kind::WrongTime][rng.below(2) as usize] } else { Kind::Valid },
            commits: !rng.one_in(10),
            is_late: rng.one_in(250),
        }
    };
    (0..count).map(one).collect()
}

impl Transaction {
    pub(super) fn sql(&self, queue: &str) -> String {
        let mut task = json!({"command": queue, "payload": self.number, "orderingKey": self.key});
        match self.kind {
            Kind::Valid => {}
            Kind::WrongType => task["priority"] = "high".into(),
            Kind::WrongTime => task["runAt"] = "tomorrow".into(),
        }
        let pause = if self.is_late { "SELECT pg_sleep(0.15);" } else { "" };
        let end = if self.commits { "COMMIT" } else { "ROLLBACK" };
        let order = format!("INSERT INTO orders VALUES ({})", self.number);
        format!("BEGIN; {order}; INSERT INTO codeq_outbox (task) VALUES ('{task}'); {pause} {end};\n")
    }
}

/// What the relays must make of the transactions.
#[derive(Default)]
pub(super) struct Expected {
    pub(super) tasks: Vec<u64>,
    pub(super) held: usize,
    pub(super) refused: usize,
}

pub(super) fn before_repair(all: &[Transaction]) -> Expected {
    let (mut expected, mut blocked) = (Expected::default(), BTreeSet::new());
    for transaction in all.iter().filter(|transaction| transaction.commits) {
        if transaction.key.as_ref().is_some_and(|key| blocked.contains(key)) {
            expected.held += 1;
        } else if transaction.kind == Kind::Valid {
            expected.tasks.push(transaction.number);
        } else {
            expected.refused += 1;
            blocked.extend(&transaction.key);
        }
    }
    expected
}

pub(super) fn after_repair(all: &[Transaction]) -> Expected {
    let tasks = all.iter().filter(|transaction| transaction.commits && transaction.kind != Kind::WrongTime);
    Expected { tasks: tasks.map(|transaction| transaction.number).collect(), ..Expected::default() }
}

pub(super) fn by_key(all: &[Transaction], numbers: &[u64]) -> Tasks {
    let mut tasks = Tasks::new();
    for number in numbers {
        tasks.entry(all.get(*number as usize).and_then(|its| its.key.clone())).or_default().push(*number);
    }
    tasks.entry(None).or_default().sort_unstable();
    tasks
}
