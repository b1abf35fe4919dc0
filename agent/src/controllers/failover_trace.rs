//! Emits one trace for each failover to this node, from the timestamps that the lease thread recorded.

use std::time::SystemTime;

use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use opentelemetry::KeyValue;
use opentelemetry::trace::{Span as _, TraceContextExt as _, Tracer as _};
use opentelemetry_sdk::trace::SdkTracer;
use tokio_util::sync::CancellationToken;

use crate::fleet::handle::FleetHandle;
use crate::lease::Takeover;

/// Runs until `shutdown` is cancelled.
pub async fn run(fleet: FleetHandle, tracer: SdkTracer, shutdown: CancellationToken) {
    let mut takeovers = fleet.lease.takeover.clone();
    loop {
        tokio::select! {
            biased;
            () = shutdown.cancelled() => return,
            Ok(()) = takeovers.changed() => {}
        }
        let takeover = *takeovers.borrow_and_update();
        if let Some(takeover) = takeover {
            emit_trace(&fleet, &tracer, takeover);
        }
    }
}

fn emit_trace(fleet: &FleetHandle, tracer: &SdkTracer, takeover: Takeover) {
    let Takeover { from, released, beat, free, won, claimed, announced } = takeover;
    let (now, wall_now) = (raw_now(), SystemTime::now());
    let to_wall_time = |instant: Mono| wall_now - now.since(instant);
    let from =
        fleet.applied_state().member(from).map_or_else(|| from.to_string(), |it| it.name.clone());
    let attributes = [
        KeyValue::new("from", from.clone()),
        KeyValue::new("to", fleet.identity.name.clone()),
        KeyValue::new("cause", if released { "released" } else { "silent" }),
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
        detect = ?free.since(beat),
        elect = ?won.since(free),
        prepare = ?claimed.since(won),
        trace = %root.span().span_context().trace_id(),
        "the failover to this node is complete"
    );
}
