//! Delays reading until the request is written. Status scripts behind inetd respond early, which hyper treats as a
//! protocol error.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection whose reads wait for the first write, so that an early response is read only after the request.
pub(super) struct RequestFirst<C> {
    connection: C,
    has_written: bool,
    read_waker: Option<Waker>,
}

impl<C> RequestFirst<C> {
    pub(super) const fn new(connection: C) -> Self {
        Self { connection, has_written: false, read_waker: None }
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for RequestFirst<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_written {
            self.read_waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Pin::new(&mut self.connection).poll_read(context, buffer)
    }
}

/// Ignores write errors, because the server may have responded and closed already. The response can still be read. If
/// there is none, the read fails.
impl<C: AsyncWrite + Unpin> AsyncWrite for RequestFirst<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.connection).poll_write(context, bytes));
        self.has_written = true;
        if let Some(reader) = self.read_waker.take() {
            reader.wake();
        }
        Poll::Ready(Ok(written.unwrap_or(bytes.len())))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(context).map(|_| Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(context)
    }
}
