//! The state that the services of all threads share.

use std::sync::Arc;

use config::settings::Settings;
use observe::charts::Charts;
use observe::feed::Feed;
use observe::live::Live;
use observe::workers::Workers;
use tokio::sync::Notify;

use crate::batch_queues::BatchQueues;
use crate::lifecycle::Lifecycle;
use crate::room::Rooms;
use crate::shards::Shards;
use crate::waiting::Waiting;
use crate::webhooks::Webhooks;

/// The state from which each service takes what it needs.
pub struct SharedState {
    /// The shards, without a lane.
    pub shards: Shards,
    /// The settings at the start.
    pub settings: Arc<Settings>,
    /// The current settings of webhooks, and the shards that record callbacks.
    pub webhooks: Arc<Webhooks>,
    /// The requests that wait on this node.
    pub waiting: Arc<Waiting>,
    /// The memory of requests in progress.
    pub rooms: Arc<Rooms>,
    /// The queues of the batches that workers have met.
    pub batch_queues: Arc<BatchQueues>,
    /// The workers that use this node.
    pub workers: Arc<Workers>,
    /// The rates of the queues.
    pub live: Arc<Live>,
    /// The activity of the last 30 days.
    pub charts: Arc<Charts>,
    /// Recent task events.
    pub feed: Arc<Feed>,
    /// Notified when an operation on many tasks starts.
    pub wake_bulk: Arc<Notify>,
    /// How far the server is on its way to a stop.
    pub lifecycle: Arc<Lifecycle>,
}
