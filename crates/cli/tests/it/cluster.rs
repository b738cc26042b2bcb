//! Clusters of real processes: formation from settings, and operation while a node is down.

use std::collections::BTreeSet;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::process::{Answer, Codeq, End, eventually, free_ports, ready, request, run};
use crate::three::{NAMES, Three};

pub(crate) const TASKS: &str = "/v1/codeq/tasks";

/// Starts three nodes with the environment of a codeQ cluster.
fn begin() -> (Three, [Option<Codeq>; 3]) {
    let three = Three::new();
    let nodes = [0, 1, 2].map(|place| Some(three.start_as_codeq(place)));
    (0..3).for_each(|place| ready(&three.addr(place)));
    (three, nodes)
}

/// The settings and the token of codeQ's example.
impl Three {
    fn start_as_codeq(&self, place: usize) -> Codeq {
        let path = self.data(place).display().to_string();
        let list = |of: &dyn Fn(usize) -> String| {
            (0..3).map(|place| format!("{}={}", NAMES[place], of(place))).collect::<Vec<_>>().join(",")
        };
        let provider = concat!(
            r#"{"token": "dev-token", "subject": "dev", "raw": {"tenantId": "dev-tenant", "role": "ADMIN"}, "#,
            r#""eventTypes": ["*"], "scopes": ["codeq:claim", "codeq:result"]}"#,
        );
        let environment = [
            ("PORT", self.http[place].to_string()),
            ("LOG_LEVEL", "warn".into()),
            ("PERSISTENCE_PROVIDER", "pebble".into()),
            ("PERSISTENCE_CONFIG", format!(r#"{{"path": "{path}", "numShards": 4, "fsyncOnCommit": true}}"#)),
            ("CODEQ_SPREAD_QUEUES", "true".into()),
            ("RAFT_ENABLED", "true".into()),
            ("ENV", "dev".into()),
            ("RAFT_MUX_ENABLED", "true".into()),
            ("RAFT_SELF_ID", NAMES[place].into()),
            ("RAFT_BIND_ADDR", self.peer(place)),
            ("RAFT_PEERS", list(&|place| self.peer(place))),
            ("RAFT_PEER_HTTP_ADDRS", list(&|place| format!("http://{}", self.addr(place)))),
            ("RAFT_BOOTSTRAP", (place == 0).to_string()),
            ("PRODUCER_AUTH_PROVIDER", "static".into()),
            ("PRODUCER_AUTH_CONFIG", provider.into()),
            ("WORKER_AUTH_PROVIDER", "static".into()),
            ("WORKER_AUTH_CONFIG", provider.into()),
        ];
        let environment = environment.each_ref().map(|(name, value)| (*name, value.as_str()));
        Codeq::start(&["serve"], &environment)
    }

    fn ask(&self, place: usize, path: &str, body: Option<&str>) -> Answer {
        request(&self.addr(place), path, Some("dev-token"), body).expect("it answers")
    }

    /// Creates a task. Retries with the same idempotency key after an error or an unknown outcome.
    fn create(&self, place: usize, key: &str) -> String {
        let body = format!(r#"{{"command":"greet","payload":{{}},"idempotencyKey":"{key}"}}"#);
        let created = eventually("a task is created", || {
            let answer = self.ask(place, TASKS, Some(&body));
            assert!([200, 202, 503, 504].contains(&answer.status), "{answer:?}");
            (answer.status < 300).then_some(answer)
        });
        created.json()["id"].as_str().expect("it has an id").to_owned()
    }

    fn claim_and_complete(&self, at: [usize; 2]) -> String {
        let claimed =
            self.ask(at[0], &format!("{TASKS}/claim"), Some(r#"{"commands":["greet"],"waitSeconds":10}"#)).json();
        let id = claimed["id"].as_str().unwrap_or_else(|| panic!("nothing was claimed: {claimed}")).to_owned();
        let result = format!(r#"{{"status":"COMPLETED","result":{{"by":{}}}}}"#, at[1]);
        assert_eq!(self.ask(at[1], &format!("{TASKS}/{id}/result"), Some(&result)).status, 200);
        id
    }

    /// The leader, as seen by a node.
    fn leader(&self, place: usize) -> usize {
        eventually("there is a leader", || {
            let status = self.ask(place, "/v1/codeq/raft/status", None).json();
            NAMES.iter().position(|name| status["leaderID"] == *name)
        })
    }
}

/// Goal: three nodes with the environment of codeQ form a cluster, and each node handles all requests. After the leader
/// is killed, the others continue. The killed node restarts with the same environment and has all data. All nodes stop
/// with status 0.
#[test]
fn codeq_s_environment_makes_three_nodes_of_which_one_may_die() {
    let (three, mut nodes) = begin();
    let first = three.create(0, "first");
    assert_eq!(three.claim_and_complete([1, 2]), first);
    for place in 0..3 {
        let read = three.ask(place, &format!("{TASKS}/{first}/result"), None).json();
        assert_eq!(read["result"]["result"]["by"], 2, "{read}");
    }

    let leader = three.leader(0);
    let (next, last) = ((leader + 1) % 3, (leader + 2) % 3);
    let killed = nodes[leader].take().expect("it runs").stop(Signal::SIGKILL);
    assert_eq!(killed.status, None, "a signal has ended it");
    let second = three.create(next, "second");
    assert_eq!(three.claim_and_complete([last, next]), second);

    nodes[leader] = Some(three.start_as_codeq(leader));
    ready(&three.addr(leader));
    for id in [&first, &second] {
        assert_eq!(three.ask(leader, &format!("{TASKS}/{id}"), None).json()["status"], "COMPLETED");
    }
    for node in nodes.iter().flatten() {
        node.signal(Signal::SIGTERM);
    }
    for node in nodes.iter_mut().filter_map(Option::take) {
        let End { status, output } = node.end();
        assert_eq!(status, Some(0), "{output}");
        assert!(!output.contains("\"level\":\"error\""), "{output}");
    }
}

/// Goal: with `numShards: 4`, the tasks of one queue are in four groups, and a worker completes them all although a
/// leader is killed.
#[test]
fn the_tasks_of_one_queue_are_in_four_groups() {
    let (three, mut nodes) = begin();
    let mut open = BTreeSet::new();
    eventually("each group has tasks", || {
        open.insert(three.create(open.len() % 3, &format!("codeq-session:{:032x}:1:1", open.len())));
        (open.iter().map(|id| id.split('-').nth(2)).collect::<BTreeSet<_>>().len() == 4).then_some(())
    });
    let (count, leader) = (open.len(), three.leader(0));
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    assert!(open.remove(&three.claim_and_complete(others)));
    nodes[leader].take().expect("it runs").stop(Signal::SIGKILL);
    let queue = |place| three.ask(place, "/v1/codeq/queues/greet", None);
    eventually("each group has a leader", || others.iter().all(|place| queue(*place).status == 200).then_some(()));
    while !open.is_empty() {
        assert!(open.remove(&three.claim_and_complete(others)));
    }
    assert_eq!(queue(others[0]).json()["completedTotal"], count);
}

/// Goal: each node ranks the shards of a claim by priority, whether it leads them or not, and no queue starves.
#[test]
fn claims_at_every_node_respect_priorities_across_shards() {
    const QUEUES: [&str; 6] = ["mail", "report", "video", "image", "invoice", "search"];
    let (three, _nodes) = begin();
    let create = |command: &str, priority: u8, key: &str, count: usize| {
        // The keys keep each queue in its home.
        let task = |n| json!({"command": command, "priority": priority, "idempotencyKey": format!("{key}-{n}")});
        let body = json!({"tasks": Vec::from_iter((0..count).map(task))}).to_string();
        assert_eq!(three.ask(0, &format!("{TASKS}/batch"), Some(&body)).status, 200);
    };
    let claim = |place: usize, body: &Value| {
        // A node ranks by its own replicas, which this read brings up to date.
        assert_eq!(three.ask(place, "/v1/codeq/queues?consistency=linearizable", None).status, 200);
        let task = three.ask(place, &format!("{TASKS}/claim"), Some(&body.to_string())).json();
        task["command"].as_str().unwrap_or_else(|| panic!("nothing was claimed: {task}")).to_owned()
    };
    QUEUES.iter().for_each(|command| create(command, 0, "backlog", 60));
    for place in 0..3 {
        for command in QUEUES {
            create(command, 9, &format!("urgent-{place}"), 1);
            assert_eq!(claim(place, &json!({"commands": QUEUES, "order": "priority"})), command);
        }
        let served: BTreeSet<String> = (0..30).map(|_| claim(place, &json!({}))).collect();
        assert_eq!(served.len(), QUEUES.len(), "{served:?}");
    }
}

pub(crate) fn stop(nodes: Vec<Codeq>) {
    nodes.iter().for_each(|node| node.signal(Signal::SIGTERM));
    for node in nodes {
        let end = node.end();
        assert_eq!(end.status, Some(0), "{}", end.output);
    }
}

/// Goal: a claim that waits at a frozen follower does not use up the only attempt of a task. When the follower runs
/// again, it reports its own pause.
#[test]
fn a_frozen_follower_takes_no_task() {
    let three = Three::new();
    // The first founder leads throughout.
    let flags = ["--initial-cluster", &three.list(), "--election-timeout", "10s"];
    let nodes: Vec<Codeq> = (0..3).map(|place| three.start(place, &flags)).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let ask = |place: usize, path: &str, body| request(&three.addr(place), path, None, body);
    let claim = |place| ask(place, &format!("{TASKS}/claim"), Some(r#"{"commands":["once"],"waitSeconds":30}"#));
    std::thread::scope(|scope| {
        // Its end kills the nodes, which ends the waiting claim.
        let mut nodes = nodes;
        scope.spawn(|| claim(2));
        eventually("the claim waits", || ask(2, "/metrics", None).ok()?.body.contains("codeq_waiters 1").then_some(()));
        // This request follows the claim to the leader.
        assert_eq!(ask(2, TASKS, Some(r#"{"command":"other","payload":{}}"#)).unwrap().status, 202);
        nodes[2].signal(Signal::SIGSTOP);
        let task = r#"{"command":"once","payload":{},"maxAttempts":1,"delaySeconds":1}"#;
        let (created, claimed) = (ask(0, TASKS, Some(task)).unwrap(), claim(1).unwrap());
        assert_eq!(claimed.status, 200, "{claimed:?}");
        assert_eq!(claimed.json()["id"], created.json()["id"]);
        nodes[2].signal(Signal::SIGCONT);
        nodes[2].wait_for("this node was paused");
    });
}

/// Goal: two of three listed nodes do not form a cluster. A node with another token does not count; it reports the
/// reason and stops after its join timeout. With the right token, the cluster forms.
#[test]
fn a_list_waits_for_all_of_it_and_another_token_never_enters() {
    let three = Three::new();
    let list = three.list();
    let listed = ["--initial-cluster", &list];
    let mut nodes: Vec<Codeq> = (0..2).map(|place| three.start(place, &listed)).collect();
    for place in 0..2 {
        three.waits_for(place, "2 of 3 nodes known");
    }
    let health = three.command(0, &["health"]);
    assert_eq!((health.status, health.output.contains("[-]joined: not joined: 2 of 3")), (Some(6), true), "{health:?}");
    nodes[0].wait_for("raft.bootstrap.waiting");

    let stranger = three.start(2, &[&listed[..], &["--cluster-token", "other", "--join-timeout", "5s"]].concat()).end();
    assert_eq!(stranger.status, Some(3), "{}", stranger.output);
    for text in
        ["cluster-token-mismatch", "no cluster admitted this node within 5s (cluster.joinTimeout): 1 of 3 nodes known"]
    {
        assert!(stranger.output.contains(text), "{text}: {}", stranger.output);
    }
    three.waits_for(0, "2 of 3 nodes known");

    nodes.push(three.start(2, &listed));
    (0..3).for_each(|place| ready(&three.addr(place)));
    // Each node is ready after contact with one other node.
    let printed = eventually("all three see each other", || {
        let printed = three.command(1, &["member", "list"]).output;
        printed.contains("cluster healthy: 3 of 3").then_some(printed)
    });
    assert!(NAMES.iter().all(|name| printed.contains(name)), "{printed}");
    eventually("the cluster is healthy", || {
        (three.command(2, &["health", "--cluster"]).status == Some(0)).then_some(())
    });
    stop(nodes);
}

/// Goal: a second node joins a single node with data, becomes a voter automatically and receives the data. A third node
/// joins through the second one.
#[test]
fn a_newcomer_becomes_a_voter() {
    let three = Three::new();
    let mut nodes = vec![three.start(0, &["--bootstrap", "--promote-after", "100ms"])];
    ready(&three.addr(0));
    let created = request(&three.addr(0), TASKS, None, Some(r#"{"command":"greet","payload":{}}"#)).unwrap();
    let id = created.json()["id"].as_str().expect("it has an id").to_owned();
    for place in 1..3 {
        nodes.push(three.start(place, &["--join", &three.peer(place - 1), "--promote-after", "100ms"]));
        three.has_voters(0, place + 1);
        ready(&three.addr(place));
        let read = request(&three.addr(place), &format!("{TASKS}/{id}"), None, None).unwrap();
        assert_eq!(read.json()["status"], "PENDING", "{read:?}");
    }
    // The same command lines work for restarts.
    stop(nodes);
    let mut nodes = vec![three.start(0, &["--bootstrap"])];
    nodes.extend((1..3).map(|place| three.start(place, &["--join", &three.peer(place - 1)])));
    (0..3).for_each(|place| ready(&three.addr(place)));
    three.has_voters(2, 3);
    stop(nodes);
}

/// Goal: nodes that wait for two others form a cluster only after an operator connects them with `codeq join`.
#[test]
fn introduced_nodes_found_a_cluster() {
    let three = Three::new();
    let mut nodes: Vec<Codeq> = (0..3).map(|place| three.start(place, &["--bootstrap-expect", "3"])).collect();
    for (place, node) in nodes.iter_mut().enumerate() {
        three.waits_for(place, "1 of 3 nodes known");
        let said = node.wait_for("server.listening");
        let where_and_how = [three.addr(place), three.peer(place), "codeq join ADDRESS".into()];
        assert!(where_and_how.iter().all(|text| said.contains(text)), "{said}");
    }
    // The nodes cannot know whether the task exists, so they do not respond with 404.
    let read = request(&three.addr(0), &format!("{TASKS}/7b06e441-4628-8000-8000-000000030000"), None, None).unwrap();
    assert_eq!((read.status, &read.json()["code"]), (503, &"not_joined".into()), "{read:?}");
    let printed = three.command(1, &["member", "list"]).output;
    assert!(printed.contains("unjoined") && printed.contains("codeq join"), "{printed}");
    let [dead] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let lost = three.command(0, &["join", &dead]);
    assert_eq!((lost.status, lost.output.contains("no node answered")), (Some(3), true), "{lost:?}");
    let joined = three.command(0, &["join", &three.peer(1), &dead, &three.peer(2)]);
    assert_eq!(joined.status, Some(0), "{joined:?}");
    assert!(joined.output.contains("joined: 2 of 3 addresses answered (node-b, node-c)"), "{joined:?}");
    assert!(joined.output.contains(&dead), "{joined:?}");
    (0..3).for_each(|place| ready(&three.addr(place)));
    three.has_voters(2, 3);
    let again = three.command(2, &["join", &three.peer(1)]);
    assert_eq!((again.status, again.output.contains("joined already")), (Some(0), true), "{again:?}");
    stop(nodes);
}

/// Goal: `status --all` has a row for each member, and reports members that do not respond. Server options work before
/// the command name.
#[test]
fn the_status_of_all_is_asked_of_one() {
    let three = Three::new();
    let mut nodes = three.start_all();
    let ask = || run(&["--endpoints", &three.addr(0), "--timeout=5s", "status", "--all"], &[]);
    let all = ask();
    let row = |output: &str, name: &str| {
        let row = output.lines().find(|line| line.starts_with(name)).map(str::to_owned);
        row.unwrap_or_else(|| panic!("{name} has no row: {output}"))
    };
    assert_eq!(all.status, Some(0), "{all:?}");
    assert_eq!(NAMES.iter().filter(|name| row(&all.output, name).contains("  leader  ")).count(), 1, "{}", all.output);
    assert_eq!(
        NAMES.iter().filter(|name| row(&all.output, name).contains("  follower  ")).count(),
        2,
        "{}",
        all.output
    );
    assert_eq!(nodes.remove(2).stop(Signal::SIGKILL).status, None);
    let partial = ask();
    assert!(row(&partial.output, "node-c").contains("not responding"), "{}", partial.output);
    assert!(!row(&partial.output, "node-b").contains("not responding"), "{}", partial.output);
    // Without a majority, a list shows the data of one server and a note.
    assert_eq!(nodes.remove(1).stop(Signal::SIGKILL).status, None);
    let listed = three.command(0, &["task", "list", "--timeout", "5s"]);
    assert!(listed.status == Some(0) && listed.output.contains("latest changes may be missing"), "{listed:?}");
}

/// Goal: if no server responds, the command fails and prints the address that it tried. The default address comes from
/// the settings.
#[test]
fn commands_say_whom_they_asked() {
    let [port] = free_ports();
    let asked = run(&["member", "list"], &[("PORT", &port.to_string())]);
    assert_eq!(asked.status, Some(3), "{asked:?}");
    assert!(asked.output.contains(&format!("no server answers: http://127.0.0.1:{port}: ")), "{asked:?}");
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (server, addr) = Codeq::serve(&folder.path().join("data").display().to_string(), &["--node-id", "only"]);
    let endpoints = format!("127.0.0.1:{port},http://{addr}");
    let asked = run(&["member", "list"], &[("CODEQ_ENDPOINTS", &endpoints)]);
    assert!(asked.status == Some(0) && asked.output.contains("only"), "{asked:?}");
    let refused = run(&["join", "127.0.0.1:1", "--endpoints", &addr], &[]);
    assert!(refused.status == Some(1) && refused.output.contains("no peer address"), "{refused:?}");
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}
