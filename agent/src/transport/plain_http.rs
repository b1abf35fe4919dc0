//! Serves HTTP to callers without credentials, with bounded memory and a deadline.

use std::pin::pin;

use axum::Router;
use futures_util::StreamExt as _;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::connection_slots::{ANONYMOUS_LIFETIME, ConnectionSlots};
use super::incoming_connections::connections;

const MAX_CONNECTIONS: usize = 64;
/// The most that is buffered of a request, in bytes. Its headers must fit.
pub(crate) const MAX_BUFFER_LEN: u16 = u16::MAX;

/// Serves until the future is dropped, which closes all connections.
pub(crate) async fn serve(listener: TcpListener, router: Router) {
    let mut slots = ConnectionSlots::new(MAX_CONNECTIONS);
    let mut tasks = JoinSet::new();
    let mut incoming = pin!(connections(listener));
    while let Some(Ok(connection)) = incoming.next().await {
        while tasks.try_join_next().is_some() {}
        let slot = connection.peer_addr().ok().and_then(|from| slots.acquire(from.ip()));
        let Some(slot) = slot else { continue };
        let serving = serve_connection(connection, router.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = serving => {}
                () = slot.expired() => {}
            }
        });
    }
}

async fn serve_connection(connection: TcpStream, router: Router) {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().max_buf_size(MAX_BUFFER_LEN.into());
    builder
        .http2()
        .max_concurrent_streams(1)
        .initial_connection_window_size(u32::from(MAX_BUFFER_LEN));
    let service = TowerToHyperService::new(router);
    let mut serving = pin!(builder.serve_connection(TokioIo::new(connection), service));
    // Close between two requests, so that the deadline interrupts no scrape.
    if timeout(ANONYMOUS_LIFETIME / 2, serving.as_mut()).await.is_err() {
        serving.as_mut().graceful_shutdown();
        drop(serving.await);
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn excess_connection_is_closed_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Router::new()));
        let mut slow = Vec::new();
        for _ in 0..64 {
            let mut connection = TcpStream::connect(address).await.unwrap();
            connection.write_all(b"GET / HTTP/1.1\r\n").await.unwrap();
            slow.push(connection);
        }
        let mut excess = TcpStream::connect(address).await.unwrap();
        assert!(timeout(ANONYMOUS_LIFETIME / 4, excess.read_u8()).await.unwrap().is_err());
        slow[63].write_all(b"\r\n").await.unwrap();
        assert_eq!(slow[63].read_u8().await.unwrap(), b'H');
    }

    /// Sends 65,531 bytes of headers and then `end`, and returns the status code of the response.
    pub(crate) async fn status_for_long_headers(
        mut connection: impl AsyncRead + AsyncWrite + Unpin,
        end: &str,
    ) -> String {
        let start = "GET / HTTP/1.1\r\nlong: ";
        let request = format!("{start}{}{end}", "x".repeat(65_531 - start.len()));
        connection.write_all(request.as_bytes()).await.unwrap();
        let mut response = [0; 12];
        connection.read_exact(&mut response).await.unwrap();
        String::from_utf8_lossy(&response[9..]).into_owned()
    }

    #[tokio::test]
    async fn scrape_is_refused_when_its_headers_reach_64_kib() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Router::new()));
        for (end, status) in [("\r\n\r\n", "404"), ("xxxx", "431")] {
            let connection = TcpStream::connect(address).await.unwrap();
            assert_eq!(status_for_long_headers(connection, end).await, status);
        }
    }
}
