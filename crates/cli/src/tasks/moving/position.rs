//! Lets an interrupted import continue, instead of sending the whole file again.
//!
//! The import keeps `FILE.position` until it is complete. That file has one [`Mark`] for each queue so far. Skipping a
//! task that the cluster lacks would lose it, so a mark counts only if the lines before it are unchanged, and if the
//! cluster has its task and those of all earlier marks. Everything else is sent again, and found by its key.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::Context;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::output;
use crate::tasks::moving::file::{self, Line, QueueName};

/// The first lines of an export.
#[derive(Default)]
pub(super) struct Prefix {
    pub(super) lines: u64,
    hasher: Sha256,
}

impl Prefix {
    pub(super) fn add(&mut self, line: &Line) {
        self.lines += 1;
        self.hasher.update(serde_json::to_vec(line).expect("a line was read from JSON"));
    }

    pub(super) fn digest(&self) -> String {
        self.hasher.clone().finalize().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// How far the import of a queue has come.
#[derive(Serialize, Deserialize)]
pub(super) struct Mark {
    /// The number of lines of the export that are imported, and their digest.
    pub(super) lines: u64,
    pub(super) digest: String,
    /// The number of their tasks that the cluster has, and of those that had expired.
    pub(super) existing: u64,
    pub(super) expired: u64,
    pub(super) queue: QueueName,
    /// The id of the queue's last task in the new cluster.
    pub(super) task: String,
}

/// The file with the marks of an export.
pub(super) struct Position {
    /// `None` after a write has failed.
    path: Option<PathBuf>,
    file: Option<File>,
    /// The queue of the last mark, and the offset of that mark.
    last: Option<(QueueName, u64)>,
    bytes: u64,
}

impl Position {
    pub(super) fn beside(export: &Path) -> Position {
        Position { path: Some(export.with_added_extension("position")), file: None, last: None, bytes: 0 }
    }

    /// Returns the marks of an earlier import, as far as the export still has their lines.
    pub(super) fn earlier_marks(&self, export: &Path) -> anyhow::Result<Vec<Mark>> {
        let text = self.path.as_ref().and_then(|path| std::fs::read(path).ok()).unwrap_or_default();
        let marks = text.split(|byte| *byte == b'\n').map_while(|line| serde_json::from_slice::<Mark>(line).ok());
        let (mut lines, mut prefix, mut valid) = (file::read(export)?, Prefix::default(), Vec::new());
        for mark in marks {
            for line in lines.by_ref().take(mark.lines.saturating_sub(prefix.lines) as usize) {
                prefix.add(&line?);
            }
            if (prefix.lines, &prefix.digest()) != (mark.lines, &mark.digest) {
                break;
            }
            valid.push(mark);
        }
        Ok(valid)
    }

    /// Records a mark. It replaces the last one if that is of the same queue.
    pub(super) fn record(&mut self, mark: &Mark) {
        let Some(path) = self.path.clone() else { return };
        if let Err(why) = self.write(&path, mark) {
            let path = path.display();
            output::note(&format!("note: cannot write {path}: {why}; a repeated import will send all tasks again"));
            self.path = None;
        }
    }

    fn write(&mut self, path: &Path, mark: &Mark) -> io::Result<()> {
        let open = || File::options().write(true).create(true).truncate(false).mode(0o600).open(path);
        let file = self.file.take().map_or_else(open, Ok)?;
        let offset = self.last.take().filter(|(queue, _)| *queue == mark.queue).map_or(self.bytes, |(_, at)| at);
        let line = serde_json::to_string(mark)? + "\n";
        file.write_all_at(line.as_bytes(), offset)?;
        self.bytes = offset + line.len() as u64;
        file.set_len(self.bytes)?;
        (self.file, self.last) = (Some(file), Some((mark.queue.clone(), offset)));
        Ok(())
    }

    /// Deletes the file, because the import is complete.
    pub(super) fn remove(self) -> anyhow::Result<()> {
        let Some(path) = self.path.filter(|_| self.file.is_some()) else { return Ok(()) };
        std::fs::remove_file(&path).with_context(|| format!("cannot delete {}", path.display()))
    }
}
