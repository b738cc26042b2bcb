//! Tests of finding rows by key and by index, as a state machine does that keeps only some in memory.

use std::ops::ControlFlow;

use base::rows::{Changes, Column, Index, IndexRange, RowLookup, RowSource, Schema, Table, Unreadable, Value};
use storage::StorageError;
use storage::checkpoint::{Checkpoint, MemoryCheckpoint, SqliteCheckpoint, Staged};

use crate::support::{Folder, meta};

const END: &str = r#"options: number after "end":"#;
const SCHEMA: Schema = Schema {
    tables: &[Table {
        name: "tasks",
        sliced: false,
        columns: &[Column { name: "owner", kind: "TEXT" }, Column { name: "options", kind: "TEXT NULL" }],
        indexes: &[
            Index { name: "end", group: &[], order: Some(END), present: Some(END) },
            Index { name: "owner", group: &["owner"], order: None, present: None },
        ],
    }],
    views: &[],
};
const EARLIER: Schema = Schema { tables: &[Table { indexes: &[], ..SCHEMA.tables[0] }], views: &[] };
const BY_END: IndexRange<'static> = IndexRange { table: 0, index: 0, group: &[], after: None };

fn filled<C: Checkpoint>(mut checkpoint: C) -> C {
    let options = [
        r#"{"end":10}"#,
        r#"{"ä":1,"end":9,"labels":{"end":"1"}}"#,
        r#"{"labels":{"end":"1"}}"#,
        "",
        r#"{"end":18446744073709551615}"#,
        r#"{"end":10}"#,
        "123456789",
    ];
    let mut changes = Changes::default();
    for (key, options) in (0_i64..).zip(options) {
        changes.put(0, 0, key, |row| {
            row.text(if key < 4 { "bob" } else { "ann" });
            row.added_text(options);
        });
    }
    checkpoint.write(&changes).and_then(|()| checkpoint.show(&meta(2))).expect("it is written");
    checkpoint
}

fn open(folder: &Folder, schema: Schema) -> SqliteCheckpoint {
    SqliteCheckpoint::open(&folder.file(), schema).expect("it opens")
}

/// Returns order and key of the first `max` entries.
fn walk(rows: &mut dyn RowLookup, range: IndexRange<'_>, max: usize) -> Result<Vec<(i64, i64)>, Unreadable> {
    let mut seen = Vec::new();
    rows.walk(&range, &mut |order, key, _| {
        seen.push((order, key));
        Ok(if seen.len() == max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(seen)
}

/// Checks the rows of [`filled`].
fn check(rows: &mut dyn RowLookup) {
    let ends = [(9, 1), (10, 0), (10, 5), (i64::MAX, 4)];
    assert_eq!(walk(rows, BY_END, 9), Ok(ends.to_vec()));
    for (place, after) in ends.into_iter().enumerate() {
        for max in [1, 9] {
            let expected: Vec<_> = ends.into_iter().skip(place + 1).take(max).collect();
            assert_eq!(walk(rows, IndexRange { after: Some(after), ..BY_END }, max), Ok(expected));
        }
    }
    assert_eq!(walk(rows, IndexRange { index: 1, ..BY_END }, 4), Ok(vec![(0, 4), (0, 5), (0, 6), (0, 0)]));
    let of_ann = IndexRange { index: 1, group: &[Value::Text("ann")], ..BY_END };
    assert_eq!(walk(rows, of_ann, 9), Ok(vec![(0, 4), (0, 5), (0, 6)]));
    assert_eq!(rows.get(0, 0, 3).expect("it reads").expect("it exists").reader().text(), Ok("bob"));
    for (slice, key) in [(0, -1), (0, 7), (1, 3)] {
        assert_eq!(rows.get(0, slice, key), Ok(None));
    }
}

fn send(from: &SqliteCheckpoint, to: &SqliteCheckpoint) -> Staged {
    let outgoing = from.snapshots().take().expect("it is intact");
    let mut bytes = vec![0; outgoing.snapshot().length as usize];
    outgoing.read_at(0, &mut bytes).expect("it reads");
    let mut incoming = to.snapshots().begin(outgoing.snapshot()).expect("it begins");
    incoming.write(0, &bytes).expect("it is written");
    incoming.finish().expect("it is accepted")
}

/// Goal: a start, a snapshot and the readers of both kinds of checkpoint find the same rows.
#[test]
fn every_lookup_finds_the_same_rows() {
    let folder = Folder::new("lookup-same");
    let mut file = filled(open(&folder, SCHEMA));
    check(file.rows().lookup().expect("it has indexes"));
    check(send(&file, &file).lookup().expect("it has indexes"));
    for reader in [file.reader(), filled(MemoryCheckpoint::new(SCHEMA)).reader()] {
        reader.expect("it opens").fetch(check).1.expect("it is intact");
    }
    file.snapshots().scrub(Default::default()).expect("it is intact");
}

/// Goal: snapshots pass in both directions between releases whose indexes differ.
#[test]
fn a_snapshot_gets_its_indexes_when_it_is_installed() {
    let folders = [Folder::new("lookup-earlier"), Folder::new("lookup-later")];
    let (mut earlier, mut later) = (filled(open(&folders[0], EARLIER)), open(&folders[1], SCHEMA));
    let mut staged = send(&earlier, &later);
    assert!(staged.lookup().is_none());
    later.install(staged).expect("it is installed");
    check(later.rows().lookup().expect("it has indexes"));
    let staged = send(&later, &earlier);
    earlier.install(staged).expect("it is installed");
}

/// Goal: a damaged row is neither returned nor taken for absent, and the fetch reports it.
#[test]
fn a_fetch_reports_damage() {
    for (sql, are_others_readable) in [
        ("UPDATE tasks SET owner = 'eve' WHERE key = 0", true),
        ("UPDATE tasks SET key = -8 WHERE key = 0", true),
        ("UPDATE checkpoint SET applied_index = 9", false),
    ] {
        let folder = Folder::new("lookup-damage");
        let file = filled(open(&folder, SCHEMA));
        rusqlite::Connection::open(folder.file()).and_then(|other| other.execute_batch(sql)).expect("it runs");
        let (readable, outcome) = file
            .reader()
            .expect("it opens")
            .fetch(|rows| [rows.get(0, 0, 0).is_ok(), walk(rows, BY_END, 9).is_ok(), rows.get(0, 0, 1).is_ok()]);
        assert_eq!(readable, [false, false, are_others_readable], "{sql}");
        assert!(matches!(outcome, Err(StorageError::Damaged { .. })), "{sql}: {outcome:?}");
    }
}

/// Goal: after another program has moved a live task out of a range, a fetch and a start fail until a salvage.
#[test]
fn an_edit_of_live_tasks_is_damage() {
    const LIVE: Schema = Schema { tables: &[Table { name: "live", ..SCHEMA.tables[0] }], views: &[] };
    for sql in ["UPDATE live SET options = NULL WHERE key = 5", "DELETE FROM live WHERE key = 5"] {
        let folder = Folder::new("lookup-edit");
        let mut file = filled(open(&folder, LIVE));
        check(file.rows().lookup().expect("it has indexes"));
        rusqlite::Connection::open(folder.file()).and_then(|other| other.execute_batch(sql)).expect("it runs");
        let (readable, outcome) =
            file.reader().expect("it opens").fetch(|rows| [walk(rows, BY_END, 9).is_ok(), rows.get(0, 0, 5).is_ok()]);
        assert_eq!(readable, [false, false], "{sql}");
        assert!(matches!(outcome, Err(StorageError::Damaged { .. })), "{sql}: {outcome:?}");
        drop(file);
        let start = || walk(open(&folder, LIVE).rows().lookup().expect("it has indexes"), BY_END, 9);
        assert!(start().is_err(), "{sql}");
        storage::checkpoint::drop_damaged_rows(&folder.file(), LIVE).expect("it is written");
        assert_eq!(start(), Ok(vec![(9, 1), (10, 0), (i64::MAX, 4)]));
    }
}
