//! Requests to a follower.

use harness::ask;
use serde_json::Value;

use crate::cluster::{TASKS, stop};
use crate::process::{Codeq, eventually, ready, request};
use crate::three::Three;

/// Goal: a follower with redirects enabled redirects writes to the public URL of the leader, where the same request
/// succeeds. A read at the follower then includes the write. The response to a possibly outdated read says so, and a
/// read that requires a later position than the log has fails with a reason.
#[test]
fn a_follower_redirects_writes_and_answers_reads() {
    let three = Three::new();
    let list = three.list();
    let start = |place: usize| {
        let url = format!("http://{}", three.addr(place));
        three.start(place, &["--initial-cluster", &list, "--follower-writes", "redirect", "--public-url", &url])
    };
    let nodes: Vec<Codeq> = (0..3).map(start).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let leads = |place: &usize| {
        request(&three.addr(*place), "/cluster/leader-check", None, None).is_ok_and(|answer| answer.status == 200)
    };
    let leader = eventually("somebody leads", || (0..3).find(leads));
    let follower = three.addr((leader + 1) % 3).parse().expect("it is an address");
    let body = r#"{"command":"greet","payload":{}}"#;
    let told = ask(follower, "POST", TASKS, None, body).expect("it answers");
    let url = format!("http://{}{TASKS}", three.addr(leader));
    assert_eq!((told.status, told.header("location")), (307, Some(url.as_str())), "{told}");
    let created = request(&three.addr(leader), TASKS, None, Some(body)).expect("it answers").json();
    let edited = format!("{TASKS}/{}", created["id"].as_str().expect("it has an id"));
    for (method, path) in [("PATCH", &*edited), ("POST", "/v1/codeq/queues/greet/resume")] {
        let body = if method == "PATCH" { r#"{"priority":3}"# } else { "{}" };
        let told = ask(follower, method, path, None, body).expect("it answers");
        assert_eq!(told.status, 307, "{method} {path}: {told}");
        let forwarded = ask(follower, method, &format!("{path}?redirect=false"), None, body).expect("it answers");
        assert_eq!(forwarded.status, 200, "{method} {path}: {forwarded}");
    }
    let policy = r#"{"priorityTiers":[0],"maxAttempts":3,"deadLetterTopicRef":"dead"}"#;
    let told = ask(follower, "PUT", "/v1/codeq/admin/topics/greet", None, policy).expect("it answers");
    assert_eq!(told.status, 307, "{told}");
    let read = |more: &str| {
        let path = format!("{TASKS}/{}{more}", created["id"].as_str().expect("it has an id"));
        ask(follower, "GET", &path, None, "").expect("it answers")
    };
    let (fresh, ahead) = (read(""), read("?minPosition=0:1:1000000&wait=50ms"));
    assert_eq!((fresh.status, fresh.header("codeq-consistency")), (200, None), "{fresh}");
    assert_eq!(read("?consistency=stale").header("codeq-consistency"), Some("stale"));
    let code = ahead.json().map(|problem: Value| problem["code"].clone()).unwrap_or_default();
    assert_eq!((ahead.status, &code), (503, &Value::from("too_stale")), "{ahead}");
    stop(nodes);
}

/// Goal: an artifact that is a file names its node, and the other nodes redirect its download there.
#[test]
fn every_node_leads_to_the_file_of_an_artifact() {
    let three = Three::new();
    let list = three.list();
    let start = |place: usize| {
        let url = format!("http://{}", three.addr(place));
        three.start(place, &["--initial-cluster", &list, "--artifacts-mode", "directory", "--public-url", &url])
    };
    let nodes: Vec<Codeq> = (0..3).map(start).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let post = |path: &str, body| request(&three.addr(1), path, None, Some(body)).expect("it answers").json();
    post(TASKS, r#"{"command":"render","payload":{}}"#);
    let claimed = post(&format!("{TASKS}/claim"), r#"{"commands":["render"]}"#);
    let task = format!("{TASKS}/{}", claimed["id"].as_str().expect("it has an id"));
    let result = r#"{"status":"COMPLETED","artifacts":[{"name":"page","contentBase64":"aGk="}]}"#;
    let record = post(&format!("{task}/result"), result);
    assert!(record["artifacts"][0]["url"].as_str().is_some_and(|url| url.starts_with("file://node-b/")), "{record}");

    let path = format!("{task}/artifacts/page");
    let get = |place| ask(three.addr(place).parse().expect("an address"), "GET", &path, None, "").expect("it answers");
    assert_eq!(get(1).text(), "hi");
    for answer in [get(0), get(2)] {
        assert_eq!(
            (answer.status, answer.header("location")),
            (307, Some(&*format!("http://{}{path}", three.addr(1))))
        );
    }
    stop(nodes);
}

/// Goal: a follower names the settings for which its leader has other values, in the log and in a metric.
#[test]
fn a_follower_reports_settings_that_are_not_in_force() {
    let three = Three::new();
    let list = three.list();
    let start = |place: usize| {
        three
            .start(place, &["--initial-cluster", &list, "--queue-retention-dead-lettered", &format!("{}d", 10 + place)])
    };
    let mut nodes: Vec<Codeq> = (0..3).map(start).collect();
    let reports = |place: &usize| {
        let metrics = ask(three.addr(*place).parse().expect("an address"), "GET", "/metrics", None, "");
        metrics.is_ok_and(|metrics| metrics.text().contains("\ncodeq_settings_overridden 1\n"))
    };
    let follower = eventually("a follower reports a setting", || (0..3).find(reports));
    nodes[follower].wait_for("the leader has other values for queue.retention.deadLettered;");
    stop(nodes);
}
