//! Saves this director's own health check failures in `run_dir`, so that a restart does not send traffic to real
//! servers that it cannot reach.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lvsmesh_common::atomic_file;
use lvsmesh_core::health::LocalFailures;
use lvsmesh_core::probes::RoutedResults;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

const FILE_NAME: &str = "local-failures.json";

/// The file's format: the failure reason of each real server, by pool.
type SavedFailures = BTreeMap<String, BTreeMap<SocketAddr, String>>;

/// Loads the failures that the previous run saved. A missing or damaged file counts as empty, because the health checks
/// detect the failures again.
pub(crate) fn load(run_dir: &Path) -> LocalFailures {
    let bytes = std::fs::read(run_dir.join(FILE_NAME)).unwrap_or_default();
    let stored: SavedFailures = serde_json::from_slice(&bytes).unwrap_or_default();
    let mut failures = LocalFailures::new();
    for (pool, failed) in stored {
        let reasons = failed.into_iter().map(|(address, reason)| (address, reason.into()));
        failures.insert(pool, reasons.collect());
    }
    failures
}

/// Saves this director's health check failures whenever they change, until `shutdown` is cancelled.
pub(crate) async fn run(
    run_dir: PathBuf,
    mut results: watch::Receiver<RoutedResults>,
    shutdown: CancellationToken,
) {
    let save_changes = async {
        let mut saved = Arc::new(load(&run_dir));
        while results.wait_for(|it| it.failures != saved).await.is_ok() {
            saved = Arc::clone(&results.borrow().failures);
            if let Err(error) = save(&run_dir, &saved).await {
                tracing::warn!(%error, "cannot save this director's health check failures in run_dir; after a restart, it must detect them again");
            }
        }
    };
    shutdown.run_until_cancelled(save_changes).await;
}

async fn save(run_dir: &Path, failures: &LocalFailures) -> io::Result<()> {
    let mut stored = SavedFailures::new();
    for (pool, failed) in failures {
        let reasons = failed.iter().map(|(address, reason)| (*address, reason.to_string()));
        stored.insert(pool.clone(), reasons.collect());
    }
    let (path, bytes) = (run_dir.join(FILE_NAME), serde_json::to_vec(&stored)?);
    // The file need not survive a reboot, so it is not synced.
    spawn_blocking(move || atomic_file::replace(&path, &bytes, 0o666, |_| Ok(()))).await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn saved_failures_are_loaded_unless_file_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let failed = [("[2001:db8::1]:80".parse().unwrap(), "got \"no\"\n".into())];
        let failures = LocalFailures::from([("web".to_owned(), failed.into())]);
        save(directory.path(), &failures).await.unwrap();
        assert_eq!(load(directory.path()), failures);
        std::fs::write(directory.path().join(FILE_NAME), "{\"web").unwrap();
        assert!(load(directory.path()).is_empty());
    }
}
