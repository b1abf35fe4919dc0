//! Drives the production [`Uplink`] and [`ItemInquiries`]. Only the probes' replies and a tracked item are modelled.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::director_ranking::{Fitness, Programs};
use lvsmesh_core::failover::internal::{
    Inquiries, Inquiry, ItemInquiries, ItemRecord, PROBE_INTERVAL, Uplink,
};
use lvsmesh_core::time::nanos;

use super::{NODE_COUNT, Time, World};
use crate::site::{Accident, NETWORK_COUNT};

pub(super) const TRACK_INTERVAL: Duration = Duration::from_secs(1);
/// Host numbers on a client network, besides the directors.
const GATEWAY: usize = 200;
const WITNESS: usize = 100;

/// How the site's hosts and items behave. By default they react at once.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Conditions {
    pub(super) gateway_delay: Time,
    /// Number of requests that the gateway ignores after each reply to a director.
    pub(super) gateway_skips: u64,
    /// Whether a member that is no director is on the client networks.
    pub(super) has_witness: bool,
    pub(super) lost_reports_permille: u64,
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

    /// Returns whether a result, a question or an answer has changed.
    fn step_uplinks(&mut self, node: usize) -> bool {
        let (now, local, id, has_gateway) =
            (self.now, self.local_time(node), self.machines[node].id, self.segments.has_gateway);
        let state = self.liveness_state_mut();
        let (site, conditions) = (&state.site, state.conditions);
        let evidence = &mut state.agents[node].as_mut().expect("it runs").evidence;
        let is_round = now >= evidence.next_round_at;
        let is_due = evidence.uplinks.iter().filter_map(Uplink::deadline).any(|due| due <= local);
        let is_asked =
            evidence.others.values().any(|it| !it.questions.is_empty() || !it.confirmed.is_empty());
        if !(is_round || is_due || is_asked) || !(has_gateway || conditions.has_witness) {
            return false;
        }
        if is_round {
            evidence.next_round_at = now + nanos(PROBE_INTERVAL);
        }
        let (directors, mut has_changed) = ((0..site.directors).filter(|it| *it != node), false);
        for (network, uplink) in evidence.uplinks.iter_mut().enumerate() {
            let before = (uplink.is_connected(), uplink.inquiry());
            let neighbours = &mut uplink.neighbours;
            neighbours.own = Some(address(network, node));
            neighbours.directors = directors.clone().map(|it| address(network, it)).collect();
            neighbours.references = match has_gateway {
                true => [address(network, GATEWAY)].into(),
                false => neighbours
                    .directors
                    .iter()
                    .copied()
                    .chain([address(network, WITNESS)])
                    .collect(),
            };
            let arrived =
                evidence.replies.extract_if(.., |(at, on, _)| *at <= now && *on == network);
            uplink.record_replies(local, arrived.map(|(.., sender)| sender));
            if uplink.step((local, is_round), (id, &evidence.others), || 0)
                && site.reaches_clients(node, network)
            {
                let members = directors.clone().filter(|it| site.reaches_clients(*it, network));
                let members = members.chain((!has_gateway).then_some(WITNESS));
                evidence.replies.extend(members.map(|host| (now, network, address(network, host))));
                let requests = &mut evidence.gateway_requests[network];
                if has_gateway
                    && site.reaches_gateway(node, network)
                    && requests.is_multiple_of(conditions.gateway_skips + 1)
                {
                    evidence.replies.push((
                        now + conditions.gateway_delay,
                        network,
                        address(network, GATEWAY),
                    ));
                }
                *requests += 1;
            }
            has_changed |= before != (uplink.is_connected(), uplink.inquiry());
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
        let evidence = &mut self.tasks_mut(node).evidence;
        if evidence.is_item_failing {
            fitness.programs = Programs::Fail(String::new());
        }
        let items = BTreeMap::from([("app".to_owned(), evidence.item)]);
        let mut inquiry = evidence.item_inquiries.step(local, TRACK_INTERVAL, &items, &others);
        evidence.others = others;
        let results =
            if has_gateway { &mut fitness.connected } else { &mut fitness.reaches_members };
        for (network, uplink) in evidence.uplinks.iter().enumerate() {
            results.extend(uplink.is_connected().map(|it| (network.to_string(), it)));
            inquiry.merge(uplink.inquiry());
        }
        inquiry
    }
}
