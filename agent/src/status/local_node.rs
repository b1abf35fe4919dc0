//! Assembles this node's status from all subsystems.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::director_ranking::{Fitness, Programs, disconnected};
use lvsmesh_core::failover::is_drained;
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::kernel_planner::Interfaces;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::state::State;
use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::convert::encode_entry_at;
use lvsmesh_proto::internal::v1::{Ends, HashedService, SelfResponse};
use lvsmesh_proto::v1;
use nix::net::if_::{Interface, if_nameindex};
use tokio::sync::watch;

use crate::config::Config;
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::clone_detection::CloneDetector;
use crate::fleet::failback_handle::FailbackHandle;
use crate::fleet::failover_readiness::FailoverReadiness;
use crate::fleet::fleet_view::LAGGING;
use crate::fleet::handle::LocalStatus;
use crate::fleet::local_service_health::Observer;
use crate::fleet::node_status::{door, listing, node_status};
use crate::fleet::served_state;
use crate::fleet::served_state::ServedState;
use crate::health::track::results::Tracked;
use crate::lease::LeaseHandle;
use crate::lease::{Tenure, Unleased};
use crate::node::identity::Identity;
use crate::node::listening_sockets::Listeners;
use crate::pki::key_store::KeyStore;
use crate::pki::lease_keyring::LeaseKeyring;
use crate::raft::RaftHandle;
use crate::reconcile::NodeReport;
use crate::tls::credentials::Credentials;

/// Read access to every subsystem that contributes to this node's status.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) identity: Arc<Identity>,
    pub(crate) incarnation: u64,
    /// As at the start.
    pub(crate) config: Arc<Config>,
    /// As after the last reload.
    pub(crate) reloaded: watch::Receiver<Arc<Config>>,
    pub(crate) differences: Arc<[String]>,
    pub(crate) raft: RaftHandle,
    pub(crate) serving: ServedState,
    pub(crate) lease: LeaseHandle,
    pub(crate) report: watch::Receiver<NodeReport>,
    pub(crate) clones: CloneDetector,
    pub(crate) listeners: Listeners,
    pub(crate) failback: FailbackHandle,
    pub(crate) observer: Observer,
    pub(crate) survival: watch::Sender<FailoverReadiness>,
    pub(crate) tracked: watch::Sender<Tracked>,
    pub(crate) opinion: Arc<watch::Sender<HealthView>>,
    pub(crate) remarks: SourceWarnings,
    pub(crate) undelivered: DeliveryFailures,
    pub(crate) unpublished: DeliveryFailures,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) keys: Option<KeyStore>,
    pub(crate) lease_keyring: LeaseKeyring,
    pub(crate) ui_origin: String,
}

impl LocalStatus for LocalNode {
    fn status(&self) -> SelfResponse {
        let applied = self.raft.state.borrow().state.clone();
        let status = self.raft.status.borrow().clone();
        let report = self.report.borrow().clone();
        let tenure = *self.lease.tenure.borrow();
        let (holding, epoch) = match tenure {
            Tenure::None => (false, 0),
            Tenure::Preparing { epoch } => (false, epoch),
            Tenure::Holding { epoch } => (true, epoch),
        };
        let outlook = self.lease.outlook.borrow().clone();
        let unleased = outlook.unleased.filter(|_| holding);
        let tracked = self.tracked.borrow().clone();
        let log = self.raft.fault();
        let (checks, survival) =
            (self.observer.checks.borrow().clone(), self.survival.borrow().clone());
        let uncommitted = self.serving.net();
        let routes = self.observer.routes.borrow().clone();
        let local = (self.serving.is_local()
            || (self.serving.is_detached() && !uncommitted.is_empty()))
        .then(|| served_state::uncommitted(&uncommitted));
        let fitness = self.fitness();
        let unserved = unserved(&fitness, &report);
        let member = applied.member(self.identity.id);
        let unheard = self.listeners.unheard(&applied, self.identity.id);
        let unheard: Vec<String> = unheard.iter().map(door).collect();
        let faults = self.observer.faults.borrow().lines();
        let stopping = self.raft.is_stopping().then(|| "its agent is stopping".to_owned());
        let lagging = self.observer.failover.borrow().lagging;
        let reporting = self.observer.failover.borrow().view.nodes.keys().map(|id| id.0).collect();
        let listeners = self.observer.faults.borrow().listeners.values().cloned().collect();
        let config = Vec::from_iter(self.observer.faults.borrow().config.clone());
        let notify = self.observer.notify.borrow().clone();
        let unready = report
            .ineligible
            .clone()
            .or(tracked.fault())
            .or_else(|| fitness.drained.then(|| "it is drained".to_owned()));
        let node = v1::NodeStatus {
            unready: unready
                .filter(|_| member.is_some_and(|own| own.is_director()))
                .unwrap_or_default(),
            reachable: true,
            revision: applied.revision(),
            converged: report.converged_on(&applied),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            warnings: [
                faults.clone(),
                log.iter().map(|fault| failed_log(fault)).collect(),
                local.into_iter().collect(),
                unserved,
                listeners,
                lagging.then(|| LAGGING.to_owned()).into_iter().collect(),
                report.warnings,
                tracked.warnings(),
                notify
                    .by_script()
                    .into_values()
                    .filter(|why| !tracked.warnings().contains(why))
                    .collect(),
                config,
                routes.warnings(),
                checks.warnings(),
                survival.warnings(&checks),
                self.copies(&applied),
                self.differences.to_vec(),
                self.ending(),
                deaf(&unheard),
                if status.leading { self.remarks.shown() } else { vec![] },
                self.undelivered.untold(),
                self.unpublished.unpublished(),
            ]
            .concat(),
            foreign: report.foreign.iter().map(listing).collect(),
            faults,
            drift_repaired: report.drift_repaired,
            last_drift: report.last_drift,
            operations: report.operations,
            ..node_status(self.identity.id, &self.identity.name, member, &status)
        };
        SelfResponse {
            status: Some(node),
            claimed_groups: outlook.claimed_groups().cloned().collect(),
            blocked_groups: outlook.blocked.into_iter().collect(),
            external_priorities: outlook
                .foreign
                .into_iter()
                .map(|it| (it.vip, it.priority.into()))
                .collect(),
            local_conflicts: outlook.local_conflicts.into_iter().collect(),
            vrrp_daemon: survival.vrrp_daemon,
            notify_failure: notify.reported(),
            path_faults: self.observer.path_faults(),
            unconfirmed_groups: notify.unconfirmed.into_iter().collect(),
            failed_repeat: notify.failed_repeat,
            holding,
            epoch,
            unleased: unleased.map(Unleased::name).unwrap_or_default().to_owned(),
            lease_remaining_ms: if holding { self.lease_remaining_ms() } else { 0 },
            promise_ms: millis(self.lease.counters.promise.get()),
            gated: outlook.gated.into_iter().collect(),
            ungated_reason: outlook
                .gate_faults
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("; "),
            vips_attached: report.vips_attached.iter().map(ToString::to_string).collect(),
            hashed: report
                .hashed
                .iter()
                .map(|(service, &digest)| HashedService { service: service.to_string(), digest })
                .collect(),
            raft_term: status.term,
            raft_leader: status.leader.map_or(0, |id| id.0),
            eligible_without_log: report.ineligible.is_none() && stopping.is_none(),
            eligible: report.ineligible.is_none() && log.is_none() && stopping.is_none(),
            ineligible_reason: log.or(report.ineligible).or(stopping).unwrap_or_default(),
            commit: status.commit,
            applied: status.applied,
            incarnation: self.incarnation,
            failback: self.failback.shown(),
            level: LEVEL,
            source_commit: lvsmesh_proto::version::commit().to_owned(),
            unix_ms: millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()),
            certificate: self.certificate(),
            page: self.ui_origin.clone(),
            lease_keys: self.lease_keyring.in_force(),
            ending: self.ends(),
            opinion: self.own_probes().as_ref().map(Into::into),
            unheard,
            checks: checks.written(),
            refused: report.refused.iter().map(ToString::to_string).collect(),
            links: survival.links,
            missing_modules: survival.missing_modules,
            uncommitted: uncommitted
                .iter()
                .map(|command| encode_entry_at(0, command, "", 0, 0))
                .collect(),
            unadvertised: outlook.unadvertised.into_iter().collect(),
            fitness: Some(fitness.into()),
            lagging,
            reporting,
            yielding: outlook.yielding,
            hears_member: outlook.hears_member,
            unserved_addresses: outlook.unserved_addresses.into_iter().collect(),
            routes: routes.written().collect(),
            doubt: tracked.doubt().unwrap_or_default(),
            interfaces: member
                .filter(|own| own.is_director())
                .map_or_else(Vec::new, |_| interfaces(&self.config.interfaces)),
        }
    }

    fn fitness(&self) -> Fitness {
        let tracked = self.tracked.borrow().clone();
        let unclaimable = self.report.borrow().unclaimable.clone();
        let connected = self.observer.connected.borrow().clone();
        let programs = match tracked.fault() {
            Some(fault) => Programs::Fail(fault),
            None if tracked.doubt().is_some() => Programs::Unknown,
            None => Programs::Pass,
        };
        let real_servers = self.own_probes().unwrap_or_default();
        let score = tracked.score(self.reloaded.borrow().track.priority);
        let incomplete = self.report.borrow().incomplete.clone();
        let drained = is_drained(&self.raft.state.borrow().state, self.identity.id);
        Fitness {
            unclaimable,
            incomplete,
            drained,
            connected,
            programs,
            score,
            real_servers,
            log: self.raft.fault(),
        }
    }
}

impl LocalNode {
    /// How its probes differ from the replicated results. A leader's can only differ for routed VIP groups, where a second opinion overrules them.
    fn own_probes(&self) -> Option<HealthView> {
        let leading = self.raft.status.borrow().leading;
        let routed = self.raft.state.borrow().state.document().routed().next().is_some();
        (routed || !leading).then(|| self.opinion.borrow().clone())
    }

    /// Certificates that end soon.
    fn ending(&self) -> Vec<String> {
        let credentials = self.credentials.as_ref();
        credentials.and_then(|files| files.warning(SystemTime::now())).into_iter().collect()
    }

    /// The same, for the leader to tell everybody.
    fn ends(&self) -> Option<Ends> {
        let credentials = self.credentials.as_ref()?;
        let what = credentials.warning(SystemTime::now())?;
        let end_unix_ms = credentials.ending().at.saturating_mul(1000);
        Some(Ends { node: 0, end_unix_ms, what })
    }

    /// What this node's certificate says, whom the node trusts, and which authorities' keys it has.
    fn certificate(&self) -> Option<v1::NodeCertificate> {
        let shown = self.credentials.as_ref()?.shown();
        let issuers = self.keys.as_ref().map(KeyStore::issuers).unwrap_or_default();
        Some(v1::NodeCertificate {
            node: self.identity.name.clone(),
            keys: issuers.iter().map(|issuer| issuer.pin().to_string()).collect(),
            ..shown.written()
        })
    }

    /// One warning for each node whose identity a second machine also uses.
    fn copies(&self, state: &State) -> Vec<String> {
        let copied = self.clones.copied(Instant::now());
        let line = |(id, original): (NodeId, SocketAddr)| {
            let name =
                state.member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
            format!("refusing a clone of node {name}; the original is running at {original}")
        };
        copied.into_iter().map(line).collect()
    }

    fn lease_remaining_ms(&self) -> u64 {
        millis(self.lease.remaining())
    }
}

/// Warnings about VIP groups that this node could not serve, unless the report has them already.
fn unserved(fitness: &Fitness, report: &NodeReport) -> Vec<String> {
    let unclaimable = fitness.unclaimable.values();
    let unclaimable =
        unclaimable.filter(|why| report.ineligible.is_none() && !report.warnings.contains(why));
    let silent = fitness
        .connected
        .iter()
        .filter(|(group, connected)| !**connected && !fitness.unclaimable.contains_key(*group));
    unclaimable.cloned().chain(silent.map(|(group, _)| disconnected(group))).collect()
}

/// The warning that this node's log cannot be written.
fn failed_log(fault: &str) -> String {
    format!(
        "its Raft log cannot be written, so it neither votes nor acknowledges entries until the disk recovers: {fault}"
    )
}

/// The warning that nothing listens where clients' packets arrive.
fn deaf(unheard: &[String]) -> Vec<String> {
    match unheard {
        [] => vec![],
        [first] => vec![format!(
            "no process listens on {first}, although this node is a real server for that service"
        )],
        [first, more @ ..] => vec![format!(
            "no process listens on {first} and {} more, although this node is a real server for those services",
            more.len()
        )],
    }
}

/// The interface names that a document can use on this machine; none if the kernel does not tell.
fn interfaces(names: &Interfaces) -> Vec<String> {
    let name = |one: &Interface| one.name().to_string_lossy().into_owned();
    let own: Vec<String> =
        if_nameindex().map(|all| all.iter().map(name).collect()).unwrap_or_default();
    let usable = own
        .iter()
        .chain(names.0.keys())
        .filter(|name| own.iter().any(|it| it == names.local(name)));
    usable.cloned().collect()
}

fn millis(span: Duration) -> u64 {
    span.as_millis().try_into().unwrap_or(u64::MAX)
}
