//! The exit statuses of `codeq serve`.

use server::{Exit, NodeError, StartError, StorageError};

/// Could not start, or failed while running.
pub(super) const FAILED: u8 = 1;

/// No cluster admitted the node within `cluster.joinTimeout`.
pub(super) const NOT_ADMITTED: u8 = 3;

/// The settings do not fit the data directory.
pub(super) const SETTINGS_REFUSED: u8 = 2;

/// The node was removed from its cluster permanently.
pub(super) const RETIRED: u8 = 7;

/// The data directory is damaged, belongs to another node or has another format.
const DAMAGED: u8 = 8;

/// The disk failed while the server was running.
const STORAGE_FAILED: u8 = 9;

/// The exit status of a server that failed.
pub(super) fn status(exit: &Exit) -> u8 {
    match exit {
        Exit::Bind(..) | Exit::Start(StartError::Listen(..) | StartError::Thread(_)) => FAILED,
        Exit::Start(StartError::Storage(error)) => match error {
            StorageError::Failed { .. } | StorageError::Busy { .. } | StorageError::Locked { .. } => FAILED,
            StorageError::Damaged { .. }
            | StorageError::Foreign { .. }
            | StorageError::BadSnapshot { .. }
            | StorageError::BadBackup { .. } => DAMAGED,
        },
        Exit::Start(StartError::Retired { .. }) => RETIRED,
        Exit::Start(StartError::Differs { .. } | StartError::Accepted { .. } | StartError::Settings(_)) => {
            SETTINGS_REFUSED
        }
        Exit::Node(NodeError::Storage(error)) => match error {
            StorageError::Failed { .. } | StorageError::Busy { .. } => STORAGE_FAILED,
            StorageError::Locked { .. } => FAILED,
            StorageError::Damaged { .. }
            | StorageError::Foreign { .. }
            | StorageError::BadSnapshot { .. }
            | StorageError::BadBackup { .. } => DAMAGED,
        },
        Exit::Node(NodeError::Fault(_) | NodeError::Panicked) => FAILED,
    }
}
