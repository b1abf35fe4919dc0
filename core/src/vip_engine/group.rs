//! The state machine of one VIP group on one director. The [engine](super) has its diagram.
//!
//! | file | contents |
//! |---|---|
//! | `claim.rs` | claiming and releasing, and the adverts and announcements of a claimed group |
//! | `bursts.rs` | adding and announcing many addresses over several steps |
//! | `leased.rs`, `unleased.rs` | the decisions with and without a lease |
//! | `named_set.rs` | handovers and contests in a named failover set, and changes of set |
//! | `addresses.rs` | individual addresses that another host or program uses |
//! | `strangers.rs` | hosts that use an address, but cannot be its master |
//! | `survey.rs` | the holder's probes for such hosts |
//! | `learning.rs` | a starting standby's probes for what the holder serves |
//! | `adverts.rs`, `routers.rs` | received adverts, and what they show of other routers |
//! | `unauthenticated.rs` | adverts that fail authentication |
//! | `shared_router.rs` | the other groups of the same virtual router |
//! | `shared_vrid.rs` | an unrelated master that uses the same VRID |
//! | `first_claim.rs` | waiting for the VRRP daemon that the fleet is to replace |
//! | `unadvertised_master.rs` | the same for a master whose adverts do not arrive |
//! | `fence.rs` | when a standby's kernel is kept from answering |
//! | `status.rs` | what is reported |

mod addresses;
mod adverts;
mod bursts;
mod claim;
mod fence;
mod first_claim;
mod learning;
mod leased;
mod named_set;
mod routers;
mod shared_router;
mod shared_vrid;
mod status;
mod strangers;
mod survey;
mod takeover_record;
mod unadvertised_master;
mod unauthenticated;
mod unleased;

use self::addresses::Addresses;
use self::claim::Claim;
use self::first_claim::History;
use self::learning::Learning;
use self::routers::Routers;
pub use self::routers::UnrelatedRouter;
use self::shared_router::SharedRouter;
use self::shared_vrid::VridUse;
pub use self::status::GroupState;
use self::strangers::Strangers;
use self::survey::Survey;
pub(super) use self::survey::pace_surveys;
use self::unadvertised_master::UnadvertisedMaster;
use self::unauthenticated::Unauthenticated;
use super::context::Context;
use super::effect::Event;
use super::input::{Link, Packet};
use super::pacing::Pacing;
use super::reconfiguration::is_same_virtual_router;
use super::settings::NodeSettings;
use crate::model::{Vip, Vrrp};
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::{Input as FallbackInput, Policy};
use crate::vrrp::{Coexist, Fallback, foreign_master_coexistence};

/// One VIP group on this node.
#[derive(Debug)]
pub struct Group {
    vip: Vip,
    /// `None` if the group's interface is missing or unusable.
    link: Option<Link>,
    claim: Claim,
    /// Whether the claim has yet to put its last address on the interface.
    is_partial: bool,
    coexist: Coexist,
    fallback: Fallback,
    addresses: Addresses,
    routers: Routers,
    strangers: Strangers,
    unauthenticated: Unauthenticated,
    survey: Survey,
    learning: Learning,
    vrid_use: VridUse,
    /// `None` if the group is a virtual router by itself.
    shared_router: Option<SharedRouter>,
    history: History,
    unadvertised_master: Option<UnadvertisedMaster>,
    /// Since when this node has had the lease for this group.
    leased_since: Option<Mono>,
    /// The advert priority under a lease.
    leased_priority: u8,
    /// Whether the interface is down, or another fault keeps this node from serving the group.
    is_down: bool,
    /// Whether the egress filter is to drop this standby's answers for the VIPs.
    is_fenced: bool,
    /// Whether the last change of the configuration moved the group to another failover set, in which this node has
    /// not served it yet.
    has_changed_set: bool,
}

impl Group {
    pub(super) fn new(vip: Vip, link: Option<Link>, settings: &NodeSettings, now: Mono) -> Self {
        let config = settings.fallback_config(&vip, link);
        let (Vrrp { coexist, version, advert_interval, .. }, leased_priority) =
            (&vip.vrrp, settings.leased_priority(&vip));
        let mut coexist =
            Coexist::new(*coexist, leased_priority, *version, *advert_interval, config.source);
        if vip.probed().is_empty() {
            coexist.listen_first(now);
        }
        let is_down = settings.down_groups.contains(&vip.name);
        let mut fallback = Fallback::new(config, now);
        for input in [
            FallbackInput::Stance(settings.takeover_policy(&vip)),
            FallbackInput::Fit(settings.of(&vip).is_eligible && !is_down),
        ] {
            let _none_while_idle = fallback.step(now, input);
        }
        let mut group = Self {
            routers: Routers::new(now, *advert_interval),
            vrid_use: VridUse::new(&vip, now),
            shared_router: None,
            vip,
            link,
            claim: Claim::Released,
            is_partial: false,
            coexist,
            fallback,
            addresses: Addresses::default(),
            strangers: Strangers::default(),
            unauthenticated: Unauthenticated::default(),
            survey: Survey::default(),
            learning: Learning::default(),
            history: History::default(),
            unadvertised_master: None,
            leased_since: None,
            leased_priority,
            is_down,
            is_fenced: false,
            has_changed_set: false,
        };
        group.update_local_conflict(settings);
        group.follow_local_daemon(settings, now);
        group.start_learning(now);
        group
    }

    /// Changes the configuration or the link. A claimed group stays claimed unless the change rules that out.
    /// `has_lease` is whether this node has a lease that covers the group after the change.
    pub(super) fn reconfigure(
        &mut self,
        vip: Vip,
        link: Option<Link>,
        has_lease: bool,
        context: &mut Context<'_>,
    ) {
        let mut old = std::mem::replace(self, Self::new(vip, link, context.settings, context.now));
        self.has_changed_set = old.vip.failover_set != self.vip.failover_set;
        if !self.is_in_default_set() {
            let _never_an_effect =
                old.coexist.step(context.now, foreign_master_coexistence::Input::Lost);
            old.leased_since = None;
        }
        let is_yielded = old.is_handed_back_by(&self.vip, context.settings);
        self.inherit_history(&old, is_yielded, context.now);
        let (was_claimed, was_held_without_lease) = (old.is_claimed(), old.is_held_without_lease());
        (self.claim, self.leased_since, self.is_fenced) =
            (old.claim, old.leased_since, old.is_fenced);
        self.is_partial = old.is_partial;
        self.survey = old.survey;
        self.shared_router = old.shared_router.take();
        self.routers.other_masters = old.routers.other_masters;
        // Under `strict` a standby may claim without probes, although the holder has left an address to another host.
        let may_skip_probes = !matches!(old.claim, Claim::Released)
            || context.settings.of(&self.vip).policy == Policy::Strict;
        self.addresses.inherit_added(&old.addresses, (&old.vip, &self.vip), may_skip_probes);
        let is_same_router = old.link.is_some() && is_same_virtual_router(&old.vip, &self.vip);
        if is_same_router {
            // Unicast adverts have shown nothing about the VRID, and are not affected by it.
            if self.vrid_use != VridUse::Established
                && VridUse::new(&old.vip, context.now) != VridUse::Established
            {
                (self.vrid_use, self.routers.unrelated) = (old.vrid_use, old.routers.unrelated);
            }
            if !self.is_virtual_mac_unavailable() {
                self.coexist.inherit_from(&old.coexist);
                self.coexist.set_hand_back(is_yielded, &old.coexist);
            }
            if !was_claimed
                && self.vip.addresses.iter().any(|address| !old.vip.addresses.contains(address))
            {
                // The current holder's adverts do not show who has the new addresses, so probe before claiming.
                self.coexist.require_probes();
            }
            self.addresses.conflicts = old.addresses.conflicts;
            self.routers.learned_member_sources = old.routers.learned_member_sources;
            self.routers.unreported_sources = old.routers.unreported_sources;
            self.unauthenticated = old.unauthenticated;
            self.strangers = old.strangers;
            self.strangers
                .served
                .retain(|address| !is_yielded && self.vip.addresses.contains(address));
        }
        if self.has_changed_set {
            self.coexist.require_probes();
        }
        let hands_back = (is_yielded && self.begin_named_hand_back(context.now))
            || self.coexist.should_hand_back();
        if link.is_none() || self.is_virtual_mac_unavailable() {
            self.release(context);
        } else if was_claimed && hands_back {
            context.report(Event::HandedBack);
            self.send_priority_zero(context);
            self.release(context);
        } else if self.has_changed_set {
            self.enter_new_set(has_lease, context);
        } else if was_held_without_lease && old.link.is_some() {
            self.fallback = old.fallback;
            self.apply_settings(context);
            if self.is_serving() {
                self.serve(context.now);
            }
        } else if is_same_router && !self.is_in_default_set() && !hands_back {
            // The holder may have resigned because of this very change.
            self.fallback = old.fallback;
            if old.vip.addresses != self.vip.addresses {
                self.fallback.restart_timers(context.now);
            }
            self.apply_settings(context);
        }
    }

    pub(super) fn receive(&mut self, packet: Packet, context: &mut Context<'_>) {
        match packet {
            Packet::Advert(received) => self.receive_advert(received, context),
            Packet::AddressClaim(claim) => self.receive_address_claim(claim, context),
            Packet::FromArbiter => {
                self.record_network_reached(context.now);
                self.step_fallback(FallbackInput::Arbiter, context);
            }
        }
    }

    /// Returns when [`Self::run_timers`] next has something to do.
    pub(super) fn deadline(&self) -> Option<Mono> {
        [
            self.claim_deadline(),
            self.coexist.deadline(),
            self.fallback.deadline(),
            self.address_probe_deadline(),
            self.fence_deadline(),
            self.vrid_deadline(),
            self.survey_deadline(),
            self.learning_deadline(),
            self.unadvertised_master_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Runs the timers, and emits what is due.
    pub(super) fn run_timers(&mut self, pacing: &mut Pacing, context: &mut Context<'_>) {
        if self.vrid_deadline().is_some_and(|deadline| deadline <= context.now) {
            self.establish_vrid(context);
        }
        self.step_coexist(foreign_master_coexistence::Input::Timer, context);
        self.step_fallback(FallbackInput::Timer, context);
        self.probe_doubtful_addresses(pacing, context);
        self.send_due(pacing, context);
        self.probe_unadvertised_master(context);
        self.survey_if_due(context);
        self.learn_if_due(pacing, context);
    }
}
