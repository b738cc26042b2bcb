//! Replicas that differ without a majority, with real servers, as docs/operate/failures.md describes them.

use std::time::Duration;

use crate::backup::{TASKS, ask, shown, stop, succeed};
use crate::damage::{PAGED_ROW, QUEUES, change_row, task, with_backlog};
use crate::process::{Codeq, eventually, ready, request, run};
use crate::three::Three;

fn has_alarm(three: &Three, place: usize, alarm: &str) -> bool {
    let alarms =
        request(&three.addr(place), "/cluster/alarms", None, None).map(|answer| answer.json()["alarms"].clone());
    let name = crate::three::NAMES[place];
    let is_it = |one: &serde_json::Value| one["kind"] == alarm && one["member"] == name;
    alarms.is_ok_and(|alarms| alarms.as_array().is_some_and(|alarms| alarms.iter().any(is_it)))
}

fn await_dispute(three: &Three, place: usize) {
    eventually("the member has a dispute", || has_alarm(three, place, "replicas-differ").then_some(()));
}

/// Checks for longer than a snapshot and a vote would take that these members keep their disputes and their states.
fn check_undecided(three: &Three, places: [usize; 2]) {
    for _ in 0..50 {
        std::thread::sleep(Duration::from_millis(100));
        for place in places {
            assert!(has_alarm(three, place, "replicas-differ"));
            assert!(ask(&three.addr(place), "/metrics", None).body.contains("codeq_rebuilds_total 0"));
        }
    }
}

fn check_schedules(three: &Three, place: usize) {
    ready(&three.addr(place));
    let list = || Some(three.command(place, &["schedule", "list"])).filter(|end| end.status == Some(0));
    let schedules = eventually("the member lists the schedules", list).output;
    assert_eq!(schedules.matches("nightly").count(), QUEUES.len(), "{schedules}");
}

/// Returns the first two of three nodes. The first one has lost a schedule of shard 0, and the third one its disk.
fn with_lost_schedule(three: &Three) -> Vec<Codeq> {
    let mut nodes = three.start_all();
    for queue in QUEUES {
        succeed(&["schedule", "set", queue, "nightly", "--every", "24h", "--endpoints", &three.addr(0)]);
    }
    eventually("the members compare their states", || {
        run(&["snapshot", "trigger", "--endpoints", &three.addr(0)], &[]);
        let file = rusqlite::Connection::open(three.data(0).join("shard-0.sqlite")).ok()?;
        file.query_row("SELECT digest FROM shard, schedules", [], |row| row.get::<_, i64>(0)).ok()
    });
    stop(nodes.remove(2));
    std::fs::remove_dir_all(three.data(2)).expect("it can be removed");
    stop(nodes.remove(0));
    // As if a fault of the program had deleted it. The node alone cannot notice that.
    change_row(&three.data(0), "DELETE FROM schedules WHERE key = (SELECT min(key) FROM schedules)");
    change_row(&three.data(0), "UPDATE row_counts SET rows = rows - 1 WHERE name = 'schedules'");
    nodes.insert(0, three.start(0, &[]));
    (0..2).for_each(|place| await_dispute(three, place));
    nodes
}

/// Goal: without a third voter, the parties count their rows, although the scrub is off. The leader that has lost one
/// is rebuilt, and the third member rejoins.
#[test]
fn the_parties_of_a_dispute_verify_their_rows() {
    let three = Three::new();
    let (mut nodes, victim) = with_backlog(&three);
    stop(nodes.remove(2));
    std::fs::remove_dir_all(three.data(2)).expect("it can be removed");
    change_row(&three.data(0), &format!("DELETE FROM live WHERE {PAGED_ROW}"));
    ask(&three.addr(0), &format!("{TASKS}/{victim}/cancel"), Some("{}"));
    let said = nodes[0].wait_for("storage.damaged");
    assert!(said.contains("holds 2999 rows and should hold 3000"), "{said}");
    nodes.push(three.start(2, &["--initial-cluster", &three.list(), "--election-timeout", "10s"]));
    nodes[0].wait_for("storage.rebuilt");
    for place in 0..3 {
        eventually("all agree", || (task(&three.addr(place), &victim)["state"] == "CANCELLED").then_some(()));
    }
    nodes.into_iter().for_each(stop);
}

/// Goal: a lost schedule is noticed, although it causes no transition. The parties serve nothing, and a new member gets
/// no copy of either state, with which that state would outvote the other. Each party can still be backed up.
#[test]
fn a_new_member_does_not_decide_a_dispute() {
    let three = Three::new();
    let mut nodes = with_lost_schedule(&three);
    nodes.push(three.start(2, &["--initial-cluster", &three.list()]));
    eventually("the new member is admitted", || three.members(1).to_string().contains("learner\"").then_some(()));
    check_undecided(&three, [0, 1]);
    for place in 0..2 {
        let addr = three.addr(place);
        let created = ask(&addr, TASKS, Some(r#"{"command":"mail","payload":1}"#));
        assert_eq!((created.status, &created.json()["definite"]), (503, &true.into()), "{created:?}");
        assert_eq!(ask(&addr, "/v1/codeq/admin/queues/mail", None).status, 503);
        let backup = shown(&three.data(place).with_extension("tar"));
        succeed(&["snapshot", "save", &backup, "--local", "--endpoints", &addr]);
    }
}

/// Goal: damage that the intact party finds in another shard neither lets the wrong state win, nor keeps the right
/// one from winning.
#[test]
fn damage_in_another_shard_decides_nothing() {
    let three = Three::with_two_shards();
    let mut nodes = with_lost_schedule(&three);
    let file = rusqlite::Connection::open(three.data(1).join("shard-1.sqlite")).expect("it opens");
    assert_eq!(file.execute("UPDATE row_counts SET rows = rows + 1 WHERE name = 'schedules'", []), Ok(1));
    let backup = shown(&three.data(1).with_extension("tar"));
    run(&["snapshot", "save", &backup, "--local", "--endpoints", &three.addr(1)], &[]);
    assert!(nodes[1].wait_for("storage.damaged").contains("shard-1.sqlite is damaged"));
    check_undecided(&three, [0, 1]);
    assert_eq!(three.command(0, &["member", "trust", "node-b", "--shard", "0"]).status, Some(0));
    nodes.push(three.start(2, &["--initial-cluster", &three.list()]));
    (0..2).for_each(|place| drop(nodes[place].wait_for("storage.rebuilt")));
    (0..3).for_each(|place| check_schedules(&three, place));
    nodes.into_iter().for_each(stop);
}

/// Goal: a dispute outlasts the absence of the intact party and a restart of the other one. An operator decides it.
#[test]
fn a_dispute_lasts_until_an_operator_trusts_a_member() {
    let three = Three::new();
    let mut nodes = with_lost_schedule(&three);
    let said = nodes[0].wait_for("replicas-differ");
    assert!(said.contains("node-b") && said.contains("codeq member trust NAME --shard 0"), "{said}");
    nodes.drain(..).rev().for_each(stop);
    nodes.push(three.start(0, &[]));
    await_dispute(&three, 0);
    let refused = |args: &[&str], why: &str| {
        let end = three.command(0, &[&["member", "trust"], args].concat());
        (end.status != Some(0) && end.output.contains(why)).then_some(())
    };
    refused(&["node-b"], "node-b cannot be reached").expect("it is down");
    refused(&["node-a", "--shard", "7"], "there is no shard 7").expect("there is one shard");
    eventually("a member without a majority is refused", || refused(&["node-a"], "has not caught up in shard 0"));

    nodes.extend([three.start(1, &[]), three.start(2, &["--initial-cluster", &three.list()])]);
    await_dispute(&three, 1);
    check_undecided(&three, [0, 1]);
    let trust = || Some(three.command(0, &["member", "trust", "node-b"])).filter(|end| end.status == Some(0));
    let done = eventually("the intact member is trusted", trust).output;
    assert!(done.contains("node-b keeps its state of shard 0, which replaces that of node-a"), "{done}");
    nodes[0].wait_for("storage.rebuilt");
    for place in 0..3 {
        check_schedules(&three, place);
        assert!(!has_alarm(&three, place, "replicas-differ"));
    }
    assert!(three.data(0).join("damaged-shard-0.sqlite").exists());
    let again = ask(&three.addr(0), "/cluster/members/node-b/trust", Some("{}"));
    assert_eq!((again.status, &again.json()["code"]), (409, &"not_trusted".into()), "{again:?}");
    nodes.into_iter().for_each(stop);
}
