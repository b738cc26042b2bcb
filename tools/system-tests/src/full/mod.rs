//! Fills servers with little memory and small disks until they refuse tasks, and checks that they restart, drain and
//! accept tasks again. `docs/internals/faults.md` lists the steps.
//!
//! Reading order: `case`, `mix`, `dice`, `phases`, `producers`, `workers`, `quiet`. `floods` and `drains` have other
//! courses, and `writes` is a check of its own.

mod case;
mod dice;
mod drains;
mod floods;
mod mix;
mod phases;
mod producers;
mod quiet;
mod tenant;
mod workers;
mod writes;

use anyhow::{Result, anyhow, ensure};

use crate::cluster::NODES;
use crate::full::case::{Case, Course};
pub use crate::full::dice::SEEDS;
use crate::full::mix::Mix;
use crate::variables::{self, read};

/// The name of the seeded cases.
pub const MIXES: &str = "mixes";

/// The name of the check of how often a payload is written.
pub const WRITES: &str = "writes";

/// The seed of a mix that fills and drains quickly.
pub const QUICK_SEED: u64 = 98;

/// The names that select cases.
pub fn names() -> Vec<String> {
    [MIXES, WRITES].map(String::from).into_iter().chain(Course::fixed().map(Course::name)).collect()
}

/// Runs the cases that the [`variables`] select, and prints their figures. Mounting the disks requires root.
///
/// # Errors
/// Fails after the last case if any has failed.
pub fn test() -> Result<()> {
    let program = variables::program()?;
    let only = read::<String>(variables::ONLY)?.unwrap_or_else(|| names().join(","));
    let mut failed = Vec::new();
    let mut record = |name: String, outcome: Result<()>| {
        if let Err(error) = outcome {
            println!("{name} FAILED: {error:#}");
            failed.push(name);
        }
    };
    for name in only.split(',') {
        if name == WRITES {
            record(WRITES.to_owned(), writes::check(&program));
        } else {
            cases(name)?.iter().for_each(|case| record(case.name(), case.run(&program)));
        }
    }
    ensure!(failed.is_empty(), "these cases failed: {}", failed.join(", "));
    Ok(())
}

/// Returns the cases of a name. Unless the variables set the nodes and the disks, a mix runs on those that it has
/// drawn, and another course on all.
fn cases(name: &str) -> Result<Vec<Case>> {
    let (node_count, disk_mib) = (read::<usize>(variables::NODES)?, read::<u64>(variables::DISK_MIB)?);
    if name == MIXES {
        let (first, count) = (read(variables::SEED)?.unwrap_or(0_u64), read(variables::SEEDS)?.unwrap_or(SEEDS));
        let case = |index| {
            let mut mix = Mix::draw(first.wrapping_add(index));
            (mix.node_count, mix.disk_mib) = (node_count.unwrap_or(mix.node_count), disk_mib.unwrap_or(mix.disk_mib));
            Case { course: Course::Mix(mix), node_count: mix.node_count, disk_mib: mix.disk_mib }
        };
        return Ok((0..count).map(case).collect());
    }
    let course = Course::fixed().find(|course| course.name() == name).ok_or(anyhow!("no case is named {name}"))?;
    let mut cases = Vec::new();
    for node_count in node_count.map_or(vec![1, NODES], |count| vec![count]) {
        let disks_mib = disk_mib.map_or(vec![256, 1024], |mib| vec![mib]);
        cases.extend(disks_mib.into_iter().map(|disk_mib| Case { course, node_count, disk_mib }));
    }
    Ok(cases)
}
