//! The number and the names of the nodes.

/// Number of nodes.
pub const NODES: usize = 3;

/// Node names. Connections are attributed by name, so no name may occur in other data that nodes exchange.
pub(crate) const NAMES: [&str; NODES] = ["node-one", "node-two", "node-three"];
