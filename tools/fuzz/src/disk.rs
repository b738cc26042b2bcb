//! Parsers of files: a node's own data, and files from operators.

use std::path::Path;

use base::checksum::crc32c;
use base::machine::{ShardInfo, StateMachine};
use base::rows::Changes;
use base::rowstore::RowStore;
use base::{Incarnation, Index, ShardId};
use queue::QueueMachine;
use storage::backup::{Backup, Content};
use storage::disk::{Disk, DiskFile, MemoryDisk};
use storage::wal::{ExtentFile, Options, Wal, look};

/// The first segment of a log.
const SEGMENT: &str = "wal-0000000000000001.log";

/// Sizes of a segment header's sector and of a record's header, in bytes; see docs/internals/log.md.
const SECTOR: usize = 512;
const RECORD: usize = 34;

pub(crate) fn log_samples() -> Vec<Vec<u8>> {
    // Each line has an offset and the bytes at that offset. All other bytes are zero.
    let mut segment = Vec::new();
    for line in include_str!("../../../crates/storage/testdata/wal-v1.hex").lines() {
        let mut numbers =
            line.split_whitespace().map(|text| usize::from_str_radix(text, 16).expect("hexadecimal digits"));
        segment.resize(numbers.next().expect("a line has an offset"), 0);
        segment.extend(numbers.map(|byte| byte as u8));
    }
    segment.resize(segment.len().next_multiple_of(SECTOR), 0);
    vec![segment]
}

/// Reads a segment of the log unchanged, and again with corrected checksums, as a faulty node could have written it. A
/// second start must recover the same entries as the first one.
pub(crate) fn read_log(bytes: &[u8]) {
    for segment in [bytes.to_vec(), with_checksums(bytes.to_vec())] {
        let disk = MemoryDisk::default();
        let file = disk.create(SEGMENT).expect("memory has room");
        file.write_at(&segment, 0).expect("memory has room");
        let Ok(seen) = look(&disk) else { continue };
        let options = Options { first_segment_bytes: 4 << 10, segment_bytes: 4 << 10 };
        let extent = ExtentFile::new(MemoryDisk::default(), 1);
        let (wal, opened) = Wal::open(disk.clone(), extent, options).expect("it was read before");
        drop(wal);
        assert_eq!(seen, opened);
        let again = look(&disk).expect("a log that was opened can be read");
        assert_eq!(seen.shards, again.shards);
    }
}

/// Corrects the checksums of the header and of all recognizable records.
fn with_checksums(mut segment: Vec<u8>) -> Vec<u8> {
    if segment.len() < SECTOR {
        return segment;
    }
    let header = crc32c(0, &segment[..28]).to_le_bytes();
    segment[28..32].copy_from_slice(&header);
    let sequence = segment[12..20].to_vec();
    let mut offset = SECTOR;
    while let Some(record) = segment.get(offset..offset + RECORD) {
        let length = u32::from_le_bytes([record[6], record[7], record[8], record[9]]) as usize;
        let end = offset + RECORD + length;
        if record[..2] != [0xde, 0xc0] || end > segment.len() {
            offset = (offset + 1).next_multiple_of(SECTOR);
            continue;
        }
        let checksum = crc32c(crc32c(crc32c(0, &sequence), &record[..30]), &segment[offset + RECORD..end]);
        segment[offset + 30..offset + RECORD].copy_from_slice(&checksum.to_le_bytes());
        offset = end;
    }
    segment
}

fn in_file<T>(bytes: &[u8], read: impl FnOnce(&Path) -> T) -> T {
    let file = tempfile::NamedTempFile::new().expect("the disk has room");
    std::fs::write(file.path(), bytes).expect("the disk has room");
    read(file.path())
}

pub(crate) fn backup_samples() -> Vec<Vec<u8>> {
    let manifest = br#"{"format":1,"build":"0.1.0","clusterId":"00","clusterIncarnation":"00","node":"a",
        "local":false,"createdAtMs":1,
        "groups":[{"group":0,"term":1,"index":2,"file":"shard-0.sqlite","bytes":3,"sha256":"00",
        "counts":[{"queue":"mail","tasks":1}]}]}"#;
    let parts = vec![
        ("manifest.json".to_owned(), Content::Text(manifest.to_vec())),
        ("shard-0.sqlite".to_owned(), Content::Text(vec![1, 2, 3])),
        ("SHA256SUMS".to_owned(), Content::Text(b"00  manifest.json\n00  shard-0.sqlite\n".to_vec())),
    ];
    let folder = tempfile::tempdir().expect("the disk has room");
    let path = folder.path().join("backup.tar");
    Backup::new(parts, 0).and_then(|backup| backup.write_to(&path)).expect("the disk has room");
    vec![std::fs::read(&path).expect("it was written")]
}

/// Lists and verifies the parts of a backup.
pub(crate) fn read_backup(bytes: &[u8]) {
    in_file(bytes, |path| {
        // Both calls may refuse the file, but neither may rely on its length fields.
        let _ = cluster::backup::inspect(path);
        let _ = cluster::backup::verify(path);
    });
}

pub(crate) fn identity_samples() -> Vec<Vec<u8>> {
    vec![include_bytes!("../../../crates/storage/testdata/identity-v1.txt").to_vec()]
}

/// Reads the identity of a data directory, unchanged and with a corrected checksum.
pub(crate) fn read_identity(bytes: &[u8]) {
    let folder = tempfile::tempdir().expect("the disk has room");
    let text = String::from_utf8_lossy(bytes);
    let body = text.trim_end().rsplit_once('\n').map_or("", |(body, _)| body);
    let fitting = format!("{body}\nchecksum = {:08x}\n", crc32c(0, format!("{body}\n").as_bytes()));
    for bytes in [bytes, fitting.as_bytes()] {
        std::fs::write(folder.path().join("identity"), bytes).expect("the disk has room");
        let _ = storage::identity::recorded(folder.path());
    }
}

const SHARD: ShardInfo = ShardInfo { shard: ShardId(0), incarnation: Incarnation(7) };

/// Returns the rows of a shard after one of each recorded operation.
pub(crate) fn checkpoint_samples() -> Vec<Vec<u8>> {
    let mut rows = RowStore::default();
    let mut machine = QueueMachine::restore(SHARD, &mut rows).expect("no rows are the initial state");
    let mut samples = Vec::new();
    for (place, operation) in crate::replicated::operation_samples().iter().enumerate() {
        crate::replicated::apply(&mut machine, &rows, Index(place as u64 + 2), &[operation]);
        machine.freeze();
        let mut changes = Changes::default();
        while !machine.collect(usize::MAX, &mut changes) {}
        rows.apply(&changes).expect("the machine refers to rows that exist");
        drop(machine.saved());
        let mut bytes = Vec::new();
        rows.encode(&mut bytes);
        samples.push(bytes);
    }
    samples
}

/// Restores a shard from the rows of a checkpoint.
pub(crate) fn read_checkpoint(bytes: &[u8]) {
    let Ok(mut rows) = RowStore::decode(bytes) else { return };
    let mut changes = Changes::default();
    let _ = QueueMachine::renew(&mut rows, Index(9), Incarnation(8), &mut changes);
    let _ = QueueMachine::restore(SHARD, &mut rows);
}
