//! Samples the IPVS packet counters of each routed group.

use std::collections::BTreeMap;

use lvsmesh_core::command::Announcement;
use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::Sysctl;
use lvsmesh_core::routed_vips::{GroupTable, PacketCounters, PacketMeter};
use lvsmesh_kernel::ipvs::Ipvs;
use lvsmesh_kernel::sysctl;
use tokio::time::sleep;

use super::task_context::RoutedContext;

pub(super) async fn measure_packet_rates(shared: &RoutedContext) {
    let mut meters: BTreeMap<String, PacketMeter> = BTreeMap::new();
    loop {
        shared.wait_for_routed_group().await;
        let counters = read_packet_counters().await;
        let round = shared.handles.reconciler_rounds.borrow().clone();
        // The meter of a group that is gone or cannot be sampled is dropped.
        let mut previous = std::mem::take(&mut meters);
        shared.handles.routes.send_modify(|routes| {
            routes.packet_rates.clear();
            for (group, table) in round.iter().flat_map(|round| &round.tables) {
                let ready = routes
                    .routes_by_group
                    .get(group)
                    .is_none_or(|it| it.report.route.announcement == Announcement::Ready);
                let rate = group_counters(&counters, table).map(|counters| {
                    let meter = previous.remove(group).unwrap_or_default();
                    meters.entry(group.clone()).or_insert(meter).sample(counters, ready)
                });
                routes.packet_rates.insert(group.clone(), rate);
            }
        });
        sleep(PacketMeter::INTERVAL).await;
    }
}

fn group_counters(
    all_counters: &Result<PacketCounters, String>,
    table: &GroupTable,
) -> Result<PacketCounters, String> {
    match all_counters {
        Ok(all_counters) => Ok(table
            .services
            .iter()
            .filter_map(|key| Some((*key, *all_counters.get(key)?)))
            .collect()),
        // There is nothing to count, as on a kernel without IPVS.
        Err(_) if table.services.is_empty() || table.forwarded.is_empty() => {
            Ok(PacketCounters::new())
        }
        Err(reason) => Err(reason.clone()),
    }
}

async fn read_packet_counters() -> Result<PacketCounters, String> {
    if matches!(sysctl::read(&Sysctl("net/ipv4/vs/run_estimation".to_owned())), Ok(Some(0))) {
        return Err(
            "IPVS does not update its counters while the sysctl `run_estimation` is 0".to_owned()
        );
    }
    let services = async { Ipvs::open().await?.services_with_statistics().await };
    let services = services.await.map_err(|error| chain(&error))?;
    Ok(services.into_iter().map(|(key, (_, statistics))| (key, statistics.packets_in)).collect())
}
