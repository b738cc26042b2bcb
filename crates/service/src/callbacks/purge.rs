//! Deletes the calls and the subscriptions of a tenant's webhooks.

use api::v1::resources::{PurgeWebhooksBody, WebhooksPurged};
use api::{ApiResult, Code, Problem};
use cluster::Freshness;
use queue::subscriptions::{HOME, SubscriptionOp};
use queue::webhooks::{CallbackOp, CallbacksOf};

use crate::callbacks::{CHANGES_PER_ENTRY, Callbacks};
use crate::caller::Caller;
use crate::checks::no_unknown_field;
use crate::multi_submit::MultiSubmit;
use crate::{operations, queries};

impl Callbacks {
    /// Deletes waiting and failed calls, and subscriptions. After an error, some of them may have been deleted.
    pub async fn purge(&self, caller: Caller<'_>, body: &PurgeWebhooksBody<'_>) -> ApiResult<WebhooksPurged> {
        no_unknown_field(body.unknown.as_deref())?;
        let (tenant, is_dry_run) = (caller.tenant(), body.dry_run == Some(true));
        let prefix = match (body.url_prefix.as_deref(), body.all == Some(true)) {
            (None, true) => "",
            (Some(prefix), false) if !prefix.is_empty() => prefix,
            (None, false) => {
                let detail = "the purge has no condition; give urlPrefix, or set all to true to delete all calls and \
                              subscriptions";
                return Err(Box::new(Problem::new(Code::ConfirmationRequired, detail).field("all")));
            }
            (Some(_), _) => {
                let detail = "urlPrefix must not be empty, and cannot be combined with all";
                return Err(Box::new(Problem::new(Code::InvalidField, detail).field("urlPrefix")));
            }
        };
        let of =
            CallbacksOf { tenant: Some(tenant.clone()), url_prefix: Some(prefix.into()), ..CallbacksOf::default() };
        let (calls, _) = self.change_all(of, CallbackOp::Remove, is_dry_run).await?;

        let question = queries::subscriptions(Some(tenant.clone()));
        let (_, all) = self.shards.read(HOME, question, Freshness::Linearizable).await?;
        let found: Vec<_> = all.iter().filter(|one| one.url.starts_with(prefix)).collect();
        for part in found.chunks(CHANGES_PER_ENTRY).filter(|_| !is_dry_run) {
            let mut removals = MultiSubmit::default();
            for subscription in part {
                removals.push(HOME, &operations::subscription(SubscriptionOp::Remove { tenant, id: subscription.id }));
            }
            // A rejection means that the subscription has ended meanwhile.
            removals.submit(&self.shards).await?.items.into_iter().try_for_each(|item| item.map(drop))?;
        }
        Ok(WebhooksPurged { calls, subscriptions: found.len() as u64, dry_run: is_dry_run })
    }
}
