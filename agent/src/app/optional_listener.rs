//! Binds the ports that are not needed to serve traffic. A failure is reported as a warning and retried.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use tokio::net::TcpListener;
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The last attempt to bind the address that has this `key` in `[listen]`.
pub(super) struct OptionalListener {
    key: &'static str,
    address: SocketAddr,
    attempt: io::Result<TcpListener>,
}

impl OptionalListener {
    pub(super) async fn bind(key: &'static str, address: SocketAddr) -> Self {
        Self { key, address, attempt: TcpListener::bind(address).await }
    }

    /// Returns the listener, retrying until it binds. Meanwhile `errors` has the error under the key.
    pub(super) async fn bound(
        self,
        errors: watch::Sender<BTreeMap<&'static str, String>>,
    ) -> TcpListener {
        let Self { key, address, mut attempt } = self;
        loop {
            match attempt {
                Ok(listener) => {
                    errors.send_modify(|errors| drop(errors.remove(key)));
                    return listener;
                }
                Err(error) => errors.send_modify(|errors| {
                    let text =
                        format!("cannot listen on listen.{key} {address}: {}", chain(&error));
                    if errors.insert(key, text.clone()).is_none() {
                        tracing::warn!("{text}; retrying in the background");
                    }
                }),
            }
            tokio::time::sleep(RETRY_DELAY).await;
            attempt = TcpListener::bind(address).await;
        }
    }
}
