//! Finds the defaults of a request, also on a node whose files do not show from which release the data comes.
//!
//! The log decides that soon after all members have reported this version, which one that is down can delay for any
//! time.

use std::time::Duration;

use api::ApiResult;
use base::ShardId;
use cluster::Freshness;
use queue::version::{V0_5, V0_6};

use crate::defaults::Defaults;
use crate::queries;
use crate::shards::Shards;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Shards {
    /// Returns what requests mean without the fields whose defaults depend on the release.
    pub(crate) async fn defaults(&self) -> ApiResult<Defaults> {
        let choice = self.defaults_choice();
        while choice.is_in_doubt() {
            if self.node().older(V0_6).is_some() {
                return Ok(Defaults::of_release(self.node().older(V0_5).is_some()));
            }
            let (_, usage) = self.read(ShardId(0), queries::usage(), Freshness::Linearizable).await?;
            if !usage.has_old_rules {
                choice.set_origin(usage.is_from_0_4, true);
                return Ok(Defaults::of_release(usage.is_from_0_4));
            }
            choice.on_undecided();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(choice.get())
    }
}
