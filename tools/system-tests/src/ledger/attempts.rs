//! Checks the attempts and the stored results of tasks that carry a [`Number`].

use std::collections::{BTreeMap, BTreeSet};

use base::rng::SplitMix;
use serde_json::{Value, json};

use crate::ledger::{Id, Ledger, Number, Task, text};

/// One grant of one task.
#[derive(Clone, Copy)]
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
    /// Returns the record of a task that a response has shown.
    pub(crate) fn task(&mut self, id: Id, number: Number) -> &mut Task {
        let task = self.tasks.entry(id).or_default();
        task.numbers.insert(number);
        task
    }

    pub(crate) fn on_numbered(&mut self, id: Id, number: Number) {
        self.expected.push(id);
        self.task(id, number);
    }

    pub(crate) fn on_grant(&mut self, Grant { id, attempt, number }: Grant) {
        self.delivered.push(id);
        self.task(id, number).granted.push(attempt);
    }

    /// Compares the responses with each other and with the final state. Returns a line for each kind of violation.
    pub(crate) fn violations(&self, shown: &BTreeMap<Id, Option<StoredTask>>, commands: u64) -> Vec<String> {
        let mut found = BTreeMap::from([("responses that break the protocol", self.wrong.clone())]);
        let unacknowledged: BTreeSet<Id> = self.delivered.without(&self.expected).collect();
        let mut seen = BTreeSet::new();
        for (id, task @ Task { numbers, granted, completed, reported }) in &self.tasks {
            let number = *numbers.first().expect("each record begins with a number");
            let stored = shown.get(id).and_then(Option::as_ref);
            let mut report = |kind, is_violated: bool| {
                let describe = || format!("{} has {task:?} and is stored as {stored:?}", text(*id));
                found.entry(kind).or_default().extend(is_violated.then(describe));
            };
            report("ids assigned twice", numbers.len() > 1);
            report("tasks stored twice", !seen.insert(number));
            report(
                "tasks that no client created",
                unacknowledged.contains(id) && !self.maybe_created.contains(&number),
            );
            report("attempts granted twice", BTreeSet::from_iter(granted).len() < granted.len());
            report("tasks completed twice", completed.len() > 1);
            report(
                "tasks granted after their completion",
                !completed.is_empty() && granted.iter().max() > completed.first(),
            );
            report("missing acknowledged tasks", stored.is_none());
            let Some(stored) = stored else { continue };
            let is_intact = stored.command == command_of(number, commands) && stored.payload == payload_of(number);
            report("tasks with a wrong queue or payload", !is_intact);
            let has_result = |attempt: &u32| stored.result == result_of(number, *attempt);
            match stored.status.as_str() {
                "COMPLETED" if completed.is_empty() => {
                    report("results that no worker sent", !reported.iter().any(has_result))
                }
                "COMPLETED" => report("lost acknowledged results", !completed.iter().any(has_result)),
                _ => report("tasks not completed", true),
            }
        }
        found.retain(|_, all| !all.is_empty());
        found
            .iter()
            .map(|(kind, all)| format!("{} {kind}: {}", all.len(), all[..all.len().min(SHOWN_MAX)].join("; ")))
            .collect()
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

#[cfg(test)]
mod tests {
    use super::*;

    const COMMANDS: u64 = 4;

    /// A history without violations. Task 7 is number 1: granted twice and completed by attempt 2. Task 8 is number 2:
    /// neither its creation nor its completion was acknowledged.
    fn sound() -> (Ledger, BTreeMap<Id, Option<StoredTask>>) {
        let mut ledger = Ledger { maybe_created: [2, 3].into(), ..Ledger::default() };
        (0..2).for_each(|_| ledger.on_numbered(7, 1));
        [grant(7, 1, 1), grant(7, 2, 1), grant(8, 1, 2)].into_iter().for_each(|grant| ledger.on_grant(grant));
        ledger.task(7, 1).completed.push(2);
        ledger.task(8, 2).reported.push(1);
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
        let found = ledger.violations(&shown, COMMANDS);
        let kinds: Vec<&str> = found.iter().filter_map(|line| line.split(": ").next()).collect();
        assert_eq!(kinds, expected, "{found:?}");
    }

    #[test]
    fn a_history_without_fault_is_accepted() {
        check(|_, _| {}, &[]);
        assert_eq!(sound().0.unacknowledged(), 1);
    }

    #[test]
    fn every_planted_fault_is_found() {
        check(|ledger, _| ledger.wrong.push("400".into()), &["1 responses that break the protocol"]);
        check(|ledger, _| ledger.on_grant(grant(7, 1, 1)), &["1 attempts granted twice"]);
        check(|ledger, _| ledger.on_grant(grant(7, 3, 1)), &["1 tasks granted after their completion"]);
        check(|ledger, _| ledger.task(7, 1).completed.push(3), &["1 tasks completed twice"]);
        check(
            |ledger, shown| {
                ledger.on_numbered(9, 1);
                shown.insert(9, shown[&7].clone());
            },
            &["1 results that no worker sent", "1 tasks stored twice"],
        );
        check(|ledger, _| ledger.on_numbered(7, 3), &["1 ids assigned twice"]);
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
}
