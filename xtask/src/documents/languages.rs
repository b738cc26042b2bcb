//! Installs the interpreters and the SDK that the programs in documents need. This happens before they run, because
//! their namespace has no network.

use std::path::PathBuf;
use std::process::Command;

use anyhow::Result;

use crate::documents::blocks::Block;
use crate::programs::{PYTHON, install, target};
use crate::repository::output;

const PHP: (&str, &str) = ("php --version", "php-cli");
const RUBY: (&str, &str) = ("ruby --version", "ruby");

/// The virtual environment that has the Python SDK, and the library that verifies webhooks.
pub(super) fn python() -> PathBuf {
    target().join("documents-python")
}

/// Installs what the files among these blocks need.
///
/// # Errors
/// Fails if a package cannot be installed.
pub(super) fn install_for<'a>(blocks: impl Iterator<Item = &'a Block>) -> Result<()> {
    let files: Vec<&str> = blocks.filter_map(Block::file).collect();
    let has = |ending: &str| files.iter().any(|name| name.ends_with(ending));
    if has(".php") {
        install(&[PHP])?;
    }
    if has(".rb") {
        install(&[RUBY])?;
    }
    if has(".py") {
        install(&[PYTHON])?;
        let pip = python().join("bin/pip");
        if !pip.exists() {
            output(Command::new("python3").args(["-m", "venv"]).arg(python()))?;
        }
        // pip installs a folder again even if its version is the same.
        output(Command::new(pip).args(["install", "--quiet", "--no-compile", "./sdks/python", "standardwebhooks"]))?;
    }
    Ok(())
}
