//! Uses the features of a cluster through all its nodes, and checks their effects. The upgrade does so
//! between their events.

pub(crate) mod batches;
pub(crate) mod client;
pub(crate) mod tasks;

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use serde_json::Value;

use crate::features::client::Retrying;

/// Clients at three different nodes, and a name that no other use of a feature has.
pub(crate) struct Clients {
    pub(crate) producer: Retrying,
    pub(crate) worker: Retrying,
    pub(crate) reader: Retrying,
    pub(crate) name: String,
}

impl Clients {
    /// Returns the clients whose producer uses the node `first`. Each stays with its node, so that a node which refuses
    /// a feature is noticed.
    pub(crate) fn new(servers: &[SocketAddr], first: usize, name: String) -> Clients {
        let at = |further: usize| Retrying(vec![servers[(first + further) % servers.len()]]);
        Clients { producer: at(0), worker: at(1), reader: at(2), name }
    }
}

/// Checks a part of a response. `pointer` is a JSON pointer.
pub(crate) fn expect(found: &Value, pointer: &str, expected: &Value) -> Result<()> {
    ensure!(found.pointer(pointer) == Some(expected), "expected {expected} at {pointer} of {found}");
    Ok(())
}
