//! This node's local observations: the inputs of service verdicts that are not in the replicated state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use lvsmesh_core::events::Outages;
use lvsmesh_core::failover::{FleetView, Hold, NodeView};
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::model::{NodeId, SetName};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::probes::RoutedResults;
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_core::verdict::data_path::Fault;
use lvsmesh_core::verdict::service_health::{Facts, OwnClaims};
use lvsmesh_core::vip_engine::trial_observer::Observation;
use lvsmesh_proto::internal::v1 as internal;
use tokio::sync::watch;

use super::evidence::Evidence;
use super::node_faults::{FaultSenders, NodeFaults};
use super::notify_results::NotifyResults;
use crate::fleet::reports::route_announcement_status::OwnRoutes;
use crate::lease::{LeaseStatus, Tenure};
use crate::reconcile::NodeReport;

/// Health checks that have no result yet, on the node that runs them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CheckProgress {
    /// The revision whose health checks are running, or `None` if this node runs none.
    pub revision: Option<u64>,
    /// By pool: the number of real servers with a health check that has no result yet.
    pub undecided: BTreeMap<String, usize>,
    /// By pool: the number of real servers whose health checks cannot run, and one of the reasons.
    pub unchecked: BTreeMap<String, (usize, String)>,
}

impl CheckProgress {
    /// Returns one warning for each pool whose health checks cannot run.
    pub(crate) fn warnings(&self) -> Vec<NodeFault> {
        let line = |(pool, (_, reason)): (&String, &(usize, String))| {
            node_fault!(
                CheckCannotRun(pool, reason),
                "the health check of pool {pool} cannot run, so its last results are kept: {reason}"
            )
        };
        self.unchecked.iter().map(line).collect()
    }

    pub(crate) fn to_proto(&self) -> Option<internal::CheckProgress> {
        let count = |count: usize| u64::try_from(count).unwrap_or(u64::MAX);
        let undecided = self.undecided.iter().map(|(pool, it)| (pool.clone(), count(*it)));
        let unchecked =
            self.unchecked.iter().map(|(pool, (real_servers, reason))| internal::Unchecked {
                pool: pool.clone(),
                real_servers: count(*real_servers),
                reason: reason.clone(),
            });
        Some(internal::CheckProgress {
            revision: self.revision?,
            undecided: undecided.collect(),
            unchecked: unchecked.collect(),
        })
    }
}

/// The director ranking controller's latest view of the fleet and of this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailoverState {
    pub(crate) own_id: NodeId,
    /// The view of each failover set. After the controller's first step, the default set always has one.
    pub(crate) views: BTreeMap<SetName, FleetView>,
    pub(crate) is_raft_log_lagging: bool,
    /// This node's tracked items by name, each with the reason if it fails.
    pub(crate) tracked_item_failures: BTreeMap<String, Option<String>>,
}

impl FailoverState {
    pub(crate) fn named_views(&self) -> impl Iterator<Item = &FleetView> {
        self.views.values().filter(|view| !view.set.is_default())
    }

    /// Returns the latest report of this node and of each voter that is heard.
    pub(crate) fn reports(&self) -> impl Iterator<Item = (&NodeId, &NodeView)> {
        self.views.get(&SetName::DEFAULT).into_iter().flat_map(|view| &view.nodes)
    }

    /// Whether a majority of the voters is heard, including this node. That needs neither a leader nor a disk.
    pub(crate) fn hears_majority(&self) -> bool {
        self.views.get(&SetName::DEFAULT).is_some_and(FleetView::hears_majority)
    }

    /// Returns the named sets that another director reports holding.
    pub(crate) fn sets_held_by_others(&self) -> BTreeSet<SetName> {
        let is_held_by_other = |view: &FleetView| {
            view.nodes.iter().any(|(id, node)| *id != self.own_id && node.hold != Hold::No)
        };
        self.named_views()
            .filter(|view| is_held_by_other(view))
            .map(|view| view.set.clone())
            .collect()
    }
}

/// Expiry times of the IPVS persistence templates that this agent's probes created, by service and real server.
pub(crate) type ProbeTemplates = BTreeMap<(ServiceKey, IpAddr), Vec<Instant>>;

/// Read access to the observations that this node's tasks publish.
#[derive(Clone, Debug)]
pub struct Observer {
    tenure: watch::Receiver<Tenure>,
    lease_status: watch::Receiver<LeaseStatus>,
    report: watch::Receiver<NodeReport>,
    /// By VIP group: whether the gateway or an arbiter responds on the group's interface.
    pub(crate) uplink_reachability: watch::Receiver<BTreeMap<String, bool>>,
    /// By VIP group without a gateway or arbiter: whether another member responds on the group's interface.
    pub(crate) member_reachability: watch::Receiver<BTreeMap<String, bool>>,
    pub(crate) evidence: Evidence,
    /// The VIP groups that are known to have no gateway or arbiter that can be probed.
    pub(crate) groups_without_probe: watch::Receiver<BTreeSet<String>>,
    /// The VIP groups with an unresponsive gateway whose interface receives no frames at all.
    pub(crate) deaf_groups: watch::Receiver<BTreeSet<String>>,
    /// The VIP groups whose interfaces have received frames since the given time.
    pub(crate) receiving_groups: watch::Receiver<(BTreeSet<String>, Mono)>,
    pub(crate) failover_state: watch::Receiver<FailoverState>,
    pub(crate) check_progress: watch::Receiver<CheckProgress>,
    /// This director's own health check results, by VIP group and by failover set.
    pub(crate) probe_results: watch::Receiver<RoutedResults>,
    pub(crate) routes: watch::Receiver<OwnRoutes>,
    pub(crate) faults: NodeFaults,
    pub(crate) notify_results: watch::Receiver<NotifyResults>,
    /// Data path faults on this director, by service.
    pub(crate) own_path_faults: watch::Receiver<BTreeMap<String, Fault>>,
    /// Data path faults on the other directors, by service. Empty unless this node is the leader.
    pub(crate) other_path_faults: watch::Receiver<BTreeMap<String, Fault>>,
    /// By VIP group on trial: who serves it.
    pub(crate) trials: watch::Receiver<BTreeMap<String, Observation>>,
    pub(crate) outages: watch::Receiver<Outages>,
    /// The services that this director forwards, and whose real servers are all at their connection limit.
    pub(crate) full_services: watch::Receiver<BTreeSet<String>>,
}

/// The writing ends of an [`Observer`]. At startup, each task gets only the senders that it owns.
#[derive(Debug, Default)]
pub(crate) struct ObserverSenders {
    pub(crate) uplinks: UplinkSenders,
    pub(crate) failover_state: watch::Sender<FailoverState>,
    pub(crate) check_progress: watch::Sender<CheckProgress>,
    pub(crate) routes: watch::Sender<OwnRoutes>,
    pub(crate) faults: FaultSenders,
    pub(crate) notify_results: watch::Sender<NotifyResults>,
    pub(crate) routed_results: watch::Sender<RoutedResults>,
    pub(crate) own_path_faults: watch::Sender<BTreeMap<String, Fault>>,
    pub(crate) other_path_faults: watch::Sender<BTreeMap<String, Fault>>,
    pub(crate) probe_templates: watch::Sender<ProbeTemplates>,
    pub(crate) trials: watch::Sender<BTreeMap<String, Observation>>,
    pub(crate) outages: watch::Sender<Outages>,
    pub(crate) full_services: watch::Sender<BTreeSet<String>>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UplinkSenders {
    pub(crate) uplink_reachability: watch::Sender<BTreeMap<String, bool>>,
    pub(crate) member_reachability: watch::Sender<BTreeMap<String, bool>>,
    pub(crate) groups_without_probe: watch::Sender<BTreeSet<String>>,
    pub(crate) deaf_groups: watch::Sender<BTreeSet<String>>,
    pub(crate) receiving_groups: watch::Sender<(BTreeSet<String>, Mono)>,
}

impl Observer {
    pub(crate) fn new(
        tenure: watch::Receiver<Tenure>,
        lease_status: watch::Receiver<LeaseStatus>,
        report: watch::Receiver<NodeReport>,
        senders: &ObserverSenders,
    ) -> Self {
        Self {
            tenure,
            lease_status,
            report,
            uplink_reachability: senders.uplinks.uplink_reachability.subscribe(),
            member_reachability: senders.uplinks.member_reachability.subscribe(),
            evidence: Evidence::default(),
            groups_without_probe: senders.uplinks.groups_without_probe.subscribe(),
            deaf_groups: senders.uplinks.deaf_groups.subscribe(),
            receiving_groups: senders.uplinks.receiving_groups.subscribe(),
            failover_state: senders.failover_state.subscribe(),
            check_progress: senders.check_progress.subscribe(),
            probe_results: senders.routed_results.subscribe(),
            routes: senders.routes.subscribe(),
            faults: senders.faults.subscribe(),
            notify_results: senders.notify_results.subscribe(),
            own_path_faults: senders.own_path_faults.subscribe(),
            other_path_faults: senders.other_path_faults.subscribe(),
            trials: senders.trials.subscribe(),
            outages: senders.outages.subscribe(),
            full_services: senders.full_services.subscribe(),
        }
    }

    /// Whether another director reaches the gateway of `group`.
    pub(crate) fn other_director_reaches_gateway(&self, group: &str) -> bool {
        let FailoverState { own_id, views, .. } = &*self.failover_state.borrow();
        views
            .values()
            .flat_map(|view| &view.nodes)
            .any(|(id, node)| id != own_id && node.fitness.groups[group].connected == Some(true))
    }

    pub(crate) fn all_path_faults(&self) -> BTreeMap<String, Fault> {
        let sources = [&self.other_path_faults, &self.own_path_faults];
        Fault::by_service(sources.into_iter().flat_map(|it| it.borrow().clone()))
    }

    /// Returns a bounded list of data path faults for this node's status, starting with those that affect clients.
    pub(crate) fn path_faults(&self) -> Vec<internal::PathFault> {
        let to_proto = |(service, Fault { clients_fail, message, fix, is_warning })| {
            internal::PathFault { service, clients_fail, message, fix, is_warning }
        };
        let mut faults: Vec<_> =
            self.own_path_faults.borrow().clone().into_iter().map(to_proto).collect();
        faults.sort_by_key(|it| (!it.clients_fail, it.is_warning));
        faults.truncate(2048);
        faults
    }

    /// Collects the inputs for rating each service's health. They are complete for the sets that this node holds. For
    /// the others it has the fitness reports and the recorded events.
    pub(crate) fn verdict_facts(&self, state: &State) -> Facts {
        let failover = self.failover_state.borrow().clone();
        let full = self.full_services.borrow().clone();
        Facts {
            full,
            unchecked: self.check_progress.borrow().unchecked.clone(),
            paths: self.all_path_faults(),
            ..Facts::observed(state, &failover.views, &self.own_claims(state, failover.own_id))
        }
    }

    fn own_claims(&self, state: &State, id: NodeId) -> OwnClaims {
        let lease_status = self.lease_status.borrow().clone();
        let notify = self.notify_results.borrow().clone();
        let document = state.document();
        let script_failure =
            |set: &SetName| Some((set.clone(), notify.rerun_error(document, set)?.sentence));
        let default_set = SetName::DEFAULT;
        let sets = document.named_sets().chain([&default_set]);
        let report = self.report.borrow();
        OwnClaims {
            id,
            holds_default_set: matches!(*self.tenure.borrow(), Tenure::Holding { .. }),
            is_unleased: lease_status.unleased.is_some(),
            served: lease_status.attached.union(&lease_status.answering).copied().collect(),
            claimed: lease_status.claimed_groups().cloned().collect(),
            foreign: lease_status.groups_where(|it| it.foreign.is_some()).cloned().collect(),
            unserved_addresses: lease_status.by_group(|it| it.unserved_address.clone()),
            unclaimable: report
                .unclaimable
                .iter()
                .map(|(group, it)| (group.clone(), it.to_string()))
                .collect(),
            refused: report.refused.iter().map(ToString::to_string).collect(),
            script_failures: sets.filter_map(script_failure).collect(),
            unconfirmed: notify.awaiting_first_success.clone(),
        }
    }
}

/// An observer for a node that never holds the VIPs.
impl Default for Observer {
    fn default() -> Self {
        Self::new(
            watch::channel(Tenure::None).1,
            watch::channel(LeaseStatus::default()).1,
            watch::channel(NodeReport::default()).1,
            &ObserverSenders::default(),
        )
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::command::Command;
    use lvsmesh_core::events::Fact;
    use lvsmesh_core::failover::SetReport;
    use lvsmesh_core::verdict::service_health::Reason;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1, document_with_named_set};

    #[test]
    fn group_that_no_director_can_claim_is_down_before_that_is_recorded() {
        let mut fleet = TestFleet::new();
        let holds = Fact::Holds { node: LVS_1, why: String::new() };
        let _outcome = fleet.apply_command(Command::Observed(vec![holds]));
        let senders = ObserverSenders::default();
        let observer =
            Observer { failover_state: senders.failover_state.subscribe(), ..Observer::default() };
        let reason_with = |reports: &[(NodeId, bool)]| {
            let nodes = reports.iter().map(|&(id, can_claim)| {
                let mut node = NodeView::default();
                node.fitness.groups["web"].unclaimable =
                    (!can_claim).then(|| NodeFault::unclassified("no carrier"));
                (id, node)
            });
            let voters = [LVS_1, LVS_2, WEB_1].into();
            let view = FleetView::of_set(&fleet.state, &voters, &SetName::DEFAULT, nodes.collect());
            senders.failover_state.send_modify(|it| it.views = [(SetName::DEFAULT, view)].into());
            observer.verdict_facts(&fleet.state).of_group("web")
        };
        let down = Some(Reason::Unclaimed("no carrier".to_owned()));
        assert_eq!(reason_with(&[(LVS_1, false), (LVS_2, false)]), down);
        assert_eq!(reason_with(&[(LVS_1, false), (LVS_2, true)]), None);
        assert_eq!(reason_with(&[(LVS_1, false)]), None);
    }

    #[test]
    fn verdict_of_a_named_set_follows_the_fitness_reports() {
        let (fleet, set) =
            (TestFleet::with_document(document_with_named_set()), SetName::new("db"));
        let senders = ObserverSenders::default();
        let observer =
            Observer { failover_state: senders.failover_state.subscribe(), ..Observer::default() };
        let reason_with = |reports: &[(NodeId, bool)]| {
            let nodes = reports.iter().map(|&(id, is_holding)| {
                let sets = [(set.clone(), SetReport { is_holding, ..SetReport::default() })].into();
                (id, NodeView { sets, ..NodeView::default() })
            });
            let view = FleetView::of_set(
                &fleet.state,
                &[LVS_1, LVS_2, WEB_1].into(),
                &set,
                nodes.collect(),
            );
            let views = [(set.clone(), view)].into();
            senders.failover_state.send_replace(FailoverState {
                own_id: WEB_1,
                views,
                ..FailoverState::default()
            });
            observer.verdict_facts(&fleet.state).of_group("db")
        };
        assert_eq!(reason_with(&[(LVS_1, false), (LVS_2, true)]), None);
        assert_eq!(reason_with(&[(LVS_1, true), (LVS_2, true)]), Some(Reason::SeveralHolders));
        assert_eq!(reason_with(&[(LVS_1, false), (LVS_2, false)]), Some(Reason::NoHolder));
        assert_eq!(reason_with(&[(LVS_1, false)]), Some(Reason::HolderUnknown));
    }
}
