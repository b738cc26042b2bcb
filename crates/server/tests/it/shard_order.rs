//! Claims of several queues respect priorities and turns, however the queues are divided among the shards.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::client::{Client, text};
use crate::server::{Running, settings};

/// Three shards cannot have equal numbers of these queues.
const QUEUES: [&str; 7] = ["mail", "report", "video", "image", "invoice", "search", "export"];

async fn with_three_shards() -> Running {
    let mut settings = settings();
    settings.node.shards = 3;
    Running::start(settings).await
}

async fn fill(client: &Client, command: &str, priority: u8, count: usize) {
    let task = json!({"command": command, "payload": 1, "priority": priority});
    client.post("/tasks/batch", json!({"tasks": vec![task; count]})).await.expect(200);
}

/// Goal: an urgent task comes first, whichever queue has it, and whether or not the claim names the queues.
#[tokio::test]
async fn an_urgent_task_comes_first_in_every_shard() {
    let server = with_three_shards().await;
    let client = server.client();
    for command in QUEUES {
        fill(&client, command, 0, 5).await;
    }
    for claim in [json!({"commands": QUEUES, "order": "priority"}), json!({})] {
        for command in QUEUES {
            fill(&client, command, 9, 1).await;
            assert_eq!(client.post("/tasks/claim", claim.clone()).await.expect(200)["command"], command, "{claim}");
        }
    }
    server.stop().await;
}

/// Goal: a claim of many tasks takes none from its shard while another shard has a more urgent one.
#[tokio::test]
async fn claims_of_many_tasks_descend_through_the_priorities() {
    let server = with_three_shards().await;
    let client = server.client();
    for claim in [json!({"commands": QUEUES, "order": "priority", "count": 10}), json!({"count": 10})] {
        for (command, priority) in QUEUES.into_iter().zip(1..) {
            fill(&client, command, priority, 3).await;
            fill(&client, command, 0, 3).await;
        }
        let mut priorities = Vec::new();
        while priorities.len() < 6 * QUEUES.len() {
            let claimed = client.post("/tasks/claim/batch", claim.clone()).await.expect(200);
            let priority = |task: &Value| task["priority"].as_u64().unwrap_or(0);
            priorities.extend(claimed["tasks"].as_array().unwrap().iter().map(priority));
        }
        assert!(priorities.iter().rev().is_sorted(), "{claim}: {priorities:?}");
    }
    server.stop().await;
}

/// Goal: full queues get equal shares of the claims without a queue, although their shards have unequal numbers.
#[tokio::test]
async fn full_queues_take_turns_across_shards() {
    let server = with_three_shards().await;
    let client = server.client();
    for command in QUEUES {
        fill(&client, command, 0, 100).await;
    }
    let mut claims: BTreeMap<String, u32> = BTreeMap::new();
    for _ in 0..20 * QUEUES.len() {
        let task = client.post("/tasks/claim", json!({})).await.expect(200);
        *claims.entry(text(&task, "command").to_owned()).or_default() += 1;
    }
    assert!(claims.len() == QUEUES.len() && claims.values().all(|count| count.abs_diff(20) <= 3), "{claims:?}");
    server.stop().await;
}
