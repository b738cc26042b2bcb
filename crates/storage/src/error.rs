//! Errors of the storage crate. Each variant calls for a different reaction of the caller.

use std::{fmt, io};

use base::rows::Unreadable;
use base::{Index, Term};

/// An error of a data directory, a backup or a snapshot. Its text is one line that names the file and what the operator
/// does next.
#[derive(Debug)]
pub enum StorageError {
    /// The operating system refused a read, write or sync. The node stops, unless the disk [is full](Self::is_full).
    Failed {
        /// The action that failed: a verb that the file's name follows.
        doing: &'static str,
        /// The file or directory.
        file: String,
        /// The operating system's error.
        cause: io::Error,
    },
    /// Another program has kept a checkpoint file locked for [`crate::checkpoint::BUSY_MAX`]. Nothing was changed; the
    /// caller can try again.
    Busy {
        /// The file.
        file: String,
    },
    /// A file does not hold what this program wrote to it. The node must stop using this data.
    Damaged {
        /// The file.
        file: String,
        /// Offset of the damage in bytes, if it is known.
        offset: Option<u64>,
        /// What is wrong at that offset.
        what: String,
    },
    /// Another process has locked the data directory.
    Locked {
        /// The lock file.
        file: String,
        /// The holder, as the lock file names it.
        holder: String,
    },
    /// The directory or file was not made by this node, this cluster or this build.
    Foreign {
        /// The directory or file.
        directory: String,
        /// The difference, with both values where there are two.
        what: String,
    },
    /// A backup file cannot be used. Nothing was restored from it.
    BadBackup {
        /// The file.
        file: String,
        /// What is wrong with the file.
        what: String,
    },
    /// A snapshot from another node cannot be used. The checkpoint is unchanged, and the sender can send the snapshot
    /// again.
    BadSnapshot {
        /// Index of the last entry that the snapshot covers, as announced.
        index: Index,
        /// The term of that entry.
        term: Term,
        /// What is wrong with the snapshot.
        what: String,
    },
}

impl StorageError {
    /// Returns whether a write has found no free space. It can be repeated, which a failed sync cannot.
    pub fn is_full(&self) -> bool {
        use io::ErrorKind::{QuotaExceeded, StorageFull};
        matches!(self, StorageError::Failed { doing, cause, .. }
            if matches!(cause.kind(), StorageFull | QuotaExceeded) && matches!(*doing, "create" | "open" | "write"))
    }

    /// Returns the same error, for a write that cannot be repeated even if the disk was only full.
    pub(crate) fn final_failure(self) -> StorageError {
        let is_full = self.is_full();
        match self {
            StorageError::Failed { doing, file, cause } if is_full => {
                StorageError::Failed { doing, file, cause: io::Error::other(cause) }
            }
            other => other,
        }
    }

    pub(crate) fn failed(doing: &'static str, file: &str, cause: io::Error) -> StorageError {
        StorageError::Failed { doing, file: file.into(), cause }
    }

    pub(crate) fn damaged(file: &str, offset: impl Into<Option<u64>>, what: impl Into<String>) -> StorageError {
        StorageError::Damaged { file: file.into(), offset: offset.into(), what: what.into() }
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StorageError::Failed { doing, file, cause } => {
                write!(f, "cannot {doing} {file}: {cause}")?;
                if cause.kind() == io::ErrorKind::PermissionDenied {
                    // The operator of a container often does not know its user id, and a volume often belongs to
                    // another user.
                    let user = rustix::process::geteuid().as_raw();
                    write!(f, "; this process runs as user id {user}, which needs read and write access")?;
                }
                Ok(())
            }
            StorageError::Busy { file } => {
                write!(f, "{file} is locked by another program; end its transaction or close it")
            }
            StorageError::Damaged { file, offset, what } => {
                write!(f, "{file} is damaged")?;
                if let Some(offset) = offset {
                    write!(f, " at offset {offset}")?;
                }
                write!(
                    f,
                    ": {what}; keep this data directory. If the other nodes work, move it aside and start with an \
                     empty one; otherwise run `codeq recover plan`, or restore a backup"
                )
            }
            StorageError::Locked { file, holder } => {
                write!(
                    f,
                    "another process uses this data directory ({file} is held by {holder}); stop it, or choose another \
                     directory"
                )
            }
            StorageError::BadSnapshot { index, term, what } => {
                write!(f, "cannot use the snapshot of index {index}, term {term}: {what}; the checkpoint is unchanged")
            }
            StorageError::BadBackup { file, what } => write!(f, "cannot use backup {file}: {what}"),
            StorageError::Foreign { directory, what } => write!(f, "cannot use {directory}: {what}"),
        }
    }
}

impl std::error::Error for StorageError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            StorageError::Failed { cause, .. } => Some(cause),
            _ => None,
        }
    }
}

/// Converts an error for a state machine. It omits the advice on damage, which the machine's caller adds.
pub(crate) fn unreadable(error: &StorageError) -> Unreadable {
    match error {
        StorageError::Damaged { file, what, .. } => Unreadable(format!("{file}: {what}")),
        other => Unreadable(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a refused access names the user id that needs access. Other errors do not.
    #[test]
    fn a_refused_access_names_the_user() {
        let text = |kind: io::ErrorKind| StorageError::failed("open", "/data/lock", kind.into()).to_string();
        let user = format!("user id {}", rustix::process::geteuid().as_raw());
        assert!(text(io::ErrorKind::PermissionDenied).contains(&user));
        assert!(!text(io::ErrorKind::NotFound).contains("user id"));
    }
}
