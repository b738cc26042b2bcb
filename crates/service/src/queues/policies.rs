//! The policies of queues. The API calls a policy a topic.

use std::sync::Arc;

use api::v1::resources::{TopicChanges, TopicPage};
use api::v1::{TenantLimits, Topic, TopicPolicy};
use api::{ApiResult, Code, Problem};
use base::{Position, ShardId};
use cluster::Freshness;
use config::settings::Settings;
use observe::live::queues::List;
use queue::Rejection;
use queue::op::SetPolicy;
use queue::outcome::{QueueStats, QueuesOf};
use queue::queue_policy::QueuePolicy;

use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::operations::{self, PolicyChange};
use crate::queries;
use crate::queues::listing;
use crate::queues::policy_fields::{check_required, policy_to_api, read_policy, topic_to_api};
use crate::queues::ranges::broken;
use crate::queues::strict_json::{POLICY_PARTS, merge, read_strictly};
use crate::queues::tenants::read_limits_of;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::shards::Shards;
use crate::writing::{refusal, wait_for_parts};

/// How many times to read a policy and try to change it, if another request changes it in between.
const PATCH_TRIES: u32 = 5;

/// Reads and changes the policies of queues.
#[derive(Clone)]
pub struct Policies {
    pub(super) shards: Shards,
    pub(super) settings: Arc<Settings>,
}

/// The fields that a new policy must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Required {
    /// None.
    Nothing,
    /// Those that codeQ requires.
    AsInCodeq,
}

/// A valid request to replace or delete a policy.
pub struct PolicyWrite<'a> {
    command: &'a str,
    policy: Option<Arc<QueuePolicy>>,
    /// The home of the queue.
    pub shard: ShardId,
}

/// A well-formed request to change fields of a policy.
pub struct PolicyPatch<'a> {
    command: &'a str,
    changes: TopicChanges,
    /// The home of the queue.
    pub shard: ShardId,
}

/// The policy that a request has stored.
pub struct StoredPolicy {
    /// The policy.
    pub topic: Topic,
    /// Whether the queue had no policy before.
    pub is_new: bool,
}

impl Policies {
    /// Lists the policies of the queues whose names begin with `prefix`.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        prefix: String,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<TopicPage>> {
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let selection = List { prefix, commands: caller.narrow(None), ..List::default() };
        let query = QueuesOf { with_policy: true, ..listing::query_of(caller.tenant(), selection) };
        let found = listing::by_name(&reading, query, page).await?;
        let limits = read_limits_of(&self.shards, &reading, caller.tenant()).await?.value;
        let topic = |queue: &QueueStats| Some(topic_to_api(&queue.tenant, &queue.command, queue.policy.as_ref()?));
        Ok(found.map(|page| TopicPage {
            topics: page.queues.iter().filter_map(topic).collect(),
            tenant_limits: Some(limits).filter(|limits| *limits != TenantLimits::default()),
            next_cursor: page.next_cursor,
            partial: page.is_partial,
        }))
    }

    /// Reads the policy of a queue.
    pub async fn read(&self, caller: Caller<'_>, command: &str, options: &ReadOptions) -> ApiResult<Observed<Topic>> {
        let (tenant, shard) = (caller.tenant(), self.shard_of(caller, command)?);
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (position, queue) = reading.read(shard, queries::queue(tenant.clone(), command.into())).await?;
        let view = queue.policy.ok_or_else(|| {
            let problem = Problem::new(Code::TopicNotFound, "the queue has no policy of its own; the settings apply");
            Box::new(problem.error(format!("queue topic \"{tenant}.{command}\" not found")))
        })?;
        reading.observed(position, topic_to_api(tenant, command, &view))
    }

    /// Checks a new policy, given as JSON.
    pub fn check_put<'a>(
        &self,
        caller: Caller<'_>,
        command: &'a str,
        json: &[u8],
        required: Required,
    ) -> ApiResult<PolicyWrite<'a>> {
        let shard = self.shard_of(caller, command)?;
        let topic: TopicPolicy = read_strictly(json, &POLICY_PARTS)?;
        if required == Required::AsInCodeq {
            check_required(&topic)?;
        }
        Ok(PolicyWrite { command, policy: Some(self.check_policy(caller, command, &topic)?), shard })
    }

    /// Checks a request to delete a policy, so that the settings apply to the queue again.
    pub fn check_delete<'a>(&self, caller: Caller<'_>, command: &'a str) -> ApiResult<PolicyWrite<'a>> {
        Ok(PolicyWrite { command, policy: None, shard: self.shard_of(caller, command)? })
    }

    /// Checks a JSON merge patch (RFC 7396).
    pub fn check_patch<'a>(&self, caller: Caller<'_>, command: &'a str, json: &[u8]) -> ApiResult<PolicyPatch<'a>> {
        let shard = self.shard_of(caller, command)?;
        Ok(PolicyPatch { command, changes: read_strictly(json, &POLICY_PARTS)?, shard })
    }

    /// Replaces or deletes a policy. With `version`, does so only if the policy has that version; 0 stands for none.
    pub async fn write(
        &self,
        caller: Caller<'_>,
        write: PolicyWrite<'_>,
        version: Option<u64>,
    ) -> ApiResult<(Position, Option<StoredPolicy>)> {
        self.shards.check_running()?;
        let PolicyWrite { command, policy, shard } = write;
        let tenant = caller.tenant();
        let needs_home = policy.as_ref().is_some_and(|policy| !policy.allows_spreading());
        let known = self.shards.spread_queue(tenant, command);
        let was_spread = known.is_some_and(|queue| queue.spread.is_none_or(|spread| !spread.has_returned()));
        let set = SetPolicy { tenant, command, policy, version, by: &caller.principal.subject };
        let (position, outcome) = self.shards.submit(shard, &operations::set_policy(set)).await?;
        if outcome.is_ok() {
            wait_for_parts(&self.shards, tenant, command, position).await?;
        }
        if outcome.is_ok() && needs_home && self.shards.count() > 1 {
            self.warn_of_return(caller, command, was_spread).await;
        }
        let stored = |view, is_new| Some(StoredPolicy { topic: topic_to_api(tenant, command, &view), is_new });
        match outcome {
            Ok(PolicyChange::Created(view)) => Ok((position, stored(view, true))),
            Ok(PolicyChange::Replaced(view)) => Ok((position, stored(view, false))),
            Ok(PolicyChange::Removed) => Ok((position, None)),
            Err(mismatch @ Rejection::VersionMismatch { .. }) => Err(Box::new(
                refusal(&mismatch).error(format!("queue topic \"{tenant}.{command}\" changed concurrently")),
            )),
            Err(rejection) => Err(refusal(&rejection)),
        }
    }

    /// Says that a policy has returned a spread queue to its home, or that other shards still have its tasks.
    async fn warn_of_return(&self, caller: Caller<'_>, command: &str, was_spread: bool) {
        let (tenant, mut elsewhere) = (caller.tenant(), 0);
        let home = self.shards.home_of(tenant, command);
        for shard in self.shards.of_queue(tenant, command).filter(|shard| *shard != home) {
            let part = self.shards.read(shard, queries::queue(tenant.clone(), command.into()), Freshness::STALE).await;
            elsewhere += part.map_or(0, |(_, part)| part.depth.ready_total() + part.depth.delayed + part.depth.leased);
        }
        if was_spread || elsewhere > 0 {
            let detail = format!(
                "the queue {command} is no longer spread, and new tasks go to its home shard; as long as other shards \
                 have its tasks (now {elsewhere}), the limits and the order apply in each shard on its own"
            );
            caller.warnings.add("spread", detail);
        }
    }

    /// Changes fields of a policy, or creates it. `version` is as in [`Policies::write`].
    pub async fn patch(
        &self,
        caller: Caller<'_>,
        patch: PolicyPatch<'_>,
        version: Option<u64>,
    ) -> ApiResult<(Position, Option<StoredPolicy>)> {
        self.shards.check_running()?;
        let PolicyPatch { command, changes, shard } = patch;
        let mut tries = 1;
        loop {
            let question = queries::queue(caller.tenant().clone(), command.into());
            let (_, queue) = self.shards.read(shard, question, Freshness::Linearizable).await?;
            let current = queue.policy.as_ref();
            let topic = current.map(|current| policy_to_api(&current.policy)).unwrap_or_default();
            let mut topic = serde_json::to_value(topic).expect("a policy consists of JSON values");
            merge(&mut topic, &changes.0);
            let write = self.check_put(caller, command, topic.to_string().as_bytes(), Required::Nothing)?;
            let expected = version.unwrap_or(current.map_or(0, |current| current.version));
            match self.write(caller, write, Some(expected)).await {
                Err(why) if why.code == Code::VersionMismatch && version.is_none() && tries < PATCH_TRIES => tries += 1,
                written => return written,
            }
        }
    }

    fn shard_of(&self, caller: Caller<'_>, command: &str) -> ApiResult<ShardId> {
        self.settings.limits.names.check(command).map_err(|_| broken("topicName", "be a valid queue name"))?;
        Ok(self.shards.home_of(caller.tenant(), command))
    }

    fn check_policy(&self, caller: Caller<'_>, command: &str, topic: &TopicPolicy) -> ApiResult<Arc<QueuePolicy>> {
        let mut policy = read_policy(topic, command, self.settings.limits.payload_bytes_max)?;
        policy.spread = topic.spread.map(|spreads| if spreads { self.shards.count() } else { 0 });
        if topic.spread == Some(true) && !policy.allows_spreading() {
            caller.warnings.add("spread", "spread has no effect while the policy has a limit that counts tasks");
        }
        if policy.spread == Some(1) {
            caller.warnings.add("spread", "spread has no effect, because the server has one shard");
        }
        if let Some(requested) = policy.lease.default {
            let length = policy.lease(&self.settings.policy).clamp(None);
            let rule = "maxRunSeconds or queue.lease limits it; set lease.minSeconds or lease.maxSeconds";
            caller.warnings.changed_length("lease.defaultSeconds", requested, length, rule);
        }
        Ok(Arc::new(policy))
    }
}
