//! Checks whether this director reaches the client networks. A link can have carrier and still be in the wrong VLAN.
//!
//! Probes each VIP group's `arbiters`, or else its interface's gateways, or else other members, with ARP and neighbour
//! discovery, and publishes whether any of them responds. [`Uplink`] decides that, and
//! [`lvsmesh_core::failover::director_ranking`] compares the results between directors.
//!
//! [`Uplink`]: lvsmesh_core::failover::Uplink

mod gateways;
mod own_senders;
mod probe;
mod reception;
mod segment;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::failover::{Inquiries, Inquiry, PROBE_INTERVAL};
use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{NoQuorum, NodeId, Vip};
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::look_up;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::fleet::local::local_service_health::{Observer, UplinkSenders};
use crate::fleet::sets::held_sets::groups_allowed_on;
use crate::lease::GroupStatus;
use crate::lease::{LeaseCommand, LeaseHandle};
use crate::raft::RaftHandle;
use crate::watch_channel::send_if_changed;
use gateways::{NextHops, route_gateways};
use probe::Probe;
use reception::ReceiveMonitor;
use segment::{Candidates, Members, Segment};

/// Interval at which the probe targets are recomputed from routes and addresses.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);

/// Continuously probes the network of each VIP group, and publishes the results to `senders`.
pub(crate) async fn probe_uplinks(
    raft: RaftHandle,
    lease: LeaseHandle,
    interfaces: Interfaces,
    observer: Observer,
    senders: UplinkSenders,
) {
    let mut ticks = interval(PROBE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut uplinks, mut reception, mut groups) =
        (Uplinks::default(), ReceiveMonitor::default(), Vec::new());
    let (mut document, mut resolved_at, mut members) =
        (Arc::default(), Instant::now(), Members::default());
    let (own_id, mut inquiries) = (raft.status.borrow().id, observer.evidence.others.subscribe());
    loop {
        let delay = uplinks.deadline().map(|due| due.remaining(raw_now()));
        let is_round = tokio::select! {
            biased;
            _ = ticks.tick() => true,
            () = sleep(delay.unwrap_or_default()), if delay.is_some() => false,
            Ok(()) = inquiries.changed() => false,
        };
        let (state, others) = (Arc::clone(&raft.state.borrow().state), inquiries.borrow().clone());
        if is_round
            && (members.update(&state, own_id, &others)
                || !Arc::ptr_eq(&document, state.document())
                || resolved_at.elapsed() >= RESOLVE_INTERVAL)
        {
            (document, resolved_at) = (Arc::clone(state.document()), Instant::now());
            // A single director needs no probes, because there is no other director to rank it against.
            let has_other_directors =
                state.members().filter(|member| member.is_director()).count() > 1;
            let probed =
                if has_other_directors { groups_allowed_on(&state, own_id) } else { Vec::new() };
            groups = interfaces.vips(&probed);
            let declared = interfaces.vips(&state.declared_document().vips);
            let claimed = lease.status.borrow().claimed_groups().cloned().collect();
            uplinks.resolve_targets(&groups, &declared, &claimed, &members);
            own_senders::publish(&groups, &lease, &observer.evidence);
        }
        let answered_elsewhere =
            uplinks.record_other_directors(|group| observer.other_director_reaches_gateway(group));
        let inquiry = uplinks.step(is_round, lease.counters.promise.get(), (own_id, &others));
        send_if_changed(
            &observer.evidence.groups_with_clients,
            uplinks.watch_clients(&groups, &lease),
        );
        uplinks.report_repairs(&lease);
        let mut connected = uplinks.results(true);
        // A default route that no director has any more was removed on purpose.
        let lost = uplinks.groups_without_gateway.intersection(&answered_elsewhere);
        connected.extend(lost.map(|group| (group.clone(), false)));
        connected.retain(|group, _| {
            answered_elsewhere.contains(group)
                || !uplinks.probe(group).is_some_and(Probe::may_be_ignored)
        });
        if is_round {
            let without_probe = groups.iter().filter(|vip| !uplinks.probes_gateway(&vip.name));
            let without_probe = without_probe.map(|vip| vip.name.clone()).collect();
            send_if_changed(&senders.groups_without_probe, without_probe);
            let needed: &[Vip] = if state.no_quorum() == NoQuorum::Strict { &[] } else { &groups };
            senders.receiving_groups.send_replace(reception.poll_counters(needed));
            let deaf =
                connected.iter().filter(|(group, up)| !**up && reception.has_no_recent_rx(group));
            senders.deaf_groups.send_replace(deaf.map(|(group, _)| group.clone()).collect());
        }
        send_if_changed(&senders.uplink_reachability, connected);
        let reaches_members = uplinks.results(false);
        observer.evidence.forced_groups.send_modify(|forced| {
            forced.retain(|group| reaches_members.get(group) == Some(&false));
        });
        send_if_changed(&senders.member_reachability, reaches_members);
        send_if_changed(&observer.evidence.uplinks, inquiry);
    }
}

/// An interface and its explicit `arbiters`.
type ProbeKey = (String, Vec<IpAddr>);

/// Probes for all VIP groups. Groups with the same interface and arbiters share a probe.
#[derive(Debug, Default)]
struct Uplinks {
    keys_by_group: BTreeMap<String, ProbeKey>,
    probes: BTreeMap<ProbeKey, Probe>,
    /// This director's address on each segment, also where it probes nothing.
    own_addresses: BTreeSet<IpAddr>,
    /// Interfaces that have had a default gateway since the agent started, or last routed through another holder.
    interfaces_with_gateway: BTreeSet<String>,
    /// VIP groups whose interface has lost its default gateway.
    groups_without_gateway: BTreeSet<String>,
}

impl Uplinks {
    /// Opens the probes for `groups`. `declared` has all of the fleet's VIP groups, and `claimed` names this director's.
    fn resolve_targets(
        &mut self,
        groups: &[Vip],
        declared: &[Vip],
        claimed: &BTreeSet<String>,
        members: &Members,
    ) {
        let key = |vip: &Vip| (vip.name.clone(), (vip.interface.clone(), vip.arbiters.clone()));
        self.keys_by_group = groups.iter().map(key).collect();
        let vips = declared.iter().flat_map(|vip| &vip.addresses).copied().collect();
        let mut segments = BTreeMap::new();
        let mut routes_through_holder = false;
        for key @ (interface, arbiters) in self.keys_by_group.values().collect::<BTreeSet<_>>() {
            let Ok(link) = look_up(interface) else { continue };
            let next_hops = NextHops::read(interface, declared);
            routes_through_holder |= next_hops.groups.iter().any(|group| !claimed.contains(group));
            let route_gateways = &route_gateways(interface, groups, declared);
            let candidates = Candidates { arbiters, gateways: &next_hops.gateways, route_gateways };
            segments.extend(
                Segment::new(&link, &vips, candidates, members).map(|it| (key.clone(), it)),
            );
        }
        self.own_addresses = segments.values().filter_map(|it| it.neighbours.own).collect();
        if routes_through_holder {
            // A notify script may have replaced the default route that this director had as the holder.
            self.interfaces_with_gateway.clear();
        }
        self.find_lost_gateways(groups, &segments);
        let mut previous = std::mem::take(&mut self.probes);
        for (key, segment) in
            segments.into_iter().filter(|(_, it)| !it.neighbours.references.is_empty())
        {
            match Probe::open(segment, previous.remove(&key)) {
                Ok(probe) => drop(self.probes.insert(key, probe)),
                Err(error) => {
                    tracing::debug!(interface = key.0, %error, "cannot probe this director's connectivity");
                }
            }
        }
    }

    fn find_lost_gateways(&mut self, groups: &[Vip], segments: &BTreeMap<ProbeKey, Segment>) {
        self.groups_without_gateway.clear();
        // Routes and rules of the document exist only on the holder.
        let has_routes = groups.iter().any(|vip| !vip.routes.is_empty() || !vip.rules.is_empty());
        for (group, key) in self
            .keys_by_group
            .iter()
            .filter(|(_, (_, arbiters))| arbiters.is_empty() && !has_routes)
        {
            match segments.get(key).map(|segment| segment.neighbours.has_gateway) {
                Some(true) => _ = self.interfaces_with_gateway.insert(key.0.clone()),
                Some(false) if self.interfaces_with_gateway.contains(&key.0) => {
                    self.groups_without_gateway.insert(group.clone());
                }
                Some(false) | None => {}
            }
        }
    }

    fn probe(&self, group: &str) -> Option<&Probe> {
        self.probes.get(self.keys_by_group.get(group)?)
    }

    fn probes_gateway(&self, group: &str) -> bool {
        self.probe(group).is_some_and(|probe| probe.has_gateway() && !probe.may_be_ignored())
    }

    /// Tells the probes whose references answer another director. Returns the VIP groups for which that is so.
    fn record_other_directors(&mut self, is_answered: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let answered = self.keys_by_group.iter().filter(|(group, _)| is_answered(group));
        let (groups, keys): (BTreeSet<String>, BTreeSet<&ProbeKey>) =
            answered.map(|(group, key)| (group.clone(), key)).unzip();
        for (key, probe) in &mut self.probes {
            probe.uplink.record_other_directors(keys.contains(key));
        }
        groups
    }

    fn deadline(&self) -> Option<Mono> {
        self.probes.values().filter_map(|probe| probe.uplink.deadline()).min()
    }

    /// Reads the replies and sends the probes that are due. Returns this director's questions and answers.
    fn step(
        &mut self,
        is_round: bool,
        promise: Duration,
        inquiries: (NodeId, &Inquiries),
    ) -> Inquiry {
        let mut inquiry = Inquiry { addresses: self.own_addresses.clone(), ..Inquiry::default() };
        for ((interface, arbiters), probe) in &mut self.probes {
            probe.uplink.promise = promise;
            probe.uplink.has_arbiters = !arbiters.is_empty();
            probe.step(interface, is_round, inquiries);
            inquiry.merge(probe.uplink.inquiry());
        }
        inquiry
    }

    /// Watches for the clients' traffic wherever the members are silent. Returns the held VIP groups that have clients.
    fn watch_clients(&mut self, groups: &[Vip], lease: &LeaseHandle) -> BTreeSet<String> {
        let is_held = |vip: &&Vip| {
            lease.status.borrow().groups.get(&vip.name).is_some_and(GroupStatus::is_claimed)
        };
        let mut with_clients = BTreeSet::new();
        for (key, probe) in &mut self.probes {
            let is_on_segment = |vip: &&Vip| self.keys_by_group.get(&vip.name) == Some(key);
            let held = || groups.iter().filter(is_on_segment).filter(is_held);
            probe.watch_traffic(|| held().flat_map(|vip| vip.addresses.clone()).collect());
            if probe.uplink.has_clients() {
                with_clients.extend(held().map(|vip| vip.name.clone()));
            }
        }
        with_clients
    }

    fn report_repairs(&mut self, lease: &LeaseHandle) {
        for (key, probe) in &mut self.probes {
            if probe.uplink.take_returned_director() {
                let groups = self.keys_by_group.iter().filter(|(_, it)| *it == key);
                let groups = groups.map(|(group, _)| group.clone()).collect();
                lease.inputs.send_command(LeaseCommand::SegmentRepaired(groups));
            }
        }
    }

    /// Returns the connectivity of each VIP group that has a result, and that has a gateway or not.
    fn results(&self, has_gateway: bool) -> BTreeMap<String, bool> {
        let result = |(group, key): (&String, &ProbeKey)| {
            let probe = self.probes.get(key).filter(|probe| probe.has_gateway() == has_gateway)?;
            Some((group.clone(), probe.uplink.is_connected()?))
        };
        self.keys_by_group.iter().filter_map(result).collect()
    }
}
