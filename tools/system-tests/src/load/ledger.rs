//! Records what the server acknowledged, and checks its consequences. Performs no I/O: the load and the final reads
//! fill the ledger.

use std::collections::{BTreeMap, BTreeSet};

use base::rng::SplitMix;
use serde_json::{Value, json};

/// A task id as a number.
pub(crate) type Id = u128;

/// The client's own number of a task. The queue and the payload are derived from it, so that every reader can check
/// them.
pub(crate) type Number = u64;

/// The responses of the server, and the requests with unknown outcome.
#[derive(Default)]
pub(crate) struct Ledger {
    /// Acknowledged creations. A repeated creation with the same key adds another element.
    pub(crate) created: Vec<(Number, Id)>,
    /// Creations without a response and without an idempotency key.
    pub(crate) maybe_created: BTreeSet<Number>,
    /// Every grant in every response to a claim.
    pub(crate) grants: Vec<Grant>,
    /// Acknowledged results: the attempts whose result the server accepted.
    pub(crate) completed: BTreeMap<Id, Vec<u32>>,
    /// Results without a response, or whose first attempt may have been accepted.
    pub(crate) maybe_completed: BTreeMap<Id, Vec<u32>>,
    /// Responses that break the protocol.
    pub(crate) wrong: Vec<String>,
    /// Requests that the server rejected without effect.
    pub(crate) refused: u64,
    /// Requests without a response.
    pub(crate) unanswered: u64,
}

/// One grant of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Grant {
    pub(crate) id: Id,
    pub(crate) attempt: u32,
    pub(crate) number: Number,
}

/// A completed task as the server shows it.
#[derive(Clone, Debug)]
pub(crate) struct StoredTask {
    pub(crate) command: String,
    pub(crate) payload: Value,
    pub(crate) status: String,
    pub(crate) result: Value,
}

/// Maximum number of violations that are printed per kind.
const SHOWN_MAX: usize = 5;

impl Ledger {
    pub(super) fn merge(&mut self, other: Ledger) {
        self.created.extend(other.created);
        self.maybe_created.extend(other.maybe_created);
        self.grants.extend(other.grants);
        for (mine, its) in [(&mut self.completed, other.completed), (&mut self.maybe_completed, other.maybe_completed)]
        {
            for (id, attempts) in its {
                mine.entry(id).or_default().extend(attempts);
            }
        }
        self.wrong.extend(other.wrong);
        self.refused += other.refused;
        self.unanswered += other.unanswered;
    }

    /// Returns a summary of a few lines.
    pub(crate) fn summary(&self) -> String {
        let created = self.created.len();
        let grants = self.grants.len();
        let completed = self.completed.len();
        let tasks = self.tasks();
        let open = tasks.keys().filter(|id| !self.completed.contains_key(id)).count();
        format!(
            "{} operations acknowledged ({created} creations, {grants} grants, {completed} results)\n\
             {} requests without a response, {} rejected without effect; {} creations with unknown outcome, of which \
             {} took effect\n\
             {} tasks in total, all with an acknowledged completion except {open}",
            created + grants + completed,
            self.unanswered,
            self.refused,
            self.maybe_created.len(),
            self.turned_out_created(),
            tasks.len(),
        )
    }

    /// Returns every task that is known to exist, with its number.
    pub(super) fn tasks(&self) -> BTreeMap<Id, Number> {
        let granted = self.grants.iter().map(|grant| (grant.id, grant.number));
        self.created.iter().map(|(number, id)| (*id, *number)).chain(granted).collect()
    }

    /// Returns the number of creations without a response that took effect, because a worker received the task.
    fn turned_out_created(&self) -> usize {
        let granted: BTreeSet<Number> = self.grants.iter().map(|grant| grant.number).collect();
        self.maybe_created.intersection(&granted).count()
    }

    /// Returns the contradictions between the responses.
    pub(super) fn contradictions(&self) -> Vec<String> {
        let mut found = Violations::default();
        self.wrong.iter().for_each(|wrong| found.add("responses that break the protocol", wrong.clone()));
        let mut id_of: BTreeMap<Number, Id> = BTreeMap::new();
        let mut number_of: BTreeMap<Id, Number> = BTreeMap::new();
        let granted = self.grants.iter().map(|grant| (grant.number, grant.id));
        for (number, id) in self.created.iter().copied().chain(granted) {
            if *id_of.entry(number).or_insert(id) != id {
                found.add(
                    "tasks stored twice",
                    format!("creation {number} created {} and {}", text(id_of[&number]), text(id)),
                );
            }
            if *number_of.entry(id).or_insert(number) != number {
                found.add("ids assigned twice", format!("{} is creation {} and {number}", text(id), number_of[&id]));
            }
        }
        let acknowledged: BTreeSet<Number> = self.created.iter().map(|(number, _)| *number).collect();
        for grant in &self.grants {
            if !acknowledged.contains(&grant.number) && !self.maybe_created.contains(&grant.number) {
                found.add("tasks that no client created", text(grant.id));
            }
        }
        let mut grants = self.grants.clone();
        grants.sort_unstable();
        for pair in grants.windows(2) {
            if pair[0].id == pair[1].id && pair[0].attempt == pair[1].attempt {
                found.add("attempts granted twice", format!("attempt {} of {}", pair[0].attempt, text(pair[0].id)));
            }
        }
        for (id, attempts) in self.completed.iter().filter(|(_, attempts)| attempts.len() > 1) {
            found.add("tasks completed twice", format!("{} by attempts {attempts:?}", text(*id)));
        }
        for grant in &self.grants {
            let completed = self.completed.get(&grant.id).and_then(|attempts| attempts.first());
            if completed.is_some_and(|completed| grant.attempt > *completed) {
                found.add("tasks granted after their completion", text(grant.id));
            }
        }
        found.into_lines()
    }

    /// Returns the contradictions between the responses and the final state, after all tasks have ended.
    pub(super) fn contradictions_with(&self, shown: &BTreeMap<Id, Option<StoredTask>>, commands: u64) -> Vec<String> {
        let mut found = Violations::default();
        for (id, number) in self.tasks() {
            let Some(Some(shown)) = shown.get(&id) else {
                found.add("missing acknowledged tasks", text(id));
                continue;
            };
            if shown.command != command_of(number, commands) || shown.payload != payload_of(number) {
                found.add("tasks with a wrong queue or payload", format!("{} is {shown:?}", text(id)));
            }
            if shown.status != "COMPLETED" {
                found.add("tasks not completed", format!("{} is {}", text(id), shown.status));
                continue;
            }
            let acknowledged = self.completed.get(&id);
            let possible = acknowledged.or_else(|| self.maybe_completed.get(&id)).cloned().unwrap_or_default();
            if !possible.iter().any(|attempt| shown.result == result_of(number, *attempt)) {
                let what =
                    if acknowledged.is_some() { "lost acknowledged results" } else { "results that no worker sent" };
                found.add(
                    what,
                    format!(
                        "{} has the result {}, which none of the attempts {possible:?} sent",
                        text(id),
                        shown.result
                    ),
                );
            }
        }
        found.into_lines()
    }
}

/// Violations by kind: their number and the first few.
#[derive(Default)]
struct Violations(BTreeMap<&'static str, (usize, Vec<String>)>);

impl Violations {
    fn add(&mut self, kind: &'static str, what: String) {
        let (count, shown) = self.0.entry(kind).or_default();
        *count += 1;
        if shown.len() < SHOWN_MAX {
            shown.push(what);
        }
    }

    fn into_lines(self) -> Vec<String> {
        self.0.into_iter().map(|(kind, (count, shown))| format!("{count} {kind}: {}", shown.join("; "))).collect()
    }
}

/// Returns the queue of a task.
pub(crate) fn command_of(number: Number, commands: u64) -> String {
    format!("load-{}", number % commands)
}

/// Returns the payload of a task: 20 to 800 bytes, derived from its number.
pub(crate) fn payload_of(number: Number) -> Value {
    json!({ "number": number, "fill": fill(number, 800) })
}

/// Returns the result that the worker of an attempt sends.
pub(crate) fn result_of(number: Number, attempt: u32) -> Value {
    json!({ "number": number, "attempt": attempt, "fill": fill(number ^ u64::from(attempt), 100) })
}

fn fill(seed: u64, bytes_max: u64) -> String {
    let mut rng = SplitMix::new(seed);
    let bytes = rng.below(bytes_max);
    (0..bytes / 16).map(|_| format!("{:016x}", rng.next_u64())).collect()
}

/// Parses an id.
pub(crate) fn id(text: &str) -> Option<Id> {
    Id::from_str_radix(&text.replace('-', ""), 16).ok()
}

/// Formats an id as the API does.
pub(crate) fn text(id: Id) -> String {
    let digits = format!("{id:032x}");
    format!("{}-{}-{}-{}-{}", &digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..])
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMANDS: u64 = 4;

    /// A history without violations. Task 7 is number 1: granted twice and completed by attempt 2. Task 8 is number 2:
    /// neither its creation nor its completion was acknowledged.
    fn sound() -> (Ledger, BTreeMap<Id, Option<StoredTask>>) {
        let ledger = Ledger {
            created: vec![(1, 7), (1, 7)],
            maybe_created: [2, 3].into(),
            grants: vec![grant(7, 1, 1), grant(7, 2, 1), grant(8, 1, 2)],
            completed: [(7, vec![2])].into(),
            maybe_completed: [(8, vec![1])].into(),
            ..Ledger::default()
        };
        (ledger, [(7, Some(shown(1, 2))), (8, Some(shown(2, 1)))].into())
    }

    fn grant(id: Id, attempt: u32, number: Number) -> Grant {
        Grant { id, attempt, number }
    }

    fn shown(number: Number, attempt: u32) -> StoredTask {
        StoredTask {
            command: command_of(number, COMMANDS),
            payload: payload_of(number),
            status: "COMPLETED".into(),
            result: result_of(number, attempt),
        }
    }

    /// Plants a violation and checks the report.
    fn check(plant: impl FnOnce(&mut Ledger, &mut BTreeMap<Id, Option<StoredTask>>), expected: &[&str]) {
        let (mut ledger, mut shown) = sound();
        plant(&mut ledger, &mut shown);
        let mut found = ledger.contradictions();
        found.extend(ledger.contradictions_with(&shown, COMMANDS));
        let kinds: Vec<&str> = found.iter().filter_map(|line| line.split(": ").next()).collect();
        assert_eq!(kinds, expected, "{found:?}");
    }

    #[test]
    fn a_history_without_fault_is_accepted() {
        check(|_, _| {}, &[]);
        assert_eq!(sound().0.turned_out_created(), 1);
    }

    #[test]
    fn every_planted_fault_is_found() {
        check(|ledger, _| ledger.wrong.push("400".into()), &["1 responses that break the protocol"]);
        check(|ledger, _| ledger.grants.push(grant(7, 1, 1)), &["1 attempts granted twice"]);
        check(|ledger, _| ledger.grants.push(grant(7, 3, 1)), &["1 tasks granted after their completion"]);
        check(|ledger, _| ledger.completed.entry(7).or_default().push(3), &["1 tasks completed twice"]);
        check(
            |ledger, shown| {
                ledger.created.push((1, 9));
                shown.insert(9, shown[&7].clone());
            },
            &["1 tasks stored twice", "1 results that no worker sent"],
        );
        check(|ledger, _| ledger.created.push((3, 7)), &["1 ids assigned twice"]);
        check(|ledger, _| ledger.maybe_created.clear(), &["1 tasks that no client created"]);
        check(|_, shown| drop(shown.insert(7, None)), &["1 missing acknowledged tasks"]);
        check(|_, shown| drop(shown.remove(&8)), &["1 missing acknowledged tasks"]);
    }

    #[test]
    fn every_change_of_what_is_shown_is_found() {
        let change = |plant: fn(&mut StoredTask), expected: &[&str]| {
            check(|_, shown| plant(shown.get_mut(&7).and_then(Option::as_mut).expect("it is shown")), expected);
        };
        change(|shown| shown.command.push('x'), &["1 tasks with a wrong queue or payload"]);
        change(|shown| shown.payload = payload_of(2), &["1 tasks with a wrong queue or payload"]);
        change(|shown| shown.status = "PENDING".into(), &["1 tasks not completed"]);
        change(|shown| shown.result = result_of(1, 1), &["1 lost acknowledged results"]);
    }

    #[test]
    fn an_id_is_read_as_it_is_written() {
        let written = "7b06e441-4628-8000-8000-000000030000";
        assert_eq!(id(written).map(text).as_deref(), Some(written));
        assert_eq!(id("no id"), None);
    }
}
