//! Tells strangers from possible masters among the hosts that use a group's addresses (ADR 0007).
//!
//! A stranger, such as a real server without `arp_ignore`, causes a warning but moves nothing. An answered probe is
//! often the only guard against two holders, so in doubt a host is no stranger.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::Group;
use crate::failover::{SenderId, is_virtual_mac};
use crate::model::NodeId;
use crate::packet::arp::Mac;
use crate::time::Mono;
use crate::vip_engine::context::Context;
use crate::vip_engine::effect::{Event, GroupEffect};
use crate::vip_engine::input::AddressClaim;
use crate::vip_engine::settings::NodeSettings;

/// A stranger is reported after its last packet for the period of the survey, and this much longer.
const WARNING_MARGIN: Duration = Duration::from_secs(2);
/// Time by which a new master's announcements may be read before its first advert.
const ADVERT_DELAY: Duration = Duration::from_secs(1);
/// Minimum time between two bursts of announcements against such a host.
const MIN_DEFEND_INTERVAL: Duration = Duration::from_secs(1);
/// Limits, so that forged packets cannot fill the memory.
const MAX_REPORTED: usize = 4;
const MAX_ROUTER_MACS: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Strangers {
    /// The addresses that this node has seen the fleet serve.
    pub(super) served: BTreeSet<IpAddr>,
    /// Whether a foreign master has advertised since the fleet last served an address.
    follows_foreign_master: bool,
    /// The MAC addresses that began to answer for a VIP meanwhile.
    router_macs: BTreeSet<Mac>,
    /// A director that has answered while its reports did not arrive. It may change its MAC address unnoticed.
    unreported_holder: Option<NodeId>,
    /// The hosts that are reported.
    seen: BTreeMap<Mac, Sighting>,
    defended_at: Option<Mono>,
}

#[derive(Clone, Copy, Debug)]
struct Sighting {
    address: IpAddr,
    first_at: Mono,
    expires_at: Mono,
}

impl Strangers {
    pub(super) fn record_served(&mut self, addresses: impl IntoIterator<Item = IpAddr>) {
        self.served.extend(addresses);
        (self.follows_foreign_master, self.unreported_holder) = (false, None);
    }

    pub(super) fn record_foreign_master(&mut self, now: Mono) {
        let new: Vec<_> =
            self.seen.extract_if(.., |_, it| now.since(it.first_at) < ADVERT_DELAY).collect();
        new.into_iter().for_each(|(mac, _)| self.record_router_mac(mac));
        self.served.clear();
        self.follows_foreign_master = true;
    }

    /// Records that the host at `mac` has turned out to be a master.
    pub(super) fn record_master_mac(&mut self, mac: Mac) {
        self.seen.remove(&mac);
        self.record_router_mac(mac);
    }

    /// Whether the host at `mac` is reported, and was already a stranger for some time at `time`.
    pub(super) fn was_known_before(&self, mac: Mac, time: Mono, now: Mono) -> bool {
        let is_old = |it: &Sighting| now < it.expires_at && it.first_at.after(ADVERT_DELAY) <= time;
        self.seen.get(&mac).is_some_and(is_old)
    }

    fn record_sighting(
        &mut self,
        AddressClaim { address, mac, .. }: AddressClaim,
        now: Mono,
        ttl: Duration,
    ) {
        self.seen.retain(|_, it| now < it.expires_at);
        let first_at = self.seen.remove(&mac).map_or(now, |it| it.first_at);
        if self.seen.len() < MAX_REPORTED {
            self.seen.insert(mac, Sighting { address, first_at, expires_at: now.after(ttl) });
        }
    }

    fn record_router_mac(&mut self, mac: Mac) {
        if self.router_macs.len() < MAX_ROUTER_MACS {
            self.router_macs.insert(mac);
        }
    }
}

impl Group {
    /// Returns the hosts outside the fleet that have recently used an address that the fleet serves.
    pub fn strangers(&self, now: Mono) -> impl Iterator<Item = (Mac, IpAddr)> {
        let recent = self.strangers.seen.iter().filter(move |(_, it)| now < it.expires_at);
        recent.map(|(mac, it)| (*mac, it.address))
    }

    /// A director's new MAC address shows on the segment before it shows in its reports.
    pub(in crate::vip_engine) fn forget_recognized_strangers(&mut self, context: &mut Context<'_>) {
        let NodeSettings { peers, own_macs, .. } = context.settings;
        self.strangers.seen.retain(|mac, _| {
            peers.owner(SenderId::of_mac(*mac)).is_none() && !own_macs.contains(mac)
        });
    }

    /// Forgets what was inferred from the previous list of directors. One that has left without ever reporting its MAC
    /// address may still hold.
    pub(in crate::vip_engine) fn on_directors_changed(&mut self, has_lost_unknown: bool) {
        self.routers.unreported_sources.clear();
        self.strangers.served.retain(|_| !has_lost_unknown);
    }

    /// Handles a claim that is no evidence of another master, and returns whether `claim` is one.
    pub(super) fn dismiss_claim(&mut self, claim: AddressClaim, context: &mut Context<'_>) -> bool {
        let (now, address) = (context.now, claim.address);
        let is_own = self.is_serving() && self.may_use(address);
        let is_survey_reply = is_own
            && self.survey.awaits_reply(now, address)
            && self.addresses.conflicts.suspects().all(|it| it != address);
        let is_outside_fleet = !self.recognize_mac(claim, context);
        let is_stranger = is_outside_fleet && self.can_rule_out_master(claim, context.settings);
        if is_stranger || (is_outside_fleet && is_survey_reply) {
            self.strangers.record_sighting(claim, now, self.survey.period() + WARNING_MARGIN);
        }
        let is_dismissed =
            is_stranger || is_survey_reply || claim.is_request || self.awaits_learning_reply(now);
        let may_defend =
            self.strangers.defended_at.is_none_or(|at| now.since(at) >= MIN_DEFEND_INTERVAL);
        if is_dismissed && is_own && !is_survey_reply && may_defend {
            self.strangers.defended_at = Some(now);
            self.reassert(now);
            context.report(Event::AddressDefended(claim));
            if !is_stranger {
                context.emit(GroupEffect::Probe(address));
            }
        }
        is_dismissed
    }

    /// Returns whether the claim comes from a director or a virtual MAC, and records what it shows of the masters.
    fn recognize_mac(&mut self, claim: AddressClaim, context: &Context<'_>) -> bool {
        let (now, peers) = (context.now, &context.settings.peers);
        let director = peers.owner(SenderId::of_mac(claim.mac));
        let is_from_holder = director.is_some()
            || (self.vip.virtual_mac() == Some(claim.mac) && self.hears_member(now));
        if is_from_holder && !claim.is_request && self.foreign_master(now).is_none() {
            self.strangers.record_served([claim.address]);
            self.strangers.unreported_holder = director.filter(|node| !peers.is_reporting(*node));
        } else if director.is_none()
            && self.strangers.follows_foreign_master
            && !claim.is_request
            && self.strangers(now).all(|(mac, _)| mac != claim.mac)
        {
            self.strangers.record_router_mac(claim.mac);
        }
        director.is_some() || is_virtual_mac(claim.mac)
    }

    /// Whether this node knows the MAC address of every host that could be the master, and the claim has none of them.
    fn can_rule_out_master(&self, claim: AddressClaim, settings: &NodeSettings) -> bool {
        let (Strangers { served, router_macs, unreported_holder, .. }, peers) =
            (&self.strangers, &settings.peers);
        served.contains(&claim.address)
            && !router_macs.contains(&claim.mac)
            && router_macs.len() < MAX_ROUTER_MACS
            && unreported_holder.is_none_or(|node| peers.is_reporting(node))
            && settings.possible_holders(&self.vip).all(|node| peers.is_known(node))
    }
}
