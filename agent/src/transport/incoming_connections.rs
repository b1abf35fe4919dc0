//! Connections that others make to this agent.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, future, stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::dial::HANDSHAKE_TIMEOUT;
use crate::tls::credentials::Credentials;

/// TLS handshakes at once; further connections wait for their turn.
const HANDSHAKES: usize = 256;
/// A machine without a free descriptor is asked again after this.
const PAUSE: Duration = Duration::from_millis(100);

/// Every connection to that port. What goes wrong with one, or because this machine has no descriptor left, does not end the stream.
pub fn connections(listener: TcpListener) -> impl Stream<Item = Result<TcpStream, Infallible>> {
    stream::unfold((listener, false), |(listener, mut short)| async move {
        loop {
            match listener.accept().await {
                Ok((connection, _)) => {
                    // It fails if the other end is gone already, which whoever reads will notice.
                    let _slower = connection.set_nodelay(true);
                    return Some((Ok(connection), (listener, false)));
                }
                Err(error) if is_of_one(&error) => {}
                Err(error) => {
                    if !short {
                        tracing::error!(%error, "cannot accept new connections; retrying");
                        short = true;
                    }
                    sleep(PAUSE).await;
                }
            }
        }
    })
}

/// Connections of those who show a certificate of the fleet's authority, and of those who show none if the fleet makes its own.
pub fn certified(
    listener: TcpListener,
    credentials: Credentials,
) -> impl Stream<Item = Result<TlsStream<TcpStream>, Infallible>> {
    connections(listener)
        .map(move |Ok(connection)| tokio::spawn(handshake(credentials.clone(), connection)))
        .buffer_unordered(HANDSHAKES)
        .filter_map(|shaken| future::ready(shaken.ok().flatten().map(Ok)))
}

async fn handshake(
    credentials: Credentials,
    connection: TcpStream,
) -> Option<TlsStream<TcpStream>> {
    let from = connection.peer_addr().ok();
    let accepted = TlsAcceptor::from(credentials.server()).accept(connection);
    match timeout(HANDSHAKE_TIMEOUT, accepted).await {
        Ok(Ok(connection)) => Some(connection),
        Ok(Err(error)) => {
            refused(from, &error);
            None
        }
        Err(_) => {
            tracing::debug!(?from, "a TLS handshake timed out");
            None
        }
    }
}

/// Says why somebody with a certificate was refused. Whoever has none, or only looks whether the port is open, is no news.
fn refused(from: Option<SocketAddr>, error: &io::Error) {
    let from = from.map_or_else(|| "an unknown address".to_owned(), |from| from.to_string());
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
    match cause {
        Some(rustls::Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer)) => {
            tracing::warn!(
                from,
                "rejected a connection: its certificate is not signed by the fleet's CA"
            );
        }
        Some(cause @ rustls::Error::InvalidCertificate(_)) => {
            tracing::warn!(from, error = %cause, "rejected a connection: invalid client certificate");
        }
        Some(_) | None => tracing::debug!(from, %error, "a TLS handshake failed"),
    }
}

/// Errors of a single connection (accept(2)): the next one may be well.
fn is_of_one(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted
            | io::ErrorKind::ConnectionReset
            | io::ErrorKind::Interrupted
    )
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::tls::credentials::SERVER_NAME;
    use crate::tls::credentials::tests::Authority;
    use crate::transport::dial::shake_hands;

    #[tokio::test]
    async fn renewed_certificates_are_shown_to_whoever_connects_next() {
        let authority = Authority::new();
        let (files, own) = (authority.node("web", "lvs-2"), authority.node("web", "lvs-1"));
        let client = Credentials::load(&files, "lvs-2").unwrap();
        let server = Credentials::load(&own, "lvs-1").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let mut incoming = pin!(certified(listener, server.clone()));

        let renew = |files: &crate::config::TlsFiles, credentials: &Credentials| {
            let uri = format!("spiffe://web/{}", credentials.own);
            let next = authority.issue("next", &[&uri], &[SERVER_NAME]);
            std::fs::copy(&next.cert, &files.cert).unwrap();
            std::fs::copy(&next.key, &files.key).unwrap();
            assert!(credentials.renew().unwrap());
        };
        let mut shown = Vec::new();
        for _ in 0..2 {
            let (made, Some(Ok(accepted))) =
                tokio::join!(shake_hands(client.client(), at, HANDSHAKE_TIMEOUT), incoming.next())
            else {
                panic!("nobody is accepted any more");
            };
            let servers = made.unwrap().get_ref().1.peer_certificates().unwrap().to_vec();
            let clients = accepted.get_ref().1.peer_certificates().unwrap().to_vec();
            shown.push((servers, clients));
            renew(&files, &client);
            renew(&own, &server);
        }
        assert_ne!(shown[0].0, shown[1].0);
        assert_ne!(shown[0].1, shown[1].1);
    }

    #[tokio::test]
    async fn whoever_is_refused_keeps_nobody_else_out() {
        let (ours, others) = (Authority::new(), Authority::new());
        let load = |authority: &Authority, name: &str| {
            Credentials::load(&authority.node("web", name), name).unwrap()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let mut incoming = pin!(certified(listener, load(&ours, "lvs-1")));
        let stranger = load(&others, "lvs-2");
        let _silent = TcpStream::connect(at).await.unwrap();
        let client = load(&ours, "lvs-2");
        let attempts = async {
            assert!(
                shake_hands(stranger.client(), at, HANDSHAKE_TIMEOUT).await.is_err(),
                "it does not trust the server either"
            );
            shake_hands(client.client(), at, HANDSHAKE_TIMEOUT).await.unwrap()
        };
        let (_made, accepted) = tokio::join!(attempts, incoming.next());
        assert!(accepted.is_some());
    }
}
