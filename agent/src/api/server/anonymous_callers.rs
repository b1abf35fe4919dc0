//! Limits for gRPC callers without a certificate, which can only enrol and renew. They get a server of their own,
//! because HTTP/2 buffers data before any request is authorized.

use std::convert::Infallible;
use std::io;

use futures_util::{Stream, StreamExt as _, future};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use crate::transport::closable::Closable;
use crate::transport::connection_slots::ConnectionSlots;

/// Maximum size of a request's message, and of its headers, in bytes. An enrolment takes less than 1 KiB.
pub(crate) const MAX_REQUEST_LEN: u16 = 16 << 10;
const MAX_CONNECTIONS: usize = 256;
/// The flow control window with which HTTP/2 starts.
const WINDOW_LEN: u32 = 65_535;

type Connection = TlsStream<TcpStream>;
type Accepted<T> = Result<T, Infallible>;

pub(crate) fn server_builder() -> Server {
    Server::builder()
        .max_concurrent_streams(1)
        .http2_max_header_list_size(u32::from(MAX_REQUEST_LEN))
        .initial_connection_window_size(WINDOW_LEN)
        .initial_stream_window_size(WINDOW_LEN)
}

/// Splits `incoming` into the connections with a certificate and those without. Polling the first stream feeds the
/// second.
pub(crate) fn split(
    incoming: impl Stream<Item = Accepted<Connection>>,
) -> (impl Stream<Item = Accepted<Connection>>, ReceiverStream<Accepted<Closable<Connection>>>) {
    let (sender, anonymous) = mpsc::channel(MAX_CONNECTIONS);
    let mut slots = ConnectionSlots::new(MAX_CONNECTIONS);
    let mut divert = move |connection: Connection| {
        let (socket, session) = connection.get_ref();
        if session.peer_certificates().is_some() {
            return Some(Ok(connection));
        }
        let slot = slots.acquire(socket.peer_addr().ok()?.ip())?;
        let limited = Closable::new(connection, slot.expired(), || io::ErrorKind::TimedOut.into());
        drop(sender.try_send(Ok(limited)));
        None
    };
    let certified = incoming.filter_map(move |Ok(connection)| future::ready(divert(connection)));
    (certified, ReceiverStream::new(anonymous))
}
