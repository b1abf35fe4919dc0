//! Checks the real servers that have left their source, but keep serving until their replacements can.
//!
//! Such a server is likely to stop, so neither a result from before its removal nor the check's retries count. But a
//! bridge ends for good, and may be the last working server, so one timeout or wrong answer does not end it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use lvsmesh_core::model::{Discovery, RealServer};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep_until};

use crate::health::on_demand::{CheckFailure, OnDemandChecks};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The bridging servers of one pool.
#[derive(Debug)]
pub(super) struct Bridges {
    pool: String,
    checks: OnDemandChecks,
    /// For Kubernetes, the pool's servers that it has listed. It lists a terminating pod until that has stopped.
    pods: Option<BTreeSet<SocketAddr>>,
    /// Each task ends when its server must stop bridging.
    probes: BTreeMap<SocketAddr, AbortHandle>,
    tasks: JoinSet<()>,
}

impl Bridges {
    pub(super) fn new(pool: &str, source: &Discovery, checks: OnDemandChecks) -> Self {
        Self {
            pool: pool.to_owned(),
            checks,
            pods: matches!(source, Discovery::Kubernetes(_)).then(BTreeSet::new),
            probes: BTreeMap::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Records the source's result. `current` are the servers that the pool has so far.
    pub(super) fn record_listed(&mut self, listed: &[RealServer], current: &[RealServer]) {
        if let Some(pods) = &mut self.pods {
            let known = current.iter().map(RealServer::socket_addr).filter(|it| pods.contains(it));
            *pods = known.chain(listed.iter().map(RealServer::socket_addr)).collect();
        }
    }

    /// Whether a server that has left the source may keep serving.
    pub(super) fn allows(&self, server: SocketAddr) -> bool {
        self.pods.as_ref().is_none_or(|pods| !pods.contains(&server))
            && self.probes.get(&server).is_none_or(|task| !task.is_finished())
    }

    /// Probes exactly these servers from now on.
    pub(super) fn probe(&mut self, servers: &BTreeSet<SocketAddr>) {
        self.probes.extract_if(.., |it, _| !servers.contains(it)).for_each(|(_, it)| it.abort());
        while self.tasks.try_join_next().is_some() {}
        for &server in servers {
            self.probes.entry(server).or_insert_with(|| {
                self.tasks.spawn(until_failure(self.checks.clone(), self.pool.clone(), server))
            });
        }
    }
}

async fn until_failure(checks: OnDemandChecks, pool: String, server: SocketAddr) {
    let mut has_just_failed = false;
    loop {
        // Counted from the start, so that a probe that has timed out is repeated without a pause.
        let next_probe_at = Instant::now() + PROBE_INTERVAL;
        // A new leader's health checks may not have started yet.
        if let Some(failures) = checks.check_if_started(&pool, server).await {
            if let Some(reason) = final_failure(&failures, has_just_failed) {
                tracing::info!(%pool, %server, "a removed real server stops bridging: {reason}");
                return;
            }
            has_just_failed = !failures.is_empty();
        }
        sleep_until(next_probe_at).await;
    }
}

/// Returns the failure that ends a bridge: a refusal, a probe that cannot run, or any other after a failed probe.
fn final_failure(failures: &[CheckFailure], has_just_failed: bool) -> Option<&CheckFailure> {
    failures.iter().find(|failure| match failure {
        CheckFailure::Refused(_) | CheckFailure::NotRun(_) => true,
        CheckFailure::Failed(_) => has_just_failed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timeout_or_a_wrong_answer_gets_a_second_probe() {
        let failed = CheckFailure::Failed("503".to_owned());
        let only_failed = std::slice::from_ref(&failed);
        assert_eq!(final_failure(only_failed, false), None);
        assert_eq!(final_failure(only_failed, true), Some(&failed));
        assert_eq!(final_failure(&[], true), None);
        for certain in [CheckFailure::Refused(String::new()), CheckFailure::NotRun(String::new())] {
            assert_eq!(final_failure(&[failed.clone(), certain.clone()], false), Some(&certain));
        }
    }

    #[test]
    fn dropped_pod_never_bridges_but_a_server_of_the_previous_source_may() {
        let [earlier, dropped, new] =
            [1, 2, 3].map(|last| RealServer::new([192, 0, 2, last].into(), 80, 1));
        let other = Bridges::new("web", &Discovery::Push, OnDemandChecks::default());
        let mut bridges = Bridges { pods: Some(BTreeSet::new()), ..other };
        bridges.record_listed(&[dropped], &[earlier]);
        bridges.record_listed(&[new], &[earlier, dropped]);
        assert!(bridges.allows(earlier.socket_addr()));
        assert!(!bridges.allows(dropped.socket_addr()));
    }
}
