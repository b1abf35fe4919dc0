//! Converts the result of a failure simulation to its form in the public API.

use lvsmesh_core::change::preview::SimulatedSet;
use lvsmesh_core::change::preview::Simulation;
use lvsmesh_core::kernel_target::{RealServerView, ServiceView};

use super::saturating_u32;
use crate::v1;

impl From<Simulation> for v1::Simulation {
    fn from(simulation: Simulation) -> Self {
        let Simulation {
            holder,
            voters,
            living,
            services,
            unnoticed,
            routed,
            all_routed,
            outage,
            sets,
        } = simulation;
        let routed =
            routed.into_iter().map(|(vip, directors)| v1::SimulatedRoutes { vip, directors });
        Self {
            holder: holder.unwrap_or_default(),
            voters: saturating_u32(voters),
            living_voters: saturating_u32(living),
            services: services.iter().map(simulated_service).collect(),
            unnoticed,
            routed: routed.collect(),
            all_routed,
            outage: outage.map_or_default(|outage| outage.to_string()),
            sets: sets.into_iter().map(simulated_set).collect(),
        }
    }
}

fn simulated_set(set: SimulatedSet) -> v1::SimulatedSet {
    v1::SimulatedSet {
        name: set.name.as_str().to_owned(),
        holder: set.holder.unwrap_or_default(),
        outage: set.outage.map_or_default(|outage| outage.to_string()),
        unready: set.unready.into_iter().collect(),
    }
}

fn simulated_service(service: &ServiceView) -> v1::SimulatedService {
    let real_server = |real: &RealServerView| v1::RealServerStatus {
        address: real.address.to_string(),
        weight: real.weight,
        serving: real.serving,
        reason: real.reason.clone().unwrap_or_default(),
        ..v1::RealServerStatus::default()
    };
    v1::SimulatedService {
        name: service.name.clone(),
        ready: saturating_u32(service.ready()),
        real_servers: service.real_servers.iter().map(real_server).collect(),
        sorry_pool: service.active_sorry_pool().map_or_default(|it| it.pool.clone()),
    }
}
