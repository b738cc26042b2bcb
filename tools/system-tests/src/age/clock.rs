//! The shifted clock that the test and all nodes share. Times are in seconds.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::Result;
use harness::Folder;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::cluster::ailments::compile;

pub(super) const HOUR: u64 = 3_600;
pub(super) const DAY: u64 = 24 * HOUR;
pub(super) const YEAR: u64 = 365 * DAY;

/// By how much the times of test and server can differ: both round, and nodes agree within a second.
pub(super) const MARGIN: u64 = 3;

/// A reading of the clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// Since 1970.
    pub(super) wall: u64,
    /// Without sleep and outages. Leases, keys and values advance by at most this time.
    pub(super) awake: u64,
    /// Also without the restarts. They advance by at least this time.
    pub(super) running: u64,
}

pub(super) struct Clock {
    library: PathBuf,
    path: PathBuf,
    file: File,
    /// The shift of all clocks, and the additional one of those that continue during sleep.
    shifts: [u64; 2],
    /// The real time that restarts have taken.
    pub(super) restarts: u64,
}

impl Clock {
    pub(super) fn new(folder: &Folder) -> Result<Clock> {
        let (library, path) = (compile(folder, "clock", include_str!("clock.c"))?, folder.within("shifts"));
        let file = File::create(&path)?;
        file.set_len(16)?;
        Ok(Clock { library, path, file, shifts: [0; 2], restarts: 0 })
    }

    /// Returns a command for a program on this clock.
    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env("LD_PRELOAD", &self.library).env("SHIFTS_FILE", &self.path);
        command
    }

    pub(super) fn now(&self) -> Moment {
        let awake = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() + self.shifts[0];
        Moment { wall: awake + self.shifts[1], awake, running: awake - self.restarts }
    }

    /// Returns the time that has been skipped.
    pub(super) fn age(&self) -> u64 {
        self.shifts.iter().sum()
    }

    /// Skips a time in which the nodes run.
    pub(super) fn run(&mut self, seconds: u64) -> Result<()> {
        self.shift(0, seconds)
    }

    /// Skips a time in which the machines sleep or the nodes are stopped.
    pub(super) fn stand(&mut self, seconds: u64) -> Result<()> {
        self.shift(1, seconds)
    }

    fn shift(&mut self, which: usize, seconds: u64) -> Result<()> {
        self.shifts[which] += seconds;
        Ok(self.file.write_all_at(&self.shifts[which].to_ne_bytes(), 8 * which as u64)?)
    }
}

pub(super) fn formatted(wall: u64) -> Result<String> {
    Ok(OffsetDateTime::from_unix_timestamp(wall as i64)?.format(&Rfc3339)?)
}

pub(super) fn parsed(time: &serde_json::Value) -> Option<u64> {
    Some(OffsetDateTime::parse(time.as_str()?, &Rfc3339).ok()?.unix_timestamp() as u64)
}
