//! Fills servers with little memory and small disks until they refuse tasks, and checks that they restart, drain and
//! accept tasks again. `docs/internals/faults.md` lists the steps.
//!
//! Reading order: `case`, `kinds`, `producers`, `workers`. `floods` and `drains` have other courses, and `writes`
//! is a check of its own.

mod case;
mod drains;
mod floods;
mod kinds;
mod producers;
mod tenant;
mod workers;
mod writes;

use anyhow::{Result, anyhow, ensure};

use crate::cluster::NODES;
use crate::full::case::{Case, Course};
use crate::variables::{self, read};

/// Runs the cases that the [`variables`] select, and prints their figures. Mounting the disks requires root.
///
/// # Errors
/// Fails after the last case if any has failed.
pub fn test() -> Result<()> {
    let program = variables::program()?;
    let only = read::<String>(variables::ONLY)?.unwrap_or_else(|| names().join(","));
    let named = |name| Course::all().find(|course| course.name() == name).ok_or(anyhow!("no case is named {name}"));
    let courses = only.split(',').filter(|name| *name != WRITES).map(named).collect::<Result<Vec<_>>>()?;
    let node_counts = read::<usize>(variables::NODES)?.map_or(vec![1, NODES], |count| vec![count]);
    let disks_mib = read::<u64>(variables::DISK_MIB)?.map_or(vec![256, 1024], |mib| vec![mib]);
    let mut failed = Vec::new();
    let mut record = |name: String, outcome: Result<()>| {
        if let Err(error) = outcome {
            println!("{name} FAILED: {error:#}");
            failed.push(name);
        }
    };
    if only.split(',').any(|name| name == WRITES) {
        record(WRITES.to_owned(), writes::check(&program));
    }
    for &node_count in &node_counts {
        for &disk_mib in &disks_mib {
            for &course in &courses {
                let case = Case { course, node_count, disk_mib };
                record(case.name(), case.run(&program));
            }
        }
    }
    ensure!(failed.is_empty(), "these cases failed: {}", failed.join(", "));
    Ok(())
}

/// The name of the check of how often a payload is written.
pub const WRITES: &str = "writes";

/// The names that select cases: each course, and [`WRITES`].
pub fn names() -> Vec<String> {
    Course::all().map(Course::name).chain([WRITES.to_owned()]).collect()
}
