//! A connection that can be ended from outside the library that owns it.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::future::{BoxFuture, maybe_done};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// A connection that fails as soon as a future completes. HTTP/2 always has a read or a write pending.
pub(crate) struct Closable<T> {
    stream: T,
    closed: BoxFuture<'static, ()>,
    make_error: fn() -> io::Error,
}

impl<T> Closable<T> {
    pub(crate) fn new(
        stream: T,
        closed: impl Future<Output = ()> + Send + 'static,
        make_error: fn() -> io::Error,
    ) -> Self {
        Self { stream, closed: Box::pin(maybe_done(closed)), make_error }
    }

    fn error(&self) -> io::Error {
        (self.make_error)()
    }
}

impl<T: Connected> Connected for Closable<T> {
    type ConnectInfo = T::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Closable<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.closed.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(self.error())),
            Poll::Pending => Pin::new(&mut self.stream).poll_read(cx, buffer),
        }
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Closable<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.closed.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(self.error())),
            Poll::Pending => Pin::new(&mut self.stream).poll_write(cx, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.closed.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Err(self.error())),
            Poll::Pending => Pin::new(&mut self.stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
