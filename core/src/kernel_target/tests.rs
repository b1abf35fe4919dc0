//! Planner tests. The reference deployment has directors `lvs-1` (.101) and `lvs-2` (.102), real servers `lvs-2` and
//! `web-1` (.3), and VIP .100.

mod awaiting_vip;
mod checks;
mod combined;
mod connection_expiry;
mod connection_table;
mod copy_roles;
mod deployments;
mod directors_in_pools;
mod drains;
mod exclusion;
mod failover_sets;
mod found_services;
mod host;
mod incremental_planning;
mod ip_forwarding;
mod ipvs_sysctls;
mod kept_connections;
mod listeners;
mod new_servers;
mod overrides;
mod readiness;
mod reported_addresses;
mod routed;
mod shared_pools;
mod sorry;
mod suspects;
mod trials;
mod weight_explanations;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::*;
use crate::command::{
    Apply, Candidate, Command, Discovered, Drain, DynamicWeight, FULL_WEIGHT_TENTHS, HealthChange,
    Outcome, Override, Place, Readiness, SlowStartStep, SourceStatus, Verdict,
};
use crate::kernel_diff::*;
use crate::kernel_target::{Holdings, preferred_directors_in};
use crate::model::*;
use crate::state::{Parts, State};

const LVS_1: NodeId = NodeId(1);
const LVS_2: NodeId = NodeId(2);
const WEB_1: NodeId = NodeId(3);

fn ip(last_octet: u8) -> IpAddr {
    IpAddr::from([192, 168, 3, last_octet])
}

fn candidate(name: &str, last_octet: u8, roles: &[Role]) -> Candidate {
    Candidate {
        name: name.into(),
        roles: roles.iter().copied().collect(),
        addresses: vec![ip(last_octet)],
        grpc: SocketAddr::new(ip(last_octet), 7400),
        lease: SocketAddr::new(ip(last_octet), 7401),
    }
}

fn vip(name: &str, addresses: &[u8], preference: &[&str]) -> Vip {
    Vip {
        attach: Attach::Address,
        preference: preference.iter().map(|&name| name.to_owned()).collect(),
        ..Vip::new(name, "eth0", 51, addresses.iter().map(|&last| ip(last)).collect())
    }
}

fn real_server_at(last_octet: u8, weight: u32) -> RealServer {
    RealServer::new(ip(last_octet), 80, weight)
}

fn pool(name: &str, real_servers: &[RealServer]) -> Pool {
    let checks = vec![Check::new(CheckKind::Tcp)];
    Pool { checks, ..Pool::new(name, real_servers.to_vec()) }
}

fn service(name: &str, vip: &str, pool: &str) -> Service {
    let persistence = Persistence { timeout: Duration::from_secs(50), ..Persistence::default() };
    Service { persistence, ..Service::new(name, vip, 80, pool) }
}

fn reference_document() -> Document {
    Document {
        fleet: Fleet { name: "blue".into(), ..Fleet::default() },
        vips: vec![vip("web", &[100], &["lvs-1"])],
        pools: vec![pool("web", &[real_server_at(3, 3), real_server_at(102, 3)])],
        services: vec![service("web", "web", "web")],
    }
}

fn with_sync(mut document: Document) -> Document {
    document.fleet.ipvs.sync = Some(Sync {
        interface: "eth0".into(),
        id: 7,
        group: Sync::GROUP,
        port: Sync::PORT,
        ttl: 1,
        maxlen: None,
    });
    document
}

/// A test step that modifies the fleet.
type FleetAction = fn(&mut TestFleet);

struct TestFleet {
    state: State,
    log_index: u64,
}

impl TestFleet {
    fn new(document: Document) -> Self {
        let first = candidate("lvs-1", 101, &[Role::Director]);
        let mut fleet = Self { state: State::init("blue", first), log_index: 0 };
        fleet.run_command(Command::Admit(candidate(
            "lvs-2",
            102,
            &[Role::Director, Role::RealServer],
        )));
        fleet.run_command(Command::Admit(candidate("web-1", 3, &[Role::RealServer])));
        fleet.apply_document(document);
        fleet
    }

    /// Creates a fleet in which every real server node has confirmed its configuration.
    fn with_ready_nodes(document: Document) -> Self {
        let mut fleet = Self::new(document);
        fleet.report_readiness(LVS_2, None);
        fleet.report_readiness(WEB_1, None);
        fleet
    }

    fn set_cluster_version(&mut self, version: u32) {
        self.state = State::from_parts(Parts { version, ..self.state.parts() }).unwrap();
    }

    fn run_command(&mut self, command: Command) {
        self.log_index += 1;
        let outcome = self.state.apply(self.log_index, command);
        assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    }

    fn apply_document(&mut self, document: Document) {
        self.run_command(Command::Apply(Apply {
            document,
            expected_revision: None,
            author: "operator/ann".into(),
            message: String::new(),
            unix_ms: 0,
        }));
    }

    /// Overrides the real server, or clears its override if `verdict` is `None`.
    fn set_override(&mut self, last_octet: u8, verdict: Option<Verdict>) {
        let new_override = verdict.map(|verdict| Override {
            verdict,
            author: "operator/ann".into(),
            unix_ms: 0,
            message: "trial".into(),
            end_ms: Some(7_200_000),
        });
        let places = vec![Place::all_ports(ip(last_octet))];
        self.run_command(Command::Override { places, value: new_override });
    }

    /// Submits a readiness report for the node's current configuration.
    fn report_readiness(&mut self, node: NodeId, fault: Option<&str>) {
        let digest = plan_node(&self.state, node, false).real_server.digest();
        self.run_command(Command::Ready(Readiness {
            node,
            digest,
            fault: fault.map(Into::into),
            items: None,
        }));
    }

    fn report_health(&mut self, last_octet: u8, fault: Option<&str>) {
        self.run_command(Command::Health(vec![HealthChange {
            pool: "web".into(),
            real_server: real_server_at(last_octet, 1).socket_addr(),
            fault: fault.map(Into::into),
        }]));
    }

    /// Returns the IPVS table of `lvs-1` as `(VIP, [(real server, weight)])`. Addresses are reduced to their last
    /// octet.
    fn table(&self) -> Vec<(u8, Vec<(u8, u32)>)> {
        let last_octet = |address: IpAddr| match address {
            IpAddr::V4(address) => address.octets()[3],
            IpAddr::V6(address) => address.octets()[15],
        };
        let plan = plan_node(&self.state, LVS_1, false);
        plan.table
            .iter()
            .map(|(key, service)| {
                let ServiceKey::Address { address, .. } = key else { panic!("{key} is a mark") };
                let destinations = service.destinations.iter();
                (
                    last_octet(*address),
                    destinations
                        .map(|(socket_addr, destination)| {
                            (last_octet(socket_addr.ip()), destination.weight)
                        })
                        .collect(),
                )
            })
            .collect()
    }

    /// Returns one status line per real server.
    fn status_lines(&self) -> Vec<String> {
        explain(&self.state)
            .iter()
            .flat_map(|service| {
                service.real_servers.iter().map(|view| {
                    let node = view.node.as_deref().unwrap_or("unmanaged");
                    let reason = view.reason.as_deref().unwrap_or("-");
                    format!("{} {} {node} {} {reason}", service.name, view.address, view.serving)
                })
            })
            .collect()
    }
}

#[test]
fn reference_deployment_produces_expected_ipvs_table() {
    let fleet = TestFleet::with_ready_nodes(reference_document());
    let plan = plan_node(&fleet.state, LVS_1, false);
    let (key, service) = plan.table.first_key_value().unwrap();
    assert_eq!(key.to_string(), "tcp 192.168.3.100:80");
    assert_eq!(service.spec.to_string(), "wlc, persistent 50 s");
    assert_eq!((service.spec.flags, service.spec.netmask), (1, u32::MAX));
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
    assert_eq!(plan.real_server, RealServerConfig::default(), "a pure director");
    assert_eq!((plan.revision, plan.vips.len()), (1, 1));

    let mut non_persistent = reference_document();
    non_persistent.services[0].persistence.timeout = Duration::ZERO;
    let fleet = TestFleet::with_ready_nodes(non_persistent);
    let plan = plan_node(&fleet.state, LVS_1, false);
    let spec = &plan.table.first_key_value().unwrap().1.spec;
    assert_eq!((spec.flags, spec.timeout, spec.netmask), (0, 0, u32::MAX));
}

#[test]
fn service_listens_only_on_its_listed_addresses() {
    let mut document = reference_document();
    document.vips[0].addresses = vec![ip(100), ip(110), ip(120)];
    document.pools.push(pool("other", &[real_server_at(102, 1)]));
    document.services[0].addresses = vec![ip(100), ip(120)];
    document.services.push(Service { addresses: vec![ip(110)], ..service("b", "web", "other") });
    let marking =
        Marking { protocol: Protocol::Tcp, ports: vec![PortRange { first: 81, last: 81 }] };
    let listen = Listen::Mark { mark: 7, marking: Some(marking) };
    document.services.push(Service {
        addresses: vec![ip(110)],
        listen,
        ..service("c", "web", "other")
    });

    let fleet = TestFleet::with_ready_nodes(document);
    let views = explain(&fleet.state);
    let listens: Vec<String> = views
        .iter()
        .map(|view| view.listens.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        .collect();
    assert_eq!(
        listens,
        ["tcp 192.168.3.100:80, tcp 192.168.3.120:80", "tcp 192.168.3.110:80", "fwmark 7"]
    );
    let plan = plan_node(&fleet.state, LVS_1, true);
    assert_eq!(plan.table.len(), 4);
    let marked: Vec<_> = plan.director.marks.iter().flat_map(|rule| &rule.addresses).collect();
    assert_eq!(marked, [&ip(110)]);
    let on_lo = |node| plan_node(&fleet.state, node, false).real_server.addresses;
    assert_eq!(on_lo(WEB_1), BTreeSet::from([ip(100), ip(120)]), "it is behind one service");
    assert_eq!(on_lo(LVS_2).len(), 3);
}

#[test]
fn real_server_gets_vip_on_lo_and_arp_sysctls() {
    let fleet = TestFleet::with_ready_nodes(reference_document());
    let plan = plan_node(&fleet.state, WEB_1, false);
    assert_eq!(plan.real_server.addresses, BTreeSet::from([ip(100)]));
    let sysctls: Vec<String> =
        plan.real_server.sysctls.iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(
        sysctls,
        [
            "net/ipv4/conf/all/arp_announce=2",
            "net/ipv4/conf/all/arp_ignore=1",
            "net/ipv4/conf/lo/arp_announce=2",
            "net/ipv4/conf/lo/arp_ignore=1",
        ]
    );
    assert_eq!((plan.table.len(), plan.vips.len()), (0, 0), "it directs nothing");
}

#[test]
fn non_member_has_empty_plan() {
    let fleet = TestFleet::with_ready_nodes(reference_document());
    let plan = plan_node(&fleet.state, NodeId(9), true);
    assert_eq!(plan, NodePlan { revision: 1, ..NodePlan::default() });
}

#[test]
fn unready_or_unhealthy_real_server_is_excluded_with_reason() {
    let mut fleet = TestFleet::new(reference_document());
    assert_eq!(fleet.table(), [(100, vec![])]);
    assert_eq!(
        fleet.status_lines(),
        [
            "web 192.168.3.3:80 web-1 false web-1: no readiness report yet",
            "web 192.168.3.102:80 lvs-2 false lvs-2: no readiness report yet",
        ]
    );

    fleet.report_readiness(WEB_1, None);
    fleet.report_readiness(LVS_2, Some("VIP 192.168.3.100 not on lo"));
    assert_eq!(fleet.table(), [(100, vec![(3, 3)])]);
    assert_eq!(
        fleet.status_lines(),
        [
            "web 192.168.3.3:80 web-1 true -",
            "web 192.168.3.102:80 lvs-2 false lvs-2: VIP 192.168.3.100 not on lo",
        ]
    );

    fleet.report_readiness(LVS_2, None);
    fleet.report_health(3, Some("connection refused"));
    assert_eq!(fleet.table(), [(100, vec![(102, 3)])]);
    assert_eq!(
        fleet.status_lines(),
        [
            "web 192.168.3.3:80 web-1 false health check failed: connection refused",
            "web 192.168.3.102:80 lvs-2 true -",
        ]
    );
    assert_eq!(explain(&fleet.state)[0].ready(), 1);

    fleet.report_health(3, None);
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
}

#[test]
fn drained_real_server_stays_in_table_with_weight_zero() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    fleet.drain(3);
    assert_eq!(fleet.table(), [(100, vec![(3, 0), (102, 3)])]);
    assert_eq!(
        fleet.status_lines(),
        [
            "web 192.168.3.3:80 web-1 true drained by operator/ann: new kernel",
            "web 192.168.3.102:80 lvs-2 true -",
        ]
    );
    assert_eq!(explain(&fleet.state)[0].ready(), 1);
    // Changing the weight in the document does not end the drain.
    let mut heavier = reference_document();
    heavier.pools[0].source =
        PoolSource::Listed(vec![real_server_at(3, 9), real_server_at(102, 3)]);
    fleet.apply_document(heavier);
    assert_eq!(fleet.table(), [(100, vec![(3, 0), (102, 3)])]);
    fleet.undrain(3);
    assert_eq!(fleet.table(), [(100, vec![(3, 9), (102, 3)])]);
}

#[test]
fn keep_connections_sets_mh_fallback_and_lowers_sync_threshold() {
    let mut document = reference_document();
    document.services[0].scheduler = Scheduler::Mh;
    let spec = |document: &Document| {
        let fleet = TestFleet::new(document.clone());
        let plan = plan_node(&fleet.state, LVS_1, false);
        plan.table.into_values().next().unwrap().spec
    };
    let before = spec(&document).flags;
    assert_eq!(before & SchedulerFlag::MhFallback.bit(), 0, "as the document has it");
    document.fleet.ipvs.connections = Connections::Keep;
    assert_eq!(spec(&document).flags, before | SchedulerFlag::MhFallback.bit());

    let sync = Sync {
        interface: "eth0".into(),
        id: 0,
        group: Sync::GROUP,
        port: Sync::PORT,
        ttl: 1,
        maxlen: None,
    };
    document.fleet.ipvs.sync = Some(sync);
    #[rustfmt::skip]
    let cases = [
        // connections          sync_period     sync_threshold
        (Connections::Keep,     None,           Some(2)),
        (Connections::Keep,     Some(2),        Some(1)),
        (Connections::Keep,     Some(0),        Some(2)),
        (Connections::Drop,     None,           None),
        // The kernel would reject its own default of 3.
        (Connections::Drop,     Some(3),        Some(2)),
    ];
    for (connections, period, expected) in cases {
        let ipvs = &mut document.fleet.ipvs;
        ipvs.connections = connections;
        ipvs.sysctls.values = period.map(|period| ("sync_period", period)).into_iter().collect();
        let fleet = TestFleet::new(document.clone());
        let sysctls = plan_node(&fleet.state, LVS_1, false).director.sysctls;
        let threshold = sysctls.get(&Sysctl("net/ipv4/vs/sync_threshold".into()));
        assert_eq!(threshold, expected.map(Want::Exactly).as_ref(), "{connections:?} {period:?}");
    }
}

#[test]
fn real_server_of_removed_node_gets_no_traffic() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)])]);
    fleet.run_command(Command::Remove { name: "web-1".into(), vacates: true });
    assert_eq!(fleet.table(), [(100, vec![(102, 3)])]);
    assert_eq!(
        fleet.status_lines()[0],
        "web 192.168.3.3:80 unmanaged false its node was removed from the fleet; rejoin the node, or remove the real server from the pool"
    );
}

#[test]
fn adding_vip_keeps_existing_services_populated() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    let mut with_mail_vip = reference_document();
    with_mail_vip.vips.push(vip("mail", &[110], &[]));
    with_mail_vip.services.push(service("mail", "mail", "web"));
    fleet.apply_document(with_mail_vip.clone());
    assert_eq!(
        fleet.table(),
        [(100, vec![(3, 3), (102, 3)]), (110, vec![])],
        "what was confirmed serves on, what was not waits"
    );
    assert_eq!(
        fleet.status_lines()[2],
        "mail 192.168.3.3:80 web-1 false web-1: revision 2 not confirmed yet"
    );

    fleet.report_readiness(WEB_1, None);
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)]), (110, vec![(3, 3)])]);

    // A reported fault also applies to later revisions.
    fleet.report_readiness(WEB_1, Some("net/ipv4/conf/all/arp_ignore is 0, must be at least 1"));
    fleet.apply_document(reference_document());
    assert_eq!(fleet.table(), [(100, vec![(102, 3)])]);
}

#[test]
fn real_servers_stay_ready_when_revision_does_not_change_their_config() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    let mut document = reference_document();
    document.services[0].scheduler = Scheduler::Rr;
    document.pools[0].source =
        PoolSource::Listed(vec![real_server_at(3, 7), real_server_at(102, 3)]);
    fleet.apply_document(document);
    assert_eq!(fleet.table(), [(100, vec![(3, 7), (102, 3)])]);
}

#[test]
fn real_server_is_ready_only_when_all_group_addresses_are_confirmed() {
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    let mut document = reference_document();
    document.vips[0].addresses.push(ip(104));
    fleet.apply_document(document);
    assert_eq!(fleet.table(), [(100, vec![(3, 3), (102, 3)]), (104, vec![])]);
    let view = &explain(&fleet.state)[0];
    let listens: Vec<String> = view.listens.iter().map(ToString::to_string).collect();
    assert_eq!(listens, ["tcp 192.168.3.100:80", "tcp 192.168.3.104:80"]);
    assert_eq!(view.ready(), 0, "half a service is none");
}

#[test]
fn ipv4_and_ipv6_vips_get_ipvs_services_unless_link_local() {
    let v6 = |last: u16| IpAddr::from([0xfd00, 3, 0, 0, 0, 0, 0, last]);
    let mut document = reference_document();
    document.vips[0].addresses.push(v6(0x100));
    document.pools[0] = pool("web", &[real_server_at(3, 3), RealServer::new(v6(4), 80, 2)]);
    let mut fleet = TestFleet::with_ready_nodes(reference_document());
    let dual_stack_node =
        Candidate { addresses: vec![ip(4), v6(4)], ..candidate("web-2", 4, &[Role::RealServer]) };
    fleet.run_command(Command::Admit(dual_stack_node));
    fleet.apply_document(document.clone());
    let web_2 = NodeId(4);
    let table = |fleet: &TestFleet| -> Vec<(String, u32, Vec<String>)> {
        let table = plan_node(&fleet.state, LVS_1, true).table;
        let row = |(key, service): (ServiceKey, VirtualService)| {
            let servers = service.destinations.keys().map(ToString::to_string).collect();
            (key.to_string(), service.spec.netmask, servers)
        };
        table.into_iter().map(row).collect()
    };
    let v4 = ("tcp 192.168.3.100:80".to_owned(), u32::MAX, vec!["192.168.3.3:80".to_owned()]);
    let mut v6_row = ("tcp [fd00:3::100]:80".to_owned(), 128, vec![]);
    assert_eq!(table(&fleet), [v4.clone(), v6_row.clone()], "web-2 has not confirmed its side");
    fleet.report_readiness(web_2, None);
    v6_row.2.push("[fd00:3::4]:80".to_owned());
    assert_eq!(table(&fleet), [v4, v6_row.clone()]);
    let config = plan_node(&fleet.state, web_2, false).real_server;
    assert_eq!(config.addresses, [ip(100), v6(0x100)].into());

    // IPv6 only, with the link-local address that RFC 9568 requires first in an advert.
    document.vips[0].addresses = vec!["fe80::100".parse().unwrap(), v6(0x100)];
    document.vips[0].vrrp.version = VrrpVersion::V3;
    fleet.apply_document(document);
    fleet.report_readiness(web_2, None);
    assert_eq!(table(&fleet), [v6_row]);
    assert_eq!(explain(&fleet.state)[0].listens.len(), 1);
    let config = plan_node(&fleet.state, web_2, false).real_server;
    assert_eq!(config.addresses, [v6(0x100)].into());
    assert!(config.sysctls.is_empty(), "nobody answers neighbour solicitations for `lo`");
    let vip_addresses = &plan_node(&fleet.state, LVS_1, true).vips[0].addresses;
    assert_eq!(vip_addresses.len(), 2, "a holder attaches and announces both");
}

#[test]
fn discovered_pool_uses_latest_discovery_result() {
    let mut document = reference_document();
    let path = "/etc/web.json".to_owned();
    let file = FileSource { path, interval: Duration::from_secs(5) };
    document.pools[0].source = PoolSource::Discovery(Discovery::File(file));
    let mut fleet = TestFleet::new(document);
    assert_eq!(fleet.table(), [(100, vec![])]);
    assert_eq!(plan_node(&fleet.state, WEB_1, false).real_server, RealServerConfig::default());

    let pool = "web".to_owned();
    let real_servers = vec![real_server_at(3, 1), real_server_at(9, 4)];
    fleet.run_command(Command::Discovered(Discovered {
        pool,
        status: SourceStatus::Synced,
        real_servers,
        unhealthy: [].into(),
        unlisted: [].into(),
        inherited: [].into(),
        awaiting_vip: BTreeSet::new(),
    }));
    assert_eq!(fleet.table(), [(100, vec![(9, 4)])]);
    fleet.report_readiness(WEB_1, None);
    assert_eq!(fleet.table(), [(100, vec![(3, 1), (9, 4)])]);
}

#[test]
fn election_rank_orders_by_preference_then_id_with_witnesses_last() {
    let mut document = reference_document();
    document.vips[0].preference = vec!["web-1".into(), "nobody".into(), "lvs-2".into()];
    #[rustfmt::skip]
    let cases = [
        ("as listed",               reference_document(),    [(0, false), (1, false), (2, true)]),
        ("a real server is no director, whatever is listed", document, [(1, false), (0, false), (2, true)]),
    ];
    for (case, document, expected) in cases {
        let fleet = TestFleet::new(document);
        assert_eq!(
            [LVS_1, LVS_2, WEB_1].map(|node| election_rank(&fleet.state, node)),
            expected,
            "{case}"
        );
    }
    let fleet = TestFleet::new(reference_document());
    assert_eq!(election_rank(&fleet.state, NodeId(9)), (u8::MAX, true));
}

#[test]
fn real_server_config_digest_is_stable_and_differs_between_configs() {
    let fleet = TestFleet::new(reference_document());
    let config = plan_node(&fleet.state, WEB_1, false).real_server;
    assert_eq!(format!("{:016x}", config.digest()), "41df73f257a2e0f3", "log entries hold it");
    assert_eq!(format!("{:016x}", RealServerConfig::default().digest()), "4d64bdb537c887d2");

    let mut stricter = config.clone();
    *stricter.sysctls.first_entry().unwrap().get_mut() += 1;
    let v6 =
        RealServerConfig { addresses: ["2001:db8::1".parse().unwrap()].into(), ..config.clone() };
    let configs = [config, stricter, v6, RealServerConfig::default()];
    let digests: BTreeSet<u64> = configs.iter().map(RealServerConfig::digest).collect();
    assert_eq!(digests.len(), configs.len());
}

/// Holders and standbys both get the VIPs on `lo`. Their real server configuration and IPVS table are the same as with
/// `attach: address`.
#[test]
fn responder_mode_puts_vips_on_lo_of_every_director() {
    let mut document = reference_document();
    document.vips[0].attach = Attach::Responder;
    document.vips[0].addresses.push("fd00:3::64".parse().unwrap());
    let (responder_fleet, address_fleet) = (TestFleet::new(document.clone()), {
        document.vips[0].attach = Attach::Address;
        TestFleet::new(document)
    });
    let both_vips = BTreeSet::from([ip(100), "fd00:3::64".parse().unwrap()]);
    for node in [LVS_1, LVS_2] {
        for holding in [false, true] {
            let plan = plan_node(&responder_fleet.state, node, holding);
            assert_eq!(plan.director.addresses, both_vips, "{node} {holding}");
            for (name, min) in arp_sysctls(&[ip(100)].into()) {
                let want = plan.director.sysctls.get(&name);
                assert_eq!(want, Some(&Want::AtLeast(min)), "{node} {holding}: {name}");
            }
            let address_plan = plan_node(&address_fleet.state, node, holding);
            assert_eq!(address_plan.director.addresses, BTreeSet::new());
            assert_eq!(plan.real_server, address_plan.real_server, "{node} {holding}");
            assert_eq!(plan.table, address_plan.table, "{node} {holding}");
            assert_eq!(plan.table.is_empty(), node == LVS_2 && !holding, "{node} {holding}");
        }
    }
    assert_eq!(
        plan_node(&responder_fleet.state, WEB_1, false).director,
        DirectorSettings::default()
    );
}

#[test]
fn link_local_vip_in_responder_mode_is_not_added_to_lo() {
    let mut document = reference_document();
    document.vips[0].attach = Attach::Responder;
    document.vips[0].addresses =
        ["fe80::64", "fd00:3::64"].map(|address| address.parse().unwrap()).into();
    document.vips[0].vrrp.version = VrrpVersion::V3;
    let plan = plan_node(&TestFleet::new(document).state, LVS_1, true);
    assert_eq!(plan.director.addresses, BTreeSet::from(["fd00:3::64".parse().unwrap()]));
    let expiry = (Sysctl("net/ipv4/vs/expire_nodest_conn".into()), Want::Exactly(1));
    assert_eq!(plan.director.sysctls, BTreeMap::from([expiry]), "IPv6 needs no ARP sysctls");
    assert_eq!(plan.vips[0].addresses.len(), 2);
}

/// Builds a state with three directors, one real server and the given VIP groups.
fn state_with_three_directors(vips: Vec<Vip>) -> State {
    let director = |number: u8| candidate(&format!("d-{number}"), number, &[Role::Director]);
    let mut fleet = TestFleet { state: State::init("blue", director(1)), log_index: 0 };
    for number in [2, 3] {
        fleet.run_command(Command::Admit(director(number)));
    }
    fleet.run_command(Command::Admit(candidate("rs-4", 4, &[Role::RealServer])));
    fleet.apply_document(Document {
        fleet: Fleet { name: "blue".into(), ..Fleet::default() },
        vips,
        ..Document::default()
    });
    fleet.state
}

#[test]
fn preferred_directors_outrank_holder_in_every_preference_list() {
    type Case<'a> = (&'a str, &'a [&'a [&'a str]], u64, &'a [&'a str]);
    let preferred_names = |preferences: &[&[&str]], holder: u64| -> Vec<String> {
        let vips = preferences.iter().enumerate();
        let vips = vips.map(|(index, preference)| {
            vip(&format!("g{index}"), &[100 + u8::try_from(index).unwrap()], preference)
        });
        let state = state_with_three_directors(vips.collect());
        preferred_directors_in(&state, &SetName::DEFAULT, NodeId(holder))
            .into_iter()
            .map(|member| member.name.clone())
            .collect()
    };
    #[rustfmt::skip]
    let cases: [Case<'_>; 8] = [
        ("before the holder in the list",   &[&["d-2", "d-1"]],                  1, &["d-2"]),
        ("the holder comes first",          &[&["d-2", "d-1"]],                  2, &[]),
        ("in the list's order",             &[&["d-3", "d-2", "d-1"]],           1, &["d-3", "d-2"]),
        ("the holder is not in the list",   &[&["d-3"]],                         1, &["d-3"]),
        ("no preference",                   &[&[]],                              2, &[]),
        ("no VIP group",                    &[],                                 2, &[]),
        ("a group without an opinion",      &[&["d-2", "d-1"], &[]],             1, &["d-2"]),
        ("groups that disagree",            &[&["d-2", "d-1"], &["d-1", "d-2"]], 1, &[]),
    ];
    for (case, preferences, holder, expected) in cases {
        assert_eq!(preferred_names(preferences, holder), expected, "{case}");
    }
    let state = state_with_three_directors(vec![vip("g", &[100], &["d-2", "rs-4", "d-1"])]);
    assert_eq!(
        preferred_directors_in(&state, &SetName::DEFAULT, NodeId(9)),
        [] as [&Member; 0],
        "a stranger"
    );
}
