//! Emits one trace for each failover to this node, from the timestamps that the lease thread recorded.
//!
//! A planned failover continues the trace of the previous holder's handover.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use lvsmesh_core::events::{Event, Kind};
use lvsmesh_core::model::SetName;
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Link, Span as _, TraceContextExt as _, Tracer as _};
use opentelemetry_sdk::trace::SdkTracer;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::fleet::handle::FleetHandle;
use crate::lease::{Takeover, format_vips};
use crate::telemetry::propagate;

/// Maximum wait for a failover's event, whose reason may need a call to the previous holder.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs until `shutdown` is cancelled.
pub(crate) async fn run(fleet: FleetHandle, tracer: SdkTracer, shutdown: CancellationToken) {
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
                let event = shutdown.run_until_cancelled(recorded_event(&fleet, &set)).await;
                emit_trace(&fleet, &tracer, &set, takeover, event.flatten());
            });
        }
    }
    tasks.join_all().await;
}

/// Waits for the event that names this node as the holder of `set`.
async fn recorded_event(fleet: &FleetHandle, set: &SetName) -> Option<Event> {
    let (mut served, name) = (fleet.serving.subscribe(), fleet.identity.name.as_str());
    let recorded =
        served.wait_for(|it| it.state.events().reported_state().current_holder(set) == Some(name));
    let state = timeout(EVENT_TIMEOUT, recorded).await.ok()?.ok()?.state.clone();
    let mut moves = state.events().all().filter(|it| it.kind == Kind::VipsMoved);
    moves.rfind(|it| SetName::new(&it.failover_set) == *set).cloned()
}

fn emit_trace(
    fleet: &FleetHandle,
    tracer: &SdkTracer,
    set: &SetName,
    takeover: Takeover,
    event: Option<Event>,
) {
    let Takeover { from, released, beat, free, won, claimed, announced } = takeover;
    let (now, wall_now) = (raw_now(), SystemTime::now());
    let to_wall_time = |instant: Mono| wall_now - now.since(instant);
    let parent = fleet.failover_traces.take_handover(set, from, fleet.identity.id);
    let parent = propagate::to_context(&parent.unwrap_or_default());
    let event_span = event.as_ref().and_then(|it| fleet.raft.event_logger.span_of_move(it));
    let links = event_span.filter(|it| it.trace_id() != parent.span().span_context().trace_id());
    let from =
        fleet.applied_state().member(from).map_or_else(|| from.to_string(), |it| it.name.clone());
    let attributes = [
        KeyValue::new("from", from.clone()),
        KeyValue::new("to", fleet.identity.name.clone()),
        KeyValue::new("cause", if released { "released" } else { "silent" }),
        KeyValue::new("reason", event.map_or_default(|it| it.reason)),
        KeyValue::new("set", set.to_string()),
        KeyValue::new("vips", format_vips(fleet.applied_state().document().groups_in(set))),
    ];
    let root = tracer
        .span_builder("failover")
        .with_start_time(to_wall_time(beat))
        .with_links(links.map(Link::with_context).into_iter().collect())
        .with_attributes(attributes);
    let root = parent.with_span(root.start_with_context(tracer, &parent));
    let traceparent = propagate::to_traceparent(&root);
    fleet.failover_traces.record_takeover(set, &takeover, traceparent);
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
    let _for_the_log_record = root.clone().attach();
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
