//! Tests of the views, on inspections that are built by hand.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Millis, ShardId};
use replica::{Members, Progress, Role, ShardStatus};

use crate::health::alarms::AlarmKind;
use crate::health::report::{Measured, Missing, Report};
use crate::http::view::health::IF_FOR_GOOD;
use crate::http::view::inspection::{About, Inspection};
use crate::status::{Cluster, Contact, Stage, Trouble};
use base::{Incarnation, Index, Term};
use replica::Member;
use replica::forming::ClusterId;

fn member(id: u64, name: &str) -> Member {
    Member { id, name: name.into(), peer: format!("{name}:7000"), url: format!("http://{name}:8080") }
}

fn shard(leader: u64) -> ShardStatus {
    ShardStatus {
        shard: ShardId(0),
        consensus: replica::Status {
            role: if leader == 1 { Role::Leader } else { Role::Follower },
            term: Term(7),
            leader,
            vote: 0,
            commit: Index(20),
            last: Index(21),
            first: Index(2),
        },
        applied: Index(20),
        applied_term: Term(7),
        lease_clock: base::LeaseTime(1_000),
        checkpoint: Index(10),
        ready: leader == 1,
        confirmed: None,
        alone: false,
        installing: false,
        wants_checkpoint: false,
        waiting: 0,
        skipped: 0,
        members_since: (0, 0),
    }
}

/// The view of node a in a cluster of three. `heard`: time since the last contact with b and c.
fn cluster_of_three(leader: u64, heard: [Option<u64>; 2]) -> Inspection {
    let contact = |heard: Option<u64>| Contact { connected: true, heard: heard.map(Millis), rtt_micros: None };
    Inspection {
        id: 1,
        name: "a".into(),
        peer: "a:7000".into(),
        url: "http://a:8080".into(),
        cluster: Some(Cluster { id: ClusterId(9), incarnation: Incarnation(8) }),
        stage: Stage::Running,
        shards: vec![shard(leader)],
        progress: BTreeMap::new(),
        members: Members::of_voters([member(1, "a"), member(2, "b"), member(3, "c")]),
        reports: BTreeMap::new(),
        report_interval: Millis(5_000),
        alarms: Vec::new(),
        free_bytes: None,
        measured: Measured::default(),
        log_bytes: 0,
        skews: BTreeMap::new(),
        zone: "dc2".into(),
        contacts: BTreeMap::from([(2, contact(heard[0])), (3, contact(heard[1]))]),
        troubles: BTreeMap::new(),
        confirmed: BTreeMap::from([(ShardId(0), Millis(100))]),
        uptime: Millis(5_000),
        contact_max: Millis(1_000),
        leader_since: BTreeMap::new(),
        last_turn: Millis(0),
        last_election: None,
        provider: "sqlite".into(),
        ..Inspection::new("a")
    }
}

/// Goal: a member that is catching up is not ready. Its lag follows from the applied index in the health reports of
/// others; outdated reports do not count.
#[test]
fn a_member_that_catches_up_is_not_ready() {
    let lag = |applied: u64, reported: u64, age: u64| {
        let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
        inspection.shards[0].applied = Index(applied);
        inspection.shards[0].consensus.commit = Index(applied);
        let report = Report { applied: vec![Index(reported)], ..Report::default() };
        inspection.reports = BTreeMap::from([(2, (Millis(age), report))]);
        let checks = crate::http::checks(&inspection, false);
        checks.into_iter().find(|check| check.name == "lag").expect("there is such a check").text
    };
    assert_eq!(lag(0, 0, 10), "no entries applied yet in shard 0");
    assert_eq!(lag(0, 100, 10), "no entries applied yet in shard 0");
    assert_eq!(lag(1, 10_001, 10), "ok");
    assert_eq!(lag(1, 10_002, 10), "more than 10000 entries behind in shard 0");
    assert_eq!(lag(1, 10_002, 60_000), "ok");
}

fn report(inspection: &mut Inspection, from: u64, report: Report) {
    inspection.reports.insert(from, (Millis(10), report));
}

fn failed_checks(inspection: &Inspection) -> Vec<String> {
    let failed = crate::http::checks(inspection, false).into_iter().filter(|check| !check.ok);
    failed.map(|check| format!("{}: {}", check.name, check.text)).collect()
}

/// Goal: a member that is behind by its own measure is not ready, and gives the cluster no fault tolerance.
#[test]
fn a_member_that_has_not_caught_up_does_not_count() {
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    inspection.shards_behind.insert(ShardId(0));
    assert_eq!(failed_checks(&inspection), ["lag: not caught up in shard 0"]);
    assert_eq!(inspection.health().reasons, ["a: reachable, but not caught up in shard 0"]);
    assert_eq!(inspection.quorum().summary, "3 of 3 voters reachable (1 not ready), 2 required; no fault tolerance");
    assert_eq!([1, 2, 3].map(|id| inspection.is_fit(id)), [false, true, true]);
    inspection.unreported.insert(3);
    assert!(!inspection.is_fit(3), "it may have just started");
}

/// Goal: a member whose log stands still does not count, whatever it reports. One that leaks memory is not ready.
#[test]
fn what_a_node_observes_counts_too() {
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    report(&mut inspection, 3, Report::default());
    inspection.followers_behind.insert((3, ShardId(0)));
    assert_eq!(inspection.health().reasons, ["c: reachable, but not caught up in shard 0"]);
    assert_eq!(inspection.quorum().failure_tolerance, 0);
    inspection.is_bloated = true;
    assert!(matches!(&failed_checks(&inspection)[..], [check] if check.starts_with("memory: ")));
}

/// Goal: a member that has reported that it is behind does not begin to count because its next report is late.
#[test]
fn a_late_report_does_not_make_a_member_fit() {
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    let behind = vec![(3, "not caught up in shard 0".into())];
    inspection.reports.insert(3, (Millis(60_000), Report { behind, ..Report::default() }));
    assert!(!inspection.is_fit(3));
    report(&mut inspection, 3, Report::default());
    assert!(inspection.is_fit(3));
}

/// Goal: an operator learns why a snapshot does not arrive. An earlier refusal does not count after a catch-up.
#[test]
fn a_member_without_space_for_a_snapshot_says_so() {
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    let refused = Report { refused_snapshot: Some(70 << 20), ..Report::default() };
    report(&mut inspection, 3, refused.clone());
    assert!(inspection.is_fit(3));
    report(&mut inspection, 3, Report { behind: vec![(3, "not caught up in shard 0".into())], ..refused });
    assert!(inspection.why_behind(3).unwrap().contains("needs 70 MiB of free disk space"));
}

/// Goal: every node knows from the leader that a member needs a snapshot, also if that member has not said so.
#[test]
fn the_leader_names_the_members_that_need_a_snapshot() {
    let mut leader = cluster_of_three(1, [Some(10), Some(10)]);
    let progress = |id: u64, next: u64| Progress {
        id,
        learner: false,
        matched: Index(next - 1),
        next: Index(next),
        active: true,
        replicating: false,
        snapshot: None,
        full: false,
    };
    leader.progress = BTreeMap::from([(ShardId(0), vec![progress(1, 22), progress(2, 2), progress(3, 1)])]);
    let why = "waiting for a snapshot of shard 0";
    assert_eq!(leader.health().reasons, [format!("c: reachable, but {why}")]);
    let mut follower = cluster_of_three(2, [Some(10), Some(10)]);
    follower.shards_behind.insert(ShardId(0));
    report(&mut follower, 2, Report { behind: vec![(1, why.into()), (3, why.into())], ..Report::default() });
    assert_eq!((failed_checks(&follower), follower.is_fit(3)), (vec![format!("lag: {why}")], false));
    follower.contacts.insert(2, Contact::default());
    assert!(follower.is_fit(3), "a former leader cannot take its report back");
}

/// Goal: a member with damaged data never counts for a quorum check, and is not ready while another one can serve.
#[test]
fn a_damaged_member_is_ready_only_without_a_substitute() {
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    inspection.alarms = vec![(AlarmKind::Damaged, "a row is damaged".to_owned(), Millis(0))];
    let damaged = Report { alarms: inspection.alarms.clone(), ..Report::default() };
    report(&mut inspection, 2, damaged);
    let alarms: Vec<_> = inspection.alarms().into_iter().map(|alarm| (alarm.kind, alarm.member)).collect();
    assert_eq!(alarms, [("data-damaged", "a".into()), ("data-damaged", "b".into())]);
    assert!(failed_checks(&inspection).is_empty());
    let behind = vec![(3, "waiting for a snapshot of shard 0".into())];
    report(&mut inspection, 3, Report { behind, ..Report::default() });
    assert!(failed_checks(&inspection).is_empty(), "a member that is behind is no substitute");
    report(&mut inspection, 3, Report::default());
    assert_eq!(failed_checks(&inspection), ["storage: a row is damaged"]);
    assert_eq!([1, 2, 3].map(|id| inspection.is_fit(id)), [false, false, true]);
    assert_eq!(inspection.nodes().nodes[1].message, "reachable, but its data is damaged");
}

/// Goal: a member that connects to this node but cannot be reached itself counts as unreachable everywhere, and its
/// message names the address.
#[test]
fn a_member_that_is_reached_one_way_is_not_present() {
    let why = "connects to a, but a cannot reach it at c:7000: Connection refused";
    let mut one_way = cluster_of_three(1, [Some(10), None]);
    one_way.troubles = BTreeMap::from([(3, Trouble::OneWay(why.into()))]);
    assert_eq!(statuses(&one_way)[2].1, "failed");
    assert_eq!((one_way.quorum().reachable, one_way.quorum().failure_tolerance), (2, 0));
    assert_eq!(one_way.health().reasons, [format!("c: {why}")]);
    let mut elsewhere = cluster_of_three(1, [Some(10), Some(10)]);
    elsewhere.troubles = BTreeMap::from([(3, Trouble::Address("does not answer at x:1".into()))]);
    assert_eq!((elsewhere.health().status, elsewhere.quorum().failure_tolerance), ("healthy", 1));
    assert_eq!(elsewhere.nodes().nodes[2].message, "reachable, but does not answer at x:1");
}

/// Goal: a member with a hung disk, or with a loop that does not run, is not ready and does not count.
#[test]
fn a_member_that_makes_no_progress_does_not_count() {
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    let hung = vec![(AlarmKind::DiskHung, "a write has not returned".to_owned(), Millis(0))];
    report(&mut inspection, 3, Report { alarms: hung.clone(), ..Report::default() });
    let reasons = ["c: reachable, but its disk does not respond", "c: disk-hung: a write has not returned"];
    assert_eq!(inspection.health().reasons, reasons);
    assert_eq!((inspection.reliable(Some(2)), inspection.quorum().failure_tolerance), ([1].into(), 0));
    report(&mut inspection, 3, Report::default());
    inspection.alarms = hung;
    inspection.last_turn = Millis(2_001);
    let failed = ["storage: a write has not returned", "lag: blocked: its main loop does not run"];
    assert_eq!(failed_checks(&inspection), failed);
}

/// Goal: of three members, only the one with a slow disk may stop. It stays ready while it keeps up.
#[test]
fn a_member_with_a_slow_disk_does_not_count() {
    let left = |inspection: &Inspection| [1, 2, 3].map(|stopped| inspection.reliable(Some(stopped)).len());
    let alarms = vec![(AlarmKind::SlowStorage, "a sync takes 352 ms".to_owned(), Millis(0))];
    let mut other = cluster_of_three(2, [Some(10), Some(10)]);
    other.reports.insert(3, (Millis(10), Report { alarms: alarms.clone(), ..Report::default() }));
    assert_eq!((left(&other), other.quorum().failure_tolerance), ([1, 1, 2], 0));
    assert_eq!(other.nodes().nodes[2].message, "reachable, but its disk is slow");
    let slow = Inspection { alarms, ..cluster_of_three(2, [Some(10), Some(10)]) };
    assert_eq!(left(&slow), [2, 1, 1]);
    assert!(failed_checks(&slow).is_empty());
}

/// Goal: while two followers cannot reach each other, either of them may stop, but the leader may not. The one that
/// has just started is not ready.
#[test]
fn the_links_between_the_remaining_voters_count() {
    let mut leader = cluster_of_three(1, [Some(10), Some(10)]);
    let missing = vec![Missing { id: 3, ..Missing::default() }];
    leader.reports.insert(2, (Millis(10), Report { missing, ..Report::default() }));
    assert_eq!([1, 2, 3].map(|stopped| leader.reliable(Some(stopped)).len()), [1, 2, 2]);
    assert_eq!(leader.quorum().failure_tolerance, 0);
    let reasons = ["b: reachable, but not connected with c", "c: reachable, but not connected with b"];
    assert_eq!(leader.health().reasons, reasons);

    let mut started = cluster_of_three(2, [Some(10), None]);
    report(&mut started, 2, Report::default());
    assert_eq!(failed_checks(&started), ["contact: no contact with c yet, although the leader reaches it"]);
    started.reports.insert(2, leader.reports[&2].clone());
    assert!(failed_checks(&started).is_empty(), "c is down");
}

/// Goal: a failed member that was replaced but not removed lowers the fault tolerance, and its message names the
/// command that removes it.
#[test]
fn a_dead_member_that_was_replaced_is_suggested_for_removal() {
    let mut inspection = cluster_of_three(1, [Some(10), Some(9_000)]);
    assert_eq!(
        inspection.nodes().nodes[2].message,
        "no contact for 9 s",
        "without c the fault tolerance stays the same"
    );
    inspection.members = Members::of_voters([member(1, "a"), member(2, "b"), member(3, "c"), member(4, "d")]);
    inspection.contacts.insert(4, Contact { connected: true, heard: Some(Millis(10)), rtt_micros: None });
    let advice = "if the node is lost, run `codeq member remove c` to tolerate one more failure";
    assert_eq!(inspection.nodes().nodes[2].message, format!("no contact for 9 s; {advice}"));
}

fn statuses(inspection: &Inspection) -> Vec<(String, &'static str)> {
    inspection.nodes().nodes.into_iter().map(|node| (node.name, node.status)).collect()
}

#[test]
fn members_are_shown_as_this_node_knows_them() {
    let all = cluster_of_three(2, [Some(10), Some(10)]);
    assert_eq!(statuses(&all), [("a".into(), "follower"), ("b".into(), "leader"), ("c".into(), "follower")]);
    assert_eq!(all.health().status, "healthy");
    assert_eq!(all.nodes().leader.as_deref(), Some("b"));
    let two = cluster_of_three(2, [Some(10), Some(9_000)]);
    assert_eq!(statuses(&two)[2].1, "failed");
    assert_eq!(two.health().status, "degraded");
    assert_eq!(two.health().reasons, ["c: no contact for 9 s"]);
    assert_eq!(two.quorum().failure_tolerance, 0);
    let one = cluster_of_three(0, [None, Some(9_000)]);
    assert_eq!(one.health().status, "unavailable");
    assert!(one.leader().is_none());
    assert_eq!(one.health().reasons.last().map(String::as_str), Some(IF_FOR_GOOD));
    assert_eq!(one.quorum().summary, "quorum lost: 1 of 3 voters reachable, 2 required");
    assert!(!one.status(Millis(400)).part_of_quorum);
}

/// Goal: a member is shown with the data of its last health report, and is unhealthy once its reports stop, even if it
/// is connected.
#[test]
fn a_member_that_reports_no_more_is_not_healthy() {
    let report = Report { build: "9.9".into(), uptime: Millis(7), applied: vec![Index(4)], ..Report::default() };
    let mut inspection = cluster_of_three(2, [Some(10), Some(10)]);
    inspection.reports = BTreeMap::from([(2, (Millis(10_000), report.clone())), (3, (Millis(10_001), report))]);
    let nodes = inspection.nodes().nodes;
    assert_eq!(
        (nodes[1].build.as_deref(), nodes[1].uptime_ms, nodes[1].applied_index),
        (Some("9.9"), Some(7), Some(4))
    );
    assert_eq!((nodes[1].healthy, nodes[1].last_report_ms), (true, Some(10_000)));
    assert_eq!((nodes[2].healthy, nodes[2].message.as_str()), (false, "reachable, but no health report for 10 s"));
    let fresh: Vec<(String, bool)> =
        inspection.reports().into_iter().map(|report| (report.member, report.fresh)).collect();
    assert_eq!(fresh, [("b".into(), true), ("c".into(), false)]);
}

#[test]
fn a_leader_is_trusted_for_as_long_as_its_last_confirmation_allows() {
    let leads = cluster_of_three(1, [Some(10), Some(10)]);
    assert_eq!(leads.lease_valid(Millis(400)), Millis(300));
    assert_eq!(leads.lease_valid(Millis(50)), Millis(0));
    assert_eq!(cluster_of_three(2, [Some(10), Some(10)]).lease_valid(Millis(400)), Millis(0));
}

#[test]
fn a_node_that_is_alone_is_a_whole_cluster() {
    let alone = Inspection { peer: String::new(), members: Members::default(), ..cluster_of_three(1, [None, None]) };
    assert_eq!(statuses(&alone), [("a".into(), "leader")]);
    let about = Arc::new(About { is_single: true, ..About::default() });
    assert_eq!(statuses(&Inspection { about, ..alone.clone() }), [("a".into(), "standalone")]);
    assert_eq!(alone.quorum().summary, "single node, no fault tolerance");
    assert_eq!(alone.health().status, "healthy");
}

#[test]
fn a_node_without_a_cluster_says_what_it_waits_for() {
    let waits = Inspection {
        cluster: None,
        stage: Stage::Unjoined("1 of 3 nodes known".into()),
        shards: vec![],
        members: Members::default(),
        ..cluster_of_three(0, [None, None])
    };
    assert_eq!(statuses(&waits), [("a".into(), "unjoined")]);
    assert_eq!(waits.nodes().nodes[0].message, "not a member of a cluster yet: 1 of 3 nodes known");
    assert_eq!(waits.health().status, "unavailable");
}
