//! `/healthz` and `/readyz`. Both are about this node alone, so neither fails because a quorum is lost.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use axum::{Router, routing};

use super::Sources;

/// The lease thread goes through its loop at least once a second.
const STALLED: Duration = Duration::from_secs(10);

pub(super) fn router(sources: Sources) -> Router {
    let (counters, seen) =
        (sources.lease.counters.clone(), Arc::new(Mutex::new((0, Instant::now()))));
    let live = move || {
        let mut seen = seen.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.0 != counters.turns.get() {
            *seen = (counters.turns.get(), Instant::now());
        }
        answer((seen.1.elapsed() >= STALLED).then(|| "the lease thread is stalled".to_owned()))
    };
    let ready = move || {
        let converging =
            (!sources.report.borrow().converged).then(|| "the kernel has not converged".to_owned());
        answer(sources.membership.non_member().map(|it| it.reason).or(converging))
    };
    Router::new().route("/healthz", routing::get(live)).route("/readyz", routing::get(ready))
}

fn answer(fault: Option<String>) -> std::future::Ready<(StatusCode, String)> {
    let status = if fault.is_some() { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::OK };
    std::future::ready((status, format!("{}\n", fault.as_deref().unwrap_or("ok"))))
}
