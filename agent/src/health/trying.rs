//! Sends the probes that test a change before it is committed. It shares no state with the scheduled health checks.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use lvsmesh_core::change::preview::{Assignment, ServerProbes, Syn, TryPlan, TryResults};
use lvsmesh_core::health::data_path::Reply;
use lvsmesh_core::health::probes::Query;
use lvsmesh_core::model::Check;
use lvsmesh_kernel::vip_probe::ProbeChannels;
use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::AllowedPrograms;
use super::connect::ProbeResult;
use super::probe::{Probe, ProbeKind, run_probe};
use crate::data_path::send_direct_syn;

/// Time from a probe's first attempt to its second. With the default timeout of 3 s, both end within the time limit.
const SECOND_ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// With less time than this, no probe could fail twice.
pub(crate) const MIN_TIME_LIMIT: Duration = SECOND_ATTEMPT_DELAY;

/// Time between the first attempts on two real servers, so that a burst does not hold up the scheduled checks.
const START_INTERVAL: Duration = Duration::from_millis(1);

/// Maximum number of probes in progress, for all callers together.
const MAX_IN_FLIGHT: u64 = 1024;

/// Each probe has up to two sockets, and the scheduled checks may use half of the file descriptors.
const FD_LIMIT_DIVISOR: u64 = 16;

static IN_FLIGHT: LazyLock<Semaphore> = LazyLock::new(|| {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft_limit, _)| soft_limit);
    let permits = (files / FD_LIMIT_DIVISOR).clamp(1, MAX_IN_FLIGHT);
    Semaphore::new(usize::try_from(permits).unwrap_or(1))
});

/// Whether a probe passed, or why it failed. `None` if that is unknown.
type Outcome = Option<Result<(), String>>;

/// Runs this machine's share of `plan` until `deadline`. `own_addresses` are its addresses in the replicated state.
pub(crate) async fn run(
    plan: &TryPlan,
    assignment: &Assignment,
    programs: &Arc<AllowedPrograms>,
    own_addresses: &[IpAddr],
    deadline: Instant,
) -> TryResults {
    let mut kinds = BTreeMap::new();
    for query in plan.checks(assignment).flat_map(|it| it.queries) {
        kinds
            .entry(&*query.settings)
            .or_insert_with(|| ProbeKind::from_check(&query.settings, programs));
    }
    let prober = &Prober {
        kinds,
        vip_sockets: Arc::default(),
        sources: programs.source_candidates(own_addresses),
        deadline,
    };
    let now = Instant::now();
    let start_times = || (0_u32..).map(|position| now + START_INTERVAL * position);

    let checks = plan.checks(assignment).zip(start_times()).map(|(server, start_at)| async move {
        sleep_until(start_at.min(deadline)).await;
        Some(((server.pool.to_owned(), server.real_server), prober.check(server).await?))
    });
    let syns =
        plan.syns(assignment).into_iter().zip(start_times()).map(|(syn, start_at)| async move {
            sleep_until(start_at.min(deadline)).await;
            Some((syn, prober.send_syn(syn).await?.is_ok()))
        });
    let checks: Vec<_> = checks.collect();
    let syns: Vec<_> = syns.collect();
    let (checks, syns) = tokio::join!(join_all(checks), join_all(syns));
    TryResults {
        checks: checks.into_iter().flatten().collect(),
        syns: syns.into_iter().flatten().collect(),
    }
}

struct Prober<'a> {
    kinds: BTreeMap<&'a Check, ProbeKind>,
    vip_sockets: Arc<ProbeChannels>,
    sources: Vec<IpAddr>,
    deadline: Instant,
}

impl Prober<'_> {
    /// A real server fails if one of its probes does, and passes if all do.
    async fn check(&self, server: ServerProbes<'_>) -> Outcome {
        let probes: Vec<_> = server.queries.iter().map(|query| self.probe(query)).collect();
        let outcomes = join_all(probes).await;
        outcomes.into_iter().min_by_key(|it| (!matches!(it, Some(Err(_))), it.is_some())).flatten()
    }

    async fn probe(&self, query: &Query) -> Outcome {
        let kind = self.kinds.get(&*query.settings)?.clone();
        let probe = &Probe::from_query(query, kind, &self.vip_sockets, &self.sources);
        let attempt = || async move {
            match run_probe(probe.clone()).await {
                ProbeResult::Healthy | ProbeResult::Weighted(_) => Some(Ok(())),
                ProbeResult::Failed(fault) => Some(Err(fault)),
                ProbeResult::NotRun(_) => None,
            }
        };
        attempt_twice(attempt, self.deadline).await
    }

    async fn send_syn(&self, syn: Syn) -> Outcome {
        let attempt = || async move {
            match send_direct_syn(&self.vip_sockets, syn.forwarding(), syn.server, syn.to).await? {
                Reply::Accepted => Some(Ok(())),
                Reply::Untranslated | Reply::Reset | Reply::Timeout => Some(Err(String::new())),
            }
        };
        attempt_twice(attempt, self.deadline).await
    }
}

/// Passes as soon as one of two overlapping attempts does. Fails only if both have failed by `deadline`.
async fn attempt_twice<F: Future<Output = Outcome>>(
    attempt: impl Fn() -> F,
    deadline: Instant,
) -> Outcome {
    let attempts = async {
        let _permit = IN_FLIGHT.acquire().await.ok()?;
        let first = pin!(attempt());
        let second = pin!(async {
            sleep(SECOND_ATTEMPT_DELAY).await;
            attempt().await
        });
        let (earlier, later) = match select(first, second).await {
            Either::Left((Some(Ok(())), _)) | Either::Right((Some(Ok(())), _)) => {
                return Some(Ok(()));
            }
            Either::Left((earlier, second)) => (earlier, second.await),
            Either::Right((earlier, first)) => (earlier, first.await),
        };
        later.filter(|result| result.is_ok() || earlier.is_some())
    };
    if Instant::now() >= deadline {
        return None;
    }
    timeout_at(deadline, attempts).await.ok().flatten()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::pending;

    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Passes,
        Fails,
        CannotRun,
        Hangs,
    }

    async fn outcome_of(steps: [Step; 2]) -> Option<bool> {
        let steps = RefCell::new(steps.into_iter());
        let attempt = || {
            let step = steps.borrow_mut().next().unwrap();
            async move {
                match step {
                    Step::Passes => Some(Ok(())),
                    Step::Fails => Some(Err("failed".to_owned())),
                    Step::CannotRun => None,
                    Step::Hangs => pending().await,
                }
            }
        };
        attempt_twice(attempt, Instant::now() + SECOND_ATTEMPT_DELAY * 5).await.map(|it| it.is_ok())
    }

    #[tokio::test]
    async fn probe_fails_only_if_both_attempts_fail_in_time() {
        use Step::{CannotRun, Fails, Hangs, Passes};
        let cases = [
            ([Fails, Fails], Some(false)),
            ([Passes, Fails], Some(true)),
            ([Fails, Passes], Some(true)),
            ([Hangs, Passes], Some(true)),
            ([CannotRun, Passes], Some(true)),
            ([Fails, Hangs], None),
            ([Hangs, Fails], None),
            ([CannotRun, Fails], None),
            ([Fails, CannotRun], None),
        ];
        let outcomes = join_all(cases.map(|(steps, _)| outcome_of(steps))).await;
        assert_eq!(outcomes, cases.map(|(_, expected)| expected));
    }
}
