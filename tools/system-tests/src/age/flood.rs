//! A further tenant fills the memory of the nodes for some rounds.

use anyhow::Result;
use serde_json::{Value, json};

use crate::age::run::{Run, TENANTS};

/// The tenant that floods. The others do not know it.
const FLOODER: usize = TENANTS;

/// Maximum number of its batches. They would take more than the budget.
const BATCHES_MAX: usize = 700;

/// Number of rounds on the full nodes.
const ROUNDS: usize = 3;

impl Run {
    /// Creates batches until one is refused, lets the other tenants work, and cancels the batches.
    pub(super) fn flood(&mut self) -> Result<()> {
        let waiting = json!({ "command": "flood", "payload": "x".repeat(200_000), "dependsOn": ["first"] });
        let request = json!({ "tasks": [{ "command": "flood", "payload": 1, "name": "first" }, waiting] });
        let (promise, mut detail, mut accepted) = ("a flood is refused with its remedy", String::new(), 0);
        // The account follows a sudden flood within a moment.
        let is_refused = self.soon(promise, |run| {
            while accepted < BATCHES_MAX {
                let reply = run.servers.send(FLOODER, "POST", "batches", &request)?;
                if reply.status == 507 {
                    detail = reply.body["detail"].to_string();
                    break;
                }
                accepted += 1;
            }
            Ok(detail.contains("codeq batch cancel"))
        })?;
        if !is_refused {
            self.report(promise, 0, &detail);
        }
        (0..ROUNDS).try_for_each(|_| self.round(5))?;

        let promise = "the end of a flood makes room";
        let is_over = self.soon(promise, |run| {
            let running = run.servers.expect(FLOODER, "GET", "batches?state=RUNNING&limit=500", &Value::Null)?.body;
            for batch in running["batches"].as_array().into_iter().flatten() {
                let path = format!("batches/{}/cancel", batch["batchId"].as_str().unwrap_or_default());
                run.servers.expect(FLOODER, "POST", &path, &json!({}))?;
            }
            run.skip(15)?;
            let is_deleted = run.servers.send(FLOODER, "DELETE", "queues/flood", &Value::Null)?.status == 204;
            let usage = run.servers.expect(FLOODER, "GET", "usage", &Value::Null)?.body;
            Ok(is_deleted && usage["tenants"][0]["refused"].is_null())
        })?;
        if !is_over {
            self.report(promise, 0, "");
        }
        Ok(())
    }
}
