//! The web UI's HTTP listener, with a connection limit and timeouts for slow clients.

use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::access_control::WebUi;
use super::{ClientAddress, router};
use crate::transport::connection_slots::{ANONYMOUS_LIFETIME, ConnectionSlots, Slot};
use crate::transport::plain_http::MAX_BUFFER_LEN;

/// Maximum number of connections. Each browser keeps one for the event stream, and briefly opens up to five more.
const MAX_CONNECTIONS: usize = 256;
/// Timeout for the TLS handshake, and for the headers of each request.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay before retrying `accept` after an error such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Notified by a request with a session, which lifts its connection's deadline.
#[derive(Clone, Debug, Default)]
pub(super) struct Authenticated(pub(super) Arc<Notify>);

/// Serves the web UI until the agent stops. Uses plain HTTP if there is no certificate.
pub(crate) async fn serve(listener: TcpListener, ui: WebUi) {
    let certificate = ui.sessions.as_ref().and_then(|sessions| sessions.shown.clone());
    let router = router(ui.clone());
    let mut slots = ConnectionSlots::new(MAX_CONNECTIONS);
    let mut connection_tasks = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            Some(_) = connection_tasks.join_next() => continue,
            () = ui.shutdown.cancelled() => break,
        };
        let Ok((connection, from)) = accepted else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        // Drop the connection if the limit is reached.
        let Some(slot) = slots.acquire(from.ip()) else { continue };
        let authenticated = Authenticated::default();
        let router = router
            .clone()
            .layer(Extension(ClientAddress(from.ip().to_canonical())))
            .layer(Extension(authenticated.clone()));
        let (certificate, stopping) =
            (certificate.clone(), Box::pin(ui.shutdown.clone().cancelled_owned()));
        let serving = async move {
            match certificate {
                Some(certificate) => {
                    let acceptor = TlsAcceptor::from(certificate.config());
                    // A browser that does not trust the certificate disconnects here.
                    if let Ok(Ok(tls_stream)) =
                        timeout(CLIENT_TIMEOUT, acceptor.accept(connection)).await
                    {
                        serve_http(tls_stream, router, stopping).await;
                    }
                }
                None => serve_http(connection, router, stopping).await,
            }
        };
        let limit = reach_limit(slot, authenticated, ui.requires_login, ANONYMOUS_LIFETIME);
        connection_tasks.spawn(async move {
            tokio::select! {
                () = serving => {}
                () = limit => {}
            }
        });
    }
    while connection_tasks.join_next().await.is_some() {}
}

/// Completes when a connection must be closed. Without logins, everybody is authenticated, but still counts.
async fn reach_limit(
    slot: Slot,
    authenticated: Authenticated,
    requires_login: bool,
    lifetime: Duration,
) {
    let is_authenticated = tokio::select! {
        () = slot.revoked() => false,
        result = timeout(lifetime, authenticated.0.notified()) => result.is_ok(),
    };
    if is_authenticated && requires_login {
        drop(slot);
        std::future::pending::<()>().await;
    } else if is_authenticated {
        slot.revoked().await;
    }
}

/// Serves one connection until the client closes it or the agent stops.
async fn serve_http<S>(connection: S, router: Router, stopping: impl Future<Output = ()>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = TowerToHyperService::new(router);
    let mut serving = std::pin::pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .max_buf_size(MAX_BUFFER_LEN.into())
            .header_read_timeout(CLIENT_TIMEOUT)
            .serve_connection(TokioIo::new(connection), service)
    );
    let outcome = tokio::select! {
        outcome = serving.as_mut() => outcome,
        () = stopping => {
            serving.as_mut().graceful_shutdown();
            serving.await
        }
    };
    if let Err(error) = outcome {
        tracing::debug!(%error, "a web UI connection failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::ip;
    use crate::transport::plain_http::tests::status_for_long_headers;

    #[tokio::test]
    async fn only_a_connection_without_a_session_has_a_deadline() {
        let is_closed = async |lifetime: Duration, has_session: bool| {
            let mut slots = ConnectionSlots::new(1);
            let authenticated = Authenticated::default();
            if has_session {
                authenticated.0.notify_one();
            }
            let limit = reach_limit(slots.acquire(ip(1)).unwrap(), authenticated, true, lifetime);
            timeout(Duration::from_millis(50), limit).await.is_ok()
        };
        assert!(!is_closed(ANONYMOUS_LIFETIME, false).await);
        assert!(is_closed(Duration::ZERO, false).await);
        assert!(!is_closed(Duration::ZERO, true).await);
    }

    #[tokio::test]
    async fn page_request_is_refused_when_its_headers_reach_64_kib() {
        for (end, status) in [("\r\n\r\n", "404"), ("xxxx", "431")] {
            let (client, server) = tokio::io::duplex(1 << 20);
            tokio::spawn(serve_http(server, Router::new(), std::future::pending()));
            assert_eq!(status_for_long_headers(client, end).await, status);
        }
    }
}
