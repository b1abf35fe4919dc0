//! The status that the reconciler publishes to the rest of the agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lvsmesh_core::doctor::Finding;
use lvsmesh_core::kernel_diff::hash_schedulers::digest;
use lvsmesh_core::kernel_diff::{Extent, NodePlan, Observed, ServiceKey, address_faults};
use lvsmesh_core::kernel_target::found_services::Preview;
use lvsmesh_core::model::{Document, NodeId, SetName};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::FaultId;
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::routed_vips::GroupTable;
use lvsmesh_core::state::{ReadinessReports, State};

/// Maximum number of similar warnings to list before the rest are only counted.
const MAX_LISTED_LINES: usize = 16;

/// Time in which all directors apply a change to their hash tables.
const HASH_SETTLING_TIME: Duration = Duration::from_secs(5);

/// Returns why an agent that has just started is not ready.
pub(super) fn kernel_not_read() -> NodeFault {
    node_fault!(KernelNotRead, "the agent has not read the kernel state yet")
}

/// The state of the routed VIP groups after a round. Unlike the report, it is published even if unchanged, to show that
/// the reconciler is alive.
#[derive(Clone, Debug)]
pub struct RoutedRound {
    /// The replicated state that the round applied.
    pub state: Arc<State>,
    /// The table status of each routed VIP group, by name.
    pub tables: BTreeMap<String, GroupTable>,
}

/// The result of the last reconcile round. Published after every round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    /// The revision that the round applied.
    pub revision: u64,
    /// The real servers' readiness reports that the round used. They change the IPVS table without a new revision.
    pub readiness: ReadinessReports,
    /// Whether the kernel matched the plan when it was read back.
    pub converged: bool,
    /// Digest of this node's planned configuration as a real server (VIPs on `lo`, sysctls, tunnels).
    pub digest: u64,
    /// One-line reason why the real server configuration is not in place. `None` if reading back confirmed it.
    pub real_server_fault: Option<String>,
    /// Fault of each VIP, tunnel, rule or route that this real server needs; `None` if it is in place. For the keys,
    /// see [`lvsmesh_core::command::Readiness::items`].
    pub items: BTreeMap<u64, Option<String>>,
    /// One-line reason why this node cannot become the holder of the default failover set, or `None` if it can.
    pub ineligible: Option<NodeFault>,
    /// The failover sets that mandatory tracking excludes this node from, each with the reason. Empty if `ineligible`
    /// applies to all sets. Read it through `ineligible_for`.
    pub(crate) excluded_sets: BTreeMap<SetName, NodeFault>,
    /// The failover sets of which this node can claim no group, each with the reason. Empty without named sets.
    pub(crate) unclaimable_sets: BTreeMap<SetName, NodeFault>,
    /// VIP groups that this node cannot claim, each with the reason. The node is ineligible only if it can claim no
    /// group.
    pub unclaimable: BTreeMap<String, NodeFault>,
    /// VIP groups for which the kernel rejects some but not all addresses, each with the reason.
    pub incomplete: BTreeMap<String, NodeFault>,
    /// Services that the kernel rejects, or for which it rejects every real server or the source NAT rules.
    pub refused: BTreeSet<ServiceKey>,
    /// IPVS services that lvsmesh does not own.
    pub foreign: Vec<ServiceKey>,
    /// The services on the document's VIPs that are on trial or left to another VRRP daemon, sorted by key.
    pub(crate) found: Vec<Preview>,
    /// Describes the kernel's lack of IPVS, even if no service needs it yet.
    pub(crate) missing_ipvs: Option<NodeFault>,
    /// The VIPs that are on their interface on this machine, or for which the agent answers ARP/NDP. Sorted.
    pub vips_attached: Vec<IpAddr>,
    /// A digest of the scheduling inputs of each owned service with a hash scheduler. Directors with equal digests pick
    /// the same real servers.
    pub hashed: BTreeMap<ServiceKey, u64>,
    /// When each digest in `hashed` last changed.
    pub(crate) hashed_at: BTreeMap<ServiceKey, Instant>,
    /// Operator warnings that no other field covers, one line each.
    pub warnings: Vec<NodeFault>,
    /// Problems that make clients fail although the kernel matches the plan, one line each with the remedy.
    pub faults: Vec<NodeFault>,
    /// Kernel errors and withheld changes, as findings for `doctor`.
    pub obstacles: Vec<Finding>,
    /// Number of kernel operations since the agent started, excluding those of the lease thread.
    pub operations: u64,
    /// Number of external changes to owned objects that were reverted since the agent started.
    pub drift_repaired: u64,
    /// One-line description of the most recent drift.
    pub last_drift: String,
    /// When the most recent drift was detected.
    pub drifted: Option<Instant>,
}

impl Default for NodeReport {
    /// Returns the report before the first round, when nothing is known to be in place.
    fn default() -> Self {
        Self {
            revision: 0,
            readiness: ReadinessReports::default(),
            converged: false,
            digest: 0,
            real_server_fault: Some(kernel_not_read().sentence),
            items: BTreeMap::new(),
            ineligible: Some(kernel_not_read()),
            excluded_sets: BTreeMap::new(),
            unclaimable_sets: BTreeMap::new(),
            unclaimable: BTreeMap::new(),
            incomplete: BTreeMap::new(),
            refused: BTreeSet::new(),
            foreign: vec![],
            found: vec![],
            missing_ipvs: None,
            vips_attached: vec![],
            hashed: BTreeMap::new(),
            hashed_at: BTreeMap::new(),
            warnings: vec![],
            faults: vec![],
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
    /// Ignores health checks and discovery, because they can change continuously and a wait for convergence would never
    /// end.
    #[must_use]
    pub(crate) fn converged_on(&self, state: &State) -> bool {
        self.converged
            && self.revision == state.revision()
            && self.readiness == *state.all_readiness()
    }

    /// Returns why this node cannot become the holder of `set`, or `None` if it can.
    pub(crate) fn ineligible_for(&self, set: &SetName) -> Option<&NodeFault> {
        let reason = if self.excluded_sets.is_empty() {
            self.ineligible.as_ref()
        } else {
            self.excluded_sets.get(set)
        };
        reason.or(self.unclaimable_sets.get(set))
    }

    /// Like [`Self::ineligible_for`], but also considers the `directors` of the set's groups in `state`.
    pub(crate) fn obstacle_to_holding(
        &self,
        state: &State,
        own_id: NodeId,
        set: &SetName,
    ) -> Option<NodeFault> {
        self.ineligible_for(set).cloned().or_else(|| {
            let own = state.member(own_id).filter(|own| own.is_director())?;
            (!state.document().may_hold(set, own)).then(|| {
                node_fault!(NotInDirectors, "it is not in the `directors` of the VIP groups")
            })
        })
    }

    /// Records the failover sets whose groups are all unclaimable. `document` must be the one that the round applied.
    pub(super) fn update_unclaimable_sets(&mut self, document: &Document) {
        self.unclaimable_sets.clear();
        if self.unclaimable.is_empty() || document.named_sets().next().is_none() {
            return;
        }
        for set in document.failover_sets() {
            let reasons: Option<Vec<&NodeFault>> =
                document.groups_in(set).map(|vip| self.unclaimable.get(&vip.name)).collect();
            if let Some(reasons) = reasons {
                self.unclaimable_sets.insert(set.clone(), no_group_claimable(&reasons));
            }
        }
    }

    /// Whether one fault makes this node ineligible for all failover sets.
    pub(crate) fn has_node_wide_fault(&self) -> bool {
        self.ineligible.is_some() && self.excluded_sets.is_empty()
    }

    /// Records the VIPs that are missing from `lo`. A group is unclaimable only if all its addresses are missing.
    pub(super) fn update_address_faults(&mut self, observed: &Observed, plan: &NodePlan) {
        self.unclaimable.clear();
        self.incomplete.clear();
        let by_address = address_faults(observed, &plan.director);
        for vip in &plan.vips {
            let mut faults = vip.addresses.iter().filter_map(|it| by_address.get(it));
            let Some(first) = faults.next() else { continue };
            let groups = if faults.count() + 1 == vip.addresses.len() {
                &mut self.unclaimable
            } else {
                &mut self.incomplete
            };
            groups.insert(
                vip.name.clone(),
                node_fault!(AddressRejected(vip.name, first), "vips/{}: {first}", vip.name),
            );
        }
    }

    /// Adds VIP groups that cannot be claimed, and marks the node ineligible if that covers all `group_count` groups.
    pub(super) fn add_unclaimable_groups(
        &mut self,
        faults: impl IntoIterator<Item = (String, NodeFault)>,
        group_count: usize,
    ) {
        for (group, fault) in faults {
            self.unclaimable.entry(group).or_insert(fault);
        }
        if group_count > 0 && self.unclaimable.len() >= group_count && self.ineligible.is_none() {
            self.ineligible = Some(no_group_claimable(&Vec::from_iter(self.unclaimable.values())));
        }
    }

    /// Updates the list of unowned services and the hash scheduler digests, for the services in `extent`.
    pub(super) fn update_foreign_and_hashed(
        &mut self,
        extent: &Extent,
        observed: &Observed,
        plan: &NodePlan,
        foreign: BTreeSet<ServiceKey>,
    ) {
        let keys: Vec<ServiceKey> = match extent {
            Extent::All => {
                self.foreign.clear();
                plan.table.keys().copied().collect()
            }
            Extent::Only(keys) => {
                self.foreign.retain(|key| !keys.contains(key));
                keys.iter().copied().collect()
            }
        };
        self.foreign.extend(foreign);
        self.foreign.retain(|key| self.found.binary_search_by_key(key, |it| it.key).is_err());
        self.foreign.sort_unstable();
        let services = keys.into_iter().filter(|key| plan.table.contains_key(key));
        let observed_services =
            services.filter_map(|key| Some((key, observed.table.as_ref()?.get(&key)?)));
        let digests = observed_services.filter_map(|(key, service)| Some((key, digest(service)?)));
        self.replace_hashed(extent, digests.collect(), Instant::now());
    }

    fn replace_hashed(
        &mut self,
        extent: &Extent,
        digests: BTreeMap<ServiceKey, u64>,
        now: Instant,
    ) {
        let is_kept = |key: &ServiceKey| {
            digests.contains_key(key) || matches!(extent, Extent::Only(keys) if !keys.contains(key))
        };
        self.hashed.retain(|key, _| is_kept(key));
        self.hashed_at.retain(|key, _| is_kept(key));
        for (key, digest) in digests {
            if self.hashed.insert(key, digest) != Some(digest) {
                self.hashed_at.insert(key, now);
            }
        }
    }

    /// Whether the service's hash table has changed so recently that another director's may still differ.
    pub(crate) fn is_hash_table_settling(&self, service: &ServiceKey, now: Instant) -> bool {
        self.hashed_at.get(service).is_some_and(|at| now < *at + HASH_SETTLING_TIME)
    }
}

/// Sums up the faults of all groups of a failover set.
fn no_group_claimable(faults: &[&NodeFault]) -> NodeFault {
    if let [only] = faults {
        return (*only).clone();
    }
    let subjects = faults.iter().map(|fault| fault.id.to_string()).collect();
    let id = FaultId { kind: FaultKind::NoGroupClaimable, subjects };
    NodeFault { sentence: truncate_lines(faults).join("; "), id }
}

/// Returns a fault for each of the kernel's `errors`, limited as by [`truncate_lines`].
pub(super) fn kernel_errors<T: ToString>(errors: impl IntoIterator<Item = T>) -> Vec<NodeFault> {
    let lines = truncate_lines(errors).into_iter();
    lines.map(|line| NodeFault::from_error(FaultKind::KernelError, line)).collect()
}

/// Returns the first [`MAX_LISTED_LINES`] lines and a count of the rest. One cause, such as a missing scheduler, can
/// fail many services.
pub(super) fn truncate_lines<T: ToString>(lines: impl IntoIterator<Item = T>) -> Vec<String> {
    let mut lines = lines.into_iter();
    let mut listed: Vec<String> =
        lines.by_ref().take(MAX_LISTED_LINES).map(|line| line.to_string()).collect();
    match lines.count() {
        0 => {}
        omitted => listed.push(format!("and {omitted} more")),
    }
    listed
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::model::Protocol;

    use super::*;
    use crate::fixtures::{document_with_named_set, ip};

    #[test]
    fn hash_table_settles_after_its_last_change() {
        let service = ServiceKey::Address { protocol: Protocol::Tcp, address: ip(100), port: 80 };
        let start = Instant::now();
        let mut report = NodeReport::default();
        for (second, digest, expected) in [(0, 1, true), (4, 1, true), (5, 1, false), (9, 2, true)]
        {
            let now = start + Duration::from_secs(second);
            report.replace_hashed(&Extent::All, [(service, digest)].into(), now);
            assert_eq!(report.is_hash_table_settling(&service, now), expected, "{second}");
        }
        report.replace_hashed(&Extent::All, BTreeMap::new(), start);
        assert!(report.hashed.is_empty() && report.hashed_at.is_empty());
    }

    #[test]
    fn unclaimable_groups_make_a_node_ineligible_only_for_their_set() {
        let sets = [SetName::DEFAULT, SetName::new("db")];
        for (group, expected) in [("web", [Some("down"), None]), ("db", [None, Some("down")])] {
            let mut report = NodeReport { ineligible: None, ..NodeReport::default() };
            report.add_unclaimable_groups([(group.to_owned(), NodeFault::unclassified("down"))], 2);
            report.update_unclaimable_sets(&document_with_named_set());
            assert_eq!(
                sets.each_ref()
                    .map(|set| report.ineligible_for(set).map(|it| it.sentence.as_str())),
                expected
            );
        }
    }
}
