//! A disk with a page cache, which loses unsynced data when the power fails.
//!
//! A file has two images: the one that processes read, and the durable one. A sync copies the first into the second.
//!
//! - After a killed process, the next one reads everything that was written. Nothing becomes durable by that.
//! - After a power failure, any part of the unsynced sectors may survive. Names (creation, renaming, removal) have the
//!   same two images. A prefix of their unsynced changes survives, as in a journalling file system.
//! - A failed sync marks its sectors as clean, but does not write them: processes still read them, no later sync writes
//!   them, and a power failure loses them, unless they are written again before. The cache may drop them earlier.
//!
//! Source of the last rule: Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use base::rng::SplitMix;
use storage::disk::{Disk, DiskFile};

/// Size of a sector. A sector is written completely or not at all.
const SECTOR: usize = 512;

/// Error numbers of the operating system.
const EIO: i32 = 5;
const ENOSPC: i32 = 28;

/// A simulated directory. Clones are the same directory.
#[derive(Clone, Default)]
pub struct SimDisk(Arc<Mutex<State>>);

/// An open file of a [`SimDisk`].
pub struct SimFile {
    disk: SimDisk,
    image: File,
}

/// The content of a file, which its names and the processes that have opened it share.
type File = Arc<Mutex<Image>>;

type Names = BTreeMap<String, File>;

/// The state of a [`SimDisk`], with the failures that are planned for the current process.
#[derive(Default)]
pub struct State {
    names: Names,
    durable_names: Names,
    /// The names after each change since the last sync.
    unsynced_names: Vec<Names>,
    /// Number of syncs that succeed before one fails. `None`: all succeed.
    pub syncs_left: Option<u64>,
    /// The same for writes.
    pub writes_left: Option<u64>,
    /// Files cannot be created and cannot grow.
    pub is_full: bool,
    /// A write or a sync of the current process has failed. A lack of space does not count: the log tries again.
    pub has_failed: bool,
    /// Number of requested syncs.
    pub syncs: u64,
}

/// The two images of a file, with sets of sectors.
#[derive(Default)]
struct Image {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// The next sync writes these.
    unsynced: BTreeSet<usize>,
    /// A failed sync has marked these as clean.
    unwritten: BTreeSet<usize>,
    /// First sectors of the last writes.
    begins: BTreeSet<usize>,
}

/// The unsynced data that survives a power failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// None.
    Nothing,
    /// All: it was written back in time.
    Everything,
    /// The first sectors of the file, up to a random one.
    Prefix,
    /// The last sectors, from a random one on.
    Suffix,
    /// Each sector with a probability of 1/2.
    Any,
}

impl Survival {
    /// All values.
    pub const ALL: [Survival; 5] =
        [Survival::Nothing, Survival::Everything, Survival::Prefix, Survival::Suffix, Survival::Any];

    /// Returns how many of `count` changes survive if none can survive without the earlier ones.
    pub(crate) fn of_changes(self, count: usize, rng: &mut SplitMix) -> usize {
        match self {
            Survival::Nothing => 0,
            Survival::Everything => count,
            Survival::Prefix | Survival::Suffix | Survival::Any => rng.below(count as u64 + 1) as usize,
        }
    }
}

/// Open files belong to a process. They must not be used after [`SimDisk::kill`] and [`SimDisk::lose_power`].
impl SimDisk {
    /// Ends the process, but not the machine. The next process reads all written data. Unsynced data stays unsynced.
    pub fn kill(&self, rng: &mut SplitMix) {
        let mut state = self.state();
        state.end_process();
        state.names.values().for_each(|file| lock(file).drop_unwritten(rng));
    }

    /// Cuts the power. Each file keeps its durable image and the surviving sectors.
    pub fn lose_power(&self, survival: Survival, rng: &mut SplitMix) {
        let mut state = self.state();
        state.end_process();
        let kept = survival.of_changes(state.unsynced_names.len(), rng);
        if kept > 0 {
            state.durable_names = state.unsynced_names[kept - 1].clone();
        }
        state.unsynced_names.clear();
        state.names = state.durable_names.clone();
        state.names.values().for_each(|file| lock(file).lose_power(survival, rng));
    }

    /// Returns a file with this prefix whose data or name a power failure could change now.
    pub fn unsynced(&self, prefix: &str) -> Option<String> {
        let state = self.state();
        let mut files = state.names.range(prefix.to_owned()..).take_while(|(name, _)| name.starts_with(prefix));
        let is_unsynced = |(name, file): &(&String, &File)| {
            state.durable_names.get(*name).is_none_or(|durable| !Arc::ptr_eq(durable, file))
                || lock(file).has_unsynced()
        };
        files.find(is_unsynced).map(|(name, _)| name.clone())
    }

    /// Returns the names and lengths of all files.
    pub fn lengths(&self) -> Vec<(String, u64)> {
        self.state().names.iter().map(|(name, file)| (name.clone(), lock(file).cached.len() as u64)).collect()
    }

    /// Syncs a file that is stored elsewhere, such as a checkpoint. It fails like a sync of a file here.
    pub(crate) fn sync_another_file(&self) -> io::Result<()> {
        let mut state = self.state();
        let fails = is_spent(&mut state.syncs_left);
        state.fail_if(fails, EIO)
    }

    /// Flips one bit of a file at rest.
    ///
    /// # Panics
    /// There is no such file or bit.
    pub fn flip_bit(&self, name: &str, offset: u64, bit: u8) {
        self.overwrite(name, offset, &[self.contents(name)[offset as usize] ^ 1 << bit]);
    }

    /// Overwrites part of a file at rest.
    ///
    /// # Panics
    /// There is no such file, or it is shorter.
    pub fn overwrite(&self, name: &str, offset: u64, bytes: &[u8]) {
        let state = self.state();
        let Image { cached, durable, .. } = &mut *lock(&state.names[name]);
        for image in [cached, durable] {
            image[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        }
    }

    /// Cuts a file at rest to this length.
    ///
    /// # Panics
    /// There is no such file.
    pub fn truncate(&self, name: &str, length: u64) {
        let state = self.state();
        let image = &mut *lock(&state.names[name]);
        let kept = image.cached[..length as usize].to_vec();
        *image = Image { durable: kept.clone(), cached: kept, ..Image::default() };
    }

    /// Returns the bytes of a file as a process reads them.
    ///
    /// # Panics
    /// There is no such file.
    pub fn contents(&self, name: &str) -> Vec<u8> {
        lock(&self.state().names[name]).cached.clone()
    }

    /// Locks the disk and returns its state.
    pub fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.0)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics")
}

impl State {
    fn end_process(&mut self) {
        self.syncs_left = None;
        self.writes_left = None;
        self.has_failed = false;
    }

    fn change_names<T>(&mut self, change: impl FnOnce(&mut Names) -> Option<T>) -> io::Result<T> {
        let changed = change(&mut self.names).ok_or(io::ErrorKind::NotFound)?;
        self.unsynced_names.push(self.names.clone());
        Ok(changed)
    }

    /// Returns this error of the operating system if an operation fails.
    fn fail_if(&mut self, fails: bool, error: i32) -> io::Result<()> {
        self.has_failed |= fails && error != ENOSPC;
        if fails { Err(io::Error::from_raw_os_error(error)) } else { Ok(()) }
    }
}

impl Image {
    /// Whether a power failure could change the file.
    fn has_unsynced(&self) -> bool {
        !self.unsynced.is_empty() || self.unwritten.iter().any(|sector| self.differs(*sector))
    }

    /// The bytes of a sector.
    fn sector(&self, sector: usize) -> std::ops::Range<usize> {
        sector * SECTOR..((sector + 1) * SECTOR).min(self.cached.len())
    }

    fn durable_at(&self, place: usize) -> u8 {
        self.durable.get(place).copied().unwrap_or(0)
    }

    /// Whether the images of a sector differ.
    fn differs(&self, sector: usize) -> bool {
        self.sector(sector).any(|place| self.cached[place] != self.durable_at(place))
    }

    /// Sometimes the cache drops sectors that a failed sync has marked as clean. Processes then read the durable image.
    fn drop_unwritten(&mut self, rng: &mut SplitMix) {
        if self.unwritten.is_empty() || rng.one_in(2) {
            return;
        }
        let dropped: Vec<usize> = self.unwritten.extract_if(.., |_| rng.one_in(2)).collect();
        // A log ends at or in the write with a missing part. Later sectors need not be durable.
        if let Some(missing) = dropped.iter().copied().find(|sector| self.differs(*sector)) {
            let begun = self.begins.range(..=missing).next_back().copied().unwrap_or_default();
            self.unwritten.retain(|sector| *sector < begun);
        }
        for place in dropped.into_iter().flat_map(|sector| self.sector(sector)).collect::<Vec<_>>() {
            self.cached[place] = self.durable_at(place);
        }
    }

    fn lose_power(&mut self, survival: Survival, rng: &mut SplitMix) {
        self.unwritten.clear();
        let unsynced = std::mem::take(&mut self.unsynced);
        let drawn = rng.below(unsynced.len() as u64 + 1) as usize;
        for (place, sector) in unsynced.into_iter().enumerate() {
            let survives = match survival {
                Survival::Nothing => false,
                Survival::Everything => true,
                Survival::Prefix => place < drawn,
                Survival::Suffix => place >= drawn,
                Survival::Any => rng.one_in(2),
            };
            if survives {
                self.make_durable(sector);
            }
        }
        self.cached = self.durable.clone();
    }

    fn make_durable(&mut self, sector: usize) {
        let bytes = self.sector(sector);
        if self.durable.len() < bytes.end {
            self.durable.resize(bytes.end, 0);
        }
        self.durable[bytes.clone()].copy_from_slice(&self.cached[bytes]);
    }
}

/// Counts down the operations that succeed. Returns whether this one fails.
fn is_spent(left: &mut Option<u64>) -> bool {
    let before = *left;
    *left = before.and_then(|left| left.checked_sub(1));
    before == Some(0)
}

impl Disk for SimDisk {
    type File = SimFile;

    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.state().names.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<SimFile> {
        let image = self.state().names.get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(SimFile { disk: self.clone(), image })
    }

    fn create(&self, name: &str) -> io::Result<SimFile> {
        let mut state = self.state();
        if state.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let is_full = state.is_full;
        state.fail_if(is_full, ENOSPC)?;
        let image = File::default();
        state.change_names(|names| Some(names.insert(name.into(), image.clone())))?;
        Ok(SimFile { disk: self.clone(), image })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let renamed = |names: &mut Names| names.remove(from).map(|file| names.insert(to.into(), file));
        self.state().change_names(renamed).map(drop)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.state().change_names(|names| names.remove(name)).map(drop)
    }

    fn sync_names(&self) -> io::Result<()> {
        let mut state = self.state();
        state.durable_names = state.names.clone();
        state.unsynced_names.clear();
        Ok(())
    }

    fn describe(&self, name: &str) -> String {
        format!("sim/{name}")
    }
}

impl DiskFile for SimFile {
    fn length(&self) -> io::Result<u64> {
        Ok(lock(&self.image).cached.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let start = offset as usize;
        let file = lock(&self.image);
        buffer.copy_from_slice(file.cached.get(start..start + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        let mut file = lock(&self.image);
        let start = offset as usize;
        let end = offset as usize + bytes.len();
        let fails = is_spent(&mut state.writes_left);
        state.fail_if(fails, EIO)?;
        let lacks_space = state.is_full && file.cached.len() < end;
        state.fail_if(lacks_space, ENOSPC)?;
        if file.cached.len() < end {
            file.cached.resize(end, 0);
        }
        file.cached[start..end].copy_from_slice(bytes);
        let sectors = start / SECTOR..end.div_ceil(SECTOR);
        file.unwritten.retain(|sector| !sectors.contains(sector));
        file.begins.retain(|sector| !sectors.contains(sector));
        file.begins.insert(sectors.start);
        file.unsynced.extend(sectors);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        let mut file = lock(&self.image);
        state.syncs += 1;
        let fails = is_spent(&mut state.syncs_left);
        let unsynced = std::mem::take(&mut file.unsynced);
        if fails {
            file.unwritten.extend(unsynced);
        } else {
            unsynced.into_iter().for_each(|sector| file.make_durable(sector));
        }
        state.fail_if(fails, EIO)
    }
}
