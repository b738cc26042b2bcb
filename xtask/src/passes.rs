//! Remembers which checks have passed with which inputs, in the folder `passed` of the build folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::programs::target;
use crate::repository::{output, root};

/// A check with the digest of its inputs. Only its last pass is remembered.
pub(crate) struct Pass {
    file: PathBuf,
    inputs: String,
}

impl Pass {
    /// Reads the inputs of the check `name`: the files at `paths` that git tracks or would add, and a program.
    ///
    /// # Errors
    /// Fails if a path has no file, because the check would then never run again.
    pub(crate) fn of(name: &str, paths: &[&str], program: Option<&Path>) -> Result<Pass> {
        let mut inputs = Sha256::new();
        for path in paths {
            let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard", path];
            let listed = output(Command::new("git").args(list))?;
            let mut files: Vec<&str> = listed.split('\0').filter(|file| root().join(file).is_file()).collect();
            ensure!(!files.is_empty(), "the input {path} of `{name}` does not exist");
            files.sort_unstable();
            for file in files {
                inputs.update(format!("{file} {}\n", digest(&root().join(file))?));
            }
        }
        inputs.update(program.map(digest).transpose()?.unwrap_or_default());
        let file = target().join("passed").join(HEXLOWER.encode(&Sha256::digest(name)));
        Ok(Pass { file, inputs: HEXLOWER.encode(&inputs.finalize()) })
    }

    /// Whether the check has passed with these inputs.
    pub(crate) fn is_recorded(&self) -> bool {
        std::fs::read_to_string(&self.file).is_ok_and(|recorded| recorded == self.inputs)
    }

    /// Records that the check has passed.
    pub(crate) fn record(&self) -> Result<()> {
        std::fs::create_dir_all(target().join("passed"))?;
        std::fs::write(&self.file, &self.inputs).with_context(|| format!("cannot write {}", self.file.display()))
    }
}

/// Returns the SHA-256 of a file, in hexadecimal.
pub(crate) fn digest(file: &Path) -> Result<String> {
    let bytes = std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(HEXLOWER.encode(&Sha256::digest(bytes)))
}
