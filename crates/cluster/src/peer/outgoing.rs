//! The outgoing side of a connection: the queued frames and the socket that they are written to.
//!
//! Both the loop and the connection's task write to the socket. If the loop woke the task for every write, each
//! direction of each round of consensus would wait for that. The task writes what the socket does not take at once.

use std::io::ErrorKind;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use base::ShardId;
use base::codec::Write;
use replica::{Message, Operations};
use tokio::io::AsyncWrite;

use crate::peer::requests::Request;
use crate::peer::stream::Sink;
use crate::peer::wire::{Frames, Kind};

/// Raft messages that may wait for one member, in bytes; more are dropped, and Raft sends them again.
const MESSAGES_BYTES_MAX: usize = 64 << 20;

/// Raft messages in one frame, in bytes.
const MESSAGES_BYTES: usize = 1 << 20;

/// The queue of frames to one member.
#[derive(Default)]
pub(crate) struct Outbox {
    /// A ping to send: its time in microseconds.
    pub(crate) ping: Option<u64>,
    /// A reading of the hybrid logical clock, not earlier than the cause of the messages.
    pub(crate) hlc: u64,
    /// Messages that a leader needs to stay the leader; sent before the others.
    urgent: Vec<(ShardId, Message)>,
    messages: Vec<(ShardId, Message)>,
    messages_bytes: usize,
    /// Forwarded requests: number, shard, longest wait for a task in milliseconds, operations.
    pub(crate) forwards: Vec<(u64, ShardId, u64, Operations)>,
    pub(crate) forgets: Vec<u64>,
    /// This node's health report; a later one replaces it.
    pub(crate) report: Option<Vec<u8>>,
    pub(crate) requests: Vec<Request>,
    /// Pieces of snapshots, sent after everything else.
    pub(crate) chunks: Vec<Vec<u8>>,
}

impl Outbox {
    /// Queues a message. Returns false if the queue is full and the message was dropped.
    pub(crate) fn put(&mut self, shard: ShardId, message: Message) -> bool {
        if message.is_urgent() {
            self.urgent.push((shard, message));
        } else if self.messages_bytes < MESSAGES_BYTES_MAX {
            self.messages_bytes += message.size();
            self.messages.push((shard, message));
        } else {
            return false;
        }
        true
    }

    /// Takes everything except the ordinary messages beyond the first [`MESSAGES_BYTES`]. Queued messages share their
    /// entries with the log, while frames are copies, and heartbeats wait behind them.
    pub(crate) fn take(&mut self) -> Outbox {
        let mut taken = std::mem::take(self);
        let mut bytes = 0;
        let fills = |(_, message): &(ShardId, Message)| {
            bytes += message.size();
            bytes >= MESSAGES_BYTES
        };
        if let Some(last) = taken.messages.iter().position(fills) {
            self.messages = taken.messages.split_off(last + 1);
            self.messages_bytes = taken.messages_bytes - bytes;
            self.hlc = taken.hlc;
        }
        taken
    }

    fn write(self, frames: &mut Frames) {
        if let Some(asked) = self.ping {
            frames.put(Kind::Ping, |body| body.put_u64(asked));
        }
        for messages in [self.urgent, self.messages] {
            let mut messages = messages.into_iter().peekable();
            while messages.peek().is_some() {
                frames.put(Kind::Messages, |body| {
                    body.put_u64(self.hlc);
                    let start = body.len();
                    while let Some((shard, message)) = messages.peek() {
                        if body.len() > start && body.len() - start + message.size() > MESSAGES_BYTES {
                            break;
                        }
                        body.put_u16(shard.0);
                        let mut bytes = Vec::with_capacity(message.size());
                        message.encode(&mut bytes);
                        body.put_bytes(&bytes);
                        messages.next();
                    }
                });
            }
        }
        if !self.forwards.is_empty() {
            frames.put(Kind::Forward, |body| {
                for (request, shard, wait, operations) in &self.forwards {
                    body.put_varint(*request);
                    body.put_u16(shard.0);
                    body.put_varint(*wait);
                    operations.encode(body);
                }
            });
        }
        if let Some(report) = &self.report {
            frames.put(Kind::Report, |body| body.extend_from_slice(report));
        }
        for request in &self.requests {
            frames.put(Kind::Request, |body| request.encode(body));
        }
        for chunk in self.chunks {
            frames.put(Kind::Chunk, |body| body.extend_from_slice(&chunk));
        }
        for request in self.forgets {
            frames.put(Kind::Forget, |body| body.put_varint(request));
        }
    }
}

/// The socket and the bytes that it has not taken yet.
pub(crate) struct SocketWriter {
    socket: Sink,
    frames: Frames,
    written: usize,
}

impl SocketWriter {
    pub(crate) fn new(socket: Sink) -> SocketWriter {
        SocketWriter { socket, frames: Frames::default(), written: 0 }
    }

    /// Writes the rest of the last frames, then what `next` returns, until it returns nothing. Pending: the socket is
    /// full, and wakes the last caller when it takes more.
    ///
    /// # Errors
    /// The connection has ended.
    pub(crate) fn poll_flush(
        &mut self,
        context: &mut Context<'_>,
        mut next: impl FnMut() -> Outbox,
    ) -> Poll<std::io::Result<()>> {
        loop {
            while self.written < self.frames.bytes().len() {
                let rest = &self.frames.bytes()[self.written..];
                match ready!(Pin::new(&mut self.socket).poll_write(context, rest))? {
                    0 => return Poll::Ready(Err(ErrorKind::WriteZero.into())),
                    written => self.written += written,
                }
            }
            ready!(Pin::new(&mut self.socket).poll_flush(context))?;
            self.frames.clear();
            self.written = 0;
            next().write(&mut self.frames);
            if self.frames.is_empty() {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const APPEND: u8 = 1;
    const HEARTBEAT: u8 = 7;

    /// Returns a message with one entry of this size. All other fields are zero.
    fn message(kind: u8, size: usize) -> Message {
        let mut bytes = [&[kind][..], &[0; 12], &[1, 0, 0]].concat();
        bytes.put_bytes(&vec![0; size]);
        Message::decode(&bytes.into()).unwrap()
    }

    /// Goal: what a returning member lacks is copied in small parts and in order, and a heartbeat passes the rest.
    #[test]
    fn a_long_queue_is_taken_in_parts() {
        let mut outbox = Outbox { hlc: 7, ..Outbox::default() };
        assert!((0..5).all(|shard| outbox.put(ShardId(shard), message(APPEND, MESSAGES_BYTES / 2))));
        for expected in [&[0, 1][..], &[2, 3], &[4]] {
            assert!(outbox.put(ShardId(0), message(HEARTBEAT, 1)));
            let taken = outbox.take();
            assert_eq!(Vec::from_iter(taken.messages.iter().map(|(shard, _)| shard.0)), expected);
            assert_eq!((taken.urgent.len(), taken.hlc), (1, 7));
            assert_eq!(outbox.messages_bytes, outbox.messages.iter().map(|(_, message)| message.size()).sum::<usize>());
        }
    }
}
