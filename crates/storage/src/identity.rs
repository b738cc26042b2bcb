//! The identity of a data directory. The node writes it when it creates the directory and when it joins a cluster, and
//! compares it at every start. This module also keeps the founding of a cluster that the node has accepted, and the
//! lock that excludes other processes.
//!
//! The identity file is text that an operator can read: one `name = value` per line. Its last line is the checksum of
//! the lines above.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use base::checksum::crc32c;
use base::rng::mix_all;
use base::{Incarnation, ScheduleTime};

use crate::StorageError;
use crate::disk::{Disk, RealDisk};
use crate::space::release_for_start;
use crate::wal::ExtentFile;

pub(crate) const IDENTITY: &str = "identity";
pub(crate) const FOUNDING: &str = "founding";
const RETIRED: &str = "retired";
pub(crate) const LOCK: &str = "lock";
/// The file that names the folder with the old content during a recovery.
pub(crate) const RECOVERING: &str = "recovering";
pub(crate) const LOG: &str = "wal";
const FORMAT: u64 = 1;

/// The identity of a data directory. All fields are fixed when the directory is created, except the cluster, which is
/// set once, when the node joins one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Name of the node.
    pub node: String,
    /// Incarnation of the data directory, which is also the node's Raft id.
    pub incarnation: Incarnation,
    /// Id of the cluster. 0 if the node belongs to no cluster yet.
    pub cluster: u128,
    /// Incarnation of the cluster, which is part of every task id. 0 if the node belongs to no cluster yet.
    pub cluster_incarnation: Incarnation,
    /// Number of shards of the cluster.
    pub shards: u16,
    /// Storage provider: `sqlite`.
    pub provider: String,
    /// Creation time.
    pub created_at: ScheduleTime,
}

impl Identity {
    /// Returns the file that records the extent of this member's log, in its data directory.
    pub fn log_extent<D: Disk>(&self, directory: D) -> ExtentFile<D> {
        let owner = mix_all(&[self.incarnation.0, self.cluster as u64, (self.cluster >> 64) as u64]);
        ExtentFile::new(directory, owner)
    }
}

/// Returns the identity of a data directory without locking it. Returns `None` if the directory is new or does not
/// exist.
///
/// # Errors
/// The identity file cannot be read, or is damaged.
pub fn recorded(directory: &Path) -> Result<Option<Identity>, StorageError> {
    let path = directory.join(IDENTITY);
    let shown = path.display().to_string();
    match std::fs::read_to_string(&path) {
        Ok(text) => parse(&text).map(Some).map_err(|what| StorageError::damaged(&shown, None, what)),
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(cause) if cause.kind() == std::io::ErrorKind::InvalidData => {
            Err(StorageError::damaged(&shown, None, "the file is not valid UTF-8"))
        }
        Err(cause) => Err(StorageError::failed("read", &shown, cause)),
    }
}

/// A data directory that this process has locked. Dropping it releases the lock.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    _lock: File,
}

impl DataDir {
    /// Locks the directory, and creates it if necessary. Syncs the names in the directory and the directory's own name,
    /// because an earlier process may have stopped between changing a name and syncing it.
    ///
    /// # Errors
    /// The directory cannot be created or written to, or another process has locked it.
    pub fn open(path: &Path) -> Result<DataDir, StorageError> {
        let shown = path.display().to_string();
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(path)
            .map_err(|cause| StorageError::failed("create the data directory", &shown, cause))?;
        let lock_path = path.join(LOCK);
        let lock_shown = lock_path.display().to_string();
        let mut lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .read(true)
            .write(true)
            .mode(0o600)
            .open(&lock_path)
            .map_err(|cause| StorageError::failed("open the lock file", &lock_shown, cause))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut holder = String::new();
                // The holder writes its process id after locking the file, so the file may still be empty.
                let _ = lock.read_to_string(&mut holder);
                let holder = match holder.trim() {
                    "" => "another process".into(),
                    id => format!("process {id}"),
                };
                return Err(StorageError::Locked { file: lock_shown, holder });
            }
            Err(TryLockError::Error(cause)) => return Err(StorageError::failed("lock", &lock_shown, cause)),
        }
        release_for_start(path)?;
        // The file keeps its block, which a full disk would not give it again.
        let id = format!("{}\n", std::process::id());
        let written = lock.write_all(id.as_bytes()).and_then(|()| lock.set_len(id.len() as u64));
        written.map_err(|cause| StorageError::failed("write", &lock_shown, cause))?;
        let directory = DataDir { path: path.into(), _lock: lock };
        directory.sync_names().map_err(|cause| StorageError::failed("sync", &shown, cause))?;
        Ok(directory)
    }

    fn sync_names(&self) -> std::io::Result<()> {
        if !self.path.join(IDENTITY).try_exists()? {
            // The directory is new, and the folders above it may be new too.
            for folder in folders_above(&self.path)? {
                match File::open(&folder) {
                    // This user cannot have created a folder that it cannot read.
                    Err(cause) if cause.kind() == std::io::ErrorKind::PermissionDenied => {}
                    opened => opened?.sync_all()?,
                }
            }
        }
        File::open(&self.path)?.sync_all()
    }

    /// Returns the directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the disk of the log, which is a folder in this directory. The folder's name is durable.
    ///
    /// # Errors
    /// The folder cannot be created, or the directory cannot be synced.
    pub fn log_disk(&self) -> Result<RealDisk, StorageError> {
        let folder = self.path.join(LOG);
        let shown = folder.display().to_string();
        match std::fs::create_dir(&folder) {
            Ok(()) => {}
            Err(cause) if cause.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(cause) => return Err(StorageError::failed("make", &shown, cause)),
        }
        // This also applies to an existing folder: an earlier process may have stopped before the sync.
        let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.map_err(|cause| StorageError::failed("sync the name of", &shown, cause))?;
        Ok(RealDisk::new(folder))
    }

    /// Returns the identity. Returns `None` if the directory is new.
    ///
    /// # Errors
    /// The identity cannot be read, or the directory holds other files but no identity.
    pub fn identity(&self) -> Result<Option<Identity>, StorageError> {
        if let Some(identity) = recorded(&self.path)? {
            return Ok(Some(identity));
        }
        let strange = self.foreign_files()?;
        if strange.is_empty() {
            return Ok(None);
        }
        let what = match interrupted(&self.path)? {
            Some(_) => {
                "it has no identity file, because `codeq recover apply` was interrupted; run that command again".into()
            }
            None => format!("it has no identity file, but holds {}; choose an empty directory", strange.join(", ")),
        };
        Err(StorageError::Foreign { directory: self.path.display().to_string(), what })
    }

    /// Writes the identity, durably. The node calls this when it creates the directory and when it joins a cluster.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn found(&self, identity: &Identity) -> Result<(), StorageError> {
        self.replace(IDENTITY, format(identity).as_bytes())
    }

    /// Stores the founding of a cluster that this node has accepted, durably.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn accept_founding(&self, founding: &[u8]) -> Result<(), StorageError> {
        let mut bytes = founding.to_vec();
        bytes.extend_from_slice(&crc32c(0, founding).to_le_bytes());
        self.replace(FOUNDING, &bytes)
    }

    /// Returns the founding that this node has accepted.
    ///
    /// # Errors
    /// The file cannot be read, or is damaged.
    pub fn founding(&self) -> Result<Option<Vec<u8>>, StorageError> {
        let path = self.path.join(FOUNDING);
        let shown = path.display().to_string();
        let mut bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(StorageError::failed("read", &shown, cause)),
        };
        let checksum = bytes.len().checked_sub(4).map(|length| bytes.split_off(length));
        if checksum.as_deref() != Some(crc32c(0, &bytes).to_le_bytes().as_slice()) {
            return Err(StorageError::damaged(&shown, None, "the checksum does not match"));
        }
        Ok(Some(bytes))
    }

    /// Marks the directory, durably, as that of a former member. No node can start with it again. `how` is one word,
    /// such as `left`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn retire(&self, how: &str) -> Result<(), StorageError> {
        self.replace(RETIRED, format!("{how}\n").as_bytes())
    }

    /// Returns the word that [`DataDir::retire`] has stored.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn retired(&self) -> Result<Option<String>, StorageError> {
        let path = self.path.join(RETIRED);
        match std::fs::read(&path) {
            Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).trim().into())),
            Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(StorageError::failed("read", &path.display().to_string(), cause)),
        }
    }

    /// Replaces the file `name`, durably. After a crash the file has either its old or its new content.
    pub(crate) fn replace(&self, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
        replace_file(&self.path, name, bytes)
    }

    /// Returns up to five names of files that a new directory does not have. Empty folders, such as mount points, and
    /// files of an interrupted creation do not count.
    fn foreign_files(&self) -> Result<Vec<String>, StorageError> {
        let shown = self.path.display().to_string();
        let failed = |cause| StorageError::failed("list", &shown, cause);
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_empty = || std::fs::read_dir(entry.path()).is_ok_and(|mut within| within.next().is_none());
            if !matches!(name.as_str(), LOCK | "identity.new" | "founding.new" | "lost+found") && !is_empty() {
                names.push(name);
            }
        }
        names.sort();
        names.truncate(5);
        Ok(names)
    }
}

/// Replaces the file `name` in `directory` atomically and durably.
pub(crate) fn replace_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), StorageError> {
    let path = directory.join(name);
    let temporary = directory.join(format!("{name}.new"));
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new().create(true).truncate(true).write(true).mode(0o600).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()?;
        std::fs::rename(&temporary, &path)?;
        File::open(directory)?.sync_all()
    };
    write().map_err(|cause| StorageError::failed("write", &path.display().to_string(), cause))
}

/// Returns the folders above a directory, nearest first, up to the mount point.
fn folders_above(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let directory = directory.canonicalize()?;
    let device = directory.metadata()?.dev();
    let is_same = |folder: &&Path| folder.metadata().is_ok_and(|found| found.dev() == device);
    Ok(directory.ancestors().skip(1).take_while(is_same).map(Path::to_owned).collect())
}

fn format(identity: &Identity) -> String {
    let mut text = format!(
        "# Whose data this is. Written by codeq once; never edit it, never copy it to another node.\n\
         format = {FORMAT}\n\
         node = {}\n\
         incarnation = {}\n\
         cluster = {:032x}\n\
         cluster_incarnation = {}\n\
         shards = {}\n\
         provider = {}\n\
         created_at_ms = {}\n",
        identity.node,
        identity.incarnation,
        identity.cluster,
        identity.cluster_incarnation,
        identity.shards,
        identity.provider,
        identity.created_at.0,
    );
    let checksum = crc32c(0, text.as_bytes());
    text.push_str(&format!("checksum = {checksum:08x}\n"));
    text
}

fn parse(text: &str) -> Result<Identity, String> {
    let (body, last) = text.trim_end().rsplit_once('\n').ok_or("the file is too short")?;
    let expected = format!("checksum = {:08x}", crc32c(0, format!("{body}\n").as_bytes()));
    let field = |name: &str| {
        let mut lines = body.lines().filter_map(|line| line.split_once(" = "));
        lines.find(|(known, _)| *known == name).map(|(_, value)| value).ok_or(format!("the field {name} is missing"))
    };
    let number = |name: &str| field(name)?.parse::<u64>().map_err(|_| format!("{name} is not a number"));
    let incarnation = |name: &str| {
        u64::from_str_radix(field(name)?, 16).map(Incarnation).map_err(|_| format!("{name} is not an incarnation"))
    };
    let format = number("format")?;
    if format > FORMAT {
        return Err(format!(
            "the file has format {format}, but this program reads formats up to {FORMAT}; use a newer program"
        ));
    }
    if last != expected {
        return Err("the checksum does not match".into());
    }
    Ok(Identity {
        node: field("node")?.into(),
        incarnation: incarnation("incarnation")?,
        cluster: u128::from_str_radix(field("cluster")?, 16).map_err(|_| "cluster is not an id")?,
        cluster_incarnation: incarnation("cluster_incarnation")?,
        shards: u16::try_from(number("shards")?).map_err(|_| "shards is out of range")?,
        provider: field("provider")?.into(),
        created_at: ScheduleTime(number("created_at_ms")?),
    })
}

/// Returns the copy of the old content if [`DataDir::put_in_place`] was called and the directory has no identity yet.
///
/// # Errors
/// A file cannot be read.
pub fn interrupted(directory: &Path) -> Result<Option<PathBuf>, StorageError> {
    let path = directory.join(RECOVERING);
    let folder = match std::fs::read_to_string(&path) {
        Err(cause) if cause.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|cause| StorageError::failed("read", &path.display().to_string(), cause))?,
    };
    let is_settled = recorded(directory)?.is_some();
    Ok((!is_settled).then(|| directory.join(folder)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity {
            node: "node-a".into(),
            incarnation: Incarnation(0x0123_4567_89ab_cdef),
            cluster: 0x0011_2233_4455_6677_8899_aabb_ccdd_eeff,
            cluster_incarnation: Incarnation(0xfedc_ba98_7654_3210),
            shards: 4,
            provider: "sqlite".into(),
            created_at: ScheduleTime(1_767_225_600_000),
        }
    }

    #[test]
    fn an_identity_reads_back_and_no_damage_goes_unnoticed() {
        let text = format(&identity());
        assert_eq!(parse(&text), Ok(identity()));
        for place in 0..text.len() - 1 {
            let mut bytes = text.clone().into_bytes();
            bytes[place] ^= 1;
            let Ok(damaged) = String::from_utf8(bytes) else {
                continue;
            };
            assert!(parse(&damaged).is_err(), "a flip at {place} went unnoticed: {damaged}");
        }
        assert!(parse("").is_err());
        assert!(parse(&text[..text.len() / 2]).is_err());
    }

    #[test]
    fn a_founding_reads_back_and_damage_is_named() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let directory = DataDir::open(folder.path()).expect("it can be opened");
        assert!(directory.founding().expect("it can be read").is_none());
        directory.accept_founding(b"founding").expect("it can be written");
        assert_eq!(directory.founding().expect("it can be read").as_deref(), Some(b"founding".as_slice()));
        std::fs::write(folder.path().join(FOUNDING), b"foundin").expect("it can be written");
        assert!(directory.founding().is_err());
    }

    /// Goal: a directory with empty folders is new. A directory with one file is not.
    #[test]
    fn a_directory_with_empty_folders_is_new() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let within = folder.path().join("artifacts");
        std::fs::create_dir(&within).expect("a folder can be made");
        let directory = DataDir::open(folder.path()).expect("it can be opened");
        assert_eq!(directory.identity().expect("it is new"), None);
        std::fs::write(within.join("a"), b"a").expect("it can be written");
        let refusal = directory.identity().expect_err("it holds a file").to_string();
        assert!(refusal.contains("holds artifacts"), "{refusal}");
    }

    /// Goal: opening a new directory syncs every folder above it, so that the names of all created folders are durable.
    #[test]
    fn the_folders_that_hold_a_new_directory_are_synced() {
        let root = tempfile::tempdir().expect("a folder can be made");
        let root = root.path().canonicalize().expect("it exists");
        let path = root.join("made/for/it");
        drop(DataDir::open(&path).expect("it can be made"));
        let above = folders_above(&path).expect("it exists");
        assert_eq!(above[..3], [root.join("made/for"), root.join("made"), root]);
    }

    #[test]
    fn a_retired_directory_stays_so() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let directory = DataDir::open(folder.path()).expect("it can be opened");
        assert_eq!(directory.retired().expect("it can be read"), None);
        directory.retire("left").expect("it can be written");
        drop(directory);
        let directory = DataDir::open(folder.path()).expect("it can be opened");
        assert_eq!(directory.retired().expect("it can be read").as_deref(), Some("left"));
    }

    #[test]
    fn a_newer_format_is_named_as_such() {
        let text = format(&identity()).replace("format = 1", "format = 2");
        let refusal = parse(&text).expect_err("it is refused");
        assert!(refusal.contains("use a newer program"), "{refusal}");
    }

    #[test]
    fn the_format_is_the_one_on_record() {
        let golden = "testdata/identity-v1.txt";
        let text = format(&identity());
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            std::fs::write(golden, &text).expect("it can be written");
        }
        assert_eq!(text, std::fs::read_to_string(golden).expect("the file exists"));
    }
}
