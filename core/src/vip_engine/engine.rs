//! The engine's entry points, and the settings and timers of its groups.

use std::collections::BTreeSet;
use std::time::Duration;

use super::context::Context;
use super::effect::Effect;
use super::group::{Group, pace_surveys};
use super::groups::{Groups, Tick};
use super::input::{GroupId, Input, Link};
use super::named_set::NamedSets;
use super::pacing::Pacing;
use super::settings::NodeSettings;
use super::shared_routers::SharedRouters;
use super::tenure::TenureState;
use crate::lease::{self, Lease, LeaseConfig, Standing};
use crate::model::{Attach, Vip};
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::{Input as FallbackInput, Policy};

/// The egress filter's timeout without a lease. The caller renews it at least every half lease.
const UNLEASED_FILTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of groups whose timers run in one step. The others stay due, so that the caller renews the lease
/// between the claims of many groups.
const MAX_GROUPS_PER_STEP: usize = 16;

/// The lease and the VIP groups of one node.
#[derive(Debug)]
pub struct Engine {
    pub(super) lease: Lease,
    /// Effect buffer of the lease. Boxed because it is large, and moved out during a step.
    pub(super) lease_effects: Option<Box<lease::Effects>>,
    pub(super) groups: Groups,
    /// Whether a group has changed since the last timer. Many change in one batch of inputs.
    have_groups_changed: bool,
    pub(super) settings: NodeSettings,
    pub(super) tenure: TenureState,
    pub(super) named: NamedSets,
    pub(super) shared_routers: SharedRouters,
    /// This node's eligibility and election rank, before the engine adjusts them.
    pub(super) reported_standing: Standing,
    /// When the caller should next run the engine. A much later step shows a stall.
    next_step_due_at: Mono,
    pub(super) last_timer_at: Mono,
    /// The release margin of the timing profile, and the one in use.
    release_margins: (Duration, Duration),
    /// The group whose timers run first in the next step, so that none starves.
    next_group: GroupId,
    pacing: Pacing,
}

impl Engine {
    /// Creates an engine without groups. The arguments are those of [`Lease::new`].
    #[must_use]
    pub fn new(config: LeaseConfig, restart_wait_until: Mono) -> Self {
        Self {
            lease: Lease::new(config, restart_wait_until),
            lease_effects: None,
            groups: Groups::default(),
            have_groups_changed: false,
            settings: NodeSettings::initial(config.timing.longest().promise),
            tenure: TenureState::default(),
            named: NamedSets::default(),
            shared_routers: SharedRouters::default(),
            reported_standing: Standing::default(),
            next_step_due_at: Mono(u64::MAX),
            last_timer_at: Mono(0),
            release_margins: (config.timing.release_margin, config.timing.release_margin),
            next_group: GroupId(0),
            pacing: Pacing::default(),
        }
    }

    #[must_use]
    pub const fn lease(&self) -> &Lease {
        &self.lease
    }

    #[must_use]
    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(&id)
    }

    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.values()
    }

    /// Returns the groups of the default set, which follow the lease.
    pub fn default_groups(&self) -> impl Iterator<Item = &Group> {
        self.groups().filter(|group| group.is_in_default_set())
    }

    /// Returns until when packets that claim the group's addresses may be sent if nothing changes, or `None` if none
    /// may be sent at `now`. Call it with a fresh clock reading before each packet (ADR 0002 rule 4).
    #[must_use]
    pub fn may_emit_until(&self, id: GroupId, now: Mono) -> Option<Mono> {
        let group = self.groups.get(&id).filter(|group| group.is_serving())?;
        self.leased_until(now)
            .filter(|_| group.is_in_default_set())
            .or_else(|| group.fallback().may_emit(now).then(|| now.after(UNLEASED_FILTER_TIMEOUT)))
    }

    /// Returns the expiry of the lease, if the lease permits emissions at `now`.
    #[must_use]
    pub fn leased_until(&self, now: Mono) -> Option<Mono> {
        self.lease.lease_until().filter(|_| self.lease.may_emit(now))
    }

    /// Returns when the next [`Input::Timer`] is due, or `Mono(u64::MAX)` if none is needed.
    #[must_use]
    pub fn deadline(&self) -> Mono {
        let groups = self.groups.overview().deadline.into_iter();
        groups
            .chain(self.tenure.renewed_at)
            .chain(self.stall_check_at())
            .chain(self.named_sets_deadline())
            .fold(self.lease.deadline(), Mono::min)
    }

    /// Processes one input, and appends the effects to `out`.
    pub fn step(&mut self, now: Mono, input: Input, out: &mut Vec<Effect>) {
        let first_effect = out.len();
        self.notice_stall(now, out);
        self.notice_lease_expiry(now, &input, out);
        let is_timer = matches!(input, Input::Timer { .. });
        self.have_groups_changed |= matches!(input, Input::SetGroup { .. } | Input::RemoveGroup(_));
        match input {
            Input::Timer { polled_at } => self.run_timers(now, polled_at, out),
            Input::Withheld(effects) => {
                for (id, effect) in effects {
                    if let Some(group) = self.groups.get_mut(&id) {
                        group.take_back(&effect, now);
                    }
                }
            }
            Input::Lease(input) => self.handle_lease_input(now, input, out),
            // The timer input that follows updates the tenure.
            Input::Packet(id, packet) => {
                self.with_group(id, now, out, |group, context| group.receive(packet, context));
                return self.merge_shared_adverts(now, first_effect, out);
            }
            Input::SetGroup { id, vip, link } => self.set_group(now, id, *vip, link, out),
            Input::RemoveGroup(id) => {
                self.with_group(id, now, out, Group::resign);
                self.groups.remove(&id);
                self.index_named_sets();
                self.update_release_margin(now, out);
            }
            Input::NoQuorumPolicy { policy, rank, other_directors } => {
                let NodeSettings { default_set, peers, .. } = &self.settings;
                if default_set.other_directors != other_directors {
                    let has_lost_unknown = default_set
                        .other_directors
                        .difference(&other_directors)
                        .any(|id| !peers.is_known(*id));
                    for (_, group) in self.groups.iter_mut() {
                        group.on_directors_changed(has_lost_unknown);
                    }
                }
                let set = &mut self.settings.default_set;
                (set.policy, set.rank, set.other_directors) = (policy, rank, other_directors);
                self.apply_settings(now, out);
                self.update_release_margin(now, out);
            }
            Input::Posture(set, posture) => {
                if let Some(settings) =
                    self.settings.of_set_mut(&set).filter(|it| it.posture != posture)
                {
                    settings.posture = posture;
                    self.apply_settings(now, out);
                }
            }
            Input::NamedSets(configs) => self.configure_named_sets(now, configs, out),
            Input::Revision(revision) => self.named.revision = revision,
            Input::TableReady { set, epoch } if set.is_default() => {
                self.handle_lease_input(now, lease::Input::TableReady { epoch }, out);
            }
            Input::TableReady { set, epoch } => self.named.record_table_ready(&set, epoch),
            Input::Heartbeat(heartbeat) => self.receive_heartbeat(now, &heartbeat, out),
            Input::MoveSet { set, to } => self.begin_move(now, set, to, out),
            Input::DownGroups(groups) => {
                self.settings.down_groups = groups;
                self.apply_settings(now, out);
            }
            Input::MemberAddresses(addresses) => self.settings.member_addresses = addresses,
            Input::PeerSenders(senders) => {
                if senders.values().flatten().any(|it| self.settings.peers.owner(*it).is_none()) {
                    self.for_each_group(now, out, |group, _| group.start_learning(now));
                }
                self.settings.peers.update(senders);
                self.for_each_group(now, out, Group::forget_recognized_strangers);
            }
            Input::OwnMacs(macs) => {
                self.settings.own_macs = macs;
                self.for_each_group(now, out, Group::forget_recognized_strangers);
            }
            Input::LocalAddresses(addresses) => {
                self.settings.local_addresses = addresses;
                self.apply_settings(now, out);
            }
            Input::LocalVrrpDaemon(is_running) => {
                self.settings.has_local_vrrp_daemon = is_running;
                self.apply_settings(now, out);
            }
            Input::FoundGroups(groups) => {
                self.settings.found_groups = groups;
                self.apply_settings(now, out);
            }
            Input::HandBackRequests(groups) => self.settings.hand_back_requests = groups,
            Input::RoutesInstalled(groups) => {
                self.settings.routes.set_installed(groups);
                self.for_each_group(now, out, Group::end_wait_for_routes);
            }
            Input::FramesReceived(names, since) => {
                self.for_each_group(now, out, |group, context| {
                    if names.contains(&group.vip().name) {
                        group.step_fallback(FallbackInput::Received(since), context);
                    }
                });
            }
            Input::OtherMaster => {
                self.for_each_default_group(now, out, |group, _| {
                    group.record_other_master(now);
                    group.reassert(now);
                });
            }
            Input::SegmentRepaired(names) => self.for_each_group(now, out, |group, _| {
                if names.contains(&group.vip().name) {
                    group.reannounce(now);
                }
            }),
            Input::LinkMoved(interface) => self.for_each_group(now, out, |group, _| {
                if group.vip().interface == interface {
                    group.reassert(now);
                }
            }),
            Input::AddressRemoved => self.for_each_group(now, out, |group, _| group.reassert(now)),
            Input::PeerRestarted { last_heard_at } => self.excuse_expiries(last_heard_at),
            Input::Suspended => {
                self.step_lease(now, lease::Input::Suspended, out);
                self.for_each_group(now, out, |group, context| {
                    group.step_fallback(FallbackInput::Suspended, context);
                });
            }
            Input::Stop => self.stop(now, out),
        }
        self.update_tenure(now, out);
        self.update_named_tenures(now, out);
        self.update_election_rank(now, out);
        self.merge_shared_adverts(now, first_effect, out);
        if is_timer {
            debug_assert!(
                self.groups().all(Group::is_consistent),
                "illegal state: {:#?}",
                self.groups
            );
            self.send_heartbeats(now, out);
            self.last_timer_at = now;
            self.next_step_due_at = self.deadline().max(now);
        }
    }

    /// Tells the groups if this step is late by more than a quarter of a promise. A lease shows a stall to the
    /// default set by expiring.
    fn notice_stall(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let (stall, promise) = (now.since(self.next_step_due_at), self.lease.span().promise);
        self.next_step_due_at = self.next_step_due_at.max(now);
        if stall <= promise / 4 {
            return;
        }
        let (has_lease, mut has_restarted) = (self.tenure.has_lease, false);
        self.for_each_group(now, out, |group, context| {
            if !group.is_in_default_set() {
                group.on_stall(stall, context);
            } else if !has_lease {
                has_restarted |= group.on_stall(stall, context);
            }
        });
        if has_restarted {
            self.lease.delay_campaign(now, promise);
        }
    }

    /// Returns a time between the last heartbeat and a takeover, if that has not passed. Only a timer can show a stall.
    fn stall_check_at(&self) -> Option<Mono> {
        let promise =
            self.lease.promise().filter(|_| self.settings.default_set.policy == Policy::Vrrp)?;
        Some(promise.until.before(self.lease.span().promise / 2))
            .filter(|at| *at > self.last_timer_at)
    }

    fn handle_lease_input(&mut self, now: Mono, input: lease::Input, out: &mut Vec<Effect>) {
        if let lease::Input::Standing(standing) = input {
            self.reported_standing = standing;
            self.update_election_rank(now, out);
            return self.apply_settings(now, out);
        }
        if let lease::Input::TableReady { epoch } = input {
            self.tenure.record_table_ready(epoch);
        }
        let is_leader_heard = input == lease::Input::LeaderHeard;
        let voters =
            if let lease::Input::Voters(voters) = &input { Some(voters.clone()) } else { None };
        // A node without any voters has learned that it is outside the fleet, whose holder gets no RELINQUISH from it.
        // The advert makes that holder stop yielding, or announce again, so that clients' caches point to it.
        if voters.as_ref().is_some_and(BTreeSet::is_empty) {
            self.for_each_group(now, out, |group, context| group.send_priority_zero(context));
        }
        self.step_lease(now, input, out);
        if is_leader_heard {
            self.hear_leader(now, FallbackInput::Contact, out);
        }
        if let Some(voters) = voters {
            self.settings.voters = voters;
            self.apply_settings(now, out);
        }
    }

    fn stop(&mut self, now: Mono, out: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.settings.is_stopping, true) || self.tenure.has_lease {
            self.step_lease(now, lease::Input::Abdicate { successor: None }, out);
        }
        self.for_each_default_group(now, out, |group, context| {
            if group.is_held_without_lease() {
                group.send_priority_zero(context);
            }
        });
        self.apply_settings(now, out);
    }

    fn set_group(
        &mut self,
        now: Mono,
        id: GroupId,
        vip: Vip,
        link: Option<Link>,
        out: &mut Vec<Effect>,
    ) {
        let old_set = self.groups.get(&id).map(|group| group.vip().failover_set.clone());
        let has_lease = self.tenure.has_lease && vip.failover_set.is_default();
        if old_set.is_some() {
            self.with_group(id, now, out, |group, context| {
                group.reconfigure(vip, link, has_lease, context);
            });
        } else {
            self.groups.insert(id, Group::new(vip, link, &self.settings, now));
        }
        self.index_shared_routers();
        // The margin must be set before any of the new VIPs is added to an interface.
        self.update_release_margin(now, out);
        self.place_in_named_set(now, id, old_set.as_ref(), out);
        if has_lease {
            let is_alone = self.is_only_possible_holder(now);
            self.with_group(id, now, out, |group, context| {
                group.on_lease_acquired(is_alone, context);
            });
        }
        out.push(Effect::StatusChanged);
    }

    pub(super) fn apply_settings(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let Standing { eligible, witness, .. } = self.reported_standing;
        let is_voter = self.settings.voters.contains(&self.lease.id());
        let may_hold = is_voter && !self.settings.is_stopping;
        self.settings.default_set.is_eligible = may_hold && eligible && !witness;
        for (name, settings) in &mut self.settings.named_sets {
            settings.is_eligible = may_hold && self.named.is_eligible(name);
        }
        self.for_each_group(now, out, Group::apply_settings);
        out.push(Effect::StatusChanged);
    }

    /// Sets how long before lease expiry the VIPs are released. Time is needed to remove addresses, or to switch to
    /// holding without a lease. Otherwise the holder can wait for a renewal until expiry (ADR 0002 rule 5).
    fn update_release_margin(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let needs_margin = self.settings.default_set.policy != Policy::Strict
            || self.default_groups().any(|group| group.vip().attach == Attach::Address);
        let (configured, in_use) = &mut self.release_margins;
        let margin = if needs_margin { *configured } else { Duration::ZERO };
        if std::mem::replace(in_use, margin) != margin {
            self.step_lease(now, lease::Input::ReleaseMargin(margin), out);
        }
    }

    fn run_timers(&mut self, now: Mono, polled_at: Mono, out: &mut Vec<Effect>) {
        self.step_lease(now, lease::Input::Timer, out);
        if std::mem::take(&mut self.have_groups_changed) {
            pace_surveys(self.groups.iter_mut().map(|(_, group)| group));
            self.index_shared_routers();
            self.settings.vips =
                self.groups().flat_map(|it| &it.vip().addresses).copied().collect();
            self.settings.routes.set_groups(self.groups.values());
        }
        self.settings.routes.forget_released(self.groups.values());
        // A foreign backup may have taken over while the lease was expired, so its adverts had to be read first.
        if self.tenure.renewed_at.take_if(|renewed_at| *renewed_at <= polled_at).is_some() {
            self.claim_groups(now, out);
        }
        let lease_input = match self.lease.lease_until() {
            _ if self.tenure.has_lease => Some(FallbackInput::Lease),
            Some(_) => Some(FallbackInput::Contact),
            None => self.tenure.is_unleased_table_ready().then_some(FallbackInput::Ready),
        };
        let tick = Tick { now, polled_at, lease_input };
        self.groups.tick(tick, |id, group| {
            group.on_tick(tick, &mut Context { now, settings: &self.settings, id, out });
        });
        self.run_named_set_timers(now, polled_at, out);
        self.run_group_timers(now, out);
    }

    /// Runs the timers of the groups that are due, as far as one step allows. The groups take turns.
    fn run_group_timers(&mut self, now: Mono, out: &mut Vec<Effect>) {
        if self.groups.overview().deadline.is_none_or(|deadline| now < deadline) {
            return;
        }
        let due = Vec::from_iter(self.groups.due(now, self.next_group).take(MAX_GROUPS_PER_STEP));
        let may_others_be_due = due.len() == MAX_GROUPS_PER_STEP;
        let mut pacing = std::mem::take(&mut self.pacing);
        pacing.begin_step();
        for id in due {
            // A group that finds the step full goes first in the next one, unless others have had no turn at all.
            if pacing.has_room() || may_others_be_due {
                self.next_group = GroupId(id.0 + 1);
            }
            self.with_group(id, now, out, |group, context| group.run_timers(&mut pacing, context));
        }
        self.pacing = pacing;
    }

    /// Passes a sign of a leader, which is `Asked` or `Contact`, to the groups of the default set.
    pub(super) fn hear_leader(&mut self, now: Mono, input: FallbackInput, out: &mut Vec<Effect>) {
        self.groups.hear_leader(now, input, |id, group| {
            group.hear_leader(input, &mut Context { now, settings: &self.settings, id, out });
        });
    }

    pub(super) fn for_each_default_group(
        &mut self,
        now: Mono,
        out: &mut Vec<Effect>,
        mut action: impl FnMut(&mut Group, &mut Context<'_>),
    ) {
        for (id, group) in self.groups.iter_mut().filter(|(_, group)| group.is_in_default_set()) {
            group.change(&mut Context { now, settings: &self.settings, id: *id, out }, &mut action);
        }
    }

    fn for_each_group(
        &mut self,
        now: Mono,
        out: &mut Vec<Effect>,
        mut action: impl FnMut(&mut Group, &mut Context<'_>),
    ) {
        for (id, group) in self.groups.iter_mut() {
            group.change(&mut Context { now, settings: &self.settings, id: *id, out }, &mut action);
        }
    }

    pub(super) fn with_group(
        &mut self,
        id: GroupId,
        now: Mono,
        out: &mut Vec<Effect>,
        action: impl FnOnce(&mut Group, &mut Context<'_>),
    ) {
        if let Some(group) = self.groups.get_mut(&id) {
            group.change(&mut Context { now, settings: &self.settings, id, out }, action);
        }
    }
}
