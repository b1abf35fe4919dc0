//! `/healthz` and `/readyz`. Both describe only this node, so neither fails when the quorum is lost.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::{Router, routing};

use super::Sources;

/// The lease thread counts as stalled after this long without a loop iteration. It normally iterates at least once a
/// second.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn router(sources: Sources) -> Router {
    let (counters, last_progress) =
        (sources.lease.counters.clone(), Arc::new(Mutex::new((0, Instant::now()))));
    let liveness_handler = move || {
        let mut last_progress = last_progress.lock().unwrap_or_else(PoisonError::into_inner);
        if last_progress.0 != counters.turns.get() {
            *last_progress = (counters.turns.get(), Instant::now());
        }
        let is_stalled = last_progress.1.elapsed() >= STALL_TIMEOUT;
        probe_response(is_stalled.then(|| "the lease thread is stalled".to_owned()))
    };
    let readiness_handler = move || {
        let converging =
            (!sources.report.borrow().converged).then(|| "the kernel has not converged".to_owned());
        probe_response(sources.membership.non_member().map(|it| it.reason).or(converging))
    };
    Router::new()
        .route("/healthz", routing::get(liveness_handler))
        .route("/readyz", routing::get(readiness_handler))
}

fn probe_response(fault: Option<String>) -> std::future::Ready<(StatusCode, String)> {
    let status = if fault.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    std::future::ready((status, format!("{}\n", fault.as_deref().unwrap_or("ok"))))
}
