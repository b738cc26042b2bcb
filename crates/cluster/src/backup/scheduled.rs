//! Scheduled backups in a directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use replica::forming::ClusterId;
use storage::StorageError;
use storage::kept::{KeptFile, list};

use crate::backup::archive::inspect;

/// A directory with the scheduled backups of one or more clusters.
pub struct BackupDirectory {
    path: PathBuf,
    /// The clusters of files whose names have none, from their manifests.
    clusters: BTreeMap<PathBuf, String>,
}

impl BackupDirectory {
    /// Returns the directory at `path`, which need not exist yet.
    pub fn new(path: &Path) -> BackupDirectory {
        BackupDirectory { path: path.into(), clusters: BTreeMap::new() }
    }

    /// Returns the time of a cluster's latest backup, in milliseconds since the Unix epoch.
    ///
    /// # Errors
    /// The directory cannot be listed.
    pub fn latest(&mut self, cluster: ClusterId) -> Result<Option<u64>, StorageError> {
        Ok(self.files_of(cluster)?.iter().rfind(|file| file.is_complete).map(|file| file.made_at))
    }

    /// Removes all of a cluster's backups except the newest `keep` complete ones.
    ///
    /// # Errors
    /// The directory cannot be listed, or a file cannot be removed.
    pub fn trim(&mut self, cluster: ClusterId, keep: usize) -> Result<(), StorageError> {
        storage::kept::trim(self.files_of(cluster)?, keep)
    }

    /// Returns a cluster's files, oldest first. A file whose name and manifest name no cluster belongs to none.
    fn files_of(&mut self, cluster: ClusterId) -> Result<Vec<KeptFile>, StorageError> {
        let mut files = list(&self.path)?;
        let mut known = std::mem::take(&mut self.clusters);
        for file in files.iter_mut().filter(|file| file.cluster.is_none() && file.is_complete) {
            let read = || inspect(&file.path).ok().map(|manifest| manifest.cluster_id);
            file.cluster = known.remove(&file.path).or_else(read);
            self.clusters.extend(file.cluster.clone().map(|cluster| (file.path.clone(), cluster)));
        }
        let cluster = Some(format!("{:032x}", cluster.0));
        files.retain(|file| file.cluster == cluster);
        Ok(files)
    }
}

/// Returns the scheduled backups of all clusters in a directory with their times in milliseconds since the Unix epoch,
/// oldest first. For a shared directory, use [`BackupDirectory`].
///
/// # Errors
/// The directory cannot be listed.
pub fn kept(directory: &Path) -> Result<Vec<(u64, PathBuf)>, StorageError> {
    let complete = list(directory)?.into_iter().filter(|file| file.is_complete);
    Ok(complete.map(|file| (file.made_at, file.path)).collect())
}

/// Removes all but the newest `keep` scheduled backups, and all incomplete ones, whatever their cluster. For a shared
/// directory, use [`BackupDirectory`].
///
/// # Errors
/// The directory cannot be listed, or a file cannot be removed.
pub fn trim(directory: &Path, keep: usize) -> Result<(), StorageError> {
    storage::kept::trim(list(directory)?, keep)
}
