//! Subscriptions: URLs of workers that are notified of ready tasks.

use std::sync::Arc;

use api::json::Seconds;
use api::v1::limits::COMMANDS_MAX;
use api::v1::resources::{self, Subscribed};
use api::v1::{RenewBody, SubscribeBody};
use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ShardId};
use cluster::Freshness;
use config::settings::{Names, is_webhook};
use queue::Rejection;
use queue::subscriptions::{HOME, Mode, Subscribe, Subscription, SubscriptionId, SubscriptionOp, subscription_text};

use crate::caller::Caller;
use crate::error::{MapField, invalid_body};
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::webhooks::Webhooks;
use crate::writing::{apply, refusal};
use crate::{ids, operations, queries, wire};

/// The shortest and the longest duration of a subscription.
const LENGTH_MIN: Millis = Millis(10_000);
const LENGTH_MAX: Millis = Millis(24 * 3_600_000);

/// The longest time between two notifications.
const INTERVAL_MAX: Millis = Millis(24 * 3_600_000);

/// Maximum length of a group's name in bytes.
const GROUP_MAX: usize = 128;

/// Administers the subscriptions of workers.
pub struct Subscriptions {
    shards: Shards,
    names: Names,
    webhooks: Arc<Webhooks>,
}

/// A valid request to add, extend or delete a subscription.
pub struct SubscriptionChange<'a> {
    id: SubscriptionId,
    op: SubscriptionOp<'a>,
    /// The shard that stores subscriptions.
    pub shard: ShardId,
}

impl Subscriptions {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Subscriptions {
        Subscriptions { shards: shards.clone(), names: shared.settings.limits.names, webhooks: shared.webhooks.clone() }
    }

    /// Checks a new subscription.
    pub fn check_add<'a>(&self, caller: Caller<'a>, body: &'a SubscribeBody<'_>) -> ApiResult<SubscriptionChange<'a>> {
        let settings = self.webhooks.settings();
        let url = check_url(body.callback_url.as_deref().unwrap_or_default())?;
        settings.check(url).map_err(|problem| Box::new(problem.field("callbackUrl")))?;
        let commands = commands_of(body, caller, self.names)?;
        let group = body.group.as_deref().unwrap_or("").trim();
        let mode = check_mode(body.mode.as_deref().unwrap_or_default(), group)?;
        let requested = body.min_interval.map(at_least_zero);
        let min_interval = requested.unwrap_or(settings.subscription_interval).min(INTERVAL_MAX);
        let requested = requested.unwrap_or(min_interval);
        caller.warnings.changed_length("minIntervalSeconds", requested, min_interval, "this is the maximum");
        if mode != Mode::Group && !group.is_empty() {
            caller.warnings.add("groupId", "groupId has no effect unless deliveryMode is group");
        }
        let id = ids::random();
        let add = Subscribe {
            id,
            tenant: caller.tenant(),
            url,
            commands,
            mode,
            group: if mode == Mode::Group { group } else { "" },
            min_interval,
            length: self.length(caller, body.length),
            tenant_max: settings.subscriptions_max,
        };
        self.change_of(id, SubscriptionOp::Add(add))
    }

    /// Checks a request to extend a subscription.
    pub fn check_renew<'a>(
        &self,
        caller: Caller<'a>,
        id: &str,
        body: &RenewBody<'_>,
    ) -> ApiResult<SubscriptionChange<'a>> {
        let id = read_id(id)?;
        let length = self.length(caller, body.length);
        self.change_of(id, SubscriptionOp::Renew { tenant: caller.tenant(), id, length })
    }

    /// Checks a request to delete a subscription.
    pub fn check_delete<'a>(&self, caller: Caller<'a>, id: &str) -> ApiResult<SubscriptionChange<'a>> {
        let id = read_id(id)?;
        self.change_of(id, SubscriptionOp::Remove { tenant: caller.tenant(), id })
    }

    /// Applies a change, and returns the subscription unless it is deleted.
    pub async fn change(
        &self,
        caller: Caller<'_>,
        change: SubscriptionChange<'_>,
    ) -> ApiResult<(Position, Option<Subscribed>)> {
        if !matches!(change.op, SubscriptionOp::Add(_)) && !caller.principal.may_in_all(caller.action) {
            let question = queries::subscriptions(Some(caller.tenant().clone()));
            let (_, all) = self.shards.read(HOME, question, Freshness::Linearizable).await?;
            all.iter().filter(|one| one.id == change.id).try_for_each(|one| check_queues(caller, one))?;
        }
        let (position, end) = apply(&self.shards, change.shard, &operations::subscription(change.op)).await?;
        let subscription_id = subscription_text(&change.id);
        Ok((position, end.map(|end| Subscribed { subscription_id, expires_at: wire::time(end) })))
    }

    /// Lists the subscriptions of the tenant that lie within the queues of the caller.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        options: &ReadOptions,
    ) -> ApiResult<Observed<resources::Subscriptions>> {
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (position, all) = reading.read(HOME, queries::subscriptions(Some(caller.tenant().clone()))).await?;
        let own = all.iter().filter(|one| check_queues(caller, one).is_ok());
        reading.observed(position, resources::Subscriptions { subscriptions: own.map(to_api).collect() })
    }

    fn change_of<'a>(&self, id: SubscriptionId, op: SubscriptionOp<'a>) -> ApiResult<SubscriptionChange<'a>> {
        self.shards.check_running()?;
        Ok(SubscriptionChange { id, op, shard: HOME })
    }

    fn length(&self, caller: Caller<'_>, requested: Option<Seconds>) -> Millis {
        let requested = requested.map(at_least_zero).filter(|length| *length > Millis(0));
        let length = requested.unwrap_or(self.webhooks.settings().subscription_length).clamp(LENGTH_MIN, LENGTH_MAX);
        let rule = "this is the nearest length that a subscription can have";
        caller.warnings.changed_length("ttlSeconds", requested.unwrap_or(length), length, rule);
        length
    }
}

/// Checks that all queues of a subscription are those of the caller.
fn check_queues(caller: Caller<'_>, subscription: &Subscription) -> ApiResult<()> {
    match &subscription.commands[..] {
        [] => caller.principal.check_all(caller.action),
        commands => commands.iter().try_for_each(|command| caller.check_queue(command)),
    }
}

fn to_api(subscription: &Subscription) -> resources::Subscription {
    let commands = &subscription.commands;
    resources::Subscription {
        subscription_id: subscription_text(&subscription.id),
        callback_url: subscription.url.to_string(),
        event_types: if commands.is_empty() {
            vec!["*".into()]
        } else {
            commands.iter().map(ToString::to_string).collect()
        },
        delivery_mode: subscription.mode.name(),
        min_interval_seconds: wire::seconds(subscription.min_interval),
        expires_at: wire::time(subscription.expires_at),
        group_id: subscription.group.to_string(),
    }
}

fn read_id(text: &str) -> ApiResult<SubscriptionId> {
    ids::parse("sub-", text).ok_or_else(|| refusal(&Rejection::NoSubscription))
}

fn at_least_zero(Seconds(ms): Seconds) -> Millis {
    Millis(ms.max(0) as u64)
}

fn invalid(detail: &str, field: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, detail).field(field))
}

fn check_url(url: &str) -> ApiResult<&str> {
    if url.is_empty() {
        return Err(invalid_body("callbackUrl is required").map_field("callbackUrl"));
    }
    if !is_webhook(url) {
        let detail = "callbackUrl must be an http or https URL with a host, without user information";
        let problem = Problem::new(Code::InvalidWebhookUrl, detail).error("invalid callback url");
        return Err(Box::new(problem.field("callbackUrl")));
    }
    Ok(url)
}

fn check_mode(name: &str, group: &str) -> ApiResult<Mode> {
    match Mode::from_name(if name.is_empty() { "fanout" } else { name }) {
        None => {
            let problem = invalid("deliveryMode must be fanout, group or hash", "deliveryMode");
            Err(Box::new(problem.error("invalid deliveryMode")))
        }
        Some(Mode::Group) if !(1..=GROUP_MAX).contains(&group.len()) => {
            let problem = invalid("groupId must have 1 to 128 bytes if deliveryMode is group", "groupId");
            Err(Box::new(problem.error("groupId is required")))
        }
        Some(mode) => Ok(mode),
    }
}

/// The queues of a subscription. Empty: all queues of the tenant.
fn commands_of<'a>(body: &'a SubscribeBody<'_>, caller: Caller<'a>, names: Names) -> ApiResult<Vec<&'a str>> {
    let requested = body.event_types.as_deref().unwrap_or_default();
    if requested.len() > COMMANDS_MAX {
        return Err(invalid("eventTypes has at most 100 names", "eventTypes"));
    }
    let mut commands: Vec<&str> = Vec::new();
    for command in requested.iter().map(|command| &**command) {
        caller.check_queue(command).map_err(|problem| Box::new(problem.field("eventTypes")))?;
        if command == "*" {
            return Ok(Vec::new());
        }
        if !commands.contains(&names.check(command)?) {
            commands.push(command);
        }
    }
    Ok(if commands.is_empty() { caller.all_queues()? } else { commands })
}
