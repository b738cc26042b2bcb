//! The processes of workers, and the order to drain one.

use std::time::SystemTime;

use bytes::Bytes;
use serde::Deserialize;

use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::path_segment;
use crate::task::maybe_time;

/// A process of a [worker](crate::WorkerInfo). Texts that it has not sent are empty.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct WorkerProcess {
    /// Its name, by default `HOST:PID`.
    pub instance: String,
    /// The name of its machine.
    pub host: String,
    /// Its SDK and the version.
    pub agent: String,
    /// The queues from which it claims.
    pub commands: Vec<String>,
    /// The number of tasks that it runs at once, if it has sent that.
    pub slots: Option<u32>,
    /// The number of tasks that it holds.
    pub tasks: u64,
    /// The number of its claims that wait for a task.
    pub waiting: u64,
    /// The nodes to which it has sent claims.
    pub nodes: Vec<String>,
    /// The last time at which it claimed, waited for a task or extended a lease.
    #[serde(deserialize_with = "maybe_time")]
    pub last_seen_at: Option<SystemTime>,
    /// Whether an administrator has drained it.
    pub draining: bool,
    /// Whether it supports [`Client::drain_worker`].
    pub can_drain: bool,
}

impl Client {
    /// Orders the process `instance` to claim no more tasks, finish its running ones and end. Returns at once.
    ///
    /// # Errors
    /// See [`Error`]. Requires an administrator's token. `worker_not_found` if no node knows the process,
    /// `drain_unsupported` if its SDK is too old.
    pub async fn drain_worker(&self, instance: &str) -> Result<WorkerProcess, Error> {
        let path = format!("/v1/codeq/workers/{}/drain", path_segment(instance));
        self.ask(&self.post(&path, Bytes::from_static(b"{}"), Repeat::Always)?).await
    }
}
