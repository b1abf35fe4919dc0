//! What notify calls depend on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lvsmesh_core::model::{Member, Vip};
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::state::State;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Hooks;
use crate::config::Config;
use crate::health::track::results::Tracked;
use crate::lease::LeaseStatus;
use crate::raft::Applied;
use crate::reconcile::NodeReport;

/// An agent that has just started has this long to find out whether it could hold.
const START: Duration = Duration::from_secs(3);

pub(super) struct Inputs {
    pub(super) config: watch::Receiver<Arc<Config>>,
    pub(super) state: watch::Receiver<Applied>,
    routed: watch::Receiver<BTreeSet<String>>,
    outlook: watch::Receiver<LeaseStatus>,
    report: watch::Receiver<NodeReport>,
    tracked: watch::Receiver<Tracked>,
}

impl Inputs {
    pub(super) fn new(hooks: &Hooks) -> Self {
        Self {
            config: hooks.config.clone(),
            state: hooks.fleet.serving.subscribe(),
            routed: hooks.routed.subscribe(),
            outlook: hooks.fleet.lease.outlook.clone(),
            report: hooks.report.clone(),
            tracked: hooks.tracked.subscribe(),
        }
    }

    /// Until the kernel was read, a node that could hold looks like one that could not.
    pub(super) async fn started(&mut self) {
        drop(self.tracked.wait_for(|tracked| !tracked.has_pending_mandatory_item()).await);
        if self.tracked.borrow().fault().is_none() {
            drop(timeout(START, self.report.wait_for(|report| report.ineligible.is_none())).await);
        }
    }

    pub(super) async fn changed(&mut self) {
        tokio::select! {
            Ok(()) = self.config.changed() => {}
            Ok(()) = self.state.changed() => {}
            Ok(()) = self.routed.changed() => {}
            Ok(()) = self.outlook.changed() => {}
            Ok(()) = self.report.changed() => {}
            Ok(()) = self.tracked.changed() => {}
            else => std::future::pending().await,
        }
    }

    /// Whether the group's addresses and routes are here, and whether this node is fit to serve it.
    pub(super) fn claim(&self, group: &str) -> (Claim, bool) {
        let claim = self.outlook.borrow().claims.get(group).copied();
        let passes = self.tracked.borrow().fault().is_none();
        let (installed, report) = (self.has_routes(group), self.report.borrow());
        let down = report.unclaimable.contains_key(group);
        let claim = match claim {
            // A group without carrier stays claimed while the holder has others.
            Some(Claim::Held(_)) if down => Claim::Released,
            Some(claim) if matches!(claim, Claim::Held(_)) == installed => claim,
            Some(_) | None => Claim::Pending,
        };
        (claim, passes && !down && report.ineligible.is_none())
    }

    pub(super) fn has_routes(&self, group: &str) -> bool {
        self.routed.borrow().contains(group)
    }

    pub(super) fn is_leased(&self) -> bool {
        self.outlook.borrow().unleased.is_none()
    }

    /// Waits until a stopping agent has removed its routes.
    pub(super) async fn released(&mut self) {
        drop(timeout(Duration::from_millis(500), self.routed.wait_for(BTreeSet::is_empty)).await);
    }
}

impl Hooks {
    /// Reads the served state. A node that is not a director gets the default.
    pub(super) fn read<T: Default>(&self, read: impl FnOnce(&State) -> T) -> T {
        let state = self.fleet.serving.state();
        let director = state.member(self.fleet.identity.id).is_some_and(Member::is_director);
        if director { read(&state) } else { T::default() }
    }

    /// The groups that this machine may hold.
    pub(super) fn vips(&self) -> Vec<Vip> {
        self.read(|state| state.document().held().cloned().collect())
    }

    /// `track.priority` with its weights.
    pub(super) fn priority(&self) -> Option<u8> {
        let configured = self.config.borrow().track.priority;
        self.tracked.borrow().score(configured).effective()?.try_into().ok()
    }

    /// Logs and counts the result of a run, and names the script in its error.
    pub(super) fn account(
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
        let why = format!("{script} failed for {call}: {error}");
        self.results.send_modify(|results| results.count_failure(&why));
        Err(why)
    }
}
