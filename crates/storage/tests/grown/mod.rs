//! Tests of a schema that has grown: a later version of the program reads the files of an earlier one.

use base::Index;
use base::rows::{Changes, Column, Row, RowSource, Schema, Table, TableId, Value};
use storage::StorageError;
use storage::checkpoint::{Checkpoint, CheckpointFile, SqliteCheckpoint};

use crate::support::{Folder, OLD, PARTS, SCHEMA, THINGS, meta, open, things};

const NEWS: TableId = 3;

/// [`SCHEMA`] with a column more in two of its tables, and a table more.
const GROWN: Schema = Schema {
    tables: &[
        Table {
            columns: &[
                Column { name: "name", kind: "TEXT" },
                Column { name: "size", kind: "INTEGER" },
                Column { name: "colour", kind: "TEXT NULL" },
                Column { name: "weight", kind: "INTEGER NULL" },
            ],
            ..SCHEMA.tables[0]
        },
        SCHEMA.tables[1],
        Table {
            columns: &[
                Column { name: "name", kind: "TEXT" },
                Column { name: "part", kind: "BLOB" },
                Column { name: "colour", kind: "TEXT NULL" },
            ],
            ..SCHEMA.tables[2]
        },
        Table { name: "news", sliced: false, columns: &[Column { name: "text", kind: "TEXT NULL" }], indexes: &[] },
    ],
    views: SCHEMA.views,
};

/// Writes a file of the earlier version, with rows in a table and in two slices.
fn write_earlier(folder: &Folder) {
    let mut checkpoint = open(&folder.file());
    let mut changes = things(1..40);
    for slice in [1, 2] {
        changes.put(OLD, slice, i64::from(slice), |row| {
            row.text("old");
            row.value(Value::Null);
        });
    }
    checkpoint.write(&changes).expect("it is written");
    checkpoint.commit(&meta(7)).expect("it is written");
}

/// Returns the bytes of every row.
fn dump(rows: &mut dyn RowSource, tables: &[TableId]) -> Vec<(TableId, u32, i64, Vec<u8>)> {
    let mut found = Vec::new();
    for table in tables {
        let read = rows.for_each(*table, &mut |slice, key, row: Row<'_>| {
            found.push((*table, slice, key, row.0.to_vec()));
            Ok(())
        });
        read.expect("every row reads back");
    }
    found
}

const BOTH: [TableId; 3] = [THINGS, PARTS, OLD];
const ALL: [TableId; 4] = [THINGS, PARTS, OLD, NEWS];

/// Goal: a file of an earlier version opens with its rows unchanged, takes rows with the new columns, and is then
/// refused by the earlier version.
#[test]
fn a_file_gets_the_columns_and_tables_that_it_lacks() {
    let folder = Folder::new("grown");
    write_earlier(&folder);
    let before = dump(&mut *open(&folder.file()).rows(), &BOTH);
    let mut later = SqliteCheckpoint::open(&folder.file(), GROWN).expect("the checkpoint opens");
    assert_eq!(later.meta().expect("it reads"), Some(meta(7)));
    assert_eq!(dump(&mut *later.rows(), &ALL), before);
    let mut changes = Changes::default();
    for (key, colour, weight) in [(2, Value::Text("red"), Value::Null), (3, Value::Null, Value::Int(5))] {
        changes.put(THINGS, 0, key, |row| {
            row.text("new");
            row.number(1);
            row.added(colour);
            row.added(weight);
        });
    }
    for slice in [2, 3] {
        changes.put(OLD, slice, 20, |row| {
            row.text("new");
            row.value(Value::Null);
            row.added(Value::Text("blue"));
        });
    }
    changes.put(NEWS, 0, 1, |row| row.added(Value::Text("first")));
    later.write(&changes).expect("it is written");
    later.commit(&meta(8)).expect("it is written");
    drop(later);
    let mut later = SqliteCheckpoint::open(&folder.file(), GROWN).expect("the checkpoint opens");
    let row = |checkpoint: &SqliteCheckpoint, table, key| {
        let row = checkpoint.reader().expect("a reader opens").find(table, key).expect("it reads");
        let bytes = row.expect("it is there").bytes;
        let mut values = Row(&bytes).reader();
        let mut found = Vec::new();
        while !values.is_empty() {
            found.push(format!("{:?}", values.value().expect("it reads")));
        }
        found.join(" ")
    };
    assert_eq!(row(&later, THINGS, 1), r#"Text("thing 1") Int(10)"#);
    assert_eq!(row(&later, THINGS, 2), r#"Text("new") Int(1) Text("red")"#);
    assert_eq!(row(&later, THINGS, 3), r#"Text("new") Int(1) Null Int(5)"#);
    assert_eq!(row(&later, OLD, 20), r#"Text("new") Null Text("blue")"#);
    assert_eq!(row(&later, NEWS, 1), r#"Text("first")"#);
    assert_eq!(dump(&mut *later.rows(), &ALL).len(), before.len() + 3);
    drop(later);
    match SqliteCheckpoint::open(&folder.file(), SCHEMA) {
        Err(StorageError::Foreign { what, .. }) => assert!(what.contains("other columns"), "{what}"),
        Err(other) => panic!("{other}"),
        Ok(_) => panic!("it was opened"),
    }
}

/// Goal: a backup or a snapshot of an earlier version is read as it is, and grows when it is installed.
#[test]
fn a_snapshot_of_an_earlier_version_is_taken() {
    let (from, to) = (Folder::new("grown-from"), Folder::new("grown-to"));
    write_earlier(&from);
    let rows = dump(&mut *open(&from.file()).rows(), &BOTH);
    let bytes = || std::fs::read(from.file()).expect("it can be read");
    let before = bytes();
    let mut file = CheckpointFile::open(&from.file(), GROWN).expect("it opens");
    file.check().expect("it is whole");
    assert_eq!(dump(&mut file, &ALL), rows);
    drop(file);
    let mut staged = SqliteCheckpoint::staged(&from.file(), GROWN).expect("it opens");
    assert_eq!(dump(&mut staged, &ALL), rows);
    assert_eq!(bytes(), before, "reading changes nothing");
    let mut receiver = SqliteCheckpoint::open(&to.file(), GROWN).expect("the checkpoint opens");
    receiver.install(staged).expect("it is installed");
    assert_eq!(receiver.meta().expect("it reads"), Some(meta(7)));
    assert_eq!(dump(&mut *receiver.rows(), &ALL), rows);
    receiver
        .write(&{
            let mut changes = Changes::default();
            changes.put(NEWS, 0, 1, |row| row.added(Value::Text("first")));
            changes
        })
        .expect("it is written");
    receiver.commit(&meta(8)).expect("it is written");
    assert_eq!(dump(&mut *receiver.rows(), &ALL).len(), rows.len() + 1);
}

/// Goal: a crash while a file grows leaves the earlier or the later version. Method: truncate SQLite's log after the
/// change.
#[test]
fn a_crash_leaves_the_earlier_or_the_later_version() {
    let folder = Folder::new("grown-crash");
    write_earlier(&folder);
    // An open reader keeps the change in SQLite's log.
    let reader = rusqlite::Connection::open(folder.file()).expect("it opens");
    reader.execute_batch("BEGIN; SELECT count(*) FROM things").expect("it runs");
    let main = std::fs::read(folder.file()).expect("it can be read");
    let later = SqliteCheckpoint::open(&folder.file(), GROWN).expect("the checkpoint opens");
    let log = std::fs::read(folder.0.join("shard-0.sqlite-wal")).expect("it can be read");
    drop(later);
    let mut seen = [0, 0];
    for kept in (0..=log.len()).step_by(500).chain([log.len()]) {
        let copy = Folder::new("grown-crash-copy");
        std::fs::write(copy.file(), &main).expect("it can be written");
        std::fs::write(copy.0.join("shard-0.sqlite-wal"), &log[..kept]).expect("it can be written");
        let found = rusqlite::Connection::open(copy.file()).expect("it opens");
        let format = "SELECT value FROM format";
        let format: i64 = found.query_row(format, [], |row| row.get(0)).expect("it runs");
        let columns = "SELECT count(*) FROM pragma_table_info('things') WHERE name = 'weight'";
        let columns: i64 = found.query_row(columns, [], |row| row.get(0)).expect("it runs");
        assert_eq!(format, if columns == 0 { 1 } else { 6 });
        seen[columns as usize] += 1;
        drop(found);
        let mut after = SqliteCheckpoint::open(&copy.file(), GROWN).expect("the checkpoint opens");
        assert_eq!(after.meta().expect("it reads").map(|meta| meta.index), Some(Index(7)));
        assert_eq!(dump(&mut *after.rows(), &ALL).len(), 41);
    }
    assert!(seen[0] > 0 && seen[1] > 0, "{seen:?}");
}
