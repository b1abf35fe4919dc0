//! Real servers from a Kubernetes: the endpoints of a service, listed once and then watched, so that its API server has next to nothing to do.

mod api;
mod endpoint_slices;
#[cfg(test)]
mod tests;

use std::time::Duration;

use lvsmesh_core::discovery::Targets;
use lvsmesh_core::model::KubernetesSource;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::source::Source;
use crate::external_clients::http::Lines;
use crate::external_clients::secret_files::Secrets;
use api::{Api, InCluster, Lost};
use endpoint_slices::{Slices, WatchEvent};

/// The server ends a watch after so long, and the next one goes on from there.
const WATCH: Duration = Duration::from_secs(60);

/// After a failure, or where nobody may watch.
const REST: Duration = Duration::from_secs(5);

/// What follows a change within that time belongs to the same snapshot.
const PAUSE: Duration = Duration::from_millis(200);

/// A service whose endpoints are known as long as the watch goes on.
#[derive(Debug)]
pub(super) struct Kubernetes {
    api: Api,
    port: Option<String>,
    /// `None`: they have to be listed.
    slices: Option<Slices>,
    watch: Option<Lines>,
}

impl Kubernetes {
    pub(super) fn new(source: &KubernetesSource, secrets: &Secrets) -> Self {
        Self::within(InCluster::of_this_process(), source, secrets)
    }

    fn within(inside: InCluster, source: &KubernetesSource, secrets: &Secrets) -> Self {
        let api = Api::new(inside, source, secrets);
        Self { api, port: source.port.clone(), slices: None, watch: None }
    }
}

/// Returns when there are changes, all of which are taken. Cancel safe: what was heard is in `slices`.
async fn change(api: &Api, slices: &mut Slices, watch: &mut Option<Lines>) -> Result<(), Lost> {
    let mut end: Option<Instant> = None;
    loop {
        let open = match watch {
            Some(open) => open,
            None => watch.insert(api.watch(slices.version(), WATCH).await?),
        };
        let line = match end {
            Some(end) => match timeout_at(end, open.next()).await {
                Ok(line) => line,
                Err(_) => return Ok(()),
            },
            // A machine that vanishes closes no connection.
            None => timeout(WATCH + REST, open.next()).await.unwrap_or(Ok(None)),
        };
        let Ok(Some(line)) = line else {
            *watch = None;
            if end.is_some() {
                return Ok(());
            }
            sleep(PAUSE).await;
            continue;
        };
        match slices.hear(&line) {
            WatchEvent::Change => _ = end.get_or_insert(Instant::now() + PAUSE),
            WatchEvent::Nothing => {}
            WatchEvent::Lost(reason) => return Err(Lost { reason, for_good: false }),
        }
    }
}

impl Source for Kubernetes {
    async fn due(&mut self) {
        let Some(slices) = &mut self.slices else { return sleep(REST).await };
        if let Err(Lost { reason, for_good }) = change(&self.api, slices, &mut self.watch).await {
            tracing::debug!(reason, "relisting EndpointSlices");
            (self.slices, self.watch) = (None, None);
            sleep(if for_good { REST } else { PAUSE }).await;
        }
    }

    async fn snapshot(&mut self) -> Result<Targets, String> {
        let slices = match &self.slices {
            Some(slices) => slices,
            None => self.slices.insert(self.api.list().await?),
        };
        slices.targets(self.port.as_deref()).map_err(|reason| self.api.failed(&reason))
    }
}
