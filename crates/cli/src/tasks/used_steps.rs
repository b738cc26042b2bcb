//! The names of the steps that an attempt has passed.
//!
//! Each `codeq task step` is a process of its own, so the names are files in a temporary folder. The lease token names
//! that folder: it differs for each attempt, and other users cannot guess it.

use std::fs::{File, create_dir_all, remove_dir_all};
use std::hash::{DefaultHasher, Hasher};
use std::io::ErrorKind;
use std::path::PathBuf;

use anyhow::{Result, bail};

use crate::output;

/// The steps of one attempt.
pub(super) struct UsedSteps(PathBuf);

impl UsedSteps {
    pub(super) fn of(lease_token: &str) -> UsedSteps {
        UsedSteps(std::env::temp_dir().join(format!("codeq-steps-{}", file_name(lease_token))))
    }

    /// Fails if the attempt has passed a step with this name.
    pub(super) fn check(&self, name: &str) -> Result<()> {
        if self.0.join(file_name(name)).exists() {
            bail!("this attempt already has a step named {name:?}; in a loop, put the number of the round into --name");
        }
        Ok(())
    }

    /// Records a step that has succeeded. Fails if a concurrent one with this name has succeeded too.
    pub(super) fn add(&self, name: &str) -> Result<()> {
        match create_dir_all(&self.0).and_then(|()| File::create_new(self.0.join(file_name(name)))) {
            Ok(_) => {}
            Err(why) if why.kind() == ErrorKind::AlreadyExists => self.check(name)?,
            Err(why) => {
                let folder = self.0.display();
                output::note(&format!("warning: cannot detect a repeated step: {folder}: {why}; set TMPDIR"));
            }
        }
        Ok(())
    }

    /// Deletes the names at the end of the attempt.
    pub(super) fn forget(&self) {
        // Most attempts have no steps, and therefore no folder.
        let _ = remove_dir_all(&self.0);
    }
}

fn file_name(text: &str) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    format!("{:016x}", hasher.finish())
}
