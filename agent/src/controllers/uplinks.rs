//! Finds out whether this director reaches the client networks: a link can have carrier and still be in the wrong VLAN.
//!
//! *In*: the VIP groups, and ARP and neighbour discovery replies of their `arbiters`, or else of their interfaces' default gateways. *Out*: by group,
//! whether any of those answers. [`lvsmesh_core::director_ranking`] compares that with the other directors.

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
use tokio_util::sync::CancellationToken;

use crate::fleet::local_service_health::Observer;
use crate::raft::RaftHandle;
use probe::{Probe, Target};
use reception::Reception;

/// Between two requests. Shorter than [`lvsmesh_core::director_ranking::CONFIRM`], so that all directors notice a dead gateway before one of them acts.
const INTERVAL: Duration = Duration::from_millis(400);

/// Between two looks at routes and addresses.
const RESOLVE: Duration = Duration::from_secs(5);

/// Runs until `shutdown` is cancelled.
pub async fn run(
    raft: RaftHandle,
    interfaces: Interfaces,
    observer: Observer,
    shutdown: CancellationToken,
) {
    shutdown.run_until_cancelled(keep(&raft, &interfaces, &observer)).await;
}

async fn keep(raft: &RaftHandle, interfaces: &Interfaces, observer: &Observer) {
    let mut ticks = interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut uplinks, mut reception, mut groups) =
        (Uplinks::default(), Reception::default(), Vec::new());
    let (mut document, mut resolved) = (Arc::default(), Instant::now());
    loop {
        ticks.tick().await;
        let state = Arc::clone(&raft.state.borrow().state);
        if !Arc::ptr_eq(&document, state.document()) || resolved.elapsed() >= RESOLVE {
            (document, resolved) = (Arc::clone(state.document()), Instant::now());
            // A lone director has nobody to be compared with.
            let compared = state.members().filter(|member| member.is_director()).count() > 1;
            groups =
                interfaces.vips(&document.held().filter(|_| compared).cloned().collect::<Vec<_>>());
            uplinks.resolve(&groups);
        }
        let mut connected = uplinks.step();
        // A default route that no director has any more was removed on purpose.
        let lost =
            uplinks.lost_routes.iter().filter(|group| observer.is_connected_elsewhere(group));
        connected.extend(lost.map(|group| (group.clone(), false)));
        let needed: &[Vip] =
            if document.fleet.no_quorum == NoQuorum::Strict { &[] } else { &groups };
        observer.received.send_replace(reception.read(needed));
        observer
            .deaf
            .send_replace(connected.iter().any(|(group, up)| !up && reception.is_silent(group)));
        observer.connected.send_if_modified(|known| {
            *known != connected && {
                *known = connected;
                true
            }
        });
    }
}

/// Groups on one interface with the same arbiters share a probe.
#[derive(Debug, Default)]
struct Uplinks {
    groups: BTreeMap<String, Target>,
    probes: BTreeMap<Target, Probe>,
    /// Interfaces that have had a default gateway since the agent started.
    routed: BTreeSet<String>,
    /// Groups whose interface has none any more.
    lost_routes: BTreeSet<String>,
}

impl Uplinks {
    fn resolve(&mut self, groups: &[Vip]) {
        let vips: BTreeSet<IpAddr> = groups.iter().flat_map(|vip| vip.addresses.clone()).collect();
        let mut targets: BTreeMap<(&str, &[IpAddr]), Option<Target>> = BTreeMap::new();
        self.groups.clear();
        self.lost_routes.clear();
        for vip in groups {
            let target = targets.entry((&vip.interface, &vip.arbiters)).or_insert_with(|| {
                let listed = Some(vip.arbiters.clone()).filter(|listed| !listed.is_empty());
                Target::find(
                    &vip.interface,
                    &listed.unwrap_or_else(|| gateways(&vip.interface)),
                    &vips,
                )
            });
            self.groups.extend(target.clone().map(|target| (vip.name.clone(), target)));
            // Routes and rules of the document exist only on the holder.
            if vip.arbiters.is_empty()
                && groups.iter().all(|vip| vip.routes.is_empty() && vip.rules.is_empty())
            {
                if target.is_some() {
                    self.routed.insert(vip.interface.clone());
                } else if self.routed.contains(&vip.interface) && look_up(&vip.interface).is_ok() {
                    self.lost_routes.insert(vip.name.clone());
                }
            }
        }
        let mut before = std::mem::take(&mut self.probes);
        for target in targets.into_values().flatten() {
            if self.probes.contains_key(&target) {
                continue;
            }
            match before.remove(&target).map_or_else(|| Probe::open(&target), Ok) {
                Ok(probe) => drop(self.probes.insert(target, probe)),
                Err(error) => {
                    tracing::debug!(?target, %error, "cannot probe the gateways or arbiters that test this director's connectivity");
                }
            }
        }
    }

    /// Reads replies, sends the next requests, and returns what is known by group.
    fn step(&mut self) -> BTreeMap<String, bool> {
        let results: BTreeMap<&Target, bool> = self
            .probes
            .iter_mut()
            .filter_map(|(target, probe)| Some((target, probe.step(target)?)))
            .collect();
        let known =
            |(group, target): (&String, &Target)| Some((group.clone(), *results.get(target)?));
        self.groups.iter().filter_map(known).collect()
    }
}
