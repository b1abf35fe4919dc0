//! Results of this node's failover readiness checks.

use std::net::IpAddr;

use lvsmesh_core::doctor::discovery_copies::OwnCopies;
use lvsmesh_core::doctor::{Finding, OwnInterface, Severity};
use lvsmesh_core::fleet::peer_paths::Offer;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::FaultKind;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_proto::internal::v1::Links;

use super::local_service_health::CheckProgress;

/// Whether this node is ready for a failover. Updated by [`crate::controllers::failover_readiness`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FailoverReadiness {
    /// Broken links to the other voters, or `None` until the links have been tested.
    pub links: Option<Links>,
    /// One message for each file or program that the document references and this director lacks.
    pub lacks: Vec<String>,
    /// Why scripts configured in `agent.toml` cannot be started.
    pub scripts: Vec<String>,
    /// Missing kernel modules that this node would need as the holder.
    pub missing_modules: Vec<String>,
    /// On the leader: the number of nodes whose failure would take VIPs down.
    pub single_points: Option<usize>,
    /// Name of another VRRP daemon that runs on this director, such as keepalived.
    pub vrrp_daemon: Option<String>,
    /// How this director's firewall certainly drops packets of services.
    pub(crate) firewall_drops: Vec<String>,
    pub(crate) is_conntrack_full: bool,
    /// One warning for each VIP group that is unserved because the network answers every ARP request.
    pub(crate) answering_network: Vec<NodeFault>,
    /// One finding for each conflicting agent in this network namespace.
    pub(crate) other_agents: Vec<Finding>,
    /// One finding for each notify setting that names an unknown VIP group or service.
    pub(crate) unknown_notify_targets: Vec<Finding>,
    pub(crate) discovery_files: OwnCopies,
    /// One finding for each of those files that differs from the holder's.
    pub(crate) differing_files: Vec<Finding>,
    pub(crate) paths: PathStatus,
    pub(crate) interfaces: Vec<OwnInterface>,
}

/// The state of both paths to the other voters. Updated by [`crate::controllers::peer_paths`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PathStatus {
    /// `None` until this node knows its peers and its networks.
    pub(crate) offer: Option<Offer>,
    /// At most one for each peer.
    pub(crate) findings: Vec<Finding>,
    /// See [`Fitness::reaches_voters`](lvsmesh_core::failover::director_ranking::Fitness::reaches_voters).
    pub(crate) reaches_voters: Option<bool>,
    /// The number of peers whose spare is verified.
    pub(crate) spare_count: usize,
    /// The peers' spares, verified or not.
    pub(crate) spare_addresses: Vec<IpAddr>,
}

impl PathStatus {
    /// Returns a message for each path that has stopped working.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = NodeFault> {
        let broken = self.findings.iter().filter(|it| it.severity != Severity::Note);
        broken.map(|it| NodeFault::from_error(FaultKind::BrokenPath, &it.what))
    }
}

pub(crate) fn missing_module(name: &str) -> NodeFault {
    node_fault!(ModuleMissing(name), "the kernel module {name} is missing")
}

impl FailoverReadiness {
    /// Returns the ways in which this director would not do what the holder does, or what its operator intends.
    pub(crate) fn differences(&self) -> impl Iterator<Item = &Finding> {
        self.unknown_notify_targets.iter().chain(&self.differing_files)
    }

    /// Returns the readiness warnings. Omits missing files on the node that runs the health checks, because that node
    /// reports the actual failures.
    pub(crate) fn warnings(&self, checks: &CheckProgress) -> Vec<NodeFault> {
        let missing_files = self.lacks.iter().filter(|_| checks.revision.is_none());
        let missing_files =
            missing_files.map(|it| NodeFault::from_error(FaultKind::FileMissing, it));
        let modules = self.missing_modules.iter().map(|name| missing_module(name));
        let scripts = self.scripts.iter();
        missing_files
            .chain(modules)
            .map(|fault| node_fault!(NotReady(fault.id), "not ready to take over: {fault}"))
            .chain(scripts.map(|it| node_fault!(ScriptCannotRun(it), "a script cannot run: {it}")))
            .chain(self.answering_network.iter().cloned())
            .collect()
    }
}
