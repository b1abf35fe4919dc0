//! What the reconciler tells the rest of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use lvsmesh_core::doctor::Finding;
use lvsmesh_core::plan::hash_schedulers::digest;
use lvsmesh_core::plan::{Extent, NodePlan, Observed, ServiceKey, address_fault};
use lvsmesh_core::routed_vips::GroupTable;
use lvsmesh_core::state::{ReadinessReports, State};

/// Of more lines of one kind, only the first are listed.
const LINES: usize = 16;

/// What a round found of the routed VIP groups. Unlike the report, it is published even if nothing has changed: it shows that the reconciler runs.
#[derive(Clone, Debug)]
pub struct RoutedRound {
    /// The state that the round worked for.
    pub state: Arc<State>,
    /// By group.
    pub tables: BTreeMap<String, GroupTable>,
}

/// What the last round found; published after every round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    /// The revision that the round worked for.
    pub revision: u64,
    /// The real servers' readiness that the round worked for. It changes the table without changing the revision.
    pub readiness: ReadinessReports,
    /// The kernel matched the plan when it was read back.
    pub converged: bool,
    /// Digest of the realserver side that was checked.
    pub digest: u64,
    /// `None`: the realserver side is in place and was read back. Otherwise why not, in one line.
    pub real_server_fault: Option<String>,
    /// The same for each item of the side, as in [`lvsmesh_core::command::Readiness::items`].
    pub items: BTreeMap<u64, Option<String>>,
    /// Why this node cannot become holder, in one line; `None`: it can.
    pub ineligible: Option<String>,
    /// VIP groups that this node cannot claim, each with the reason. It is ineligible only if that is all of them.
    pub unclaimable: BTreeMap<String, String>,
    /// VIP groups of which the kernel refuses only some addresses, each with the reason.
    pub incomplete: BTreeMap<String, String>,
    /// Services that the kernel refuses, or all of whose real servers it refuses.
    pub refused: BTreeSet<ServiceKey>,
    /// Services in the kernel that are not ours.
    pub foreign: Vec<ServiceKey>,
    /// VIP addresses of the document that are on a VIP's interface here, or that the lease thread answers for, in order.
    pub vips_attached: Vec<IpAddr>,
    /// For each of our services with a hash scheduler, a digest of what its choices depend on. Directors with equal digests choose equally.
    pub hashed: BTreeMap<ServiceKey, u64>,
    /// What else an operator should know, one line each.
    pub warnings: Vec<String>,
    /// What the kernel refuses, and what is in the way of the plan.
    pub obstacles: Vec<Finding>,
    /// Kernel operations performed since the agent started, without the lease's own.
    pub operations: u64,
    /// Changes to what is ours that others made, repaired since the agent started.
    pub drift_repaired: u64,
    /// The last such change, in one line.
    pub last_drift: String,
    /// When it was noticed.
    pub drifted: Option<Instant>,
}

impl Default for NodeReport {
    /// Before the first round: nothing is known to be in place.
    fn default() -> Self {
        let why = "the agent has not read the kernel state yet";
        Self {
            revision: 0,
            readiness: ReadinessReports::default(),
            converged: false,
            digest: 0,
            real_server_fault: Some(why.to_owned()),
            items: BTreeMap::new(),
            ineligible: Some(why.to_owned()),
            unclaimable: BTreeMap::new(),
            incomplete: BTreeMap::new(),
            refused: BTreeSet::new(),
            foreign: vec![],
            vips_attached: vec![],
            hashed: BTreeMap::new(),
            warnings: vec![],
            obstacles: vec![],
            operations: 0,
            drift_repaired: 0,
            last_drift: String::new(),
            drifted: None,
        }
    }
}

impl NodeReport {
    /// Whether the kernel matches the revision of `state` and has the real servers that are ready in it.
    ///
    /// Health checks and discovery are not compared: they can change continuously, and a wait for convergence would never end.
    #[must_use]
    pub fn converged_on(&self, state: &State) -> bool {
        self.converged
            && self.revision == state.revision()
            && self.readiness == *state.all_readiness()
    }

    /// Notes the VIPs that are missing from `lo`. A group is unclaimable only if all of its addresses are.
    pub(super) fn look_at_addresses(&mut self, observed: &Observed, plan: &NodePlan) {
        self.unclaimable.clear();
        self.incomplete.clear();
        for vip in &plan.vips {
            let mut faults =
                vip.addresses.iter().filter_map(|it| address_fault(observed, &plan.director, *it));
            let Some(first) = faults.next() else { continue };
            let groups = if faults.count() + 1 == vip.addresses.len() {
                &mut self.unclaimable
            } else {
                &mut self.incomplete
            };
            groups.insert(vip.name.clone(), format!("vips/{}: {first}", vip.name));
        }
    }

    /// Adds VIP groups that cannot be claimed, of so many in all.
    pub(super) fn cannot_claim(
        &mut self,
        faults: impl IntoIterator<Item = (String, String)>,
        groups: usize,
    ) {
        for (group, fault) in faults {
            self.unclaimable.entry(group).or_insert(fault);
        }
        if groups > 0 && self.unclaimable.len() >= groups && self.ineligible.is_none() {
            self.ineligible = Some(shortened(self.unclaimable.values()).join("; "));
        }
    }

    /// Updates the report's entries about these services; the others stay.
    pub(super) fn look_at_services(
        &mut self,
        extent: &Extent,
        observed: &Observed,
        plan: &NodePlan,
        foreign: BTreeSet<ServiceKey>,
    ) {
        let keys: Vec<ServiceKey> = match extent {
            Extent::All => {
                self.foreign.clear();
                self.hashed.clear();
                plan.table.keys().copied().collect()
            }
            Extent::Only(keys) => {
                self.foreign.retain(|key| !keys.contains(key));
                self.hashed.retain(|key, _| !keys.contains(key));
                keys.iter().copied().collect()
            }
        };
        self.foreign.extend(foreign);
        self.foreign.sort_unstable();
        let services = keys.into_iter().filter(|key| plan.table.contains_key(key));
        let seen = services.filter_map(|key| Some((key, observed.table.as_ref()?.get(&key)?)));
        self.hashed.extend(seen.filter_map(|(key, service)| Some((key, digest(service)?))));
    }
}

/// The lines, or the first ones and how many there are besides. A scheduler that the kernel lacks fails every service that asks for it.
pub(super) fn shortened<T: ToString>(lines: impl IntoIterator<Item = T>) -> Vec<String> {
    let mut lines = lines.into_iter();
    let mut shown: Vec<String> = lines.by_ref().take(LINES).map(|line| line.to_string()).collect();
    match lines.count() {
        0 => {}
        more => shown.push(format!("and {more} more")),
    }
    shown
}
