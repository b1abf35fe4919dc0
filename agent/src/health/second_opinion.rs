//! Asks another director before a failed probe counts against a real server of a routed VIP group.
//!
//! The leader's results apply to every director. Without a second opinion, a leader that alone is cut off from the real servers would remove them everywhere.
//! A pool that a held group also uses gets none: the leader is the holder, and must not forward to a real server that it cannot reach.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::NodeId;
use lvsmesh_core::probing::{ProbeScheduler, Query, RoutedPool, routed_pools};
use lvsmesh_core::routed_vips::best_other;
use lvsmesh_core::state::State;
use lvsmesh_proto::internal::v1::SecondOpinionRequest;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::connect::ProbeResult;
use super::remote_probe::found;
use crate::transport::channels::Channels;

/// The other director is asked when the probe has failed, or after this part of its timeout. Both end with the timeout, so a silent real server is
/// removed no later than without a second opinion.
const HEAD_START: u32 = 4;

/// Knows which probes need a second opinion.
pub(super) struct SecondOpinions {
    own: NodeId,
    channels: Channels,
    state: Option<Arc<State>>,
    pools: BTreeMap<String, RoutedPool>,
}

impl SecondOpinions {
    pub(super) const fn new(own: NodeId, channels: Channels) -> Self {
        Self { own, channels, state: None, pools: BTreeMap::new() }
    }

    pub(super) fn update(&mut self, state: &Arc<State>) {
        let last = self.state.replace(Arc::clone(state));
        if last.is_none_or(|last| !Arc::ptr_eq(last.document(), state.document())) {
            self.pools = routed_pools(state.document());
        }
    }

    /// `None` if the real server is down already, or if this director's result affects only itself.
    pub(super) fn of(&self, query: &Query, rounds: &ProbeScheduler) -> Option<SecondOpinion> {
        let state = self.state.as_ref().filter(|state| !state.is_detached())?;
        let routed = |pool: &str| self.pools.get(pool).filter(|it| !it.also_held);
        if self.pools.is_empty()
            || query.agent.is_some()
            || rounds.askers(query).any(|(pool, _)| routed(pool).is_none())
        {
            return None;
        }
        let (pool, at) =
            rounds.askers(query).find(|(pool, at)| state.health_fault(pool, *at).is_none())?;
        let vip = state.document().vip(&routed(pool)?.group)?;
        Some(SecondOpinion {
            channels: self.channels.clone(),
            director: best_other(state, vip, self.own)?.grpc,
            request: SecondOpinionRequest { pool: pool.to_owned(), real_server: at.to_string() },
            patience: query.settings.timeout,
        })
    }
}

/// The question for one probe.
pub(super) struct SecondOpinion {
    channels: Channels,
    director: SocketAddr,
    request: SecondOpinionRequest,
    patience: Duration,
}

impl SecondOpinion {
    /// The result of `own`, unless that fails and the other director finds the real server healthy.
    pub(super) async fn beside(self, own: impl Future<Output = ProbeResult>) -> ProbeResult {
        let other = async {
            let answer = self.channels.peer(self.director).second_opinion(self.request).await;
            answer.ok().map(|answer| found(answer.into_inner()))
        };
        hedge(own, other, self.patience).await
    }
}

async fn hedge(
    own: impl Future<Output = ProbeResult>,
    other: impl Future<Output = Option<ProbeResult>>,
    patience: Duration,
) -> ProbeResult {
    let (deadline, failed) = (Instant::now() + patience, Notify::new());
    let mut own = pin!(own);
    let mut other = pin!(async {
        let _failed_or_slow = timeout(patience / HEAD_START, failed.notified()).await;
        let result = timeout_at(deadline, other).await.ok().flatten();
        result.filter(|it| matches!(it, ProbeResult::Well | ProbeResult::Weighs(_)))
    });
    tokio::select! {
        biased;
        result = &mut own => {
            if !matches!(result, ProbeResult::Failed(_)) {
                return result;
            }
            failed.notify_one();
            other.await.unwrap_or(result)
        }
        healthy = &mut other => match healthy {
            Some(healthy) => healthy,
            None => own.await,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);
    const SHORT: Duration = Duration::from_millis(200);

    fn failed(why: &str) -> ProbeResult {
        ProbeResult::Failed(why.to_owned())
    }

    #[tokio::test]
    async fn only_a_healthy_second_opinion_overrules_a_failure() {
        let unasked = ProbeResult::Unasked("no descriptors".to_owned());
        for (other, expected) in [
            (Some(ProbeResult::Well), ProbeResult::Well),
            (Some(ProbeResult::Weighs(3)), ProbeResult::Weighs(3)),
            (Some(failed("other")), failed("own")),
            (Some(unasked), failed("own")),
            (None, failed("own")),
        ] {
            assert_eq!(hedge(ready(failed("own")), ready(other), LONG).await, expected);
        }
    }

    #[tokio::test]
    async fn a_probe_that_passes_asks_nobody() {
        let other = async { unreachable!("the other director was asked") };
        assert_eq!(hedge(ready(ProbeResult::Well), other, LONG).await, ProbeResult::Well);
    }

    #[tokio::test]
    async fn neither_director_is_waited_for_beyond_the_timeout() {
        assert_eq!(
            hedge(pending(), ready(Some(ProbeResult::Well)), SHORT).await,
            ProbeResult::Well
        );
        assert_eq!(hedge(ready(failed("own")), pending(), SHORT).await, failed("own"));
    }
}
