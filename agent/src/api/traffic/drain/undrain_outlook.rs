//! Reports whether undrained real servers can serve.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use lvsmesh_core::kernel_target::UndrainOutlook;
use lvsmesh_proto::v1;
use tokio::time::{Instant, timeout};

use crate::health::on_demand::OnDemandChecks;

/// The part of a call's time that is left for the commit, if it has twice as much.
const COMMIT_TIME: Duration = Duration::from_secs(2);

/// Runs the checks of the servers that count as up, and adds the failures. Their last results may be from before the
/// application was restarted.
pub(super) async fn recheck(
    outlook: &mut UndrainOutlook,
    checks: &OnDemandChecks,
    deadline: Instant,
) {
    let remaining = deadline.saturating_duration_since(Instant::now());
    let limit = remaining.saturating_sub(COMMIT_TIME).max(remaining / 2);
    let mut probes = Vec::new();
    for (pool, address) in &outlook.checked {
        probes.push(async move {
            let result = timeout(limit, checks.check(pool, *address)).await;
            let result = result.unwrap_or_else(|_| {
                Err("its health check has no result within the call's timeout".to_owned())
            });
            result.err().map(|fault| (*address, fault))
        });
    }
    outlook.faults.extend(join_all(probes).await.into_iter().flatten());
}

pub(super) fn unchecked_warnings(outlook: &UndrainOutlook) -> impl Iterator<Item = String> {
    outlook.unchecked.iter().map(|address| {
        format!("no health check applies to {address}, so its application may not be ready")
    })
}

pub(super) fn to_proto(reasons: BTreeMap<SocketAddr, String>) -> Vec<v1::UnreadyServer> {
    reasons
        .into_iter()
        .map(|(address, reason)| v1::UnreadyServer { address: address.to_string(), reason })
        .collect()
}
