//! The nodes of a run, and requests to them.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Result, ensure};
use harness::{Client, PATIENCE, eventually};
use serde_json::{Value, json};

use crate::age::clock::{Clock, MARGIN, Moment};
use crate::cluster::{Cluster, is_unavailable};

/// A spread queue without tasks. Each change of it is an entry in all shards.
const PULSE: &str = "pulse";

pub(super) struct Servers {
    pub(super) cluster: Cluster,
    pub(super) clock: Clock,
    pub(super) count: usize,
    /// The program and the settings of the nodes that start from now on.
    pub(super) program: PathBuf,
    pub(super) flags: Vec<String>,
    pub(super) requests: usize,
}

pub(super) struct Reply {
    pub(super) status: u16,
    pub(super) body: Value,
    /// The moments before and after the request.
    pub(super) at: [Moment; 2],
    /// An earlier try has an unknown outcome.
    pub(super) is_repeat: bool,
}

impl Servers {
    /// Prepares one node or three, without starting them.
    pub(super) fn new(program: &Path, name: &str, count: usize, shards: u64) -> Result<Servers> {
        let mut cluster = Cluster::new(program, name, false)?.with_defaults();
        cluster.option("--shards", &shards.to_string());
        cluster.option("--webhook-targets", "127.0.0.0/8");
        cluster.option("--drain-delay", "0");
        cluster.option("--storage-segment-bytes", "1MiB");
        // The least that the manual advises, so that tasks and keys leave memory.
        cluster.option("--memory-budget", "128MiB");
        let clock = Clock::new(cluster.folder())?;
        let cluster = if count == 1 { cluster.single() } else { cluster };
        Ok(Servers { cluster, clock, count, program: program.to_owned(), flags: Vec::new(), requests: 0 })
    }

    /// Starts these nodes, and waits until all are ready.
    pub(super) fn start(&mut self, places: &[usize]) -> Result<()> {
        let flags: Vec<&str> = self.flags.iter().map(String::as_str).collect();
        for place in places {
            self.cluster.install(*place, &self.program);
            self.cluster.spawn_as(*place, self.clock.command(&self.program), &flags)?;
        }
        (0..self.count).try_for_each(|place| self.cluster.wait_until_ready(place))?;
        if self.count > 1 {
            self.cluster.wait_until_whole()?;
        }
        self.pulse()
    }

    /// Ends these nodes by `end`, and starts them again after `outage` seconds.
    pub(super) fn restart(
        &mut self,
        places: &[usize],
        outage: u64,
        end: impl Fn(&mut Cluster, usize) -> Result<()>,
    ) -> Result<()> {
        let begun = Instant::now();
        self.pulse()?;
        places.iter().try_for_each(|place| end(&mut self.cluster, *place))?;
        self.clock.stand(outage)?;
        self.start(places)?;
        self.clock.restarts += begun.elapsed().as_secs() + MARGIN;
        Ok(())
    }

    /// Makes each shard record its time. A restart would count the time since the last entry as an outage.
    pub(super) fn pulse(&mut self) -> Result<()> {
        let policy = json!({ "spread": true, "maxAttempts": 1 + self.requests % 100 });
        self.expect(0, "PATCH", &format!("admin/topics/{PULSE}"), &policy).map(drop)
    }

    /// Sends a request for a tenant to the nodes in turn, until one can serve it.
    pub(super) fn send(&mut self, tenant: usize, method: &str, path: &str, body: &Value) -> Result<Reply> {
        let (before, mut is_repeat) = (self.clock.now(), false);
        let (tenant, body) =
            (format!("tenant-{tenant}"), if body.is_null() { String::new() } else { body.to_string() });
        let answer = eventually(PATIENCE, || {
            if let Err(exited) = self.cluster.check_running() {
                return Ok(Err(exited));
            }
            self.requests += 1;
            let mut client = Client::connect(self.cluster.addr(self.requests % self.count))?;
            let answer = client.send_with(method, &format!("/v1/codeq/{path}"), &[("Codeq-Tenant", &tenant)], &body);
            is_repeat |= answer.as_ref().map_or(true, |answer| answer.status == 504);
            let answer = answer?;
            ensure!(!is_unavailable(&answer), "{method} {path} returned {answer}");
            Ok(Ok(answer))
        })??;
        let at = [before, self.clock.now()];
        Ok(Reply { status: answer.status, body: answer.json().unwrap_or_default(), at, is_repeat })
    }

    /// Like [`Servers::send`], for a request that must succeed.
    pub(super) fn expect(&mut self, tenant: usize, method: &str, path: &str, body: &Value) -> Result<Reply> {
        let reply = self.send(tenant, method, path, body)?;
        ensure!(reply.status < 300 || reply.is_repeat, "{method} {path} {body} returned {}", reply.body);
        Ok(reply)
    }

    /// Returns a task; null if it does not exist.
    pub(super) fn task(&mut self, tenant: usize, id: &str) -> Result<Value> {
        let reply = self.send(tenant, "GET", &format!("tasks/{id}"), &Value::Null)?;
        ensure!([200, 404].contains(&reply.status), "the read of task {id} returned {}", reply.body);
        Ok(if reply.status == 200 { reply.body } else { Value::Null })
    }
}
