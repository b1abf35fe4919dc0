//! Classifies received adverts: from a member's agent, from a foreign master, from an unrelated router, or invalid.
//!
//! Another program on a member's machine sends from the same address as the agent, so agents mark their adverts.

use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use super::routers::UnrelatedRouter;
use super::unleased::Sender;
use crate::failover::SenderId;
use crate::model::{Checksum, Peers, VrrpVersion};
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{AdvertFault, Event};
use crate::vip_engine::input::ReceivedAdvert;
use crate::vrrp::advert_comparison::{rejection, shares_only_vrid};
use crate::vrrp::foreign_master_coexistence::{Foreign, Input, State};
use crate::vrrp::no_quorum_fallback::Policy;
use crate::vrrp::packet::Received;
use crate::vrrp::{Advert, Mismatch, PRIORITY_GOODBYE, TTL};

/// Limit on learned member addresses, so that forged adverts cannot fill the memory.
const MAX_LEARNED_SOURCES: usize = 32;
/// Time within which a director's reports have the source address of its adverts.
const REPORT_DELAY: Duration = Duration::from_secs(3);

/// What is needed of a foreign master's advert to act on it.
#[derive(Debug)]
pub(super) struct ForeignAdvert {
    pub(super) master: Foreign,
    /// Why that master cannot accept this group's adverts.
    rejection: Option<String>,
}

impl Group {
    pub(super) fn receive_advert(&mut self, packet: ReceivedAdvert, context: &mut Context<'_>) {
        let (now, source) = (context.now, packet.source);
        if self.link.is_none_or(|link| link.advert_source == source) {
            return;
        }
        // An address in `vrrp.sources` may belong to a machine that still runs keepalived.
        let is_listed_member = context.settings.member_addresses.contains(&source)
            || (packet.marked && self.vip.vrrp.sources.contains(&source));
        let advert = packet.decoded.as_ref().ok().map(|received| &received.advert);
        let is_from_agent = packet.marked && (is_listed_member || self.is_learned_source(source));
        if let Some(advert) = advert
            .filter(|advert| !is_from_agent && shares_only_vrid(self.router_addresses(), advert))
        {
            self.record_unrelated_advert(UnrelatedRouter {
                source,
                priority: advert.priority,
                last_advert_at: now,
            });
            let (fault, description) =
                (AdvertFault::Mismatch(Mismatch::Addresses), UnrelatedRouter::DESCRIPTION.into());
            return context.report(Event::InvalidAdvert { source, fault, description });
        }
        self.routers.last_advert_at = Some(now);
        if advert.is_some() && packet.destination.is_multicast() {
            self.establish_vrid(context);
        }
        let is_outsider = packet.marked && self.is_outsider(source, context);
        if packet.marked
            && !is_listed_member
            && advert.is_some_and(|advert| self.is_from_unleased_holder(advert))
        {
            self.learn_source(source);
        }
        if !is_outsider
            && (is_listed_member || self.is_learned_source(source))
            && self.receive_member_advert(&packet, context)
        {
            return;
        }
        // Configured peers may be several hops away, as with keepalived's unicast peers.
        let peers = &self.vip.vrrp.peers;
        let is_peer =
            peers.listed().contains(&source) || (*peers != Peers::Multicast && is_listed_member);
        if packet.ttl != TTL && !is_peer {
            let description = format!("TTL {} instead of {TTL}", packet.ttl);
            return context.report(Event::InvalidAdvert {
                source,
                fault: AdvertFault::Ttl,
                description,
            });
        }
        match &packet.decoded {
            Ok(Received { advert, .. })
                if !is_outsider
                    && (packet.marked || source.is_ipv6())
                    && self.recognize_member(source, advert) =>
            {
                self.coexist.require_probes();
                self.record_presumed_member(source, advert.priority, packet.marked);
                self.pass_advert_to_fallback((advert.priority, source), Sender::Member, context);
            }
            Ok(received) => self.receive_foreign_advert(&packet, received, context),
            Err(error) => {
                context.report(Event::InvalidAdvert {
                    source,
                    fault: AdvertFault::Malformed,
                    description: error.to_string(),
                });
            }
        }
    }

    fn receive_foreign_advert(
        &mut self,
        packet: &ReceivedAdvert,
        received: &Received,
        context: &mut Context<'_>,
    ) {
        let source = packet.source;
        let advert = &received.advert;
        let mismatch = self
            .configured_advert()
            .mismatch(advert)
            .or_else(|| self.encoding_mismatch(source, received));
        if let Some((mismatch, description)) = mismatch {
            context.report(Event::InvalidAdvert {
                source,
                fault: AdvertFault::Mismatch(mismatch),
                description,
            });
        }
        let foreign = ForeignAdvert {
            master: Foreign::from_advert(advert, source),
            rejection: rejection(&self.vip, advert, source, packet.destination),
        };
        if self.needs_confirmation(packet, received, context.settings) {
            self.receive_unauthenticated_advert(advert, foreign, context);
        } else {
            self.count_foreign_advert(foreign, context);
        }
    }

    /// Treats the advert's sender as a master of the group.
    pub(super) fn count_foreign_advert(
        &mut self,
        advert: ForeignAdvert,
        context: &mut Context<'_>,
    ) {
        let Foreign { source, priority, .. } = advert.master;
        context.report(Event::ForeignAdvert { source, priority });
        self.strangers.record_foreign_master(context.now);
        self.step_coexist(Input::Heard(advert.master), context);
        self.history.takeover.record_foreign_master(context.now);
        self.record_served_by_router();
        self.pass_advert_to_fallback((priority, source), Sender::Foreign, context);
        if self.foreign_master(context.now).is_some_and(|master| master.source == source) {
            self.routers.rejection = advert.rejection;
        }
    }

    /// Returns why the sender would drop this node's adverts, although their contents match.
    fn encoding_mismatch(&self, source: IpAddr, received: &Received) -> Option<(Mismatch, String)> {
        if received.hmac {
            return Some((
                Mismatch::Authentication,
                "an HMAC, which lvsmesh cannot send; remove `auth_hmac` there".into(),
            ));
        }
        let has_two_variants = received.advert.version == VrrpVersion::V3 && source.is_ipv4();
        let description = match received.checksum {
            Checksum::Pseudo => "a checksum with the pseudo-header; set `vrrp.checksum: pseudo`",
            Checksum::Plain => "a checksum without the pseudo-header; set `vrrp.checksum: plain`",
        };
        (has_two_variants && received.checksum != self.vip.vrrp.checksum)
            .then(|| (Mismatch::Version, description.into()))
    }

    /// Handles an advert from a member's address. Returns whether the member's agent, not another program, sent it.
    fn receive_member_advert(
        &mut self,
        packet: &ReceivedAdvert,
        context: &mut Context<'_>,
    ) -> bool {
        let (now, source, is_strict) =
            (context.now, packet.source, context.settings.of(&self.vip).policy == Policy::Strict);
        let advert = packet.decoded.as_ref().ok().map(|received| &received.advert);
        if !packet.marked
            && source.is_ipv4()
            && advert.is_some_and(|advert| !self.may_have_lost_its_mark(now, source, advert))
        {
            return false;
        }
        let is_unleased =
            |advert: &&Advert| !is_strict && (1..self.vip.vrrp.priority).contains(&advert.priority);
        if let Some(advert) = advert.filter(is_unleased) {
            self.step_coexist(
                Input::Heard(Foreign { member: true, ..Foreign::from_advert(advert, source) }),
                context,
            );
        } else {
            self.coexist.forget_member(now, source);
            if self.is_learned_source(source) {
                // A learned source address proves nothing, so the caller must compare the advert's contents.
                return false;
            }
            // Under the other policies, a member may also advertise while it is only probing. A lower priority comes
            // from a holder without a lease, which has not applied the change to `strict` and ignores elections.
            let proves_ownership = |advert: &Advert| {
                advert.priority == self.vip.vrrp.priority && self.matches_own(advert)
            };
            // The advert of a shared router does not show which of its groups the sender has.
            if is_strict
                && packet.marked
                && self.shared_router.is_none()
                && advert.is_some_and(proves_ownership)
            {
                self.coexist.record_member_ownership(now);
            }
        }
        if let Some(advert) = advert {
            self.record_presumed_member(source, advert.priority, packet.marked);
            self.pass_advert_to_fallback((advert.priority, source), Sender::Member, context);
        }
        true
    }

    fn matches_own(&self, advert: &Advert) -> bool {
        advert.mismatch(&self.configured_advert()).is_none()
    }

    fn is_from_unleased_holder(&self, advert: &Advert) -> bool {
        self.fallback.config().policy != Policy::Strict
            && advert.priority < self.vip.vrrp.priority
            && self.matches_own(advert)
    }

    /// Whether the agent at `source` is no longer a member: all directors have long reported other addresses. A removed
    /// node that has not learned of its removal goes on holding.
    fn is_outsider(&mut self, source: IpAddr, context: &Context<'_>) -> bool {
        let (now, settings, unreported) =
            (context.now, context.settings, &mut self.routers.unreported_sources);
        // Source NAT may give the holder's adverts a VIP as their source.
        if settings.member_addresses.contains(&source)
            || settings.vips.contains(&source)
            || settings.peers.is_in_use(SenderId::of_source(source))
        {
            unreported.remove(&source);
        } else if unreported.len() < MAX_LEARNED_SOURCES
            && settings.possible_holders(&self.vip).all(|node| settings.peers.is_reporting(node))
        {
            unreported.entry(source).or_insert(now);
        }
        unreported.get(&source).is_some_and(|since| now.since(*since) >= REPORT_DELAY)
    }

    pub(super) fn is_learned_source(&self, source: IpAddr) -> bool {
        self.routers.learned_member_sources.contains(&source)
    }

    fn learn_source(&mut self, source: IpAddr) {
        if self.routers.learned_member_sources.len() < MAX_LEARNED_SOURCES {
            self.routers.learned_member_sources.insert(source);
        }
    }

    /// Whether an advert from an unlisted address appears to come from a member: it equals this node's own advert, and
    /// this node does not hold. Remembers the source if so.
    ///
    /// The configuration lists neither link-local addresses nor those of a second interface. A foreign router with
    /// identical adverts is detected as soon as this node holds, because members then send none. Before that, its
    /// kernel answers the address probes.
    fn recognize_member(&mut self, source: IpAddr, advert: &Advert) -> bool {
        if !matches!(self.coexist.state(), State::NoLease | State::Checking) {
            return false;
        }
        let own_advert = self.configured_advert();
        if *advert == own_advert || *advert == own_advert.goodbye() {
            self.learn_source(source);
            return true;
        }
        // A member's adverts may differ briefly, until all members have applied a new configuration.
        self.is_learned_source(source)
    }

    /// Whether an unmarked advert from a member's address may come from an agent, through a network that clears ECN
    /// bits. That is assumed only for what a holder sends: an advert with the group's priority.
    fn may_have_lost_its_mark(&mut self, now: Mono, source: IpAddr, advert: &Advert) -> bool {
        self.coexist.require_probes();
        if advert.priority == PRIORITY_GOODBYE {
            return self.coexist.foreign(now).is_none_or(|master| master.source != source);
        }
        // The holder of a named set is known from its heartbeats.
        if !self.is_in_default_set() {
            return false;
        }
        // Allow one interval, because the previous holder's last adverts may be read late.
        let is_established_holder =
            self.leased_since.is_some_and(|since| now > since.after(self.vip.vrrp.advert_interval));
        advert.priority == self.vip.vrrp.priority && !is_established_holder
    }
}
