//! Finds what this director would do differently from the holder: notify settings that never apply, and discovery files
//! with other real servers. These are only warnings, because a director that differs still serves better than none.

use std::collections::BTreeMap;
use std::sync::Arc;

use lvsmesh_core::doctor::discovery_copies::CopyComparison;
use lvsmesh_core::doctor::notify_targets::check_notify_targets;
use lvsmesh_kernel::clock::raw_now;
use tokio::time::sleep;

use super::{CHECK_INTERVAL, Prober};
use crate::discovery::file_digests;
use crate::fleet::handle::FleetHandle;

/// Never returns.
pub(super) async fn monitor(prober: &Prober) {
    tokio::join!(
        monitor_notify_targets(prober),
        file_digests::run(prober.fleet.raft.state.clone(), &prober.readiness),
        compare_discovery_files(prober),
    );
}

async fn monitor_notify_targets(prober: &Prober) {
    let mut configs = prober.config.clone();
    let mut applied = prober.fleet.raft.state.clone();
    loop {
        let targets = configs.borrow_and_update().notify_targets();
        let state = Arc::clone(&applied.borrow_and_update().state);
        let findings = check_notify_targets(&targets, state.declared_document());
        prober.readiness.send_modify(|it| it.unknown_notify_targets = findings);
        let revision = state.revision();
        drop(state);
        let is_revised =
            async { applied.wait_for(|it| it.state.revision() != revision).await.is_ok() };
        tokio::select! {
            Ok(()) = configs.changed() => {}
            true = is_revised => {}
            else => return,
        }
    }
}

async fn compare_discovery_files(prober: &Prober) {
    let mut comparison = CopyComparison::default();
    loop {
        sleep(CHECK_INTERVAL).await;
        let has_files = !prober.readiness.borrow().discovery_files.is_empty();
        let reference = if has_files { query_reader(&prober.fleet).await } else { None };
        let (reader, digests) = reference.unwrap_or_default();
        prober.readiness.send_modify(|it| {
            it.differing_files =
                comparison.compare(raw_now(), &it.discovery_files, &reader, &digests);
        });
    }
}

/// Returns the name and the digests of the node whose files the pools follow, unless that is this node.
async fn query_reader(fleet: &FleetHandle) -> Option<(String, BTreeMap<String, u64>)> {
    if fleet.serving.is_leader_or_holder() {
        return None;
    }
    let leader = fleet.raft.status.borrow().leader;
    let id = match leader {
        Some(id) => id,
        None => fleet.find_holder().await?,
    };
    let reader = fleet.applied_state().member(id)?.clone();
    let response = fleet.query_status(&reader).await.ok()?;
    Some((reader.name, response.discovery_digests.into_iter().collect()))
}
