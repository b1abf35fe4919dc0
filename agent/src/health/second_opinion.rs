//! Asks the other directors to repeat a probe that fails or is slow. [`lvsmesh_core::health_probes::SecondOpinion`] says which probes, and whom.

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::health_probes::{Query, SecondOpinion};
use lvsmesh_core::model::Check;
use lvsmesh_proto::internal::v1::SecondOpinionRequest;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::connect::ProbeResult;
use super::probe::passes_by_silence;
use super::remote_probe::found;
use crate::transport::channels::Channels;

/// A probe that the other directors repeat if it fails or is slow.
pub(super) struct HedgedProbe {
    channels: Channels,
    second: SecondOpinion,
    timing: Timing,
}

/// Both count from the start of the leader's own probe.
#[derive(Clone, Copy)]
struct Timing {
    /// The others are asked when the probe has failed, or after this.
    head_start: Duration,
    /// Their answers count until then.
    limit: Duration,
}

impl Timing {
    fn of(check: &Check) -> Self {
        let timeout = check.timeout;
        match passes_by_silence(check) {
            // Each director's probe takes the whole timeout to pass.
            true => Self { head_start: timeout * 3, limit: timeout * 3 },
            // A silent real server is removed no later than without a second opinion.
            false => Self { head_start: timeout / 4, limit: timeout },
        }
    }
}

impl HedgedProbe {
    pub(super) fn new(second: SecondOpinion, query: &Query, channels: &Channels) -> Self {
        Self { channels: channels.clone(), second, timing: Timing::of(&query.settings) }
    }

    /// The result of `own`, unless that fails and the probe passes on another director.
    pub(super) async fn beside(self, own: impl Future<Output = ProbeResult>) -> ProbeResult {
        let SecondOpinion { pool, real_server, position, directors } = &self.second;
        let ask = |&director| {
            let request = SecondOpinionRequest {
                pool: pool.clone(),
                real_server: real_server.to_string(),
                position: *position as u64,
            };
            let mut peer = self.channels.peer_client(director);
            async move { peer.second_opinion(request).await.ok().map(|it| found(it.into_inner())) }
        };
        let others = async { first_pass(directors.iter().map(ask).collect()).await };
        hedge(own, others, self.timing).await
    }
}

async fn first_pass(
    mut answers: FuturesUnordered<impl Future<Output = Option<ProbeResult>>>,
) -> Option<ProbeResult> {
    loop {
        if let passed @ Some(ProbeResult::Well | ProbeResult::Weighs(_)) = answers.next().await? {
            return passed;
        }
    }
}

async fn hedge(
    own: impl Future<Output = ProbeResult>,
    others: impl Future<Output = Option<ProbeResult>>,
    Timing { head_start, limit }: Timing,
) -> ProbeResult {
    let (deadline, failed) = (Instant::now() + limit, Notify::new());
    let mut own = pin!(own);
    let mut others = pin!(async {
        let _failed_or_slow = timeout(head_start, failed.notified()).await;
        timeout_at(deadline, others).await.ok().flatten()
    });
    tokio::select! {
        biased;
        result = &mut own => {
            if !matches!(result, ProbeResult::Failed(_)) {
                return result;
            }
            failed.notify_one();
            others.await.unwrap_or(result)
        }
        passed = &mut others => match passed {
            Some(passed) => passed,
            None => own.await,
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

    const LONG: Timing =
        Timing { head_start: Duration::from_secs(900), limit: Duration::from_secs(3600) };
    const SHORT: Timing =
        Timing { head_start: Duration::from_millis(50), limit: Duration::from_millis(200) };

    fn failed(why: &str) -> ProbeResult {
        ProbeResult::Failed(why.to_owned())
    }

    #[tokio::test]
    async fn only_a_probe_that_passes_elsewhere_overrules_a_failure() {
        let unasked = ProbeResult::Unasked("no descriptors".to_owned());
        for (answers, expected) in [
            (vec![Some(failed("other")), None, Some(ProbeResult::Well)], ProbeResult::Well),
            (vec![Some(ProbeResult::Weighs(3))], ProbeResult::Weighs(3)),
            (vec![Some(failed("other")), Some(unasked), None], failed("own")),
        ] {
            let others = first_pass(answers.into_iter().map(ready).collect());
            assert_eq!(hedge(ready(failed("own")), others, LONG).await, expected);
        }
    }

    #[tokio::test]
    async fn a_probe_that_passes_asks_nobody() {
        let others = async { unreachable!("another director was asked") };
        assert_eq!(hedge(ready(ProbeResult::Well), others, LONG).await, ProbeResult::Well);
    }

    #[tokio::test]
    async fn a_udp_probe_without_a_reply_passes_elsewhere_after_its_whole_timeout() {
        let check = Check { timeout: Duration::from_millis(200), ..Check::new(CheckKind::Udp) };
        let answered = Instant::now() + check.timeout * 2;
        let others = sleep_until(answered).map(|()| Some(ProbeResult::Well));
        let found = hedge(ready(failed("own")), others, Timing::of(&check)).await;
        assert_eq!(found, ProbeResult::Well);
    }

    #[tokio::test]
    async fn a_silent_director_is_not_waited_for() {
        let answers = [pending().boxed(), ready(Some(ProbeResult::Well)).boxed()];
        let others = first_pass(answers.into_iter().collect());
        assert_eq!(hedge(pending(), others, SHORT).await, ProbeResult::Well);
        assert_eq!(hedge(ready(failed("own")), pending(), SHORT).await, failed("own"));
    }
}
