//! Webhooks of a cluster, and `codeq webhook`.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;

use crate::cluster::stop;
use crate::process::{Codeq, Signal, eventually, ready, request};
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
    let mut flags = words("--shards 1 --webhook-targets 127.0.0.1/32");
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
