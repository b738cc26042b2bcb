//! Waits until a test cluster can survive the failure of a node.

use std::time::{Duration, Instant};

use client::{AnyRequest, Client};

use crate::output;

/// Interval between two readiness checks of a starting node.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Longest wait for new nodes to become voters. A node that the user has demoted never becomes one.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(15);

/// Waits until all nodes are ready and know each other as voters. Before that, the loss of one node can stop the
/// cluster.
pub(super) async fn all_ready(clients: &[Client]) {
    for client in clients {
        while !client.first_answer(AnyRequest::get("/readyz")).await.is_ok_and(|answer| answer.status == 200) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
    let begun = Instant::now();
    for client in clients {
        while voters(client).await < Some(clients.len() as u64) {
            if begun.elapsed() >= VOTERS_TIMEOUT {
                return output::note(
                    "warning: not all nodes are voters, so one failure can stop the cluster; run codeq member list",
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The number of voters that a node knows.
async fn voters(client: &Client) -> Option<u64> {
    let answer = client.first_answer(AnyRequest::get("/cluster/nodes")).await.ok()?;
    serde_json::from_slice::<serde_json::Value>(&answer.body).ok()?["quorum"]["voters"].as_u64()
}
