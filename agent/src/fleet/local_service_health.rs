//! What a verdict needs beside the replicated state, as this node knows it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Instant;

use lvsmesh_core::data_path::Fault;
use lvsmesh_core::failover::FleetView;
use lvsmesh_core::health_probes::RoutedResults;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_core::service_health::{Facts, Holder, Holding, Reason};
use lvsmesh_core::state::State;
use lvsmesh_core::time::Mono;
use lvsmesh_proto::internal::v1 as internal;
use tokio::sync::watch;

use super::node_faults::NodeFaults;
use super::notify_results::NotifyResults;
use super::route_announcement_status::OwnRoutes;
use crate::lease::{LeaseHandle, LeaseStatus, Tenure};
use crate::reconcile::NodeReport;

/// Health checks without a result, on the node that runs them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckProgress {
    /// The revision whose checks run; `None`: this node runs none.
    pub revision: Option<u64>,
    /// By pool: real servers with a check that has no result yet.
    pub undecided: BTreeMap<String, usize>,
    /// As in [`Facts`].
    pub unchecked: BTreeMap<String, (usize, String)>,
}

impl CheckProgress {
    /// One line for each pool whose checks cannot run.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let line = |(pool, (_, why)): (&String, &(usize, String))| {
            format!(
                "the health check of pool {pool} cannot run, so its last results are kept: {why}"
            )
        };
        self.unchecked.iter().map(line).collect()
    }

    pub(crate) fn written(&self) -> Option<internal::CheckProgress> {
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

/// What the failover controller saw at its last step.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailoverState {
    pub(crate) own: NodeId,
    pub(crate) view: FleetView,
    pub(crate) lagging: bool,
    /// This node's tracked items by name, each with the reason if it fails.
    pub(crate) tracked: BTreeMap<String, Option<String>>,
}

/// By service and real server: when the persistence templates of probes expire.
pub(crate) type ProbeTemplates = BTreeMap<(ServiceKey, IpAddr), Vec<Instant>>;

/// This node's own knowledge. Clones share everything.
#[derive(Clone, Debug)]
pub struct Observer {
    tenure: watch::Receiver<Tenure>,
    outlook: watch::Receiver<LeaseStatus>,
    report: watch::Receiver<NodeReport>,
    /// By VIP group, whether the gateway or an arbiter answers on its interface.
    pub(crate) connected: watch::Sender<BTreeMap<String, bool>>,
    /// An interface with a silent gateway receives nothing at all.
    pub(crate) deaf: watch::Sender<bool>,
    /// The VIP groups whose interfaces have received frames, and since when.
    pub(crate) received: watch::Sender<(BTreeSet<String>, Mono)>,
    pub(crate) failover: watch::Sender<FailoverState>,
    pub(crate) checks: watch::Sender<CheckProgress>,
    pub(crate) routes: watch::Sender<OwnRoutes>,
    pub(crate) faults: watch::Sender<NodeFaults>,
    pub(crate) notify: watch::Sender<NotifyResults>,
    pub(crate) routed_results: watch::Sender<RoutedResults>,
    /// By service, on this director.
    pub(crate) paths: watch::Sender<BTreeMap<String, Fault>>,
    /// The same on other directors, while this node leads.
    pub(crate) other_paths: watch::Sender<BTreeMap<String, Fault>>,
    pub(crate) probe_templates: watch::Sender<ProbeTemplates>,
}

impl Observer {
    pub(crate) fn new(lease: &LeaseHandle, report: watch::Receiver<NodeReport>) -> Self {
        Self {
            tenure: lease.tenure.clone(),
            outlook: lease.outlook.clone(),
            report,
            ..Self::default()
        }
    }

    /// Whether the gateway of that group answers another director.
    pub(crate) fn is_connected_elsewhere(&self, group: &str) -> bool {
        let FailoverState { own, view, .. } = &*self.failover.borrow();
        view.nodes
            .iter()
            .any(|(id, node)| id != own && node.fitness.connected.get(group) == Some(&true))
    }

    pub(crate) fn all_paths(&self) -> BTreeMap<String, Fault> {
        Fault::by_service(
            [&self.other_paths, &self.paths].into_iter().flat_map(|it| it.borrow().clone()),
        )
    }

    /// For this node's status. Bounded, with failing clients first.
    pub(crate) fn path_faults(&self) -> Vec<internal::PathFault> {
        let write = |(service, Fault { clients_fail, message, fix })| internal::PathFault {
            service,
            clients_fail,
            message,
            fix,
        };
        let mut all: Vec<_> = self.paths.borrow().clone().into_iter().map(write).collect();
        all.sort_by_key(|it| !it.clients_fail);
        all.truncate(2048);
        all
    }

    /// The holder and the leader know all of it. Another node knows what the events tell.
    pub(crate) fn facts(&self, state: &State) -> Facts {
        let mut facts = Facts {
            unchecked: self.checks.borrow().unchecked.clone(),
            paths: self.all_paths(),
            ..Facts::recorded(state)
        };
        // A service that this kernel refuses is served while another director is ready.
        for group in facts
            .routed
            .values_mut()
            .filter(|it| matches!(it.reason, Some(Reason::DirectorsNotReady { ready: 0, .. })))
        {
            group.refused = self.report.borrow().refused.iter().map(ToString::to_string).collect();
        }
        if !matches!(*self.tenure.borrow(), Tenure::Holding { .. }) {
            return facts;
        }
        let mut holder = {
            let FailoverState { own, view, .. } = &*self.failover.borrow();
            Holder::of(
                view,
                *own,
                view.nodes.get(own).map(|node| node.fitness.clone()).unwrap_or_default(),
            )
        };
        let outlook = self.outlook.borrow().clone();
        let claimed: Vec<String> =
            outlook.attached.union(&outlook.answering).map(ToString::to_string).collect();
        (holder.unleased, holder.silent) = (
            outlook.unleased.is_some(),
            silent(state, &claimed, &Vec::from_iter(outlook.claimed_groups().cloned())),
        );
        let notify = self.notify.borrow().clone();
        (holder.unconfirmed, holder.failing) =
            (notify.unconfirmed, holder.failing.or(notify.failed_repeat));
        holder.incomplete.extend(outlook.unserved_addresses);
        holder.unclaimable.clone_from(&self.report.borrow().unclaimable);
        holder.refused = self.report.borrow().refused.iter().map(ToString::to_string).collect();
        Facts { holding: Holding::By(holder), ..facts }
    }
}

/// Of a node that never holds.
impl Default for Observer {
    fn default() -> Self {
        Self {
            tenure: watch::channel(Tenure::None).1,
            outlook: watch::channel(LeaseStatus::default()).1,
            report: watch::channel(NodeReport::default()).1,
            connected: watch::Sender::default(),
            deaf: watch::Sender::default(),
            received: watch::Sender::default(),
            failover: watch::Sender::default(),
            checks: watch::Sender::default(),
            routes: watch::Sender::default(),
            faults: watch::Sender::default(),
            notify: watch::Sender::default(),
            routed_results: watch::Sender::default(),
            paths: watch::Sender::default(),
            other_paths: watch::Sender::default(),
            probe_templates: watch::Sender::default(),
        }
    }
}

/// The groups of which a node has no address, and those without addresses that it has not claimed.
pub(super) fn silent(state: &State, attached: &[String], claimed: &[String]) -> BTreeSet<String> {
    let attached: BTreeSet<&String> = attached.iter().collect();
    let silent = state.document().held().filter(|vip| match vip.addresses.as_slice() {
        [] => !claimed.contains(&vip.name),
        all => !all.iter().any(|it| attached.contains(&it.to_string())),
    });
    silent.map(|vip| vip.name.clone()).collect()
}
