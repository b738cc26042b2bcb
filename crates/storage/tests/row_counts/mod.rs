//! Tests of the numbers of rows, which reveal a row that has vanished.

use base::rng::SplitMix;
use base::rows::{Changes, Column, Schema, Table, Value};
use storage::StorageError;
use storage::checkpoint::{
    Checkpoint, ScrubCursor, SqliteCheckpoint, drop_damaged_rows, miscounted_tables, verify_file,
};

use crate::support::{Folder, OLD, PARTS, SCHEMA, THINGS, meta, open, things};

/// [`SCHEMA`] with parts that stay in place, and a table that raises its format.
const COUNTED: Schema = Schema {
    tables: &[
        SCHEMA.tables[0],
        SCHEMA.tables[1],
        SCHEMA.tables[2],
        Table { name: "orphaned_parts", sliced: false, columns: &[], indexes: &[] },
        Table { name: "news", sliced: false, columns: &[Column { name: "text", kind: "TEXT NULL" }], indexes: &[] },
    ],
    views: SCHEMA.views,
};

fn open_counted(folder: &Folder) -> SqliteCheckpoint {
    SqliteCheckpoint::open(&folder.file(), COUNTED).expect("the checkpoint opens")
}

fn commit(checkpoint: &mut SqliteCheckpoint, changes: &Changes) {
    checkpoint.write(changes).expect("it is written");
    checkpoint.commit(&meta(7)).expect("it is written");
}

/// Returns what each way of verifying a file says about it.
fn verdicts(folder: &Folder, checkpoint: &SqliteCheckpoint) -> [Option<String>; 4] {
    let mut reader = checkpoint.reader().expect("a reader opens");
    reader.begin().expect("it reads");
    let results = [
        verify_file(&folder.file()),
        checkpoint.snapshots().take().map(drop),
        checkpoint.snapshots().scrub(ScrubCursor::default()).map(|step| assert!(step.next.is_none())),
        reader.verify_row_counts(&[THINGS, PARTS, OLD], u64::MAX).map(|has_counted| assert!(has_counted)),
    ];
    results.map(|result| match result {
        Ok(()) => None,
        Err(StorageError::Damaged { what, .. }) => Some(what),
        Err(other) => panic!("{other}"),
    })
}

/// Goal: no write causes a false alarm. Method: random runs of new, replaced, repeated and absent keys, rows that own
/// a part, dropped slices, and transactions that a restart discards.
#[test]
fn the_counts_follow_all_writes() {
    let folder = Folder::new("counts-follow");
    let (mut checkpoint, mut random) = (open_counted(&folder), SplitMix::new(1));
    let (mut next_part, mut slice) = (0, 0);
    for _ in 0..60 {
        let mut changes = Changes::default();
        for _ in 0..6 {
            let (first, length) = (random.below(300) as i64, random.below(90) as i64);
            match random.below(6) {
                0 => checkpoint.write(&things(first..first + length)).expect("it is written"),
                1 => (0..length).map(|_| random.below(400) as i64).for_each(|key| {
                    changes.put(THINGS, 0, key, |row| {
                        row.text("scattered");
                        row.number(1);
                    });
                }),
                2 => (first..first + length).for_each(|key| changes.delete(THINGS, 0, key)),
                3 => {
                    next_part += 1;
                    changes.put(PARTS, 0, next_part, |row| row.text("part"));
                    changes.put(OLD, slice, next_part, |row| {
                        row.text("owner");
                        row.value(Value::Stored(PARTS));
                    });
                    changes.delete(PARTS, 0, next_part);
                }
                4 => changes.delete(OLD, slice, next_part - 1),
                _ if first < 200 => {}
                _ => {
                    changes.drop_slice(OLD, slice);
                    slice += 1;
                }
            }
        }
        commit(&mut checkpoint, &changes);
        if random.below(5) == 0 {
            checkpoint.write(&things(400..500)).expect("it is written");
            drop(checkpoint);
            checkpoint = open_counted(&folder);
        }
        assert_eq!(verdicts(&folder, &checkpoint), [const { None }; 4]);
    }
}

/// Goal: each way of verifying finds a vanished row, also in a file of an earlier version, and also after the row was
/// written again. Only a recovery ends the damage.
#[test]
fn a_vanished_row_is_damage_until_a_recovery() {
    let folder = Folder::new("counts-vanished");
    commit(&mut open(&folder.file()), &things(0..40));
    let mut checkpoint = open_counted(&folder);
    let other = rusqlite::Connection::open(folder.file()).expect("it opens");
    other.execute("DELETE FROM things WHERE key = 9", []).expect("it runs");
    drop(other);
    let damage = |found| format!("table things holds {found} rows and should hold {}", found + 1);
    assert_eq!(verdicts(&folder, &checkpoint), [39; 4].map(damage).map(Some));
    commit(&mut checkpoint, &things(0..40));
    assert_eq!(verdicts(&folder, &checkpoint), [40; 4].map(damage).map(Some));

    let mut reader = checkpoint.reader().expect("a reader opens");
    assert!(!reader.verify_row_counts(&[THINGS], 40).expect("it counts nothing"));
    drop(reader);
    checkpoint.close().expect("it can be closed");
    assert_eq!(miscounted_tables(&folder.file()).expect("it reads"), [damage(40)]);
    drop_damaged_rows(&folder.file(), COUNTED).expect("it is written");
    assert_eq!(verdicts(&folder, &open_counted(&folder)), [const { None }; 4]);
}
