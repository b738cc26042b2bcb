//! `codeq worker start`: claims tasks and acknowledges them without doing work, to test queues and to empty them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::Args;
use client::{AnyRequest, Client, Repeat, Task, path_segment};
use serde_json::{Value, json};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};

use crate::compat::options::GlobalArgs;
use crate::compat::session::Session;
use crate::output;
use crate::output::escape::escaped_line;
use crate::remote::tokens::Side;
use crate::runtime::block_on;
use crate::signals::Signals;

/// Pause after a claim that failed, and after one that found nothing and did not wait.
const RETRY_DELAY: Duration = Duration::from_secs(1);

const EMPTY_DELAY: Duration = Duration::from_millis(100);

/// Minimum time between two messages about failed claims of a loop.
const WARNING_INTERVAL: Duration = Duration::from_secs(3);

/// Maximum number of concurrent claims.
const CONCURRENCY_MAX: i64 = 1024;

/// Maximum time that a claim waits at the server, because a stopping worker waits for its answer.
const WAIT_SECONDS_MAX: i64 = 2;

/// Time limit for the last answers, and for releasing their tasks.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(super) struct StartArgs {
    /// Queues, separated by commas.
    #[arg(long, value_name = "QUEUE,…", value_delimiter = ',', required = true)]
    events: Vec<String>,
    /// Number of concurrent claims, at most 1024.
    #[arg(long, default_value_t = 1, allow_negative_numbers = true)]
    concurrency: i64,
    /// Lease duration.
    #[arg(long, default_value_t = 60, allow_negative_numbers = true)]
    lease_seconds: i64,
    /// Time that each claim waits for a task. Larger numbers than 2 count as 2.
    #[arg(long, default_value_t = WAIT_SECONDS_MAX, allow_negative_numbers = true)]
    wait_seconds: i64,
    /// What to do with a claimed task.
    #[arg(long, default_value = "abandon", value_parser = ["complete", "abandon", "nack", "none"])]
    ack: String,
    /// Delay before the next attempt after a nack.
    #[arg(long, default_value_t = 5, allow_negative_numbers = true)]
    nack_delay: i64,
}

pub(super) fn start(global: &GlobalArgs, args: &StartArgs) -> Result<()> {
    let events: Vec<&str> = args.events.iter().map(|name| name.trim()).filter(|name| !name.is_empty()).collect();
    if events.is_empty() {
        bail!("events are required");
    }
    if args.concurrency > CONCURRENCY_MAX {
        output::note(&format!(
            "warning: --concurrency is {CONCURRENCY_MAX}, not {}: this is the maximum",
            args.concurrency
        ));
    }
    if args.wait_seconds > WAIT_SECONDS_MAX {
        output::note(&format!(
            "warning: --wait-seconds is {WAIT_SECONDS_MAX}, not {}: this is the maximum",
            args.wait_seconds
        ));
    }
    let session = Session::new(global)?;
    let wait = args.wait_seconds.clamp(0, WAIT_SECONDS_MAX) as u64;
    let worker = Arc::new(Worker {
        client: session.client(Side::Worker)?,
        claim: json!({"commands": events, "leaseSeconds": args.lease_seconds, "waitSeconds": wait}).to_string(),
        wait: Duration::from_secs(wait),
        finish: finish(&args.ack, args.nack_delay),
        is_stopping: AtomicBool::new(false),
    });
    let work = async {
        let mut signals = Signals::listen()?;
        output::data(&format!("[INFO] Worker connected. Listening... (token: {})", session.source(Side::Worker)));
        let mut loops = JoinSet::new();
        for _ in 0..args.concurrency.clamp(1, CONCURRENCY_MAX) {
            let worker = worker.clone();
            loops.spawn_local(async move { worker.run().await });
        }
        signals.next().await;
        output::data("[WARN] Stopping...");
        // Closing the connections would not end the claims behind a proxy.
        worker.is_stopping.store(true, Ordering::Relaxed);
        tokio::select! {
            _ = timeout(STOP_TIMEOUT, loops.join_all()) => {}
            _ = signals.next() => {}
        }
        Ok(())
    };
    block_on(LocalSet::new().run_until(work))?
}

/// The path below the task and the body of the request that acknowledges a task. `None`: the lease is left to expire.
fn finish(ack: &str, nack_delay: i64) -> Option<(&'static str, Value)> {
    match ack {
        "complete" => Some(("result", json!({"status": "COMPLETED", "result": {"handledBy": "codeq"}}))),
        "abandon" => Some(("abandon", json!({}))),
        "nack" => Some(("nack", json!({"delaySeconds": nack_delay, "reason": "codeq"}))),
        _ => None,
    }
}

struct Worker {
    client: Client,
    claim: String,
    wait: Duration,
    finish: Option<(&'static str, Value)>,
    is_stopping: AtomicBool,
}

impl Worker {
    async fn run(&self) {
        let mut warned_at: Option<Instant> = None;
        while !self.is_stopping.load(Ordering::Relaxed) {
            let request = AnyRequest::post("/v1/codeq/tasks/claim", self.claim.clone(), Repeat::IfDefinite);
            let problem = match self.client.first_answer(request.waiting(self.wait)).await {
                Ok(answer) if answer.status == 204 => {
                    if self.wait.is_zero() {
                        sleep(EMPTY_DELAY).await;
                    }
                    continue;
                }
                Ok(answer) if answer.status == 200 => match answer.json::<Task>() {
                    Ok(task) => {
                        output::data(&format!("[OK] Task claimed: {} ({})", task.id, escaped_line(&task.command)));
                        match self.acknowledge(&task).await {
                            Ok(()) => continue,
                            Err(why) => why,
                        }
                    }
                    Err(why) => format!("claim error: {why}"),
                },
                Ok(answer) => {
                    format!("claim denied ({}): {}", answer.status, String::from_utf8_lossy(&answer.body).trim())
                }
                Err(why) => format!("claim error: {why}"),
            };
            if warned_at.is_none_or(|warned_at| warned_at.elapsed() > WARNING_INTERVAL) {
                output::data(&format!("[WARN] {}", escaped_line(&problem)));
                warned_at = Some(Instant::now());
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn acknowledge(&self, task: &Task) -> Result<(), String> {
        let request = if self.is_stopping.load(Ordering::Relaxed) { finish("abandon", 0) } else { self.finish.clone() };
        let Some((what, mut body)) = request else { return Ok(()) };
        if !task.lease_token.is_empty() {
            body["leaseToken"] = task.lease_token.as_str().into();
        }
        let path = format!("/v1/codeq/tasks/{}/{what}", path_segment(&task.id));
        // A repetition is safe, because the first request ends the lease.
        let sent = self.client.send(AnyRequest::post(&path, body.to_string(), Repeat::Always)).await;
        sent.map(drop).map_err(|why| format!("{what} error: {why}"))
    }
}
