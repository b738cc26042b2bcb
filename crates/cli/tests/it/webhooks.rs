//! Webhooks of a cluster, and `codeq webhook`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

use crate::cluster::stop;
use crate::process::{Codeq, Signal, eventually, ready, request};
use crate::task::MemoryServer;
use crate::three::Three;
use crate::vocabulary::words;

/// Answers each call with the next status and asks for a delay of an hour. Returns the URL and the bodies.
fn receiver(statuses: [u16; 3]) -> (String, mpsc::Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}/done", listener.local_addr().expect("it listens"));
    let (calls, received) = mpsc::channel();
    std::thread::spawn(move || {
        for status in statuses {
            let mut stream = BufReader::new(listener.accept().expect("a call arrives").0);
            let head: Vec<String> = (&mut stream).lines().map_while(Result::ok).take_while(|l| !l.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).expect("it has a body");
            let mut body = vec![0; length.parse().expect("a number")];
            stream.read_exact(&mut body).expect("the body arrives");
            let answer = format!("HTTP/1.1 {status} S\r\nRetry-After: 3600\r\nConnection: close\r\n\r\n");
            stream.get_mut().write_all(answer.as_bytes()).expect("the caller waits");
            calls.send(String::from_utf8(body).expect("UTF-8")).expect("the test waits");
        }
    });
    (url, received)
}

/// Goal: a result that waits survives the loss of the leader, filters send it again, and the nodes show one secret.
#[test]
fn a_waiting_result_survives_the_leader_and_is_sent_again() {
    let (three, folder) = (Three::new(), tempfile::tempdir().unwrap());
    let (list, keys) = (three.list(), folder.path().join("keys"));
    std::fs::write(&keys, "a key of more than 24 bytes").unwrap();
    let mut flags = words("--env dev --shards 1 --webhook-targets 127.0.0.1/32");
    flags.extend(["--initial-cluster", &list, "--webhook-tenant-keys-file", keys.to_str().unwrap()]);
    let mut nodes: Vec<Codeq> = (0..3).map(|place| three.start(place, &flags)).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let leads = |place: &usize| {
        request(&three.addr(*place), "/cluster/leader-check", None, None).is_ok_and(|answer| answer.status == 200)
    };
    let leader = eventually("a node leads", || (0..3).find(leads));
    let output = |place, line: &str| {
        let end = three.command(place, &words(line));
        assert_eq!(end.status, Some(0), "{line}: {end:?}");
        end.output.trim().to_owned()
    };
    let other = (leader + 1) % 3;
    let until = |line: &str, expected: &str| eventually(line, || (output(other, line) == expected).then_some(()));
    let secret = output(leader, "webhook secret --field secret");
    assert!(secret.starts_with("whsec_") && secret == output(other, "webhook secret --field secret"), "{secret}");

    let (url, calls) = receiver([503, 410, 204]);
    let id = output(other, &format!("task create mail 1 --webhook {url} --field id"));
    output(other, &format!("task cancel {id}"));
    until("webhook list --state pending --field tries", "1");
    nodes.remove(leader).stop(Signal::SIGKILL);
    eventually("another node leads", || (0..3).filter(|place| *place != leader).find(leads));
    let redeliver = |filter: &str| output(other, &format!("webhook redeliver {filter} --field redelivered"));
    assert_eq!(redeliver("--state pending --queue mail --finished-after 1h"), "1");
    until("webhook list --state failed --field taskId", &id);
    assert_eq!(redeliver("--state failed --dry-run"), "0");
    assert_eq!(redeliver(&format!("--state failed --url-prefix {url}")), "1");
    assert_eq!(calls.iter().filter(|body| body.contains(&id)).count(), 3);
    stop(nodes);
}

/// Goal: a purge deletes the waiting calls, the failed ones and the subscriptions of its tenant in all shards, and
/// keeps the tasks. It needs a condition.
#[test]
fn a_purge_deletes_calls_and_subscriptions() {
    let server = MemoryServer::start(&words("--shards 4 --webhook-targets 127.0.0.1/32"));
    let post = |path: &str, body: &str| request(&server.url()[7..], path, None, Some(body)).expect("it answers");
    let (url, calls) = receiver([410, 503, 503]);
    let tasks = [("mail", "default"), ("print", "default"), ("mail", "acme")].map(|(queue, tenant)| {
        let id = server.line(&format!("task create {queue} 1 --webhook {url}/{queue} --tenant {tenant} --field id"));
        server.line(&format!("task cancel {id} --tenant {tenant}"));
        calls.recv().expect("it is called");
        id
    });
    for path in ["mail", "other"] {
        let body = format!(r#"{{"callbackUrl":"{url}/{path}","eventTypes":["unused"]}}"#);
        assert_eq!(post("/v1/codeq/workers/subscriptions", &body).status, 200);
    }
    eventually("a call has failed", || server.line("webhook list --state failed").contains("mail").then_some(()));
    for (body, code) in [
        ("{}", "confirmation_required"),
        (r#"{"urlPrefix":null}"#, "confirmation_required"),
        (r#"{"urlPrefix":""}"#, "invalid_field"),
        (r#"{"urlPrefix":"h","all":true}"#, "invalid_field"),
    ] {
        assert_eq!(post("/v1/codeq/webhooks/purge", body).json()["code"], code, "{body}");
    }
    assert_eq!(server.run(&words("webhook purge")).status, Some(2));
    let purge = |flags: &str| {
        let purged = server.json(&words(&format!("webhook purge {flags}")));
        ["calls", "subscriptions"].map(|name| purged[name].as_u64().expect("a count"))
    };
    assert_eq!(purge("--all --dry-run"), [2, 2]);
    assert_eq!(purge(&format!("--url-prefix {url}/mail")), [1, 1]);
    assert_eq!([purge("--all"), purge("--all"), purge("--all --tenant acme")], [[1, 1], [0, 0], [1, 0]]);
    assert_eq!(server.state(tasks[1].trim()), "CANCELLED");
    server.stop();
}
