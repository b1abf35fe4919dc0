//! This agent's diagnostic data for troubleshooting: its start time, recent log lines and metrics.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use crate::telemetry::LogBuffer;

type MetricsFuture = Pin<Box<dyn Future<Output = String> + Send>>;

/// Access to this agent's diagnostic data. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Diagnostics {
    /// When the agent was started.
    pub started: Instant,
    /// The most recent log lines.
    pub log: LogBuffer,
    render_metrics: Arc<dyn Fn() -> MetricsFuture + Send + Sync>,
}

impl Diagnostics {
    /// Creates the diagnostics of an agent that starts now. `render_metrics` renders the metrics text.
    pub(crate) fn new<F>(log: LogBuffer, metrics: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = String> + Send + 'static,
    {
        let render_metrics = Arc::new(move || -> MetricsFuture { Box::pin(metrics()) });
        Self { started: Instant::now(), log, render_metrics }
    }

    /// Renders the metrics in the OpenMetrics text format.
    pub(crate) async fn metrics(&self) -> String {
        (self.render_metrics)().await
    }
}

impl fmt::Debug for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Diagnostics").field("started", &self.started).finish_non_exhaustive()
    }
}
