//! Reads this director's copy of each discovery file, also on a standby, so that the directors can compare them.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::doctor::discovery_copies::digest;
use lvsmesh_core::model::text::shorten_message;
use lvsmesh_core::model::{Discovery, Document, FileSource, PoolSource};
use tokio::sync::watch;
use tokio::time::sleep;

use super::file::{File, FileError};
use super::source::Source as _;
use crate::fleet::local::failover_readiness::FailoverReadiness;
use crate::raft::Applied;

/// Finds the changes that inotify misses. A source's own `interval` may be longer than a difference is tolerated.
const POLL_INTERVAL: Duration = Duration::from_secs(15);

/// Limits the work for a file that keeps changing.
const MIN_READ_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps [`FailoverReadiness::discovery_files`] up to date. Never returns.
pub(crate) async fn run(
    mut applied: watch::Receiver<Applied>,
    readiness: &watch::Sender<FailoverReadiness>,
) {
    loop {
        let state = applied.borrow_and_update().state.clone();
        let paths = file_paths(state.document());
        let mut revision = state.revision();
        drop(state);
        readiness.send_modify(|it| it.discovery_files.retain(|path, _| paths.contains(path)));
        let has_other_paths = |now: &Applied| {
            std::mem::replace(&mut revision, now.state.revision()) != now.state.revision()
                && file_paths(now.state.document()) != paths
        };
        let paths_change = async {
            if applied.wait_for(has_other_paths).await.is_err() {
                pending::<()>().await;
            }
        };
        tokio::select! {
            _ = join_all(paths.iter().map(|path| follow_file(path, readiness))), if !paths.is_empty() => {}
            () = paths_change => {}
        }
    }
}

fn file_paths(document: &Document) -> BTreeSet<String> {
    let mut paths = BTreeSet::new();
    for pool in &document.pools {
        if let PoolSource::Discovery(Discovery::File(file)) = &pool.source {
            paths.insert(file.path.clone());
        }
    }
    paths
}

async fn follow_file(path: &str, readiness: &watch::Sender<FailoverReadiness>) {
    let mut file = File::new(&FileSource { path: path.to_owned(), interval: POLL_INTERVAL });
    loop {
        let copy =
            match file.snapshot().await {
                Ok(targets) => Some(Ok(digest(&targets.real_servers))),
                // A missing file has a warning of its own.
                Err(
                    FileError::Unreadable { cause, .. } | FileError::HiddenBySandbox { cause, .. },
                ) if cause.is_missing() => None,
                Err(error) => Some(Err(shorten_message(error.to_string()))),
            };
        readiness.send_modify(|it| match copy {
            Some(copy) => drop(it.discovery_files.insert(path.to_owned(), copy)),
            None => drop(it.discovery_files.remove(path)),
        });
        tokio::join!(file.wait_until_due(), sleep(MIN_READ_INTERVAL));
    }
}
