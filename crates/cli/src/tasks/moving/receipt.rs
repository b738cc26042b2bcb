//! What a tenant remembers of imports in its values. The sessions of its shards know only how far an import has come.

use std::collections::BTreeMap;
use std::ops::Range;

use anyhow::anyhow;
use client::{AnyRequest, Client, Repeat};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::tasks::call::CommandError;

/// The longest lifetime of a value, in seconds.
const KEPT_SECONDS: u64 = 3_650 * 24 * 3_600;

/// What to do if the cluster cannot know which tasks of a file it has.
const ADVICE: &str = "keep only the tasks that the cluster lacks in the file, and add --again with a new name";

/// A value about a complete file, about an export from which lines were removed, or about a queue.
pub(super) struct Receipt {
    /// A client of the tenant that keeps the value.
    client: Client,
    key: String,
}

impl Receipt {
    pub(super) fn new(client: Client, digest: [u8; 8]) -> Receipt {
        Receipt { client, key: format!("codeq-import:{:016x}", u64::from_be_bytes(digest)) }
    }

    pub(super) async fn read<T: DeserializeOwned + Default>(&self) -> Result<T, CommandError> {
        let request =
            AnyRequest::post("/v1/codeq/values/read", json!({"keys": [self.key]}).to_string(), Repeat::Always);
        let mut found: Value = self.client.send(request).await?.json()?;
        Ok(serde_json::from_value(found["values"][0]["value"].take()).unwrap_or_default())
    }

    pub(super) async fn store(&self, value: impl Serialize) -> Result<(), CommandError> {
        let body = json!({"key": self.key, "value": value, "ttlSeconds": KEPT_SECONDS}).to_string();
        self.client.send(AnyRequest::post("/v1/codeq/values/put", body, Repeat::Always)).await?;
        Ok(())
    }

    /// Records up to which tasks `export` has a queue. Refuses it if another export has had tasks that are as new,
    /// because these have other numbers there.
    pub(super) async fn record_spans(
        &self,
        export: &str,
        queue: &str,
        spans: &BTreeMap<String, (u64, u64)>,
    ) -> Result<(), CommandError> {
        let mut newest: BTreeMap<String, (u64, String)> = self.read().await?;
        for (shard, (first, last)) in spans {
            let (known, by) = newest.entry(shard.clone()).or_insert((0, export.into()));
            if first <= known && by != export {
                return Err(anyhow!(
                    "an earlier import of another export may have had the same tasks of {queue}; {ADVICE}"
                )
                .into());
            }
            (*known, *by) = (*last.max(known), export.into());
        }
        self.store(newest).await
    }

    /// Records the numbers that a file leaves out before `end`. Refuses it if it has one that an earlier file has left
    /// out, because the session would take that task for imported.
    pub(super) async fn record_gaps(&self, gaps: &[Range<u64>], end: u64) -> Result<(), CommandError> {
        let earlier: Vec<Range<u64>> = self.read().await?;
        let mut all = gaps.to_vec();
        for gap in earlier {
            let around = gaps.get(gaps.partition_point(|own| own.end <= gap.start));
            let present = around.filter(|own| own.start <= gap.start).map_or(gap.start, |own| own.end);
            if present < gap.end.min(end) {
                return Err(
                    anyhow!("an earlier import of this export has left out task number {present}; {ADVICE}").into()
                );
            }
            all.extend(Some(gap.start.max(end)..gap.end).filter(|later| !later.is_empty()));
        }
        if all.is_empty() { Ok(()) } else { self.store(all).await }
    }
}
