//! Gives single nodes a wrong clock, a slow disk and other ailments, through a library that is preloaded into their
//! processes. It needs a C compiler, but no root.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};
use harness::{Folder, printed};

use crate::cluster::names::{NAMES, NODES};

/// What is wrong with a node's machine. The default is nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Ailments {
    /// How far the wall clock is ahead.
    pub clock_seconds: i64,
    /// Time that is added to each sync.
    pub sync_ms: i64,
    /// No sync returns.
    pub disk_hangs: bool,
    /// No write to standard error returns.
    pub output_hangs: bool,
    /// Memory that the process holds without using it.
    pub leaked_bytes: i64,
}

/// The library, and the file from which it reads the ailments of each node.
pub(super) struct Preload {
    library: PathBuf,
    files: [PathBuf; NODES],
}

/// Compiles a library for `LD_PRELOAD`, and returns its path.
pub(crate) fn compile(folder: &Folder, name: &str, text: &str) -> Result<PathBuf> {
    let (source, library) = (folder.within(&format!("{name}.c")), folder.within(&format!("{name}.so")));
    std::fs::write(&source, text)?;
    let flags = ["-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-pthread", "-o"];
    printed(Command::new("cc").args(flags).arg(&library).arg(source).arg("-ldl"))?;
    Ok(library)
}

impl Preload {
    pub(super) fn build(folder: &Folder) -> Result<Preload> {
        let library = compile(folder, "ailments", include_str!("ailments.c"))?;
        let preload = Preload { library, files: NAMES.map(|name| folder.within(&format!("{name}.ailments"))) };
        (0..NODES).try_for_each(|place| preload.set(place, Ailments::default()))?;
        Ok(preload)
    }

    pub(super) fn add_to(&self, command: &mut Command, place: usize) {
        command.env("LD_PRELOAD", &self.library).env("AILMENTS_FILE", &self.files[place]);
    }

    pub(super) fn set(&self, place: usize, ailments: Ailments) -> Result<()> {
        let Ailments { clock_seconds, sync_ms, disk_hangs, output_hangs, leaked_bytes } = ailments;
        let fields = [clock_seconds, sync_ms, disk_hangs.into(), output_hangs.into(), leaked_bytes];
        // The process maps the file, so it must never become shorter.
        let file = File::options().create(true).write(true).truncate(false).open(&self.files[place])?;
        file.write_all_at(fields.map(i64::to_ne_bytes).as_flattened(), 0).context("cannot change a node's ailments")
    }
}
