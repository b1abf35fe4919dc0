//! Named failover sets: their tenures and heartbeats (ADR 0016).
//!
//! Each group of a set is elected on its segment by its own [`Fallback`](crate::vrrp::Fallback). This node holds the
//! set while it holds any of them, and its heartbeats then keep the standbys from taking the others.

use std::collections::BTreeMap;
use std::time::Duration;

use super::context::Context;
use super::effect::Effect;
use super::engine::Engine;
use super::group::{Group, GroupState};
use super::heartbeat::{Beat, Heartbeat, MAX_SETS, NewestHeartbeat};
use super::holder_signs::HolderSign;
use super::input::GroupId;
use super::set_move::{IncomingMove, OutgoingMove};
use super::settings::SetSettings;
use super::tenure::Tenure;
use crate::failover::SetConfig;
use crate::lease::wire::fleet_hash;
use crate::model::{NodeId, SetName};
use crate::time::Mono;
use crate::vrrp::no_quorum_fallback::{Input as FallbackInput, Policy};

/// How long a director that has brought a group into a set looks for the set's proper holder.
const INTERIM_PERIOD: Duration = Duration::from_secs(10);
/// Time without another holder's heartbeats after which no handover will unite a set's groups, so that adverts must.
const GATHER_DELAY: Duration = Duration::from_secs(3);

/// This node's state in a named set, for its fitness reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SetStatus {
    pub is_holding: bool,
    /// See [`SetReport::is_interim`](crate::failover::SetReport::is_interim).
    pub is_interim: bool,
    /// See [`SetReport::is_partial`](crate::failover::SetReport::is_partial).
    pub is_partial: bool,
    /// The director whose heartbeats for the set arrive, if any.
    pub other_holder: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct NamedSets {
    pub(super) sets: BTreeMap<SetName, NamedSet>,
    pub(super) revision: u64,
    last_epoch: u64,
    /// When heartbeats are next due, if there is anything to send.
    next_heartbeat_at: Option<Mono>,
    last_stamp: Mono,
}

#[derive(Debug, Default)]
pub(super) struct NamedSet {
    /// Identifies the set in heartbeats.
    hash: u64,
    pub(super) groups: Vec<GroupId>,
    /// Whether the document still has the set.
    is_configured: bool,
    is_eligible: bool,
    /// The last [`Effect::Tenure`].
    pub(super) tenure: Tenure,
    pub(super) is_table_ready: bool,
    /// Whether a group contests a foreign master, or waits for the table to do so.
    is_contesting: bool,
    pub(super) interim_until: Option<Mono>,
    /// The sender and time of another holder's last heartbeat, for one promise.
    other_holder: Option<(NodeId, Mono)>,
    /// When a heartbeat last had the promise that is in the set's settings.
    promise_heard_at: Mono,
    /// The last time at which the set's groups had a reason to be on several directors.
    unsettled_at: Mono,
    pub(super) outgoing: Option<OutgoingMove>,
    pub(super) incoming: Option<IncomingMove>,
    last_sent: Option<Beat>,
    newest_heartbeats: BTreeMap<NodeId, NewestHeartbeat>,
    pub(super) last_sign: Option<HolderSign>,
}

impl NamedSet {
    pub(super) const fn is_held(&self) -> bool {
        matches!(self.tenure, Tenure::Holding { .. })
    }
}

impl NamedSets {
    pub(super) fn is_eligible(&self, name: &SetName) -> bool {
        self.sets.get(name).is_some_and(|set| set.is_eligible)
    }

    pub(super) fn record_table_ready(&mut self, name: &SetName, epoch: u64) {
        if let Some(set) = self.sets.get_mut(name) {
            set.is_table_ready |= set.tenure == Tenure::Preparing { epoch };
        }
    }
}

impl Engine {
    /// Returns this node's state in each named set.
    pub fn named_sets(&self) -> impl Iterator<Item = (&SetName, SetStatus)> {
        self.named.sets.iter().map(|(name, set)| {
            let status = SetStatus {
                is_holding: set.is_held(),
                is_interim: set.interim_until.is_some(),
                is_partial: set.is_held() && self.groups_of(set).any(Group::is_claimable),
                other_holder: set.other_holder.map(|(id, _)| id),
            };
            (name, status)
        })
    }

    pub(super) fn groups_of<'a>(&'a self, set: &'a NamedSet) -> impl Iterator<Item = &'a Group> {
        set.groups.iter().filter_map(|id| self.groups.get(id))
    }

    pub(super) fn for_each_group_of(
        &mut self,
        set: &NamedSet,
        now: Mono,
        out: &mut Vec<Effect>,
        mut action: impl FnMut(&mut Group, &mut Context<'_>),
    ) {
        set.groups.iter().for_each(|id| self.with_group(*id, now, out, &mut action));
    }

    /// Runs `action` on each set. The sets are moved out of the engine meanwhile.
    fn for_each_named_set(&mut self, mut action: impl FnMut(&mut Self, &SetName, &mut NamedSet)) {
        let mut sets = std::mem::take(&mut self.named.sets);
        sets.iter_mut().for_each(|(name, set)| action(self, name, set));
        self.named.sets = sets;
    }

    pub(super) fn configure_named_sets(
        &mut self,
        now: Mono,
        configs: BTreeMap<SetName, SetConfig>,
        out: &mut Vec<Effect>,
    ) {
        self.named.sets.values_mut().for_each(|set| set.is_configured = false);
        for (name, config) in configs {
            let settings = self
                .settings
                .named_sets
                .entry(name.clone())
                .or_insert_with(|| SetSettings::initial(Policy::Vrrp));
            (settings.rank, settings.other_directors) = (config.rank, config.other_directors);
            let hash = fleet_hash(name.as_str());
            let set = self.named.sets.entry(name).or_default();
            (set.hash, set.is_configured, set.is_eligible) = (hash, true, config.is_eligible);
        }
        self.index_named_sets();
        self.apply_settings(now, out);
    }

    pub(super) fn index_named_sets(&mut self) {
        self.named.sets.values_mut().for_each(|set| set.groups.clear());
        for (id, group) in self.groups.iter() {
            if let Some(set) = self.named.sets.get_mut(&group.vip().failover_set) {
                set.groups.push(*id);
            }
        }
    }

    /// Updates the sets after a group was added or changed. `old_set` is `None` for a new group.
    pub(super) fn place_in_named_set(
        &mut self,
        now: Mono,
        id: GroupId,
        old_set: Option<&SetName>,
        out: &mut Vec<Effect>,
    ) {
        let Some(group) = self.groups.get(&id) else { return };
        let (name, is_held) = (group.vip().failover_set.clone(), group.counts_as_held());
        if old_set == Some(&name) || self.named.sets.is_empty() {
            return;
        }
        self.index_named_sets();
        let Some(set) = self.named.sets.get_mut(&name) else { return };
        set.unsettled_at = now;
        if is_held && !set.is_held() {
            set.interim_until = Some(now.after(INTERIM_PERIOD));
        } else if old_set.is_none() && set.is_held() {
            self.with_group(id, now, out, Group::take_over_now);
        }
    }

    pub(super) fn receive_heartbeat(
        &mut self,
        now: Mono,
        heartbeat: &Heartbeat,
        out: &mut Vec<Effect>,
    ) {
        let (own_id, sender) = (self.lease.id(), heartbeat.sender);
        if !self.settings.voters.contains(&sender) {
            return;
        }
        self.for_each_named_set(|engine, name, set| {
            let Some(&(_, beat)) = heartbeat.sets.iter().find(|(hash, _)| *hash == set.hash) else {
                return;
            };
            if !engine.settings.of_set(name).other_directors.contains(&sender)
                || !set.newest_heartbeats.entry(sender).or_default().accept(now, heartbeat)
            {
                return;
            }
            engine.advance_moves(now, (name, set), (heartbeat, beat), out);
            let is_from_holder = match beat {
                Beat::Holding | Beat::Offering { .. } => true,
                Beat::Ready { .. } => false,
                Beat::Yielded { to, .. } => to != own_id,
            };
            let has_released = matches!(beat, Beat::Yielded { .. });
            if is_from_holder || has_released {
                let expires_at = if has_released { now } else { now.after(heartbeat.promise) };
                set.last_sign =
                    Some(HolderSign { holder: sender, seen_at: now, expires_at, has_released });
            }
            if is_from_holder {
                if set.other_holder.replace((sender, now)).is_none() {
                    out.push(Effect::StatusChanged);
                }
                set.unsettled_at = now;
                engine.record_holder_promise(now, (name, set), heartbeat.promise, out);
                engine.for_each_group_of(set, now, out, Group::on_set_heartbeat);
            }
        });
    }

    /// Adopts a holder's promise. A shorter one counts only once the holder with the longer one has fallen silent.
    fn record_holder_promise(
        &mut self,
        now: Mono,
        (name, set): (&SetName, &mut NamedSet),
        promise: Duration,
        out: &mut Vec<Effect>,
    ) {
        let Some(settings) = self.settings.named_sets.get_mut(name) else { return };
        let previous = settings.holder_promise;
        if promise >= previous || now.since(set.promise_heard_at) >= previous {
            (settings.holder_promise, set.promise_heard_at) = (promise, now);
            if promise != previous {
                self.for_each_group_of(set, now, out, Group::apply_settings);
            }
        }
    }

    pub(super) fn named_sets_deadline(&self) -> Option<Mono> {
        let deadlines = self.named.sets.iter().flat_map(|(name, set)| {
            let promise = self.settings.promise_in(name);
            let heard_at = set.other_holder.map(|(_, at)| at);
            [
                // Only a timer between the last heartbeat and a takeover can show a stall.
                heard_at.map(|at| at.after(promise / 2)).filter(|at| *at > self.last_timer_at),
                heard_at.map(|at| at.after(promise)),
                set.interim_until,
                set.outgoing.map(OutgoingMove::deadline),
                set.incoming.map(IncomingMove::deadline),
            ]
        });
        deadlines.flatten().chain(self.named.next_heartbeat_at).min()
    }

    pub(super) fn run_named_set_timers(
        &mut self,
        now: Mono,
        polled_at: Mono,
        out: &mut Vec<Effect>,
    ) {
        self.for_each_named_set(|engine, name, set| {
            let promise = engine.settings.promise_in(name);
            let has_lost_holder =
                set.other_holder.take_if(|(_, at)| now.since(*at) >= promise).is_some();
            if set.interim_until.take_if(|until| *until <= now).is_some() || has_lost_holder {
                out.push(Effect::StatusChanged);
            }
            engine.run_move_timers((now, polled_at), name, set, out);
            let is_settled = set.interim_until.is_none() && set.outgoing.is_none();
            if let Some(settings) = engine.settings.named_sets.get_mut(name) {
                settings.gathers_groups = set.is_held()
                    && is_settled
                    && !settings.posture.is_lowered()
                    && now.since(set.unsettled_at) >= GATHER_DELAY;
            }
            let may_contest = is_settled && (set.is_held() || set.other_holder.is_none());
            let mut is_contesting = false;
            engine.for_each_group_of(set, now, out, |group, context| {
                if set.is_table_ready {
                    group.step_fallback(FallbackInput::Ready, context);
                }
                is_contesting |= group.update_contest(may_contest, set.is_table_ready, context);
            });
            set.is_contesting = is_contesting;
        });
    }

    /// Emits [`Effect::Tenure`] for each set whose tenure has changed, and forgets sets that no longer exist.
    pub(super) fn update_named_tenures(&mut self, now: Mono, out: &mut Vec<Effect>) {
        self.for_each_named_set(|engine, name, set| {
            let is_held = engine.groups_of(set).any(Group::counts_as_held);
            let is_wanted = set.incoming.is_some()
                || (set.is_contesting && !set.groups.is_empty())
                || engine.groups_of(set).any(|group| group.state() == GroupState::Probing);
            // A director that prepares again after holding is in a new tenure.
            let epoch = match set.tenure {
                Tenure::Preparing { epoch } => epoch,
                Tenure::Holding { epoch } if is_held => epoch,
                Tenure::Holding { .. } | Tenure::None => engine.named.last_epoch + 1,
            };
            let tenure = match (is_held, is_wanted) {
                (true, _) => Tenure::Holding { epoch },
                (false, true) => Tenure::Preparing { epoch },
                (false, false) => Tenure::None,
            };
            if std::mem::replace(&mut set.tenure, tenure) != tenure {
                engine.named.last_epoch = engine.named.last_epoch.max(epoch);
                (set.is_table_ready, set.unsettled_at) = (is_held, now);
                set.interim_until = set.interim_until.filter(|_| is_held);
                out.extend([Effect::StatusChanged, Effect::Tenure(name.clone(), tenure)]);
            }
        });
        self.named.sets.retain(|_, set| {
            set.is_configured
                || !set.groups.is_empty()
                || set.tenure != Tenure::None
                || set.outgoing.is_some()
        });
        self.settings.named_sets.retain(|name, _| self.named.sets.contains_key(name));
    }

    /// Sends heartbeats at the lease's rate, and at once if this node's state in a set has changed.
    pub(super) fn send_heartbeats(&mut self, now: Mono, out: &mut Vec<Effect>) {
        let mut is_due = self.named.next_heartbeat_at.is_none_or(|at| at <= now);
        self.for_each_named_set(|engine, _, set| {
            let beat = engine.move_beat(set).or(set.is_held().then_some(Beat::Holding));
            is_due |= std::mem::replace(&mut set.last_sent, beat) != beat;
        });
        if !is_due {
            return;
        }
        let mut beats: BTreeMap<NodeId, Vec<(u64, Beat)>> = BTreeMap::new();
        for (name, set) in &self.named.sets {
            let Some(beat) = set.last_sent else { continue };
            for to in self.settings.of_set(name).other_directors.intersection(&self.settings.voters)
            {
                beats.entry(*to).or_default().push((set.hash, beat));
            }
        }
        self.named.next_heartbeat_at =
            (!beats.is_empty()).then(|| now.after(self.lease.span().beat));
        let (sender, revision) = (self.lease.id(), self.named.revision);
        let promise = self.settings.promise.max(self.lease.span().promise);
        self.named.last_stamp = now.max(Mono(self.named.last_stamp.0 + 1));
        for (to, sets) in beats {
            let heartbeats = sets.chunks(MAX_SETS).map(|sets| Heartbeat {
                sender,
                revision,
                promise,
                sets: sets.to_vec(),
                stamp: Some(self.named.last_stamp),
            });
            out.extend(heartbeats.map(|heartbeat| Effect::Heartbeat(to, heartbeat)));
        }
    }
}
