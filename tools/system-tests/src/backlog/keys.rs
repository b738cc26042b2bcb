//! The keys that the tasks of a backlog can have, and what each kind promises.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use anyhow::{Result, ensure};
use clap::ValueEnum;

use crate::backlog::requests;
use crate::connections::Connection;
use crate::ledger::order::{Place, READY};

/// The number of different ordering keys.
const ORDERING_KEYS: u64 = 10_000;

/// The kind of key that each task has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Keys {
    /// No key.
    None,
    /// The same fairness key.
    Fairness,
    /// One of 10,000 ordering keys.
    Ordering,
    /// A random idempotency key of its own.
    Idempotency,
}

impl Keys {
    /// Returns the number of the ordering key of a task, which is also in its payload.
    pub(super) fn ordering_key(number: u64) -> u64 {
        number % ORDERING_KEYS
    }

    /// Returns the key of a task as a JSON member with a leading comma, or nothing.
    pub(super) fn member(self, number: u64) -> String {
        let random = |half: u8| BuildHasherDefault::<DefaultHasher>::default().hash_one((number, half));
        match self {
            Keys::None => String::new(),
            Keys::Fairness => r#","fairnessKey":"flood""#.to_owned(),
            Keys::Ordering => format!(r#","orderingKey":"account-{}""#, Keys::ordering_key(number)),
            Keys::Idempotency => format!(r#","idempotencyKey":"{:016x}{:016x}""#, random(0), random(1)),
        }
    }
}

/// The task of each ordering key that was delivered last.
pub(super) struct Turns(Vec<Option<Place>>);

impl Turns {
    pub(super) fn new() -> Turns {
        Turns(vec![None; ORDERING_KEYS as usize])
    }

    /// Checks a delivery. It must be recorded before its result is sent, which passes the turn on.
    pub(super) fn on_delivery(&mut self, key: usize, place: Place) -> Result<()> {
        if let Some(last) = self.0[key].replace(place) {
            ensure!(last.0 < place.0, "{place} of ordering key {key} was delivered after {last}");
        }
        Ok(())
    }
}

/// Sends tasks with idempotency keys again. Each must be answered with the place of its first creation.
pub(super) fn repeat(connection: &mut Connection<'_>, firsts: &[(String, Place)]) -> Result<()> {
    for part in firsts.chunks(100) {
        let tasks: Vec<&str> = part.iter().map(|(task, _)| task.as_str()).collect();
        let answered = requests::create(connection, &tasks.join(","), READY, part.len() as u64)?;
        ensure!(answered.refusal.is_none(), "a repeated idempotency key was refused: {:?}", answered.refusal);
        for ((task, first), place) in part.iter().zip(answered.places.iter().map(Place)) {
            ensure!(place == *first, "{task} has created {first}, and its repeat {place}");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tasks_of_one_key_have_an_order() {
        let mut turns = Turns::new();
        let verdicts = [(1, 5), (2, 3), (1, 6), (1, 6), (2, 2)].map(|(key, id)| turns.on_delivery(key, Place(id)));
        assert_eq!(verdicts.map(|verdict| verdict.is_ok()), [true, true, true, false, false]);
    }
}
