//! Linearizable reads that can wait for a change, within the node's limits of waiting requests.

use std::sync::Arc;

use api::ApiResult;
use api::json::Seconds;
use base::{Millis, Position, ShardId};
use cluster::Freshness;
use config::settings::Limits;

use crate::caller::Caller;
use crate::checks::invalid_field;
use crate::queries::Question;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::waiting::{WaitTarget, Waiting};

const WAIT_MAX: Millis = Millis(60_000);

pub(crate) struct LongPolls {
    shards: Shards,
    waiting: Arc<Waiting>,
    limits: Limits,
}

impl LongPolls {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> LongPolls {
        LongPolls { shards: shards.clone(), waiting: shared.waiting.clone(), limits: shared.settings.limits }
    }

    /// Waits for up to `wait`, which is the field `waitSeconds`, and not beyond the end of the token.
    pub(crate) async fn read<T>(
        &self,
        caller: Caller<'_>,
        shard: ShardId,
        question: Question<T>,
        wait: Option<Seconds>,
    ) -> ApiResult<(Position, T)> {
        let wait = u64::try_from(wait.map_or(0, |wait| wait.0)).ok().filter(|ms| *ms <= WAIT_MAX.0);
        let wait = wait.ok_or_else(|| invalid_field("waitSeconds", "must be between 0 and 60"))?;
        let wait = caller.principal.time_left().map_or(wait, |left| wait.min(left.as_millis() as u64));
        let wait = (wait > 0).then_some(Millis(wait));
        let Limits { waiters_max, waiters_per_tenant_max, .. } = self.limits;
        let enter = |_| self.waiting.enter(caller.tenant(), WaitTarget::Change, waiters_max, waiters_per_tenant_max);
        let _waiter = wait.map(enter).transpose()?;
        self.shards.read_or_wait(shard, question, Freshness::Linearizable, wait).await
    }
}
