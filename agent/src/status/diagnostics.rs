//! What this agent can say of itself, for whoever looks for a fault.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use crate::telemetry::LogBuffer;

/// A text that is written when somebody asks for it.
type Written = Pin<Box<dyn Future<Output = String> + Send>>;

/// Cheap to clone.
#[derive(Clone)]
pub struct Diagnostics {
    /// When it was started.
    pub started: Instant,
    /// The last lines of its log.
    pub log: LogBuffer,
    metrics: Arc<dyn Fn() -> Written + Send + Sync>,
}

impl Diagnostics {
    /// Of an agent that starts now. `metrics` writes its page.
    pub fn new<F>(log: LogBuffer, metrics: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = String> + Send + 'static,
    {
        let metrics = Arc::new(move || -> Written { Box::pin(metrics()) });
        Self { started: Instant::now(), log, metrics }
    }

    /// Its metrics page, in OpenMetrics' text form.
    pub async fn metrics(&self) -> String {
        (self.metrics)().await
    }
}

impl fmt::Debug for Diagnostics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Portrait").field("started", &self.started).finish_non_exhaustive()
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use Diagnostics as Portrait;
