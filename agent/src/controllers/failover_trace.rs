//! Makes one trace of each failover to this node, from the moments that the lease thread has noted.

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
            trace(&fleet, &tracer, takeover);
        }
    }
}

fn trace(fleet: &FleetHandle, tracer: &SdkTracer, takeover: Takeover) {
    let Takeover { from, released, beat, free, won, claimed, announced } = takeover;
    let (now, wall) = (raw_now(), SystemTime::now());
    let time = |moment: Mono| wall - now.since(moment);
    let from = fleet.applied().member(from).map_or_else(|| from.to_string(), |it| it.name.clone());
    let about = [
        KeyValue::new("from", from.clone()),
        KeyValue::new("to", fleet.identity.name.clone()),
        KeyValue::new("cause", if released { "released" } else { "silent" }),
    ];
    let root = tracer.span_builder("failover").with_start_time(time(beat)).with_attributes(about);
    let none = opentelemetry::Context::new();
    let root = none.with_span(root.start_with_context(tracer, &none));
    for (name, begun, ended) in [
        ("failover.detect", beat, free),
        ("failover.elect", free, won),
        ("failover.prepare", won, claimed),
        ("failover.announce", claimed, announced),
    ] {
        let step = tracer.span_builder(name).with_start_time(time(begun));
        step.start_with_context(tracer, &root).end_with_timestamp(time(ended));
    }
    root.span().end_with_timestamp(time(announced));
    tracing::info!(
        from,
        detect = ?free.since(beat),
        elect = ?won.since(free),
        prepare = ?claimed.since(won),
        trace = %root.span().span_context().trace_id(),
        "the failover to this node is complete"
    );
}
