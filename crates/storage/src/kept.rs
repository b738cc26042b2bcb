//! The files of scheduled backups in a directory, which several clusters may share.
//!
//! A file is named `codeq-backup-<time>-<cluster>.tar`, with the time in milliseconds since the Unix epoch. Files
//! from before 0.4 lack the cluster.

use std::io;
use std::path::{Path, PathBuf};

use crate::StorageError;

const PREFIX: &str = "codeq-backup-";

/// The file of a scheduled backup.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeptFile {
    /// When the backup was made, in milliseconds since the Unix epoch.
    pub made_at: u64,
    /// The id of its cluster, if the name has one.
    pub cluster: Option<String>,
    /// False if the file is being written, or if its writer has crashed.
    pub is_complete: bool,
    /// Path of the file.
    pub path: PathBuf,
}

impl KeptFile {
    fn parse(path: PathBuf) -> Option<KeptFile> {
        let name = path.file_name()?.to_str()?.strip_prefix(PREFIX)?;
        let (stem, is_complete) = match name.strip_suffix(".tar") {
            Some(stem) => (stem, true),
            None => (name.strip_suffix(".tar.partial")?, false),
        };
        let (time, cluster) = stem.split_once('-').map_or((stem, None), |(time, cluster)| (time, Some(cluster)));
        Some(KeptFile { made_at: time.parse().ok()?, cluster: cluster.map(str::to_owned), is_complete, path })
    }
}

/// Returns the file name of a scheduled backup of the cluster with the id `cluster`.
pub fn name(made_at: u64, cluster: &str) -> String {
    format!("{PREFIX}{made_at}-{cluster}.tar")
}

/// Returns the scheduled backups of all clusters in a directory, oldest first.
///
/// # Errors
/// The directory cannot be listed.
pub fn list(directory: &Path) -> Result<Vec<KeptFile>, StorageError> {
    let paths =
        || -> io::Result<Vec<PathBuf>> { std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect() };
    let paths = paths().map_err(|cause| StorageError::failed("list", &directory.display().to_string(), cause))?;
    let mut files: Vec<KeptFile> = paths.into_iter().filter_map(KeptFile::parse).collect();
    files.sort();
    Ok(files)
}

/// Removes all of `files` except the last `keep` complete ones.
///
/// # Errors
/// A file cannot be removed.
pub fn trim(files: Vec<KeptFile>, keep: usize) -> Result<(), StorageError> {
    let (mut complete, incomplete): (Vec<_>, Vec<_>) = files.into_iter().partition(|file| file.is_complete);
    complete.truncate(complete.len().saturating_sub(keep));
    complete.iter().chain(&incomplete).try_for_each(|file| crate::aside::discard(&file.path))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: `trim` keeps the newest backups, by the time in their names, and leaves other files alone.
    #[test]
    fn the_oldest_backups_go() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let partial = format!("{}.partial", name(7, "ab"));
        let names = [&name(1_000, "ab"), "codeq-backup-900.tar", &name(20, "ab"), &partial, "codeq-backup-x.tar"];
        names.iter().for_each(|name| std::fs::write(folder.path().join(name), b"x").expect("it can be written"));
        trim(list(folder.path()).expect("it can be listed"), 2).expect("they can be removed");
        let left = list(folder.path()).expect("it can be listed");
        let left: Vec<_> = left.iter().map(|file| (file.made_at, file.cluster.as_deref())).collect();
        assert_eq!(left, [(900, None), (1_000, Some("ab"))]);
        assert_eq!(std::fs::read_dir(folder.path()).expect("it can be listed").count(), 3);
    }
}
