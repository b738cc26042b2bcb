//! A control group of Linux, in either version.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// A new group. Drop it after its processes and the groups within it.
pub struct ControlGroup {
    folder: PathBuf,
    /// The versions differ in the names of their files.
    pub is_version_1: bool,
}

impl ControlGroup {
    /// Creates a group with this controller.
    ///
    /// # Errors
    /// Fails if this process may create none.
    pub fn new(controller: &str, name: &str) -> Result<ControlGroup> {
        let memberships = std::fs::read_to_string("/proc/self/cgroup")?;
        let own = |wanted: &str| {
            let mut groups = memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(":/"));
            groups.find(|(controllers, _)| controllers.split(',').any(|one| one == wanted)).map(|(_, group)| group)
        };
        let mount = Path::new("/sys/fs/cgroup");
        let name = format!("codeq-test-{}-{name}", std::process::id());
        if let Some(group) = own(controller) {
            return ControlGroup::create(mount.join(controller).join(group).join(name), true);
        }
        // In version 2, a group with processes cannot give its children limits.
        let group = Path::new(own("").context("this process has no control group")?);
        ControlGroup::create(mount.join(group.parent().unwrap_or(group)).join(name), false)
    }

    /// Creates a group within this one.
    ///
    /// # Errors
    /// Fails if it exists.
    pub fn child(&self, name: &str) -> Result<ControlGroup> {
        ControlGroup::create(self.file(name), self.is_version_1)
    }

    fn create(folder: PathBuf, is_version_1: bool) -> Result<ControlGroup> {
        std::fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
        Ok(ControlGroup { folder, is_version_1 })
    }

    /// Returns the path of one of its files.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// Writes one of its files.
    ///
    /// # Errors
    /// Fails if the kernel refuses the value.
    pub fn write(&self, name: &str, value: impl Display) -> Result<()> {
        std::fs::write(self.file(name), value.to_string()).with_context(|| format!("cannot write {name}"))
    }
}

impl Drop for ControlGroup {
    fn drop(&mut self) {
        // An empty group that remains does no harm.
        let _ = std::fs::remove_dir(&self.folder);
    }
}
