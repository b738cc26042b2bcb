//! Free disk space, and a reserve file that is released when the disk is full.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statvfs};

use crate::StorageError;

/// Space of the disk that holds a directory, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Space {
    /// Space available to unprivileged users. 0 if no further file can be created.
    pub free: u64,
    /// Size of the disk.
    pub total: u64,
}

/// Returns the space of the disk that holds `directory`.
///
/// # Errors
/// The operating system does not report it.
pub fn space(directory: &Path) -> Result<Space, StorageError> {
    let failed = |cause: rustix::io::Errno| {
        StorageError::failed("read the free space of", &directory.display().to_string(), cause.into())
    };
    let stats = statvfs(directory).map_err(failed)?;
    // File systems that make inodes on demand report none.
    let lacks_inodes = stats.f_files > 0 && stats.f_favail == 0;
    Ok(Space {
        free: if lacks_inodes { 0 } else { stats.f_bavail.saturating_mul(stats.f_frsize) },
        total: stats.f_blocks.saturating_mul(stats.f_frsize),
    })
}

const RESERVE: &str = "reserve";

/// The space that a start needs for a segment of the log and for SQLite's files, in bytes.
const START_BYTES: u64 = 256 << 10;

/// Returns the size of the log, the checkpoints and the other files of a data directory, in bytes. Holes, the reserve
/// and copies of old data do not count. A node that joins a cluster creates its folders later; a missing folder has
/// size 0.
///
/// # Errors
/// The directory cannot be read.
pub fn used(directory: &Path) -> Result<u64, StorageError> {
    let size = |folder: &Path| -> io::Result<u64> {
        let mut size = 0;
        let entries = match std::fs::read_dir(folder) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            // The node may have removed the file meanwhile.
            let found = entry.metadata().ok().filter(|found| found.is_file() && entry.file_name() != RESERVE);
            size += found.map_or(0, |found| found.len().min(found.blocks() * 512));
        }
        Ok(size)
    };
    let sizes = size(directory).and_then(|files| Ok(files + size(&directory.join("wal"))?));
    sizes.map_err(|cause| StorageError::failed("read the size of", &directory.display().to_string(), cause))
}

/// Returns the size of SQLite's logs in a data directory, in bytes. Unreadable ones do not count.
pub fn sqlite_log_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let logs = entries.filter(|entry| entry.file_name().as_encoded_bytes().ends_with(b"-wal"));
    logs.filter_map(|entry| entry.metadata().ok()).map(|found| found.len()).sum()
}

/// Reserves `bytes` of disk space for [`release`]. An existing reserve grows or shrinks to that size.
///
/// # Errors
/// The disk is full or failed.
pub fn keep(directory: &Path, bytes: u64) -> Result<(), StorageError> {
    let path = directory.join(RESERVE);
    let keep = || -> io::Result<()> {
        let file = OpenOptions::new().create(true).truncate(false).write(true).mode(0o600).open(&path)?;
        let kept = file.metadata()?.len();
        if kept < bytes {
            fallocate(&file, FallocateFlags::empty(), 0, bytes)?;
        } else if kept > bytes {
            file.set_len(bytes)?;
        }
        Ok(())
    };
    keep().map_err(|cause| StorageError::failed("reserve disk space with", &path.display().to_string(), cause))
}

/// Frees the reserve, except the part that the next start needs.
///
/// # Errors
/// The disk failed.
pub fn release(directory: &Path) -> Result<(), StorageError> {
    let is_larger = std::fs::metadata(directory.join(RESERVE)).is_ok_and(|found| found.len() > START_BYTES);
    if is_larger { keep(directory, START_BYTES) } else { Ok(()) }
}

/// Frees the whole reserve, if a start would lack space otherwise.
pub(crate) fn release_for_start(directory: &Path) -> Result<(), StorageError> {
    let path = directory.join(RESERVE);
    if path.exists() && space(directory).is_ok_and(|space| space.free < START_BYTES) {
        std::fs::remove_file(&path)
            .map_err(|cause| StorageError::failed("remove", &path.display().to_string(), cause))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the files of the node and of its log count, the reserve and copies in other folders do not.
    #[test]
    fn the_used_space_is_that_of_the_data() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        for (name, bytes) in [("shard-0.sqlite", 100), ("wal/wal-1.log", 1_000), ("copy/old", 10_000)] {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().expect("it is in a folder")).expect("a folder can be made");
            std::fs::write(path, vec![0; bytes]).expect("it can be written");
        }
        keep(folder.path(), 1 << 20).expect("there is room");
        assert_eq!(used(folder.path()).expect("it is known"), 1_100);
    }

    /// Goal: the reserve grows and shrinks at once, and `release` frees it.
    #[test]
    fn a_reserve_is_kept_and_released() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let space = space(folder.path()).expect("it is known");
        assert!(space.free > 0 && space.free <= space.total, "{space:?}");
        let size = || std::fs::metadata(folder.path().join(RESERVE)).map(|found| found.len()).ok();
        for mib in [1, 1, 4, 2, 1] {
            keep(folder.path(), mib << 20).expect("there is room");
            assert_eq!(size(), Some(mib << 20));
        }
        for _ in 0..2 {
            release(folder.path()).expect("it can shrink");
            assert_eq!(size(), Some(START_BYTES));
        }
    }
}
