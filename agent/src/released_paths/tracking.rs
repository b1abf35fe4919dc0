//! The released results of tracked items, which have no failover sets, and the task that produces them.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::director_ranking::Score;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::config::Config;
use crate::fleet::local::evidence::Evidence;
use crate::health::track::monitor_items;
use crate::health::track::results::{Reading, TrackedResults};
use crate::raft::Applied;
use crate::reconcile::Links;

/// The result of each tracked item, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tracked(pub BTreeMap<String, Reading>);

impl Tracked {
    pub fn new<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self(names.map(|name| (name.clone(), Reading::Pending)).collect())
    }

    #[must_use]
    pub fn fault(&self) -> Option<String> {
        self.results().fault()
    }

    #[must_use]
    pub fn doubt(&self) -> Option<String> {
        self.results().unready_reason()
    }

    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.results().warnings()
    }

    #[must_use]
    pub fn score(&self, priority: Option<u8>) -> Score {
        self.results().score(priority)
    }

    fn results(&self) -> TrackedResults {
        TrackedResults::new(self.0.clone())
    }
}

/// Monitors the tracked items of `config` until `shutdown` is cancelled.
pub async fn run(
    config: Arc<Config>,
    tracked: watch::Sender<Tracked>,
    links: watch::Receiver<Links>,
    shutdown: CancellationToken,
) {
    let (sender, mut results) = watch::channel(tracked.borrow().results());
    let (configs, applied) = (watch::channel(config).1, watch::channel(Applied::default()).1);
    let forward = async {
        while results.changed().await.is_ok() {
            let readings = results.borrow_and_update().0.clone();
            tracked.send_replace(Tracked(readings));
        }
    };
    tokio::select! {
        () = shutdown.cancelled() => {}
        () = monitor_items(configs, applied, sender, watch::Sender::default(), Evidence::default(), links) => {}
        () = forward => {}
    }
}

#[cfg(test)]
mod tests {
    use crate::health::track::results::{Reading, Tracked};

    #[test]
    fn released_results_are_a_tuple_of_one_field() {
        let tracked = Tracked([("nginx".to_owned(), Reading::Fails("down".to_owned()))].into());
        assert_eq!(tracked.fault().as_deref(), Some("down"));
        let Tracked(readings) = tracked;
        assert_eq!(readings.len(), 1);
    }
}
