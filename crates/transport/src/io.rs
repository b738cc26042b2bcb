//! A socket that records the activity of its connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::activity::{ConnectionState, Watched};

/// Head and body of a response up to this size are copied together, because the kernel sends one buffer faster than
/// two.
const JOINED_MAX: usize = 1 << 10;

/// The transport of a connection: a plain socket or a TLS stream.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for T {}

/// A transport that records its activity in `Watched`.
pub(crate) struct WatchedIo<T> {
    pub(crate) io: T,
    pub(crate) watched: Arc<Watched>,
    /// Whether bytes that arrive on an idle connection start the head of a request.
    pub(crate) bytes_begin_heads: bool,
}

impl<T: Socket> AsyncRead for WatchedIo<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.io).poll_read(context, buffer);
        self.watched.footprint.on_read(buffer.filled().len() - before);
        if self.bytes_begin_heads && read.is_ready() && self.watched.get().0 == ConnectionState::Idle {
            self.watched.set(ConnectionState::Head);
        }
        read
    }
}

impl<T> WatchedIo<T> {
    fn note(&self, written: Poll<std::io::Result<usize>>) -> Poll<std::io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.watched.footprint.on_written(bytes);
        }
        self.watched.on_write(written.is_ready());
        written
    }
}

impl<T: Socket> AsyncWrite for WatchedIo<T> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<std::io::Result<usize>> {
        let written = Pin::new(&mut self.io).poll_write(context, bytes);
        self.note(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[std::io::IoSlice<'_>],
    ) -> Poll<std::io::Result<usize>> {
        if let [head, body] = parts
            && head.len() + body.len() <= JOINED_MAX
        {
            return self.poll_write(context, &[&**head, &**body].concat());
        }
        let written = Pin::new(&mut self.io).poll_write_vectored(context, parts);
        self.note(written)
    }
}
