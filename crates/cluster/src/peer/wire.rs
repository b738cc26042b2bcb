//! The format of the frames between two nodes, each with its length and checksum.
//!
//! ```text
//! frame    length of kind and body (4), CRC-32C of them (4), kind (1), body
//! hello    magic "codeqpeer" (9), protocol (2), nonce (16), incarnation of the receiver or 0 (8), then the greeting
//! proof    HMAC-SHA-256 (32)
//! refused  code and text
//! messages a reading of the hybrid logical clock (8), then each Raft message: its group (2) and its bytes
//! forward  for each request its number, its group (2), how long it may wait in ms (0: not at all),
//!          number and bytes of its operations
//! forget   number of a request
//! answer   for each request its number, then 0, position and outcomes, or 1 and the reason
//! chunk    a piece of a snapshot, see `Chunk`
//! received how much of a snapshot has arrived
//! ping     a number that the pong returns
//! ask      a request for admission to the cluster, see `admission::AdmissionRequest`
//! admitted id and incarnation of the cluster
//! report   the sender's health, see `Report`
//! request  any other request, see `requests`
//! response the answer to a request
//! recall   the sender's cluster has a member with the receiver's name, see `replica::recall`
//! ```
//!
//! All numbers are little-endian or varints. An invalid frame closes the connection; the node keeps running.
//!
//! Every supported version reads all these frames, requests and actions. Send a new one only to a member whose
//! `Link::version` reads it.

use std::io::{Error, ErrorKind};

use base::checksum::crc32c;
use base::codec::{Malformed, Reader, Write};
use base::limits::FRAME_BYTES_MAX;
use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt};

use replica::forming::Greeting;

/// Version of this protocol. Nodes with different versions refuse each other, so a change ends rolling upgrades.
pub(crate) const PROTOCOL: u16 = 5;

const MAGIC: &[u8; 9] = b"codeqpeer";
const FRAME_HEADER: usize = 8;

/// The kind of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Hello = 1,
    Proof = 2,
    Refused = 3,
    Messages = 4,
    Forward = 5,
    Forget = 6,
    Answer = 7,
    Chunk = 8,
    Received = 9,
    Ping = 10,
    Pong = 11,
    Ask = 12,
    Admitted = 13,
    Report = 14,
    Request = 15,
    Response = 16,
    Recall = 17,
}

const KINDS: [Kind; 17] = [
    Kind::Hello,
    Kind::Proof,
    Kind::Refused,
    Kind::Messages,
    Kind::Forward,
    Kind::Forget,
    Kind::Answer,
    Kind::Chunk,
    Kind::Received,
    Kind::Ping,
    Kind::Pong,
    Kind::Ask,
    Kind::Admitted,
    Kind::Report,
    Kind::Request,
    Kind::Response,
    Kind::Recall,
];

/// Encoded frames that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct Frames {
    bytes: Vec<u8>,
}

impl Frames {
    /// Adds a frame whose body `write` appends.
    pub(crate) fn put(&mut self, kind: Kind, write: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(&[0; FRAME_HEADER]);
        self.bytes.put_u8(kind as u8);
        write(&mut self.bytes);
        let length = self.bytes.len() - start - FRAME_HEADER;
        let checksum = crc32c(0, &self.bytes[start + FRAME_HEADER..]);
        self.bytes[start..start + 4].copy_from_slice(&(length as u32).to_le_bytes());
        self.bytes[start + 4..start + 8].copy_from_slice(&checksum.to_le_bytes());
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        // Releases the memory of an unusually large frame.
        self.bytes.shrink_to(BUFFER_KEPT_MAX);
    }
}

/// Free space in the buffer before each read.
const READ_BYTES: usize = 64 << 10;

/// A buffer that has grown beyond this size for a large frame is released afterwards.
const BUFFER_KEPT_MAX: usize = 1 << 20;

/// Reads frames from a connection.
pub(crate) struct FrameReader<R> {
    source: R,
    buffer: BytesMut,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(crate) fn new(source: R) -> FrameReader<R> {
        FrameReader { source, buffer: BytesMut::new() }
    }

    /// Returns the next frame: its kind and its body. Safe to cancel.
    ///
    /// # Errors
    /// The connection has ended, or the bytes are not a valid frame.
    pub(crate) async fn next(&mut self) -> std::io::Result<(Kind, Bytes)> {
        loop {
            if let Some(frame) = self.take().map_err(|_| bad_frame())? {
                return Ok(frame);
            }
            if self.buffer.is_empty() && self.buffer.capacity() > BUFFER_KEPT_MAX {
                self.buffer = BytesMut::new();
            }
            self.fill().await?;
        }
    }

    /// Whether the connection begins with a TLS record (an alert or a handshake) instead of a hello.
    ///
    /// # Errors
    /// The connection has ended.
    pub(crate) async fn speaks_tls(&mut self) -> std::io::Result<bool> {
        let wanted = FRAME_HEADER + 1 + MAGIC.len();
        loop {
            let is_record = |first: &[u8]| matches!(first, [0x15 | 0x16, 0x03, 0x00..=0x04, ..]);
            if self.buffer.len() >= 3 && !is_record(&self.buffer) {
                return Ok(false);
            }
            // The length of a hello may look like a TLS record.
            if self.buffer.len() >= wanted {
                return Ok(self.buffer[FRAME_HEADER + 1..wanted] != *MAGIC);
            }
            match self.fill().await {
                Err(end) if end.kind() == ErrorKind::UnexpectedEof && is_record(&self.buffer) => {
                    return Ok(true);
                }
                filled => filled?,
            }
        }
    }

    async fn fill(&mut self) -> std::io::Result<()> {
        self.buffer.reserve(READ_BYTES);
        // A process that was killed sends no close message, with or without TLS.
        let ended = || Error::new(ErrorKind::UnexpectedEof, "the other node closed the connection");
        match self.source.read_buf(&mut self.buffer).await {
            Ok(0) => Err(ended()),
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Err(ended()),
            Err(error) => Err(error),
            Ok(_) => Ok(()),
        }
    }

    /// Takes a frame that is complete in the buffer.
    pub(crate) fn take(&mut self) -> Result<Option<(Kind, Bytes)>, Malformed> {
        let Some(header) = self.buffer.first_chunk::<FRAME_HEADER>() else { return Ok(None) };
        let mut reader = Reader::new(header);
        let length = reader.u32()? as usize;
        let checksum = reader.u32()?;
        // Checked before the buffer grows for it.
        if length == 0 || length > FRAME_BYTES_MAX {
            return Err(Malformed);
        }
        if self.buffer.len() < FRAME_HEADER + length {
            return Ok(None);
        }
        let content = &self.buffer[FRAME_HEADER..FRAME_HEADER + length];
        if crc32c(0, content) != checksum {
            return Err(Malformed);
        }
        let kind = KINDS.into_iter().find(|kind| *kind as u8 == content[0]).ok_or(Malformed)?;
        // This copies the body: log entries refer to parts of it and would keep the whole buffer in memory.
        let body = Bytes::copy_from_slice(&content[1..]);
        self.buffer.advance(FRAME_HEADER + length);
        Ok(Some((kind, body)))
    }
}

fn bad_frame() -> std::io::Error {
    std::io::Error::new(
        std::io::ErrorKind::InvalidData,
        "received an invalid frame; nodes must connect to the peer port (cluster.raftAddr), not to the client port",
    )
}

/// The first frame of each side.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) protocol: u16,
    /// Random; part of the proof that the other node must compute.
    pub(crate) nonce: [u8; 16],
    /// The incarnation that the sender expects the receiver to have; 0: any.
    pub(crate) to: u64,
    pub(crate) greeting: Greeting,
}

impl Hello {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(MAGIC);
        bytes.put_u16(self.protocol);
        bytes.extend_from_slice(&self.nonce);
        bytes.put_u64(self.to);
        self.greeting.encode(bytes);
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Hello, Malformed> {
        let mut reader = Reader::new(bytes);
        if reader.array()? != *MAGIC {
            return Err(Malformed);
        }
        let protocol = reader.u16()?;
        let nonce = reader.array()?;
        let to = reader.u64()?;
        let greeting = Greeting::decode(&mut reader)?;
        // A later version may append fields.
        if protocol == PROTOCOL {
            reader.finish()?;
        }
        Ok(Hello { protocol, nonce, to, greeting })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(bytes: &[u8]) -> std::io::Result<Vec<(Kind, Bytes)>> {
        let mut reader = FrameReader::new(bytes);
        let mut frames = Vec::new();
        loop {
            match reader.next().await {
                Ok(frame) => frames.push(frame),
                Err(end) if end.kind() == ErrorKind::UnexpectedEof => return Ok(frames),
                Err(other) => return Err(other),
            }
        }
    }

    #[tokio::test]
    async fn frames_decode_and_damage_is_detected() {
        let mut frames = Frames::default();
        frames.put(Kind::Ping, |body| body.put_u64(7));
        frames.put(Kind::Messages, |_| {});
        frames.put(Kind::Chunk, |body| body.resize(body.len() + 100_000, 5));
        let found = read(frames.bytes()).await.expect("they are frames");
        let kinds: Vec<(Kind, usize)> = found.iter().map(|(kind, body)| (*kind, body.len())).collect();
        assert_eq!(kinds, [(Kind::Ping, 8), (Kind::Messages, 0), (Kind::Chunk, 100_000)]);
        for place in 4..30 {
            let mut bytes = frames.bytes().to_vec();
            bytes[place] ^= 1;
            let damaged = read(&bytes).await;
            assert!(damaged.is_err() || damaged.is_ok_and(|frames| frames.len() < 3), "a flip at {place}");
        }
    }

    #[tokio::test]
    async fn a_length_beyond_the_limit_is_refused_before_it_is_read() {
        let mut bytes = u32::MAX.to_le_bytes().to_vec();
        bytes.extend_from_slice(&[0; 100]);
        let refused = read(&bytes).await.expect_err("it is refused");
        assert_eq!(refused.kind(), std::io::ErrorKind::InvalidData);
    }
}
