//! Admits scrapers that have a certificate but lack HTTP/2, within the limits of HTTP/2 callers.
//!
//! Connections that have not negotiated HTTP/2 get a server of their own. It must wait for the caller's first bytes to
//! find the protocol, whereas `lvsctl` relies on the main server to speak first. It closes an HTTP/1.1 connection after
//! 30 s without a complete request.

use std::convert::Infallible;
use std::io;
use std::task::{Context, Poll};

use futures_util::future::{self, Either, Ready};
use futures_util::{Stream, StreamExt as _};
use http::{Request, Response, StatusCode, Version};
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_rustls::server::TlsStream;
use tokio_stream::wrappers::ReceiverStream;
use tower::Service;

use crate::api::access::authorization::is_prometheus_endpoint;
use crate::api::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use crate::tls::credentials::ALPN;

/// Maximum size of a request's target and headers, in bytes. It is hyper's limit for HTTP/2.
const MAX_HEAD_LEN: usize = 16 << 10;
/// Maximum number of connections that wait for the server to take them.
const BACKLOG: usize = 256;

type Accepted = Result<TlsStream<TcpStream>, Infallible>;

/// Splits `incoming` into the connections that have negotiated HTTP/2 and the others. Polling the first stream feeds
/// the second.
pub(crate) fn split(
    incoming: impl Stream<Item = Accepted>,
) -> (impl Stream<Item = Accepted>, ReceiverStream<Accepted>) {
    let (sender, others) = mpsc::channel(BACKLOG);
    let divert = move |connection: TlsStream<TcpStream>| {
        let (socket, session) = connection.get_ref();
        if session.alpn_protocol() == Some(ALPN) {
            return Some(Ok(connection));
        }
        detect_dead_caller(socket).ok()?;
        drop(sender.try_send(Ok(connection)));
        None
    };
    let http2 = incoming.filter_map(move |Ok(connection)| future::ready(divert(connection)));
    (http2, ReceiverStream::new(others))
}

/// Makes TCP do what HTTP/2's pings do: end a connection whose caller is dead, or has stopped reading.
fn detect_dead_caller(socket: &TcpStream) -> io::Result<()> {
    let socket = SockRef::from(socket);
    let probes = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_TIMEOUT);
    socket.set_tcp_keepalive(&probes)?;
    socket.set_tcp_user_timeout(Some(KEEPALIVE_INTERVAL + KEEPALIVE_TIMEOUT))
}

/// Wraps a service, and refuses each HTTP/1 request that is not a scrape, or whose headers are too long.
#[derive(Clone, Debug)]
pub(crate) struct LimitHttp1<S>(pub(crate) S);

impl<S, B, R> Service<Request<B>> for LimitHttp1<S>
where
    S: Service<Request<B>, Response = Response<R>>,
    R: Default,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<R>, S::Error>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let Some(status) = refusal(&request) else { return Either::Left(self.0.call(request)) };
        let mut response = Response::default();
        *response.status_mut() = status;
        Either::Right(future::ok(response))
    }
}

fn refusal<B>(request: &Request<B>) -> Option<StatusCode> {
    if request.version() == Version::HTTP_2 {
        return None;
    }
    let target_len = request.uri().path_and_query().map_or(0, |it| it.as_str().len());
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    if target_len + headers.sum::<usize>() > MAX_HEAD_LEN {
        Some(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
    } else if is_prometheus_endpoint(request.uri().path()) {
        None
    } else {
        Some(StatusCode::HTTP_VERSION_NOT_SUPPORTED)
    }
}
