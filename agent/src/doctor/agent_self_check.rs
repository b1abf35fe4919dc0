//! Runs the doctor's checks inside a running agent.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use futures_util::future::join_all;
use lvsmesh_core::change::preview::no_standby_notes;
use lvsmesh_core::doctor::clocks::{Drift, Offset};
use lvsmesh_core::doctor::modules::{IPVS, needed};
use lvsmesh_core::doctor::network::Foreign;
use lvsmesh_core::doctor::{self, Check, Finding, Purpose, Severity};
use lvsmesh_core::document::strict_pair_warning;
use lvsmesh_core::failover::director_ranking::{GroupFitness, disconnected};
use lvsmesh_core::kernel_target::{Holdings, plan_node_holding};
use lvsmesh_core::model::{Member, NoQuorum};
use lvsmesh_core::state::State;
use lvsmesh_core::time::millis;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_kernel::icmp_echo::EchoSocket;
use lvsmesh_kernel::interface::next_hop;
use lvsmesh_kernel::ipvs::Ipvs;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::large_packets::large_packet_finding;
use super::own_addresses::own_interfaces;
use super::{read, routes, state_consistency};
use crate::config::Config;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failover_readiness::FailoverReadiness;
use crate::fleet::local::local_service_health::Observer;
use crate::fleet::reports::director_differences::director_differences;
use crate::fleet::reports::failure_impact::{
    ADD_DIRECTOR_COMMAND, FailureImpact, only_director_note,
};
use crate::fleet::reports::fleet_view::{lagging_log, node_ids};
use crate::fleet::sets::held_sets::own_sets;
use crate::lease::{FilterFault, LeaseStatus};
use crate::reconcile::NodeReport;
use crate::tls::credentials::Credentials;

/// Examines the machine of a running agent.
#[derive(Clone, Debug)]
pub struct Doctor {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: Arc<Config>,
    pub(crate) config_differences: Arc<[String]>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) report: watch::Receiver<NodeReport>,
    pub(crate) observer: Observer,
    pub(crate) failover_readiness: watch::Sender<FailoverReadiness>,
}

impl Doctor {
    /// Returns all findings for this machine, worst first.
    pub async fn examine(&self) -> Vec<Finding> {
        let state = self.fleet.applied_state();
        let lease_status = self.fleet.lease.status.borrow().clone();
        let member = state.member(self.fleet.identity.id);
        let purpose = self.roles_and_desired_state(&state, member, &lease_status);
        // Look up only IPVS. The reconciler's report already has the kernel's errors for the other modules.
        let ipvs: BTreeSet<String> =
            needed(&purpose).into_iter().filter(|module| module == IPVS).collect();
        let mut machine = read(&self.config, ipvs, true).await;
        machine.foreign = foreign_routers(&state, &lease_status);
        let filter_fault =
            lease_status.gate_faults.iter().find(|it| matches!(it, FilterFault::Failed(_)));
        machine.process.ungated = filter_fault.map(ToString::to_string);
        let (clocks, diverged, firewall_findings, (voters, responses), large_packets) = tokio::join!(
            self.clock_offsets(&state),
            state_consistency::compare_with_voters(&self.fleet),
            self.firewall_findings(),
            self.fleet.query_voters(),
            large_packet_finding(&self.fleet, &state)
        );
        machine.clocks = clocks;
        let report = self.report.borrow().clone();
        machine.drift = report.drifted.map(|drifted_at| Drift {
            count: report.drift_repaired,
            last: report.last_drift.clone(),
            ago: drifted_at.elapsed(),
        });

        let ineligibility = own_sets(state.document(), member).into_iter().find_map(|set| {
            let cause = report.ineligible_for(&set).filter(|it| it.tracked_item().is_none())?;
            let is_about_one_set =
                state.document().has_named_sets() && !report.has_node_wide_fault();
            let action = if is_about_one_set {
                format!("hold failover set {set}")
            } else {
                "hold the VIPs".to_owned()
            };
            Some((action, cause.to_string()))
        });

        let mut findings = doctor::examine(&machine, &purpose);
        findings.extend(report.obstacles);
        if purpose.is_director() {
            findings.extend(doctor::check_leftovers(&state));
            findings.extend(doctor::check_full_forwarding(&state));
            findings.extend(director_differences(&state, &voters, &responses));
            let notes = no_standby_notes(&state).into_iter();
            findings.extend(
                notes.filter(|(name, _)| *name == self.fleet.identity.name).map(|(_, it)| it),
            );
            findings.extend(ipvs_table_finding(&state).await);
            findings.extend(self.offload_findings(&state, &purpose).await);
            let certificates = doctor::LongLivedCertificate::all(&state);
            findings.extend(certificates.iter().filter_map(|it| it.finding(unix_ms())));
            let state = Arc::clone(&state);
            let examine =
                move || super::forwarding::forwarding_findings(&state, &machine.interfaces);
            findings.extend(tokio::task::spawn_blocking(examine).await.unwrap_or_default());
        }
        let credentials = self.credentials.as_ref();
        findings.extend(credentials.and_then(|files| files.finding(SystemTime::now())));
        findings.extend(self.config_differences.iter().map(|difference| {
            let remedy =
                "revert the change in agent.toml, or stop the agent and run `lvs-agent join ADDRESS --replace`";
            Finding::warning(Check::Configuration, difference, remedy)
        }));
        findings.extend(self.fleet.membership.non_member().map(|non_member| {
            Finding::fault(Check::Membership, non_member.reason.clone(), non_member.hint())
        }));
        findings.extend(self.fleet.raft.fault().map(|fault| {
            let problem = format!("the Raft log cannot be written, so this node does not take part in the fleet: {fault}");
            Finding::fault(Check::Log, problem, "check the disk; the agent recovers automatically")
        }));
        // Any fault that the status reports must also produce a finding, whatever its cause.
        let is_real_server = member.is_some_and(Member::is_real_server);
        let serving_fault = report.real_server_fault.map(|it| ("serve".to_owned(), it));
        let role_faults = [(purpose.is_director(), ineligibility), (is_real_server, serving_fault)];
        let has_fault = findings.iter().any(|finding| finding.severity == Severity::Fault);
        for (has_role, fault) in role_faults {
            if let Some((action, reason)) = fault.filter(|_| has_role && !has_fault) {
                let remedy = "the agent retries every second; see `journalctl -u lvs-agent`";
                let problem = format!("this node cannot {action}: {reason}");
                findings.push(Finding::fault(Check::Kernel, problem, remedy));
            }
        }
        findings.extend(self.interface_findings(has_fault));
        findings.extend(self.strict_pair_warning(&state));
        findings.extend(self.readiness_findings());
        findings.extend(self.failover_readiness.borrow().differences().cloned());
        findings.extend(self.failover_readiness.borrow().paths.findings.clone());
        findings.extend(self.failover_readiness.borrow().other_agents.clone());
        for problem in self.fleet.lease.counters.lossy_link_warnings(&state) {
            let remedy = "check the cables, switch ports and error counters (`ip -s link`) of both machines; if all of \
                 this node's links are lossy, move the VIPs with `lvsctl failover`";
            findings.push(Finding::warning(Check::Interface, problem.sentence, remedy));
        }
        findings.extend(self.failover_findings(&lease_status));
        findings.extend(self.blocked_port_findings(&state).await);
        let node = &self.config.name;
        findings.extend(routes::bgp_route_findings(&state, node, &self.observer.routes.borrow()));
        findings.extend(self.redundancy_findings(&state).await);
        findings.extend(self.addressing_findings(&state).await);
        findings.extend(large_packets);
        findings.extend(diverged);
        findings.extend(firewall_findings);
        findings.extend(self.masquerade_findings().await);
        doctor::sort(&mut findings);
        findings
    }

    async fn addressing_findings(&self, state: &Arc<State>) -> Vec<Finding> {
        let (config, state, id) =
            (Arc::clone(&self.config), Arc::clone(state), self.fleet.identity.id);
        let examine = move || {
            let interfaces = own_interfaces(&config, state.declared_document());
            Some(doctor::check_addressing(&state, state.member(id)?, &interfaces))
        };
        tokio::task::spawn_blocking(examine).await.ok().flatten().unwrap_or_default()
    }

    /// Reports health checks that cannot run on this node now, or could not after a takeover.
    fn readiness_findings(&self) -> Vec<Finding> {
        let checks = self.observer.check_progress.borrow().clone();
        let lines =
            [checks.warnings(), self.failover_readiness.borrow().warnings(&checks)].concat();
        let remedy = "on every director, install the programs, files and kernel modules that the document needs, or change the document";
        lines
            .into_iter()
            .map(|it| Finding::warning(Check::Configuration, it.sentence, remedy))
            .collect()
    }

    /// Returns findings for failing tracked items and notify scripts, a rejected configuration, a lagging log, unserved
    /// addresses and unbound listeners.
    fn failover_findings(&self, lease_status: &LeaseStatus) -> Vec<Finding> {
        let failover = self.observer.failover_state.borrow().clone();
        let remedy = "unless that is intended, as on a database replica, repair it or correct `[track]` in \
             agent.toml; a healthier director takes the VIPs";
        let mut findings = Vec::new();
        for reason in failover.tracked_item_failures.values().flatten() {
            findings.push(Finding::warning(Check::Tracking, reason, remedy));
        }
        let remedy = "repair the script; without `ensure` it is not retried, so run it by hand";
        for reason in self.observer.notify_results.borrow().failures_by_script().into_values() {
            findings.push(Finding::warning(Check::Configuration, reason.sentence, remedy));
        }
        if let Some(problem) = self.observer.faults.config_warning.borrow().clone() {
            let remedy = "the agent keeps its previous settings";
            findings.push(Finding::warning(Check::Configuration, problem, remedy));
        }
        if failover.is_raft_log_lagging {
            let remedy = "stop no other voter until it has caught up";
            findings.push(Finding::warning(Check::Log, lagging_log().sentence, remedy));
        }
        let remedy =
            "free the address, or remove it from the group; the other addresses are served";
        for (group, reason) in lease_status.by_group(|it| it.unserved_address.clone()) {
            findings.push(Finding::fault(Check::Vip, format!("vips/{group}: {reason}"), remedy));
        }
        for (name, group) in &lease_status.groups {
            if let (Some(conflict), None) = (&group.address_conflict, &group.unserved_address) {
                let problem = format!("vips/{name}: {conflict}");
                findings.push(Finding::warning(Check::Vip, problem, doctor::STRANGER_REMEDY));
            }
        }
        let remedy = "free the port, or change it in agent.toml; the agent retries every second";
        for reason in self.observer.faults.listener_errors.borrow().values() {
            findings.push(Finding::warning(Check::Port, reason, remedy));
        }
        findings
    }

    /// Reports voters whose machines reply to ping while connections to their agents are neither accepted nor refused.
    async fn blocked_port_findings(&self, state: &State) -> Vec<Finding> {
        let unreachable_voters =
            self.failover_readiness.borrow().links.clone().unwrap_or_default().uncalled;
        let probe_timeout = self.fleet.timeouts.answer;
        let check = |Member { name, grpc, lease, .. }: Member| async move {
            let (socket, nonce) = (EchoSocket::open(grpc.is_ipv6()).ok()?, getrandom::u32().ok()?);
            let ping = timeout(probe_timeout, socket.ping(grpc.ip(), nonce));
            let (ping, connection) =
                tokio::join!(ping, timeout(probe_timeout, TcpStream::connect(grpc)));
            ping.ok()?.ok()?;
            let is_open = connection.is_ok_and(|it| {
                it.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
            });
            let (tcp, udp) = (grpc.port(), lease.port());
            let remedy = format!("open TCP {tcp} and UDP {udp} in the firewall of {name}");
            let problem = format!("{name} answers ping, but TCP {grpc} is blocked");
            (!is_open).then(|| Finding::fault(Check::Port, problem, remedy))
        };
        let members: Vec<Member> = node_ids(&unreachable_voters)
            .into_iter()
            .filter_map(|id| state.member(id).cloned())
            .collect();
        join_all(members.into_iter().map(check)).await.into_iter().flatten().collect()
    }

    /// On the holder, reports broken links between voters, and nodes whose failure would take the VIPs down.
    async fn redundancy_findings(&self, state: &State) -> Vec<Finding> {
        if !self.fleet.serving.is_leader_or_any_holder() {
            return Vec::new();
        }
        let (voters, statuses) = self.fleet.query_voters().await;
        let risks = FailureImpact::new(state, &voters, &statuses);
        let mut findings = Vec::new();
        for problem in risks.broken_link_warnings() {
            let remedy = "open the gRPC and lease ports between all voters, in both directions";
            findings.push(Finding::warning(Check::Port, problem, remedy));
        }
        if self.strict_pair_warning(state).is_none() {
            for problem in risks.warnings() {
                let remedy = "fix the warnings in `lvsctl status` before any maintenance";
                findings.push(Finding::warning(Check::Redundancy, problem, remedy));
            }
        }
        if let Some(note) = only_director_note(state) {
            let advice = format!("to add one, run `{ADD_DIRECTOR_COMMAND}`");
            findings.push(Finding::note(Check::Redundancy, note, advice));
        }
        findings
    }

    /// Returns the kernel modules that this node would need as the holder. Omits IPVS itself, which the node's report
    /// covers.
    pub(crate) fn needed_modules(&self, state: &State) -> BTreeSet<String> {
        let lease_status = self.fleet.lease.status.borrow().clone();
        let member = state.member(self.fleet.identity.id);
        let mut modules = needed(&self.roles_and_desired_state(state, member, &lease_status));
        modules.retain(|name| {
            name.starts_with("ip_vs_") && !self.report.borrow().has_node_wide_fault()
        });
        modules
    }

    /// Warns if this node is one of two voters with `no_quorum: strict`, so that a crash of either would be an outage.
    fn strict_pair_warning(&self, state: &State) -> Option<Finding> {
        let (status, document) = (self.fleet.raft.status.borrow(), state.document());
        let strict = state.no_quorum() == NoQuorum::Strict && document.held().next().is_some();
        (strict && status.voters.len() == 2 && status.is_voter()).then(|| {
            let (warning, remedy) = strict_pair_warning(document);
            Finding::warning(Check::Membership, warning, remedy)
        })
    }

    /// Returns findings for VIP groups that this node could not serve. With `has_other_fault`, omits groups whose VIPs
    /// cannot be claimed, because the other fault may be the cause.
    fn interface_findings(&self, has_other_fault: bool) -> Vec<Finding> {
        let fitness = self.fleet.local.fitness();
        let eligible = !self.report.borrow().has_node_wide_fault();
        let remedy = "check the interface with `ip address`; other VIP groups are not affected";
        let reasons = fitness.unclaimable().filter(|_| eligible && !has_other_fault);
        let unclaimable =
            reasons.map(|(_, fault)| Finding::fault(Check::Interface, &fault.sentence, remedy));
        let unreachable_gateways = fitness.groups.names_where(GroupFitness::is_disconnected).map(|group| {
            let remedy = "check the default route, the switch port and its VLAN; a gateway that is down moves no VIP";
            Finding::warning(Check::Interface, disconnected(group).sentence, remedy)
        });
        unclaimable.chain(unreachable_gateways).collect()
    }

    fn roles_and_desired_state(
        &self,
        state: &State,
        member: Option<&Member>,
        lease_status: &LeaseStatus,
    ) -> Purpose {
        let pools = state.document().pools.iter().filter(|pool| !pool.checks.is_empty());
        let probed = pools.map(|pool| state.real_servers(pool).len()).sum();
        let neighbors = self.observer.routes.borrow().bgp_neighbors();
        Purpose {
            is_all_on_trial: state.is_all_on_trial(),
            uplinks: neighbors.into_iter().filter_map(next_hop).map(|it| it.interface).collect(),
            roles: member.map_or_default(|member| member.roles.clone()),
            addresses: member.map_or_default(|member| member.addresses.clone()),
            // Plan as the holder, which this node may become at any time. There is no plan before the first document.
            plan: (state.revision() > 0).then(|| {
                let holdings = Holdings::all_sets(state.document());
                let plan = plan_node_holding(state, self.fleet.identity.id, &holdings);
                self.config.interfaces.plan(plan)
            }),
            held: lease_status.attached.clone(),
            probed: if member.is_some_and(Member::is_director) { probed } else { 0 },
        }
    }

    /// Measures the clock offsets of the other members. An offset within the request's round-trip time counts as zero.
    async fn clock_offsets(&self, state: &State) -> Vec<Offset> {
        let mut requests = JoinSet::new();
        for member in state.members().filter(|member| member.id != self.fleet.identity.id).cloned()
        {
            let fleet = self.fleet.clone();
            requests.spawn(async move {
                let (started_at, sent_ms) = (Instant::now(), unix_ms());
                let status = fleet.query_status(&member).await.ok()?;
                let round_trip = started_at.elapsed();
                Some(Offset {
                    ahead: clock_offset_ms(sent_ms, round_trip, status.unix_ms),
                    member: member.name,
                })
            });
        }
        let mut clocks: Vec<Offset> = requests.join_all().await.into_iter().flatten().collect();
        clocks.sort_by(|left, right| left.member.cmp(&right.member));
        clocks
    }
}

async fn ipvs_table_finding(state: &State) -> Option<Finding> {
    // Opening IPVS loads its module, which a floating IP does not need.
    state.document().services.first()?;
    let mut ipvs = Ipvs::open().await.ok()?;
    let buckets = ipvs.info().await.ok()?.connection_table_size;
    let counters = ipvs.list().await.ok()?.counters.into_values();
    let entries = counters.flat_map(|it| [it.active, it.inactive, it.persistent]).map(u64::from);
    doctor::connection_tables::check_ipvs_table(entries.sum(), buckets)
}

/// Returns by how many milliseconds a remote clock is ahead, given that it reported `remote_ms` for a request sent at
/// `sent_ms`. Returns 0 if `remote_ms` falls within the round trip.
fn clock_offset_ms(sent_ms: u64, round_trip: Duration, remote_ms: u64) -> i64 {
    let received_ms = sent_ms.saturating_add(millis(round_trip));
    match (remote_ms < sent_ms, remote_ms > received_ms) {
        (true, _) => -i64::try_from(sent_ms - remote_ms).unwrap_or(i64::MAX),
        (_, true) => i64::try_from(remote_ms - received_ms).unwrap_or(i64::MAX),
        (false, false) => 0,
    }
}

/// Returns the VRRP routers outside the fleet whose adverts this node receives, each with the affected VIP group's
/// settings.
fn foreign_routers(state: &State, lease_status: &LeaseStatus) -> Vec<Foreign> {
    let groups: BTreeMap<&str, _> =
        state.document().vips.iter().map(|vip| (vip.name.as_str(), vip)).collect();
    let mut routers = Vec::new();
    let masters = lease_status.by_group(|it| it.foreign.clone());
    for (name, foreign) in
        masters.into_iter().chain(lease_status.by_group(|it| it.neighbour.clone()))
    {
        let Some(group) = groups.get(name.as_str()) else { continue };
        routers.push(Foreign {
            group: group.name.clone(),
            vrid: group.vrrp.vrid,
            interface: group.advert_interface().to_owned(),
            source: foreign.source,
            priority: foreign.priority,
            misfit: foreign.misfit.clone(),
            former_member_hint: doctor::former_member_hint(state, foreign.source, foreign.is_agent),
        });
    }
    routers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_excludes_round_trip_time() {
        let round_trip = Duration::from_millis(20);
        let cases = [(1000, 0), (1020, 0), (1010, 0), (1025, 5), (900, -100)];
        for (remote_ms, expected) in cases {
            assert_eq!(clock_offset_ms(1000, round_trip, remote_ms), expected, "{remote_ms}");
        }
    }
}
