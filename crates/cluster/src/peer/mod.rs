//! Connections to the other nodes: one thread with one runtime carries them all.
//!
//! Every node connects to every other node. On the connection that it made, a node sends Raft messages of all groups,
//! requests of clients for the leader, and pieces of snapshots; the other node sends only the answers. A node
//! reconnects after a broken connection and resolves the name again. Clients that wait for an answer on a broken
//! connection receive `Unavailable`, which says whether the outcome is unknown or nothing was sent.
//!
//! Raft heartbeats go first, snapshots last. A new address of a member replaces the recorded one after the member has
//! answered there ([`replica::whereabouts`]). If all members have moved, they find each other at the addresses in their
//! settings. When all connections of a leader have closed, an election begins at once.
//!
//! A member that is behind the leader's log receives an image of the checkpoint, which the leader computes as it sends
//! it. Both nodes verify every row. The receiver renames the file into place, and only then restarts its log after it.
//! A crash leaves the old or the new state, complete.
//!
//! Reading order:
//!
//! - The protocol: `wire` (the bytes), `stream` (the socket, plain or TLS), `handshake` and `version_check` (which
//!   nodes may connect).
//! - The queues: `links`, `outgoing`, `requests` and `answers`.
//! - The connections: `connection`, `dialling`, `serving`, `request_handler`, and `presence` (which members count).
//! - Snapshots: `snapshots`, `transfer` and `snapshot_referral`.

pub(crate) mod answers;
pub(crate) mod connection;
mod dialling;
pub(crate) mod handshake;
pub(crate) mod links;
mod outgoing;
mod presence;
pub(crate) mod request_handler;
pub(crate) mod requests;
mod serving;
mod snapshot_referral;
pub(crate) mod snapshots;
pub(crate) mod state;
pub(crate) mod stream;
pub(crate) mod transfer;
mod version_check;
pub(crate) mod wire;

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use base::machine::StateMachine;
use tokio::sync::watch;

use crate::peer::dialling::{dial_members, find_members};
use crate::peer::serving::{RequestHandler, accept};
use crate::peer::snapshots::start_receiver;
use crate::state::State;

/// The thread that carries the connections to other nodes.
pub(crate) struct PeerThread<S: StateMachine> {
    state: Arc<State<S>>,
    stop: watch::Sender<bool>,
    thread: std::thread::JoinHandle<()>,
}

impl<S: StateMachine> PeerThread<S> {
    /// Starts the thread. `answer` serves requests of other members; `watch` runs on the same thread.
    ///
    /// # Errors
    /// The operating system refuses a thread or a socket.
    pub(crate) fn start(
        state: &Arc<State<S>>,
        listener: TcpListener,
        answer: RequestHandler<S>,
        watch: impl Future<Output = ()> + Send + 'static,
    ) -> std::io::Result<PeerThread<S>> {
        listener.set_nonblocking(true)?;
        *state.peers.snapshot_pieces.lock() = Some(start_receiver(state.clone())?);
        let (stop, mut stopped) = watch::channel(false);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        state.peers.runtime.get_or_init(|| runtime.handle().clone());
        let context = state.clone();
        let run = move || {
            runtime.block_on(async move {
                let listener = tokio::net::TcpListener::from_std(listener).expect("it does not block");
                tokio::spawn(accept(context.clone(), listener, answer));
                tokio::spawn(dial_members(context.clone()));
                tokio::spawn(find_members(context));
                tokio::spawn(watch);
                // An error means that the node has been dropped.
                let _ = stopped.wait_for(|stop| *stop).await;
                // Lets the connections send what was queued just before the stop.
                tokio::time::sleep(Duration::from_millis(20)).await;
            });
        };
        let thread = std::thread::Builder::new().name("codeq-peers".into()).spawn(run)?;
        Ok(PeerThread { state: state.clone(), stop, thread })
    }

    /// Closes all connections.
    pub(crate) fn stop(self) {
        self.stop.send_replace(true);
        self.state.peers.snapshot_pieces.lock().take();
        // A panic has been logged where it happened.
        let _ = self.thread.join();
    }
}
