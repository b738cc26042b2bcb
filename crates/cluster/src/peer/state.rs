//! The links of a node, and what its connections share.

use std::sync::{Arc, OnceLock};

use base::Millis;
use base::machine::StateMachine;
use parking_lot::Mutex;

use crate::config::{NodeConfig, PeerConfig};
use crate::peer::handshake::Secrets;
use crate::peer::links::Links;
use crate::peer::transfer::{Piece, SnapshotCopies};

pub(crate) struct PeerState<S: StateMachine> {
    pub(crate) config: PeerConfig,
    pub(super) secrets: Secrets,
    pub(crate) links: Links<S>,
    /// A member that has been silent for longer counts as down.
    pub(crate) contact_max: Millis,
    /// Copies of checkpoints that are being sent to other members.
    pub(crate) outgoing_snapshots: SnapshotCopies,
    /// Receives the pieces of snapshots.
    pub(super) snapshot_pieces: Mutex<Option<std::sync::mpsc::Sender<Piece>>>,
    /// The runtime of the thread that carries the connections.
    pub(crate) runtime: OnceLock<tokio::runtime::Handle>,
}

impl<S: StateMachine> PeerState<S> {
    pub(crate) fn new(config: &NodeConfig, accepted_secret: Option<Arc<[u8]>>) -> PeerState<S> {
        let secret = config.peers.as_ref().and_then(|peers| peers.secret.clone());
        PeerState {
            config: config.peers.clone().unwrap_or_else(PeerConfig::alone),
            secrets: Secrets { own: secret, accepted: accepted_secret },
            links: Links::default(),
            contact_max: Millis(config.election_timeout.0 * 2),
            outgoing_snapshots: SnapshotCopies::default(),
            snapshot_pieces: Mutex::default(),
            runtime: OnceLock::new(),
        }
    }

    /// Whether another member can be reached.
    pub(crate) fn is_up(&self) -> impl Fn(u64) -> bool {
        move |id: u64| self.links.get(id).is_some_and(|link| link.is_up())
    }
}
