//! Appends to the log. Each flush takes one write and at most one sync.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Index, ShardId, Term};

use crate::StorageError;
use crate::disk::{Disk, DiskFile};
use crate::wal::extent::{Extent, ExtentFile};
use crate::wal::record::{
    RECORD_HEADER, SECTOR, SegmentHeader, next_sector, put_entry, put_hard_state, put_mark, put_restart,
};
use crate::wal::recover::{FoundSegment, Recovered, SEGMENT_PREFIX, SPARE_PREFIX, name_of, numbered, recover};
use base::log::{Entry, HardState};

/// Layout of the log.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Size of the first segment of a new log in bytes. Later segments grow up to `segment_bytes`, as long as the log
    /// needs several of them between two checkpoints.
    pub first_segment_bytes: u64,
    /// Maximum size of a segment in bytes, 1 MiB to 1 GiB. A larger write gets a segment of its own size.
    pub segment_bytes: u64,
}

impl Options {
    /// Limits the size of a segment to the range of these options.
    fn limit(&self, length: u64) -> u64 {
        length.max(self.first_segment_bytes).min(self.segment_bytes)
    }
}

const HARD_STATE_BYTES: u64 = RECORD_HEADER as u64 + 8;

/// Factor by which segments grow. Each new size costs writes beside those of the log, so there are few.
const GROWTH: u64 = 4;

/// Maximum number of spare files. The log removes further ones.
const SPARES_MAX: usize = 2;

/// Size of a segment on a disk that has no space for a usual one, in bytes.
const SMALL_SEGMENT_BYTES: u64 = 64 << 10;

/// Counters since the log was opened.
#[derive(Clone, Copy, Debug, Default)]
pub struct WalStats {
    /// Number of syncs.
    pub syncs: u64,
    /// Bytes written, padding included.
    pub bytes: u64,
    /// Size of all segments on disk, in bytes.
    pub size: u64,
}

/// A segment that is in use.
struct Segment {
    sequence: u64,
    name: String,
    length: u64,
    /// Highest index of each shard.
    last: BTreeMap<ShardId, Index>,
}

/// A file that can become a segment. It is pre-zeroed or recycled.
#[derive(Debug)]
pub struct Spare {
    name: String,
    length: u64,
    _pending: Option<Arc<()>>,
}

/// Creates a spare file. This takes as long as writing a whole segment, so it runs on another thread than the writer.
#[derive(Debug)]
pub struct SpareJob<D: Disk> {
    disk: D,
    spare: Spare,
}

/// A record that is not encoded yet, because its checksum depends on its segment.
enum Waiting {
    Entry(ShardId, Entry),
    HardState(ShardId, HardState),
    Mark,
    Restart(ShardId, Index, Term),
}

/// The write-ahead log of a node. See the module's documentation.
pub struct Wal<D: Disk> {
    disk: D,
    extent: ExtentFile<D>,
    options: Options,
    segments: Vec<Segment>,
    file: D::File,
    /// Offset of the next write.
    end: u64,
    /// Offset of the first byte after the last record.
    record_end: u64,
    /// Number of bytes of the last segment that are synced.
    synced: u64,
    /// No record on disk holds the current value of `synced` yet.
    mark_due: bool,
    spares: Vec<Spare>,
    /// Each [`SpareJob`] has a clone, and then its result until the log has got it.
    spare_pending: Arc<()>,
    /// The sequence number of the last segment during which a job was created.
    spare_asked_in: u64,
    /// See [`Wal::conserve`].
    is_conserving: bool,
    next_spare: u64,
    hard_states: BTreeMap<ShardId, HardState>,
    /// Records for the next write.
    waiting: Vec<Waiting>,
    /// Size of `waiting` in bytes.
    waiting_bytes: u64,
    buffer: Vec<u8>,
    stats: WalStats,
    failed: bool,
}

impl<D: Disk> Wal<D> {
    /// Opens the log, or creates one. Each call begins a new segment, so that no record is written after a torn tail.
    ///
    /// # Errors
    /// The disk failed, or the log is damaged or incomplete.
    pub fn open(disk: D, extent: ExtentFile<D>, options: Options) -> Result<(Wal<D>, Recovered), StorageError> {
        extent.check(&disk)?;
        let (recovered, mut found) = recover(&disk)?;
        // A last segment without records becomes a spare file, and its sequence number is used again.
        let unused = found.pop_if(|last| last.end == 0);
        let hard_states: BTreeMap<_, _> =
            recovered.shards.iter().map(|(shard, log)| (*shard, log.hard_state)).collect();
        let needed = SECTOR + next_sector(hard_states.len() as u64 * HARD_STATE_BYTES);
        let length = options.limit(found.last().map_or(0, |last| last.length)).max(needed);
        let names = disk.list().map_err(|cause| StorageError::failed("list", &disk.describe(""), cause))?;
        let mut spares = Vec::new();
        let mut next_spare = 0;
        for (number, name) in numbered(&names, SPARE_PREFIX) {
            next_spare = number + 1;
            let file_length = disk.open(&name).and_then(|file| file.length());
            let file_length =
                file_length.map_err(|cause| StorageError::failed("open", &disk.describe(&name), cause))?;
            if !(length..=options.segment_bytes.max(length)).contains(&file_length) {
                // An interrupted job left this file, or the size of segments has changed. It holds no records.
                remove(&disk, &name)?;
            } else {
                spares.push(Spare { name, length: file_length, _pending: None });
            }
        }
        let sequence = found.last().map_or(1, |last| last.sequence + 1);
        let previous_end = found.last().map_or(0, |last| last.end);
        if let Some(unused) = unused {
            let ends = found.first().zip(found.last());
            extent.write(ends.map(|(a, z)| Extent { first: a.sequence, last: z.sequence, last_bytes: z.length }))?;
            let spare = name_of(SPARE_PREFIX, next_spare);
            next_spare += 1;
            disk.rename(&unused.name, &spare)
                .map_err(|cause| StorageError::failed("rename", &disk.describe(&unused.name), cause))?;
            spares.push(Spare { name: spare, length: unused.length, _pending: None });
        }
        if let Some(last) = found.last() {
            keep_tail(&disk, last)?;
        }
        let segments: Vec<Segment> = found.into_iter().map(Segment::from).collect();
        let spare = match take_spare(&mut spares, length) {
            Some(spare) => spare,
            None => make_spare(&disk, &mut next_spare, needed..=length)?,
        };
        let (segment, file) = begin_segment(&disk, &spare, sequence, previous_end)?;
        let mut wal = Wal {
            disk,
            extent,
            options,
            segments,
            file,
            end: SECTOR,
            record_end: SECTOR,
            synced: SECTOR,
            mark_due: false,
            spares,
            spare_pending: Arc::default(),
            spare_asked_in: 0,
            is_conserving: false,
            next_spare,
            hard_states,
            waiting: Vec::new(),
            waiting_bytes: 0,
            buffer: Vec::new(),
            stats: WalStats::default(),
            failed: false,
        };
        wal.segments.push(segment);
        wal.record_extent(0)?;
        wal.extent.sync_name()?;
        wal.waiting.extend(wal.all_hard_states());
        wal.flush(true)?;
        Ok((wal, recovered))
    }

    /// Like [`Wal::open`], for a log that must [conserve](Wal::conserve) from its start on.
    ///
    /// # Errors
    /// The disk failed, or the log is damaged or incomplete.
    pub fn open_conserving(
        disk: D,
        extent: ExtentFile<D>,
        options: Options,
    ) -> Result<(Wal<D>, Recovered), StorageError> {
        let small = Options { first_segment_bytes: SMALL_SEGMENT_BYTES, segment_bytes: SMALL_SEGMENT_BYTES };
        let (wal, recovered) = Wal::open(disk, extent, small)?;
        Ok((Wal { options, is_conserving: true, ..wal }, recovered))
    }

    /// Adds an entry to the next [`Wal::flush`].
    pub fn append(&mut self, shard: ShardId, entry: Entry) {
        self.waiting_bytes += (RECORD_HEADER + entry.data.len()) as u64;
        self.waiting.push(Waiting::Entry(shard, entry));
    }

    /// Adds a hard state to the next [`Wal::flush`].
    pub fn append_hard_state(&mut self, shard: ShardId, state: HardState) {
        self.waiting_bytes += HARD_STATE_BYTES;
        self.waiting.push(Waiting::HardState(shard, state));
    }

    /// Records, with the next [`Wal::flush`], that a snapshot up to `index` has replaced the shard's log.
    pub fn restart(&mut self, shard: ShardId, index: Index, term: Term) {
        self.waiting_bytes += RECORD_HEADER as u64;
        self.waiting.push(Waiting::Restart(shard, index, term));
    }

    /// Writes all appended records. If `sync` is set, makes them durable; otherwise the next [`Wal::flush`] with `sync`
    /// does.
    ///
    /// # Errors
    /// The disk [is full](StorageError::is_full), and the records still wait. Or it failed, and all later calls fail
    /// too: the state of the written bytes is unknown, so no record may follow them.
    pub fn flush(&mut self, sync: bool) -> Result<(), StorageError> {
        if self.failed {
            let cause = std::io::Error::other("an earlier write or sync failed; restart the node");
            return Err(StorageError::failed("write", &self.describe(), cause));
        }
        let is_segment_full = self.end + next_sector(self.waiting_bytes) > self.segment().length;
        let next = if is_segment_full && !self.waiting.is_empty() { Some(self.next_segment()?) } else { None };
        let written = self.try_flush(next, sync);
        self.failed = written.is_err();
        written.map_err(StorageError::final_failure)
    }

    fn try_flush(&mut self, next: Option<Spare>, sync: bool) -> Result<(), StorageError> {
        next.map_or(Ok(()), |next| self.roll(&next))?;
        if !self.waiting.is_empty() {
            self.encode_waiting();
            self.record_end = self.end + self.buffer.len() as u64;
            self.buffer.resize(next_sector(self.buffer.len() as u64) as usize, 0);
            self.file
                .write_at(&self.buffer, self.end)
                .map_err(|cause| StorageError::failed("write", &self.describe(), cause))?;
            self.end += self.buffer.len() as u64;
            self.stats.bytes += self.buffer.len() as u64;
        }
        if sync { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        if self.synced < self.end {
            self.file.sync().map_err(|cause| StorageError::failed("sync", &self.describe(), cause))?;
            self.stats.syncs += 1;
            self.synced = self.end;
            self.mark_due = true;
        }
        Ok(())
    }

    fn encode_waiting(&mut self) {
        let sequence = self.sequence();
        let synced = self.synced;
        self.buffer.clear();
        self.waiting_bytes = 0;
        let segment = self.segments.last_mut().expect("the log has a segment from its opening on");
        for record in self.waiting.drain(..) {
            match record {
                Waiting::Entry(shard, entry) => {
                    segment.last.insert(shard, entry.index);
                    put_entry(&mut self.buffer, sequence, synced, shard, &entry);
                }
                Waiting::HardState(shard, state) => {
                    self.hard_states.insert(shard, state);
                    put_hard_state(&mut self.buffer, sequence, synced, shard, &state);
                }
                Waiting::Restart(shard, index, term) => {
                    segment.last.insert(shard, index);
                    put_restart(&mut self.buffer, sequence, synced, shard, index, term);
                }
                Waiting::Mark => put_mark(&mut self.buffer, sequence, synced),
            }
        }
    }

    /// Records in the log how far it is synced, so that recovery can distinguish later damage of the last write from a
    /// torn tail. Every record holds this offset; if no record is waiting, this writes a mark. Call it when the log is
    /// idle. It needs no sync.
    ///
    /// # Errors
    /// The disk failed.
    pub fn settle(&mut self) -> Result<(), StorageError> {
        if self.mark_due {
            if self.waiting.is_empty() {
                self.waiting_bytes += RECORD_HEADER as u64;
                self.waiting.push(Waiting::Mark);
            }
            self.flush(false)?;
            self.mark_due = false;
        }
        Ok(())
    }

    /// Returns a file with room for the hard states and the waiting records.
    fn next_segment(&mut self) -> Result<Spare, StorageError> {
        let needed = SECTOR + next_sector(self.waiting_bytes + self.hard_states.len() as u64 * HARD_STATE_BYTES);
        // Segments grow only with spare files: the log waits for this one, and a larger one may be under way.
        let length = if self.is_conserving { SMALL_SEGMENT_BYTES } else { self.options.limit(self.segment().length) };
        match take_spare(&mut self.spares, needed) {
            Some(spare) => Ok(spare),
            None => make_spare(&self.disk, &mut self.next_spare, needed..=length.max(needed)),
        }
    }

    /// Closes the last segment and begins one in `spare`.
    fn roll(&mut self, spare: &Spare) -> Result<(), StorageError> {
        // Unsynced records must become durable before any record of the next segment.
        self.sync()?;
        let states = self.all_hard_states();
        self.waiting_bytes += states.len() as u64 * HARD_STATE_BYTES;
        self.waiting.splice(0..0, states);
        let (segment, file) = begin_segment(&self.disk, spare, self.sequence() + 1, self.record_end)?;
        self.segments.push(segment);
        self.record_extent(0)?;
        self.file = file;
        self.end = SECTOR;
        self.record_end = SECTOR;
        self.synced = SECTOR;
        self.mark_due = false;
        Ok(())
    }

    /// Records that the log needs its segments, except the first `free` ones.
    fn record_extent(&self, free: usize) -> Result<(), StorageError> {
        let last = self.segment();
        let first = self.segments[free].sequence;
        self.extent.write(Some(Extent { first, last: last.sequence, last_bytes: last.length }))
    }

    /// Checks that no other program has deleted or shortened files of the log.
    ///
    /// # Errors
    /// The log is incomplete, or the disk failed.
    pub fn check_files(&self) -> Result<(), StorageError> {
        self.extent.check(&self.disk)
    }

    /// Rewrites and syncs the sector behind the log, which shows whether the disk of an idle node responds.
    ///
    /// # Errors
    /// The disk failed. All later calls fail too.
    pub fn probe(&mut self) -> Result<(), StorageError> {
        self.flush(false)?;
        let room = (self.segment().length - self.end).min(SECTOR);
        let probed = rewrite(&self.file, self.end, room).and_then(|()| self.file.sync());
        self.failed = probed.is_err();
        probed.map_err(|cause| StorageError::failed("sync", &self.describe(), cause))?;
        self.synced = self.end;
        Ok(())
    }

    /// Returns the size of the next spare file. It grows while checkpoints have not covered the segments before the
    /// last one: the log then fills more than a segment between two checkpoints.
    fn next_length(&self) -> u64 {
        let factor = if self.segments.len() > 1 { GROWTH } else { 1 };
        self.options.limit(factor * self.segment().length)
    }

    /// Returns the first records of a segment. They make the hard states in older segments obsolete.
    fn all_hard_states(&self) -> Vec<Waiting> {
        self.hard_states.iter().map(|(shard, state)| Waiting::HardState(*shard, *state)).collect()
    }

    /// Frees segments that checkpoints cover: those whose entries all have a lower index than `kept_from` of their
    /// shard.
    ///
    /// # Errors
    /// The disk failed.
    pub fn release(&mut self, kept_from: &BTreeMap<ShardId, Index>) -> Result<(), StorageError> {
        let covered = |segment: &Segment| {
            segment.last.iter().all(|(shard, last)| kept_from.get(shard).is_some_and(|kept| last < kept))
        };
        let free = self.segments.iter().take(self.segments.len() - 1).take_while(|segment| covered(segment)).count();
        if free == 0 {
            return Ok(());
        }
        // The hard states of the freed segments must be durable in the last one first.
        if self.synced == SECTOR {
            self.flush(true)?;
        }
        self.record_extent(free)?;
        // A file smaller than the last segment is of no use to a log that has grown.
        let recycled = self.options.limit(self.segment().length)..=self.options.segment_bytes;
        for segment in self.segments.drain(..free) {
            let failed = |cause| StorageError::failed("recycle", &self.disk.describe(&segment.name), cause);
            if !self.is_conserving && self.spares.len() < SPARES_MAX && recycled.contains(&segment.length) {
                let name = name_of(SPARE_PREFIX, self.next_spare);
                self.next_spare += 1;
                self.disk.rename(&segment.name, &name).map_err(failed)?;
                self.spares.push(Spare { name, length: segment.length, _pending: None });
            } else {
                self.disk.remove(&segment.name).map_err(failed)?;
            }
            // One sync per segment: after a crash, the remaining segments must form a chain without a gap.
            self.disk.sync_names().map_err(failed)?;
        }
        Ok(())
    }

    /// Sets whether the log leaves all space that it can to the checkpoints, without which it cannot shrink. It then
    /// has no spare files, and its new segments are small.
    ///
    /// # Errors
    /// The disk failed.
    pub fn conserve(&mut self, is_conserving: bool) -> Result<(), StorageError> {
        self.is_conserving = is_conserving;
        self.spares.extract_if(.., |_| is_conserving).try_for_each(|spare| remove(&self.disk, &spare.name))
    }

    /// Returns a job that creates a spare file, if the last segment is half full, there is no spare file and no job is
    /// pending. Run the job on another thread and pass its result to [`Wal::add_spare`]. After a job that has failed,
    /// the next one comes with the next segment.
    pub fn spare_job(&mut self) -> Option<SpareJob<D>> {
        let has_asked = Arc::strong_count(&self.spare_pending) > 1 || self.spare_asked_in == self.sequence();
        if !self.spares.is_empty() || has_asked || self.is_conserving || self.end < self.segment().length / 2 {
            return None;
        }
        self.spare_asked_in = self.sequence();
        let name = name_of(SPARE_PREFIX, self.next_spare);
        self.next_spare += 1;
        let spare = Spare { name, length: self.next_length(), _pending: Some(self.spare_pending.clone()) };
        Some(SpareJob { disk: self.disk.clone(), spare })
    }

    /// Adds the result of a [`SpareJob`].
    pub fn add_spare(&mut self, spare: Spare) {
        self.spares.push(Spare { _pending: None, ..spare });
    }

    /// Returns the counters and the size of the log.
    pub fn stats(&self) -> WalStats {
        WalStats { size: self.segments.iter().map(|segment| segment.length).sum(), ..self.stats }
    }

    fn sequence(&self) -> u64 {
        self.segment().sequence
    }

    fn segment(&self) -> &Segment {
        self.segments.last().expect("the log has a segment from its opening on")
    }

    fn describe(&self) -> String {
        self.disk.describe(&self.segment().name)
    }
}

/// Makes the tail of the last segment durable. The tail may exist only in the operating system's cache: the earlier
/// process stopped before its sync, or the sync failed. After a failed sync no later sync writes the same pages, so
/// this writes the bytes again. It uses the bytes that recovery read, because the cache may have dropped them since.
fn keep_tail<D: Disk>(disk: &D, last: &FoundSegment) -> Result<(), StorageError> {
    let failed = |doing| move |cause| StorageError::failed(doing, &disk.describe(&last.name), cause);
    let file = disk.open(&last.name).map_err(failed("open"))?;
    file.write_at(&last.tail.bytes, last.tail.offset).map_err(failed("write"))?;
    file.sync().map_err(failed("sync"))
}

/// Makes the next sync write these bytes of a file, without changing them.
fn rewrite(file: &impl DiskFile, offset: u64, length: u64) -> std::io::Result<()> {
    let mut bytes = vec![0; length as usize];
    file.read_at(&mut bytes, offset)?;
    file.write_at(&bytes, offset)
}

/// Removes a spare file of at least `length` bytes from the list.
fn take_spare(spares: &mut Vec<Spare>, length: u64) -> Option<Spare> {
    let place = spares.iter().position(|spare| spare.length >= length)?;
    Some(spares.remove(place))
}

/// Creates a spare file on this thread: of the greatest of `lengths`, or a small one if the disk is too full for that.
fn make_spare<D: Disk>(disk: &D, next_spare: &mut u64, lengths: RangeInclusive<u64>) -> Result<Spare, StorageError> {
    let mut make = |length| {
        let name = name_of(SPARE_PREFIX, *next_spare);
        *next_spare += 1;
        SpareJob { disk: disk.clone(), spare: Spare { name, length, _pending: None } }.run()
    };
    match make(*lengths.end()) {
        Err(error) if error.is_full() => make(SMALL_SEGMENT_BYTES.clamp(*lengths.start(), *lengths.end())),
        made => made,
    }
}

fn remove<D: Disk>(disk: &D, name: &str) -> Result<(), StorageError> {
    disk.remove(name).map_err(|cause| StorageError::failed("remove", &disk.describe(name), cause))
}

/// Names a segment and writes its header. Both are durable before the first record, so a record proves that its header
/// was durable.
fn begin_segment<D: Disk>(
    disk: &D,
    spare: &Spare,
    sequence: u64,
    previous_end: u64,
) -> Result<(Segment, D::File), StorageError> {
    let name = name_of(SEGMENT_PREFIX, sequence);
    let failed = |doing| {
        let file = disk.describe(&name);
        move |cause| StorageError::failed(doing, &file, cause)
    };
    disk.rename(&spare.name, &name).map_err(failed("create"))?;
    let file = disk.open(&name).map_err(failed("open"))?;
    let header = SegmentHeader { sequence, previous_end }.encode();
    file.write_at(&header, 0).map_err(failed("write"))?;
    // The extent records the length, which is not durable if an earlier process failed to sync the spare file.
    rewrite(&file, spare.length - SECTOR, SECTOR).map_err(failed("write"))?;
    file.sync().map_err(failed("sync"))?;
    disk.sync_names().map_err(failed("sync the name of"))?;
    Ok((Segment { sequence, name, length: spare.length, last: BTreeMap::new() }, file))
}

impl<D: Disk> SpareJob<D> {
    /// Creates the file and fills it with zeros.
    ///
    /// # Errors
    /// The disk failed, or is full. A full disk keeps no part of the file.
    pub fn run(self) -> Result<Spare, StorageError> {
        let SpareJob { disk, spare } = self;
        let failed = |doing| {
            let file = disk.describe(&spare.name);
            move |cause| StorageError::failed(doing, &file, cause)
        };
        let file = disk.create(&spare.name).map_err(failed("create"))?;
        // Linux caches the file in pieces of the size of these writes, and each later sync visits all blocks of the
        // pieces that changed.
        let zeros = vec![0; spare.length.min(64 << 10) as usize];
        let written = (0..spare.length).step_by(zeros.len()).try_for_each(|offset| {
            let length = (spare.length - offset).min(zeros.len() as u64);
            file.write_at(&zeros[..length as usize], offset).map_err(failed("write"))
        });
        if written.as_ref().is_err_and(StorageError::is_full) {
            remove(&disk, &spare.name)?;
        }
        written?;
        file.sync().map_err(failed("sync"))?;
        Ok(spare)
    }
}

impl From<FoundSegment> for Segment {
    fn from(found: FoundSegment) -> Segment {
        Segment { sequence: found.sequence, name: found.name, length: found.length, last: found.last }
    }
}
