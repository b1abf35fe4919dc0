//! Sends the probes that test a change before it is committed. It shares no state with the scheduled health checks.
//!
//! Each distinct probe runs once. The probes of one address take turns, so that they neither fill a slow server's queue
//! ahead of its scheduled checks, nor use up its rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use http::StatusCode;
use lvsmesh_core::change::preview::{Assignment, Syn, TryPlan, TryResults};
use lvsmesh_core::model::Check;
use lvsmesh_core::probes::Query;
use lvsmesh_core::verdict::data_path::Reply;
use lvsmesh_kernel::vip_probe::ProbeChannels;
use nix::sys::resource::{Resource, getrlimit};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::AllowedPrograms;
use super::connect::ProbeResult;
use super::probe::{Probe, ProbeKind, http_get, run_probe};
use crate::data_path::send_direct_syn;

/// Time from a probe's first attempt to its second. With the default timeout of 3 s, both end within the time limit.
const SECOND_ATTEMPT_DELAY: Duration = Duration::from_secs(1);

/// With less time than this, no probe could fail twice.
pub(crate) const MIN_TIME_LIMIT: Duration = SECOND_ATTEMPT_DELAY;

/// Time between the first attempts on two real servers, so that a burst does not hold up the scheduled checks.
const START_INTERVAL: Duration = Duration::from_millis(1);

/// Time from the end of a probe to the next one of the same address.
const PAUSE: Duration = Duration::from_millis(200);

/// Maximum number of probes in progress, for all callers together.
const MAX_IN_FLIGHT: u64 = 1024;

/// Each probe has up to two sockets, and the scheduled checks may use half of the file descriptors.
const FD_LIMIT_DIVISOR: u64 = 16;

static IN_FLIGHT: LazyLock<Semaphore> = LazyLock::new(|| {
    let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft_limit, _)| soft_limit);
    let permits = (files / FD_LIMIT_DIVISOR).clamp(1, MAX_IN_FLIGHT);
    Semaphore::new(usize::try_from(permits).unwrap_or(1))
});

/// Locked while an address is probed. Holds the time at which its last probe has ended.
type Turn = tokio::sync::Mutex<Option<Instant>>;

/// The addresses that any caller is probing.
static TURNS: Mutex<BTreeMap<IpAddr, Weak<Turn>>> = Mutex::new(BTreeMap::new());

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
    // The order of the plan is kept, because the time may not suffice for the last probes of an address.
    let mut seen = BTreeSet::new();
    let queries = plan.checks(assignment).flat_map(|it| it.queries);
    let queries: Vec<&Query> = queries.filter(|it| seen.insert(*it)).collect();
    // A failing check and an unanswered SYN for the VIP leave no time for another failure. The SYN for a server's own
    // address goes last, because it counts only if it is accepted, which is quick.
    let mut syns = Vec::from_iter(plan.syns(assignment));
    syns.sort_by_key(|it| it.to.ip() == it.server);
    let mut kinds = BTreeMap::new();
    for query in &queries {
        kinds
            .entry(&*query.settings)
            .or_insert_with(|| ProbeKind::from_check(&query.settings, programs));
    }
    let addresses = queries.iter().map(|it| it.target.ip()).chain(syns.iter().map(|it| it.server));
    let prober = &Prober {
        kinds,
        turns: turns_of(addresses),
        vip_sockets: Arc::default(),
        sources: programs.source_candidates(own_addresses),
        deadline,
    };
    let now = Instant::now();
    let start_times = || (0_u32..).map(|position| now + START_INTERVAL * position);

    let probes = queries.into_iter().zip(start_times()).map(|(query, start_at)| async move {
        sleep_until(start_at.min(deadline)).await;
        Some((query, prober.probe(query).await?))
    });
    let syns = syns.into_iter().zip(start_times()).map(|(syn, start_at)| async move {
        sleep_until(start_at.min(deadline)).await;
        Some((syn, prober.send_syn(syn).await?.is_ok()))
    });
    let probes: Vec<_> = probes.collect();
    let syns: Vec<_> = syns.collect();
    let (results, syns) = tokio::join!(biased; join_all(probes), join_all(syns));
    let results: BTreeMap<_, _> = results.into_iter().flatten().collect();

    // A real server fails if one of its probes does, and passes if all do.
    let checks = plan.checks(assignment).filter_map(|server| {
        let outcomes = server.queries.iter().map(|query| results.get(query));
        let worst = outcomes.min_by_key(|it| (!matches!(it, Some(Err(_))), it.is_some()))??;
        Some(((server.pool.to_owned(), server.real_server), worst.clone()))
    });
    let syns = syns.into_iter().flatten().collect();
    TryResults { checks: checks.collect(), syns, ..TryResults::default() }
}

fn turns_of(addresses: impl Iterator<Item = IpAddr>) -> BTreeMap<IpAddr, Arc<Turn>> {
    let mut all = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|_, turn| turn.strong_count() > 0);
    let mut turns = BTreeMap::new();
    for address in addresses {
        let turn = all.get(&address).and_then(Weak::upgrade).unwrap_or_default();
        all.insert(address, Arc::downgrade(&turn));
        turns.insert(address, turn);
    }
    turns
}

struct Prober<'a> {
    kinds: BTreeMap<&'a Check, ProbeKind>,
    turns: BTreeMap<IpAddr, Arc<Turn>>,
    vip_sockets: Arc<ProbeChannels>,
    sources: Vec<IpAddr>,
    deadline: Instant,
}

impl Prober<'_> {
    async fn probe(&self, query: &Query) -> Outcome {
        let kind = self.kinds.get(&*query.settings)?.clone();
        let probe = &Probe::from_query(query, kind, &self.vip_sockets, &self.sources);
        let attempt = |is_first| async move {
            match run_probe(probe.clone()).await {
                ProbeResult::Healthy | ProbeResult::Weighted(_) => Some(Ok(())),
                ProbeResult::Failed(fault) if may_be_rate_limit(&fault, is_first) => None,
                ProbeResult::Failed(fault) => Some(Err(fault)),
                ProbeResult::NotRun(_) => None,
            }
        };
        in_turn(self.turns.get(&query.target.ip())?, attempt, self.deadline).await
    }

    async fn send_syn(&self, syn: Syn) -> Outcome {
        let attempt = |_| async move {
            match send_direct_syn(&self.vip_sockets, syn.forwarding(), syn.server, syn.to).await? {
                Reply::Accepted => Some(Ok(())),
                Reply::Untranslated | Reply::Reset | Reply::Timeout => Some(Err(String::new())),
            }
        };
        in_turn(self.turns.get(&syn.server)?, attempt, self.deadline).await
    }
}

/// nginx's rate limits answer with 503, but so does an application that is not ready. The first probe of an address
/// cannot have used up a limit.
fn may_be_rate_limit(fault: &str, is_first: bool) -> bool {
    http_get::is_fault_of_status(fault, StatusCode::TOO_MANY_REQUESTS)
        || (!is_first && http_get::is_fault_of_status(fault, StatusCode::SERVICE_UNAVAILABLE))
}

/// Runs a probe after the earlier ones of its address. `attempt` is told whether there were none.
async fn in_turn<F: Future<Output = Outcome>>(
    turn: &Turn,
    attempt: impl Fn(bool) -> F,
    deadline: Instant,
) -> Outcome {
    let mut last_end = timeout_at(deadline, turn.lock()).await.ok()?;
    if let Some(end) = *last_end {
        sleep_until((end + PAUSE).min(deadline)).await;
    }
    let is_first = last_end.is_none();
    let outcome = attempt_twice(|| attempt(is_first), deadline).await;
    *last_end = Some(Instant::now());
    outcome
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
    async fn probes_of_one_address_take_turns_with_a_pause_whoever_asks() {
        let address = IpAddr::from([192, 0, 2, 1]);
        let callers = [(); 3].map(|()| turns_of([address].into_iter()));
        let starts = RefCell::new(Vec::new());
        let attempt = |is_first| {
            starts.borrow_mut().push((is_first, Instant::now()));
            async { Some(Ok(())) }
        };
        let deadline = Instant::now() + Duration::from_secs(60);
        join_all(callers.iter().map(|turns| in_turn(&turns[&address], attempt, deadline))).await;
        let [(true, first), (false, second), (false, third)] = starts.take()[..] else { panic!() };
        assert!(second - first >= PAUSE && third - second >= PAUSE);
    }

    #[test]
    fn refusal_that_a_rate_limit_may_have_caused_proves_nothing() {
        let verdicts = |status: &str| {
            let fault = format!("http://192.0.2.1/ returned HTTP {status}");
            [true, false].map(|is_first| may_be_rate_limit(&fault, is_first))
        };
        assert_eq!(verdicts("429 Too Many Requests"), [true, true]);
        assert_eq!(verdicts("503 Service Unavailable"), [false, true]);
        assert_eq!(verdicts("404 Not Found"), [false, false]);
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
