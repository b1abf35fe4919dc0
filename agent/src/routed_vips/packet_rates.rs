//! Packets a second of each routed group. The kernel's own average takes half a minute to reach 0, which is too long for a drain.

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::plan::ServiceKey;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::Ipvs;
use tokio::time::sleep;

use super::task_context::Shared;

const INTERVAL: Duration = Duration::from_secs(2);

pub(super) async fn measure(shared: &Shared) {
    let mut before = BTreeMap::new();
    loop {
        shared.until_needed().await;
        let now = packets().await.unwrap_or_default();
        // A counter that is lower was zeroed in between.
        let new = |key: &ServiceKey| {
            Some(now.get(key)?.checked_sub(*before.get(key)?).unwrap_or(now[key]))
        };
        let rates: BTreeMap<String, u64> = (shared
            .task
            .rounds
            .borrow()
            .iter()
            .flat_map(|round| &round.tables))
        .map(|(group, table)| {
            (
                group.clone(),
                table.services.iter().filter_map(new).sum::<u64>().div_ceil(INTERVAL.as_secs()),
            )
        })
        .collect();
        shared.task.routes.send_modify(|routes| routes.rates = rates);
        before = now;
        sleep(INTERVAL).await;
    }
}

async fn packets() -> Result<BTreeMap<ServiceKey, u64>, KernelError> {
    let services = Ipvs::open().await?.services_with_statistics().await?;
    Ok(services.into_iter().map(|(key, (_, counted))| (key, counted.packets_in)).collect())
}
