//! What a group hears on its segment: other masters' adverts, and who says by ARP or neighbour discovery that it has a VIP.

use std::collections::BTreeSet;
use std::net::IpAddr;

use lvsmesh_core::model::Peers;
use lvsmesh_core::vrrp::foreign_master_coexistence::{Foreign, Input, State};
use lvsmesh_core::vrrp::no_quorum_fallback::{self, Policy};
use lvsmesh_core::vrrp::{Advert, PRIORITY_GOODBYE, TTL};

use super::send_context::Resources;
use super::state::Group;
use super::warnings::{Hex, UNRELATED};
use crate::lease::advert_mismatch::Reason;
use crate::lease::sockets::{ForeignClaim, Transmission};

/// The longest advert that is read: 255 IPv6 addresses, or 255 of IPv4 behind the longest IP header.
const LONGEST: usize = 8 + 255 * 16;

/// Adverts that are read at one go, so that a flood of them cannot keep the thread from its own.
const AT_ONCE: usize = 32;

impl Group {
    /// Reads what has come. Returns whether foreign masters may have changed.
    pub(crate) fn listen(&mut self, members: &BTreeSet<IpAddr>, tools: &mut Resources<'_>) -> bool {
        let before =
            (self.coexist.state(), self.fallback.is_master(), self.rival(tools.clock.now()));
        let sighted = self.look_around(tools);
        let heard = self.hear(members, tools);
        self.fallback.listened(tools.clock.now());
        heard
            || sighted
            || before
                != (self.coexist.state(), self.fallback.is_master(), self.rival(tools.clock.now()))
    }

    /// Reads ARP and neighbour discovery.
    fn look_around(&mut self, tools: &mut Resources<'_>) -> bool {
        let mut news = false;
        for _ in 0..AT_ONCE {
            let Ok(segment) = &self.segment else { return news };
            let Some(said) = segment.sighted(self.is_attached()) else { return news };
            let sighting = match said {
                Transmission::Vip(_) if !self.vip.probe => continue,
                Transmission::Vip(sighting) => sighting,
                Transmission::Arbiter => {
                    self.step_fallback(no_quorum_fallback::Input::Arbiter, tools);
                    continue;
                }
            };
            if !self.fallback.is_testing(tools.clock.now()) {
                tools.counters.sightings.add();
            }
            if !self.note_claim(sighting.address, tools) {
                continue;
            }
            news |= self.sighting != Some(sighting);
            self.sighting = Some(sighting);
            let effect = self.coexist.step(tools.clock.now(), Input::Sighted);
            if effect.is_some() {
                let ForeignClaim { address, mac } = sighting;
                tracing::warn!(vip = %self.vip.name, %address, mac = %Hex(mac), "another machine announced a VIP; announcing it again");
            }
            self.perform(effect, tools);
            self.step_fallback(no_quorum_fallback::Input::Sighted, tools);
        }
        news
    }

    fn hear(&mut self, members: &BTreeSet<IpAddr>, tools: &mut Resources<'_>) -> bool {
        let mut buffer = [0; LONGEST];
        let mut news = false;
        for _ in 0..AT_ONCE {
            let Ok(segment) = &mut self.segment else { return news };
            let heard = match segment.vrrp.receive(&mut buffer) {
                Ok(Some(heard)) => heard,
                Ok(None) => return news,
                Err(error) => {
                    tracing::debug!(vip = %self.vip.name, %error, "cannot receive VRRP adverts");
                    return news;
                }
            };
            let (source, ttl, marked) = (heard.source, heard.ttl, heard.marked);
            // Another virtual router on the same segment.
            let another = heard.payload.get(1).is_some_and(|vrid| *vrid != self.vip.vrrp.vrid);
            if another || source == segment.interface.source {
                continue;
            }
            let decoded = Advert::decode(heard.payload, source, heard.destination);
            let advert = decoded.as_ref().ok().map(|received| received.advert.clone());
            let agent = marked && (members.contains(&source) || self.kin.contains(&source));
            if let Some(advert) =
                advert.as_ref().filter(|advert| !agent && self.is_unrelated(advert))
            {
                self.odd(source, Reason::Addresses, UNRELATED, tools);
                news |=
                    self.neighbour.replace((source, advert.priority, tools.clock.now())).is_none();
                continue;
            }
            news |= self.is_unadvertised(tools.clock.now());
            self.advertised = tools.clock.now();
            if marked
                && !members.contains(&source)
                && let Some(advert) = &advert
            {
                self.adopt(source, advert);
            }
            let known = members.contains(&source) || self.kin.contains(&source);
            if known && self.heard_a_member((source, marked), advert, tools) {
                continue;
            }
            news = true;
            // Routers that the document names may be further away, as with keepalived's unicast peers.
            let peers = &self.vip.vrrp.peers;
            let is_peer = peers.listed().contains(&source)
                || (*peers != Peers::Multicast && members.contains(&source));
            if ttl != TTL && !is_peer {
                self.odd(source, Reason::Ttl, &format!("TTL {ttl} instead of {TTL}"), tools);
                continue;
            }
            match decoded {
                Ok(received)
                    if (marked || source.is_ipv6())
                        && self.is_a_members(source, &received.advert) =>
                {
                    self.coexist.doubt();
                    self.fallback_heard(&received.advert, source, true, tools);
                }
                Ok(received) => {
                    if let Some((reason, text)) = Advert::of(&self.vip).mismatch(&received.advert) {
                        self.odd(source, reason.into(), &text, tools);
                    }
                    self.heard(Foreign::of(&received.advert, source), tools);
                    self.fallback_heard(&received.advert, source, false, tools);
                }
                Err(error) => self.odd(source, Reason::Malformed, &error.to_string(), tools),
            }
        }
        news
    }

    /// Whether the sender only shares the VRID. keepalived lists no addresses in version 2 over IPv6.
    fn is_unrelated(&self, advert: &Advert) -> bool {
        !advert.addresses.is_empty()
            && !advert.addresses.iter().any(|it| self.vip.addresses.contains(it))
    }

    /// Counts an odd advert, and logs it if it is new.
    fn odd(&mut self, source: IpAddr, reason: Reason, text: &str, tools: &Resources<'_>) {
        tools.counters.odd_adverts(reason).add();
        if self.oddities.note(tools.clock.now(), source, reason, text) {
            tracing::warn!(vip = %self.vip.name, %source, reason = reason.name(), text, "received an invalid VRRP advert");
        }
    }

    /// Remembers the source of a marked advert as a member's, if the advert is that of a holder without a lease.
    fn adopt(&mut self, source: IpAddr, advert: &Advert) {
        let unleased = self.fallback.terms().policy != Policy::Strict
            && advert.priority < self.vip.vrrp.priority;
        if unleased && self.kin.len() < AT_ONCE && advert.mismatch(&Advert::of(&self.vip)).is_none()
        {
            self.kin.insert(source);
        }
    }

    /// Whether an advert from an unlisted address seems to be a member's: it is the same as this node's would be, and this node does not hold.
    ///
    /// No configuration lists link-local addresses, or those of a second interface. A foreign router with the same adverts is noticed as soon as this node
    /// holds, because members are silent then. Before that, its kernel answers questions for the addresses.
    fn is_a_members(&mut self, source: IpAddr, advert: &Advert) -> bool {
        if !matches!(self.coexist.state(), State::NoLease | State::Checking) {
            return false;
        }
        let own = Advert::of(&self.vip);
        if *advert == own || *advert == own.goodbye() {
            if self.kin.len() < AT_ONCE {
                self.kin.insert(source);
            }
            return true;
        }
        // A member's adverts may differ for a moment, until all members have a new configuration.
        self.kin.contains(&source)
    }

    /// Takes an advert from what may be a member, with or without an agent's mark. Returns whether it is a member's.
    fn heard_a_member(
        &mut self,
        (source, marked): (IpAddr, bool),
        advert: Option<Advert>,
        tools: &mut Resources<'_>,
    ) -> bool {
        let now = tools.clock.now();
        let own = self.vip.vrrp.priority;
        if !marked
            && source.is_ipv4()
            && let Some(advert) = &advert
            && !self.is_an_older_agents(now, source, advert)
        {
            return false;
        }
        let held_without = advert.as_ref().filter(|advert| {
            self.fallback.terms().policy != Policy::Strict
                && advert.priority != PRIORITY_GOODBYE
                && advert.priority < own
        });
        if held_without.is_none() {
            self.coexist.forget_member(now, source);
        }
        if let Some(advert) = held_without {
            let foreign = Foreign { member: true, ..Foreign::of(advert, source) };
            let effect = self.coexist.step(now, Input::Heard(foreign));
            self.perform(effect, tools);
        } else if self.kin.contains(&source) {
            // An unlisted source proves nothing, so the caller has to compare the advert.
            return false;
        } else if self.fallback.terms().policy == Policy::Strict
            && let Some(advert) = &advert
            && advert.priority != PRIORITY_GOODBYE
            && advert.mismatch(&Advert::of(&self.vip)).is_none()
            && marked
        {
            // Not under the other policies: there a member may also advertise while it only asks who has the addresses.
            self.coexist.vouched(now);
        }
        if let Some(advert) = &advert {
            self.fallback_heard(advert, source, true, tools);
        }
        true
    }
}
