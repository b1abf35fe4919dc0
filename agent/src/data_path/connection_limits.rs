//! Samples the connection counts of the forwarded services that have a connection limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::service_names_by_key;
use lvsmesh_core::verdict::data_path::{ConnectionLimits, limited_services};
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::ipvs::{Ipvs, Listing};
use tokio::time::sleep;

use super::DataPath;
use crate::watch_channel::send_if_changed;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(3);

impl DataPath {
    /// Publishes the services whose real servers are all full. Never returns.
    pub(super) async fn watch_connection_limits(&self) {
        let mut limits = ConnectionLimits::default();
        loop {
            sleep(SAMPLE_INTERVAL).await;
            let names = self.limited_service_names();
            let listing = list(names.keys().copied().collect()).await.unwrap_or_else(|error| {
                tracing::debug!(error = chain(&error), "cannot read the IPVS counters");
                Listing::default()
            });
            limits.observe(raw_now(), &listing.table, &listing.counters);
            let full = limits.full_services().filter_map(|key| names.get(key).cloned());
            send_if_changed(&self.full_services, full.collect());
        }
    }

    fn limited_service_names(&self) -> BTreeMap<ServiceKey, String> {
        let state = self.fleet.serving.state();
        let groups = self.forwarded_groups(&state);
        let forwarded =
            limited_services(state.document()).filter(|it| groups.contains_key(&it.vip));
        let limited: BTreeSet<&str> = forwarded.map(|it| it.name.as_str()).collect();
        if limited.is_empty() {
            return BTreeMap::new();
        }
        let names = service_names_by_key(&state).into_iter().filter(|(_, it)| limited.contains(it));
        names.map(|(key, name)| (key, name.to_owned())).collect()
    }
}

async fn list(keys: BTreeSet<ServiceKey>) -> Result<Listing, KernelError> {
    if keys.is_empty() {
        return Ok(Listing::default());
    }
    Ipvs::open().await?.list_only(&keys).await
}
