//! Replaces the content of a data directory. The old content is first copied to a folder inside the directory. During
//! the replacement the directory has no identity file, so no node can start with partial content. The file `recovering`
//! names the copy until the replacement is complete.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use base::ShardId;

use crate::StorageError;
use crate::identity::{DataDir, FOUNDING, IDENTITY, LOCK, LOG, RECOVERING};
use crate::wal::EXTENT;

/// Returns the path of a shard's checkpoint in a data directory.
pub fn checkpoint_file(directory: &Path, shard: ShardId) -> PathBuf {
    directory.join(format!("shard-{shard}.sqlite"))
}

/// Gives a shard's damaged checkpoint and its SQLite log second names, under which they remain when a snapshot replaces
/// them. Needs no disk space at once. Only the latest damaged file of a shard is kept. Returns its path.
///
/// # Errors
/// The disk failed, or the file system has no hard links.
pub fn keep_damaged(directory: &Path, shard: ShardId) -> Result<PathBuf, StorageError> {
    let file = checkpoint_file(directory, shard);
    let kept = directory.join(format!("damaged-shard-{shard}.sqlite"));
    let link = || -> io::Result<()> {
        for extension in ["sqlite", "sqlite-wal", "sqlite-shm"] {
            remove(&kept.with_extension(extension))?;
        }
        std::fs::hard_link(&file, &kept)?;
        match std::fs::hard_link(file.with_extension("sqlite-wal"), kept.with_extension("sqlite-wal")) {
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
            linked => linked,
        }
    };
    link().map_err(|cause| StorageError::failed("create", &kept.display().to_string(), cause))?;
    Ok(kept)
}

impl DataDir {
    /// Copies all files except the lock file and earlier copies into the new folder `folder` inside the directory,
    /// durably.
    ///
    /// # Errors
    /// The folder exists already, or the disk failed or is full.
    pub fn copy_aside(&self, folder: &str) -> Result<PathBuf, StorageError> {
        let to = self.path().join(folder);
        let copy = || -> io::Result<()> {
            DirBuilder::new().mode(0o700).create(&to)?;
            for entry in std::fs::read_dir(self.path())? {
                let entry = entry?;
                let name = entry.file_name();
                let kind = entry.file_type()?;
                let is_folder = kind.is_dir();
                if is_folder && name == "wal" {
                    DirBuilder::new().mode(0o700).create(to.join(&name))?;
                    for segment in std::fs::read_dir(entry.path())? {
                        let segment = segment?;
                        copy_file(&segment.path(), &to.join(&name).join(segment.file_name()))?;
                    }
                    File::open(to.join(&name))?.sync_all()?;
                } else if kind.is_file() && name != LOCK {
                    copy_file(&entry.path(), &to.join(&name))?;
                }
            }
            File::open(&to)?.sync_all()?;
            File::open(self.path())?.sync_all()
        };
        copy().map_err(|cause| StorageError::failed("copy the data directory to", &to.display().to_string(), cause))?;
        Ok(to)
    }

    /// Moves the log and the checkpoints into the folder `folder` inside the directory, durably. The folder becomes a
    /// data directory with the same identity. Needs no disk space.
    ///
    /// # Errors
    /// The disk failed.
    pub fn move_aside(&self, folder: &str) -> Result<PathBuf, StorageError> {
        let to = self.path().join(folder);
        let shift = || -> io::Result<()> {
            DirBuilder::new().recursive(true).mode(0o700).create(to.join(LOG))?;
            // The log's folder stays, because it may be a mount point or a link.
            for segment in std::fs::read_dir(self.path().join(LOG))? {
                let segment = segment?;
                let target = to.join(LOG).join(segment.file_name());
                if segment.file_type()?.is_file() && std::fs::rename(segment.path(), &target).is_err() {
                    copy_file(&segment.path(), &target)?;
                    remove(&segment.path())?;
                }
            }
            for entry in std::fs::read_dir(self.path())? {
                let entry = entry?;
                match &*entry.file_name().to_string_lossy() {
                    // The originals keep this member from starting until the directory has another identity.
                    name @ (IDENTITY | EXTENT) => copy_file(&entry.path(), &to.join(name))?,
                    name if name == FOUNDING || name.starts_with("shard-") => {
                        std::fs::rename(entry.path(), to.join(name))?;
                    }
                    _ => {}
                }
            }
            let folders = [to.join(LOG), to.clone(), self.path().join(LOG), self.path().to_owned()];
            folders.iter().try_for_each(|folder| File::open(folder)?.sync_all())
        };
        shift().map_err(|cause| StorageError::failed("move the data to", &to.display().to_string(), cause))?;
        Ok(to)
    }

    /// Replaces everything in the directory, except folders with copies, with these checkpoints. No node can start with
    /// the directory until it has an identity again. `copy` is the folder with the old content, from which an operator
    /// can repeat the recovery; see [`crate::identity::interrupted`].
    ///
    /// # Errors
    /// The disk failed.
    pub fn put_in_place(&self, copy: &Path, checkpoints: &[(ShardId, PathBuf)]) -> Result<(), StorageError> {
        let folder = copy.file_name().expect("a copy is a folder in the directory").to_string_lossy();
        self.replace(RECOVERING, folder.as_bytes())?;
        let replace = || -> io::Result<()> {
            remove(&self.path().join("identity"))?;
            File::open(self.path())?.sync_all()?;
            remove(&self.path().join("founding"))?;
            match std::fs::remove_dir_all(self.path().join("wal")) {
                Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
                _ => {}
            }
            for (shard, file) in checkpoints {
                let place = checkpoint_file(self.path(), *shard);
                for suffix in ["", "-wal", "-shm", "-journal"] {
                    let mut name = place.as_os_str().to_owned();
                    name.push(suffix);
                    remove(Path::new(&name))?;
                }
                remove(&crate::dispute::file(self.path(), *shard))?;
                std::fs::rename(file, &place)?;
            }
            File::open(self.path())?.sync_all()
        };
        let shown = self.path().display().to_string();
        replace().map_err(|cause| StorageError::failed("install checkpoints in", &shown, cause))
    }
}

impl DataDir {
    /// Completes the replacement. Call it once the directory has its checkpoints and its identity.
    ///
    /// # Errors
    /// The disk failed.
    pub fn settled(&self) -> Result<(), StorageError> {
        discard(&self.path().join(RECOVERING))
    }
}

/// Removes a file if it exists.
///
/// # Errors
/// The disk failed.
pub fn discard(path: &Path) -> Result<(), StorageError> {
    remove(path).map_err(|cause| StorageError::failed("remove", &path.display().to_string(), cause))
}

pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(()),
        done => done,
    }
}

fn copy_file(from: &Path, to: &Path) -> io::Result<()> {
    std::fs::copy(from, to)?;
    File::open(to)?.sync_all()
}
