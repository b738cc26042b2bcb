//! The file `shard-N.dispute`, in which a member keeps its part in the disputes of a shard. Unlike the checkpoint, it
//! is never copied to another member. It has a CRC-32C (4 bytes, little-endian), and then the record.

use std::path::{Path, PathBuf};

use base::ShardId;
use base::checksum::crc32c;

use crate::StorageError;
use crate::identity::replace_file;

pub(crate) fn file(directory: &Path, shard: ShardId) -> PathBuf {
    directory.join(name(shard))
}

fn name(shard: ShardId) -> String {
    format!("shard-{shard}.dispute")
}

/// Returns the record of a shard, if it has one.
///
/// # Errors
/// The disk failed, or the file is damaged.
pub fn read(directory: &Path, shard: ShardId) -> Result<Option<Vec<u8>>, StorageError> {
    let path = file(directory, shard);
    let bytes = match std::fs::read(&path) {
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|cause| StorageError::failed("read", &path.display().to_string(), cause))?,
    };
    match bytes.split_first_chunk() {
        Some((sum, record)) if u32::from_le_bytes(*sum) == crc32c(0, record) => Ok(Some(record.to_vec())),
        _ => Err(StorageError::damaged(&path.display().to_string(), None, "wrong checksum")),
    }
}

/// Replaces the record of a shard durably.
///
/// # Errors
/// The disk failed or is full.
pub fn write(directory: &Path, shard: ShardId, record: &[u8]) -> Result<(), StorageError> {
    replace_file(directory, &name(shard), &[&crc32c(0, record).to_le_bytes(), record].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_reads_back_and_its_damage_is_noticed() {
        let (folder, shard) = (tempfile::tempdir().expect("a folder can be made"), ShardId(3));
        let directory = folder.path();
        assert_eq!(read(directory, shard).expect("there is none"), None);
        write(directory, shard, b"record").expect("it can be written");
        assert_eq!(read(directory, shard).expect("it is intact").as_deref(), Some(&b"record"[..]));
        std::fs::write(file(directory, shard), b"1234record").expect("it can be written");
        assert!(matches!(read(directory, shard), Err(StorageError::Damaged { .. })));
    }
}
