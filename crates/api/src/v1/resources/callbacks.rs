//! Results on their way to webhooks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::Text;
use crate::json_object;
use crate::time::Time;

/// The result of a task that its webhook has not accepted.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Callback<Name: Default = &'static str> {
    /// The id of the task.
    pub task_id: String,
    /// The name of the queue.
    pub command: String,
    /// The URL.
    pub webhook: String,
    /// `FAILED` if the server has given up.
    #[schemars(extend("enum" = ["PENDING", "FAILED"]))]
    pub state: Name,
    /// The number of calls so far.
    pub tries: u32,
    /// The id that each call of this result carries.
    pub webhook_id: String,
    /// When the task ended.
    pub ended_at: Time,
    /// Why the last call failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
}

/// A page of callbacks.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct CallbackPage {
    /// The callbacks, in the order of the tasks in each shard.
    pub webhooks: Vec<Callback>,
    /// The `cursor` of the next page. The last page has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_cursor: Option<String>,
    /// Whether the page is short because the search reached a limit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

json_object! {
    /// Selects results that their webhooks have not accepted.
    #[schemars(rename = "Redeliver", deny_unknown_fields)]
    pub struct RedeliverBody<'a> {
        /// `FAILED`, the default, or `PENDING` for results that wait for their next try.
        #[schemars(extend("enum" = ["PENDING", "FAILED", null]))]
        state: Text<'a> = "state",
        /// Only this queue.
        command: Text<'a> = "command",
        /// Only URLs that begin with this text.
        url_prefix: Text<'a> = "urlPrefix",
        /// Only tasks that ended at or after this time.
        #[schemars(with = "Option<Time>")]
        finished_after: Text<'a> = "finishedAfter",
        /// Only tasks that ended before this time.
        #[schemars(with = "Option<Time>")]
        finished_before: Text<'a> = "finishedBefore",
        /// Only count the results.
        dry_run: bool = "dryRun",
        ..unknown
    }
}

/// The outcome of a redelivery by filter.
#[derive(Clone, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Redelivered {
    /// The number of results that met the conditions.
    pub matched: u64,
    /// The number of results whose tries have begun again.
    pub redelivered: u64,
}

json_object! {
    /// Selects the calls and the subscriptions of webhooks that are deleted.
    #[schemars(rename = "PurgeWebhooks", deny_unknown_fields)]
    pub struct PurgeWebhooksBody<'a> {
        /// Only URLs that begin with this text.
        url_prefix: Text<'a> = "urlPrefix",
        /// All URLs. Required without `urlPrefix`.
        all: bool = "all",
        /// Only count them.
        dry_run: bool = "dryRun",
        ..unknown
    }
}

/// The outcome of a purge of webhooks.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebhooksPurged {
    /// The number of results that waited for their delivery, or had failed.
    pub calls: u64,
    /// The number of subscriptions.
    pub subscriptions: u64,
    /// Whether they were only counted.
    pub dry_run: bool,
}

/// The secret that signs only the calls of one tenant.
#[derive(Clone, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WebhookSecret {
    /// The tenant.
    pub tenant_id: String,
    /// The current secret.
    pub secret: String,
}
