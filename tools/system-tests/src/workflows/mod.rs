//! A property test of workflows, over HTTP. Each seed runs a random workflow on a server of its own, disturbs it, and
//! compares it with a sequential evaluation. The expectations come from `docs/use/`, and share no code with the server.
//!
//! Reading order: `plan` (the workflow), `history` (what the test has done to it), `oracle` (what must result),
//! `property`, `api`, `view` (what the server shows), `invariants`, `trial` (one seed), `worker`, `operator`.

mod api;
mod history;
mod invariants;
mod operator;
mod oracle;
mod plan;
mod property;
mod trial;
mod view;
mod worker;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Result, ensure};

use crate::workflows::property::Property;
use crate::workflows::trial::Trial;

/// The number of random actions in each round. After a round, the workers finish all tasks.
const ROUNDS: [usize; 3] = [45, 20, 15];

/// Runs each seed against `codeq`, and prints the actions of those that fail.
///
/// # Errors
/// Fails if a server does not start, and after the last seed if any has violated a property.
pub fn test(codeq: &Path, seeds: impl Iterator<Item = u64>) -> Result<()> {
    let mut passed: BTreeMap<String, u64> = BTreeMap::new();
    let mut failed: BTreeMap<Property, Vec<u64>> = BTreeMap::new();
    for seed in seeds {
        let mut trial = Trial::start(codeq, seed)?;
        match play(&mut trial) {
            Ok(()) => *passed.entry(trial.view.batch(&trial.root)?.state().to_owned()).or_default() += 1,
            Err(error) => {
                let property = error.downcast_ref::<Property>().copied().unwrap_or(Property::Responses);
                println!("seed {seed}: {:?}\n{}", trial.plan.features, trial.api.transcript());
                println!("seed {seed} violates {property:?}: {error:#}");
                println!("replay: cargo xtask workflows --seed {seed} --seeds 1 --program {}\n", codeq.display());
                failed.entry(property).or_default().push(seed);
            }
        }
    }
    println!("passed seeds, by the last state of their batch: {passed:?}");
    for (property, seeds) in &failed {
        println!("{property:?} ({property}) is violated by the seeds {seeds:?}");
    }
    ensure!(failed.is_empty(), "{} seeds failed", failed.values().map(Vec::len).sum::<usize>());
    Ok(())
}

fn play(trial: &mut Trial) -> Result<()> {
    trial.create_workflow()?;
    for actions in ROUNDS {
        for _ in 0..actions {
            let act = if trial.rng.one_in(3) { operator::act } else { worker::act };
            act(trial)?;
        }
        finish(trial)?;
    }
    operator::repair(trial)?;
    finish(trial)
}

fn finish(trial: &mut Trial) -> Result<()> {
    worker::drain(trial)?;
    oracle::judge(&trial.plan, &trial.history, &trial.view, &trial.root)?;
    operator::find_waiting(trial)
}
