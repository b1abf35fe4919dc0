//! The running agent examines its own machine.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use lvsmesh_core::director_ranking::disconnected;
use lvsmesh_core::doctor::clocks::{Drift, Offset};
use lvsmesh_core::doctor::modules::{IPVS, needed};
use lvsmesh_core::doctor::network::Foreign;
use lvsmesh_core::doctor::{self, Check, Finding, Purpose, Severity};
use lvsmesh_core::document::STRICT_PAIR;
use lvsmesh_core::kernel_planner;
use lvsmesh_core::model::{Document, Member, NoQuorum};
use lvsmesh_core::state::State;
use lvsmesh_kernel::icmp_echo::EchoSocket;
use lvsmesh_kernel::interface::next_hop;
use nix::ifaddrs::getifaddrs;
use nix::sys::socket::SockaddrStorage;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{read, routes, state_consistency};
use crate::config::Config;
use crate::fleet::failover_readiness::FailoverReadiness;
use crate::fleet::failure_impact::FailureImpact;
use crate::fleet::fleet_view::{LOG_LAG_WARNING, node_ids};
use crate::fleet::handle::FleetHandle;
use crate::fleet::local_service_health::Observer;
use crate::lease::{FilterFault, LeaseStatus};
use crate::reconcile::NodeReport;
use crate::tls::credentials::Credentials;

/// Examines the machine of a running agent.
#[derive(Clone, Debug)]
pub struct Doctor {
    pub(crate) fleet: FleetHandle,
    pub(crate) config: Arc<Config>,
    pub(crate) differences: Arc<[String]>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) report: watch::Receiver<NodeReport>,
    pub(crate) observer: Observer,
    pub(crate) survival: watch::Sender<FailoverReadiness>,
}

impl Doctor {
    /// What is wrong with this machine, the worst first.
    pub async fn examine(&self) -> Vec<Finding> {
        let state = self.fleet.applied_state();
        let outlook = self.fleet.lease.outlook.borrow().clone();
        let member = state.member(self.fleet.identity.id);
        let purpose = self.purpose(&state, member, &outlook);
        // The kernel itself has said what it thinks of the others.
        let ipvs: BTreeSet<String> =
            needed(&purpose).into_iter().filter(|module| module == IPVS).collect();
        let mut machine = read(&self.config, ipvs, true).await;
        machine.foreign = foreign(state.document(), &outlook);
        let gate = outlook.gate_faults.iter().find(|it| matches!(it, FilterFault::Failed(_)));
        machine.process.ungated = gate.map(ToString::to_string);
        let (clocks, diverged) =
            tokio::join!(self.clocks(&state), state_consistency::compare(&self.fleet));
        machine.clocks = clocks;
        let report = self.report.borrow().clone();
        machine.drift = report.drifted.map(|at| Drift {
            count: report.drift_repaired,
            last: report.last_drift,
            ago: at.elapsed(),
        });

        let mut findings = doctor::examine(&machine, &purpose);
        findings.extend(report.obstacles);
        if purpose.is_director() {
            let state = Arc::clone(&state);
            let examine = move || super::forwarding::examine(&state, &machine.interfaces);
            findings.extend(tokio::task::spawn_blocking(examine).await.unwrap_or_default());
        }
        let credentials = self.credentials.as_ref();
        findings.extend(credentials.and_then(|files| files.finding(SystemTime::now())));
        findings.extend(self.differences.iter().map(|difference| {
            let remedy =
                "revert the change in agent.toml, or stop the agent and run `lvs-agent join ADDRESS --replace`";
            Finding::warning(Check::Configuration, difference, remedy)
        }));
        findings.extend(self.fleet.membership.non_member().map(|non_member| {
            Finding::fault(Check::Membership, non_member.reason.clone(), non_member.hint())
        }));
        findings.extend(self.fleet.raft.fault().map(|fault| {
            let what = format!("the Raft log cannot be written, so this node does not take part in the fleet: {fault}");
            Finding::fault(Check::Log, what, "check the disk; the agent recovers automatically")
        }));
        let tracked = self.observer.failover.borrow().tracked.clone();
        // Whatever else it is: where the status has a complaint, a doctor has one, too.
        let unfit = [
            (
                purpose.is_director(),
                "hold the VIPs",
                report.ineligible.filter(|why| !tracked.values().flatten().any(|it| it == why)),
            ),
            (member.is_some_and(Member::is_real_server), "serve", report.real_server_fault),
        ];
        let known = findings.iter().any(|finding| finding.severity == Severity::Fault);
        for (concerned, doing, reason) in unfit {
            if let Some(reason) = reason.filter(|_| concerned && !known) {
                let remedy = "the agent retries every second; see `journalctl -u lvs-agent`";
                let what = format!("this node cannot {doing}: {reason}");
                findings.push(Finding::fault(Check::Kernel, what, remedy));
            }
        }
        findings.extend(self.uplinks(known));
        findings.extend(self.strict_pair(&state));
        findings.extend(self.unready());
        findings.extend(self.failover_faults(&outlook));
        findings.extend(self.blocked_ports(&state).await);
        findings.extend(routes::examine(&state, &self.config.name, &self.observer.routes.borrow()));
        findings.extend(self.risks(&state).await);
        findings.extend(member.map(missing_addresses).unwrap_or_default());
        findings.extend(diverged);
        doctor::sort(&mut findings);
        findings
    }

    /// Checks that cannot run here, or could not after a takeover.
    fn unready(&self) -> Vec<Finding> {
        let checks = self.observer.check_progress.borrow().clone();
        let lines = [checks.warnings(), self.survival.borrow().warnings(&checks)].concat();
        let remedy = "on every director, install the programs, files and kernel modules that the document needs, or change the document";
        lines.into_iter().map(|what| Finding::warning(Check::Configuration, what, remedy)).collect()
    }

    /// Failing tracked items, a lagging log, unserved addresses and unbound listeners.
    fn failover_faults(&self, outlook: &LeaseStatus) -> Vec<Finding> {
        let failover = self.observer.failover.borrow().clone();
        let remedy =
            "repair it, or correct `[track]` in agent.toml; a healthier director takes the VIPs";
        let mut findings: Vec<Finding> = failover
            .tracked
            .values()
            .flatten()
            .map(|why| Finding::warning(Check::Tracking, why, remedy))
            .collect();
        let remedy = "repair the script; without `ensure` it is not retried, so run it by hand";
        let failed = self
            .observer
            .notify_results
            .borrow()
            .failures_by_script()
            .into_values()
            .collect::<Vec<_>>();
        findings
            .extend(failed.iter().map(|why| Finding::warning(Check::Configuration, why, remedy)));
        let (config, remedy) = (
            self.observer.faults.borrow().config_warning.clone(),
            "the agent keeps its previous settings",
        );
        findings.extend(config.map(|what| Finding::warning(Check::Configuration, what, remedy)));
        findings.extend(failover.is_lagging.then(|| {
            Finding::warning(
                Check::Log,
                LOG_LAG_WARNING,
                "stop no other voter until it has caught up",
            )
        }));
        let remedy =
            "free the address, or remove it from the group; the other addresses are served";
        findings.extend(outlook.unserved_addresses.iter().map(|(group, why)| {
            Finding::fault(Check::Vip, format!("vips/{group}: {why}"), remedy)
        }));
        let remedy = "free the port, or change it in agent.toml; the agent retries every second";
        findings.extend(
            self.observer
                .faults
                .borrow()
                .listener_errors
                .values()
                .map(|why| Finding::warning(Check::Port, why, remedy)),
        );
        findings
    }

    /// Voters whose machines answer ping, while connections to their agents are neither accepted nor refused.
    async fn blocked_ports(&self, state: &State) -> Vec<Finding> {
        let uncalled = self.survival.borrow().links.clone().unwrap_or_default().uncalled;
        let limit = self.fleet.timeouts.answer;
        let check = |Member { name, grpc, lease, .. }: Member| async move {
            let (socket, number) = (EchoSocket::open(grpc.is_ipv6()).ok()?, getrandom::u32().ok()?);
            let ping = timeout(limit, socket.ask(grpc.ip(), number));
            let (ping, connection) = tokio::join!(ping, timeout(limit, TcpStream::connect(grpc)));
            ping.ok()?.ok()?;
            let open = connection.is_ok_and(|it| {
                it.err().is_none_or(|error| error.kind() == ErrorKind::ConnectionRefused)
            });
            let remedy = format!(
                "open TCP {} and UDP {} in the firewall of {name}",
                grpc.port(),
                lease.port()
            );
            (!open).then(|| {
                Finding::fault(
                    Check::Port,
                    format!("{name} answers ping, but TCP {grpc} is blocked"),
                    remedy,
                )
            })
        };
        let members: Vec<Member> =
            node_ids(&uncalled).into_iter().filter_map(|id| state.member(id).cloned()).collect();
        join_all(members.into_iter().map(check)).await.into_iter().flatten().collect()
    }

    /// On the holder: broken links between voters, and nodes whose failure would take the VIPs down.
    async fn risks(&self, state: &State) -> Vec<Finding> {
        if !self.fleet.serving.is_leader_or_holder() {
            return Vec::new();
        }
        let (voters, answers) = self.fleet.query_voters().await;
        let risks = FailureImpact::new(state, &voters, &answers);
        let links = risks.broken_links().into_iter().map(|what| {
            Finding::warning(
                Check::Port,
                what,
                "open the gRPC and lease ports between all voters, in both directions",
            )
        });
        let points = risks.warnings().into_iter().filter(|_| self.strict_pair(state).is_none());
        let points = points.map(|what| {
            Finding::warning(
                Check::Redundancy,
                what,
                "fix the warnings in `lvsctl status` before any maintenance",
            )
        });
        links.chain(points).collect()
    }

    /// The kernel modules that this node would need as the holder. Whether there is IPVS at all is in its report.
    pub(crate) fn needed_modules(&self, state: &State) -> BTreeSet<String> {
        let outlook = self.fleet.lease.outlook.borrow().clone();
        let mut modules =
            needed(&self.purpose(state, state.member(self.fleet.identity.id), &outlook));
        modules
            .retain(|name| name.starts_with("ip_vs_") && self.report.borrow().ineligible.is_none());
        modules
    }

    /// Whether a crash of this node or the other voter would be an outage.
    fn strict_pair(&self, state: &State) -> Option<Finding> {
        let (status, document) = (self.fleet.raft.status.borrow(), state.document());
        let strict =
            document.fleet.no_quorum == NoQuorum::Strict && document.held().next().is_some();
        (strict && status.voters.len() == 2 && status.is_voter())
            .then(|| Finding::warning(Check::Membership, STRICT_PAIR.0, STRICT_PAIR.1))
    }

    /// VIP groups that this node could not serve. `explained`: another finding may be the cause.
    fn uplinks(&self, explained: bool) -> Vec<Finding> {
        let fitness = self.fleet.local.fitness();
        let eligible = self.report.borrow().ineligible.is_none();
        let unclaimable =
            fitness.unclaimable.values().filter(|_| eligible && !explained).map(|why| {
                Finding::fault(
                    Check::Interface,
                    why,
                    "check the interface with `ip address`; other VIP groups are not affected",
                )
            });
        let silent = fitness.connected.iter().filter(|(_, connected)| !**connected).map(|(group, _)| {
            let remedy = "check the default route, the switch port and its VLAN; a gateway that is down moves no VIP";
            Finding::warning(Check::Interface, disconnected(group), remedy)
        });
        unclaimable.chain(silent).collect()
    }

    fn purpose(&self, state: &State, member: Option<&Member>, outlook: &LeaseStatus) -> Purpose {
        let pools = state.document().pools.iter().filter(|pool| !pool.checks.is_empty());
        let probed = pools.map(|pool| state.real_servers(pool).len()).sum();
        let neighbors = self.observer.routes.borrow().neighbors();
        Purpose {
            uplinks: neighbors.into_iter().filter_map(next_hop).map(|it| it.interface).collect(),
            // As if it held: it may have to at any moment.
            roles: member.map(|member| member.roles.clone()).unwrap_or_default(),
            addresses: member.map(|member| member.addresses.clone()).unwrap_or_default(),
            // Before the first document nothing says what it will be needed for.
            plan: (state.revision() > 0).then(|| {
                self.config.interfaces.plan(kernel_planner::plan_node(
                    state,
                    self.fleet.identity.id,
                    true,
                ))
            }),
            held: outlook.attached.clone(),
            probed: if member.is_some_and(Member::is_director) { probed } else { 0 },
        }
    }

    /// Asks the other members for their time. Half of what an answer took is doubt, and counts for nothing.
    async fn clocks(&self, state: &State) -> Vec<Offset> {
        let mut asked = JoinSet::new();
        for member in state.members().filter(|member| member.id != self.fleet.identity.id).cloned()
        {
            let fleet = self.fleet.clone();
            asked.spawn(async move {
                let (began, at) = (Instant::now(), now());
                let said = fleet.query_status(&member).await.ok()?;
                let took = began.elapsed();
                // Versions that do not say it.
                (said.unix_ms != 0)
                    .then(|| Offset { ahead: ahead(at, took, said.unix_ms), member: member.name })
            });
        }
        let mut clocks: Vec<Offset> = asked.join_all().await.into_iter().flatten().collect();
        clocks.sort_by(|one, other| one.member.cmp(&other.member));
        clocks
    }
}

/// Addresses that the fleet has on record for this node, and its machine lacks.
fn missing_addresses(member: &Member) -> Vec<Finding> {
    let Ok(listed) = getifaddrs() else { return Vec::new() };
    let inet = |address: SockaddrStorage| {
        let v4 = address.as_sockaddr_in().map(|inet| IpAddr::V4(inet.ip()));
        v4.or_else(|| address.as_sockaddr_in6().map(|inet| IpAddr::V6(inet.ip())))
    };
    let present: BTreeSet<IpAddr> = listed.filter_map(|entry| inet(entry.address?)).collect();
    let missing = member.addresses.iter().filter(|it| !it.is_loopback() && !present.contains(it));
    let remedy = "restore the address, or change `addresses` in agent.toml, stop the agent and run `lvs-agent join ADDRESS --replace`";
    let finding = |address| {
        let what = format!(
            "this node is registered with address {address}, which this machine does not have"
        );
        Finding::warning(Check::Configuration, what, remedy)
    };
    missing.map(finding).collect()
}

/// Milliseconds since 1970.
fn now() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or_default()
}

/// By how many milliseconds a clock is ahead that said `said` in answer to a question of `asked`.
fn ahead(asked: u64, took: Duration, said: u64) -> i64 {
    let latest = asked.saturating_add(u64::try_from(took.as_millis()).unwrap_or_default());
    match (said < asked, said > latest) {
        (true, _) => -i64::try_from(asked - said).unwrap_or(i64::MAX),
        (_, true) => i64::try_from(said - latest).unwrap_or(i64::MAX),
        (false, false) => 0,
    }
}

/// Routers outside the fleet that the lease thread hears, with what the document says of the groups.
fn foreign(document: &Document, outlook: &LeaseStatus) -> Vec<Foreign> {
    let groups: BTreeMap<&str, _> =
        document.vips.iter().map(|vip| (vip.name.as_str(), vip)).collect();
    let heard = outlook.foreign.iter().chain(&outlook.neighbours).filter_map(|foreign| {
        let group = groups.get(foreign.vip.as_str())?;
        Some(Foreign {
            group: group.name.clone(),
            vrid: group.vrrp.vrid,
            interface: group.interface.clone(),
            source: foreign.source,
            priority: foreign.priority,
            misfit: foreign.misfit.clone(),
        })
    });
    heard.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_ahead_by_what_the_answer_cannot_have_taken() {
        let took = Duration::from_millis(20);
        let cases = [(1000, 0), (1020, 0), (1010, 0), (1025, 5), (900, -100)];
        for (said, expected) in cases {
            assert_eq!(ahead(1000, took, said), expected, "{said}");
        }
    }
}
