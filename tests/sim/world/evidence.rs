//! Drives the production [`Uplink`] and [`ItemInquiries`]. Only the probes' replies and a tracked item are modelled.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::failover::director_ranking::{Fitness, Programs};
use lvsmesh_core::failover::{
    Inquiries, Inquiry, ItemInquiries, ItemRecord, Neighbours, PROBE_INTERVAL, Traffic, Uplink,
};
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::time::nanos;
use lvsmesh_core::vip_engine::Input;

use super::liveness::POLL_INTERVAL;
use super::sets::network_of;
use super::{MS, NODE_COUNT, Time, World};
use crate::site::{Accident, NETWORK_COUNT, Site};

pub(super) const TRACK_INTERVAL: Duration = Duration::from_secs(1);
/// Host numbers on a client network, besides the directors.
const GATEWAY: usize = 200;
pub(super) const WITNESS: usize = 100;
/// Time between two broadcasts that have nothing to do with the VIPs. They occur on both sides of a split.
const BROADCAST_INTERVAL: Time = 100 * MS;

/// How the site's hosts and items behave. By default they react at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    pub(super) gateway_delay: Time,
    /// Number of requests that the gateway ignores after each reply to a director.
    pub(super) gateway_skips: u64,
    /// Whether a member that is no director is on the client networks.
    pub(super) has_witness: bool,
    pub(super) lost_reports_permille: u64,
    /// The longest time that a fitness report takes. With 0, it arrives at once.
    pub(super) max_report_delay: Time,
    /// For each node: the time that its port adds to a probe and its reply.
    pub(super) link_delays: [Time; NODE_COUNT],
    /// Time between two packets of the clients, if they send any.
    pub(super) request_interval: Option<Time>,
    /// Whether the clients' traffic on the first network displaces half of the replies to its holder.
    pub(super) is_overloaded: bool,
    /// The director to which the default set fails back.
    pub(super) preferred: Option<usize>,
    /// For each node: how long its item's `fall` and `rise` take.
    pub(super) fall_and_rise: [(Time, Time); NODE_COUNT],
}

/// One agent's tests of its networks and its tracked item.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    uplinks: [Uplink; NETWORK_COUNT],
    next_round_at: Time,
    /// The replies on their way, each with its time of arrival and its network.
    replies: Vec<(Time, usize, IpAddr)>,
    gateway_requests: [u64; NETWORK_COUNT],
    received_packets: [u64; NETWORK_COUNT],
    /// What has arrived since the last step of each uplink.
    traffic: [Traffic; NETWORK_COUNT],
    item: ItemRecord,
    is_item_failing: bool,
    /// Since when the item's checks have contradicted `is_item_failing`.
    item_changed_at: Option<Time>,
    item_inquiries: ItemInquiries,
    others: Inquiries,
}

fn address(network: usize, host: usize) -> IpAddr {
    [10, u8::try_from(network).unwrap(), 0, u8::try_from(host).unwrap()].into()
}

impl Evidence {
    /// Sends a probe from `node` to `host`, and queues the reply if there is one.
    fn probe(
        &mut self,
        now: Time,
        (site, conditions): (&Site, &Conditions),
        (node, host, network): (usize, usize, usize),
    ) {
        if !site.can_send(node, network) || !site.can_receive(node, network) {
            return;
        }
        let delay = match host {
            GATEWAY => {
                let number = self.gateway_requests[network];
                self.gateway_requests[network] += 1;
                (site.reaches_gateway(node, network)
                    && number.is_multiple_of(conditions.gateway_skips + 1))
                .then_some(conditions.gateway_delay)
            }
            WITNESS => site.is_same_side(node, host, network).then_some(0),
            _ => (site.delivers(node, host, network) && site.delivers(host, node, network))
                .then_some(conditions.link_delays[host]),
        };
        let arrives_at = delay.map(|delay| now + delay + conditions.link_delays[node]);
        self.replies.extend(arrives_at.map(|at| (at, network, address(network, host))));
    }
}

impl World {
    pub(super) fn step_evidence(&mut self, node: usize) {
        let is_urgent = self.step_item(node)
            | (node < self.liveness_state().site.directors && self.step_uplinks(node));
        if is_urgent {
            self.wake_failover_controller(node);
        }
    }

    /// Checks the item, and returns whether that raises or answers a question.
    fn step_item(&mut self, node: usize) -> bool {
        let (now, local, state) = (self.now, self.local_time(node), self.liveness_state());
        let (fails, (fall, rise)) = (
            state.site.has_accident(Accident::Program { node }),
            state.conditions.fall_and_rise[node],
        );
        let evidence = &mut self.tasks_mut(node).evidence;
        let answers = evidence
            .item_inquiries
            .last_asked_at()
            .is_some_and(|at| !evidence.item.is_checked_since(at));
        evidence.item.record((local, local), !fails, TRACK_INTERVAL / 10, 2);
        evidence.item_changed_at =
            (fails != evidence.is_item_failing).then(|| evidence.item_changed_at.unwrap_or(now));
        let changes = evidence
            .item_changed_at
            .take_if(|at| now >= *at + if fails { fall } else { rise })
            .is_some();
        if changes {
            (evidence.is_item_failing, evidence.item.worsened_at) = (fails, fails.then_some(local));
        }
        answers || changes
    }

    fn neighbours(&self, node: usize, network: usize) -> Neighbours {
        let (state, is_enabled) = (self.liveness_state(), self.has_confirmations);
        let others = (0..state.site.directors).filter(|it| is_enabled && *it != node);
        let directors: BTreeSet<IpAddr> = others.map(|it| address(network, it)).collect();
        let has_gateway = self.segments.has_gateway;
        let references = match has_gateway {
            true => [address(network, GATEWAY)].into(),
            false => directors.iter().copied().chain([address(network, WITNESS)]).collect(),
        };
        Neighbours {
            own: is_enabled.then(|| address(network, node)),
            references,
            has_gateway,
            directors,
        }
    }

    /// Counts the clients' packets, the broadcasts and the other directors' probes that have arrived in the last
    /// interval.
    fn receive_traffic(&mut self, node: usize, network: usize) {
        let (now, state) = (self.now, self.liveness_state());
        let count = |interval: Time| now / interval - now.saturating_sub(POLL_INTERVAL) / interval;
        let has_clients =
            state.cached_holders[network] == Some(node) && state.site.hears_clients(node, network);
        let requests = state.conditions.request_interval.filter(|_| has_clients).map_or(0, count);
        let broadcasts =
            count(BROADCAST_INTERVAL) * u64::from(state.site.can_receive(node, network));
        let is_probed = count(nanos(PROBE_INTERVAL)) > 0
            && (0..state.site.directors)
                .any(|it| it != node && state.site.delivers(it, node, network));
        let is_for_held_vip = requests > 0 && self.claims_group(node, network);
        let evidence = &mut self.tasks_mut(node).evidence;
        evidence.received_packets[network] += requests + broadcasts + u64::from(is_probed);
        evidence.traffic[network].from_clients |= is_for_held_vip;
        evidence.traffic[network].from_directors |= is_probed;
    }

    /// Returns whether a result, a question or an answer has changed.
    fn step_uplinks(&mut self, node: usize) -> bool {
        let has_members = self.liveness_state().conditions.has_witness && self.has_confirmations;
        if !self.segments.has_gateway && !has_members {
            return false;
        }
        (0..NETWORK_COUNT).for_each(|network| self.receive_traffic(node, network));
        let (now, local) = (self.now, self.local_time(node));
        let evidence = &mut self.tasks_mut(node).evidence;
        let is_round = now >= evidence.next_round_at;
        let is_due = evidence.uplinks.iter().filter_map(Uplink::deadline).any(|due| due <= local);
        let is_asked =
            evidence.others.values().any(|it| !it.questions.is_empty() || !it.confirmed.is_empty());
        if is_round {
            evidence.next_round_at = now + nanos(PROBE_INTERVAL);
        }
        let mut has_changed = false;
        for network in (0..NETWORK_COUNT).filter(|_| is_round || is_due || is_asked) {
            has_changed |= self.step_uplink(node, network, is_round);
        }
        has_changed
    }

    fn step_uplink(&mut self, node: usize, network: usize, is_round: bool) -> bool {
        let (now, local, id) = (self.now, self.local_time(node), self.machines[node].id);
        let (neighbours, promise) =
            (self.neighbours(node, network), self.engine(node).lease().span().promise);
        let state = self.liveness_state.as_mut().expect("this run has a site");
        let is_lossy = state.conditions.is_overloaded
            && network == 0
            && state.cached_holders[network] == Some(node);
        let evidence = &mut state.agents[node].as_mut().expect("it runs").evidence;
        let (uplink, received) =
            (&mut evidence.uplinks[network], &mut evidence.received_packets[network]);
        let before = (uplink.is_connected(), uplink.inquiry());
        (uplink.neighbours, uplink.promise) = (neighbours, promise);
        let arrived = evidence.replies.extract_if(.., |(at, on, _)| *at <= now && *on == network);
        let arrived = arrived.filter(|_| !is_lossy || self.rng.chance_permille(500));
        uplink
            .record_replies(local, arrived.inspect(|_| *received += 1).map(|(.., sender)| sender));
        uplink.record_traffic(local, std::mem::take(&mut evidence.traffic[network]));
        let probes = uplink.step((local, is_round), (id, &evidence.others), || *received);
        let has_changed = before != (uplink.is_connected(), uplink.inquiry());
        let targets = uplink.targets();
        for host in (0..state.site.directors).chain([WITNESS, GATEWAY]) {
            if probes && targets.contains(&address(network, host)) {
                evidence.probe(now, (&state.site, &state.conditions), (node, host, network));
            }
        }
        if evidence.uplinks[network].take_returned_director() {
            let groups = self.groups().filter(|group| network_of(*group) == network);
            let groups = groups.map(|group| group.to_string()).collect();
            self.queue_engine_input(node, Input::SegmentRepaired(groups));
        }
        has_changed
    }

    /// Adds the results to `fitness`, and returns the node's questions and its answers to `others`.
    pub(super) fn inquire(
        &mut self,
        node: usize,
        fitness: &mut Fitness,
        others: Inquiries,
    ) -> Inquiry {
        let (local, has_gateway) = (self.local_time(node), self.segments.has_gateway);
        let timing = (TRACK_INTERVAL, self.engine(node).lease().span().promise);
        let evidence = &mut self.tasks_mut(node).evidence;
        if evidence.is_item_failing {
            fitness.programs = Programs::Fail(NodeFault::default());
        }
        let items = BTreeMap::from([("app".to_owned(), evidence.item)]);
        let mut inquiry = evidence.item_inquiries.step(local, timing, &items, &others);
        evidence.others = others;
        for (network, uplink) in evidence.uplinks.iter().enumerate() {
            let group = &mut fitness.groups[network.to_string()];
            let result =
                if has_gateway { &mut group.connected } else { &mut group.reaches_members };
            *result = uplink.is_connected();
            group.has_clients = uplink.has_clients();
            inquiry.merge(uplink.inquiry());
        }
        if self.has_confirmations { inquiry } else { Inquiry::default() }
    }
}
