//! One case: a course on its own servers.

use std::path::Path;

use anyhow::Result;
use clap::ValueEnum;

use crate::full::drains::Drain;
use crate::full::floods::Flood;
use crate::full::mix::Mix;
use crate::full::phases;
use crate::nodes::Nodes;

const MEMORY_BYTES: u64 = 256 << 20;

/// What a case does.
#[derive(Clone, Copy)]
pub(super) enum Course {
    Mix(Mix),
    Flood(Flood),
    Drain(Drain),
}

impl Course {
    /// Returns the courses that need no seed.
    pub(super) fn fixed() -> impl Iterator<Item = Course> {
        let floods = Flood::value_variants().iter().copied().map(Course::Flood);
        floods.chain(Drain::value_variants().iter().copied().map(Course::Drain))
    }

    pub(super) fn name(self) -> String {
        match self {
            Course::Mix(mix) => format!("mix-{}", mix.seed),
            Course::Flood(flood) => flood.name(),
            Course::Drain(drain) => drain.name(),
        }
    }
}

/// A course on a number of nodes with a size of disks.
pub(super) struct Case {
    pub(super) course: Course,
    pub(super) node_count: usize,
    pub(super) disk_mib: u64,
}

impl Case {
    pub(super) fn name(&self) -> String {
        format!("{}-{}x{}MiB", self.course.name(), self.node_count, self.disk_mib)
    }

    /// Runs the case and prints its figures. After a failure, also prints the ends of the logs.
    pub(super) fn run(&self, codeq: &Path) -> Result<()> {
        let name = format!("full-{}", self.name());
        println!("-- {name}");
        let mut nodes = Nodes::new(codeq, &name, self.node_count, MEMORY_BYTES)?.on_disks(self.disk_mib << 20)?;
        nodes.options.extend((self.node_count > 1).then_some("--election-timeout=3s"));
        nodes.start()?;
        let played = match self.course {
            Course::Mix(mix) => phases::play(mix, &mut nodes),
            Course::Flood(flood) => flood.play(&nodes),
            Course::Drain(drain) => drain.play(&nodes),
        };
        nodes.cluster.check_running().and(played).inspect_err(|_| nodes.print_logs())
    }
}
