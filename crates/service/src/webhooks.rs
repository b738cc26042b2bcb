//! What requests and the sender of webhooks share.

use std::sync::Arc;

use api::ApiResult;
use base::ShardId;
use cluster::Freshness;
use config::settings::WebhookSettings;
use config::signing::Secret;
use data_encoding::HEXLOWER;
use parking_lot::RwLock;
use queue::Edition;

use crate::shards::Shards;
use crate::writing::apply;
use crate::{ids, operations, queries};

/// The shard that has the generated key.
const KEY_SHARD: ShardId = ShardId(0);

/// The current settings of webhooks.
#[derive(Default)]
pub struct Webhooks {
    /// Replaced when the configuration is reloaded.
    settings: RwLock<Arc<WebhookSettings>>,
}

impl Webhooks {
    /// Returns the shared form of `settings`.
    pub fn new(settings: WebhookSettings) -> Webhooks {
        Webhooks { settings: RwLock::new(Arc::new(settings)) }
    }

    /// Returns the current settings. The `Arc` stays the same until they change.
    pub fn settings(&self) -> Arc<WebhookSettings> {
        self.settings.read().clone()
    }

    /// Returns the secret of a tenant for which the settings have none, not even a shared one. The first call generates
    /// the cluster's key. `None`: the settings have a secret, or a member of version 0.6 could not store the key.
    ///
    /// # Errors
    /// The first shard is not available.
    pub async fn generated_secret(&self, shards: &Shards, tenant: &str) -> ApiResult<Option<Secret>> {
        if !self.settings().secrets.of_call(tenant).is_empty() {
            return Ok(None);
        }
        let read = async |freshness| ApiResult::Ok(shards.read(KEY_SHARD, queries::signing_key(), freshness).await?.1);
        let mut key = read(Freshness::STALE).await?;
        if key.is_none() {
            // The state of this node may also be too old to show the edition.
            key = read(Freshness::Linearizable).await?;
        }
        if key.is_none() && shards.has_adopted(KEY_SHARD, Edition::V7) {
            apply(shards, KEY_SHARD, &operations::offer_signing_key(ids::random())).await?;
            key = read(Freshness::Linearizable).await?;
        }
        Ok(key.map(|key| Secret::new(&HEXLOWER.encode(&key)).derive(tenant)))
    }

    /// Replaces the settings. Calls in progress keep the previous ones.
    pub fn set_settings(&self, settings: &WebhookSettings) {
        let mut current = self.settings.write();
        if **current != *settings {
            *current = Arc::new(settings.clone());
        }
    }
}
