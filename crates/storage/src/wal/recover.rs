//! Reads the log after a stop or a crash.
//!
//! Every segment except the last must be valid up to the end that the next segment's header holds. The last segment may
//! end in a torn write: the first invalid record is the end of the log. If a later record proves that the invalid one
//! was synced, the log is damaged and the node must stop.

use std::collections::BTreeMap;

use base::{Index, ShardId, Term};
use bytes::Bytes;

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::wal::record::{Parsed, Record, SECTOR, SegmentHeader, next_sector, parse};
use base::log::{Entry, HardState};

/// The log of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShardLog {
    /// The last hard state in the log.
    pub hard_state: HardState,
    /// Entries in ascending order without gaps. An entry with an existing index replaces that entry and all entries
    /// after it.
    pub entries: Vec<Entry>,
}

/// The content of the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Log of each shard.
    pub shards: BTreeMap<ShardId, ShardLog>,
    /// Size of the torn write at the end, in bytes. The node never acknowledged it.
    pub torn_bytes: u64,
}

/// A segment on disk.
pub(super) struct FoundSegment {
    pub(super) sequence: u64,
    pub(super) name: String,
    /// Number of valid bytes, header included.
    pub(super) end: u64,
    pub(super) length: u64,
    /// Highest index of each shard.
    pub(super) last: BTreeMap<ShardId, Index>,
    /// The last valid bytes that no record proves to be durable, in whole sectors.
    pub(super) tail: Tail,
}

/// The last bytes of a segment, as recovery read them.
#[derive(Default)]
pub(super) struct Tail {
    pub(super) offset: u64,
    pub(super) bytes: Bytes,
}

pub(super) const SEGMENT_PREFIX: &str = "wal-";
pub(super) const SPARE_PREFIX: &str = "spare-";
pub(super) const SUFFIX: &str = ".log";

/// Returns `<prefix><16 hexadecimal digits>.log`.
pub(super) fn name_of(prefix: &str, sequence: u64) -> String {
    format!("{prefix}{sequence:016x}{SUFFIX}")
}

fn sequence_of(prefix: &str, name: &str) -> Option<u64> {
    let digits = name.strip_prefix(prefix)?.strip_suffix(SUFFIX)?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten()
}

/// Returns the files with this prefix and their numbers, ascending.
pub(super) fn numbered(names: &[String], prefix: &str) -> Vec<(u64, String)> {
    let mut found: Vec<_> = names.iter().filter_map(|name| Some((sequence_of(prefix, name)?, name.clone()))).collect();
    found.sort();
    found
}

/// Reads a log without changing it. No process may write to it meanwhile.
///
/// # Errors
/// The disk failed, or the log is damaged.
pub fn look<D: Disk>(disk: &D) -> Result<Recovered, StorageError> {
    recover(disk).map(|(recovered, _)| recovered)
}

/// Reads all segments.
pub(super) fn recover<D: Disk>(disk: &D) -> Result<(Recovered, Vec<FoundSegment>), StorageError> {
    let names = disk.list().map_err(|cause| StorageError::failed("list", &disk.describe(""), cause))?;
    let files = numbered(&names, SEGMENT_PREFIX);
    let mut recovered = Recovered::default();
    let mut found: Vec<FoundSegment> = Vec::new();
    for (place, (sequence, name)) in files.iter().enumerate() {
        let file = disk.describe(name);
        if let Some(previous) = found.last()
            && previous.sequence + 1 != *sequence
        {
            let missing = disk.describe(&name_of(SEGMENT_PREFIX, previous.sequence + 1));
            return Err(StorageError::damaged(&missing, None, "this log segment is missing"));
        }
        let bytes = read(disk, name)?;
        let is_last = place + 1 == files.len();
        let header = SegmentHeader::decode(&bytes).ok().filter(|header| header.sequence == *sequence);
        let Some(header) = header else {
            // A node that stops after naming a segment and before writing its header leaves a file without a valid
            // header.
            if is_last && first_record_from(&bytes, *sequence, SECTOR as usize, 0).is_none() {
                found.push(FoundSegment {
                    sequence: *sequence,
                    name: name.clone(),
                    end: 0,
                    length: bytes.len() as u64,
                    last: BTreeMap::new(),
                    tail: Tail::default(),
                });
                break;
            }
            return Err(StorageError::damaged(&file, 0, "this log segment has an invalid header"));
        };
        if let Some(previous) = found.last() {
            check_end(disk, previous, header.previous_end)?;
        }
        found.push(read_records(disk, name, *sequence, &bytes, &mut recovered)?);
    }
    if let Some(last) = found.last() {
        recovered.torn_bytes = torn_bytes(disk, last)?;
    }
    Ok((recovered, found))
}

/// The previous segment must end at the offset that its successor's header holds.
fn check_end<D: Disk>(disk: &D, previous: &FoundSegment, end: u64) -> Result<(), StorageError> {
    if previous.end == end {
        return Ok(());
    }
    let what = format!("this log record is invalid, but the segment was synced up to offset {end}");
    Err(StorageError::damaged(&disk.describe(&previous.name), previous.end, what))
}

fn read<D: Disk>(disk: &D, name: &str) -> Result<Bytes, StorageError> {
    let failed = |cause| StorageError::failed("read", &disk.describe(name), cause);
    let file = disk.open(name).map_err(failed)?;
    let mut bytes = vec![0; file.length().map_err(failed)? as usize];
    file.read_at(&mut bytes, 0).map_err(failed)?;
    Ok(bytes.into())
}

/// Copies what it keeps. Each start begins a segment, so repeated starts leave many that are almost empty.
fn read_records<D: Disk>(
    disk: &D,
    name: &str,
    sequence: u64,
    bytes: &[u8],
    recovered: &mut Recovered,
) -> Result<FoundSegment, StorageError> {
    let mut last = BTreeMap::new();
    let mut offset = SECTOR as usize;
    // Offset of the first byte after the last record, or after the header.
    let mut end = offset;
    // A record proves that the header is durable. Without records the header may not be durable.
    let mut proven = 0;
    loop {
        match parse(bytes, sequence, offset) {
            Ok(Parsed { record, end: behind, synced }) => {
                proven = synced.max(proven);
                match record {
                    Record::Entry { shard, index, term, body } => {
                        last.insert(shard, index);
                        take_entry(
                            disk,
                            name,
                            offset,
                            recovered.shards.entry(shard).or_default(),
                            Entry { index, term, data: Bytes::copy_from_slice(&bytes[body]) },
                        )?;
                    }
                    Record::HardState { shard, state } => recovered.shards.entry(shard).or_default().hard_state = state,
                    Record::Restart { shard } => recovered.shards.entry(shard).or_default().entries.clear(),
                    Record::Mark => {}
                }
                offset = behind;
                end = behind;
            }
            // Padding up to the next sector.
            Err(_) if !(offset as u64).is_multiple_of(SECTOR) && is_zero(bytes, offset) => {
                offset = next_sector(offset as u64) as usize;
            }
            Err(_) => break,
        }
    }
    let proof = first_record_from(bytes, sequence, next_sector(offset as u64) as usize, offset as u64);
    if let Some(proof) = proof {
        let what = format!(
            "this log record is invalid, but it had already been synced when the record at offset {proof} was written"
        );
        return Err(StorageError::damaged(&disk.describe(name), offset as u64, what));
    }
    let behind = (next_sector(end as u64) as usize).min(bytes.len());
    let tail = Tail { offset: proven, bytes: Bytes::copy_from_slice(&bytes[proven as usize..behind]) };
    Ok(FoundSegment { sequence, name: name.into(), end: end as u64, length: bytes.len() as u64, last, tail })
}

/// Adds an entry to a shard's log. It replaces the entry with the same index and all entries after it.
fn take_entry<D: Disk>(
    disk: &D,
    name: &str,
    offset: usize,
    log: &mut ShardLog,
    entry: Entry,
) -> Result<(), StorageError> {
    if let (Some(first), Some(last)) = (log.entries.first(), log.entries.last()) {
        if entry.index.0 > last.index.0 + 1 {
            let what = format!("the log has a gap: entry {} follows entry {}", entry.index, last.index);
            return Err(StorageError::damaged(&disk.describe(name), offset as u64, what));
        }
        let kept = entry.index.0.saturating_sub(first.index.0);
        log.entries.truncate(kept as usize);
    }
    log.entries.push(entry);
    Ok(())
}

/// Returns the first sector from `offset` on that begins with a record written when more than `synced` bytes were
/// synced.
fn first_record_from(bytes: &[u8], sequence: u64, offset: usize, synced: u64) -> Option<usize> {
    (offset..bytes.len())
        .step_by(SECTOR as usize)
        .find(|offset| parse(bytes, sequence, *offset).is_ok_and(|parsed| parsed.synced > synced))
}

/// Returns whether the rest of the sector, from `offset` on, holds only zeros.
fn is_zero(bytes: &[u8], offset: usize) -> bool {
    let end = (next_sector(offset as u64) as usize).min(bytes.len());
    bytes[offset..end].iter().all(|byte| *byte == 0)
}

/// Returns the size of the torn write after the end of the log, in bytes. Zeros and records from an earlier use of the
/// file do not count.
fn torn_bytes<D: Disk>(disk: &D, last: &FoundSegment) -> Result<u64, StorageError> {
    let bytes = read(disk, &last.name)?;
    let start = next_sector(last.end) as usize;
    let written = |offset: &usize| parse(&bytes, last.sequence, *offset).is_ok();
    let torn = (start..bytes.len()).step_by(SECTOR as usize).filter(written).last();
    Ok(torn.map_or(0, |offset| (offset - start) as u64 + SECTOR))
}

impl ShardLog {
    /// Drops the entries up to `index`, which a checkpoint covers. If the entry at `index` has another term, a snapshot
    /// has replaced the log, and this drops all entries. Returns whether the log continues the checkpoint. If it does
    /// not, call [`Wal::restart`](super::Wal::restart) before appending entries that follow the checkpoint.
    #[must_use]
    pub fn drop_until(&mut self, index: Index, term: Term) -> bool {
        if self.entries.iter().any(|entry| entry.index == index && entry.term != term) {
            self.entries.clear();
            return false;
        }
        let leads = self.entries.last().is_none_or(|last| last.index >= index);
        let covered = self.entries.partition_point(|entry| entry.index <= index);
        self.entries.drain(..covered);
        leads
    }

    /// Returns index and term of the last entry.
    pub fn last(&self) -> Option<(Index, Term)> {
        self.entries.last().map(|entry| (entry.index, entry.term))
    }
}
