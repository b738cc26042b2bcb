//! Measures how long the requests of an unrelated client take while something else happens.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::{Client, PATIENCE, eventually};

/// Time between two requests.
const PAUSE: Duration = Duration::from_millis(5);

/// The durations of requests, ascending.
#[derive(Default)]
pub(super) struct Waits(Vec<Duration>);

impl Waits {
    pub(super) fn merge(&mut self, other: Waits) {
        self.0.extend(other.0);
        self.0.sort_unstable();
    }

    /// Returns a percentile in milliseconds. 100 is the maximum.
    pub(super) fn ms(&self, percent: usize) -> f64 {
        self.0[(self.0.len() * percent).div_ceil(100) - 1].as_secs_f64() * 1000.0
    }
}

/// Creates tasks in four queues, one at a time, while `work` runs. A request lasts until one of the servers accepts it.
pub(super) fn beside<T>(servers: &[SocketAddr], work: impl FnOnce() -> Result<T>) -> Result<(T, Waits)> {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let probe = scope.spawn(|| probe(servers, &is_done));
        let result = work();
        is_done.store(true, Ordering::Relaxed);
        Ok((result?, probe.join().expect("it does not panic")?))
    })
}

fn probe(servers: &[SocketAddr], is_done: &AtomicBool) -> Result<Waits> {
    let (mut waits, mut connection, mut servers) = (Vec::new(), None, servers.iter().cycle());
    while waits.is_empty() || !is_done.load(Ordering::Relaxed) {
        let task = format!(r#"{{"command": "unrelated-{}", "payload": 1}}"#, waits.len() % 4);
        let begun = Instant::now();
        eventually(PATIENCE, || {
            let mut client = match connection.take() {
                Some(client) => client,
                None => Client::connect(*servers.next().expect("there is a server"))?,
            };
            let answer = client.post("/v1/codeq/tasks", &task)?;
            ensure!(answer.status == 202, "{answer}");
            connection = Some(client);
            Ok(())
        })?;
        waits.push(begun.elapsed());
        std::thread::sleep(PAUSE);
    }
    waits.sort_unstable();
    Ok(Waits(waits))
}
