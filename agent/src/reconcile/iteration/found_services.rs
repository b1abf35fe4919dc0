//! The part of a round that leaves found IPVS services alone, takes them over, or hands them back.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::kernel_diff::{Extent, NodePlan, Observed, ServiceKey, Table};
use lvsmesh_core::kernel_target::Change;
use lvsmesh_core::kernel_target::found_services::{Marker, ServiceGroups, hand_back, preview};
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::Master;
use lvsmesh_kernel::Kernel;
use lvsmesh_kernel::clock::raw_now;

use super::RoundRunner;
use crate::reconcile::execute::execute_ops;

/// Time for which a daemon may still delete its services after it has closed its VRRP sockets.
const DAEMON_EXIT_TIME: Duration = Duration::from_secs(10);

/// Time after one deletion for which all services are read, because the daemon deletes them one by one.
const DELETION_TIME: Duration = Duration::from_secs(2);

/// Interval at which one of the services that the daemon would delete is read.
pub(in crate::reconcile) const DELETION_POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub(super) struct FoundServices {
    marker: Marker,
    masters: BTreeMap<String, Master>,
    have_masters_changed: bool,
    has_daemon: bool,
    daemon_seen_at: Option<Instant>,
    /// The services that this director has taken over and serves, while the daemon may still delete them.
    watched: BTreeSet<ServiceKey>,
    lost_service_at: Option<Instant>,
    /// The VIP groups that have found services.
    groups: BTreeSet<String>,
}

impl<K: Kernel> RoundRunner<K> {
    pub(in crate::reconcile) fn set_masters(&mut self, masters: BTreeMap<String, Master>) {
        if self.found.masters != masters {
            self.found.masters = masters;
            self.found.have_masters_changed = true;
        }
    }

    pub(super) const fn masters(&self) -> &BTreeMap<String, Master> {
        &self.found.masters
    }

    pub(in crate::reconcile) const fn found_groups(&self) -> &BTreeSet<String> {
        &self.found.groups
    }

    pub(in crate::reconcile) fn expects_deletions(&self) -> bool {
        !self.found.watched.is_empty()
    }

    /// Whether a stopping daemon has deleted the services that this director serves. The kernel sends no event.
    pub(in crate::reconcile) async fn has_lost_services(&mut self) -> bool {
        let is_deleting = self.found.lost_service_at.is_some_and(|at| at.elapsed() < DELETION_TIME);
        let watched = self.found.watched.iter().filter(|it| self.table_cache.service(it).is_some());
        let keys: BTreeSet<ServiceKey> =
            watched.take(if is_deleting { usize::MAX } else { 1 }).copied().collect();
        let read = self.kernel.read_services(&keys).await;
        let has_lost = matches!(read, Ok(Some(table)) if table.len() < keys.len());
        if has_lost {
            self.found.lost_service_at = Some(Instant::now());
        }
        has_lost
    }

    /// Whether a new revision adds a service that a daemon may have created since the table was last read.
    pub(super) async fn may_miss_found_services(&mut self) -> bool {
        let owned = &self.owned;
        let is_new =
            |key: &ServiceKey| !owned.services.contains(key) && !owned.found.services.contains(key);
        self.pending_plan_change.revision
            && self.planner.plan().table.keys().any(is_new)
            && self.kernel.has_other_vrrp_daemon().await
    }

    /// Whether the marks can have changed. On most machines, and in most rounds, nothing has to be read to tell.
    fn may_marks_change(&self, table: &Table, extent: &Extent) -> bool {
        let is_unrecorded = |key| table.contains_key(key) && !self.owned.services.contains(key);
        let found = &self.owned.found;
        let has_marks = !found.services.is_empty() || !found.taken.is_empty();
        match extent {
            Extent::All => has_marks || table.keys().any(is_unrecorded),
            Extent::Only(keys) => {
                (has_marks && self.found.have_masters_changed)
                    || !found.services.is_empty()
                    || keys.iter().any(is_unrecorded)
            }
        }
    }

    /// Updates and stores the marks. Returns whether a service has changed hands, so that the table must be read again.
    pub(super) async fn update_marks(
        &mut self,
        state: &State,
        observed: &Observed,
        extent: &Extent,
    ) -> Result<bool, String> {
        let Some(table) = observed.table.as_ref().filter(|it| self.may_marks_change(it, extent))
        else {
            return Ok(false);
        };
        let has_daemon = self.kernel.has_other_vrrp_daemon().await;
        let found = &mut self.found;
        let groups = ServiceGroups::new(state.document(), &found.masters);
        let mut owned = self.owned.clone();
        let handed_back = found.marker.update(raw_now(), &mut owned, table, &groups, has_daemon);

        if has_daemon {
            found.daemon_seen_at = Some(Instant::now());
        }
        let may_delete = found.daemon_seen_at.is_some_and(|at| at.elapsed() < DAEMON_EXIT_TIME);
        let is_watched = |key: &ServiceKey| may_delete && groups.master(key) == Master::ThisAgent;
        found.watched = owned.found.taken.iter().copied().filter(is_watched).collect();
        // The restrictions of the plan depend on who serves, and on the daemon.
        self.pending_plan_change.others |=
            std::mem::replace(&mut found.has_daemon, has_daemon) != has_daemon;
        self.pending_plan_change.others |= std::mem::take(&mut found.have_masters_changed);
        if owned == self.owned {
            return Ok(false);
        }

        if !handed_back.is_empty() {
            let result =
                execute_ops(&mut self.kernel, &hand_back(state, table, &handed_back)).await;
            self.report.operations += result.success_count;
            for failure in result.failures {
                tracing::warn!(failure = failure.description, "cannot hand an IPVS service back");
            }
        }
        self.persist_ownership(&owned)?;
        tracing::info!(
            left = owned.found.services.len(),
            taken_over = owned.found.taken.len(),
            "IPVS services of another VRRP daemon"
        );
        self.pending_plan_change.merge(Change {
            services: Extent::All,
            others: true,
            revision: false,
        });
        Ok(true)
    }

    /// Returns the part of the plan that may be applied now.
    pub(super) fn restricted_plan(&mut self, state: &State) -> Arc<NodePlan> {
        let plan = self.planner.plan();
        if self.owned.found.services.is_empty() {
            self.found.groups.clear();
            return plan;
        }
        let groups = ServiceGroups::new(state.document(), &self.found.masters);
        self.found.groups = groups.with_found_services(&self.owned).into_keys().cloned().collect();
        groups.restrict(&plan, &self.owned, self.found.has_daemon).map_or(plan, Arc::new)
    }

    pub(super) fn report_found_services(&mut self, state: &State, observed: &Observed) {
        let found = &self.owned.found.services;
        let previews = observed.table.as_ref().map(|it| preview(state, self.node_id, it, found));
        self.report.found = previews.unwrap_or_default();
    }
}
