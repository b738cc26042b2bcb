//! The sizes of page caches and filters. Each connection has its own cache: SQLite's limit for the whole process would
//! need its memory statistics, which take a lock for every allocation.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use rusqlite::Connection;

/// Maximum size of the caches of a checkpoint, in bytes: half for the writer, and an eighth for each of four readers.
pub const PAGE_CACHE_BYTES_MAX: u64 = 16 << 20;

/// The bounds of the number of statements that a connection keeps, and the size of one that reads, in bytes.
const STATEMENTS_MIN: u64 = 32;
const STATEMENTS_MAX: usize = 256;
const STATEMENT_BYTES: u64 = 16 << 10;

static PAGE_CACHE_BYTES: AtomicU64 = AtomicU64::new(PAGE_CACHE_BYTES_MAX);
static FILTER_BYTES: AtomicU64 = AtomicU64::new(u64::MAX);
static IS_MEMORY_SCARCE: AtomicBool = AtomicBool::new(false);

/// Limits the caches of each checkpoint that this process opens from now on to `bytes`.
pub fn limit_page_caches(bytes: u64) {
    PAGE_CACHE_BYTES.store(bytes.min(PAGE_CACHE_BYTES_MAX), Ordering::Relaxed);
}

/// Limits the filters that speed up searches in a [random](base::rows::Index::is_random) index to `bytes`, for each
/// checkpoint that this process opens from now on.
pub fn limit_filters(bytes: u64) {
    FILTER_BYTES.store(bytes, Ordering::Relaxed);
}

/// Sets whether the process is short of memory. Each connection parses the schema, which takes about 14 KB for each
/// slice and has no limit, so readers then keep it only while they work.
pub fn set_memory_is_scarce(is_scarce: bool) {
    IS_MEMORY_SCARCE.store(is_scarce, Ordering::Relaxed);
}

pub(super) fn is_memory_scarce() -> bool {
    IS_MEMORY_SCARCE.load(Ordering::Relaxed)
}

pub(super) fn filter_bytes() -> u64 {
    FILTER_BYTES.load(Ordering::Relaxed)
}

pub(super) fn size_for_writer(connection: &Connection) -> rusqlite::Result<()> {
    connection.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
    set_size(connection, PAGE_CACHE_BYTES.load(Ordering::Relaxed) / 2)
}

pub(super) fn size_for_reader(connection: &Connection) {
    let bytes = PAGE_CACHE_BYTES.load(Ordering::Relaxed);
    connection.set_prepared_statement_cache_capacity(STATEMENTS_MAX);
    // The maximum is SQLite's default.
    if bytes < PAGE_CACHE_BYTES_MAX {
        // Each slice has its own statements, which may take as much as the pages.
        connection.set_prepared_statement_cache_capacity((bytes / 8 / STATEMENT_BYTES).max(STATEMENTS_MIN) as usize);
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
