//! What a node without a cluster receives, and the channel to the task that handles it.

use std::time::Duration;

use parking_lot::Mutex;
use replica::forming::{Greeting, Proposal};
use tokio::sync::mpsc;

use crate::status::Cluster;

/// Interval between greetings while the node has no cluster.
pub(crate) const GREETING_INTERVAL: Duration = Duration::from_millis(100);

/// How a node joined its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Joined {
    /// It is a founder.
    Founded(Proposal),
    /// It was admitted.
    Admitted(Cluster),
}

/// A message for a node without a cluster.
pub(crate) enum Discovery {
    /// A greeting, and the address at which the other node answered if this node connected to it.
    Greeting(Box<Greeting>, Option<String>),
    /// Addresses given by an operator.
    Addresses(Vec<String>),
    /// The node at this address has refused a greeting, or this node has refused its answer.
    Refused { address: String, reason: String },
    /// It was admitted to a cluster.
    Admitted(Cluster),
}

/// The channel to the task that founds or joins a cluster; closed once the node belongs to one.
#[derive(Default)]
pub(crate) struct DiscoveryChannel(Mutex<Option<mpsc::UnboundedSender<Discovery>>>);

impl DiscoveryChannel {
    /// Passes a message to that task.
    ///
    /// # Errors
    /// This node belongs to a cluster already.
    pub(crate) fn send(&self, heard: Discovery) -> Result<(), mpsc::error::SendError<Discovery>> {
        match &*self.0.lock() {
            Some(sender) => sender.send(heard),
            None => Err(mpsc::error::SendError(heard)),
        }
    }

    pub(crate) fn begin(&self) -> mpsc::UnboundedReceiver<Discovery> {
        let (sender, received) = mpsc::unbounded_channel();
        *self.0.lock() = Some(sender);
        received
    }

    pub(crate) fn end(&self) {
        *self.0.lock() = None;
    }
}
