//! The webhook of a task: its checks, and the preparation of its shard.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::ShardId;
use config::settings::is_webhook;
use futures_util::future::{FutureExt, OptionFuture};
use queue::Edition;
use queue::webhooks::CallbackOp;

use crate::multi_submit::MultiSubmit;
use crate::operations;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::webhooks::Webhooks;

/// Admits the webhooks of tasks.
#[derive(Clone)]
pub struct WebhookGate {
    shards: Shards,
    webhooks: Arc<Webhooks>,
}

impl WebhookGate {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> WebhookGate {
        WebhookGate { shards: shards.clone(), webhooks: shared.webhooks.clone() }
    }

    /// Checks a webhook. An empty URL stands for none.
    ///
    /// # Errors
    /// The URL is malformed, or no call may reach it.
    pub fn check(&self, url: &str) -> ApiResult<()> {
        if !check_url(url)?.is_empty() {
            self.webhooks.settings().check(url).map_err(|problem| Box::new(problem.field("webhook")))?;
        }
        Ok(())
    }

    /// Lets a shard record callbacks, which a leader of 0.6 leaves to the first webhook. The call itself queues the
    /// operation, ahead of those that the caller submits next.
    pub fn prepare(&self, shard: ShardId) -> impl Future<Output = ()> + use<> {
        let submitted = (!self.shards.has_adopted(shard, Edition::V7)).then(|| {
            let mut operations = MultiSubmit::default();
            operations.push(shard, &operations::callback(CallbackOp::Adopt));
            operations.submit(&self.shards)
        });
        OptionFuture::from(submitted).map(drop)
    }
}

/// Checks the form of a webhook's URL, which may be empty.
pub(super) fn check_url(url: &str) -> ApiResult<&str> {
    if url.is_empty() || is_webhook(url) {
        return Ok(url);
    }
    let detail =
        "webhook must be an http or https URL with a host, without user information, and at most 2048 bytes long";
    Err(Box::new(Problem::new(Code::InvalidWebhookUrl, detail).error("invalid webhook url").field("webhook")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn webhooks_are_http_urls_with_a_host() {
        for good in
            ["", "http://example.com", "https://example.com:8443/path?x=1", "http://[::1]:80/", "http://a:81?x=<\"1\">"]
        {
            assert_eq!(check_url(good), Ok(good));
        }
        let long = format!("http://example.com/{}", "x".repeat(2048));
        for bad in [
            "ftp://example.com",
            "http://",
            "http:///x",
            "example.com",
            "http://user@example.com",
            "http://ann:hunter2@example.com:8080/u",
            "http://a b",
            "http://:80/",
            "http://example.com:port",
            "http://example.com:99999",
            "http://[::1",
            &long,
            "javascript:alert(1)",
        ] {
            assert_eq!(check_url(bad).map_err(|problem| problem.code), Err(Code::InvalidWebhookUrl), "{bad:?}");
        }
    }
}
