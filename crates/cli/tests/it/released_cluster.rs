//! The members of a released cluster, killed at different entries. A later program replays their logs to the same
//! state.
//!
//! `testdata/format-5-cluster.tar.gz` has three data directories of 0.6.0 (commit 0ccf4c99), with two shards. Their log
//! has the features of `testdata/format-5.tar.gz` and three elections.
//!
//! | member | checkpoint | end of the log |
//! |---|---|---|
//! | `node-a`, the leader | late | creations of tasks that were never committed |
//! | `node-b` | empty, so it replays every entry | the last committed entry |
//! | `node-c` | early | well behind the others, in an earlier term |
//!
//! `rows-committed.sql` and `rows-behind.sql` are the output of `codeq debug db dump` after 0.6.0 has replayed these
//! logs. The row of the table `shard` has the digest. `expected.json` has the answers of 0.6.0 without the uncommitted
//! tasks.

use crate::backup::{shown, stop, succeed};
use crate::process::{Codeq, Signal, eventually, ready, request};
use crate::released::{KEPT, check_answers, unpack};
use crate::three::{NAMES, Three};

/// The events of a member that has replaced its own state.
const REPLACED: [&str; 3] = ["storage.damaged", "storage.rebuilt", "raft.snapshot.installed"];

/// Returns the members of the archive on free ports, and the answers of the released program.
fn members() -> (Three, serde_json::Value) {
    let mut three = Three::new();
    let (folder, expected) = unpack("5-cluster");
    three.folder = folder;
    (three, expected)
}

/// Starts a member. The list gives it the new addresses of the others. A checkpoint before the election would discard
/// the entries that `node-c` lacks, so the interval is long.
fn start(three: &Three, place: usize) -> Codeq {
    let own = ["--initial-cluster", &three.list(), "--storage-checkpoint-interval", "10m"];
    three.start(place, &[&KEPT[..], &own].concat())
}

fn dump(three: &Three, place: usize) -> String {
    succeed(&["debug", "db", "dump", "--data-dir", &shown(&three.data(place))])
}

/// Returns the index of the last entry that a dump includes, for each shard.
fn applied_indexes(dump: &str) -> impl Iterator<Item = &str> {
    dump.lines().filter_map(|line| line.strip_prefix("-- applied index ")?.split(',').next())
}

/// Compares two dumps. A later format may append columns, which are null in the rows of an earlier one.
fn check_rows(found: &str, expected: &str, name: &str) {
    let rows = |dump| str::lines(dump).map(|line| line.trim_end_matches(");").trim_end_matches(",NULL"));
    for (found, expected) in rows(found).zip(rows(expected)) {
        assert_eq!(found, expected, "{name}");
    }
    assert_eq!(rows(found).count(), rows(expected).count(), "{name}");
}

/// Goal: each log of 0.6.0 replays to the rows and digests that 0.6.0 has reached. Each member runs alone, so no leader
/// adds an entry, and its stop writes a checkpoint at its last committed entry.
#[test]
fn the_logs_of_0_6_0_replay_to_the_same_rows() {
    let (three, _) = members();
    for (place, rows) in ["rows-committed.sql", "rows-committed.sql", "rows-behind.sql"].into_iter().enumerate() {
        let expected = std::fs::read_to_string(three.folder.path().join(rows)).expect("it was extracted");
        let member = start(&three, place);
        eventually("the member has replayed its log", || {
            let groups = request(&three.addr(place), "/cluster/groups", None, None).ok()?.json();
            let applied = groups.as_array()?.iter().map(|group| group["appliedIndex"].to_string());
            applied.eq(applied_indexes(&expected)).then_some(())
        });
        stop(member);
        check_rows(&dump(&three, place), &expected, NAMES[place]);
    }
}

/// Goal: the members form their cluster again. Each gives the answers of 0.6.0 and ends with the same rows, from its
/// own checkpoint and the log. The former leader starts last, so that it must discard its uncommitted entries.
#[test]
fn the_members_of_0_6_0_agree_without_a_rebuild() {
    let (three, expected) = members();
    let mut running = vec![start(&three, 1), start(&three, 2)];
    (1..3).for_each(|place| ready(&three.addr(place)));
    running.push(start(&three, 0));
    ready(&three.addr(0));
    for (place, name) in NAMES.iter().enumerate() {
        check_answers(&three.addr(place), &expected, name);
    }
    // A timer can add an entry between the checkpoints of two members.
    let dumps = eventually("the checkpoints are at the same entries", || {
        three.command(0, &["snapshot", "trigger"]);
        let dumps = [0, 1, 2].map(|place| dump(&three, place));
        let are_level = dumps.iter().all(|dump| applied_indexes(dump).eq(applied_indexes(&dumps[0])));
        are_level.then_some(dumps)
    });
    for (dump, name) in dumps.iter().zip(NAMES) {
        check_rows(dump, &dumps[0], name);
    }
    for member in running {
        let output = member.stop(Signal::SIGKILL).output;
        assert!(output.contains("server.started"), "{output}");
        assert!(!REPLACED.iter().any(|event| output.contains(event)), "{output}");
    }
}
