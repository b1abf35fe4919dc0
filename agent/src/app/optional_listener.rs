//! Binds the ports that serving does not need. One that is taken is a warning, and is retried.

use std::time::Duration;

use lvsmesh_kernel::chain;
use tokio::sync::watch;

use crate::fleet::node_faults::NodeFaults;

const RETRY: Duration = Duration::from_secs(1);

/// Returns the result of the `first` attempt, or of a later one that succeeds.
pub(super) async fn bound<T, E: std::error::Error + 'static, F: Future<Output = Result<T, E>>>(
    key: &'static str,
    first: Result<T, E>,
    retry: impl Fn() -> F,
    faults: watch::Sender<NodeFaults>,
) -> T {
    let mut attempt = first;
    loop {
        match attempt {
            Ok(listener) => {
                faults.send_modify(|faults| drop(faults.listeners.remove(key)));
                return listener;
            }
            Err(error) => faults.send_modify(|faults| {
                if faults.listeners.insert(key, chain(&error)).is_none() {
                    tracing::warn!("{}; retrying in the background", chain(&error));
                }
            }),
        }
        tokio::time::sleep(RETRY).await;
        attempt = retry().await;
    }
}
