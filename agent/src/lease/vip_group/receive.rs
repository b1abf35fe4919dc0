//! Receives a group's packets: adverts from other masters, and ARP or neighbour advertisements that claim a VIP.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::model::Peers;
use lvsmesh_core::vrrp::foreign_master_coexistence::{Foreign, Input, State};
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Policy};
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE, TTL};

use super::hold_without_quorum::AdvertSender;
use super::send_context::GroupContext;
use super::state::{Group, UnrelatedRouter};
use super::warnings::{DisplayMac, UNRELATED_ROUTER_WARNING};
use crate::lease::advert_mismatch::Reason;
use crate::lease::sockets::{ForeignClaim, NeighbourEvent};

/// Receive buffer size: fits an advert with 255 IPv6 addresses, or 255 IPv4 addresses and the longest IP header.
const MAX_ADVERT_LEN: usize = 8 + 255 * 16;

/// Limit on packets of each kind read in one loop iteration, so that a flood cannot delay this node's own adverts. Also
/// caps the learned member addresses.
const MAX_PACKETS_PER_ITERATION: usize = 32;

impl Group {
    /// Processes the queued packets. Returns whether the group's status, such as its foreign masters, may have changed.
    pub(crate) fn receive_packets(
        &mut self,
        members: &BTreeSet<IpAddr>,
        context: &mut GroupContext<'_>,
    ) -> bool {
        let before = (
            self.vrrp_coexistence.state(),
            self.no_quorum_fallback.is_master(),
            self.classify_rival_member(context.clock.now()),
        );
        let claims_changed = self.receive_arp_and_ndp(context);
        let adverts_changed = self.receive_adverts(members, context);
        self.no_quorum_fallback.record_poll(context.clock.now());
        adverts_changed
            || claims_changed
            || before
                != (
                    self.vrrp_coexistence.state(),
                    self.no_quorum_fallback.is_master(),
                    self.classify_rival_member(context.clock.now()),
                )
    }

    /// Processes queued ARP packets and neighbour advertisements. Returns whether there is a new foreign claim.
    fn receive_arp_and_ndp(&mut self, context: &mut GroupContext<'_>) -> bool {
        let mut changed = false;
        for _ in 0..MAX_PACKETS_PER_ITERATION {
            let Ok(segment) = &self.segment else { return changed };
            let Some(event) = segment.next_neighbour_event(self.is_claimed()) else {
                return changed;
            };
            let claim = match event {
                NeighbourEvent::VipClaimed(_) if !self.vip.probe => continue,
                NeighbourEvent::VipClaimed(claim) => claim,
                NeighbourEvent::ArbiterSeen => {
                    self.step_no_quorum_fallback(no_quorum_fallback::Input::Arbiter, context);
                    continue;
                }
            };
            if !self.no_quorum_fallback.is_testing(context.clock.now()) {
                context.counters.sightings.add();
            }
            if !self.record_foreign_claim(claim.address, context) {
                continue;
            }
            changed |= self.last_foreign_claim != Some(claim);
            self.last_foreign_claim = Some(claim);
            let effect = self.vrrp_coexistence.step(context.clock.now(), Input::Sighted);
            if effect.is_some() {
                let ForeignClaim { address, mac } = claim;
                tracing::warn!(vip = %self.vip.name, %address, mac = %DisplayMac(mac), "another machine announced a VIP; announcing it again");
            }
            self.perform_coexist_effect(effect, context);
            self.step_no_quorum_fallback(no_quorum_fallback::Input::Sighted, context);
        }
        changed
    }

    fn receive_adverts(
        &mut self,
        members: &BTreeSet<IpAddr>,
        context: &mut GroupContext<'_>,
    ) -> bool {
        let mut buffer = [0; MAX_ADVERT_LEN];
        let mut changed = false;
        for _ in 0..MAX_PACKETS_PER_ITERATION {
            let Ok(segment) = &mut self.segment else { return changed };
            let packet = match segment.advert_socket.receive(&mut buffer) {
                Ok(Some(packet)) => packet,
                Ok(None) => return changed,
                Err(error) => {
                    tracing::debug!(vip = %self.vip.name, %error, "cannot receive VRRP adverts");
                    return changed;
                }
            };
            let (source, ttl, marked) = (packet.source, packet.ttl, packet.marked);
            let is_other_vrid =
                packet.payload.get(1).is_some_and(|vrid| *vrid != self.vip.vrrp.vrid);
            if is_other_vrid || source == segment.interface.advert_source {
                continue;
            }
            let decoded = Advert::decode(packet.payload, source, packet.destination);
            let advert = decoded.as_ref().ok().map(|received| received.advert.clone());
            let from_agent = marked
                && (members.contains(&source) || self.learned_member_sources.contains(&source));
            if let Some(advert) =
                advert.as_ref().filter(|advert| !from_agent && self.shares_only_vrid(advert))
            {
                self.record_mismatch(source, Reason::Addresses, UNRELATED_ROUTER_WARNING, context);
                let router = UnrelatedRouter {
                    source,
                    priority: advert.priority,
                    last_advert_at: context.clock.now(),
                };
                changed |= self.unrelated_router.replace(router).is_none();
                continue;
            }
            changed |= self.is_missing_adverts(context.clock.now());
            self.last_advert_at = context.clock.now();
            if marked
                && !members.contains(&source)
                && let Some(advert) = &advert
            {
                self.learn_member_source_address(source, advert);
            }
            let is_member_source =
                members.contains(&source) || self.learned_member_sources.contains(&source);
            if is_member_source && self.handle_member_advert((source, marked), advert, context) {
                continue;
            }
            changed = true;
            // Configured peers may be several hops away, as with keepalived's unicast peers.
            let peers = &self.vip.vrrp.peers;
            let is_peer = peers.listed().contains(&source)
                || (*peers != Peers::Multicast && members.contains(&source));
            if ttl != TTL && !is_peer {
                self.record_mismatch(
                    source,
                    Reason::Ttl,
                    &format!("TTL {ttl} instead of {TTL}"),
                    context,
                );
                continue;
            }
            match decoded {
                Ok(received)
                    if (marked || source.is_ipv6())
                        && self.recognize_member_advert(source, &received.advert) =>
                {
                    self.vrrp_coexistence.require_probes();
                    self.pass_advert_to_fallback(
                        &received.advert,
                        source,
                        AdvertSender::Member,
                        context,
                    );
                }
                Ok(received) => {
                    if let Some((reason, text)) =
                        Advert::from_vip(&self.vip).mismatch(&received.advert)
                    {
                        self.record_mismatch(source, reason.into(), &text, context);
                    }
                    self.handle_foreign_advert(
                        Foreign::from_advert(&received.advert, source),
                        context,
                    );
                    self.pass_advert_to_fallback(
                        &received.advert,
                        source,
                        AdvertSender::Foreign,
                        context,
                    );
                }
                Err(error) => {
                    self.record_mismatch(source, Reason::Malformed, &error.to_string(), context);
                }
            }
        }
        changed
    }

    /// Whether the advert shares the group's VRID but none of its addresses. An empty list does not count, because
    /// keepalived lists no addresses in version 2 over IPv6.
    fn shares_only_vrid(&self, advert: &Advert) -> bool {
        !advert.addresses.is_empty()
            && !advert.addresses.iter().any(|it| self.vip.addresses.contains(it))
    }

    /// Counts an invalid or mismatched advert, and logs it if the mismatch is new.
    fn record_mismatch(
        &mut self,
        source: IpAddr,
        reason: Reason,
        text: &str,
        context: &GroupContext<'_>,
    ) {
        context.counters.odd_adverts(reason).add();
        if self.advert_mismatches.record(context.clock.now(), source, reason, text) {
            tracing::warn!(vip = %self.vip.name, %source, reason = reason.name(), text, "received an invalid VRRP advert");
        }
    }

    /// Records `source` as a fleet member's address if its ECN-marked advert looks like that of a holder without a
    /// lease.
    fn learn_member_source_address(&mut self, source: IpAddr, advert: &Advert) {
        let is_unleased_holder = self.no_quorum_fallback.config().policy != Policy::Strict
            && advert.priority < self.vip.vrrp.priority;
        if is_unleased_holder
            && self.learned_member_sources.len() < MAX_PACKETS_PER_ITERATION
            && advert.mismatch(&Advert::from_vip(&self.vip)).is_none()
        {
            self.learned_member_sources.insert(source);
        }
    }

    /// Whether an advert from an unlisted address appears to come from a member: it equals this node's own advert, and
    /// this node does not hold. Remembers the source if so.
    ///
    /// The configuration lists neither link-local addresses nor those of a second interface. A foreign router with
    /// identical adverts is detected as soon as this node holds, because members then send none. Before that, its
    /// kernel answers the address probes.
    fn recognize_member_advert(&mut self, source: IpAddr, advert: &Advert) -> bool {
        if !matches!(self.vrrp_coexistence.state(), State::NoLease | State::Checking) {
            return false;
        }
        let own_advert = Advert::from_vip(&self.vip);
        if *advert == own_advert || *advert == own_advert.goodbye() {
            if self.learned_member_sources.len() < MAX_PACKETS_PER_ITERATION {
                self.learned_member_sources.insert(source);
            }
            return true;
        }
        // A member's adverts may differ briefly, until all members have applied a new configuration.
        self.learned_member_sources.contains(&source)
    }

    /// Handles an advert from a member's address. Returns whether the member's agent, not another program, sent it.
    fn handle_member_advert(
        &mut self,
        (source, marked): (IpAddr, bool),
        advert: Option<Advert>,
        context: &mut GroupContext<'_>,
    ) -> bool {
        let now = context.clock.now();
        let configured_priority = self.vip.vrrp.priority;
        if !marked
            && source.is_ipv4()
            && let Some(advert) = &advert
            && !self.is_from_older_agent(now, source, advert)
        {
            return false;
        }
        let unleased_advert = advert.as_ref().filter(|advert| {
            self.no_quorum_fallback.config().policy != Policy::Strict
                && advert.priority != PRIORITY_GOODBYE
                && advert.priority < configured_priority
        });
        if unleased_advert.is_none() {
            self.vrrp_coexistence.forget_member(now, source);
        }
        if let Some(advert) = unleased_advert {
            let foreign = Foreign { member: true, ..Foreign::from_advert(advert, source) };
            let effect = self.vrrp_coexistence.step(now, Input::Heard(foreign));
            self.perform_coexist_effect(effect, context);
        } else if self.learned_member_sources.contains(&source) {
            // A learned source address proves nothing, so the caller must compare the advert's contents.
            return false;
        } else if self.no_quorum_fallback.config().policy == Policy::Strict
            && let Some(advert) = &advert
            && advert.priority != PRIORITY_GOODBYE
            && advert.mismatch(&Advert::from_vip(&self.vip)).is_none()
            && marked
        {
            // Only under the strict policy. Under the others, a member may also advertise while it is only probing.
            self.vrrp_coexistence.record_member_ownership(now);
        }
        if let Some(advert) = &advert {
            self.pass_advert_to_fallback(advert, source, AdvertSender::Member, context);
        }
        true
    }
}
