//! The views of a file show every slice, also beyond the 500 terms that SQLite permits in a compound `SELECT`.

use base::rows::{Changes, Schema, Value, View};
use storage::checkpoint::{Checkpoint, CheckpointFile, SqliteCheckpoint};

use crate::support::{Folder, OLD, SCHEMA, meta};

const COUNTED: Schema = Schema {
    views: &[View { name: "counts", over: &[OLD], select: "SELECT name, count(*) AS n FROM {table} GROUP BY name" }],
    ..SCHEMA
};

/// Goal: an operator's query and the counts of a backup have each row once, while slices come and go across the limit.
#[test]
fn views_and_counts_cover_any_number_of_slices() {
    let folder = Folder::new("views");
    let mut before = 0;
    for slices in [500, 501, 1_001, 2] {
        let mut changes = Changes::default();
        for slice in before..slices {
            changes.put(OLD, slice, 1, |row| {
                row.text(if slice % 2 == 0 { "even" } else { "odd" });
                row.value(Value::Null);
            });
        }
        (slices..before).for_each(|slice| changes.drop_slice(OLD, slice));
        before = slices;
        let mut checkpoint = SqliteCheckpoint::open(&folder.file(), COUNTED).expect("it opens");
        checkpoint.write(&changes).expect("it is written");
        checkpoint.show(&meta(2)).expect("it is written");

        let operator = rusqlite::Connection::open(folder.file()).expect("it opens");
        assert_eq!(operator.query_row("SELECT sum(n) FROM counts", [], |row| row.get(0)), Ok(slices));
        let counts = CheckpointFile::open(&folder.file(), COUNTED).and_then(|file| file.counts()).expect("it counts");
        let counts: Vec<_> = counts.iter().map(|count| (count.of[0].1.as_str(), count.number as u32)).collect();
        assert_eq!(counts, [("even", slices.div_ceil(2)), ("odd", slices / 2)]);
    }
}
