//! The folders of the workspace, and folders for the data of a test.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// The root folder of the workspace.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate is in tools/").to_owned()
}

/// The build folder.
pub fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// A folder in the build folder. Dropping it deletes the folder. The system's temporary folder may be in memory, which
/// would make fsync meaningless.
#[derive(Debug)]
pub struct Folder(pub PathBuf);

impl Folder {
    /// Creates a folder that only this process uses.
    ///
    /// # Errors
    /// Fails if the folder cannot be created.
    pub fn new(name: &str) -> Result<Folder> {
        Folder::below(&target(), name)
    }

    /// Creates the folder elsewhere than in the build folder.
    ///
    /// # Errors
    /// Fails if the folder cannot be created.
    pub fn below(parent: &Path, name: &str) -> Result<Folder> {
        let path = parent.join(format!("scratch-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Folder(path))
    }

    /// Returns the path of an entry in the folder.
    pub fn within(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Ignore errors: files that remain are in the build folder or the temporary one.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
