//! A value that moves into the row of a slice stays in its place, and readers cannot tell.

use std::ops::ControlFlow;
use std::path::PathBuf;

use base::rows::{Changes, Column, Projection, Row, Scan, Schema, Table, Value};
use base::{Index, Millis, Mono, Term};
use storage::StorageError;
use storage::checkpoint::{Checkpoint, CheckpointFile, Meta, Reclaimed, SqliteCheckpoint};

const BODY: &[Column] = &[Column { name: "body", kind: "TEXT" }];
const SCHEMA: Schema = Schema {
    tables: &[
        Table { name: "bodies", sliced: false, columns: BODY, indexes: &[] },
        Table { name: "old", sliced: true, columns: BODY, indexes: &[] },
        Table { name: "orphaned_bodies", sliced: false, columns: &[], indexes: &[] },
    ],
    views: &[],
};

struct File {
    checkpoint: SqliteCheckpoint,
    path: PathBuf,
    _folder: tempfile::TempDir,
}

fn meta() -> Meta {
    Meta { index: Index(7), term: Term(1), configuration: vec![1] }
}

impl File {
    fn new() -> File {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = folder.path().join("shard-0.sqlite");
        File { checkpoint: SqliteCheckpoint::open(&path, SCHEMA).expect("it opens"), path, _folder: folder }
    }

    /// Has the bodies 0 to `count`. All but the first have moved into slice 3.
    fn with_moved(count: i64, body: &str) -> File {
        let mut file = File::new();
        file.commit(|changes| (0..=count).for_each(|key| changes.put(0, 0, key, |row| row.text(body))));
        file.commit(|changes| {
            (1..=count).for_each(|key| changes.put(1, 3, key, |row| row.value(Value::Stored(0))));
            (1..=count).for_each(|key| changes.delete(0, 0, key));
        });
        file
    }

    fn write(&mut self, list: impl FnOnce(&mut Changes)) {
        let mut changes = Changes::default();
        list(&mut changes);
        self.checkpoint.write(&changes).expect("it is written");
    }

    fn commit(&mut self, list: impl FnOnce(&mut Changes)) {
        self.write(list);
        self.checkpoint.commit(&meta()).expect("it is written");
    }

    fn sql(&self) -> rusqlite::Connection {
        rusqlite::Connection::open(&self.path).expect("it opens")
    }

    fn count(&self, rows: &str) -> i64 {
        self.sql().query_row(&format!("SELECT count(*) FROM {rows}"), [], |row| row.get(0)).expect("it is read")
    }

    fn dump(&self) -> Vec<String> {
        let mut lines = Vec::new();
        let file = CheckpointFile::open(&self.path, SCHEMA).expect("it opens");
        file.dump(|line| lines.push(line.to_owned())).expect("it is read");
        lines
    }
}

#[test]
fn a_moved_value_is_not_written_again_and_all_readers_get_it() {
    let mut file = File::with_moved(1, "text");
    assert_eq!((file.count("bodies"), file.count("old_3 WHERE body IS NULL")), (2, 1));
    let mut reader = file.checkpoint.reader().unwrap();
    assert_eq!(Row(&reader.find(1, 1).unwrap().unwrap().bytes).reader().text(), Ok("text"));
    let wanted = [Projection::Value(0), Projection::Bytes(0)];
    let scan = Scan { table: 1, slice: 3, index: None, after: None, descending: false, wanted: &wanted };
    let mut found = Vec::new();
    let scanned = reader.scan(&scan, &mut |_, _, row| {
        let mut row = row.reader();
        found.push(format!("{} {}", row.text().unwrap(), row.number().unwrap()));
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    file.checkpoint
        .rows()
        .for_each(1, &mut |_, _, row| row.reader().text().map(|text| found.push(text.into())))
        .unwrap();
    assert_eq!(found, ["text 4", "text"]);

    let mut copied = File::new();
    copied.commit(|changes| {
        changes.put(0, 0, 0, |row| row.text("text"));
        changes.put(1, 3, 1, |row| row.text("text"));
    });
    assert_eq!(file.dump(), copied.dump());
}

#[test]
fn a_value_is_deleted_with_its_owner_and_with_no_other_row() {
    let mut file = File::with_moved(2, "text");
    file.commit(|changes| {
        (0..=2).for_each(|key| changes.delete(1, 3, key));
        changes.put(0, 0, 2, |row| row.text("returned"));
        changes.drop_slice(1, 3);
    });
    assert_eq!((file.count("bodies"), file.count("bodies WHERE key = 0 OR body = 'returned'")), (2, 2));
}

#[test]
fn the_values_of_a_dropped_slice_are_deleted_also_after_a_restart() {
    let mut file = File::with_moved(1_000, "text");
    file.write(|changes| changes.drop_slice(1, 3));
    file.checkpoint.show(&meta()).unwrap();
    assert_eq!(file.count("orphaned_bodies"), 1_000);
    let before = file.dump();
    file.checkpoint.close().unwrap();
    file.checkpoint = SqliteCheckpoint::open(&file.path, SCHEMA).unwrap();
    while matches!(file.checkpoint.reclaim(Mono(0), Millis(0)).unwrap(), Reclaimed::Part) {}
    assert_eq!((file.count("bodies"), file.count("orphaned_bodies")), (1, 0));
    assert_eq!(file.dump(), before);
}

/// Goal: a dump works with more slices than SQLite combines in one query.
#[test]
fn the_dump_of_many_slices_has_each_value_once() {
    let (mut moved, mut copied) = (File::new(), File::new());
    let slices_and_keys = || (1..=600).zip((1..=600).rev());
    moved.commit(|changes| (1..=600).for_each(|key| changes.put(0, 0, key, |row| row.text("text"))));
    moved.commit(|changes| {
        slices_and_keys().for_each(|(slice, key)| changes.put(1, slice, key, |row| row.value(Value::Stored(0))));
        (1..=600).for_each(|key| changes.delete(0, 0, key));
    });
    copied.commit(|changes| {
        slices_and_keys().for_each(|(slice, key)| changes.put(1, slice, key, |row| row.text("text")))
    });
    assert_eq!((moved.count("bodies"), moved.dump()), (600, copied.dump()));
}

#[test]
fn damage_of_a_value_fails_its_reads_but_no_start() {
    let mut file = File::with_moved(2, "text");
    file.sql()
        .execute_batch("UPDATE bodies SET body = 'taxt' WHERE key = 1; DELETE FROM bodies WHERE key = 2")
        .unwrap();
    for key in [1, 2] {
        assert!(matches!(file.checkpoint.reader().unwrap().find(1, key), Err(StorageError::Damaged { .. })));
    }
    file.checkpoint.rows().for_each(1, &mut |_, _, row| row.reader().text().map(|text| assert_eq!(text, ""))).unwrap();
}
