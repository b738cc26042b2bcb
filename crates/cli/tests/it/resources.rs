//! Real servers at their limits of memory and file descriptors.

use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};

use harness::Client;
use serde_json::{Value, json};

use crate::backup::{TASKS, ask, claim, complete, shown, stop};
use crate::process::{Codeq, Signal, eventually, ready, request};
use crate::three::Three;

const MIB: u64 = 1 << 20;

fn metric(addr: &str, series: &str) -> u64 {
    let page = ask(addr, "/metrics", None).body;
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok());
    value.unwrap_or_else(|| panic!("no {series} in {page}"))
}

/// Sends a request that creates tasks. Returns the detail of a refusal, which must be definite and about memory.
fn refusal(addr: &str, path: &str, body: &str) -> Option<String> {
    let answer = ask(addr, path, Some(body));
    if answer.status < 300 {
        return None;
    }
    let problem = answer.json();
    assert_eq!((answer.status, &problem["code"], &problem["definite"]), (507, &json!("no_space"), &json!(true)));
    let detail = problem["detail"].as_str().expect("it is text");
    assert!(detail.contains("memory.budget"), "{detail}");
    Some(detail.into())
}

fn task_of(bytes: u64) -> String {
    json!({"command": "flood", "payload": "x".repeat(bytes as usize)}).to_string()
}

/// A request with 100 small tasks, which stay in memory because each has its own fairness key. Every second one has an
/// idempotency key and labels.
fn small_tasks(request: u64) -> String {
    let task = |number: u64| match number % 2 {
        0 => json!({"command": "flood", "payload": number, "fairnessKey": format!("{request}-{number}")}),
        _ => json!({
            "command": "flood",
            "payload": number,
            "fairnessKey": format!("{request}-{number}"),
            "idempotencyKey": format!("key-{request}-{number}"),
            "labels": {"customer": format!("{request:0128}"), "order": format!("{number:0128}")},
        }),
    };
    json!({"tasks": (0..100).map(task).collect::<Value>()}).to_string()
}

/// Asserts that the anonymous memory of the server has never exceeded its budget.
fn assert_within_budget(server: &Codeq, addr: &str) {
    let field = |name| harness::status_bytes(server.id(), name).expect("Linux reports it");
    let (peak, budget) = (field("VmHWM") - field("RssFile"), metric(addr, "codeq_memory_budget_bytes"));
    assert!(peak <= budget, "{} MiB at the peak, of {} MiB", peak / MIB, budget / MIB);
}

/// Goal: a node that is flooded with large, small and keyed tasks warns, refuses in time, starts again after a crash,
/// serves workers, and accepts tasks by itself when it is drained.
///
/// `CODEQ_TEST_BUDGET=default` uses all of the 256 MiB, which takes longer.
#[test]
fn a_flooded_node_refuses_in_time_and_recovers() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let budget = std::env::var("CODEQ_TEST_BUDGET").unwrap_or("128MiB".into());
    // Each thread needs memory, and the default is one for each core.
    let mut flags = vec!["--http-threads", "2", "--shard-threads", "2"];
    if budget != "default" {
        flags.extend(["--memory-budget", &budget]);
    }
    let start = || Codeq::serve_after("ulimit -d 262144", &shown(folder.path()), &flags);
    let (mut server, addr) = start();
    let budget = metric(&addr, "codeq_memory_budget_bytes");
    assert!(budget < 256 * MIB);

    // Payloads move to the checkpoint, so the node accepts more of them than its memory holds.
    let (large, created) = (task_of(MIB / 2), AtomicU64::new(0));
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while created.load(Ordering::Relaxed) * MIB / 2 <= budget {
                    eventually("a large task is accepted", || refusal(&addr, TASKS, &large).is_none().then_some(()));
                    created.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
    });
    let batch = format!("{TASKS}/batch");
    // The labels of each request alone need 12,800 bytes.
    let first_refused = |addr: &str, from| {
        let found = (from..budget / 12_800).find(|request| refusal(addr, &batch, &small_tasks(*request)).is_some());
        found.expect("the node refuses before the labels alone fill its budget")
    };
    let accepted = first_refused(&addr, 0);
    let created = created.into_inner() + 100 * accepted;
    server.wait_for("alarm memory-low raised");
    server.wait_for("alarm memory-critical raised");
    assert_eq!(complete(&addr, &claim(&addr, "flood")).status, 200);
    assert_within_budget(&server, &addr);

    drop(server.stop(Signal::SIGKILL));
    let (server, addr) = start();
    assert_eq!(metric(&addr, r#"codeq_queue_depth{command="flood",queue="ready"}"#), created - 1);
    assert_eq!(complete(&addr, &claim(&addr, "flood")).status, 200);
    assert_within_budget(&server, &addr);

    // A start frees memory. Fill it again, so that only the purge can end the refusal.
    first_refused(&addr, accepted);
    let purge = ask(&addr, "/v1/codeq/queues/flood/purge", Some(r#"{"confirm":"flood","ratePerSecond":50000}"#));
    assert!(purge.status < 300, "{purge:?}");
    let depth = || ask(&addr, "/v1/codeq/queues/flood", None).json()["ready"].as_u64().expect("it is a number");
    let mut left = depth();
    while left > 0 {
        left = eventually("the purge proceeds", || Some(depth()).filter(|now| *now < left));
    }
    eventually("the alarms end", || (ask(&addr, "/cluster/alarms", None).json()["alarms"] == json!([])).then_some(()));
    assert_eq!(refusal(&addr, TASKS, &task_of(1)), None);
    assert_within_budget(&server, &addr);
    stop(server);
}

/// Goal: the smallest member decides for all, but only while it runs.
#[test]
fn one_member_without_memory_stops_new_tasks() {
    let three = Three::with_two_shards();
    let mut nodes = three.start_all();
    stop(nodes.pop().expect("there are three"));
    // Without a smaller cache, the payloads stay in memory.
    let mut small = three.start(2, &["--memory-budget", "64MiB", "--storage-payload-cache-bytes", "1GiB"]);
    let (addr, large) = (three.addr(0), task_of(MIB / 2));
    (0..3).for_each(|place| ready(&three.addr(place)));
    let create = || request(&addr, TASKS, None, Some(&large)).ok();
    let refused = eventually("tasks are refused", || create().filter(|answer| answer.status == 507));
    assert!(refused.body.contains("the memory of member node-c"), "{refused:?}");
    small.wait_for("alarm memory-critical raised");
    assert_eq!(metric(&addr, r#"codeq_alarms{kind="memory-low"}"#), 1);
    assert_eq!(complete(&addr, &claim(&addr, "flood")).status, 200);
    drop(small.stop(Signal::SIGKILL));
    eventually("tasks are accepted", || create().filter(|answer| answer.status == 202));
    nodes.into_iter().for_each(stop);
}

/// Goal: the server raises its limit of open files. Connections beyond that limit wait, storage keeps working, and
/// the waiting connections are served when others close.
#[test]
fn connections_leave_descriptors_for_storage() {
    const LIMIT: u64 = 464;
    let folder = tempfile::tempdir().expect("a folder can be made");
    // The idle connections stay open for this time.
    let flags = ["--http-threads", "1", "--storage-segment-bytes", "1MiB", "--http-header-timeout", "1m"];
    let limits = format!("ulimit -Sn 100 && ulimit -Hn {LIMIT}");
    let (mut server, addr) = Codeq::serve_after(&limits, &shown(folder.path()), &flags);
    assert!(server.output.contains("http.connections_reduced"), "{}", server.output);
    assert_eq!(metric(&addr, "process_max_fds"), LIMIT);
    let most = metric(&addr, "codeq_connections_max");
    assert!((100..LIMIT / 2).contains(&most), "{most}");

    let socket: SocketAddr = addr.parse().expect("it is an address");
    let mut producer = Client::connect(socket).expect("it listens");
    let idle: Vec<TcpStream> = (0..most + 50).map(|_| TcpStream::connect(socket).expect("it listens")).collect();
    let mut waiting = Client::connect(socket).expect("it listens");
    server.wait_for("http.connections_full");
    // Each new segment of the log needs a descriptor.
    for _ in 0..8 {
        assert_eq!(producer.post(TASKS, &task_of(MIB / 2)).expect("it answers").status, 202);
    }
    let page = producer.get("/metrics").expect("it answers").text();
    assert!(page.contains(&format!("\ncodeq_connections {most}\n")), "{page}");
    drop(idle);
    assert_eq!(waiting.get("/readyz").expect("it answers").status, 200);
    stop(server);
}

/// Goal: the default budget follows a limit that changes while the server runs. A resource limit stands in for that of
/// a control group, which only root can change.
#[test]
fn the_budget_follows_a_changed_limit() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (mut server, addr) = Codeq::serve_after("ulimit -d 1048576", &folder.path().display().to_string(), &[]);
    let before = metric(&addr, "codeq_memory_budget_bytes");
    let mut prlimit = std::process::Command::new("prlimit");
    prlimit.args([format!("--pid={}", server.id()), format!("--data={}", 768 << 20)]);
    harness::printed(&mut prlimit).expect("a limit can be lowered");
    server.wait_for("memory.budget_changed");
    let is_lower = || (before - metric(&addr, "codeq_memory_budget_bytes") == 256 << 20).then_some(());
    eventually("the metric has the new budget", is_lower);
}
