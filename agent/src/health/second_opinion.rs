//! Requests that other directors repeat a failed or slow probe. [`lvsmesh_core::probes::SecondOpinion`] selects
//! the probes and the directors.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::model::Check;
use lvsmesh_core::probes::passes_on_timeout;
use lvsmesh_core::probes::{Query, SecondOpinion};
use lvsmesh_proto::internal::v1::SecondOpinionRequest;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::connect::ProbeResult;
use super::remote_probe::response_to_result;
use crate::transport::channels::Channels;

/// A probe that the other directors repeat if it fails or is slow.
pub(super) struct HedgedProbe {
    channels: Channels,
    second_opinion: SecondOpinion,
    timing: Timing,
}

/// Hedging delays, measured from the start of the leader's own probe.
#[derive(Clone, Copy)]
struct Timing {
    /// Time after which the other directors are queried, unless the local probe fails earlier.
    head_start: Duration,
    /// Time after which the other directors' responses are ignored.
    response_timeout: Duration,
}

impl Timing {
    fn for_check(check: &Check) -> Self {
        let timeout = check.timeout;
        match passes_on_timeout(check) {
            // Each director's probe takes the whole timeout to pass.
            true => Self { head_start: timeout * 3, response_timeout: timeout * 3 },
            // An unresponsive real server is removed no later than without a second opinion.
            false => Self { head_start: timeout / 4, response_timeout: timeout },
        }
    }
}

impl HedgedProbe {
    pub(super) fn new(second_opinion: SecondOpinion, query: &Query, channels: &Channels) -> Self {
        let timing = Timing::for_check(&query.settings);
        Self { channels: channels.clone(), second_opinion, timing }
    }

    /// Makes the other directors probe at once.
    pub(super) const fn without_head_start(mut self) -> Self {
        self.timing.head_start = Duration::ZERO;
        self
    }

    /// Returns the result of `local_probe`, unless it fails or is slow and the probe passes on another director.
    pub(super) async fn run(self, local_probe: impl Future<Output = ProbeResult>) -> ProbeResult {
        let SecondOpinion { pool, real_server, position, directors } = &self.second_opinion;
        let query_director = |&director| {
            let request = SecondOpinionRequest {
                pool: pool.clone(),
                real_server: real_server.to_string(),
                position: *position as u64,
            };
            let mut peer = self.channels.peer_client(director);
            async move {
                let response = peer.second_opinion(request).await.ok()?;
                Some(response_to_result(response.into_inner()))
            }
        };
        let remote_probes =
            async { first_success(directors.iter().map(query_director).collect()).await };
        run_hedged(local_probe, remote_probes, self.timing).await
    }
}

async fn first_success(
    mut responses: FuturesUnordered<impl Future<Output = Option<ProbeResult>>>,
) -> Option<ProbeResult> {
    loop {
        let response = responses.next().await?;
        if matches!(response, Some(ProbeResult::Healthy | ProbeResult::Weighted(_))) {
            return response;
        }
    }
}

async fn run_hedged(
    local_probe: impl Future<Output = ProbeResult>,
    remote_probes: impl Future<Output = Option<ProbeResult>>,
    Timing { head_start, response_timeout }: Timing,
) -> ProbeResult {
    let (deadline, failed) = (Instant::now() + response_timeout, Notify::new());
    let mut local_probe = pin!(local_probe);
    let mut remote_probes = pin!(async {
        let _failed_or_slow = timeout(head_start, failed.notified()).await;
        timeout_at(deadline, remote_probes).await.ok().flatten()
    });
    tokio::select! {
        biased;
        result = &mut local_probe => {
            if !matches!(result, ProbeResult::Failed(_)) {
                return result;
            }
            failed.notify_one();
            remote_probes.await.unwrap_or(result)
        }
        passed = &mut remote_probes => match passed {
            Some(passed) => passed,
            None => local_probe.await,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::FutureExt as _;
    use lvsmesh_core::model::CheckKind;
    use tokio::time::sleep_until;

    use super::*;

    const LONG_TIMING: Timing =
        Timing { head_start: Duration::from_mins(15), response_timeout: Duration::from_secs(3600) };
    const SHORT_TIMING: Timing = Timing {
        head_start: Duration::from_millis(50),
        response_timeout: Duration::from_millis(200),
    };

    fn failed(reason: &str) -> ProbeResult {
        ProbeResult::Failed(reason.to_owned())
    }

    #[tokio::test]
    async fn only_success_on_another_director_overrides_local_failure() {
        let not_run = ProbeResult::NotRun("no descriptors".to_owned());
        for (responses, expected) in [
            (vec![Some(failed("other")), None, Some(ProbeResult::Healthy)], ProbeResult::Healthy),
            (vec![Some(ProbeResult::Weighted(3))], ProbeResult::Weighted(3)),
            (vec![Some(failed("other")), Some(not_run), None], failed("own")),
        ] {
            let remote_probes = first_success(responses.into_iter().map(ready).collect());
            assert_eq!(
                run_hedged(ready(failed("own")), remote_probes, LONG_TIMING).await,
                expected
            );
        }
    }

    #[tokio::test]
    async fn local_success_does_not_query_other_directors() {
        let others = async { unreachable!("another director was asked") };
        assert_eq!(
            run_hedged(ready(ProbeResult::Healthy), others, LONG_TIMING).await,
            ProbeResult::Healthy
        );
    }

    #[tokio::test]
    async fn remote_udp_success_counts_when_it_arrives_after_check_timeout() {
        let check = Check { timeout: Duration::from_millis(200), ..Check::new(CheckKind::Udp) };
        let responds_at = Instant::now() + check.timeout * 2;
        let remote_probes = sleep_until(responds_at).map(|()| Some(ProbeResult::Healthy));
        let result =
            run_hedged(ready(failed("own")), remote_probes, Timing::for_check(&check)).await;
        assert_eq!(result, ProbeResult::Healthy);
    }

    #[tokio::test]
    async fn unresponsive_director_does_not_block_result() {
        let responses = [pending().boxed(), ready(Some(ProbeResult::Healthy)).boxed()];
        let remote_probes = first_success(responses.into_iter().collect());
        assert_eq!(run_hedged(pending(), remote_probes, SHORT_TIMING).await, ProbeResult::Healthy);
        assert_eq!(run_hedged(ready(failed("own")), pending(), SHORT_TIMING).await, failed("own"));
    }
}
