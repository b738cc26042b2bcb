//! A producer that measures how long writes pause.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use serde_json::json;

use crate::features::client::Retrying;

/// Queues of the producer: enough to reach every shard.
const QUEUES: usize = 12;

/// Creates tasks one after another, through all servers and in all shards, while `meanwhile` runs. Returns the longest
/// time that one creation took with its retries.
///
/// # Errors
/// Fails if `meanwhile` or a creation fails, or if the queues do not have each task once.
pub(super) fn longest_pause(servers: &[SocketAddr], meanwhile: impl FnOnce() -> Result<()>) -> Result<Duration> {
    let is_over = AtomicBool::new(false);
    let produce = || -> Result<(usize, Duration)> {
        let mut client = Retrying(servers.to_vec());
        let mut count = 0;
        let mut longest = Duration::ZERO;
        while !is_over.load(Ordering::Relaxed) {
            let begun = Instant::now();
            let task = json!({ "command": format!("steady-{}", count % QUEUES), "payload": count });
            client.create(&format!("steady-{count}"), task)?;
            longest = longest.max(begun.elapsed());
            count += 1;
            if count % QUEUES == 0 {
                client.0.rotate_left(1);
            }
        }
        Ok((count, longest))
    };
    let (count, longest) = std::thread::scope(|scope| {
        let producer = scope.spawn(produce);
        let result = meanwhile();
        is_over.store(true, Ordering::Relaxed);
        result.and(producer.join().map_err(|_| anyhow!("the producer panicked"))?)
    })?;
    let client = Retrying(servers.to_vec());
    let ready =
        |queue| Ok(client.get(&format!("/v1/codeq/admin/queues/steady-{queue}"))?["ready"].as_u64().unwrap_or(0));
    let stored = (0..QUEUES).map(ready).sum::<Result<u64>>()?;
    ensure!(stored == count as u64, "the producer created {count} tasks, but its queues have {stored}");
    Ok(longest)
}
