//! `codeq dev`.

use std::process::Command;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::process::{Codeq, eventually, ready, request, run};

/// Starts a test server on a free port. Returns the three commands that it prints.
fn start(directory: &str) -> (Codeq, String, Vec<String>) {
    let mut server = Codeq::start(&["dev", "--http-addr", "127.0.0.1:0", "--data-dir", directory], &[]);
    server.wait_for("Ctrl-C stops the server.");
    let banner = server.output.clone();
    let addr = banner.split("http://").nth(1).expect("the banner names the address");
    let addr = addr.split(',').next().expect("a split has a first part").to_owned();
    let lines = banner.lines().filter(|line| line.contains("curl")).map(|line| line.trim().to_owned()).collect();
    (server, addr, lines)
}

/// Goal: the printed commands create, claim and complete a task, which is still readable after a restart.
#[test]
fn the_three_lines_work_and_what_they_did_stays() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("dev").display().to_string();
    let (server, addr, lines) = start(&directory);
    let tasks = format!("http://{addr}/v1/codeq/tasks");
    let create = r#"{"command":"greet","payload":{"name":"Ada"}}"#;
    let claim = r#"{"commands":["greet"]}"#;
    let complete = r#"{"status":"COMPLETED","result":{"greeting":"Hello, Ada!"}}"#;
    let expected = [
        format!("curl -sw '\\n' {tasks} -d '{create}'"),
        format!("id=$(curl -s {tasks}/claim -d '{claim}' | cut -d'\"' -f4); echo \"claimed $id\""),
        format!("curl -sw '\\n' {tasks}/$id/result -d '{complete}'"),
    ];
    assert_eq!(lines, expected);
    let has_curl = Command::new("curl").arg("--version").output().is_ok();
    let id = if has_curl {
        let done = Command::new("sh").arg("-c").arg(lines.join("\n")).output().expect("there is a shell");
        let printed = String::from_utf8(done.stdout).unwrap();
        let printed: Vec<&str> = printed.lines().collect();
        assert_eq!(printed.len(), 3, "{printed:?}");
        assert!(printed[0].contains("\"status\":\"PENDING\""), "{printed:?}");
        assert!(printed[2].contains("\"status\":\"COMPLETED\""), "{printed:?}");
        printed[1].strip_prefix("claimed ").expect("it tells the id").to_owned()
    } else {
        let post = |path: &str, body| request(&addr, path, None, Some(body)).expect("it answers");
        assert_eq!(post("/v1/codeq/tasks", create).status, 202);
        let claimed = post("/v1/codeq/tasks/claim", claim).body;
        let id = claimed.split('"').nth(3).expect("the id comes first").to_owned();
        assert_eq!(post(&format!("/v1/codeq/tasks/{id}/result"), complete).status, 200);
        id
    };
    let end = server.stop(Signal::SIGINT);
    assert_eq!(end.status, Some(0), "{end:?}");

    let (server, addr, _) = start(&directory);
    let path = format!("/v1/codeq/tasks/{id}/result");
    let read = request(&addr, &path, None, None).expect("it answers").json();
    assert_eq!(read["result"]["result"]["greeting"], "Hello, Ada!", "{read}");
    assert_eq!(server.stop(Signal::SIGINT).status, Some(0));
}

/// Goal: Git ignores the data, also that of earlier versions. A folder with other files is left unchanged.
#[test]
fn git_ignores_the_data() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("dev");
    let ignored = directory.join(".gitignore");
    let run = || {
        let (server, ..) = start(&directory.display().to_string());
        assert_eq!(server.stop(Signal::SIGINT).status, Some(0));
        std::fs::read_to_string(&ignored).ok()
    };
    let text = run().expect("a new folder is ignored");
    assert_eq!(text.lines().last(), Some("*"));
    std::fs::remove_file(&ignored).unwrap();
    assert_eq!(run(), Some(text), "the folder of an earlier version");
    std::fs::remove_file(&ignored).unwrap();
    std::fs::write(directory.join("notes.txt"), "").unwrap();
    assert_eq!(run(), None);
}

/// Goal: `codeq dev` listens only on loopback addresses.
#[test]
fn it_stays_on_this_machine() {
    let end = run(&["dev", "--http-addr", "0.0.0.0:0"], &[]);
    assert_eq!(end.status, Some(2), "{end:?}");
    assert!(end.output.contains("http.addr = 0.0.0.0:0 (flag --http-addr)"), "{end:?}");
    let end = run(&["dev", "--nodes", "3", "--http-addr", "0.0.0.0:0"], &[]);
    assert_eq!(end.status, Some(1), "{end:?}");
    assert!(end.output.contains("is not a loopback address"), "{end:?}");
}

/// A test cluster, as its banner describes it.
struct Banner {
    parent: Codeq,
    addrs: Vec<String>,
    processes: Vec<i32>,
}

fn start_three(directory: &str, environment: &[(&str, &str)]) -> Banner {
    let args = ["dev", "--nodes", "3", "--http-addr", "127.0.0.1:0", "--data-dir", directory];
    let mut parent = Codeq::start(&args, environment);
    parent.wait_for("Ctrl-C stops all nodes.");
    let rows: Vec<Vec<String>> = (1..=3)
        .map(|number| {
            let row =
                parent.output.lines().find(|line| line.trim_start().starts_with(&format!("node-{number}  http://")));
            row.expect("every node has a row").split_whitespace().map(str::to_owned).collect()
        })
        .collect();
    let addrs = rows.iter().map(|row| row[1].trim_start_matches("http://").to_owned()).collect();
    let processes = rows.iter().map(|row| row[3].parse().expect("a process has a number")).collect();
    Banner { parent, addrs, processes }
}

fn create(addr: &str, key: &str) -> String {
    let body = format!(r#"{{"command":"greet","payload":{{}},"idempotencyKey":"{key}"}}"#);
    let created = eventually("a task is created", || {
        request(addr, "/v1/codeq/tasks", None, Some(&body)).ok().filter(|answer| answer.status < 300)
    });
    created.json()["id"].as_str().expect("it has an id").to_owned()
}

/// Goal: a single node keeps its data when it becomes a cluster of three. The printed commands use different nodes.
/// After a node is killed, the others work, and the printed command restarts it. Ctrl-C stops all nodes, and the data
/// survives a restart.
#[test]
fn one_node_becomes_three_and_one_of_them_may_be_killed() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("dev").display().to_string();
    let (server, addr, _) = start(&directory);
    let old = create(&addr, "old");
    assert_eq!(server.stop(Signal::SIGINT).status, Some(0));

    let mut three = start_three(&directory, &[]);
    let lines: Vec<&str> = three.parent.output.lines().filter(|line| line.contains("curl")).collect();
    assert_eq!(lines.len(), 3);
    for (line, addr) in lines.iter().zip(&three.addrs) {
        assert!(line.contains(&format!("http://{addr}/v1/codeq/tasks")), "{line}");
    }
    let nodes = request(&three.addrs[2], "/cluster/nodes", None, None).unwrap().json();
    assert_eq!(nodes["quorum"]["voters"], 3, "the commands appear when any node may be killed");
    let id = create(&three.addrs[0], "new");
    for addr in &three.addrs {
        for id in [&old, &id] {
            assert_eq!(request(addr, &format!("/v1/codeq/tasks/{id}"), None, None).unwrap().status, 200);
        }
    }
    // A second start reports that the ports are in use.
    let port = three.addrs[0].clone();
    let end = run(&["dev", "--nodes", "3", "--http-addr", &port, "--data-dir", &directory], &[]);
    assert!(end.status == Some(1) && end.output.contains("is in use (127.0.0.1:"), "{end:?}");
    // Fewer nodes cannot use the data of three.
    let end = run(&["dev", "--http-addr", "127.0.0.1:0", "--data-dir", &directory], &[]);
    assert!(end.status == Some(1) && end.output.contains("codeq dev --nodes 3"), "{end:?}");

    kill(Pid::from_raw(three.processes[1]), Signal::SIGKILL).expect("it runs");
    let line = three.parent.wait_for("To restart it: ");
    let told = format!("node-2 (process {}) ended: signal: 9 (SIGKILL); nodes still running: 2. ", three.processes[1]);
    assert!(line.starts_with(&told), "{line}");
    let id = create(&three.addrs[2], "without");
    // Any other node returns the events that it received from the failed node, and names that node.
    let endpoint = format!("http://{}", three.addrs[2]);
    let timeline = run(&["cluster", "timeline", "--endpoints", &endpoint], &[]);
    assert!(timeline.status == Some(0) && timeline.output.contains("no data from: node-2"), "{timeline:?}");
    let events = run(&["cluster", "events", "--node", "node-1", "--endpoints", &endpoint], &[]);
    assert!(events.status == Some(0) && events.output.contains("peer node-2 down"), "{events:?}");
    let command = line.split_once("To restart it: ").expect("it was waited for").1;
    let mut again = Command::new("sh").arg("-c").arg(format!("exec {command}")).spawn().expect("there is a shell");
    ready(&three.addrs[1]);
    let read = request(&three.addrs[1], &format!("/v1/codeq/tasks/{id}"), None, None).unwrap();
    assert_eq!(read.status, 200, "{read:?}");
    kill(Pid::from_raw(again.id() as i32), Signal::SIGTERM).expect("it runs");
    assert_eq!(again.wait().expect("it can be waited for").code(), Some(0));

    let end = three.parent.stop(Signal::SIGINT);
    assert_eq!(end.status, Some(0), "{end:?}");
    let three = start_three(&directory, &[]);
    for id in [&old, &id] {
        let read = request(&three.addrs[2], &format!("/v1/codeq/tasks/{id}"), None, None).unwrap();
        assert_eq!(read.status, 200, "{read:?}");
    }
    assert_eq!(three.parent.stop(Signal::SIGTERM).status, Some(0));
}

/// Goal: commands still work after the first node has failed, with and without the printed environment variable.
#[test]
fn commands_go_on_without_the_first_node() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let (directory, settings) = (path("dev"), path("settings"));
    let three = start_three(&directory, &[("CODEQ_CONFIG_DIR", &settings)]);
    let id = create(&three.addrs[0], "one");
    kill(Pid::from_raw(three.processes[0]), Signal::SIGKILL).expect("it runs");
    let exported = three.parent.output.lines().find_map(|line| line.trim().strip_prefix("export CODEQ_ENDPOINTS="));
    let exported = exported.expect("the banner has the line");
    // In practice, the first node has the default address of the commands.
    let given_nothing = [("CODEQ_HTTP_ADDR", three.addrs[0].as_str()), ("CODEQ_CONFIG_DIR", &settings)];
    for environment in [&[("CODEQ_ENDPOINTS", exported)][..], &given_nothing] {
        for args in [&["task", "get", &id][..], &["task", "list"], &["member", "list"], &["queue", "get", "greet"]] {
            let end = run(&[args, &["--timeout", "30s"]].concat(), environment);
            assert_eq!(end.status, Some(0), "{args:?}: {end:?}");
        }
    }
    assert_eq!(three.parent.stop(Signal::SIGINT).status, Some(0));
    let end = run(&["task", "list", "--timeout", "100ms"], &given_nothing);
    assert!(end.status == Some(3) && !end.output.contains(&three.addrs[1]), "what has ended is not asked: {end:?}");
}

/// The page at the address that a banner names as the dashboard, and that address.
fn dashboard(banner: &str) -> (String, String) {
    let url = banner.lines().find_map(|line| line.strip_prefix("Dashboard: http://")).expect("the banner names it");
    let url = url.split(' ').next().expect("a split has a first part");
    let (addr, path) = url.split_at(url.find('/').expect("it has a path"));
    let page = request(addr, path, None, None).expect("it answers");
    assert_eq!(page.status, 200, "{page:?}");
    (page.body, addr.to_owned())
}

#[test]
fn a_server_names_its_dashboard() {
    let folder = tempfile::tempdir().unwrap();
    let (server, addr, _) = start(&folder.path().display().to_string());
    let (page, named) = dashboard(&server.output);
    assert!(page.contains("<html") && named == addr, "{named}: {page}");
    assert_eq!(server.stop(Signal::SIGINT).status, Some(0));
}

/// Goal: the printed command kills the leader, the named dashboard survives that, and one line names the new leader.
/// The file with the process ID follows the leader, and ends with the cluster.
#[test]
fn the_leader_can_be_killed_and_its_successor_is_reported() {
    let folder = tempfile::tempdir().unwrap();
    let directory = folder.path().join("a folder");
    let pid_file = directory.join("leader.pid");
    let mut three = start_three(&directory.display().to_string(), &[]);
    let banner = three.parent.output.clone();
    let is_marked = |row: &&str| row.starts_with("  node-") && row.ends_with("  leader");
    assert_eq!(banner.lines().filter(is_marked).count(), 1, "{banner}");

    let command = banner.lines().find(|line| line.starts_with("  kill -9")).expect("the banner has the command");
    assert!(Command::new("sh").arg("-c").arg(command).status().expect("there is a shell").success());
    let ended = three.parent.wait_for("To restart it: ");
    let line = three.parent.wait_for("new leader: ");
    let (_, follower) = dashboard(&banner);

    let leader = eventually("the file has the process of the leader", || {
        let leader = request(&follower, "/cluster/leader", None, None).ok()?.json();
        let number: usize = leader["name"].as_str()?.strip_prefix("node-")?.parse().ok()?;
        let process = three.processes[number - 1];
        let is_stored = std::fs::read_to_string(&pid_file).ok()? == format!("{process}\n");
        is_stored.then(|| format!("new leader: node-{number} (process {process}) in term {}", leader["term"]))
    });
    // A loaded machine can cause further elections.
    if line != leader {
        three.parent.wait_for(&leader);
    }
    assert!(!leader.contains(ended.split(' ').next().expect("a split has a first part")), "{ended}, {leader}");
    assert_eq!(three.parent.stop(Signal::SIGINT).status, Some(0));
    assert!(!pid_file.exists());
}
