//! The page's listener: browsers' connections, so many at once and each with little time to say what it wants.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::{Extension, Router};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::access_control::WebUi;
use super::{From, router};

/// Browsers at once. Each follows the stream over one connection, and has up to five more for a moment.
const CONNECTIONS: usize = 256;
/// For the TLS handshake, and for the head of each request.
const PATIENCE: Duration = Duration::from_secs(10);
/// A machine without a free descriptor is asked again after this.
const PAUSE: Duration = Duration::from_millis(100);

/// Why there is no page.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on listen.page {address}")]
pub struct ListenError {
    address: SocketAddr,
    #[source]
    source: io::Error,
}

/// The page's listener, bound.
#[derive(Debug)]
pub struct UiListener(TcpListener);

impl UiListener {
    /// Takes the address.
    ///
    /// # Errors
    ///
    /// If another program has it.
    pub async fn bind(address: SocketAddr) -> Result<Self, ListenError> {
        let bound = TcpListener::bind(address).await;
        bound.map(Self).map_err(|source| ListenError { address, source })
    }

    /// Serves the page until the agent stops; without a certificate in clear.
    pub async fn serve(self, ui: WebUi) {
        let shown = ui.sessions.as_ref().and_then(|sessions| sessions.shown.clone());
        let router = router(ui.clone());
        let slots = Arc::new(Semaphore::new(CONNECTIONS));
        let mut browsers = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                accepted = self.0.accept() => accepted,
                Some(_) = browsers.join_next() => continue,
                () = ui.shutdown.cancelled() => break,
            };
            let Ok((connection, from)) = accepted else {
                sleep(PAUSE).await;
                continue;
            };
            // Whoever comes now is one too many.
            let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
            let router = router.clone().layer(Extension(From(from.ip().to_canonical())));
            let (shown, stopping) =
                (shown.clone(), Box::pin(ui.shutdown.clone().cancelled_owned()));
            browsers.spawn(async move {
                match shown {
                    Some(shown) => {
                        let acceptor = TlsAcceptor::from(shown.config());
                        // A browser that has not been told to trust the certificate hangs up here.
                        if let Ok(Ok(secured)) =
                            timeout(PATIENCE, acceptor.accept(connection)).await
                        {
                            converse(secured, router, stopping).await;
                        }
                    }
                    None => converse(connection, router, stopping).await,
                }
                drop(slot);
            });
        }
        while browsers.join_next().await.is_some() {}
    }
}

/// Answers one browser until it has enough, or the agent stops.
async fn converse<S>(connection: S, router: Router, stopping: impl Future<Output = ()>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = TowerToHyperService::new(router);
    let mut serving = std::pin::pin!(
        http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(PATIENCE)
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
