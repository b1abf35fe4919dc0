//! Emits one trace for each failover to this node, from the timestamps that the lease thread recorded.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use lvsmesh_core::events::Kind;
use lvsmesh_core::model::internal::SetName;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Span as _, TraceContextExt as _, Tracer as _};
use opentelemetry_sdk::trace::SdkTracer;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::fleet::handle::FleetHandle;
use crate::lease::{Takeover, format_vips};

/// Maximum wait for a failover's event, whose reason may need a call to the previous holder.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until `shutdown` is cancelled.
pub async fn run(fleet: FleetHandle, tracer: SdkTracer, shutdown: CancellationToken) {
    let mut failovers = fleet.lease.counters.failovers.subscribe();
    // The tasks are bounded by the number of failovers within the timeout.
    let (mut traced, mut tasks) = (BTreeMap::new(), JoinSet::new());
    failovers.mark_changed();
    while let Some(Ok(())) = shutdown.run_until_cancelled(failovers.changed()).await {
        while tasks.try_join_next().is_some() {}
        let latest = failovers.borrow_and_update().clone();
        for (set, (count, takeover)) in latest {
            if traced.insert(set.clone(), count) == Some(count) {
                continue;
            }
            let (fleet, tracer, shutdown) = (fleet.clone(), tracer.clone(), shutdown.clone());
            tasks.spawn(async move {
                let reason = shutdown.run_until_cancelled(recorded_reason(&fleet, &set)).await;
                emit_trace(&fleet, &tracer, &set, takeover, reason.flatten().unwrap_or_default());
            });
        }
    }
    tasks.join_all().await;
}

/// Waits for the event that names this node as the holder of `set`, and returns its reason.
async fn recorded_reason(fleet: &FleetHandle, set: &SetName) -> Option<String> {
    let (mut served, name) = (fleet.serving.subscribe(), fleet.identity.name.as_str());
    let recorded =
        served.wait_for(|it| it.state.events().reported_state().current_holder(set) == Some(name));
    let state = timeout(EVENT_TIMEOUT, recorded).await.ok()?.ok()?.state.clone();
    let mut moves = state.events().all().filter(|it| it.kind == Kind::VipsMoved);
    moves.rfind(|it| SetName::new(&it.failover_set) == *set).map(|it| it.reason.clone())
}

fn emit_trace(
    fleet: &FleetHandle,
    tracer: &SdkTracer,
    set: &SetName,
    takeover: Takeover,
    reason: String,
) {
    let Takeover { from, released, beat, free, won, claimed, announced } = takeover;
    let (now, wall_now) = (raw_now(), SystemTime::now());
    let to_wall_time = |instant: Mono| wall_now - now.since(instant);
    let from =
        fleet.applied_state().member(from).map_or_else(|| from.to_string(), |it| it.name.clone());
    let attributes = [
        KeyValue::new("from", from.clone()),
        KeyValue::new("to", fleet.identity.name.clone()),
        KeyValue::new("cause", if released { "released" } else { "silent" }),
        KeyValue::new("reason", reason),
        KeyValue::new("set", set.to_string()),
        KeyValue::new("vips", format_vips(fleet.applied_state().document().groups_in(set))),
    ];
    let root = tracer
        .span_builder("failover")
        .with_start_time(to_wall_time(beat))
        .with_attributes(attributes);
    let empty_context = opentelemetry::Context::new();
    let root = empty_context.with_span(root.start_with_context(tracer, &empty_context));
    for (name, started_at, ended_at) in [
        ("failover.detect", beat, free),
        ("failover.elect", free, won),
        ("failover.prepare", won, claimed),
        ("failover.announce", claimed, announced),
    ] {
        let step = tracer.span_builder(name).with_start_time(to_wall_time(started_at));
        step.start_with_context(tracer, &root).end_with_timestamp(to_wall_time(ended_at));
    }
    root.span().end_with_timestamp(to_wall_time(announced));
    tracing::info!(
        from,
        %set,
        total = ?announced.since(beat),
        detect = ?free.since(beat),
        elect = ?won.since(free),
        prepare = ?claimed.since(won),
        trace = %root.span().span_context().trace_id(),
        "the failover to this node is complete"
    );
}
