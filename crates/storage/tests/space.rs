//! Disk space of SQLite checkpoints: it returns after deletions, and snapshots take none.

use std::ops::Range;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use base::rng::SplitMix;
use base::rows::{Changes, Column, Index, Schema, Table, Value, View};
use base::{Millis, Mono};
use storage::StorageError;
use storage::checkpoint::{Checkpoint, CheckpointFile, Meta, Outgoing, Reclaimed, SqliteCheckpoint, verify_file};
use tempfile::TempDir;

const COLUMNS: &[Column] = &[
    Column { name: "name", kind: "TEXT" },
    Column { name: "size", kind: "INTEGER" },
    Column { name: "body", kind: "BLOB" },
];

const INDEXES: &[Index] = &[
    Index { name: "name", group: &["name"], order: Some("size"), present: None },
    Index { name: "size", group: &["size"], order: None, present: Some("size") },
];

const SCHEMA: Schema = Schema {
    tables: &[
        Table { name: "things", sliced: false, columns: COLUMNS, indexes: INDEXES },
        Table { name: "old", sliced: true, columns: COLUMNS, indexes: INDEXES },
    ],
    views: &[View { name: "everything", over: &[0, 1], select: "SELECT key, name FROM {table}" }],
};

const PERIOD: Millis = Millis(10_000);

/// Returns a new folder whose file system has holes, and counts the blocks of a file exactly and at once. One that
/// compresses or preallocates does not.
fn folder() -> TempDir {
    let counts_exactly = |folder: &TempDir| -> std::io::Result<bool> {
        let file = tempfile::tempfile_in(folder)?;
        file.write_all_at(&vec![1; 2 << 20], 0)?;
        file.sync_all()?;
        system::punch_hole(&file, 0..1 << 20)?;
        Ok(file.metadata()?.blocks() * 512 == 1 << 20)
    };
    let places = [std::env::temp_dir(), env!("CARGO_TARGET_TMPDIR").into(), "/dev/shm".into()];
    let mut folders = places.iter().filter_map(|place| tempfile::tempdir_in(place).ok());
    folders.find(|folder| counts_exactly(folder).unwrap_or(false)).expect("set TMPDIR to a folder on ext4 or tmpfs")
}

/// A checkpoint in a folder of its own, with a clock.
struct Stored {
    checkpoint: SqliteCheckpoint,
    path: PathBuf,
    now: Mono,
    folder: TempDir,
}

impl Stored {
    fn new() -> Stored {
        Stored::open(folder())
    }

    fn open(folder: TempDir) -> Stored {
        let path = folder.path().join("shard-0.sqlite");
        Stored { checkpoint: SqliteCheckpoint::open(&path, SCHEMA).expect("it opens"), path, now: Mono(0), folder }
    }

    /// Returns what a new process finds after a crash of this one.
    fn after_crash(&self) -> Stored {
        let folder = folder();
        for name in ["shard-0.sqlite", "shard-0.sqlite-wal"] {
            let bytes = std::fs::read(self.folder.path().join(name)).expect("it can be read");
            std::fs::write(folder.path().join(name), bytes).expect("it can be written");
        }
        Stored::open(folder)
    }

    fn commit(&mut self, changes: &Changes) {
        self.checkpoint.write(changes).and_then(|()| self.checkpoint.commit(&Meta::default())).expect("it is written");
    }

    /// Lets two periods pass. Returns the MiB that the files then occupy.
    fn settle(&mut self) -> u64 {
        for _ in 0..2 {
            self.now = self.now + PERIOD;
            self.reclaim();
        }
        self.occupied() >> 20
    }

    fn reclaim(&mut self) {
        loop {
            match self.checkpoint.reclaim(self.now, PERIOD).expect("it is intact") {
                Reclaimed::All | Reclaimed::Held { .. } => return,
                Reclaimed::Part => {}
                Reclaimed::Refused(error) => panic!("{error}"),
            }
        }
    }

    fn occupied(&self) -> u64 {
        let files = std::fs::read_dir(self.folder.path()).expect("it can be listed");
        files.map(|file| file.and_then(|file| file.metadata()).expect("it exists").blocks() * 512).sum()
    }
}

/// Returns rows of 256 KiB.
fn large(keys: Range<i64>) -> Changes {
    let mut changes = Changes::default();
    for key in keys {
        changes.put(0, 0, key, |row| {
            row.text("large");
            row.value(Value::Int(key));
            row.value(Value::Blob(&vec![key as u8 | 1; 256 << 10]));
        });
    }
    changes
}

fn deletions(keys: impl IntoIterator<Item = i64>) -> Changes {
    let mut changes = Changes::default();
    keys.into_iter().for_each(|key| changes.delete(0, 0, key));
    changes
}

fn dump(path: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let file = CheckpointFile::open(path, SCHEMA).expect("it opens");
    file.dump(|line| lines.push(line.to_owned())).expect("it reads");
    lines
}

fn bytes(outgoing: &Outgoing) -> Vec<u8> {
    let mut bytes = vec![0; outgoing.snapshot().length as usize];
    outgoing.read_at(0, &mut bytes).expect("it reads");
    bytes
}

/// Goal: a long read transaction of another program is reported once for each doubling of SQLite's log, and not after
/// its end.
#[test]
fn a_reader_that_lets_the_log_grow_is_reported() {
    let mut stored = Stored::new();
    stored.commit(&large(0..1));
    let reader = rusqlite::Connection::open(&stored.path).expect("it opens");
    reader.execute_batch("BEGIN; SELECT count(*) FROM things").expect("it reads");
    let reported_mib = |stored: &mut Stored| {
        stored.now = stored.now + PERIOD;
        match stored.checkpoint.reclaim(stored.now, PERIOD).expect("it is intact") {
            Reclaimed::Held { log_bytes, .. } => Some(log_bytes >> 20),
            _ => None,
        }
    };
    stored.commit(&large(1..34));
    assert_eq!([(); 3].map(|()| reported_mib(&mut stored)), [None, Some(8), None]);
    stored.commit(&large(34..74));
    assert_eq!([(); 2].map(|()| reported_mib(&mut stored)), [Some(18), None]);
    stored.commit(&large(74..160));
    drop(reader);
    assert_eq!(reported_mib(&mut stored), None);
}

/// Goal: the space of deleted rows returns although later rows remain, also in a process that finds the file after a
/// crash. The holes can be filled again, and a nearly empty file becomes short.
#[test]
fn the_space_of_deleted_rows_returns() {
    let mut stored = Stored::new();
    stored.commit(&large(0..80));
    stored.commit(&deletions(0..56));
    assert!(stored.occupied() >> 20 >= 40, "the file and its log");
    let mut crashed = stored.after_crash();
    for stored in [&mut stored, &mut crashed] {
        assert_eq!(stored.settle(), 6);
        verify_file(&stored.after_crash().path).expect("it is intact");
        stored.commit(&large(100..140));
        verify_file(&stored.path).expect("it is intact");
        stored.commit(&deletions(57..140));
        assert_eq!(stored.settle(), 0);
        assert!(std::fs::metadata(&stored.path).expect("it exists").len() < 1 << 20);
        verify_file(&stored.path).expect("it is intact");
        assert!(stored.checkpoint.reader().and_then(|mut reader| reader.find(0, 56)).expect("it reads").is_some());
    }
}

/// Goal: the pages and the log that steady load uses stay allocated.
#[test]
fn steady_load_keeps_its_space() {
    let mut stored = Stored::new();
    for _ in 0..6 {
        for changes in [large(0..12), deletions(0..12)] {
            stored.commit(&changes);
            let before = stored.occupied();
            stored.now = stored.now + Millis(PERIOD.0 / 2);
            stored.reclaim();
            assert_eq!(stored.occupied(), before);
        }
    }
    assert_eq!(stored.settle(), 0);
}

/// Goal: pages stay as long as an older version needs them: for a reader, or for the rollback of a deletion.
#[test]
fn pages_of_an_older_version_stay() {
    let mut stored = Stored::new();
    stored.commit(&large(0..20));
    let pinned = stored.checkpoint.snapshots().pin().expect("it opens");
    stored.checkpoint.write(&deletions(0..20)).expect("it is written");
    stored.settle();
    verify_file(&stored.after_crash().path).expect("it is intact");
    stored.commit(&Changes::default());
    stored.settle();
    assert!(pinned.copy(&Changes::default()).expect("it is intact").snapshot().length > 5 << 20);
    assert_eq!(stored.settle(), 0);
}

#[test]
fn a_damaged_list_of_free_pages_is_not_followed() {
    let mut stored = Stored::new();
    stored.commit(&large(0..20));
    stored.commit(&deletions(0..10));
    let file = std::fs::OpenOptions::new().write(true).open(&stored.path).expect("it opens");
    file.write_all_at(&2_u32.to_be_bytes(), 32).expect("it is written");
    let mut step = |now| stored.checkpoint.reclaim(Mono(now), PERIOD);
    let found = step(0).and_then(|_| step(PERIOD.0));
    assert!(matches!(found, Err(StorageError::Damaged { .. })), "{found:?}");
}

/// Goal: a snapshot takes no disk space, and has no trace of deleted, replaced or omitted rows.
#[test]
fn a_snapshot_has_no_copy_and_no_deleted_data() {
    let rows = |keys: &mut dyn Iterator<Item = i64>, text: &str| {
        let mut changes = Changes::default();
        for key in keys {
            changes.put(0, 0, key, |row| {
                row.text(text);
                row.value(Value::Int(key));
                row.value(Value::Blob(text.repeat(if key % 50 < 4 { 2_000 } else { 3 }).as_bytes()));
            });
        }
        changes
    };
    let has = |bytes: &[u8], text: &[u8]| bytes.windows(text.len()).any(|window| window == text);
    let mut stored = Stored::new();
    stored.commit(&rows(&mut (0..400), "secret"));
    stored.commit(&rows(&mut (0..400).step_by(2), "kept"));
    stored.commit(&deletions((3..400).step_by(2)));
    let before = stored.occupied();
    let copy = stored.checkpoint.snapshots().pin().and_then(|pinned| pinned.copy(&deletions([1])));
    let copy = copy.expect("it is intact");
    assert_eq!(stored.occupied(), before);
    assert!(has(&bytes(&copy), b"kept") && !has(&bytes(&copy), b"secret"));
}

/// Goal: SQLite accepts the snapshot of any rows, finds the same rows in it, and can change it. Method: keys and values
/// of every length, enough rows for trees of three levels, and enough slices for a catalog of several pages.
#[test]
fn a_snapshot_is_a_valid_file_with_the_same_rows() {
    let mut rng = SplitMix::new(7);
    for (rows, slices) in [(0, 0), (1, 0), (9, 1), (60, 30), (2_500, 0)] {
        let mut changes = Changes::default();
        for _ in 0..rows {
            let mut number = || (rng.below(u64::MAX) as i64) >> rng.below(64);
            let (key, size) = (number(), number());
            let mut length = || [0, 100, 980, 4_030, 8_150][rng.below(5) as usize] + rng.below(40) as usize;
            let (name, body) = ("n".repeat(length() % 5_000), vec![7; length()]);
            let slice = rng.below(slices + 1) as u32;
            changes.put((slice > 0).into(), slice, key, |row| {
                row.text(&name);
                row.value(if size % 3 == 2 { Value::Null } else { Value::Int(size) });
                row.value(Value::Blob(&body));
            });
        }
        let (mut sender, mut receiver) = (Stored::new(), Stored::new());
        sender.commit(&changes);
        let outgoing = sender.checkpoint.snapshots().take().expect("it is intact");
        let mut incoming = receiver.checkpoint.snapshots().begin(outgoing.snapshot()).expect("there is room");
        incoming.write(0, &bytes(&outgoing)).expect("it is written");
        receiver.checkpoint.install(incoming.finish().expect("it is intact")).expect("it is installed");
        assert!(rows > 100 || dump(&receiver.path) == dump(&sender.path), "{rows} rows");
        let again = receiver.checkpoint.snapshots().take().expect("it is intact");
        assert_eq!(again.snapshot(), outgoing.snapshot());
        let mut changes = large(0..2);
        (1..=slices).for_each(|slice| changes.drop_slice(1, slice as u32));
        receiver.commit(&changes);
        verify_file(&receiver.path).expect("it is intact");
    }
}
