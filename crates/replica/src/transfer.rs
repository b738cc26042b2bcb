//! Transfers snapshots in pieces. The drivers of both nodes move the pieces and the receipts.
//!
//! ```text
//! piece     group (2), index, term, length (varints), SHA-256 (32), members, the message of consensus
//!           that hands the snapshot over, offset, bytes
//! receipt   group (2), then 0 and the number of bytes received, or 1: installed, or 2: refused
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::machine::{ShardInfo, StateMachine};
use base::rows::Unreadable;
use base::{Incarnation, Index, ShardId, Term};
use bytes::Bytes;
use consensus::{Message, SnapshotOf};
use storage::StorageError;
use storage::checkpoint::{Incoming, Meta, Outgoing, Snapshot, Snapshots, Staged};

use crate::members::Members;
use crate::runner::Arrived;

/// The receiver's answer to a piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receipt {
    /// The number of bytes received so far.
    Arrived(u64),
    /// The snapshot is installed, or the member does not need it.
    Installed,
    /// The snapshot cannot be used.
    Refused,
}

impl Receipt {
    /// Appends the encoded receipt for a snapshot of `shard`.
    pub fn encode(self, shard: ShardId, body: &mut Vec<u8>) {
        body.put_u16(shard.0);
        match self {
            Receipt::Arrived(count) => {
                body.put_u8(0);
                body.put_varint(count);
            }
            Receipt::Installed => body.put_u8(1),
            Receipt::Refused => body.put_u8(2),
        }
    }

    /// Decodes a receipt.
    ///
    /// # Errors
    /// The bytes are not a receipt.
    pub fn decode(body: &[u8]) -> Result<(ShardId, Receipt), Malformed> {
        let mut reader = Reader::new(body);
        let shard = ShardId(reader.u16()?);
        let receipt = match reader.u8()? {
            0 => Receipt::Arrived(reader.varint()?),
            1 => Receipt::Installed,
            2 => Receipt::Refused,
            _ => return Err(Malformed),
        };
        reader.finish()?;
        Ok((shard, receipt))
    }
}

/// A piece of a snapshot.
#[derive(Clone, Debug)]
pub struct Piece {
    /// The group.
    pub shard: ShardId,
    /// The whole snapshot.
    pub snapshot: Snapshot,
    /// The message of consensus that hands the snapshot over.
    pub message: Message,
    /// Where the bytes begin in the snapshot.
    pub offset: u64,
    /// The bytes.
    pub bytes: Bytes,
}

impl Piece {
    /// Decodes a piece.
    ///
    /// # Errors
    /// The bytes are not a piece.
    pub fn decode(body: &Bytes) -> Result<Piece, Malformed> {
        let mut reader = Reader::new(body);
        let shard = ShardId(reader.u16()?);
        let (index, term) = (Index(reader.varint()?), Term(reader.varint()?));
        let length = reader.varint()?;
        let sha256 = reader.array()?;
        let meta = Meta { index, term, configuration: reader.bytes()?.to_vec() };
        let message = Message::decode(&body.slice_ref(reader.bytes()?))?;
        let offset = reader.varint()?;
        let bytes = body.slice_ref(reader.bytes()?);
        reader.finish()?;
        Ok(Piece { shard, snapshot: Snapshot { meta, length, sha256 }, message, offset, bytes })
    }
}

/// A snapshot that this node sends.
pub struct SnapshotSender {
    shard: ShardId,
    copy: Arc<Outgoing>,
    message: Vec<u8>,
    sent: u64,
    received: Option<u64>,
}

impl SnapshotSender {
    /// Begins to send a copy of a shard's checkpoint, which `message` hands over.
    ///
    /// # Errors
    /// The members of the checkpoint cannot be decoded.
    pub fn new(shard: ShardId, copy: Arc<Outgoing>, message: Message) -> Result<SnapshotSender, Malformed> {
        let Meta { index, term, configuration } = &copy.snapshot().meta;
        let configuration = Members::decode(configuration)?.configuration;
        let mut bytes = Vec::new();
        message.with_snapshot(&SnapshotOf { index: *index, term: *term, configuration }).encode(&mut bytes);
        Ok(SnapshotSender { shard, copy, message: bytes, sent: 0, received: None })
    }

    /// Returns the snapshot.
    pub fn snapshot(&self) -> &Snapshot {
        self.copy.snapshot()
    }

    /// Returns the number of bytes that the receiver has or will get, because they were sent.
    pub fn sent(&self) -> u64 {
        self.sent
    }

    /// Returns [`Receipt::Refused`] if the receiver has dropped bytes that it had acknowledged, and otherwise the
    /// receipt itself. The receiver drops them when another node sends a snapshot, such as the previous leader. Only
    /// the present leader then tries again.
    pub fn interpret(&self, receipt: Receipt) -> Receipt {
        match receipt {
            Receipt::Arrived(count) if Some(count) < self.received => Receipt::Refused,
            receipt => receipt,
        }
    }

    /// Handles [`Receipt::Arrived`]. The first one may be for bytes of an earlier transfer. Returns whether it is the
    /// first one.
    pub fn on_arrived(&mut self, count: u64) -> bool {
        self.sent = self.sent.max(count);
        self.received.replace(count).is_none()
    }

    /// Encodes the first piece. It is empty, and its receipt says how many bytes the receiver has already.
    pub fn first(&self) -> Vec<u8> {
        self.encode(0, &[])
    }

    /// Encodes the next piece, of at most `length` bytes. Returns `None` while `window` bytes are not acknowledged, and
    /// at the end.
    ///
    /// # Errors
    /// The disk failed.
    pub fn next(&mut self, length: usize, window: u64) -> Result<Option<Vec<u8>>, StorageError> {
        let unacknowledged = self.sent - self.received.unwrap_or_default();
        if self.sent >= self.snapshot().length || unacknowledged >= window {
            return Ok(None);
        }
        let mut buffer = vec![0; length];
        let read = self.copy.read_at(self.sent, &mut buffer)?;
        let piece = self.encode(self.sent, &buffer[..read]);
        self.sent += read as u64;
        Ok(Some(piece))
    }

    fn encode(&self, offset: u64, bytes: &[u8]) -> Vec<u8> {
        let Snapshot { meta, length, sha256 } = self.snapshot();
        let mut body = Vec::with_capacity(bytes.len() + self.message.len() + meta.configuration.len() + 96);
        body.put_u16(self.shard.0);
        body.put_varint(meta.index.0);
        body.put_varint(meta.term.0);
        body.put_varint(*length);
        body.extend_from_slice(sha256);
        body.put_bytes(&meta.configuration);
        body.put_bytes(&self.message);
        body.put_varint(offset);
        body.put_bytes(bytes);
        body
    }
}

/// The snapshots that this node receives, by shard.
#[derive(Default)]
pub struct SnapshotReceiver(BTreeMap<ShardId, Incoming>);

/// The result of a received piece.
pub enum Received {
    /// The number of bytes received so far.
    Part(u64),
    /// The snapshot is complete and its rows are verified. The driver sets [`Arrived::done`].
    All(Box<Arrived>),
}

impl SnapshotReceiver {
    /// Returns the number of bytes that are missing before this piece.
    pub fn missing(&self, piece: &Piece) -> u64 {
        let earlier = self.0.get(&piece.shard).filter(|earlier| *earlier.snapshot() == piece.snapshot);
        piece.snapshot.length - earlier.map_or(0, Incoming::received)
    }

    /// Stores a piece. The last one completes the snapshot. `founded`: the incarnation with which the cluster was
    /// founded.
    ///
    /// # Errors
    /// The disk failed, or the snapshot is damaged.
    pub fn take(
        &mut self,
        piece: Piece,
        snapshots: &dyn Snapshots,
        founded: Incarnation,
    ) -> Result<Received, StorageError> {
        let Piece { shard, snapshot, message, offset, bytes } = piece;
        let mut incoming = snapshots.receive(&snapshot, self.0.remove(&shard))?;
        // An unexpected offset belongs to an earlier attempt, or another snapshot has interrupted this one.
        if offset == incoming.received() && !bytes.is_empty() {
            incoming.write(offset, &bytes)?;
        }
        let received = incoming.received();
        if received < snapshot.length {
            self.0.insert(shard, incoming);
            return Ok(Received::Part(received));
        }
        let staged = incoming.finish()?;
        let meta = snapshot.meta;
        let members = Members::decode(&staged.meta().configuration)
            .map_err(|_| refused(&meta, "its members cannot be decoded".into()))?;
        let info = ShardInfo { shard, incarnation: members.incarnation(founded) };
        Ok(Received::All(Box::new(Arrived { info, message, meta, staged, members, done: Box::new(|| ()) })))
    }
}

/// Loads the state of a snapshot.
///
/// # Errors
/// The state machine cannot read the rows.
pub fn load<S: StateMachine>(info: ShardInfo, staged: &mut Staged) -> Result<S, StorageError> {
    S::restore(info, staged).map_err(|Unreadable(what)| refused(staged.meta(), what))
}

/// Returns the error for a snapshot that cannot be used.
pub fn refused(snapshot: &Meta, what: String) -> StorageError {
    StorageError::BadSnapshot { index: snapshot.index, term: snapshot.term, what }
}
