//! Checks whether this director reaches the client networks. A link can have carrier and still be in the wrong VLAN.
//!
//! Probes each VIP group's `arbiters`, or else its interface's default gateways, with ARP and neighbour discovery, and
//! publishes whether any of them responds. [`lvsmesh_core::director_ranking`] compares the results between directors.

mod probe;
mod reception;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::kernel_planner::Interfaces;
use lvsmesh_core::model::{NoQuorum, Vip};
use lvsmesh_kernel::gateway::gateways;
use lvsmesh_kernel::interface::look_up;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::fleet::held_sets::groups_allowed_on;
use crate::fleet::local_service_health::{Observer, UplinkSenders};
use crate::raft::RaftHandle;
use probe::{Probe, Target};
use reception::ReceiveMonitor;

pub use crate::released_paths::aliases::controllers_uplinks::*;

/// Interval between probes. Shorter than [`lvsmesh_core::director_ranking::CONFIRM_DELAY`], so that all directors
/// detect a dead gateway before one of them acts.
const PROBE_INTERVAL: Duration = Duration::from_millis(400);

/// Interval at which the probe targets are recomputed from routes and addresses.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// Continuously probes the gateway or arbiters of each VIP group, and publishes the results to `senders`.
pub(crate) async fn probe_uplinks(
    raft: RaftHandle,
    interfaces: Interfaces,
    observer: Observer,
    senders: UplinkSenders,
) {
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut uplinks, mut reception, mut groups) =
        (Uplinks::default(), ReceiveMonitor::default(), Vec::new());
    let (mut document, mut resolved_at) = (Arc::default(), Instant::now());
    loop {
        ticks.tick().await;
        let state = Arc::clone(&raft.state.borrow().state);
        if !Arc::ptr_eq(&document, state.document()) || resolved_at.elapsed() >= RESOLVE_INTERVAL {
            (document, resolved_at) = (Arc::clone(state.document()), Instant::now());
            // A single director needs no probes, because there is no other director to rank it against.
            let has_other_directors =
                state.members().filter(|member| member.is_director()).count() > 1;
            let own_id = raft.status.borrow().id;
            let probed =
                if has_other_directors { groups_allowed_on(&state, own_id) } else { Vec::new() };
            groups = interfaces.vips(&probed);
            uplinks.resolve_targets(&groups);
            let without_probe = groups.iter().filter(|vip| !uplinks.has_probe(&vip.name));
            senders
                .groups_without_probe
                .send_replace(without_probe.map(|vip| vip.name.clone()).collect());
        }
        let mut connected = uplinks.run_probe_round();
        // A default route that no director has any more was removed on purpose.
        let lost = uplinks
            .groups_without_gateway
            .iter()
            .filter(|group| observer.other_director_reaches_gateway(group));
        connected.extend(lost.map(|group| (group.clone(), false)));
        let needed: &[Vip] =
            if document.fleet.no_quorum == NoQuorum::Strict { &[] } else { &groups };
        senders.receiving_groups.send_replace(reception.poll_counters(needed));
        let deaf =
            connected.iter().filter(|(group, up)| !**up && reception.has_no_recent_rx(group));
        senders.deaf_groups.send_replace(deaf.map(|(group, _)| group.clone()).collect());
        senders.uplink_reachability.send_if_modified(|current| {
            *current != connected && {
                *current = connected;
                true
            }
        });
    }
}

/// Probes for all VIP groups. Groups with the same interface and arbiters share a probe.
#[derive(Debug, Default)]
struct Uplinks {
    targets_by_group: BTreeMap<String, Target>,
    probes: BTreeMap<Target, Probe>,
    /// Interfaces that have had a default gateway since the agent started.
    interfaces_with_gateway: BTreeSet<String>,
    /// VIP groups whose interface has lost its default gateway.
    groups_without_gateway: BTreeSet<String>,
}

impl Uplinks {
    fn resolve_targets(&mut self, groups: &[Vip]) {
        let vips: BTreeSet<IpAddr> = groups.iter().flat_map(|vip| vip.addresses.clone()).collect();
        let mut targets: BTreeMap<(&str, &[IpAddr]), Option<Target>> = BTreeMap::new();
        self.targets_by_group.clear();
        self.groups_without_gateway.clear();
        for vip in groups {
            let target = targets.entry((&vip.interface, &vip.arbiters)).or_insert_with(|| {
                let listed = Some(vip.arbiters.clone()).filter(|listed| !listed.is_empty());
                Target::resolve(
                    &vip.interface,
                    &listed.unwrap_or_else(|| gateways(&vip.interface)),
                    &vips,
                )
            });
            self.targets_by_group.extend(target.clone().map(|target| (vip.name.clone(), target)));
            // Routes and rules of the document exist only on the holder.
            if vip.arbiters.is_empty()
                && groups.iter().all(|vip| vip.routes.is_empty() && vip.rules.is_empty())
            {
                if target.is_some() {
                    self.interfaces_with_gateway.insert(vip.interface.clone());
                } else if self.interfaces_with_gateway.contains(&vip.interface)
                    && look_up(&vip.interface).is_ok()
                {
                    self.groups_without_gateway.insert(vip.name.clone());
                }
            }
        }
        let mut previous_probes = std::mem::take(&mut self.probes);
        for target in targets.into_values().flatten() {
            if self.probes.contains_key(&target) {
                continue;
            }
            match previous_probes.remove(&target).map_or_else(|| Probe::open(&target), Ok) {
                Ok(probe) => drop(self.probes.insert(target, probe)),
                Err(error) => {
                    tracing::debug!(?target, %error, "cannot probe the gateways or arbiters that test this director's connectivity");
                }
            }
        }
    }

    fn has_probe(&self, group: &str) -> bool {
        self.targets_by_group.get(group).is_some_and(|target| self.probes.contains_key(target))
    }

    /// Reads the replies and sends the next probes. Returns the connectivity of each VIP group that has a result.
    fn run_probe_round(&mut self) -> BTreeMap<String, bool> {
        let results: BTreeMap<&Target, bool> = self
            .probes
            .iter_mut()
            .filter_map(|(target, probe)| Some((target, probe.run_probe_round(target)?)))
            .collect();
        let group_result =
            |(group, target): (&String, &Target)| Some((group.clone(), *results.get(target)?));
        self.targets_by_group.iter().filter_map(group_result).collect()
    }
}
