//! Finds large receive offload on the devices that receive the services' packets.

use lvsmesh_core::doctor::network::{lro_finding, service_interfaces};
use lvsmesh_core::doctor::{Check, Finding, Purpose};
use lvsmesh_core::state::State;
use lvsmesh_kernel::offload::{LRO, devices_with_feature, interfaces_with_unused_feature};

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
        let stacked = interfaces_with_unused_feature(&interfaces, LRO).await.unwrap_or_default();
        let warnings = devices.iter().map(|device| lro_finding(device));
        warnings.chain(stacked.iter().map(|interface| unused_lro_note(interface))).collect()
    }
}

/// A bond or a bridge passes its setting on to a new port.
fn unused_lro_note(interface: &str) -> Finding {
    Finding::note(
        Check::Offload,
        format!(
            "{interface} has LRO on, which has no effect until it gets a port that supports it"
        ),
        format!("before you add one, run `ethtool -K {interface} lro off`"),
    )
}
