//! The defaults that depend on the size of the disk.

use cluster::{Data, DiskDefaults};

use crate::values::Values;

/// Reduces the defaults of the sizes of the log to what suits the disk.
pub(crate) fn fit_defaults(values: &mut Values) {
    let disk = defaults(values);
    values.limit_default_size("storage.segmentBytes", disk.segment_bytes);
    values.limit_default_size("storage.checkpointLogBytes", disk.checkpoint_log_bytes);
    values.limit_default_size("storage.trailingLogBytes", disk.trailing_log_bytes);
}

pub(crate) fn defaults(values: &Values) -> DiskDefaults {
    DiskDefaults::of(&data(values), shards(values))
}

pub(crate) fn data(values: &Values) -> Data {
    match values.text("storage.provider") {
        "memory" => Data::Memory,
        _ => Data::Directory(values.text("dataDir").into()),
    }
}

pub(crate) fn shards(values: &Values) -> u16 {
    u16::try_from(values.number("shards")).expect("the table bounds it")
}
