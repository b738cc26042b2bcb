//! The released versions, and their programs.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::programs::{Folder, target};
use crate::repository::{cargo, output};

/// A released version.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    pub(crate) version: &'static str,
    pub(crate) commit: &'static str,
    /// Whether it has task options, policies, schedules, webhooks, artifacts and batches.
    pub(super) has_task_features: bool,
}

/// All releases, oldest first.
pub(crate) const RELEASES: [Release; 2] = [
    Release { version: "0.1.0", commit: "23faf58", has_task_features: false },
    Release { version: "0.3.0", commit: "9a88e11", has_task_features: true },
];

impl Release {
    /// Returns the program `COMMIT/codeq` in the folder `ready`. Without that folder, builds it once from git.
    ///
    /// # Errors
    /// Fails if `ready` lacks the program, the repository lacks the commit, or the commit does not build.
    pub(super) fn program(&self, ready: Option<&Path>) -> Result<PathBuf> {
        let program = ready.map_or_else(|| target().join("upgrade"), Path::to_owned).join(self.commit).join("codeq");
        if ready.is_none() && !program.exists() {
            self.build(&program)?;
        }
        program.canonicalize().with_context(|| format!("cannot find {}", program.display()))
    }

    /// Writes the sources of the release into `folder`.
    ///
    /// # Errors
    /// Fails if the repository lacks the commit.
    pub(crate) fn extract(&self, folder: &Path) -> Result<()> {
        let Release { version, commit, .. } = self;
        output(Command::new("git").args(["cat-file", "-e", &format!("{commit}^{{commit}}")])).with_context(|| {
            format!("this clone lacks commit {commit} of version {version}; run `git fetch --unshallow`")
        })?;
        std::fs::create_dir_all(folder)?;
        let archive = folder.join("source.tar");
        output(Command::new("git").args(["archive", commit, "--output"]).arg(&archive))?;
        output(Command::new("tar").arg("--extract").arg("--file").arg(&archive).arg("--directory").arg(folder))
            .map(drop)
    }

    fn build(&self, program: &Path) -> Result<()> {
        let Release { version, commit, .. } = self;
        println!("building version {version} from commit {commit}");
        let source = Folder::new(&format!("release-{commit}"))?;
        self.extract(&source.0).context("cannot get the released sources; --released names built programs instead")?;
        let mut build = cargo();
        build.args(["build", "--locked", "--bin", "codeq"]).current_dir(&source.0);
        let status = build.env("CARGO_TARGET_DIR", source.within("target")).status().context("cannot run cargo")?;
        ensure!(status.success(), "version {version} does not build");
        std::fs::create_dir_all(program.parent().context("the program is in a folder")?)?;
        // A rename, so that an interrupted run leaves no partial program.
        std::fs::rename(source.within("target/debug/codeq"), program).context("cannot keep the program")
    }
}
