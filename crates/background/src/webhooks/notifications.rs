//! Notifies a subscription that a queue has ready tasks.

use std::sync::Arc;

use api::json::Writer;
use auth::rate_limits::{Client, Quota};
use cluster::Freshness;
use observe::duties::CallKind;
use reqwest::header::HeaderMap;
use service::queries;
use service::shards::Shards;

use crate::webhooks::courier::Courier;
use crate::webhooks::ready::Notice;
use crate::webhooks::sender::{Message, Response, Sender, reason};

/// Notifies a subscription once. A notification is a hint, so it is not repeated. Returns whether the receiver has
/// answered, if it was called.
pub(super) async fn notify(
    courier: Arc<Courier>,
    sender: Arc<Sender>,
    (subscription, command): Notice,
) -> Option<bool> {
    let ready = depth(&courier.shards, &subscription.tenant, &command).await;
    let has_token = || courier.rate_limits.take(Quota::QueueReady, || Client::of(&subscription.url)).is_ok();
    if ready == 0 || !has_token() {
        return None;
    }
    let id = format!("ntf-{:016x}{:016x}", getrandom::u64().unwrap_or_default(), getrandom::u64().unwrap_or_default());
    let mut body = Vec::with_capacity(256);
    let mut object = Writer::object(&mut body);
    object.text("eventType", &command);
    object.flag("available", true);
    object.number("queueDepth", ready);
    object.text("claimUrl", "/v1/codeq/tasks/claim");
    object.time("sentAt", courier.shards.now().0);
    object.text("notificationId", &id);
    object.end();
    let message = Message {
        id,
        tenant: subscription.tenant.clone(),
        generated: courier.webhooks.generated_secret(&courier.shards, &subscription.tenant).await.ok()?,
        body: body.into(),
        headers: HeaderMap::new(),
        clock_ahead: courier.shards.node().clock_ahead(),
    };
    let sent = sender.post(&subscription.url, &message).await;
    let has_answered = sent.is_ok();
    let is_delivered = matches!(sent, Ok(Response { status: 200..300, .. }));
    let count = courier.metrics.calls.add(CallKind::QueueReady, &command, is_delivered);
    // A subscriber that is away fails each notification, so the lines come at doubling intervals.
    if !is_delivered && count.is_power_of_two() {
        let reason = reason(sent);
        tracing::warn!(event = "subscription.failed", %command, reason, count, "a notification was not delivered");
    }
    Some(has_answered)
}

/// Returns the number of ready tasks of a queue in the shards that can be read.
pub(super) async fn depth(shards: &Shards, tenant: &Arc<str>, command: &Arc<str>) -> u64 {
    let mut ready = 0;
    for shard in shards.of_queue(tenant, command) {
        let read = shards.read(shard, queries::queue(tenant.clone(), command.clone()), Freshness::STALE).await;
        ready += read.map_or(0, |(_, queue)| queue.depth.ready_total());
    }
    ready
}
