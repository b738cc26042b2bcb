//! Transfer of snapshots between nodes. A snapshot is a copy of a checkpoint. It is sent in pieces between other
//! frames, and a separate thread of the receiver assembles it. `replica::transfer` has the pieces and the receipts.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use base::machine::StateMachine;
use base::rows::Unreadable;
use base::{Index, ShardId, Term};
use replica::transfer::{self, Receipt, Received, SnapshotReceiver, SnapshotSender};
use replica::{Event, Message, NodeControl, Role};
use storage::StorageError;
use storage::checkpoint::Meta;
use storage::space::Space;
use tokio::time::timeout;

use crate::backup::test_load::test_load;
use crate::events::{Draft, Level};
use crate::peer::links::Link;
use crate::peer::snapshot_referral::refer_if_older;
use crate::peer::transfer::Piece;
use crate::state::State;

/// Bytes of a snapshot in one frame. Other frames wait while one is sent.
const CHUNK_BYTES: usize = 64 << 10;

/// Bytes that may be sent and not yet acknowledged.
const WINDOW_BYTES: u64 = 1 << 20;

/// Bytes per second of one snapshot. The limit leaves disk and network capacity for client requests.
const BYTES_PER_SECOND_MAX: f64 = (32 << 20) as f64;

/// Longest time without progress before a transfer is aborted.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the receiver may verify and install a snapshot before it answers the last piece: this time, and the size at
/// this rate. Another snapshot would take a slow member just as long, and a broken connection ends the wait at once.
const INSTALL_TIMEOUT: Duration = Duration::from_secs(120);
const INSTALL_BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// Pause after a failed transfer before the next one to the same member.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Time after which failed attempts without any progress release their copy.
const STALLED_AFTER: Duration = Duration::from_secs(15);

/// Pause after such attempts. Without a copy, the next checkpoint frees the old versions of rows.
const STALLED_RETRY_DELAY: Duration = Duration::from_secs(10);

// Sending.

/// Starts to send a shard's checkpoint to a member that needs entries from before the start of this node's log.
/// `first`: the first entry in this node's log.
pub(crate) fn begin<S: StateMachine>(state: &Arc<State<S>>, shard: ShardId, first: Index, message: Message) {
    let (Some(runtime), Some(link)) = (state.peers.runtime.get(), state.peers.links.get(message.to())) else {
        // Consensus sends the member nothing else until it receives the outcome.
        return state.inbox.control(Event::SnapshotSent { shard, to: message.to(), arrived: false });
    };
    // Consensus can ask again during a transfer, after an election or an acknowledgement that overtook the last
    // receipt. The outcome of that transfer answers both requests.
    if !link.transfers.is_running(shard) {
        runtime.spawn(send(state.clone(), link, shard, first, message));
    }
}

/// Sends a shard's checkpoint to a member and reports the outcome to consensus.
async fn send<S: StateMachine>(
    state: Arc<State<S>>,
    link: Arc<Link<S>>,
    shard: ShardId,
    first: Index,
    message: Message,
) {
    let to = (shard, link.id);
    let arrived = match try_send(&state, &link, shard, first, message).await {
        Ok(arrived) => arrived,
        Err(error) => {
            state.peers.outgoing_snapshots.release(to);
            let text = match error {
                // The alarm has the advice.
                StorageError::Damaged { file, .. } => format!("cannot create a snapshot: {file} is damaged"),
                error => format!("cannot create a snapshot: {error}"),
            };
            log_event(
                &state,
                shard,
                Draft::new(Level::Warn, "raft.snapshot.failed", text)
                    .with("peer", state.membership.name(link.id))
                    .repeats(format!("{} {shard}", link.id)),
            );
            false
        }
    };
    if arrived {
        state.peers.outgoing_snapshots.release(to);
    } else if state.peers.outgoing_snapshots.stalled_for(to) >= STALLED_AFTER {
        state.peers.outgoing_snapshots.release(to);
        tokio::time::sleep(STALLED_RETRY_DELAY).await;
    } else {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    state.inbox.control(Event::SnapshotSent { shard, to: link.id, arrived });
}

async fn try_send<S: StateMachine>(
    state: &Arc<State<S>>,
    link: &Link<S>,
    shard: ShardId,
    first: Index,
    message: Message,
) -> Result<bool, StorageError> {
    if refer_if_older(state, link, shard).await {
        return Ok(false);
    }
    let Some(mut receipts) = link.begin_transfer(shard) else { return Ok(false) };
    let to = (shard, link.id);
    let peer = state.membership.name(link.id);
    let text = format!("preparing a snapshot for {peer}; a large one takes minutes");
    let preparing = Draft::new(Level::Info, "raft.snapshot.preparing", text).with("peer", &*peer);
    log_event(state, shard, preparing.repeats(format!("{peer} {shard}")));
    let context = state.clone();
    let taken = tokio::task::spawn_blocking(move || {
        let snapshots = context.checkpoints.snapshots_of(shard);
        snapshots.map(|snapshots| {
            context
                .checkpoints
                .damage
                .unless_damaged(shard, || context.peers.outgoing_snapshots.get(to, first, &*snapshots))
        })
    });
    // A panic has been logged already. Without snapshots, the node has not opened its checkpoints yet.
    let Ok(Some(copy)) = taken.await else { return Ok(false) };
    let Ok(mut snapshot) = SnapshotSender::new(shard, copy?, message) else { return Ok(false) };
    let length = snapshot.snapshot().length;
    let Meta { index, term, .. } = snapshot.snapshot().meta.clone();
    let sending =
        Draft::new(Level::Info, "raft.snapshot.sending", format!("sending a snapshot at index {index} to {peer}"))
            .with("index", index.0)
            .with("snapshotTerm", term.0)
            .with("bytes", length)
            .with("peer", &*peer)
            .repeats(format!("{peer} {shard}"));
    log_event(state, shard, sending);
    let mut begun = (tokio::time::Instant::now(), 0);
    link.put_chunk(snapshot.first());
    loop {
        let to_install = INSTALL_TIMEOUT + Duration::from_secs(length / INSTALL_BYTES_PER_SECOND_MIN);
        let longest = if snapshot.sent() == length { to_install } else { PROGRESS_TIMEOUT };
        let Ok(Some(receipt)) = timeout(longest, receipts.recv()).await else { return Ok(false) };
        match snapshot.interpret(receipt) {
            Receipt::Arrived(count) => {
                if snapshot.on_arrived(count) {
                    begun = (tokio::time::Instant::now(), count);
                } else {
                    state.peers.outgoing_snapshots.on_progress(to);
                }
            }
            Receipt::Installed => return Ok(true),
            Receipt::Refused => return Ok(false),
        }
        loop {
            // After a broken connection, the next piece takes as long as all pieces before it.
            let read = tokio::task::spawn_blocking(move || (snapshot.next(CHUNK_BYTES, WINDOW_BYTES), snapshot));
            // A panic has been logged already.
            let Ok((piece, sender)) = read.await else { return Ok(false) };
            snapshot = sender;
            let Some(piece) = piece? else { break };
            link.put_chunk(piece);
            let due = Duration::from_secs_f64((snapshot.sent() - begun.1) as f64 / BYTES_PER_SECOND_MAX);
            tokio::time::sleep_until(begun.0 + due).await;
        }
    }
}

/// Reports an event of a group.
fn log_event<S: StateMachine>(state: &State<S>, shard: ShardId, draft: Draft) {
    let status = state.published.status.borrow().shards.iter().find(|status| status.shard == shard).copied();
    let part = status.map(|status| (status.consensus.term, status.consensus.role));
    let (term, role) = part.unwrap_or((Term(0), Role::Follower));
    state.events.emit(draft.of(shard, term, role));
}

// Receiving.

/// Starts the thread that assembles received snapshots. It ends when the sender is dropped.
pub(crate) fn start_receiver<S: StateMachine>(state: Arc<State<S>>) -> std::io::Result<Sender<Piece>> {
    let (sender, pieces) = std::sync::mpsc::channel();
    std::thread::Builder::new().name("codeq-snapshot".into()).spawn(move || receive(&state, &pieces))?;
    Ok(sender)
}

fn receive<S: StateMachine>(state: &State<S>, pieces: &Receiver<Piece>) {
    let mut arriving = SnapshotReceiver::default();
    while let Ok(Piece { body, answer }) = pieces.recv() {
        let Ok(piece) = transfer::Piece::decode(&body) else { continue };
        let shard = piece.shard;
        let receipt = match take_piece(state, &mut arriving, piece) {
            Ok(receipt) => receipt,
            Err(error) => {
                let text = format!("cannot use a received snapshot: {error}");
                log_event(
                    state,
                    shard,
                    Draft::new(Level::Warn, "raft.snapshot.failed", text).repeats(shard.to_string()),
                );
                Receipt::Refused
            }
        };
        // The connection may have ended; the sender then starts again.
        let _ = answer.send((shard, receipt));
    }
}

/// Whether the disk has space for `bytes` plus 1 % of its size for the log. An unknown size (`total` 0) counts as
/// enough.
fn fits(bytes: u64, Space { free, total }: Space) -> bool {
    total == 0 || free.saturating_sub(total / 100) >= bytes
}

fn take_piece<S: StateMachine>(
    state: &State<S>,
    arriving: &mut SnapshotReceiver,
    piece: transfer::Piece,
) -> Result<Receipt, StorageError> {
    let Some(snapshots) = state.checkpoints.snapshots_of(piece.shard) else { return Ok(Receipt::Refused) };
    let missing = arriving.missing(&piece);
    let space = *state.health.space.lock();
    let lacks_space = piece.offset == 0 && !fits(missing, space);
    *state.health.refused_snapshot.lock() = lacks_space.then_some(missing);
    if lacks_space {
        let what = format!("it needs {} MiB of disk space, but only {} MiB are free", missing >> 20, space.free >> 20);
        return Err(transfer::refused(&piece.snapshot.meta, what));
    }
    let founded = state.membership.cluster().map(|cluster| cluster.incarnation).unwrap_or_default();
    let mut arrived = match arriving.take(piece, &*snapshots, founded)? {
        Received::Part(count) => return Ok(Receipt::Arrived(count)),
        Received::All(arrived) => arrived,
    };
    let tried = test_load::<S>(arrived.info, &mut arrived.staged, &state.health.alarms);
    tried.map_err(|Unreadable(what)| transfer::refused(&arrived.meta, what))?;
    let (done, installed) = tokio::sync::oneshot::channel();
    // The connection may have ended.
    arrived.done = Box::new(|| {
        let _ = done.send(());
    });
    state.inbox.control(NodeControl::Arrived(arrived));
    // Installs one snapshot at a time, to limit the load on the disk. An error means that the snapshot was not needed
    // or that the node stops.
    let _ = installed.blocking_recv();
    Ok(Receipt::Installed)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a snapshot that would fill the disk is refused before its first byte. Storage in memory has no known size
    /// and accepts all.
    #[test]
    fn a_snapshot_that_would_fill_the_disk_is_refused() {
        assert_eq!([90, 91].map(|bytes| fits(bytes, Space { free: 100, total: 1_000 })), [true, false]);
        assert!(fits(91, Space::default()));
    }
}
