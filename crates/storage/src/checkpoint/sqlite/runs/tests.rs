//! An index in runs must find what a plain one finds.

use std::ops::ControlFlow;
use std::path::Path;

use base::rng::SplitMix;
use base::rows::{Changes, Column, IndexRange, RowLookup, RowView, RowWriter, Scan, Table};
use base::rowstore::{RowStore, StoreLook};
use base::{Index, Term};

use super::*;
use crate::checkpoint::sqlite::open::open_read_only;
use crate::checkpoint::sqlite::{CheckpointFile, SqliteCheckpoint, verify_file};
use crate::checkpoint::{Checkpoint, Meta, RowReader};

const PLAIN: RowIndex = RowIndex { name: "name", group: &["name"], order: None, present: Some("name") };
const THINGS: Table =
    Table { name: "things", sliced: false, columns: &[Column { name: "name", kind: "TEXT" }], indexes: &[PLAIN] };
const EARLIER: Schema = Schema { tables: &[THINGS], views: &[] };
const SCHEMA: Schema =
    Schema { tables: &[Table { indexes: &[RowIndex { group: &["name at random"], ..PLAIN }], ..THINGS }], views: &[] };

fn open(path: &Path, runs_max: u64) -> SqliteCheckpoint {
    let mut file = SqliteCheckpoint::open(path, SCHEMA).unwrap();
    (file.last_runs.entries_per_run, file.last_runs.runs_max) = (20, runs_max);
    file
}

/// Writes rows with these keys and names. A row without a name is deleted.
fn save(file: &mut SqliteCheckpoint, rows: impl IntoIterator<Item = (u64, Option<u64>)>) -> Changes {
    let mut changes = Changes::default();
    for (key, name) in rows {
        match name {
            Some(name) => changes.put(0, 0, key as i64, |row| row.text(&name.to_string())),
            None => changes.delete(0, 0, key as i64),
        }
    }
    file.write(&changes).unwrap();
    file.show(&Meta { index: Index(1), term: Term(1), configuration: Vec::new() }).unwrap();
    changes
}

fn walk(rows: &mut dyn RowLookup, name: u64) -> Vec<i64> {
    let (name, mut keys) = (name.to_string(), Vec::new());
    let range = IndexRange { table: 0, index: 0, group: &[Value::Text(&name)], after: None };
    let mut visit = |_, key, _: base::rows::Row<'_>| {
        keys.push(key);
        Ok(ControlFlow::Continue(()))
    };
    rows.walk(&range, &mut visit).unwrap();
    keys
}

fn fetch(reader: &mut dyn RowReader, name: u64) -> Vec<i64> {
    reader.fetch(|rows| walk(rows, name)).0
}

fn scan<V: RowView + ?Sized>(view: &mut V, name: u64, after: Option<(i64, i64)>, descending: bool) -> Vec<i64> {
    let (mut group, mut keys) = (Vec::new(), Vec::new());
    RowWriter::new(&mut group).text(&name.to_string());
    let scan = Scan { table: 0, slice: 0, index: Some((0, base::rows::Row(&group))), after, descending, wanted: &[] };
    let scanned = view.scan(&scan, &mut |_, key, _| {
        keys.push(key);
        ControlFlow::Continue(())
    });
    assert!(scanned.is_ok());
    keys
}

fn runs(file: &SqliteCheckpoint) -> Runs<'_> {
    Runs::new(&file.connection, "things", &SCHEMA.tables[0].indexes[0])
}

/// Goal: walks and scans equal those of rows in memory, while rows are added, replaced and deleted. The file begins
/// with the plain index of an earlier release, and is opened again several times.
#[test]
fn runs_behave_like_one_index() {
    let folder = tempfile::tempdir().unwrap();
    let (path, mut rng, mut store) = (folder.path().join("a.sqlite"), SplitMix::new(3), RowStore::default());
    let mut earlier = SqliteCheckpoint::open(&path, EARLIER).unwrap();
    store.apply(&save(&mut earlier, (0..50).map(|key| (key, Some(key % 9))))).unwrap();
    earlier.close().unwrap();
    for _ in 0..3 {
        let mut file = open(&path, 1_000);
        let mut reader = file.reader().unwrap();
        for _ in 0..150 {
            let rows =
                Vec::from_iter((0..7).map(|_| (rng.below(400), Some(rng.below(150)).filter(|name| *name < 120))));
            store.apply(&save(&mut file, rows)).unwrap();
            let mut plain = StoreLook { store: &store, schema: SCHEMA };
            for name in Vec::from_iter((0..12).map(|_| rng.below(130))) {
                assert_eq!(fetch(&mut *reader, name), walk(&mut plain, name));
            }
            let (name, after, descending) = (rng.below(120), Some((0, rng.below(400) as i64)), rng.one_in(2));
            for after in [None, after] {
                assert_eq!(scan(&mut *reader, name, after, descending), scan(&mut plain, name, after, descending));
            }
        }
        assert!(runs(&file).after(None).unwrap().len() > 10);
    }
    verify_file(&path).unwrap();
}

/// Goal: a run with a filter gains no entry, even if all later ones have lost theirs.
#[test]
fn a_closed_run_stays_closed() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("a.sqlite");
    let mut file = open(&path, 1_000);
    (0..25).for_each(|key| drop(save(&mut file, [(key, Some(key))])));
    file.close().unwrap();
    let mut file = open(&path, 1_000);
    let mut reader = file.reader().unwrap();
    (0..=SEARCHES_PER_FILTER).for_each(|_| assert_eq!(fetch(&mut *reader, 7), [7]));
    save(&mut file, (10..25).map(|key| (key, None)));
    save(&mut file, [(99, Some(99))]);
    assert_eq!(fetch(&mut *reader, 99), [99]);
}

#[test]
fn filters_spare_the_closed_runs_and_the_last_run_takes_what_exceeds_the_limit() {
    let folder = tempfile::tempdir().unwrap();
    let mut file = open(&folder.path().join("a.sqlite"), 4);
    (0..20).for_each(|part| drop(save(&mut file, (0..10).map(|key| (part * 10 + key, Some(part * 10 + key))))));
    let (runs, mut filters) = (runs(&file), Filters::default());
    assert_eq!([0, 1, 2, 3, 4].map(|run| runs.entries(run, 1_000).unwrap()), [20, 20, 20, 140, 0]);
    let mut select = |name| filters.select(0, &runs, &[Value::Text(name)]).unwrap();
    (0..SEARCHES_PER_FILTER).for_each(|_| assert_eq!(select("new"), [3, 0, 1, 2]));
    assert_eq!([select("new"), select("25")], [vec![3], vec![3, 1]]);
}

#[test]
fn a_search_compiles_no_statement() {
    let folder = tempfile::tempdir().unwrap();
    let mut file = open(&folder.path().join("a.sqlite"), 9);
    save(&mut file, [(1, Some(1))]);
    let reader = open_read_only(&file.path).unwrap();
    let source = Runs::new(&reader, "things", &SCHEMA.tables[0].indexes[0]).source;
    let mut statement = reader.prepare(&format!("SELECT key {source} AND {RUN} = ? AND name = ?")).unwrap();
    assert_eq!(["1", "2"].map(|name| statement.exists((0, name)).unwrap()), [true, false]);
    assert_eq!(statement.get_status(rusqlite::StatementStatus::RePrepare), 0);
}

/// Goal: members with different runs have equal dumps, and a changed run counts as damage.
#[test]
fn the_run_is_verified_and_not_dumped() {
    let folder = tempfile::tempdir().unwrap();
    let [one, many] = [1, 9].map(|runs_max| {
        let path = folder.path().join(format!("{runs_max}.sqlite"));
        let (mut file, mut lines) = (open(&path, runs_max), Vec::new());
        (0..50).for_each(|key| drop(save(&mut file, [(key, Some(key))])));
        CheckpointFile::open(&path, SCHEMA).unwrap().dump(|line| lines.push(line.to_owned())).unwrap();
        file.connection.execute_batch("UPDATE things SET checksum = checksum + (1 << 32) WHERE key = 30").unwrap();
        assert!(verify_file(&path).unwrap_err().to_string().contains("row 30 of table things has a wrong checksum"));
        lines
    });
    assert_eq!(one, many);
}
