//! Backup files: uncompressed tar archives of text files and copies of checkpoints.
//!
//! The lengths and checksums of all parts are known before the first byte is written. So a backup can be streamed, and
//! its first parts can hold the checksums of the others. The caller defines the content of the parts.

use std::collections::{BTreeMap, VecDeque};
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use sha2::{Digest, Sha256};

use crate::StorageError;
use crate::checkpoint::{Outgoing, verify_file};

/// Size of a tar block in bytes.
const BLOCK: usize = 512;
/// Two blocks of zeros end an archive.
const END: [u8; 2 * BLOCK] = [0; 2 * BLOCK];
/// Size of the read buffer in bytes.
const CHUNK: usize = 1 << 20;
/// Maximum number of parts in a backup: one checkpoint per shard, and the files that describe them.
pub const PARTS_MAX: usize = base::limits::SHARDS_MAX as usize + 8;

/// The content of a part.
pub enum Content {
    /// Text.
    Text(Vec<u8>),
    /// A copy of a checkpoint.
    Copy(Outgoing),
}

impl Content {
    fn length(&self) -> u64 {
        match self {
            Content::Text(bytes) => bytes.len() as u64,
            Content::Copy(copy) => copy.snapshot().length,
        }
    }
}

/// A backup to write. Reading it returns the bytes of the file. Each copy of a checkpoint is released once it has been
/// read, or when the value is dropped.
pub struct Backup {
    pieces: VecDeque<Content>,
    offset: u64,
    left: u64,
}

impl Backup {
    /// Returns a backup with these parts, in this order. `made_at` is in seconds since the Unix epoch.
    ///
    /// # Errors
    /// A name is too long for a tar file.
    pub fn new(parts: Vec<(String, Content)>, made_at: u64) -> Result<Backup, StorageError> {
        let mut pieces = VecDeque::new();
        for (name, content) in parts {
            let length = content.length();
            let mut header = tar::Header::new_ustar();
            header.set_path(&name).map_err(|cause| StorageError::failed("name a part of a backup", &name, cause))?;
            header.set_size(length);
            header.set_mode(0o600);
            header.set_mtime(made_at);
            header.set_cksum();
            pieces.push_back(Content::Text(header.as_bytes().to_vec()));
            pieces.push_back(content);
            let padding = length.next_multiple_of(BLOCK as u64) - length;
            pieces.push_back(Content::Text(vec![0; padding as usize]));
        }
        pieces.push_back(Content::Text(END.to_vec()));
        let left = pieces.iter().map(Content::length).sum();
        Ok(Backup { pieces, offset: 0, left })
    }

    /// Returns the number of bytes that are still to be read.
    pub fn left(&self) -> u64 {
        self.left
    }

    /// Writes the backup to a new file, durably. Returns its size in bytes.
    ///
    /// # Errors
    /// The file exists already, or the disk failed or is full.
    pub fn write_to(mut self, path: &Path) -> Result<u64, StorageError> {
        let mut file = NewFile::create(path)?;
        let written = io::copy(&mut self, &mut file);
        let written = written.map_err(|cause| StorageError::failed("write", &path.display().to_string(), cause))?;
        file.finish()?;
        Ok(written)
    }
}

/// A new file that only its owner can read. It has a temporary name until it is complete. Dropping an incomplete file
/// removes it.
pub struct NewFile {
    path: PathBuf,
    partial: PathBuf,
    file: File,
    is_whole: bool,
}

impl NewFile {
    /// Begins a file that gets the name `path` once it is complete.
    ///
    /// # Errors
    /// The file exists already or cannot be created.
    pub fn create(path: &Path) -> Result<NewFile, StorageError> {
        let mut partial = path.as_os_str().to_owned();
        partial.push(".partial");
        let partial = PathBuf::from(partial);
        let create = || -> io::Result<File> {
            if path.try_exists()? {
                let text = "the file exists; choose another name, or delete it";
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, text));
            }
            // In a shared directory, an existing name could be a link to another file.
            crate::aside::remove(&partial)?;
            OpenOptions::new().create_new(true).write(true).mode(0o600).open(&partial)
        };
        let file = create().map_err(|cause| StorageError::failed("create", &path.display().to_string(), cause))?;
        Ok(NewFile { path: path.into(), partial, file, is_whole: false })
    }

    /// Returns the temporary path.
    pub fn partial(&self) -> &Path {
        &self.partial
    }

    /// Syncs the file and renames it to its final name, durably.
    ///
    /// # Errors
    /// The disk failed.
    pub fn finish(mut self) -> Result<(), StorageError> {
        let folder = self.path.parent().filter(|folder| *folder != Path::new("")).unwrap_or(Path::new("."));
        let finish = || -> io::Result<()> {
            self.file.sync_all()?;
            std::fs::rename(&self.partial, &self.path)?;
            File::open(folder)?.sync_all()
        };
        finish().map_err(|cause| StorageError::failed("write", &self.path.display().to_string(), cause))?;
        self.is_whole = true;
        Ok(())
    }
}

impl Write for NewFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        if !self.is_whole {
            // If the file cannot be removed, the next attempt overwrites it.
            let _ = std::fs::remove_file(&self.partial);
        }
    }
}

impl Read for Backup {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(piece) = self.pieces.front() {
            let read = match piece {
                Content::Text(bytes) => {
                    let rest = &bytes[self.offset as usize..];
                    let length = rest.len().min(buffer.len());
                    buffer[..length].copy_from_slice(&rest[..length]);
                    length
                }
                Content::Copy(copy) => copy.read_at(self.offset, buffer).map_err(io::Error::other)?,
            };
            if read > 0 || buffer.is_empty() {
                self.offset += read as u64;
                self.left -= read as u64;
                return Ok(read);
            }
            self.pieces.pop_front();
            self.offset = 0;
        }
        Ok(0)
    }
}

/// A file that is read from beginning to end.
pub struct WholeFile {
    file: File,
    length: u64,
}

impl WholeFile {
    /// Opens the file at `path`.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open(path: &Path) -> Result<WholeFile, StorageError> {
        let open = || -> io::Result<WholeFile> {
            let file = File::open(path)?;
            let length = file.metadata()?.len();
            Ok(WholeFile { file, length })
        };
        open().map_err(|cause| StorageError::failed("read", &path.display().to_string(), cause))
    }

    /// Returns the size in bytes at the time of opening.
    pub fn length(&self) -> u64 {
        self.length
    }
}

impl Read for WholeFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

/// A part of a backup file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// Name of the part.
    pub name: String,
    /// Offset of the part's first byte in the file.
    pub offset: u64,
    /// Length in bytes.
    pub length: u64,
}

/// What [`scan`] keeps of a part.
pub struct ScannedPart {
    /// SHA-256 of the whole part.
    pub sha256: [u8; 32],
    /// Its first bytes.
    pub head: Vec<u8>,
}

/// Reads a backup once to its end, and returns its parts by name. `head_bytes` says how much to keep of a part.
///
/// # Errors
/// The stream fails or is no tar file, or it has more than [`PARTS_MAX`] parts.
pub fn scan(stream: impl Read, head_bytes: impl Fn(&str) -> u64) -> io::Result<BTreeMap<String, ScannedPart>> {
    let (mut archive, mut parts, mut buffer) = (tar::Archive::new(stream), BTreeMap::new(), vec![0; CHUNK]);
    for entry in archive.entries()? {
        if parts.len() == PARTS_MAX {
            return Err(io::Error::other(format!("it has more than {PARTS_MAX} parts")));
        }
        let (mut entry, mut head) = (entry?, Vec::new());
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        entry.by_ref().take(head_bytes(&name)).read_to_end(&mut head)?;
        let mut hash = Sha256::new_with_prefix(&head);
        while let length @ 1.. = entry.read(&mut buffer)? {
            hash.update(&buffer[..length]);
        }
        parts.insert(name, ScannedPart { sha256: hash.finalize().into(), head });
    }
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    Ok(parts)
}

/// An open backup file.
pub struct BackupFile {
    shown: String,
    file: File,
    parts: Vec<Part>,
    /// Why the list of parts is incomplete, if it is.
    broken: Option<String>,
}

impl BackupFile {
    /// Opens a file and lists its parts up to the first invalid header.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn open(path: &Path) -> Result<BackupFile, StorageError> {
        let shown = path.display().to_string();
        let failed = |cause| StorageError::failed("read", &shown, cause);
        let file = File::open(path).map_err(failed)?;
        let size = file.metadata().map_err(failed)?.len();
        let mut parts = Vec::new();
        let mut broken = None;
        let mut archive = tar::Archive::new(&file);
        for entry in archive.entries_with_seek().map_err(failed)? {
            let read = entry.map(|entry| {
                let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
                Part { name, offset: entry.raw_file_position(), length: entry.size() }
            });
            match read {
                Ok(part) if part.offset.saturating_add(part.length) > size => {
                    broken = Some(format!("the file ends in the middle of {}", part.name));
                    break;
                }
                Ok(_) if parts.len() == PARTS_MAX => {
                    broken = Some(format!("the file has more than {PARTS_MAX} parts"));
                    break;
                }
                Ok(part) => parts.push(part),
                Err(cause) => {
                    let after = parts.last().map_or("the start of the file", |part: &Part| part.name.as_str());
                    broken = Some(format!("invalid tar header after {after} ({cause})"));
                    break;
                }
            }
        }
        Ok(BackupFile { shown, file, parts, broken })
    }

    /// Returns the parts.
    pub fn parts(&self) -> &[Part] {
        &self.parts
    }

    /// Returns why the list of parts is incomplete, if it is.
    pub fn broken(&self) -> Option<&str> {
        self.broken.as_deref()
    }

    /// Returns the part `name`.
    pub fn part(&self, name: &str) -> Option<&Part> {
        self.parts.iter().find(|part| part.name == name)
    }

    /// Returns the content of a text part of at most `most` bytes.
    ///
    /// # Errors
    /// The part is longer, or the disk failed.
    pub fn text(&self, part: &Part, most: u64) -> Result<Vec<u8>, StorageError> {
        if part.length > most {
            return Err(self.refused(format!("{} is longer than {most} bytes", part.name)));
        }
        let mut bytes = vec![0; part.length as usize];
        self.file.read_exact_at(&mut bytes, part.offset).map_err(|cause| self.failed(cause))?;
        Ok(bytes)
    }

    /// Returns the SHA-256 of a part.
    ///
    /// # Errors
    /// The disk failed.
    pub fn sha256(&self, part: &Part) -> Result<[u8; 32], StorageError> {
        self.for_each_chunk(part, |_| Ok(()))
    }

    /// Extracts a part to a new file that only its owner can read, and syncs the file but not its directory. Returns
    /// the part's SHA-256.
    ///
    /// # Errors
    /// The file exists already, or a disk failed.
    pub fn extract(&self, part: &Part, to: &Path) -> Result<[u8; 32], StorageError> {
        let shown = to.display().to_string();
        let failed = |cause| StorageError::failed("write", &shown, cause);
        let mut made = OpenOptions::new().create_new(true).write(true).mode(0o600).open(to).map_err(failed)?;
        let hash = self.for_each_chunk(part, |bytes| made.write_all(bytes).map_err(failed))?;
        made.sync_all().map_err(failed)?;
        Ok(hash)
    }

    /// Verifies every row of the checkpoint in a part, and returns the first damage. SQLite reads only whole files, so
    /// this needs space for a copy of the part: beside the backup or, failing that, in the temporary directory.
    ///
    /// # Errors
    /// A disk failed, or neither directory has the space.
    pub fn find_damage(&self, part: &Part) -> Result<Option<String>, StorageError> {
        static NUMBER: AtomicU64 = AtomicU64::new(1);
        let unique = format!("verify-{}-{}", std::process::id(), NUMBER.fetch_add(1, Ordering::Relaxed));
        let copy_to = |path: PathBuf| {
            // The file is never finished, so it is removed when it is dropped.
            let mut copy = NewFile::create(&path)?;
            self.copy(part, &mut copy).map(|()| copy)
        };
        let beside = copy_to(format!("{}.{unique}", self.shown).into());
        let copy = beside.or_else(|_| copy_to(std::env::temp_dir().join(format!("codeq-{unique}"))))?;
        match verify_file(copy.partial()) {
            Err(StorageError::Damaged { what, .. }) => Ok(Some(what)),
            verified => verified.map(|()| None),
        }
    }

    /// Appends a part to a new file.
    ///
    /// # Errors
    /// A disk failed or is full.
    pub fn copy(&self, part: &Part, to: &mut NewFile) -> Result<(), StorageError> {
        let shown = to.partial.display().to_string();
        let write =
            |bytes: &[u8]| to.file.write_all(bytes).map_err(|cause| StorageError::failed("write", &shown, cause));
        self.for_each_chunk(part, write).map(drop)
    }

    /// Reads bytes of a part from `offset` into the buffer. Returns their number, which is 0 at the end of the part.
    ///
    /// # Errors
    /// The disk failed.
    pub fn read_at(&self, part: &Part, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError> {
        let left = usize::try_from(part.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = left.min(buffer.len());
        self.file.read_exact_at(&mut buffer[..length], part.offset + offset).map_err(|cause| self.failed(cause))?;
        Ok(length)
    }

    fn for_each_chunk(
        &self,
        part: &Part,
        mut visit: impl FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<[u8; 32], StorageError> {
        let mut hash = Sha256::new();
        let mut buffer = vec![0; CHUNK];
        let mut done = 0;
        while done < part.length {
            let length = usize::try_from(part.length - done).unwrap_or(CHUNK).min(CHUNK);
            let chunk = &mut buffer[..length];
            self.file.read_exact_at(chunk, part.offset + done).map_err(|cause| self.failed(cause))?;
            hash.update(&*chunk);
            visit(chunk)?;
            done += length as u64;
        }
        Ok(hash.finalize().into())
    }

    fn failed(&self, cause: io::Error) -> StorageError {
        StorageError::failed("read", &self.shown, cause)
    }

    /// Returns an error that names this file.
    pub fn refused(&self, what: impl Into<String>) -> StorageError {
        StorageError::BadBackup { file: self.shown.clone(), what: what.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(folder: &Path) -> PathBuf {
        let path = folder.join("backup.tar");
        let text = |length: usize| Content::Text((0..length).map(|place| place as u8).collect());
        let parts = vec![("first".into(), text(700)), ("empty".into(), text(0)), ("last".into(), text(1024))];
        let backup = Backup::new(parts, 1_767_225_600).expect("the names fit");
        let expected = backup.left();
        assert_eq!(backup.write_to(&path).expect("it can be written"), expected);
        path
    }

    /// Goal: all parts read back. If a part is cut off or has a damaged header, the parts before it are still listed.
    #[test]
    fn parts_read_back_and_what_is_cut_off_is_known() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = write(folder.path());
        let file = BackupFile::open(&path).expect("it opens");
        let names: Vec<(&str, u64)> = file.parts().iter().map(|part| (part.name.as_str(), part.length)).collect();
        assert_eq!((names, file.broken()), (vec![("first", 700), ("empty", 0), ("last", 1024)], None));
        let first = file.part("first").expect("it is there");
        let bytes = file.text(first, 700).expect("it can be read");
        assert_eq!(<[u8; 32]>::from(Sha256::digest(&bytes)), file.sha256(first).expect("it can be read"));
        assert!(file.text(first, 699).is_err());
        let copy = folder.path().join("copy");
        file.extract(first, &copy).expect("it can be written");
        assert_eq!(std::fs::read(&copy).expect("it can be read"), bytes);
        assert!(file.extract(first, &copy).is_err(), "an existing file is not overwritten");

        let whole = std::fs::read(&path).expect("it can be read");
        std::fs::write(&path, &whole[..whole.len() - 2000]).expect("it can be written");
        let cut = BackupFile::open(&path).expect("it opens");
        assert!(
            cut.part("last").is_none() && cut.broken().is_some_and(|why| why.contains("last")),
            "{:?}",
            cut.broken()
        );
        let mut damaged = whole;
        damaged[512 + 1024 + 3] ^= 1;
        std::fs::write(&path, &damaged).expect("it can be written");
        let damaged = BackupFile::open(&path).expect("it opens");
        assert!(damaged.broken().is_some_and(|why| why.contains("after first")), "{:?}", damaged.broken());
    }

    /// Goal: a backup does not overwrite an existing file, and a refused backup leaves no file behind.
    #[test]
    fn a_file_that_is_there_stays() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = write(folder.path());
        let again = Backup::new(vec![("other".into(), Content::Text(vec![1]))], 0).expect("the name fits");
        let refused = again.write_to(&path).expect_err("it is refused");
        assert!(refused.to_string().contains("backup.tar"), "{refused}");
        assert_eq!(std::fs::read_dir(folder.path()).expect("it can be listed").count(), 1);
    }
}
