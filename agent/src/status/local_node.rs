//! Assembles this node's status from all subsystems.

mod named_sets;
mod trials;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use lvsmesh_core::director_ranking::{Fitness, Programs, disconnected};
use lvsmesh_core::doctor::connection_tables::FULL_CONNTRACK_TABLE;
use lvsmesh_core::failover::internal::SetReport;
use lvsmesh_core::failover::is_drained;
use lvsmesh_core::health_probes::HealthView;
use lvsmesh_core::kernel_planner::Interfaces;
use lvsmesh_core::lease::{Profile, Span};
use lvsmesh_core::model::NodeId;
use lvsmesh_core::model::internal::SetName;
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
use crate::fleet::fleet_view::LOG_LAG_WARNING;
use crate::fleet::handle::LocalStatus;
use crate::fleet::held_sets::groups_allowed_on;
use crate::fleet::held_sets::own_sets;
use crate::fleet::join_tracker::JoinTracker;
use crate::fleet::local_service_health::Observer;
use crate::fleet::node_status::{base_node_status, format_listen_address, format_service_key};
use crate::fleet::removal_detection::MembershipState;
use crate::fleet::served_state;
use crate::fleet::served_state::ServedState;
use crate::health::standby_probing::is_probed_by_every_director;
use crate::health::track::by_set::unknown_set_warnings;
use crate::health::track::item_status::{ItemDetails, item_statuses};
use crate::health::track::results::TrackedResults;
use crate::lease::LeaseHandle;
use crate::lease::{LeaseStatus, Tenure, Unleased};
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
    pub(crate) clone_detector: CloneDetector,
    pub(crate) joins: JoinTracker,
    pub(crate) listening_sockets: Listeners,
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

impl LocalStatus for LocalNode {
    fn status(&self) -> SelfResponse {
        let applied = self.raft.state.borrow().state.clone();
        // Read before the applied index, which must cover the results.
        let has_read_sources = self.discovery_warnings.covers(applied.document());
        let status = self.raft.status.borrow().clone();
        let report = self.node_report.borrow().clone();
        let tenure = *self.lease.tenure.borrow();
        let (holding, epoch) = match tenure {
            Tenure::None => (false, 0),
            Tenure::Preparing { epoch } => (false, epoch),
            Tenure::Holding { epoch } => (true, epoch),
        };
        let lease_status = self.lease.outlook.borrow().clone();
        let unleased = lease_status.unleased.filter(|_| holding);
        let tracked = self.tracked_results.borrow().clone();
        let unknown_sets =
            unknown_set_warnings(&self.current_config.borrow().track, applied.declared_document());
        let log_fault = self.raft.fault();
        let (checks, readiness) = (
            self.observer.check_progress.borrow().clone(),
            self.failover_readiness.borrow().clone(),
        );
        let health_by_set = self.observer.probe_results.borrow().by_set.clone();
        let has_served_alone = *self.served_state.has_served_alone.borrow();
        let uncommitted = self.served_state.net_changes();
        let moves = self.served_state.uncommitted_moves().into_iter();
        let routes = self.observer.routes.borrow().clone();
        let local_changes_warning = (self.served_state.is_local_only()
            || (self.served_state.is_detached() && !uncommitted.is_empty()))
        .then(|| served_state::uncommitted_changes_warning(&uncommitted));
        let fitness = self.fitness();
        let mut unserved_warnings = unserved_group_warnings(&fitness, &report);
        unserved_warnings.extend(self.cut_off_warnings(&fitness));
        let member = applied.member(self.identity.id);
        let awaiting_first_probe =
            member.filter(|own| own.is_director()).map_or_else(Vec::new, |_| {
                self.groups_awaiting_probe(&applied, &fitness, &lease_status)
            });
        let missing_listeners =
            self.listening_sockets.missing_listeners(&applied, self.identity.id);
        let missing_listeners: Vec<String> =
            missing_listeners.iter().map(format_listen_address).collect();
        let fork = Vec::from_iter(super::sole_voter::fork_fault(&applied, &status));
        let faults = [fork, self.observer.faults.messages(), report.faults.clone()].concat();
        let ineligible = self.ineligible_reason(&applied, &report, &SetName::DEFAULT);
        let lagging = self.observer.failover_state.borrow().is_raft_log_lagging;
        let reporting =
            self.observer.failover_state.borrow().reports().map(|(id, _)| id.0).collect();
        let listener_errors =
            self.observer.faults.listener_errors.borrow().values().cloned().collect();
        let config_warning = Vec::from_iter(self.observer.faults.config_warning.borrow().clone());
        let notify = self.observer.notify_results.borrow().clone();
        let document = applied.document();
        let failed_repeat = notify.rerun_error(document, &SetName::DEFAULT);
        let failed_set_repeats = document
            .named_sets()
            .filter_map(|set| Some((set.to_string(), notify.rerun_error(document, set)?)))
            .collect();
        let unready_reason = own_sets(document, member)
            .iter()
            .find_map(|set| {
                report
                    .ineligible_for(set)
                    .map(str::to_owned)
                    .or_else(|| tracked.of_set(set).fault())
            })
            .or_else(|| fitness.drained.then(|| "it is drained".to_owned()));
        let may_hold = member.is_some_and(|own| own.is_director())
            && applied.document().held().next().is_some();
        let config = Arc::clone(&self.current_config.borrow());
        let tracked_items = item_statuses(&config.track, &tracked, &self.tracked_details.borrow());
        let trials = self.trial_reports(&applied, &report);
        let node = v1::NodeStatus {
            unready: unready_reason
                .filter(|_| member.is_some_and(|own| own.is_director()))
                .unwrap_or_default(),
            reachable: true,
            revision: applied.revision(),
            converged: report.converged_on(&applied),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            warnings: [
                faults.clone(),
                log_fault.iter().map(|fault| failed_log_warning(fault)).collect(),
                local_changes_warning.iter().cloned().collect(),
                unserved_warnings,
                listener_errors,
                lagging.then(|| LOG_LAG_WARNING.to_owned()).into_iter().collect(),
                self.outdated_set_warnings(),
                report.warnings,
                tracked.warnings(),
                unknown_sets,
                notify
                    .failures_by_script()
                    .into_values()
                    .filter(|reason| !tracked.warnings().contains(reason))
                    .collect(),
                config_warning,
                routes.warnings(),
                checks.warnings(),
                readiness.warnings(&checks),
                readiness.paths.warnings().collect(),
                self.lease.counters.lossy_link_warnings(&applied),
                readiness.firewall_drops.clone(),
                readiness.other_agents.iter().map(|it| it.what.clone()).collect(),
                Vec::from_iter(
                    readiness.is_conntrack_full.then(|| FULL_CONNTRACK_TABLE.to_owned()),
                ),
                self.clone_warnings(&applied),
                if status.leading { self.joins.warnings(&applied, Instant::now()) } else { vec![] },
                self.config_differences.to_vec(),
                self.certificate_expiry_warnings(),
                missing_listener_warnings(&missing_listeners),
                self.discovery_warnings.summary_lines(),
                self.notification_failures.notification_warnings(),
                self.registry_failures.publish_warnings(),
            ]
            .concat(),
            foreign: report.foreign.iter().map(format_service_key).collect(),
            found: report.found.into_iter().map(super::found_services::to_proto).collect(),
            faults,
            drift_repaired: report.drift_repaired,
            last_drift: report.last_drift,
            operations: report.operations,
            stall: may_hold.then(|| self.longest_stall()),
            tracked: tracked_items,
            started_unix_ms: self.started_unix_ms,
            ..base_node_status(self.identity.id, &self.identity.name, member, &status)
        };
        SelfResponse {
            status: Some(node),
            has_read_sources,
            timing_profile: self.startup_config.beat.profile_name(),
            untracked_sets: document
                .failover_sets()
                .into_iter()
                .filter(|set| tracked.of_set(set).0.is_empty())
                .map(ToString::to_string)
                .collect(),
            bridging: self.discovery_warnings.bridging_servers(),
            claimed_groups: lease_status.claimed_groups().cloned().collect(),
            blocked_groups: lease_status.blocked.into_iter().collect(),
            external_priorities: lease_status
                .foreign
                .into_iter()
                .map(|it| (it.vip, it.priority.into()))
                .chain(trials.external_priorities)
                .collect(),
            advert_rejections: lease_status
                .advert_rejections
                .into_iter()
                .chain(trials.advert_rejections)
                .collect(),
            local_conflicts: lease_status
                .local_conflicts
                .into_iter()
                .chain(trials.local_conflicts)
                .collect(),
            trials: trials.observations.into_iter().collect(),
            vrrp_daemon: readiness.vrrp_daemon,
            notify_failure: notify.current_or_recent_failure(),
            path_faults: self.observer.path_faults(),
            unconfirmed_groups: notify.awaiting_first_success.into_iter().collect(),
            failed_repeat,
            failed_set_repeats,
            holding,
            epoch,
            unleased: unleased.map(Unleased::name).unwrap_or_default().to_owned(),
            lease_remaining_ms: if holding { self.lease_remaining_ms() } else { 0 },
            promise_ms: millis(self.lease.counters.promise.get()),
            notes: lease_status
                .lengthened_promise
                .into_iter()
                .filter(|_| holding)
                .chain(self.membership.unconfirmed_note())
                .collect(),
            gated: lease_status.gated.into_iter().collect(),
            ungated_reason: lease_status
                .gate_faults
                .union(&lease_status.filter_load_fault.into_iter().collect())
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("; "),
            vips_attached: report
                .vips_attached
                .iter()
                .filter(|it| !lease_status.partly_claimed.contains(it))
                .map(ToString::to_string)
                .collect(),
            is_adding_addresses: !lease_status.partly_claimed.is_empty(),
            hashed: report
                .hashed
                .iter()
                .map(|(service, &digest)| HashedService { service: service.to_string(), digest })
                .collect(),
            raft_term: status.term,
            raft_leader: status.leader.map_or(0, |id| id.0),
            eligible_without_log: ineligible.is_none(),
            eligible: ineligible.is_none() && log_fault.is_none(),
            ineligible_reason: log_fault.or(ineligible).unwrap_or_default(),
            commit: status.commit,
            applied: status.applied,
            incarnation: self.incarnation,
            failback: self.failback.status(),
            level: LEVEL,
            source_commit: lvsmesh_proto::version::commit().to_owned(),
            unix_ms: millis(SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()),
            certificate: self.certificate_status(),
            page: self.ui_origin.clone(),
            lease_keys: self.lease_keyring.in_force(),
            ending: self.certificate_expiry(),
            opinion: self.own_health_view().as_ref().map(Into::into),
            set_opinions: health_by_set
                .iter()
                .map(|(set, view)| (set.as_str().to_owned(), view.into()))
                .collect(),
            sets: self.set_states().into_iter().collect(),
            excluding_items: tracked.excluding_items(),
            unheard: missing_listeners,
            checks: checks.to_proto(),
            refused: report.refused.iter().map(ToString::to_string).collect(),
            links: readiness.links,
            own_interfaces: readiness.interfaces.iter().map(Into::into).collect(),
            missing_modules: readiness.missing_modules,
            uncommitted: uncommitted
                .iter()
                .map(|command| encode_entry_at(0, command, "", 0, 0))
                .collect(),
            has_served_alone,
            uncommitted_moves: moves.map(|(at, it)| encode_entry_at(at, &it, "", 0, 0)).collect(),
            unadvertised: lease_status.unadvertised.into_iter().collect(),
            awaiting_first_probe,
            awaiting_first_advert: lease_status.awaiting_first_advert.into_iter().collect(),
            learning: lease_status.learning.into_iter().collect(),
            is_waiting_to_vote: lease_status.is_waiting_to_vote,
            hold_changed_unix_ms: *self.hold_changed_unix_ms.borrow(),
            tracked_warnings: tracked
                .failures_by_item()
                .into_iter()
                .filter_map(|(item, warning)| Some((item, warning?)))
                .collect(),
            uncommitted_warning: local_changes_warning.unwrap_or_default(),
            fitness: Some(fitness.into()),
            lagging,
            reporting,
            yielding: lease_status.yielding,
            hears_member: lease_status.hears_member,
            address_conflicts: lease_status.address_conflicts.into_iter().collect(),
            unserved_addresses: lease_status.unserved_addresses.into_iter().collect(),
            routes: routes.to_proto().collect(),
            doubt: tracked.unready_reason().unwrap_or_default(),
            interfaces: member
                .filter(|own| own.is_director())
                .map_or_else(Vec::new, |_| usable_interface_names(&self.startup_config.interfaces)),
        }
    }

    fn fitness(&self) -> Fitness {
        let tracked = self.tracked_results.borrow().clone();
        let unclaimable = self.node_report.borrow().unclaimable.clone();
        let connected = self.observer.uplink_reachability.borrow().clone();
        let programs = tracked.programs();
        let by_set = self.observer.probe_results.borrow().by_set.get(&SetName::DEFAULT).cloned();
        let real_servers = by_set.or_else(|| self.own_health_view()).unwrap_or_default();
        let score = tracked.score(self.current_config.borrow().track.priority);
        let incomplete = self.node_report.borrow().incomplete.clone();
        let drained = is_drained(&self.raft.state.borrow().state, self.identity.id);
        Fitness {
            unclaimable,
            incomplete,
            drained,
            connected,
            reaches_members: self.observer.member_reachability.borrow().clone(),
            has_clients: self.observer.evidence.excused_groups(),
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
}

impl LocalNode {
    /// Returns why this node cannot hold `set`, apart from a fault of its Raft log.
    fn ineligible_reason(
        &self,
        state: &State,
        report: &NodeReport,
        set: &SetName,
    ) -> Option<String> {
        let stopping = || self.raft.is_stopping().then(|| "its agent is stopping".to_owned());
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
            let is_open = lease_status.claims.contains_key(group);
            let is_decided = fitness.connected.contains_key(group) || without_probe.contains(group);
            !is_open || !is_decided
        };
        let groups = groups_allowed_on(state, self.identity.id);
        groups.into_iter().map(|vip| vip.name).filter(is_waiting).collect()
    }

    /// Returns a warning for each VIP group on whose segment the members answer another director, but not this one.
    fn cut_off_warnings(&self, fitness: &Fitness) -> Vec<String> {
        let failover = self.observer.failover_state.borrow();
        let others = failover.views.values().flat_map(|view| view.nodes.values());
        let cut_off = others.flat_map(|other| fitness.groups_cut_off_from_members(&other.fitness));
        let cut_off = cut_off.filter(|(group, _)| !fitness.unclaimable.contains_key(*group));
        let warning = |(group, reason): (&str, String)| match fitness.has_clients.contains(group) {
            true => format!(
                "{reason}, but some clients reach it; if most do not, run `lvsctl failover --vip {group}`"
            ),
            false => format!(
                "{reason}; if the clients are on its side, run `lvsctl failover --vip {group} --to {} --force`",
                self.identity.name
            ),
        };
        cut_off.collect::<BTreeMap<_, _>>().into_iter().map(warning).collect()
    }

    /// Returns how this node's health check results differ from the replicated ones. A leader's results can differ only
    /// with routed VIP groups or named sets, where another director's result can override them.
    fn own_health_view(&self) -> Option<HealthView> {
        let leading = self.raft.status.borrow().leading;
        let all_probe = is_probed_by_every_director(self.raft.state.borrow().state.document());
        (all_probe || !leading).then(|| self.health_view.borrow().clone())
    }

    /// Returns the warning about certificates that expire soon.
    fn certificate_expiry_warnings(&self) -> Vec<String> {
        let credentials = self.credentials.as_ref();
        credentials.and_then(|files| files.warning(SystemTime::now())).into_iter().collect()
    }

    /// Returns the upcoming certificate expiry, which the leader records as an event.
    fn certificate_expiry(&self) -> Option<Ends> {
        let credentials = self.credentials.as_ref()?;
        let warning = credentials.warning(SystemTime::now())?;
        let end_unix_ms = credentials.expiry().at.saturating_mul(1000);
        Some(Ends { node: 0, end_unix_ms, what: warning })
    }

    /// Describes this node's certificate, the CAs that it trusts, and the CA keys that it has.
    fn certificate_status(&self) -> Option<v1::NodeCertificate> {
        let summary = self.credentials.as_ref()?.certificate_info();
        let issuers = self.key_store.as_ref().map(KeyStore::issuers).unwrap_or_default();
        Some(v1::NodeCertificate {
            node: self.identity.name.clone(),
            keys: issuers.iter().map(|issuer| issuer.pin().to_string()).collect(),
            ..summary.to_proto()
        })
    }

    /// Returns one warning for each node whose identity a second machine also uses.
    fn clone_warnings(&self, state: &State) -> Vec<String> {
        let cloned_nodes = self.clone_detector.cloned_nodes(Instant::now());
        let line = |(id, original): (NodeId, SocketAddr)| {
            let name =
                state.member(id).map_or_else(|| id.to_string(), |member| member.name.clone());
            format!("refusing a clone of node {name}; the original is running at {original}")
        };
        cloned_nodes.into_iter().map(line).collect()
    }

    /// Compares the lease thread's longest recent stall with the durations that this node requests as the holder.
    fn longest_stall(&self) -> v1::Stall {
        let (timing, counters) = (&self.startup_config.beat.timing, &self.lease.counters);
        let promise = counters.promise.get();
        let is_adapted = promise != timing.span.promise && !promise.is_zero();
        let span = if is_adapted { Span::from_promise(promise) } else { timing.span };
        let longest_ms = millis(counters.lag.in_last_hour());
        let profile = Profile::tolerating(Duration::from_millis(longest_ms));
        v1::Stall {
            longest_ms,
            tolerance_ms: millis(span.stall_tolerance()),
            sufficient_profile: profile.map(Profile::name).unwrap_or_default().to_owned(),
        }
    }

    fn lease_remaining_ms(&self) -> u64 {
        millis(self.lease.remaining())
    }
}

/// Returns warnings about VIP groups that this node could not serve, except those already in `report`.
fn unserved_group_warnings(fitness: &Fitness, report: &NodeReport) -> Vec<String> {
    let unclaimable = fitness.unclaimable.values();
    let unclaimable = unclaimable
        .filter(|reason| !report.has_node_wide_fault() && !report.warnings.contains(reason));
    let disconnected_groups = fitness
        .connected
        .iter()
        .filter(|(group, connected)| !**connected && !fitness.unclaimable.contains_key(*group));
    unclaimable.cloned().chain(disconnected_groups.map(|(group, _)| disconnected(group))).collect()
}

fn failed_log_warning(fault: &str) -> String {
    format!(
        "its Raft log cannot be written, so it neither votes nor acknowledges entries until the disk recovers: {fault}"
    )
}

/// Returns the warning that no process listens on addresses where client traffic arrives.
fn missing_listener_warnings(addresses: &[String]) -> Vec<String> {
    match addresses {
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

/// Returns the interface names that a document can use on this machine. Empty if the interfaces cannot be listed.
fn usable_interface_names(names: &Interfaces) -> Vec<String> {
    let name = |interface: &Interface| interface.name().to_string_lossy().into_owned();
    let existing: Vec<String> =
        if_nameindex().map(|all| all.iter().map(name).collect()).unwrap_or_default();
    let usable = existing
        .iter()
        .chain(names.0.keys())
        .filter(|name| existing.iter().any(|it| it == names.local(name)));
    usable.cloned().collect()
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}
