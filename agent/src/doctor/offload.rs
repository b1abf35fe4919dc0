//! Finds large receive offload on the devices that receive the services' packets.

use lvsmesh_core::doctor::network::{lro_finding, service_interfaces};
use lvsmesh_core::doctor::{Finding, Purpose};
use lvsmesh_core::state::State;
use lvsmesh_kernel::offload::{LRO, devices_with_feature};

use super::Doctor;

impl Doctor {
    pub(super) async fn offload_findings(&self, state: &State, purpose: &Purpose) -> Vec<Finding> {
        let Some(member) = state.member(self.fleet.identity.id) else { return Vec::new() };
        let interfaces =
            service_interfaces(state.document(), member, &self.config.interfaces, &purpose.uplinks);
        if interfaces.is_empty() {
            return Vec::new();
        }
        let devices = devices_with_feature(&interfaces, LRO).await.unwrap_or_default();
        devices.iter().map(|device| lro_finding(device)).collect()
    }
}
