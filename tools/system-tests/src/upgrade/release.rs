//! The last release, from which clusters upgrade node by node, and its program.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use harness::{printed, root, target};

/// A released version.
#[derive(Clone, Copy, Debug)]
pub struct Release {
    /// Such as `0.6.0`.
    pub version: &'static str,
    /// The short id of its commit.
    pub commit: &'static str,
    /// The format of its data directories and snapshots.
    format: u32,
}

/// The last release.
pub const RELEASE: Release = Release { version: "0.6.0", commit: "0ccf4c99", format: 5 };

/// The data format that the program under test writes.
const FORMAT: u32 = 6;

impl Release {
    /// Whether the release reads the data directories and snapshots of the program under test.
    pub(super) fn reads_new_data(&self) -> bool {
        self.format >= FORMAT
    }

    /// Returns the path of the release's program in the build folder.
    pub fn program(&self) -> PathBuf {
        target().join("upgrade").join(self.commit).join("codeq")
    }

    /// Writes the sources of the release into `folder`.
    ///
    /// # Errors
    /// Fails if the repository lacks the commit.
    pub fn extract(&self, folder: &Path) -> Result<()> {
        let Release { version, commit, .. } = self;
        printed(Command::new("git").current_dir(root()).args(["cat-file", "-e", &format!("{commit}^{{commit}}")]))
            .with_context(|| {
                format!("this clone lacks commit {commit} of version {version}; run `git fetch --unshallow`")
            })?;
        std::fs::create_dir_all(folder)?;
        let archive = folder.join("source.tar");
        printed(Command::new("git").current_dir(root()).args(["archive", commit, "--output"]).arg(&archive))?;
        printed(Command::new("tar").arg("--extract").arg("--file").arg(&archive).arg("--directory").arg(folder))
            .map(drop)
    }
}
