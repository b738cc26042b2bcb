//! The options of `codeq bench`.

use std::time::Duration;

use clap::{Args, ValueEnum};

/// Measure the performance of a running server and verify its results.
#[derive(Args, Clone, Debug)]
pub(crate) struct BenchArgs {
    /// Server URLs, separated by commas. Connections are distributed evenly over the servers.
    #[arg(
        long,
        default_value = "http://127.0.0.1:8080",
        env = "CODEQ_BENCH_URL",
        hide_env = true,
        value_delimiter = ','
    )]
    pub(crate) url: Vec<String>,
    /// Workload of each connection.
    #[arg(long, value_enum, default_value_t = Workload::Cycle)]
    pub(crate) workload: Workload,
    /// Number of concurrent connections.
    #[arg(short, long, default_value_t = 32, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) connections: u32,
    /// Duration of the measurement, for example 500ms, 10s or 5m.
    #[arg(short, long, default_value = "10s", value_parser = crate::duration::duration)]
    pub(crate) duration: Duration,
    /// Number of tasks in a message of the workload `stream`, and in a call of the handler of the workload `sdk`.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) batch: u32,
    /// Payload size in bytes.
    #[arg(short, long, default_value_t = 16)]
    pub(crate) payload: usize,
    /// Number of queues.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) commands: u32,
    /// Number of fairness keys, over which the connections are distributed. Default: tasks have no key.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) keys: Option<u32>,
    /// Send this number of requests per second in total, independent of the responses. Default: each connection waits
    /// for its response.
    #[arg(long)]
    pub(crate) rate: Option<u64>,
    /// Number of tasks to create before the measurement.
    #[arg(long, default_value_t = 0)]
    pub(crate) prefill: u64,
    /// Number of threads of the load generator.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) threads: u32,
    /// Access token of the producer and the worker.
    #[arg(long, env = "CODEQ_TOKEN", hide_env_values = true)]
    pub(crate) token: Option<String>,
    /// Access token of the worker. Default: the value of --token.
    #[arg(long, env = "CODEQ_WORKER_TOKEN", hide_env_values = true)]
    pub(crate) worker_token: Option<String>,
    /// Skip the verification at the end, for example for a mock server that stores nothing.
    #[arg(long)]
    pub(crate) no_verify: bool,
    /// Print the results as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

impl BenchArgs {
    /// The fairness key of the tasks of a connection.
    pub(super) fn key(&self, connection: u32) -> Option<String> {
        self.keys.map(|keys| format!("key-{}", connection % keys))
    }
}

/// The steps that each connection repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// Create a task.
    Create,
    /// Claim a task and complete it.
    Work,
    /// Create a task, claim one and complete it.
    Cycle,
    /// Read the same task by its ID.
    Read,
    /// Wait for a task that another connection creates. Measures the time from its commit to the worker's response.
    LongPoll,
    /// Run the cycle through the SDK: one producer and one worker with a slot per connection.
    Sdk,
    /// Run the cycle over gRPC streams, with many tasks per message.
    Stream,
}
