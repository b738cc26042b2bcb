//! The state of the network between two nodes. `network` sends packets over it.

/// The link from one node to another.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Link {
    /// Whether the first node has a connection to the second one.
    pub up: bool,
    /// Counts connections.
    pub epoch: u32,
    /// When the last packet arrives.
    pub last: u64,
    /// Netsplits last until then.
    pub blocked_until: u64,
    /// A firewall refuses new connections until then.
    pub refused_until: u64,
}

/// A connection that the node `from` has made to the node `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Connection {
    pub from: usize,
    pub to: usize,
    pub epoch: u32,
}
