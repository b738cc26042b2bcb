//! Records which segments the log has, in a file outside its folder. The remaining segments alone cannot show that the
//! last ones are missing or were shortened.
//!
//! ```text
//! one sector, overwritten in place
//!    0   8  magic "codeqext"
//!    8   8  the owner of the log
//!   16   8  sequence number of the oldest segment that must exist
//!   24   8  sequence number of the newest segment
//!   32   8  length of the newest segment, in bytes
//!   40   4  CRC-32C of the 40 bytes above
//! ```

use std::io;

use base::checksum::crc32c;
use base::codec::{Malformed, Reader, Write};

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::wal::record::{SECTOR, SegmentHeader, parse};
use crate::wal::recover::{SEGMENT_PREFIX, name_of, numbered};

/// The name of the file.
pub(crate) const EXTENT: &str = "log-extent";

const MAGIC: &[u8; 8] = b"codeqext";
const FIELDS_BYTES: usize = 40;

/// The segments that a log must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) first: u64,
    pub(super) last: u64,
    pub(super) last_bytes: u64,
}

/// The file that records the extent of a log.
#[derive(Clone, Debug)]
pub struct ExtentFile<D> {
    disk: D,
    owner: u64,
}

impl<D: Disk> ExtentFile<D> {
    /// Returns the file in the folder `disk`. `owner` names the member of a cluster whose log it describes. The record
    /// of another owner does not count: that log was given up on purpose.
    pub fn new(disk: D, owner: u64) -> ExtentFile<D> {
        ExtentFile { disk, owner }
    }

    /// Returns what the log in the folder `log` lacks, as a part of a sentence. Reads only a few sectors.
    ///
    /// # Errors
    /// The disk failed.
    pub fn missing(&self, log: &D) -> Result<Option<String>, StorageError> {
        let file = self.disk.describe(EXTENT);
        match self.read().map_err(|cause| StorageError::failed("read", &file, cause))? {
            Ok(None) => Ok(None),
            Ok(Some(extent)) => {
                extent.missing(log).map_err(|cause| StorageError::failed("read", &log.describe(""), cause))
            }
            Err(Malformed) => Ok(Some(format!("{file}, which lists its segments, is damaged"))),
        }
    }

    /// Fails if the log in the folder `log` lacks anything.
    ///
    /// # Errors
    /// The log is incomplete, or the disk failed.
    pub fn check(&self, log: &D) -> Result<(), StorageError> {
        let Some(what) = self.missing(log)? else { return Ok(()) };
        let what = format!("the log is incomplete, so it may lack acknowledged writes: {what}");
        Err(StorageError::damaged(log.describe("").trim_end_matches('/'), None, what))
    }

    fn read(&self) -> io::Result<Result<Option<Extent>, Malformed>> {
        let sector = match self.disk.open(EXTENT) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(Ok(None)),
            opened => head(&opened?, SECTOR)?,
        };
        // The log has no segment, or the creation of the file was interrupted.
        if sector.iter().all(|byte| *byte == 0) {
            return Ok(Ok(None));
        }
        Ok(decode(&sector).map(|(owner, extent)| (owner == self.owner).then_some(extent)))
    }

    /// Replaces the record, durably. `None`: the log has no segment.
    pub(super) fn write(&self, extent: Option<Extent>) -> Result<(), StorageError> {
        let mut bytes = Vec::new();
        if let Some(Extent { first, last, last_bytes }) = extent {
            bytes.extend(MAGIC);
            [self.owner, first, last, last_bytes].into_iter().for_each(|field| bytes.put_u64(field));
            bytes.put_u32(crc32c(0, &bytes));
        }
        bytes.resize(SECTOR as usize, 0);
        let write = || {
            let file = match self.disk.open(EXTENT) {
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => self.disk.create(EXTENT)?,
                opened => opened?,
            };
            file.write_at(&bytes, 0)?;
            file.sync()
        };
        write().map_err(|cause| StorageError::failed("write", &self.disk.describe(EXTENT), cause))
    }

    /// Makes the name of the file durable.
    pub(super) fn sync_name(&self) -> Result<(), StorageError> {
        let failed = |cause| StorageError::failed("sync the name of", &self.disk.describe(EXTENT), cause);
        self.disk.sync_names().map_err(failed)
    }
}

fn decode(sector: &[u8]) -> Result<(u64, Extent), Malformed> {
    let mut r = Reader::new(sector);
    let (magic, owner) = (r.array()?, r.u64()?);
    let extent = Extent { first: r.u64()?, last: r.u64()?, last_bytes: r.u64()? };
    let is_valid = magic == *MAGIC && r.u32()? == crc32c(0, &sector[..FIELDS_BYTES]);
    if is_valid { Ok((owner, extent)) } else { Err(Malformed) }
}

/// Reads up to `bytes` from the start of a file.
fn head(file: &impl DiskFile, bytes: u64) -> io::Result<Vec<u8>> {
    let mut head = vec![0; file.length()?.min(bytes) as usize];
    file.read_at(&mut head, 0)?;
    Ok(head)
}

impl Extent {
    fn missing<D: Disk>(self, log: &D) -> io::Result<Option<String>> {
        let segments = match log.list() {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => numbered(&listed?, SEGMENT_PREFIX),
        };
        // A segment gets records only after it is recorded here. Otherwise a release without this file has continued
        // the log, and the record is outdated. Every segment begins with a hard state, which fits into a sector.
        for (sequence, name) in segments.iter().filter(|(sequence, _)| *sequence > self.last) {
            if parse(&head(&log.open(name)?, 2 * SECTOR)?, *sequence, SECTOR as usize).is_ok() {
                return Ok(None);
            }
        }
        let exists = |sequence: &u64| segments.iter().any(|(found, _)| found == sequence);
        if let Some(lost) = (self.first..=self.last).find(|sequence| !exists(sequence)) {
            return Ok(Some(format!("{} is missing", name_of(SEGMENT_PREFIX, lost))));
        }
        let name = name_of(SEGMENT_PREFIX, self.last);
        let file = log.open(&name)?;
        let length = file.length()?;
        if length < self.last_bytes {
            return Ok(Some(format!("{name} was cut from {} to {length} bytes", self.last_bytes)));
        }
        let header = SegmentHeader::decode(&head(&file, SECTOR)?);
        Ok((!header.is_ok_and(|header| header.sequence == self.last)).then(|| format!("{name} was overwritten")))
    }
}
