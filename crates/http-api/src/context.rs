//! What a route passes to its handler.

use std::sync::Arc;

use cluster::LaneId;
use service::Service;
use service::shards::Shards;

use crate::redirect::Redirects;
use crate::state::HttpState;

/// The services and the state of one thread. A route takes from it the parts that its handler needs.
pub(crate) struct Context {
    pub(crate) service: Service,
    pub(crate) shards: Shards,
    pub(crate) redirects: Redirects,
    pub(crate) state: Arc<HttpState>,
}

impl Context {
    /// Returns the context of a thread that receives its replies on `lane`.
    pub(crate) fn new(state: Arc<HttpState>, lane: LaneId) -> Context {
        let shards = state.shared.shards.on_lane(lane);
        Context {
            service: Service::new(&state.shared, &shards),
            redirects: Redirects::new(shards.node().clone(), state.settings.follower_redirects),
            shards,
            state,
        }
    }
}
