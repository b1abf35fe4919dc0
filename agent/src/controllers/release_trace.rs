//! Adds the old holder's part to the trace of a failover: when and why this node has stopped holding a failover set.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use futures_util::future::join_all;
use lvsmesh_core::model::{Member, SetName};
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::RecallRequest;
use opentelemetry::KeyValue;
use opentelemetry::trace::{TraceContextExt as _, Tracer as _};
use opentelemetry_sdk::trace::SdkTracer;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::fleet::handle::FleetHandle;
use crate::lease::{Release, format_vips};
use crate::telemetry::propagate;

/// Maximum wait for the new holder's trace. After it, the span starts a trace of its own.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(5);
/// The same after this node has become the holder again. The other holder may still be waiting for its event.
const SEARCH_TIMEOUT_AS_HOLDER: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(fleet: FleetHandle, tracer: SdkTracer, shutdown: CancellationToken) {
    let mut releases = fleet.lease.counters.last_releases.subscribe();
    // Each set has at most one search, because a new release ends the previous one.
    let (mut traced, mut tasks) = (BTreeMap::new(), JoinSet::new());
    loop {
        while tasks.try_join_next().is_some() {}
        let latest = releases.borrow_and_update().clone();
        for (set, release) in latest {
            let is_new = traced.insert(set.clone(), release) != Some(release);
            if is_new && fleet.applied_state().document().groups_in(&set).next().is_some() {
                let (fleet, tracer, shutdown) = (fleet.clone(), tracer.clone(), shutdown.clone());
                let own_id = fleet.identity.id;
                let handover =
                    fleet.failover_traces.handover_from(&set, own_id, release.held_since);
                tasks.spawn(async move {
                    let parent = match handover {
                        Some(handover) => Some(handover.traceparent),
                        None => shutdown
                            .run_until_cancelled(find_takeover(&fleet, &set, release))
                            .await
                            .flatten(),
                    };
                    emit_span(&fleet, &tracer, &set, release, &parent.unwrap_or_default());
                });
            }
        }
        // A release that comes with the shutdown is still traced.
        tokio::select! {
            biased;
            Ok(()) = releases.changed() => {}
            () = shutdown.cancelled() => break,
        }
    }
    tasks.join_all().await;
}

/// Polls the other directors for the trace of the takeover that ended this node's tenure.
async fn find_takeover(fleet: &FleetHandle, set: &SetName, release: Release) -> Option<String> {
    loop {
        if fleet.lease.counters.last_releases.borrow().get(set) != Some(&release) {
            return None;
        }
        let state = fleet.applied_state();
        let others = state.members().filter(|it| it.is_director() && it.id != fleet.identity.id);
        let queries = others.map(|director| query_takeover(fleet, director, set, release));
        let traceparent = join_all(queries).await.into_iter().flatten().next();
        let is_holder = fleet.lease.held_epochs().contains_key(set);
        let limit = if is_holder { SEARCH_TIMEOUT_AS_HOLDER } else { SEARCH_TIMEOUT };
        if traceparent.is_some() || raw_now().since(release.released_at) >= limit {
            return traceparent;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn query_takeover(
    fleet: &FleetHandle,
    director: &Member,
    set: &SetName,
    release: Release,
) -> Option<String> {
    // Measured before the call, so that its delay cannot make an earlier takeover look recent.
    let tenure_age = raw_now().since(release.held_since);
    let mut peer = fleet.channels.peer_client(director);
    let response = timeout(fleet.timeouts.answer, peer.recall(RecallRequest { revision: 0 })).await;
    let takeover = response.ok()?.ok()?.into_inner().takeovers.remove(set.as_str())?;
    let ends_tenure =
        takeover.from == fleet.identity.id.0 && Duration::from_millis(takeover.age_ms) < tenure_age;
    ends_tenure.then_some(takeover.traceparent)
}

fn emit_span(
    fleet: &FleetHandle,
    tracer: &SdkTracer,
    set: &SetName,
    release: Release,
    parent: &str,
) {
    let Release { lease_loss, reason, released_at, .. } = release;
    let started_at = lease_loss.map_or(released_at, |(lost_at, _)| lost_at.min(released_at));
    let lease_reason = lease_loss.map(|(_, loss)| format!("lease lost: {loss}"));
    let reason = Vec::from_iter(lease_reason.as_deref().into_iter().chain(reason)).join("; ");
    let (now, wall_now) = (raw_now(), SystemTime::now());
    let vips = format_vips(fleet.applied_state().document().groups_in(set));
    let span = tracer
        .span_builder("failover.release")
        .with_start_time(wall_now - now.since(started_at))
        .with_attributes([
            KeyValue::new("from", fleet.identity.name.clone()),
            KeyValue::new("reason", reason.clone()),
            KeyValue::new("set", set.to_string()),
            KeyValue::new("vips", vips.clone()),
        ]);
    let parent = propagate::to_context(parent);
    let context = parent.with_span(span.start_with_context(tracer, &parent));
    context.span().end_with_timestamp(wall_now - now.since(released_at));
    let _for_the_log_record = context.attach();
    tracing::info!(%set, vips, reason, ago = ?now.since(released_at), "this node's tenure has ended");
}
