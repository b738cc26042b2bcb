//! The steps that an attempt has passed.
//!
//! Each `codeq task step` is a process of its own, so they are recorded in a temporary folder: a folder for each name,
//! with a file for its command. The lease token names the outer folder: it differs for each attempt, and other users
//! cannot guess it.

use std::ffi::OsString;
use std::fs::{File, create_dir_all, remove_dir_all};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::output;

const ADVICE: &str = "in a loop, put the number of the round into --name";

/// The steps of one attempt.
pub(super) struct UsedSteps(PathBuf);

impl UsedSteps {
    pub(super) fn of(lease_token: &str) -> UsedSteps {
        UsedSteps(std::env::temp_dir().join(format!("codeq-steps-{}", file_name(lease_token))))
    }

    /// Warns if the attempt has passed this step, which a script may do to read its output again.
    ///
    /// # Errors
    /// A step with this name had another program, whose output would be taken for that of this one.
    pub(super) fn check(&self, name: &str, program: &[OsString]) -> Result<()> {
        self.refuse_other(name, program)?;
        if self.file(name, program).exists() {
            output::note(&format!(
                "warning: this attempt has passed step {name:?}, so it does not run again; {ADVICE}"
            ));
        }
        Ok(())
    }

    /// Records a step that has succeeded. Fails if a concurrent one with this name had another program.
    pub(super) fn add(&self, name: &str, program: &[OsString]) -> Result<()> {
        if let Err(why) = create_dir_all(self.folder(name)).and_then(|()| File::create(self.file(name, program))) {
            let folder = self.0.display();
            output::note(&format!("warning: cannot detect a repeated step: {folder}: {why}; set TMPDIR"));
        }
        self.refuse_other(name, program)
    }

    fn refuse_other(&self, name: &str, program: &[OsString]) -> Result<()> {
        let mut programs = self.folder(name).read_dir().into_iter().flatten().flatten();
        if programs.any(|entry| entry.path() != self.file(name, program)) {
            bail!("this attempt already has a step named {name:?} with another command; {ADVICE}");
        }
        Ok(())
    }

    fn folder(&self, name: &str) -> PathBuf {
        self.0.join(file_name(name))
    }

    fn file(&self, name: &str, program: &[OsString]) -> PathBuf {
        self.folder(name).join(file_name(program))
    }

    /// Deletes the records at the end of the attempt.
    pub(super) fn forget(&self) {
        // Most attempts have no steps, and therefore no folder.
        let _ = remove_dir_all(&self.0);
    }
}

fn file_name(value: impl Hash) -> String {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    format!("{:016x}", hasher.finish())
}
