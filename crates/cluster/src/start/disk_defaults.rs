//! The defaults of the settings that depend on the size of the disk.

use std::path::Path;

use storage::space::space;

use crate::config::{Data, Room};

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// The assumed size of a disk whose size is unknown, and of storage in memory. It gives plain shares as limits of free
/// space, and the largest log.
const UNKNOWN_BYTES: u64 = 64 * GIB;

/// Defaults for the fields of [`crate::NodeConfig`] with the same names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskDefaults {
    /// 10 % of the disk, at most 10 GiB. A small disk keeps 128 MiB, but at most 15 %.
    pub disk_low: Room,
    /// 3 % of the disk, at most 3 GiB. A small disk keeps 32 MiB, but at most 5 %.
    pub disk_critical: Room,
    /// 1/64 of the disk, from 1 to 64 MiB. The log keeps up to two spare segments.
    pub segment_bytes: u64,
    /// 1/64 of the disk, from 1 to 64 MiB. A checkpoint needs about twice as much free space.
    pub checkpoint_log_bytes: u64,
    /// 1/16 of the disk for all shards together, at most 256 MiB for each.
    pub trailing_log_bytes: u64,
    /// The disk space that one checkpoint of a shard may need: half of `disk_low` for all shards together, at least
    /// 2 MiB for each. It is no setting.
    pub save_bytes: u64,
}

impl DiskDefaults {
    /// Returns the defaults for a node with `shards` shards. The data directory need not exist yet.
    pub fn of(data: &Data, shards: u16) -> DiskDefaults {
        let total = match data {
            Data::Directory(path) => size_of_disk(path),
            Data::Memory => None,
        };
        DiskDefaults::of_size(total.unwrap_or(UNKNOWN_BYTES), shards)
    }

    fn of_size(total: u64, shards: u16) -> DiskDefaults {
        let part = (total / 64 / MIB).clamp(1, 64) * MIB;
        let disk_low = share(10, total, Room::Percent(15).of(total).min(128 * MIB), 10 * GIB);
        DiskDefaults {
            disk_low,
            save_bytes: (disk_low.of(total) / 2 / u64::from(shards.max(1))).max(2 * MIB),
            disk_critical: share(3, total, Room::Percent(5).of(total).min(32 * MIB), 3 * GIB),
            segment_bytes: part,
            checkpoint_log_bytes: part,
            trailing_log_bytes: (total / 16 / u64::from(shards.max(1))).min(256 * MIB),
        }
    }
}

/// Returns the size of the disk that holds `path` or its nearest existing parent.
fn size_of_disk(path: &Path) -> Option<u64> {
    let path = std::path::absolute(path).ok()?;
    let found = path.ancestors().find_map(|folder| space(folder).ok())?;
    (found.total > 0).then_some(found.total)
}

/// Returns `percent` of the disk, or the bound that this share passes.
fn share(percent: u8, total: u64, floor: u64, cap: u64) -> Room {
    let bytes = Room::Percent(percent).of(total);
    if (floor..=cap).contains(&bytes) { Room::Percent(percent) } else { Room::Bytes(bytes.clamp(floor, cap)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the limits of free space are shares with a floor and a cap, and the log fits on a small disk.
    #[test]
    fn the_defaults_suit_small_and_large_disks() {
        let mib = |total: u64, shards: u16| {
            let found = DiskDefaults::of_size(total, shards);
            assert_eq!(found.segment_bytes, found.checkpoint_log_bytes);
            let (low, critical) = (found.disk_low.of(total), found.disk_critical.of(total));
            [low, critical, found.segment_bytes, found.trailing_log_bytes].map(|bytes| bytes / MIB)
        };
        assert_eq!(mib(32 * MIB, 1), [4, 1, 1, 2]);
        assert_eq!(mib(256 * MIB, 1), [38, 12, 4, 16]);
        assert_eq!(mib(GIB, 4), [128, 32, 16, 16]);
        assert_eq!(mib(20 * GIB, 1), [2_048, 614, 64, 256]);
        assert_eq!(mib(4_096 * GIB, 64), [10_240, 3_072, 64, 256]);
    }

    #[test]
    fn a_missing_directory_is_on_the_disk_of_its_parent() {
        let parent = std::env::temp_dir();
        assert!(size_of_disk(&parent).is_some());
        assert_eq!(size_of_disk(&parent.join("does/not/exist")), size_of_disk(&parent));
    }
}
