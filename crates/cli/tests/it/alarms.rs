//! Alarms for low disk space, with real servers. The tests set the limit above the size of any disk.

use nix::sys::signal::Signal;

use crate::backup::{TASKS, ask, claim, complete, stop};
use crate::process::{Codeq, eventually, request, run};
use crate::three::{NAMES, Three};

/// More space than any disk has.
const ALWAYS: &str = "1000000TiB";

fn alarms(addr: &str) -> Vec<(String, String)> {
    let body = ask(addr, "/cluster/alarms", None).json();
    let text = |alarm: &serde_json::Value, name: &str| alarm[name].as_str().unwrap_or_default().to_owned();
    let list = body["alarms"].as_array().expect("it is a list");
    list.iter().map(|alarm| (text(alarm, "kind"), text(alarm, "member"))).collect()
}

fn restart(three: &Three, nodes: &mut [Option<Codeq>], place: usize, flags: &[&str]) {
    stop(nodes[place].take().expect("it runs"));
    nodes[place] = Some(three.start(place, flags));
    for place in 0..3 {
        // A full disk is a matter of storage.
        let path = "/readyz?exclude=storage";
        eventually("it is there", || (request(&three.addr(place), path, None, None).ok()?.status == 200).then_some(()));
    }
}

/// Goal: with one full disk of three, the cluster works and reports the alarm. With two, it rejects new tasks, while
/// claims and results still work. The alarms end when space is free again.
#[test]
fn new_tasks_stop_only_when_a_majority_has_no_room() {
    let three = Three::with_two_shards();
    let (room, low) = (["--disk-low", "0", "--disk-critical", "0"], ["--disk-low", ALWAYS, "--disk-critical", "0"]);
    let mut nodes: Vec<Option<Codeq>> = three.start_all().into_iter().map(Some).collect();
    (0..2).for_each(|place| restart(&three, &mut nodes, place, &room));
    restart(&three, &mut nodes, 2, &["--disk-low", ALWAYS, "--disk-critical", ALWAYS]);
    let creation = |addr: &str| request(addr, TASKS, None, Some(r#"{"command":"mail","payload":{}}"#)).ok();
    let of = |kind: &str, place: usize| (kind.to_owned(), NAMES[place].to_owned());
    for place in 0..3 {
        let addr = three.addr(place);
        let expected = [of("space-critical", 2), of("space-low", 2)];
        eventually("the alarms are known", || (alarms(&addr) == expected).then_some(()));
        eventually("the others suffice", || (creation(&addr)?.status == 202).then_some(()));
        let health = ask(&addr, "/cluster/health", None).json();
        assert_eq!(health["status"], "degraded");
        assert!(health["reasons"].to_string().contains("node-c: space-critical"), "{health}");
        assert_eq!(ask(&addr, "/cluster/status", None).json()["alarms"][0]["kind"], "space-critical");
        let metrics = ask(&addr, "/metrics", None).body;
        assert!(metrics.contains("codeq_alarms{kind=\"space-low\"} 1"), "{metrics}");
    }
    nodes[2].as_mut().expect("it runs").wait_for("alarm.raised");
    (1..3).for_each(|place| restart(&three, &mut nodes, place, &low));
    for place in 0..3 {
        let addr = three.addr(place);
        eventually("creations are refused", || {
            let problem = creation(&addr).filter(|answer| answer.status == 507)?.json();
            assert_eq!((&problem["code"], &problem["definite"]), (&"no_space".into(), &true.into()), "{problem}");
            Some(())
        });
        assert_eq!(complete(&addr, &claim(&addr, "mail")).status, 200, "claims and results go on");
    }
    let members = eventually("the list has three healthy members, and names the alarms of two", || {
        let members = run(&["member", "list", "--endpoints", &three.addr(0)], &[]).output;
        let alarmed = members.lines().filter(|row| row.contains(" ok")).map(|row| row.contains("alarm space-low"));
        alarmed.eq([false, true, true]).then_some(members)
    });
    assert!(members.contains("cluster degraded"), "{members}");
    (1..3).for_each(|place| restart(&three, &mut nodes, place, &room));
    for place in 0..3 {
        let addr = three.addr(place);
        eventually("creations go on", || (creation(&addr)?.status == 202).then_some(()));
        eventually("nothing is left of it", || alarms(&addr).is_empty().then_some(()));
    }
    nodes.into_iter().flatten().for_each(stop);
}

/// Goal: a member with critically low disk space does not lead while another member can.
#[test]
fn who_has_hardly_any_room_leads_nothing() {
    let three = Three::with_two_shards();
    let mut nodes: Vec<Option<Codeq>> = three.start_all().into_iter().map(Some).collect();
    restart(&three, &mut nodes, 1, &["--disk-low", "0", "--disk-critical", ALWAYS]);
    let leader = |place: usize| ask(&three.addr(place), "/cluster/leader", None).json()["name"].clone();
    eventually("another node leads", || ["node-a", "node-c"].iter().any(|name| leader(0) == *name).then_some(()));
    nodes[1].as_mut().expect("it runs").wait_for("alarm space-critical raised");
    let transfer = run(&["leader", "transfer", "node-b", "--endpoints", &three.addr(0)], &[]);
    assert!(transfer.status == Some(1) && transfer.output.contains("did not take over"), "{transfer:?}");
    eventually("it follows another member", || {
        ["node-a", "node-c"].iter().any(|name| leader(1) == *name).then_some(())
    });
    let gone = if leader(0) == "node-a" { 0 } else { 2 };
    drop(nodes[gone].take().map(|node| node.stop(Signal::SIGKILL)));
    eventually("the third one leads", || (leader(1) == NAMES[2 - gone]).then_some(()));
    nodes.into_iter().flatten().for_each(stop);
}
