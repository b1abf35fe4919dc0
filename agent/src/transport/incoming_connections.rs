//! Accepts incoming TCP and TLS connections.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, future, stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::connection_slots::{ConnectionSlots, Slot};
use super::dial::HANDSHAKE_TIMEOUT;
use crate::tls::credentials::Credentials;

/// Maximum number of TLS handshakes in progress. As many again are reserved for the members' addresses.
const MAX_CONCURRENT_HANDSHAKES: usize = 256;
/// Delay before retrying `accept` after an error such as running out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Returns the stream of accepted connections. Neither a failed connection nor running out of file descriptors ends the
/// stream.
pub(crate) fn connections(
    listener: TcpListener,
) -> impl Stream<Item = Result<TcpStream, Infallible>> {
    stream::unfold((listener, false), |(listener, mut error_logged)| async move {
        loop {
            match listener.accept().await {
                Ok((connection, _)) => {
                    // This fails only if the peer has already disconnected, which the reader will detect.
                    let _result = connection.set_nodelay(true);
                    return Some((Ok(connection), (listener, false)));
                }
                Err(error) if is_per_connection_error(&error) => {}
                Err(error) => {
                    if !error_logged {
                        tracing::error!(%error, "cannot accept new connections; retrying");
                        error_logged = true;
                    }
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    })
}

/// Returns the stream of TLS connections whose client certificate is from the fleet's CA. With the built-in CA, clients
/// without a certificate are accepted too. Handshakes are reserved for the addresses that pass `is_member`.
pub(crate) fn tls_connections(
    connections: impl Stream<Item = Result<TcpStream, Infallible>>,
    credentials: Credentials,
    is_member: impl Fn(IpAddr) -> bool,
) -> impl Stream<Item = Result<TlsStream<TcpStream>, Infallible>> {
    let mut shared = ConnectionSlots::new(MAX_CONCURRENT_HANDSHAKES);
    let mut reserved = ConnectionSlots::new(MAX_CONCURRENT_HANDSHAKES);
    let mut start_handshake = move |connection: TcpStream| {
        let from = connection.peer_addr().ok()?.ip().to_canonical();
        let slot = if is_member(from) { reserved.acquire(from) } else { None };
        let slot = slot.or_else(|| shared.acquire(from))?;
        Some(tokio::spawn(handshake(credentials.clone(), connection, slot)))
    };
    connections
        .filter_map(move |Ok(connection)| future::ready(start_handshake(connection)))
        // More than there are slots, so that accepting never waits for a slow client.
        .buffer_unordered(3 * MAX_CONCURRENT_HANDSHAKES)
        .filter_map(|result| future::ready(result.ok().flatten().map(Ok)))
}

async fn handshake(
    credentials: Credentials,
    connection: TcpStream,
    slot: Slot,
) -> Option<TlsStream<TcpStream>> {
    let from = connection.peer_addr().ok();
    let accepted = TlsAcceptor::from(credentials.server_config()).accept(connection);
    let result = tokio::select! {
        result = timeout(HANDSHAKE_TIMEOUT, accepted) => result,
        () = slot.revoked() => return None,
    };
    match result {
        Ok(Ok(connection)) => Some(connection),
        Ok(Err(error)) => {
            log_handshake_failure(from, &error);
            None
        }
        Err(_) => {
            tracing::debug!(?from, "a TLS handshake timed out");
            None
        }
    }
}

/// Logs a failed handshake. Only an invalid certificate is a warning. Clients without a certificate and port probes are
/// logged at debug level.
fn log_handshake_failure(from: Option<SocketAddr>, error: &io::Error) {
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

/// Whether an accept(2) error affects only one connection, so that the next call may succeed.
fn is_per_connection_error(error: &io::Error) -> bool {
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
    use crate::tls::credentials::tests::TestCa;
    use crate::transport::dial::connect_tls;

    #[tokio::test]
    async fn new_connections_use_renewed_certificates() {
        let authority = TestCa::new();
        let (files, server_files) =
            (authority.issue_node("web", "lvs-2"), authority.issue_node("web", "lvs-1"));
        let client = Credentials::load(&files, "lvs-2").unwrap();
        let server = Credentials::load(&server_files, "lvs-1").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming = pin!(tls_connections(connections(listener), server.clone(), |_| false));

        let renew = |files: &crate::config::TlsFiles, credentials: &Credentials| {
            let uri = format!("spiffe://web/{}", credentials.own);
            let next = authority.issue("next", &[&uri], &[SERVER_NAME]);
            std::fs::copy(&next.cert, &files.cert).unwrap();
            std::fs::copy(&next.key, &files.key).unwrap();
            assert!(credentials.renew().unwrap());
        };
        let mut presented = Vec::new();
        for _ in 0..2 {
            let (connected, Some(Ok(accepted))) = tokio::join!(
                connect_tls(client.client_config(), address, HANDSHAKE_TIMEOUT),
                incoming.next()
            ) else {
                panic!("nobody is accepted any more");
            };
            let group = accepted.get_ref().1.negotiated_key_exchange_group().unwrap().name();
            assert_eq!(group, rustls::NamedGroup::X25519MLKEM768);
            let server_chain = connected.unwrap().get_ref().1.peer_certificates().unwrap().to_vec();
            let client_chain = accepted.get_ref().1.peer_certificates().unwrap().to_vec();
            presented.push((server_chain, client_chain));
            renew(&files, &client);
            renew(&server_files, &server);
        }
        assert_ne!(presented[0].0, presented[1].0);
        assert_ne!(presented[0].1, presented[1].1);
    }

    #[tokio::test]
    async fn failed_or_stalled_handshake_does_not_block_other_clients() {
        let (fleet_ca, other_ca) = (TestCa::new(), TestCa::new());
        let load = |authority: &TestCa, name: &str| {
            Credentials::load(&authority.issue_node("web", name), name).unwrap()
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut incoming =
            pin!(tls_connections(connections(listener), load(&fleet_ca, "lvs-1"), |_| false));
        let untrusted = load(&other_ca, "lvs-2");
        let _stalled = TcpStream::connect(address).await.unwrap();
        let client = load(&fleet_ca, "lvs-2");
        let attempts = async {
            assert!(
                connect_tls(untrusted.client_config(), address, HANDSHAKE_TIMEOUT).await.is_err(),
                "it does not trust the server either"
            );
            connect_tls(client.client_config(), address, HANDSHAKE_TIMEOUT).await.unwrap()
        };
        let (_connected, accepted) = tokio::join!(attempts, incoming.next());
        assert!(accepted.is_some());
    }

    #[tokio::test]
    async fn member_connects_while_many_sources_stall_all_shared_handshakes() {
        let authority = TestCa::new();
        let load =
            |name: &str| Credentials::load(&authority.issue_node("web", name), name).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let member = load("lvs-2").client_config();
        let incoming =
            tls_connections(connections(listener), load("lvs-1"), move |from| from == address.ip());
        tokio::spawn(incoming.collect::<Vec<_>>());
        let mut stalled = Vec::new();
        for source in 0..MAX_CONCURRENT_HANDSHAKES {
            let socket = tokio::net::TcpSocket::new_v4().unwrap();
            socket.bind(([127, 1, u8::try_from(source).unwrap(), 1], 0).into()).unwrap();
            stalled.push(socket.connect(address).await.unwrap());
        }
        assert!(connect_tls(member, address, HANDSHAKE_TIMEOUT).await.is_ok());
    }

    #[tokio::test]
    async fn strangers_get_256_handshakes_at_once_and_members_512() {
        lvsmesh_kernel::raw::raise_open_files().unwrap();
        let authority = TestCa::new();
        let load =
            |name: &str| Credentials::load(&authority.issue_node("web", name), name).unwrap();
        let client = load("lvs-2").client_config();
        for (is_member, limit) in [(false, 256), (true, 512)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let incoming =
                tls_connections(connections(listener), load("lvs-1"), move |_| is_member);
            let (sender, mut accepted) = tokio::sync::mpsc::unbounded_channel();
            tokio::spawn(incoming.map(move |it| sender.send(it).is_ok()).count());
            let started_at = std::time::Instant::now();
            let mut stalled = Vec::new();
            for _ in 1..limit {
                stalled.push(TcpStream::connect(address).await.unwrap());
            }
            let _last = connect_tls(client.clone(), address, HANDSHAKE_TIMEOUT).await.unwrap();
            accepted.recv().await.unwrap().unwrap();
            stalled.push(TcpStream::connect(address).await.unwrap());
            let excess = connect_tls(client.clone(), address, HANDSHAKE_TIMEOUT).await;
            // On a slow machine, the first stalled handshake may have timed out.
            assert!(excess.is_err() || started_at.elapsed() >= HANDSHAKE_TIMEOUT, "{limit}");
        }
    }
}
