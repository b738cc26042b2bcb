//! The policies of queues, and the limits and quotas of tenants.

use api::Code;
use api::v1::{TenantLimits as TenantPolicy, TenantQuota, Topic as VersionedPolicy, TopicPolicy as QueuePolicy};
use bytes::Bytes;
use hyper::Method;
use hyper::header::{HeaderValue, IF_MATCH};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::{body, path_segment};
use crate::routes::optional;

const TOPICS: &str = "/v1/codeq/admin/topics";

/// What the live tasks of a tenant occupy, and its quota.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct QuotaUsage {
    /// The number of delayed, ready and leased tasks.
    pub tasks: u64,
    /// The size of their payloads together, in bytes.
    pub bytes: u64,
    /// The quota in force: that of the tenant, or the default.
    #[serde(flatten)]
    pub quota: TenantQuota,
    /// The quota that was set for this tenant.
    pub own: TenantQuota,
}

fn tenant_path(tenant: &str) -> String {
    format!("/v1/codeq/tenants/{}", path_segment(tenant))
}

/// The calls for queues require an administrator's token, and those for tenants the token of an operator of the
/// cluster.
impl Client {
    /// Returns the policy of the queue `name`, or `None` if the settings of the server apply to it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn queue_policy(&self, name: &str) -> Result<Option<VersionedPolicy>, Error> {
        optional(self.ask(&self.get(&format!("{TOPICS}/{}", path_segment(name)))?).await, Code::TopicNotFound)
    }

    /// Returns the policies of all queues that have one, by name.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn queue_policies(&self) -> Result<Vec<VersionedPolicy>, Error> {
        self.all_pages(TOPICS, "topics").await
    }

    /// Sets the policy of the queue `name`. It replaces the previous one and applies to all tasks of the queue from now
    /// on. With `version`, the call changes only this version; 0 means that the queue must not have a policy.
    ///
    /// ```
    /// # async fn example(client: codeq_client::Client) -> Result<(), codeq_client::Error> {
    /// use codeq_client::{QueueLimits, QueuePolicy};
    ///
    /// let policy = QueuePolicy {
    ///     priority_tiers: vec![0, 5, 9],
    ///     max_attempts: 5,
    ///     dead_letter_topic_ref: "mail.dead".into(),
    ///     limits: QueueLimits { claim_interval_seconds: Some(600), claim_burst: Some(1), ..QueueLimits::default() },
    ///     ..QueuePolicy::default()
    /// };
    /// let stored = client.set_queue_policy("mail", &policy, None).await?;
    /// assert_eq!(stored.policy.limits, policy.limits);
    /// # Ok(())
    /// # }
    /// # let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    /// # runtime.block_on(async {
    /// #     let server = codeq_testserver::TestServer::start().await;
    /// #     example(server.client()).await.expect("it runs");
    /// #     server.stop().await;
    /// # });
    /// ```
    ///
    /// # Errors
    /// See [`Error`]. `policy_invalid` if a value is out of range, `version_mismatch` if the policy has another
    /// version.
    pub async fn set_queue_policy(
        &self,
        name: &str,
        policy: &QueuePolicy,
        version: Option<u64>,
    ) -> Result<VersionedPolicy, Error> {
        // After a lost answer, a call with a version would find the version that it has made itself.
        let repeat = if version.is_some() { Repeat::IfDefinite } else { Repeat::Always };
        let path = format!("{TOPICS}/{}", path_segment(name));
        let mut call = self.prepare(Method::PUT, &path, body(policy), repeat)?;
        if let Some(version) = version {
            call.header(IF_MATCH, HeaderValue::from(version));
        }
        self.ask(&call).await
    }

    /// Sets the field `spread` in the policy of the queue `name`. `true` spreads the queue over all shards, and
    /// `false` keeps it in one shard or returns it there. [`QueueStats`](crate::QueueStats) shows the result.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_queue_spread(&self, name: &str, spread: bool) -> Result<VersionedPolicy, Error> {
        self.change_policy(name, &json!({"spread": spread})).await
    }

    /// Limits the ready and delayed tasks of each fairness key in the queue `name`, or removes that limit.
    ///
    /// # Errors
    /// See [`Error`]. `policy_invalid` if the number is out of range.
    pub async fn set_max_pending_per_key(&self, name: &str, most: Option<u64>) -> Result<VersionedPolicy, Error> {
        self.change_policy(name, &json!({"limits": {"maxPendingPerKey": most}})).await
    }

    async fn change_policy(&self, name: &str, change: &Value) -> Result<VersionedPolicy, Error> {
        let path = format!("{TOPICS}/{}", path_segment(name));
        self.ask(&self.prepare(Method::PATCH, &path, body(change), Repeat::Always)?).await
    }

    /// Deletes the policy of the queue `name`, if it has one. Its tasks stay, and the settings of the server apply to
    /// them.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn delete_topic(&self, name: &str) -> Result<(), Error> {
        let path = format!("{TOPICS}/{}?deletionPolicy=Delete", path_segment(name));
        let call = self.prepare(Method::DELETE, &path, Bytes::new(), Repeat::Always)?;
        self.call(&call).await.outcome.map(|_| ())
    }

    /// Returns the limits of all queues of a tenant together.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn tenant_policy(&self, tenant: &str) -> Result<TenantPolicy, Error> {
        self.ask(&self.get(&tenant_path(tenant))?).await
    }

    /// Replaces the limits of all queues of a tenant together.
    ///
    /// # Errors
    /// See [`Error`]. `policy_invalid` if a value is out of range.
    pub async fn set_tenant_policy(&self, tenant: &str, limits: &TenantPolicy) -> Result<TenantPolicy, Error> {
        self.ask(&self.prepare(Method::PUT, &tenant_path(tenant), body(limits), Repeat::Always)?).await
    }

    /// Returns the quota of a tenant and its usage.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn quota(&self, tenant: &str) -> Result<QuotaUsage, Error> {
        self.ask(&self.get(&format!("{}/quota", tenant_path(tenant)))?).await
    }

    /// Replaces the quota of a tenant, or with the name `*` the default for all tenants.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn set_quota(&self, tenant: &str, quota: &TenantQuota) -> Result<TenantQuota, Error> {
        let path = format!("{}/quota", tenant_path(tenant));
        self.ask(&self.prepare(Method::PUT, &path, body(quota), Repeat::Always)?).await
    }
}
