//! The part of a round that decides whether this director can take part in the copy of the connections, guards the
//! copy's sync daemons, and tells the two ends of the copy what to do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::error_chain::chain;
use lvsmesh_core::kernel_diff::ipvs_settings::BACKUP_ONLY;
use lvsmesh_core::kernel_diff::{
    Action, CONNTRACK_SYSCTL, Extent, Globals, HostAction, Observed, Owned, SyncDaemon, SyncRole,
    Sysctl,
};
use lvsmesh_core::kernel_target::Holdings;
use lvsmesh_core::kernel_target::copy_roles::{CopyHost, CopyPolicy, Obstacle};
use lvsmesh_core::model::{Member, SetName};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::{Kernel, Scope};

use super::RoundRunner;
use crate::connection_copy::ConnectionCopy;
use crate::reconcile::table_cache::ReadDepth;
use crate::watch_channel::send_if_changed;

/// The kernel's default.
const DEFAULT_TCP_TIMEOUT: Duration = Duration::from_mins(15);
/// The guard is checked this often besides when nftables has changed.
const GUARD_CHECK_INTERVAL: Duration = Duration::from_mins(1);
const GUARD_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The sysctls that are turned on and off around takeovers.
const SWITCHED_SYSCTLS: [&str; 2] = ["net/ipv4/vs/sloppy_tcp", "net/ipv4/vs/schedule_icmp"];

/// What the rounds remember about the copy.
#[derive(Debug, Default)]
pub(super) struct CopyRound {
    pub(super) shared: ConnectionCopy,
    /// `None` while the rounds do not read the sync daemons.
    facts: Option<Facts>,
    /// Whether the kernel may have the guard's table.
    pub(super) has_guard: bool,
    /// When the guard must next be checked. `None` means at once.
    guard_due_at: Option<Instant>,
    guard_error: Option<String>,
    is_stopping: bool,
}

/// What the kernel showed when it was last read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Facts {
    /// `None` if the kernel has no IPVS.
    globals: Option<Globals>,
    has_conntrack: bool,
    has_other_services: bool,
}

impl Facts {
    fn new(observed: &Observed, has_other_services: bool) -> Self {
        let conntrack = observed.sysctls.get(&Sysctl(CONNTRACK_SYSCTL.to_owned()));
        let has_conntrack = conntrack.is_some_and(|value| *value != 0);
        Self { globals: observed.globals.clone(), has_conntrack, has_other_services }
    }

    fn daemons(&self) -> impl Iterator<Item = &SyncDaemon> {
        self.globals.iter().flat_map(|it| &it.daemons)
    }

    fn obstacle(&self, owned: &Owned) -> Option<Obstacle> {
        if self.globals.is_none() {
            Some(Obstacle::NoIpvs)
        } else if self.daemons().any(|daemon| !owned.includes_daemon(daemon)) {
            Some(Obstacle::OtherSyncDaemon)
        } else {
            self.has_other_services.then_some(Obstacle::OtherVrrpDaemon)
        }
    }
}

/// Whether the plan of `member` depends on [`Facts`].
fn needs_facts(state: &State, member: &Member) -> bool {
    let document = state.document();
    member.is_director()
        && !document.services.is_empty()
        && document.fleet.ipvs.connections.are_kept()
}

/// Adds what [`Facts`] needs to `scope`.
fn add_facts(scope: &mut Scope, state: &State) {
    scope.globals |= CopyPolicy::is_chosen(state);
    scope.sysctls.insert(Sysctl(CONNTRACK_SYSCTL.to_owned()));
}

/// Returns `owned` with the switched sysctls that the `stored` record has. A record that keeps them is still true, and
/// so a failover does not wait for the disk because of them.
pub(super) fn with_switched_sysctls(owned: &Owned, stored: &Owned) -> Owned {
    let mut merged = owned.clone();
    let switched =
        stored.sysctls.iter().filter(|(name, _)| SWITCHED_SYSCTLS.contains(&name.0.as_str()));
    for (name, change) in switched {
        merged.sysctls.entry(name.clone()).or_insert(*change);
    }
    merged
}

impl<K: Kernel> RoundRunner<K> {
    pub(in crate::reconcile) fn with_connection_copy(mut self, shared: ConnectionCopy) -> Self {
        self.copy.shared = shared;
        self
    }

    /// Makes the next round stop the copy's daemons. Left behind, they would be unguarded after a firewall reload, and
    /// `backup_only` would stop another load balancer. Returns whether they run.
    pub(in crate::reconcile) fn stop_copy(&mut self) -> bool {
        self.copy.is_stopping = true;
        self.copy.has_guard
    }

    pub(super) const fn expire_guard(&mut self) {
        self.copy.guard_due_at = None;
    }

    /// Reads the facts if the last round did not, because its plan did not depend on them.
    pub(super) async fn read_missing_facts(&mut self, state: &State, member: &Member) {
        let reads_daemons =
            |facts: &Facts| facts.globals.is_some() || self.report.missing_ipvs.is_some();
        let is_known = self
            .copy
            .facts
            .as_ref()
            .is_some_and(|it| reads_daemons(it) || !CopyPolicy::is_chosen(state));
        if is_known || !needs_facts(state, member) {
            return;
        }
        let mut scope = Scope::default();
        add_facts(&mut scope, state);
        // Only a round finds out whether that daemon has services.
        let has_other_daemon = self.kernel.has_other_vrrp_daemon().await;
        let observed = self.kernel.observe(&scope).await.ok();
        self.copy.facts = observed.map(|it| Facts::new(&it, has_other_daemon));
        self.pending_plan_change.others = true;
    }

    pub(super) fn add_copy_scope(scope: &mut Scope, state: &State, member: &Member) {
        if needs_facts(state, member) {
            add_facts(scope, state);
        }
    }

    /// Notices takeovers, and returns this machine's part of the decisions about the copy.
    pub(super) fn update_copy_host(&self, state: &State, holdings: &Holdings) -> CopyHost {
        let CopyRound { shared, facts, guard_error, is_stopping, .. } = &self.copy;
        let observed_timeout =
            facts.as_ref().and_then(|it| it.globals.as_ref()).map(|it| it.timeouts.tcp);
        let observed_timeout = observed_timeout.map(|seconds| Duration::from_secs(seconds.into()));
        let tcp_timeout = state.document().fleet.ipvs.timeouts.tcp.or(observed_timeout);
        let is_held = |group: &str, set: &SetName| {
            holdings.sets.contains(set) || holdings.claimed_groups.contains(group)
        };
        let now = raw_now();
        shared.takeovers.send_modify(|takeovers| {
            let timeout = tcp_timeout.unwrap_or(DEFAULT_TCP_TIMEOUT);
            takeovers
                .update(now, state, self.masters(), timeout, is_held, |it| shared.take_legacy(it));
        });
        let obstacle = match facts {
            _ if *is_stopping => Some(Obstacle::Stopping),
            None => Some(Obstacle::NotReady),
            Some(facts) => facts.obstacle(&self.owned),
        };
        CopyHost {
            obstacle: obstacle.or_else(|| guard_error.clone().map(Obstacle::Unguarded)),
            master_restarts: *shared.master_restarts.borrow(),
            lacks_receiver: shared.lacks_receiver(),
            has_conntrack: facts.as_ref().is_some_and(|it| it.has_conntrack),
            is_near_takeover: shared.takeovers.borrow().is_near(now),
        }
    }

    /// Whether one write of `backup_only` makes the kernel ignore its table.
    pub(super) fn can_idle_table(&self) -> bool {
        let mut daemons = self.copy.facts.iter().flat_map(Facts::daemons);
        let mut remaining = self.last_round.iter().flat_map(|it| &it.remaining_actions);
        daemons.any(|it| it.is_for_copy() && it.role == SyncRole::Backup)
            && !remaining.any(|action| {
                matches!(action, Action::Host(HostAction::SetSysctl { name, .. }) if name.0 == BACKUP_ONLY)
            })
    }

    /// Makes sure that the guard is in place if the plan has the copy's daemons. Returns whether the plan must be
    /// updated, because that has begun or ceased to fail.
    pub(super) async fn install_guard(&mut self, depth: ReadDepth) -> bool {
        let is_wanted = self.planner.plan().director.globals.copy.is_some();
        let copy = &mut self.copy;
        // Only the periodic rounds repeat it, so that a takeover does not wait for `nft`.
        let is_repetition = copy.has_guard || copy.guard_error.is_some();
        if (is_repetition && depth < ReadDepth::PartialTable)
            || copy.guard_due_at.is_some_and(|at| Instant::now() < at)
        {
            return false;
        }
        if !is_wanted {
            // The next plan has the daemons again if nothing else is against them, and the guard is then tried anew.
            return copy.guard_error.take().is_some();
        }
        copy.guard_error = self.kernel.set_copy_guard(true).await.err().map(|error| chain(&error));
        copy.has_guard |= copy.guard_error.is_none();
        let interval =
            if copy.guard_error.is_some() { GUARD_RETRY_INTERVAL } else { GUARD_CHECK_INTERVAL };
        copy.guard_due_at = Some(Instant::now() + interval);
        copy.guard_error.is_some()
    }

    /// Publishes the result of a round that has read the kernel. `changed` are the services whose plan has changed.
    pub(super) async fn finish_copy_round(
        &mut self,
        state: &State,
        member: &Member,
        observed: &Observed,
        changed: &Extent,
    ) {
        let has_other_services = !self.owned.found.services.is_empty();
        let facts = Facts::new(observed, has_other_services);
        let running = facts.daemons().filter(|it| it.is_for_copy()).count();
        let plan = self.planner.plan();
        let is_wanted = plan.director.globals.copy.is_some();
        let copy = &mut self.copy;
        copy.facts = needs_facts(state, member).then_some(facts);
        if copy.has_guard && !is_wanted && running == 0 {
            if let Err(error) = self.kernel.set_copy_guard(false).await {
                tracing::debug!(
                    error = chain(&error),
                    "cannot remove the guard of the sync daemons"
                );
            }
            copy.has_guard = false;
            copy.guard_due_at.take_if(|_| copy.guard_error.is_none());
        }

        let shared = &copy.shared;
        if is_wanted {
            let was_off = shared.roles.borrow().obstacle.is_some();
            let changed = if was_off { &Extent::All } else { changed };
            if !changed.is_empty() || self.pending_plan_change.revision {
                let document = Arc::clone(state.document());
                shared.table.send_modify(|table| table.update(&document, &plan.table, changed));
            }
        }
        let mut roles = self.planner.copy_roles();
        if running < 2 {
            roles.add_obstacle(Obstacle::NoDaemons);
        }
        let (previous, now) = (shared.held_since.borrow().clone(), raw_now());
        let since = |group: &String| (group.clone(), previous.get(group).copied().unwrap_or(now));
        send_if_changed(
            &shared.held_since,
            roles.held.iter().map(since).collect::<BTreeMap<_, _>>(),
        );
        send_if_changed(&shared.roles, roles);
    }
}
