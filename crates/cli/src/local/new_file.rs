//! Writes generated files. An existing file is never overwritten.

use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

use crate::output;

/// Checks that none of `files` exists, and creates `directory` for its owner alone if it is missing.
pub(super) fn prepare(directory: &Path, files: impl IntoIterator<Item = PathBuf>) -> Result<()> {
    if let Some(taken) = files.into_iter().find(|path| path.symlink_metadata().is_ok()) {
        bail!("{} exists already; no file was created or overwritten", taken.display());
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(directory);
    created.with_context(|| format!("cannot create {}", directory.display()))
}

/// Creates and syncs a file.
pub(super) fn write(path: &Path, text: &str, mode: u32) -> Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()).and_then(|()| file.sync_all()));
    written.with_context(|| format!("cannot create {}", path.display()))
}

/// Prints the description of the created files, or the error, and returns the exit status.
pub(super) fn report(created: Result<String>) -> ExitCode {
    match created {
        Ok(text) => {
            output::data(&text);
            ExitCode::SUCCESS
        }
        Err(error) => {
            output::note(&format!("error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}
