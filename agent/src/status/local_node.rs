//! Assembles this node's status from all subsystems.
//!
//! Each `fill_` function sets the fields of one subsystem. Where two contribute to a list, they append to it in
//! the order of the calls.

mod credentials;
mod lease;
mod named_sets;
mod trials;
mod warnings;

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use lvsmesh_core::command::Command;
use lvsmesh_core::failover::SetReport;
use lvsmesh_core::failover::director_ranking::{Fitness, GroupFitness, Programs, drained};
use lvsmesh_core::failover::is_drained;
use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{ByGroup, Role, SetName};
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::{NodeFault, sentences};
use lvsmesh_core::probes::HealthView;
use lvsmesh_core::state::State;
use lvsmesh_core::time::millis;
use lvsmesh_core::version::LEVEL;
use lvsmesh_kernel::clock::{raw_now, unix_ms};
use lvsmesh_proto::convert::encode_entry_at;
use lvsmesh_proto::internal::v1::{ExclusiveItem, HashedService, Outage};
use lvsmesh_proto::v1;
use nix::net::if_::{Interface, if_nameindex};
use tokio::sync::watch;

use crate::config::Config;
use crate::connection_copy::ConnectionCopy;
use crate::discovery::warnings::SourceWarnings;
use crate::external_clients::delivery_failures::DeliveryFailures;
use crate::fleet::changes::served_state;
use crate::fleet::changes::served_state::ServedState;
use crate::fleet::handle::LocalStatus;
use crate::fleet::local::failback_handle::FailbackHandle;
use crate::fleet::local::failover_readiness::FailoverReadiness;
use crate::fleet::local::local_service_health::{CheckProgress, Observer};
use crate::fleet::local::notify_results::NotifyResults;
use crate::fleet::membership::clone_detection::CloneDetector;
use crate::fleet::membership::join_tracker::JoinTracker;
use crate::fleet::membership::removal_detection::MembershipState;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::{
    base_node_status, format_listen_address, format_service_key,
};
use crate::fleet::reports::route_announcement_status::OwnRoutes;
use crate::fleet::sets::held_sets::groups_allowed_on;
use crate::fleet::sets::held_sets::own_sets;
use crate::health::standby_probing::is_probed_by_every_director;
use crate::health::track::item_status::{ItemDetails, item_statuses};
use crate::health::track::results::TrackedResults;
use crate::lease::LeaseHandle;
use crate::lease::{LeaseStatus, Tenure};
use crate::node::identity::Identity;
use crate::node::listening_sockets::Listeners;
use crate::pki::key_store::KeyStore;
use crate::pki::lease_keyring::LeaseKeyring;
use crate::raft::{RaftHandle, RaftStatus};
use crate::reconcile::{NodeReport, routing};
use crate::tls::credentials::Credentials;

/// Read access to every subsystem that contributes to this node's status.
#[derive(Debug)]
pub(crate) struct LocalNode {
    pub(crate) identity: Arc<Identity>,
    pub(crate) incarnation: u64,
    pub(crate) started_unix_ms: u64,
    /// When this node last became a holder or stopped being one, or else when the agent started.
    pub(crate) hold_changed_unix_ms: watch::Sender<u64>,
    pub(crate) startup_config: Arc<Config>,
    /// The configuration after the last reload.
    pub(crate) current_config: watch::Receiver<Arc<Config>>,
    /// Settings in `agent.toml` that differ from this node's registration in the fleet.
    pub(crate) config_differences: Arc<[String]>,
    pub(crate) raft: RaftHandle,
    pub(crate) membership: MembershipState,
    pub(crate) served_state: ServedState,
    pub(crate) lease: LeaseHandle,
    pub(crate) node_report: watch::Receiver<NodeReport>,
    pub(crate) routing_progress: watch::Sender<routing::Progress>,
    pub(crate) clone_detector: CloneDetector,
    pub(crate) joins: JoinTracker,
    pub(crate) listening_sockets: Listeners,
    pub(crate) connections: ConnectionCopy,
    pub(crate) failback: FailbackHandle,
    pub(crate) observer: Observer,
    pub(crate) failover_readiness: watch::Sender<FailoverReadiness>,
    pub(crate) tracked_results: watch::Sender<TrackedResults>,
    pub(crate) tracked_details: watch::Sender<ItemDetails>,
    pub(crate) health_view: Arc<watch::Sender<HealthView>>,
    pub(crate) discovery_warnings: SourceWarnings,
    pub(crate) notification_failures: DeliveryFailures,
    pub(crate) registry_failures: DeliveryFailures,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) key_store: Option<KeyStore>,
    pub(crate) lease_keyring: LeaseKeyring,
    pub(crate) ui_origin: String,
}

/// The values that several parts of the status use. Each is read once, so that the parts agree.
struct Snapshot {
    state: Arc<State>,
    has_read_sources: bool,
    raft: RaftStatus,
    report: NodeReport,
    tenure: Tenure,
    lease: LeaseStatus,
    tracked: TrackedResults,
    config: Arc<Config>,
    checks: CheckProgress,
    readiness: FailoverReadiness,
    local_changes: LocalChanges,
    routes: OwnRoutes,
    fitness: Fitness,
    missing_listeners: Vec<String>,
    faults: Vec<NodeFault>,
    is_log_lagging: bool,
    notify: NotifyResults,
}

/// The changes that this node serves, but that are not committed.
struct LocalChanges {
    has_served_alone: bool,
    commands: Vec<Command>,
    moves: Vec<(u64, Command)>,
    warning: Option<NodeFault>,
}

impl LocalStatus for LocalNode {
    fn status(&self) -> MemberReport {
        let snapshot = self.snapshot();
        let mut response = MemberReport {
            status: self.node_status(&snapshot),
            warnings: self.warnings(&snapshot),
            standby_copies: self.connections.report(),
            ..MemberReport::default()
        };
        self.fill_agent(&snapshot, &mut response);
        self.fill_lease(&snapshot, &mut response);
        self.fill_raft(&snapshot, &mut response);
        lease::fill_vip_groups(&snapshot, &mut response);
        self.fill_sets(&snapshot, &mut response);
        self.fill_trials(&snapshot, &mut response);
        self.fill_failover(&snapshot, &mut response);
        self.fill_health_checks(&snapshot, &mut response);
        self.fill_discovery(&snapshot, &mut response);
        self.fill_credentials(&mut response);
        fill_kernel(&snapshot, &mut response);
        fill_readiness(&snapshot, &mut response);
        fill_tracking(&snapshot, &mut response);
        fill_notify_results(&snapshot, &mut response);
        fill_local_changes(&snapshot, &mut response);
        response
    }

    fn fitness(&self) -> Fitness {
        let tracked = self.tracked_results.borrow().clone();
        let mut groups = ByGroup::<GroupFitness>::default();
        {
            let report = self.node_report.borrow();
            for (group, fault) in &report.unclaimable {
                groups[group].unclaimable = Some(fault.clone());
            }
            for (group, fault) in &report.incomplete {
                groups[group].incomplete = Some(fault.clone());
            }
        }
        for (group, answers) in self.observer.uplink_reachability.borrow().iter() {
            groups[group].connected = Some(*answers);
        }
        for (group, answers) in self.observer.member_reachability.borrow().iter() {
            groups[group].reaches_members = Some(*answers);
        }
        for group in self.observer.evidence.excused_groups() {
            groups[group].has_clients = true;
        }
        let programs = tracked.programs();
        let by_set = self.observer.probe_results.borrow().by_set.get(&SetName::DEFAULT).cloned();
        let real_servers = by_set.or_else(|| self.own_health_view()).unwrap_or_default();
        let score = tracked.score(self.current_config.borrow().track.priority);
        let drained = is_drained(&self.raft.state.borrow().state, self.identity.id);
        Fitness {
            groups,
            drained,
            programs,
            score,
            real_servers,
            log: self.raft.fault(),
            reaches_voters: self.failover_readiness.borrow().paths.reaches_voters,
        }
    }

    fn set_reports(&self) -> BTreeMap<SetName, SetReport> {
        self.named_set_reports()
    }

    fn tracked_result(&self, set: &SetName) -> Programs {
        self.tracked_results.borrow().of_set(set).programs()
    }

    fn tracked_processes(&self) -> Vec<String> {
        self.current_config.borrow().track.plain_processes()
    }
}

impl LocalNode {
    fn snapshot(&self) -> Snapshot {
        let state = Arc::clone(&self.raft.state.borrow().state);
        // Read before the applied index, which must cover the results.
        let has_read_sources = self.discovery_warnings.covers(state.document());
        let raft = self.raft.status.borrow().clone();
        // One statement for each channel, so that no two are locked at the same time.
        let report = self.node_report.borrow().clone();
        let tenure = *self.lease.tenure.borrow();
        let lease = self.lease.status.borrow().clone();
        let tracked = self.tracked_results.borrow().clone();
        let config = Arc::clone(&self.current_config.borrow());
        let checks = self.observer.check_progress.borrow().clone();
        let readiness = self.failover_readiness.borrow().clone();
        let local_changes = self.local_changes();
        let routes = self.observer.routes.borrow().clone();
        let fitness = self.fitness();
        let missing_listeners = self.listening_sockets.missing_listeners(&state, self.identity.id);
        let missing_listeners = missing_listeners.iter().map(format_listen_address).collect();
        let fork = Vec::from_iter(super::sole_voter::fork_fault(&state, &raft));
        let faults = [fork, self.observer.faults.current(), report.faults.clone()].concat();
        let is_log_lagging = self.observer.failover_state.borrow().is_raft_log_lagging;
        let notify = self.observer.notify_results.borrow().clone();
        Snapshot {
            state,
            has_read_sources,
            raft,
            report,
            tenure,
            lease,
            tracked,
            config,
            checks,
            readiness,
            local_changes,
            routes,
            fitness,
            missing_listeners,
            faults,
            is_log_lagging,
            notify,
        }
    }

    fn local_changes(&self) -> LocalChanges {
        let has_served_alone = *self.served_state.has_served_alone.borrow();
        let commands = self.served_state.net_changes();
        let moves = self.served_state.uncommitted_moves();
        let needs_warning = self.served_state.is_local_only()
            || (self.served_state.is_detached() && !commands.is_empty());
        let warning = needs_warning.then(|| served_state::uncommitted_changes_warning(&commands));
        LocalChanges { has_served_alone, commands, moves, warning }
    }

    /// Whether the VIP groups' routes, rules and devices are up to date. A separate task maintains them on directors.
    fn has_updated_routes(&self, Snapshot { state, lease, .. }: &Snapshot) -> bool {
        !self.startup_config.roles.contains(&Role::Director)
            || self.routing_progress.borrow().covers(state, lease)
    }

    /// Builds the part that the fleet's status shows for this node.
    fn node_status(&self, snapshot: &Snapshot) -> v1::NodeStatus {
        let Snapshot { state, report, config, tracked, .. } = snapshot;
        let member = state.member(self.identity.id);
        let may_hold = self.is_director(state) && state.document().held().next().is_some();
        let tracked_items = item_statuses(&config.track, tracked, &self.tracked_details.borrow());
        v1::NodeStatus {
            unready: self.unready_reason(snapshot).map_or_default(|fault| fault.sentence),
            reachable: true,
            revision: state.revision(),
            converged: report.converged_on(state) && self.has_updated_routes(snapshot),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            foreign: report.foreign.iter().map(format_service_key).collect(),
            found: report.found.iter().cloned().map(super::found_services::to_proto).collect(),
            faults: sentences(&snapshot.faults),
            drift_repaired: report.drift_repaired,
            last_drift: report.last_drift.clone(),
            operations: report.operations,
            stall: may_hold.then(|| self.longest_stall()),
            tracked: tracked_items,
            has_notify_scripts: !config.notify.is_empty()
                || !config.notify_scripts.is_empty()
                || config.notify_fifo.is_some(),
            started_unix_ms: self.started_unix_ms,
            ..base_node_status(self.identity.id, &self.identity.name, member, &snapshot.raft)
        }
    }

    /// Describes this run of the agent, and its machine.
    fn fill_agent(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        response.incarnation = self.incarnation;
        response.level = LEVEL;
        response.source_commit = lvsmesh_proto::version::commit().to_owned();
        response.unix_ms = unix_ms();
        response.page.clone_from(&self.ui_origin);
        response.missing_listeners.clone_from(&snapshot.missing_listeners);
        if self.is_director(&snapshot.state) {
            response.interfaces = usable_interface_names(&self.startup_config.interfaces);
        }
    }

    fn fill_raft(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        let raft = &snapshot.raft;
        response.raft_term = raft.term;
        response.raft_leader = raft.leader.map_or(0, |id| id.0);
        response.commit = raft.commit;
        response.applied = raft.applied;
        response.declared_partner = raft.declared_down.map_or(0, |id| id.0);
        response.lagging = snapshot.is_log_lagging;
        response.notes.extend(self.membership.unconfirmed_note());
    }

    /// Reports this node's state in each failover set, except what the lease and the fitness say of the default one.
    fn fill_sets(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        let Snapshot { state, report, lease, .. } = snapshot;
        let default_set = response.set_mut(&SetName::DEFAULT);
        default_set.state.ineligible = self.ineligible_reason(state, report, &SetName::DEFAULT);
        default_set.failback = self.failback.status();
        for (name, set_state) in self.named_set_reports() {
            for vip in state.document().groups_in(&name).filter(|_| set_state.is_holding) {
                if lease.groups.get(&vip.name).is_some_and(|it| it.awaits_previous_holder) {
                    response.groups[&vip.name].moving_to = Some(name.clone());
                }
            }
            let set = response.set_mut(&name);
            set.is_candidate = true;
            set.state = set_state;
            set.failback = self.failback.status_in(&name);
        }
    }

    /// Reports what decides which director serves: fitness, outages and routes.
    fn fill_failover(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        let Snapshot { state, fitness, lease, routes, .. } = snapshot;
        response.set_fitness(fitness.clone());
        response.reporting =
            self.observer.failover_state.borrow().reports().map(|(id, _)| id.0).collect();
        for (group, route) in routes.to_proto() {
            response.groups[group].route = Some(Box::new(route));
        }
        response.hold_changed_unix_ms = *self.hold_changed_unix_ms.borrow();
        let outage = self.observer.outages.borrow().recent(&SetName::DEFAULT, raw_now());
        response.recent_outage = outage.map(|it| Outage {
            length_ms: millis(it.length),
            missing_voters: it.missing_voters.into_iter().collect(),
        });
        if self.is_director(state) {
            for group in self.groups_awaiting_probe(state, fitness, lease) {
                response.groups[group].view.awaits_first_probe = true;
            }
        }
    }

    fn fill_health_checks(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        let by_set = self.observer.probe_results.borrow().by_set.clone();
        response.checks = snapshot.checks.to_proto();
        response.health = self.own_health_view();
        for (name, results) in by_set {
            let set = response.set_mut(&name);
            set.has_own_results = true;
            set.state.real_servers = results;
        }
        response.path_faults = self.observer.path_faults();
        response.full_services = self.observer.full_services.borrow().iter().cloned().collect();
    }

    fn fill_discovery(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        response.has_read_sources = snapshot.has_read_sources;
        response.bridging = self.discovery_warnings.bridging_servers();
    }

    fn is_director(&self, state: &State) -> bool {
        state.member(self.identity.id).is_some_and(|own| own.is_director())
    }

    /// Returns why this node is not ready to hold one of its sets, if it is a director.
    fn unready_reason(&self, snapshot: &Snapshot) -> Option<NodeFault> {
        let Snapshot { state, report, tracked, fitness, .. } = snapshot;
        let member = state.member(self.identity.id).filter(|own| own.is_director())?;
        let obstacle = |set: &SetName| {
            report.ineligible_for(set).cloned().or_else(|| tracked.of_set(set).fault())
        };
        let reason = own_sets(state.document(), Some(member)).iter().find_map(obstacle);
        reason.or_else(|| fitness.drained.then(drained))
    }

    /// Returns why this node cannot hold `set`, apart from a fault of its Raft log.
    fn ineligible_reason(
        &self,
        state: &State,
        report: &NodeReport,
        set: &SetName,
    ) -> Option<NodeFault> {
        let stopping =
            || self.raft.is_stopping().then(|| node_fault!(Stopping, "its agent is stopping"));
        report.obstacle_to_holding(state, self.identity.id, set).or_else(stopping)
    }

    /// Returns the VIP groups that the lease thread has not opened yet, or whose uplink probe has no result yet.
    fn groups_awaiting_probe(
        &self,
        state: &State,
        fitness: &Fitness,
        lease_status: &LeaseStatus,
    ) -> Vec<String> {
        let without_probe = self.observer.groups_without_probe.borrow().clone();
        let is_waiting = |group: &String| {
            let is_open = lease_status.groups.contains_key(group);
            let is_decided =
                fitness.groups[group].connected.is_some() || without_probe.contains(group);
            !is_open || !is_decided
        };
        let groups = groups_allowed_on(state, self.identity.id);
        groups.into_iter().map(|vip| vip.name).filter(is_waiting).collect()
    }

    /// Returns how this node's health check results differ from the replicated ones. A leader's results can differ only
    /// with routed VIP groups or named sets, where another director's result can override them.
    fn own_health_view(&self) -> Option<HealthView> {
        let leading = self.raft.status.borrow().leading;
        let all_probe = is_probed_by_every_director(self.raft.state.borrow().state.document());
        (all_probe || !leading).then(|| self.health_view.borrow().clone())
    }
}

/// Reports the addresses and IPVS services in the kernel.
fn fill_kernel(snapshot: &Snapshot, response: &mut MemberReport) {
    let Snapshot { report, lease, .. } = snapshot;
    let unclaimed = addresses_awaiting_claim(snapshot);
    let attached = report
        .vips_attached
        .iter()
        .filter(|it| !lease.partly_claimed.contains(it) && !unclaimed.contains(it));
    response.served = attached.copied().collect();
    response.is_adding_addresses = !lease.partly_claimed.is_empty();
    for (service, &digest) in &report.hashed {
        let is_settling = report.is_hash_table_settling(service, std::time::Instant::now());
        response.hashed.push(HashedService { service: service.to_string(), digest, is_settling });
    }
    response.refused = report.refused.iter().map(ToString::to_string).collect();
}

/// Returns the addresses of the groups that this holder has yet to claim. The reconciler may have seen one that belonged
/// to a previous group, and is about to be removed.
fn addresses_awaiting_claim(Snapshot { state, tenure, lease, .. }: &Snapshot) -> BTreeSet<IpAddr> {
    let is_holder = matches!(tenure, Tenure::Holding { .. });
    let groups = state.document().held().filter(|vip| is_holder && vip.failover_set.is_default());
    let awaits_claim =
        |name| lease.groups.get(name).is_none_or(|it| !it.is_claimed() && !it.has_local_conflict);
    groups.filter(|vip| awaits_claim(&vip.name)).flat_map(|vip| &vip.addresses).copied().collect()
}

fn fill_readiness(snapshot: &Snapshot, response: &mut MemberReport) {
    let readiness = &snapshot.readiness;
    response.vrrp_daemon.clone_from(&readiness.vrrp_daemon);
    response.links.clone_from(&readiness.links);
    response.own_interfaces = readiness.interfaces.iter().map(Into::into).collect();
    response.missing_modules.clone_from(&readiness.missing_modules);
    for (path, copy) in &readiness.discovery_files {
        response.discovery_digests.extend(copy.as_ref().ok().map(|it| (path.clone(), *it)));
    }
    response.notify_targets =
        snapshot.config.notify_targets().into_iter().map(Into::into).collect();
}

fn fill_tracking(snapshot: &Snapshot, response: &mut MemberReport) {
    let Snapshot { state, tracked, config, .. } = snapshot;
    let sets = state.document().failover_sets();
    for set in sets.into_iter().filter(|set| tracked.of_set(set).0.is_empty()) {
        response.set_mut(set).is_untracked = true;
    }
    response.excluding_items = tracked.excluding_items();
    for (name, item) in config.track.items.iter().filter(|(_, item)| item.exclusive) {
        let sets = item.sets.iter().map(ToString::to_string).collect();
        response.exclusive_items.push(ExclusiveItem { name: name.clone(), sets });
    }
}

fn fill_notify_results(snapshot: &Snapshot, response: &mut MemberReport) {
    let notify = &snapshot.notify;
    let document = snapshot.state.document();
    response.notify_failure = notify.current_or_recent_failure();
    for (group, reason) in &notify.awaiting_first_success {
        response.groups[group].unconfirmed = Some(reason.clone());
    }
    for set in document.failover_sets() {
        if let Some(fault) = notify.rerun_error(document, set) {
            response.set_mut(set).failing_script = Some(fault);
        }
    }
}

fn fill_local_changes(snapshot: &Snapshot, response: &mut MemberReport) {
    let LocalChanges { has_served_alone, commands, moves, .. } = &snapshot.local_changes;
    response.has_served_alone = *has_served_alone;
    response.uncommitted =
        commands.iter().map(|command| encode_entry_at(0, command, "", 0, 0)).collect();
    response.uncommitted_moves =
        moves.iter().map(|(at, command)| encode_entry_at(*at, command, "", 0, 0)).collect();
}

/// Returns the interface names that a document can use on this machine. Empty if the interfaces cannot be listed.
fn usable_interface_names(names: &Interfaces) -> Vec<String> {
    let name = |interface: &Interface| interface.name().to_string_lossy().into_owned();
    let existing: Vec<String> = if_nameindex().map_or_default(|all| all.iter().map(name).collect());
    let usable = existing
        .iter()
        .chain(names.0.keys())
        .filter(|name| existing.iter().any(|it| it == names.local(name)));
    usable.cloned().collect()
}
