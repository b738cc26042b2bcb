//! Response bodies: complete ones, long ones that the server creates while it sends them, and streams in both
//! directions.

use std::any::Any;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes};
use hyper::body::{Frame, SizeHint};
use tokio::sync::mpsc::Receiver;

use crate::activity::Serving;

/// A response body.
pub enum Body {
    /// The complete body, sent as one frame.
    Whole(Option<Bytes>),
    /// A body that is sent in pieces.
    Pieces(Pieces),
    /// The replies to a request that is still being read. See [`Body::stream`].
    Stream(Stream),
}

/// Produces the frames of a stream.
pub trait Frames: Send + 'static {
    /// Returns the next frame, or `None` at the end. The connection calls this only while the client reads.
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Piece>>>;
}

/// A stream, with the request that it answers.
pub struct Stream {
    frames: Box<dyn Frames>,
    serving: Option<Serving>,
}

impl Stream {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Frame<Piece>>> {
        self.serving.iter().for_each(Serving::client_reads);
        let frame = self.frames.poll_frame(context);
        if let (Poll::Ready(Some(frame)), Some(serving)) = (&frame, &self.serving) {
            serving.responds(frame.data_ref().map_or(0, Piece::remaining));
            serving.awaits_client();
        }
        frame
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.serving.iter().for_each(Serving::client_reads);
    }
}

/// A long body. Its producer runs as fast as the client reads, and stops when the client disconnects.
pub struct Pieces {
    /// Number of bytes still to be sent, if known.
    pub left: Option<u64>,
    /// The pieces. An error closes the connection, so that the client notices the incomplete body.
    pub pieces: Receiver<std::io::Result<Bytes>>,
    /// A value that is dropped after the body has been sent.
    pub held: Option<Box<dyn Any + Send>>,
    /// Called when the connection takes the last of the `left` bytes. It is only dropped if the body ends earlier.
    pub on_complete: Option<Box<dyn FnOnce() + Send>>,
}

/// A part of a body on its way to the connection.
pub struct Piece {
    bytes: Bytes,
    /// Called with the number of written bytes if the connection ends before it has written all of them.
    on_unsent: Option<Box<dyn FnOnce(usize) + Send>>,
    written: usize,
}

impl Piece {
    /// A part whose sender must know if it is not written.
    pub fn watched(bytes: Bytes, on_unsent: impl FnOnce(usize) + Send + 'static) -> Piece {
        Piece { bytes, on_unsent: Some(Box::new(on_unsent)), written: 0 }
    }
}

impl From<Bytes> for Piece {
    fn from(bytes: Bytes) -> Piece {
        Piece { bytes, on_unsent: None, written: 0 }
    }
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.remaining()
    }

    fn chunk(&self) -> &[u8] {
        self.bytes.chunk()
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        self.written += count;
    }

    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        self.written += count;
        self.bytes.copy_to_bytes(count)
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        if let Some(on_unsent) = self.on_unsent.take()
            && self.bytes.has_remaining()
        {
            on_unsent(self.written);
        }
    }
}

impl Body {
    /// Returns a body that runs `frames`. The connection is closed if the client stops reading them.
    pub fn stream(frames: impl Frames) -> Body {
        Body::Stream(Stream { frames: Box::new(frames), serving: None })
    }

    /// Counts the request as being served until a long body has been sent. A complete body ends it at once.
    pub(crate) fn hold(&mut self, serving: Serving) {
        match self {
            Body::Whole(bytes) => serving.responds(bytes.as_ref().map_or(0, Bytes::len)),
            Body::Pieces(pieces) => pieces.held = Some(Box::new(serving)),
            Body::Stream(stream) => stream.serving = Some(serving),
        }
    }
}

impl std::fmt::Debug for Pieces {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} bytes in pieces", self.left)
    }
}

impl hyper::body::Body for Body {
    type Data = Piece;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, std::io::Error>>> {
        match &mut *self {
            Body::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes.into())))),
            Body::Pieces(body) => body.pieces.poll_recv(context).map(|piece| {
                let piece = piece?;
                if let (Ok(bytes), Some(left)) = (&piece, &mut body.left) {
                    *left = left.saturating_sub(bytes.len() as u64);
                    body.on_complete.take_if(|_| *left == 0).into_iter().for_each(|on_complete| on_complete());
                }
                Some(piece.map(|bytes| Frame::data(bytes.into())))
            }),
            Body::Stream(stream) => stream.poll_frame(context).map(|frame| frame.map(Ok)),
        }
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64),
            Body::Pieces(Pieces { left: Some(left), .. }) => SizeHint::with_exact(*left),
            Body::Pieces(_) | Body::Stream(_) => SizeHint::default(),
        }
    }
}
