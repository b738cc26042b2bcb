//! Returns unused disk space of a checkpoint file to the file system.
//!
//! SQLite keeps free pages in a stack of *trunk* pages, each of which lists about a thousand *leaf* pages. It never
//! reads a leaf page, so a hole can take its place (<https://www.sqlite.org/fileformat2.html#the_freelist>). That moves
//! no data, needs no free space, and works for the files of every release. `auto_vacuum` would need a rewrite of older
//! files, and `VACUUM` needs room for a copy, so only a nearly empty file is rewritten.
//!
//! A page gets a hole only while the main file alone holds the current version, durably. Neither a reader nor the
//! recovery after a crash can then see a version in which the page was in use.
//!
//! Steady load takes pages from the top of the stack and puts them back. Only the pages below, which a whole period has
//! not touched, are returned. Likewise, SQLite's log is truncated only if a period has used less than half of it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use base::{Millis, Mono};
use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::interface::Reclaimed;
use crate::checkpoint::sqlite::open::error;
use crate::checkpoint::sqlite::state::SqliteCheckpoint;
use crate::checkpoint::sqlite::usage::Usage;
use crate::checkpoint::sqlite::{caches, install};
use crate::connection::BUSY_MAX;
use crate::space::space;

/// Unused space that is not worth a step, in bytes.
const SLACK_BYTES: u64 = 1 << 20;

/// Time after which a step begins no further trunk page.
const STEP_MAX: Duration = Duration::from_millis(20);

/// Maximum size of the used pages of a file that is rewritten, in bytes. The rewrite holds them in memory.
const REWRITE_BYTES_MAX: u64 = 4 << 20;

/// Returns the value of a pragma that is a count.
pub(super) fn number(connection: &Connection, pragma: &str) -> rusqlite::Result<u64> {
    let mut statement = connection.prepare_cached(&format!("PRAGMA {pragma}"))?;
    statement.query_row([], |row| row.get::<_, i64>(0)).map(i64::unsigned_abs)
}

impl SqliteCheckpoint {
    /// See [`crate::checkpoint::Checkpoint::reclaim`].
    pub(super) fn reclaim_step(&mut self, now: Mono, period: Millis) -> Result<Reclaimed, StorageError> {
        if self.in_transaction {
            return Ok(Reclaimed::All);
        }
        let (page_bytes, free_pages) = (self.number("page_size")?, self.number("freelist_count")?);
        self.usage.on_free_pages(free_pages);
        self.usage.maybe_end_period(now, period, free_pages);
        let idle_bytes = self.usage.idle.saturating_sub(self.usage.returned) * page_bytes;
        let has_idle_pages = idle_bytes >= SLACK_BYTES || self.usage.is_unfinished;
        let log_bytes = std::fs::metadata(install::log_of(&self.path)).map_or(0, |log| log.len());
        let log_needed = self.usage.log_pages[0].max(self.usage.log_pages[1]) * page_bytes;
        let has_idle_log = log_bytes >= 2 * log_needed + SLACK_BYTES;
        if !has_idle_pages && !has_idle_log {
            return Ok(Reclaimed::All);
        }
        self.adopt_log()?;
        let version = self.number("data_version")?;
        if !self.keep_log()?.is_copied {
            return Ok(Reclaimed::All);
        }
        if has_idle_log {
            self.truncate_log()?;
        }
        if has_idle_pages { self.return_pages(version) } else { Ok(Reclaimed::All) }
    }

    /// After the revocation of a pin, empties SQLite's log as soon as no reader holds it, and allows pins again.
    pub(super) fn resume_pins(&mut self) -> Result<(), StorageError> {
        if self.in_transaction || !self.pins.is_paused() {
            return Ok(());
        }
        self.adopt_log()?;
        if self.keep_log()?.is_copied {
            self.truncate_log()?;
            self.pins.resume();
        }
        Ok(())
    }

    /// Returns some idle pages. `version` is SQLite's data version from before its log was copied.
    fn return_pages(&mut self, version: u64) -> Result<Reclaimed, StorageError> {
        let (page_bytes, page_count) = (self.number("page_size")?, self.number("page_count")?);
        self.connection.execute_batch("BEGIN IMMEDIATE").map_err(error(&self.path, "write"))?;
        let punched = self.number("data_version").and_then(|current| {
            // Another program has written since, so the main file is not the current version.
            if current != version {
                return Ok(Reclaimed::All);
            }
            FreeList { file: &self.file, path: &self.path, page_bytes, page_count }.punch(&mut self.usage)
        });
        self.connection.execute_batch("ROLLBACK").map_err(error(&self.path, "write"))?;
        let punched = punched?;
        self.usage.is_unfinished = matches!(punched, Reclaimed::Part);
        if !self.usage.is_unfinished && self.is_worth_rewriting(page_bytes, page_count)? {
            self.rewrite()?;
        }
        Ok(punched)
    }

    /// Whether the file is nearly empty and mostly idle, and the disk has room for the rewrite.
    fn is_worth_rewriting(&self, page_bytes: u64, page_count: u64) -> Result<bool, StorageError> {
        let used_bytes = page_count.saturating_sub(self.number("freelist_count")?) * page_bytes;
        let has_room = space(&self.path).is_ok_and(|space| space.free >= 4 * used_bytes + SLACK_BYTES);
        Ok(used_bytes <= REWRITE_BYTES_MAX && self.usage.idle >= page_count / 2 && has_room)
    }

    /// Shortens the file to its used pages, in one transaction.
    fn rewrite(&mut self) -> Result<(), StorageError> {
        self.connection.execute_batch("VACUUM").map_err(error(&self.path, "write"))?;
        caches::release(&self.connection);
        self.usage.on_free_pages(0);
        self.keep_log().map(drop)
    }

    /// Truncates SQLite's log, unless a reader uses it.
    pub(super) fn truncate_log(&self) -> Result<(), StorageError> {
        let failed = error(&self.path, "write");
        self.connection.busy_timeout(Duration::ZERO).map_err(&failed)?;
        let truncated = self.connection.query_row("PRAGMA wal_checkpoint(TRUNCATE)", [], |_| Ok(()));
        self.connection.busy_timeout(BUSY_MAX).and(truncated).map_err(&failed)
    }

    fn number(&self, pragma: &str) -> Result<u64, StorageError> {
        number(&self.connection, pragma).map_err(error(&self.path, "read"))
    }
}

/// The free pages of a main file that holds the current version.
struct FreeList<'a> {
    file: &'a File,
    path: &'a Path,
    page_bytes: u64,
    page_count: u64,
}

/// A trunk page.
struct Trunk {
    page: u64,
    leaves: u64,
}

/// Offset of the first trunk page's number in the file's header. The number of free pages follows it.
const FREE_LIST_OFFSET: u64 = 32;

impl FreeList<'_> {
    /// Punches holes for the idle pages that were not returned yet, for about [`STEP_MAX`].
    fn punch(&self, usage: &mut Usage) -> Result<Reclaimed, StorageError> {
        let trunks = self.trunks()?;
        let start = Instant::now();
        let mut top = 0;
        for trunk in trunks.iter().rev() {
            top += trunk.leaves + 1;
            if top > usage.idle {
                break;
            }
            if top <= usage.returned {
                continue;
            }
            if let Err(cause) = self.punch_pages(&self.leaves(trunk)?) {
                (usage.returned, usage.kept_page_bytes) = (usage.idle, self.page_bytes);
                let file = self.path.display().to_string();
                return Ok(Reclaimed::Refused(StorageError::failed("return the free pages of", &file, cause)));
            }
            (usage.returned, usage.kept_page_bytes) = (top, 0);
            if start.elapsed() >= STEP_MAX {
                return Ok(Reclaimed::Part);
            }
        }
        // The remaining idle pages share a trunk with pages that the load uses. They wait for a later period.
        usage.returned = usage.idle;
        Ok(Reclaimed::All)
    }

    /// Punches one hole for each run of consecutive pages.
    fn punch_pages(&self, sorted: &[u64]) -> std::io::Result<()> {
        sorted.chunk_by(|page, next| page + 1 == *next).try_for_each(|run| {
            let start = self.offset(run[0]);
            system::punch_hole(self.file, start..start + run.len() as u64 * self.page_bytes)
        })
    }

    /// Returns the trunk pages from the top of the stack. They must account for exactly the header's number of pages.
    fn trunks(&self) -> Result<Vec<Trunk>, StorageError> {
        let header = self.numbers(FREE_LIST_OFFSET, 2)?;
        let (mut page, mut left) = (header[0], header[1].min(self.page_count));
        let mut trunks = Vec::new();
        while page != 0 || left != 0 {
            if !self.can_be_free(page) {
                return Err(self.damaged());
            }
            let start = self.numbers(self.offset(page), 2)?;
            let (next, leaves) = (start[0], start[1]);
            if leaves >= left || leaves > self.page_bytes / 4 - 2 {
                return Err(self.damaged());
            }
            trunks.push(Trunk { page, leaves });
            left -= leaves + 1;
            page = next;
        }
        Ok(trunks)
    }

    /// Returns the leaf pages of a trunk page, sorted.
    fn leaves(&self, trunk: &Trunk) -> Result<Vec<u64>, StorageError> {
        let mut leaves = self.numbers(self.offset(trunk.page) + 8, trunk.leaves as usize)?;
        leaves.sort_unstable();
        let are_valid = leaves.iter().all(|leaf| self.can_be_free(*leaf) && *leaf != trunk.page);
        if are_valid && leaves.is_sorted_by(|page, next| page < next) { Ok(leaves) } else { Err(self.damaged()) }
    }

    /// Reads `count` numbers of four bytes.
    fn numbers(&self, offset: u64, count: usize) -> Result<Vec<u64>, StorageError> {
        let mut bytes = vec![0; 4 * count];
        self.file.read_exact_at(&mut bytes, offset).map_err(|cause| match cause.kind() {
            std::io::ErrorKind::UnexpectedEof => self.damaged(),
            _ => StorageError::failed("read", &self.path.display().to_string(), cause),
        })?;
        Ok(bytes.as_chunks().0.iter().map(|number| u32::from_be_bytes(*number).into()).collect())
    }

    fn can_be_free(&self, page: u64) -> bool {
        (2..=self.page_count).contains(&page)
    }

    fn offset(&self, page: u64) -> u64 {
        (page - 1) * self.page_bytes
    }

    fn damaged(&self) -> StorageError {
        StorageError::damaged(&self.path.display().to_string(), None, "the list of free pages is invalid")
    }
}
