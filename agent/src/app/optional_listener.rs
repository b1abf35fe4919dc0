//! Binds the ports that are not needed to serve traffic. A failure is reported as a warning and retried.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the listener in `first`, or calls `retry` until it binds. Meanwhile `errors` has the error under `key`.
pub(super) async fn bind_with_retry<
    T,
    E: std::error::Error + 'static,
    F: Future<Output = Result<T, E>>,
>(
    key: &'static str,
    first: Result<T, E>,
    retry: impl Fn() -> F,
    errors: watch::Sender<BTreeMap<&'static str, String>>,
) -> T {
    let mut attempt = first;
    loop {
        match attempt {
            Ok(listener) => {
                errors.send_modify(|errors| drop(errors.remove(key)));
                return listener;
            }
            Err(error) => errors.send_modify(|errors| {
                if errors.insert(key, chain(&error)).is_none() {
                    tracing::warn!("{}; retrying in the background", chain(&error));
                }
            }),
        }
        tokio::time::sleep(RETRY_DELAY).await;
        attempt = retry().await;
    }
}
