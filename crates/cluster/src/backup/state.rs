//! The backups and restores that are in progress on a node.

use std::path::Path;
use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::backup::staging::Staging;

/// Backups that a node makes at the same time. Each one reads all checkpoints several times.
const BACKUPS_MAX: usize = 1;

/// Restores that one node runs at the same time.
const RESTORES_MAX: usize = 1;

pub(crate) struct BackupState {
    /// Staged parts of a backup that is being restored.
    pub(crate) staging: Staging,
    pub(super) backup_permits: Arc<Semaphore>,
    pub(super) restore_permits: Semaphore,
}

impl BackupState {
    pub(crate) fn new(directory: Option<&Path>) -> BackupState {
        BackupState {
            staging: Staging::new(directory),
            backup_permits: Arc::new(Semaphore::new(BACKUPS_MAX)),
            restore_permits: Semaphore::new(RESTORES_MAX),
        }
    }
}
