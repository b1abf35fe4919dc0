//! Decides which suspect real servers get weight 0.
//!
//! This happens after the choice of the active pool, so a suspect counts for no quorum and activates no sorry pool.

use super::eligibility::Assessment;
use super::ipvs_sysctls::{EXPIRE_QUIESCENT_TEMPLATE, fleet_sysctl};
use crate::command::Verdict;
use crate::model::{Document, Pool, RealServer, Scheduler, Service};
use crate::state::State;

/// Why a real server that would get new connections is suspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Suspicion<'a> {
    pub(super) cause: &'a str,
    /// The real server as it would be without the suspicion.
    pub(super) unsuspected: RealServer,
    /// Why the real server keeps its weight, if it does.
    pub(super) exemption: Option<&'static str>,
}

/// Marks the suspects among the real servers of the active `pool`, and sets their weight to 0 in pool order.
pub(super) fn withhold_suspects<'a>(
    state: &'a State,
    service: &Service,
    pool: &Pool,
    assessments: &mut [Assessment<'a>],
) {
    if state.suspects().all(|(name, ..)| name != pool.name) {
        return;
    }
    let is_ready = |it: &Assessment<'_>| it.serving && it.real_server.weight > 0;
    let ready = assessments.iter().filter(|it| is_ready(it)).count();
    let min_healthy = usize::try_from(pool.min_healthy).unwrap_or(usize::MAX);
    let cause_of = |it: &Assessment<'_>| {
        let is_decided = it.inputs.health_failure.is_some()
            || it.inputs.active_override.is_some_and(|it| it.verdict == Verdict::Up);
        state.suspicion(&pool.name, it.real_server.socket_addr()).filter(|_| !is_decided)
    };
    // If all are suspect, none is a better choice, and any may be the first to recover.
    let mut allowance = match assessments.iter().any(|it| is_ready(it) && cause_of(it).is_none()) {
        true => (ready / 2).min(ready.saturating_sub(min_healthy)),
        false => 0,
    };
    // `sh` scales all weights during a slow start.
    let is_scaled = state.slow_starts().any(|it| it.pool == pool.name);
    let moves_persistent_clients =
        !service.persistence.timeout.is_zero() && expires_templates(state.document());
    for assessment in assessments.iter_mut().filter(|it| is_ready(it)) {
        let Some(cause) = cause_of(assessment) else { continue };
        let unsuspected = assessment.real_server;
        let is_weighted = unsuspected.weight > 1 || is_scaled;
        let exemption = if let Some(harm) = harm_of_zero_weight(service.scheduler, is_weighted) {
            Some(harm)
        } else if moves_persistent_clients {
            Some("expire_quiescent_template would move its persistent clients")
        } else if allowance == 0 {
            Some("too few real servers would be left")
        } else {
            allowance -= 1;
            assessment.real_server.weight = 0;
            None
        };
        assessment.suspicion = Some(Suspicion { cause, unsuspected, exemption });
        (assessment.reason, assessment.is_intentional) =
            (Some(format!("it is suspect: {cause}")), false);
    }
}

/// Returns what weight 0 would do under `scheduler` that the return of the weight does not undo.
const fn harm_of_zero_weight(scheduler: Scheduler, is_weighted: bool) -> Option<&'static str> {
    use Scheduler::{Dh, Fo, Lblc, Lblcr, Lc, Mh, Nq, Ovf, Rr, Sed, Sh, Wlc, Wrr};
    match scheduler {
        Dh => Some("`dh` would refuse its clients"),
        Fo | Ovf => Some("its clients would stay connected to a backup"),
        Lblc | Lblcr => Some("its destinations would stay assigned to another server"),
        Sh if is_weighted => Some("weighted `sh` would move other servers' clients"),
        Rr | Wrr | Lc | Wlc | Sed | Nq | Sh | Mh => None,
    }
}

/// Whether the document makes persistent clients leave a real server with weight 0.
fn expires_templates(document: &Document) -> bool {
    fleet_sysctl(document, EXPIRE_QUIESCENT_TEMPLATE) == Some(1)
}
