//! Kubernetes discovery: lists a service's EndpointSlices once and then watches them, to minimize API server load.

mod api;
mod endpoint_slices;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::KubernetesSource;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::source::Source;
use crate::blocking::queue;
use crate::external_clients::http::Lines;
use crate::external_clients::secret_files::Secrets;
use api::{Api, ApiError, InClusterConfig, KubernetesError, WatchError};
use endpoint_slices::{Slices, WatchEvent};

/// The API server ends a watch after this time. The next watch resumes from the last resource version.
const WATCH_TIMEOUT: Duration = Duration::from_secs(5);
/// A server that has not ended a watch after this time is hung.
const HANG_TIMEOUT: Duration = Duration::from_secs(8);

/// Delay after a failed list or a refused watch.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Changes within this time after the first change go into the same snapshot.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(200);

/// Discovery source that watches a Kubernetes service.
#[derive(Debug)]
pub(super) struct Kubernetes {
    api: Api,
    port_name: Option<String>,
    /// Cached EndpointSlices. If `None`, the next snapshot lists them from the API server.
    slices: Option<Arc<Slices>>,
    watch_stream: Option<Lines>,
}

impl Kubernetes {
    pub(super) fn new(source: &KubernetesSource, secrets: &Secrets) -> Self {
        Self::with_in_cluster_config(InClusterConfig::from_env(), source, secrets)
    }

    fn with_in_cluster_config(
        in_cluster: InClusterConfig,
        source: &KubernetesSource,
        secrets: &Secrets,
    ) -> Self {
        let api = Api::new(in_cluster, source, secrets);
        Self { api, port_name: source.port.clone(), slices: None, watch_stream: None }
    }
}

/// Waits for a batch of changes and applies them to `slices`. Cancel safe: each event is applied on receipt.
async fn wait_for_changes(
    api: &Api,
    slices: &mut Slices,
    watch: &mut Option<Lines>,
) -> Result<(), WatchError> {
    let mut batch_deadline: Option<Instant> = None;
    loop {
        let stream = match watch {
            Some(stream) => stream,
            None => watch.insert(api.watch(slices.resource_version(), WATCH_TIMEOUT).await?),
        };
        let line = match batch_deadline {
            Some(batch_deadline) => match timeout_at(batch_deadline, stream.next()).await {
                Ok(line) => line,
                Err(_) => return Ok(()),
            },
            // Time out, because a dead server does not close its connection.
            None => timeout(HANG_TIMEOUT, stream.next()).await.unwrap_or(Ok(None)),
        };
        let Ok(Some(line)) = line else {
            *watch = None;
            if batch_deadline.is_some() {
                return Ok(());
            }
            sleep(DEBOUNCE_DELAY).await;
            continue;
        };
        match slices.apply_watch_event(&line) {
            WatchEvent::Changed => {
                _ = batch_deadline.get_or_insert(Instant::now() + DEBOUNCE_DELAY);
            }
            WatchEvent::Unchanged => {}
            WatchEvent::RelistNeeded(reason) => {
                return Err(WatchError {
                    reason: ApiError::WatchEvent(reason),
                    is_permanent: false,
                });
            }
        }
    }
}

impl Source for Kubernetes {
    type Error = KubernetesError;

    async fn wait_until_due(&mut self) {
        let Some(slices) = &mut self.slices else { return sleep(RETRY_DELAY).await };
        if let Err(WatchError { reason, is_permanent }) =
            wait_for_changes(&self.api, Arc::make_mut(slices), &mut self.watch_stream).await
        {
            tracing::debug!(reason = reason.to_string(), "relisting EndpointSlices");
            (self.slices, self.watch_stream) = (None, None);
            sleep(if is_permanent { RETRY_DELAY } else { DEBOUNCE_DELAY }).await;
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, KubernetesError> {
        let slices = match &self.slices {
            Some(slices) => slices,
            None => self.slices.insert(Arc::new(self.api.list().await?)),
        };
        let slices = Arc::clone(slices);
        let port_name = self.port_name.clone();
        let found = queue::DISCOVERY
            .run(slices.estimated_len(), move || slices.targets(port_name.as_deref()));
        found.await.map_err(|error| self.api.error_with_url(error.into()))
    }

    fn is_certainly_empty(&self) -> bool {
        self.slices.as_deref().is_some_and(Slices::exist_and_are_empty)
    }
}
