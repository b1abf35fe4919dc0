//! The watch channels from which notify hooks derive state changes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::service_keys;
use lvsmesh_core::model::{Member, SetName, Vip};
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::Master;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Hooks;
use crate::config::Config;
use crate::fleet::sets::set_authority::SetAuthority;
use crate::health::track::results::TrackedResults;
use crate::lease::LeaseStatus;
use crate::raft::Applied;
use crate::reconcile::{NodeReport, routing};

/// Maximum time that a starting agent waits to become eligible to hold the VIPs.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The IPVS services for which no script may run.
#[derive(Default)]
pub(super) struct MutedServices {
    pub(super) keys: BTreeSet<ServiceKey>,
    /// Whether a VIP group is so new that its holder is unknown.
    pub(super) is_incomplete: bool,
}

pub(super) struct Inputs {
    pub(super) config: watch::Receiver<Arc<Config>>,
    pub(super) state: watch::Receiver<Applied>,
    routing_progress: watch::Receiver<routing::Progress>,
    lease_status: watch::Receiver<LeaseStatus>,
    node_report: watch::Receiver<NodeReport>,
    tracked_items: watch::Receiver<TrackedResults>,
    authority: watch::Receiver<SetAuthority>,
    /// The VIP groups that another program on this machine holds, or held when they were removed.
    held_by_others: BTreeSet<String>,
}

impl Inputs {
    pub(super) fn new(hooks: &Hooks) -> Self {
        Self {
            config: hooks.config.clone(),
            state: hooks.fleet.serving.subscribe(),
            routing_progress: hooks.routing_progress.subscribe(),
            lease_status: hooks.fleet.lease.status.clone(),
            node_report: hooks.node_report.clone(),
            tracked_items: hooks.tracked_items.subscribe(),
            authority: hooks.fleet.serving.authority(),
            held_by_others: BTreeSet::new(),
        }
    }

    /// Waits for the node's initial eligibility. Until the kernel state has been read, an eligible node appears
    /// ineligible. Does not wait for the items of single failover sets.
    pub(super) async fn wait_for_initial_eligibility(&mut self) {
        drop(self.tracked_items.wait_for(|it| !it.common().has_pending_mandatory_item()).await);
        if self.tracked_items.borrow().common().fault().is_none() {
            let is_decided =
                |it: &NodeReport| it.ineligible.is_none() || !it.excluded_sets.is_empty();
            drop(timeout(STARTUP_TIMEOUT, self.node_report.wait_for(is_decided)).await);
        }
    }

    pub(super) async fn wait_for_change(&mut self) {
        tokio::select! {
            Ok(()) = self.config.changed() => {}
            Ok(()) = self.state.changed() => {}
            Ok(()) = self.routing_progress.changed() => {}
            Ok(()) = self.lease_status.changed() => {}
            Ok(()) = self.node_report.changed() => {}
            Ok(()) = self.tracked_items.changed() => {}
            Ok(()) = self.authority.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Returns the group's claim state, counting both addresses and routes, and whether this node is eligible to serve
    /// it.
    pub(super) fn claim_and_eligibility(&self, group: &str, set: &SetName) -> (Claim, bool) {
        let claim = self.lease_status.borrow().groups.get(group).map(|it| it.claim);
        let tracking_passes = self.tracked_items.borrow().of_set(set).fault().is_none();
        let (installed, report) = (self.has_routes(group), self.node_report.borrow());
        let is_unclaimable = report.unclaimable.contains_key(group);
        let claim = match claim {
            // A group without carrier stays claimed while the holder has others.
            Some(Claim::Held(_)) if is_unclaimable => Claim::Released,
            Some(claim) if matches!(claim, Claim::Held(_)) == installed => claim,
            Some(_) | None => Claim::Pending,
        };
        // The set's mandatory items have not passed yet, or its VIPs are being unblocked.
        if claim == Claim::Released && tracking_passes && report.excluded_sets.contains_key(set) {
            return (Claim::Pending, false);
        }
        (claim, tracking_passes && !is_unclaimable && report.ineligible_for(set).is_none())
    }

    /// Whether another program on this machine holds the group. No script may then run for it, because that program
    /// runs its own, and one for `BACKUP` or `STOP` could stop what it serves.
    pub(super) fn is_held_by_other(&mut self, group: &str) -> bool {
        match self.lease_status.borrow().groups.get(group).map(|it| it.master) {
            Some(Master::LocalProgram) => _ = self.held_by_others.insert(group.to_owned()),
            Some(_) => _ = self.held_by_others.remove(group),
            None => {}
        }
        self.held_by_others.contains(group)
    }

    /// Returns the IPVS services of those `vips` that another program holds.
    pub(super) fn muted_services(&mut self, vips: &[Vip]) -> MutedServices {
        let state = Arc::clone(&self.state.borrow().state);
        let mut muted = MutedServices::default();
        let by_group = state.document().services_by_group();
        for vip in vips {
            let is_known = self.lease_status.borrow().groups.contains_key(&vip.name);
            if self.is_held_by_other(&vip.name) {
                let services = by_group.get(&vip.name).into_iter().flatten();
                muted.keys.extend(services.flat_map(|service| service_keys(service, vip)));
            }
            muted.is_incomplete |= !is_known;
        }
        muted
    }

    pub(super) fn has_routes(&self, group: &str) -> bool {
        self.routing_progress.borrow().groups.contains(group)
    }

    /// Whether no director on the other side of a partition can repeat the `ensure` scripts of `set` as well.
    pub(super) fn may_repeat_ensure(&self, set: &SetName) -> bool {
        if set.is_default() {
            self.lease_status.borrow().unleased.is_none()
        } else {
            self.authority.borrow().hears_majority
        }
    }

    /// Waits until a stopping agent has removed its routes.
    pub(super) async fn wait_for_routes_removed(&mut self) {
        let removed = self.routing_progress.wait_for(|it| it.groups.is_empty());
        drop(timeout(Duration::from_millis(500), removed).await);
    }
}

impl Hooks {
    /// Calls `read` on the served state. Returns the default value if this node is not a director.
    pub(super) fn read_director_state<T: Default>(&self, read: impl FnOnce(&State) -> T) -> T {
        let state = self.fleet.serving.state();
        let is_director = state.member(self.fleet.identity.id).is_some_and(Member::is_director);
        if is_director { read(&state) } else { T::default() }
    }

    /// Returns the VIP groups that this node may hold.
    pub(super) fn holdable_vip_groups(&self) -> Vec<Vip> {
        self.read_director_state(|state| {
            let (document, own) = (state.document(), state.member(self.fleet.identity.id));
            let mut sets = document.failover_sets();
            sets.retain(|set| own.is_some_and(|own| document.may_hold(set, own)));
            document.held().filter(|vip| sets.contains(&vip.failover_set)).cloned().collect()
        })
    }

    /// Returns `track.priority` adjusted by the weights of tracked items, both for `set`.
    pub(super) fn effective_priority(&self, set: &SetName) -> Option<u8> {
        let configured = self.config.borrow().track.priority_in(set);
        self.tracked_items.borrow().of_set(set).score(configured).effective()?.try_into().ok()
    }

    /// Logs a script's result and counts a failure. Adds the script's name to the error.
    pub(super) fn log_script_result(
        &self,
        script: &str,
        call: &str,
        result: Result<(), String>,
    ) -> Result<(), String> {
        let Err(error) = result else {
            tracing::info!(script, call, "notify script succeeded");
            return Ok(());
        };
        tracing::error!(script, call, error, "a notify script failed");
        let message = format!("{script} failed for {call}: {error}");
        self.script_results.send_modify(|results| results.count_failure(&message));
        Err(message)
    }
}
