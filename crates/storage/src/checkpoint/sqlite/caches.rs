//! The sizes of SQLite's page caches. Each connection has its own cache: SQLite's limit for the whole process would
//! need its memory statistics, which take a lock for every allocation.

use std::sync::atomic::{AtomicU64, Ordering};

use rusqlite::Connection;

/// Maximum size of the caches of a checkpoint, in bytes: half for the writer, and an eighth for each of four readers.
pub const PAGE_CACHE_BYTES_MAX: u64 = 16 << 20;

static PAGE_CACHE_BYTES: AtomicU64 = AtomicU64::new(PAGE_CACHE_BYTES_MAX);

/// Limits the caches of each checkpoint that this process opens from now on to `bytes`.
pub fn limit_page_caches(bytes: u64) {
    PAGE_CACHE_BYTES.store(bytes.min(PAGE_CACHE_BYTES_MAX), Ordering::Relaxed);
}

pub(super) fn size_for_writer(connection: &Connection) -> rusqlite::Result<()> {
    set_size(connection, PAGE_CACHE_BYTES.load(Ordering::Relaxed) / 2)
}

pub(super) fn size_for_reader(connection: &Connection) {
    let bytes = PAGE_CACHE_BYTES.load(Ordering::Relaxed);
    // The maximum is SQLite's default.
    if bytes < PAGE_CACHE_BYTES_MAX {
        // The statement fails if the file is locked or damaged. The first read reports that.
        let _ = set_size(connection, bytes / 8);
    }
}

/// Frees the statements, the parsed schema and the pages of a connection. SQLite loads them again when it needs them.
pub(super) fn release(connection: &Connection) {
    connection.flush_prepared_statement_cache();
    // After a failure, the connection only keeps its memory.
    let _ = connection.execute_batch("PRAGMA writable_schema = RESET; PRAGMA shrink_memory");
}

fn set_size(connection: &Connection, bytes: u64) -> rusqlite::Result<()> {
    // A negative size is in KiB.
    connection.pragma_update(None, "cache_size", -(bytes >> 10).cast_signed())
}
