//! Which probes test a change, who sends them, and what follows from their results.

mod new_addresses;

use std::assert_matches;

use super::*;
use crate::change::preview::tests::{apply, directors, document, fleet_with, ip, servers};
use crate::change::preview::{Impact, ProjectedState, tried_client_effects};
use crate::command::{Candidate, Command, HealthChange};
use crate::model::{
    By, Check, Header, Listen, NewServers as InitialHealth, NodeId, PoolSource, Protocol,
    RealServer, Role, Service, SetName, Sorry, VipRoute,
};

const LEADER: NodeId = NodeId(1);

fn http(path: &str) -> Check {
    let mut check = Check::new(CheckKind::Http);
    check.page.as_mut().unwrap().path = path.to_owned();
    check
}

fn at(host: u8) -> SocketAddr {
    (ip(host), 80).into()
}

/// Servers 3 and 4 have an HTTP check, and are behind NAT.
fn checked() -> Document {
    let mut document = document();
    document.vips[0].addresses.truncate(1);
    document.pools[0].checks = vec![http("/health")];
    document
}

fn direct() -> Document {
    let mut document = checked();
    document.services[0].forwarding = Forwarding::Dr;
    document
}

fn new_path(document: &mut Document) {
    document.pools[0].checks = vec![http("/ready")];
}

fn add_server(document: &mut Document) {
    document.pools[0].source = PoolSource::Listed(servers(&[3, 4, 6]));
}

struct Case {
    state: State,
    projected: ProjectedState,
    plan: TryPlan,
}

impl Case {
    fn new(before: &Document, change: impl Fn(&mut Document)) -> Self {
        Self::from_state(fleet_with(before), change)
    }

    fn from_state(state: State, change: impl Fn(&mut Document)) -> Self {
        let mut after = Document::clone(state.declared_document());
        change(&mut after);
        let projected = ProjectedState::new(&state, Some(apply(after))).unwrap();
        let plan = TryPlan::new(&state, &projected.next);
        Self { state, projected, plan }
    }

    fn assignments(&self) -> BTreeMap<NodeId, Assignment> {
        self.plan.assignments(&self.projected.next, &directors(), LEADER)
    }

    fn checked_servers(&self) -> Vec<SocketAddr> {
        let assignment = self.assignments().into_values().next().unwrap_or_default();
        self.plan.checks(&assignment).map(|it| it.real_server).collect()
    }

    /// `passes` gives a director's result for a server, and `accepts` that of a SYN.
    fn effects_by(
        &self,
        passes: impl Fn(NodeId, SocketAddr) -> Option<bool>,
        accepts: impl Fn(Syn) -> Option<bool>,
    ) -> Vec<(Impact, String)> {
        let report = |(director, assignment): (NodeId, Assignment)| {
            let checks = self.plan.checks(&assignment).filter_map(|it| {
                let result = passes(director, it.real_server)?.ok_or_else(|| "404".to_owned());
                Some(((it.pool.to_owned(), it.real_server), result))
            });
            let syns =
                self.plan.syns(&assignment).into_iter().filter_map(|it| Some((it, accepts(it)?)));
            let results = TryResults {
                checks: checks.collect(),
                syns: syns.collect(),
                ..TryResults::default()
            };
            (assignment, results)
        };
        let reports: Vec<_> = self.assignments().into_iter().map(report).collect();
        let findings = self.plan.findings(&reports);
        let effects = tried_client_effects(&self.state, &self.projected, &directors(), &findings);
        effects.into_iter().map(|it| (it.impact, it.description)).collect()
    }

    fn worst(&self, passes: impl Fn(SocketAddr) -> Option<bool>) -> Impact {
        worst(&self.effects_by(|_, server| passes(server), |_| None))
    }
}

fn worst(effects: &[(Impact, String)]) -> Impact {
    effects.first().map_or(Impact::Harmless, |(impact, _)| *impact)
}

#[test]
fn changed_check_runs_on_all_servers_and_unchanged_check_on_new_ones() {
    assert_eq!(Case::new(&checked(), new_path).checked_servers(), [at(3), at(4)]);
    assert_eq!(Case::new(&checked(), add_server).checked_servers(), [at(6)]);
    let weight = |it: &mut Document| {
        it.pools[0].source = PoolSource::Listed(vec![RealServer::new(ip(3), 80, 5)]);
    };
    assert!(Case::new(&checked(), weight).assignments().is_empty());
}

#[test]
fn check_with_other_timers_is_not_tried() {
    let case = Case::new(&checked(), |it| {
        it.pools[0].checks[0].interval *= 2;
        it.pools[0].checks[0].retries += 1;
    });
    assert!(case.assignments().is_empty());
}

#[test]
fn pools_that_share_their_probes_count_once_against_the_limit() {
    let case = Case::new(&checked(), |it| {
        new_path(it);
        for index in 0..MAX_QUERIES {
            it.pools.push(Pool { name: format!("copy-{index}"), ..it.pools[0].clone() });
        }
    });
    assert_eq!(case.checked_servers().len(), 2 * (MAX_QUERIES + 1));
}

#[test]
fn check_that_all_servers_fail_is_an_outage() {
    let case = Case::new(&checked(), new_path);
    let outage = "service http has no real server that gets traffic; 192.0.2.3:80 fails its health check: 404";
    assert_eq!(
        case.effects_by(|_, _| Some(false), |_| None),
        [(Impact::Outage, outage.to_owned())]
    );
    assert_eq!(case.worst(|_| Some(true)), Impact::Harmless);
    assert_eq!(case.worst(|it| Some(it == at(3))), Impact::Unpredictable);
    assert_eq!(case.worst(|it| (it == at(3)).then_some(false)), Impact::Unpredictable);
    assert_eq!(case.worst(|_| None), Impact::Unpredictable);
}

#[test]
fn check_that_leaves_a_pool_below_its_quorum_is_an_outage() {
    let mut before = checked();
    before.pools[0].sorry = Some(Sorry { pool: None, quorum: 2, hysteresis: 0 });
    assert_eq!(Case::new(&before, new_path).worst(|it| Some(it == at(3))), Impact::Outage);
}

#[test]
fn server_that_fails_the_old_check_is_judged_by_the_new_one() {
    let mut state = fleet_with(&checked());
    let down = HealthChange { pool: "web".into(), real_server: at(4), fault: Some("404".into()) };
    state.apply(state.applied() + 1, Command::Health(vec![down]));

    let case = Case::from_state(state.clone(), new_path);
    assert_eq!(case.worst(|it| Some(it == at(4))), Impact::Unpredictable);
    assert_eq!(case.worst(|it| (it == at(3)).then_some(false)), Impact::Unpredictable);

    let only_the_failing = Case::from_state(state, |it| {
        new_path(it);
        it.pools[0].source = PoolSource::Listed(servers(&[4]));
    });
    assert_eq!(only_the_failing.worst(|_| None), Impact::Outage, "as without trying");
    assert!(only_the_failing.worst(|_| Some(true)) < Impact::Outage);
}

#[test]
fn switch_to_other_servers_with_another_check_is_an_outage_only_if_they_fail() {
    for initial in [InitialHealth::Up, InitialHealth::Down] {
        let case = Case::new(&checked(), |it| {
            let green = Pool::new("green", servers(&[6, 7]));
            it.pools.push(Pool { checks: vec![http("/ready")], new_servers: initial, ..green });
            it.services[0].pool = "green".to_owned();
        });
        assert_eq!(case.checked_servers(), [at(6), at(7)]);
        assert_eq!(case.worst(|_| Some(true)), Impact::Unpredictable);
        assert_eq!(case.worst(|_| Some(false)), Impact::Outage);
    }
}

#[test]
fn commands_checks_by_agents_and_vips_that_agents_lack_are_not_tried() {
    let mut state = fleet_with(&direct());
    let agent = Candidate {
        name: "rs".into(),
        roles: [Role::RealServer].into(),
        addresses: vec![ip(4), ip(6)],
        grpc: (ip(4), 7400).into(),
        lease: (ip(4), 7401).into(),
    };
    state.apply(state.applied() + 1, Command::Admit(agent));
    let tried = |check: Check| {
        let change = |it: &mut Document| {
            add_server(it);
            it.pools[0].checks = vec![check.clone()];
        };
        Case::from_state(state.clone(), change).checked_servers()
    };
    assert_eq!(tried(Check { command: Some("mine".into()), ..Check::new(CheckKind::Command) }), []);
    assert_eq!(tried(Check { by: By::Agent, ..http("/") }), [at(3)]);
    assert_eq!(tried(Check { through: Through::Vip, ..http("/") }), [at(3), at(4)]);
}

#[test]
fn nothing_is_tried_if_the_change_adds_a_route_to_a_real_server() {
    for (network, is_tried) in [("0.0.0.0/0", false), ("10.1.0.0/16", true)] {
        let case = Case::new(&checked(), |it| {
            new_path(it);
            it.vips[0].routes.push(VipRoute::new(network.parse().unwrap()));
        });
        assert_eq!(!case.assignments().is_empty(), is_tried, "{network}");
    }
}

#[test]
fn large_pool_is_sampled_and_does_not_crowd_out_a_small_one() {
    let many =
        (0..10_000_u32).map(|it| RealServer::new((0x0a00_0001 + it).to_be_bytes().into(), 80, 1));
    let mut before = checked();
    before.pools.insert(0, Pool::new("large", many.collect()));
    before.services.push(Service {
        name: "large".into(),
        pool: "large".into(),
        ..before.services[0].clone()
    });
    before.services[1].listen = Listen::Port { protocol: Protocol::Tcp, port: 81 };
    let case = Case::new(&before, |it| {
        it.pools.iter_mut().take(2).for_each(|it| it.checks = vec![http("/")]);
    });
    assert_eq!(case.checked_servers().len(), 2 + SAMPLE_LEN);
    let effects = case.effects_by(|_, _| Some(false), |_| None);
    let outages: Vec<_> = effects.iter().filter(|(impact, _)| *impact == Impact::Outage).collect();
    assert_matches!(outages[..], [(_, line)] if line.starts_with("service http "), "{effects:?}");
}

#[test]
fn probes_come_from_the_directors_whose_results_would_count() {
    let senders = |case: &Case| case.assignments().into_keys().collect::<Vec<_>>();
    assert_eq!(senders(&Case::new(&checked(), new_path)), [LEADER]);
    let moved = Case::new(&checked(), |it| {
        new_path(it);
        it.vips[0].directors = vec!["lvs-2".into()];
    });
    assert_eq!(senders(&moved), [NodeId(2)]);

    let mut named = checked();
    named.vips[0].failover_set = SetName::new("web");
    let case = Case::new(&named, new_path);
    assert_eq!(senders(&case), [LEADER, NodeId(2)]);
    let with_second = |result| {
        worst(&case.effects_by(|id, _| if id == LEADER { Some(false) } else { result }, |_| None))
    };
    assert_eq!(
        [Some(true), None, Some(false)].map(with_second),
        [Impact::Harmless, Impact::Unpredictable, Impact::Outage]
    );
}

#[test]
fn new_direct_server_is_refused_only_if_it_alone_lacks_the_vip() {
    let case = Case::new(&direct(), add_server);
    let impact = |at_vip: Option<bool>, at_own_address: bool, control: bool| {
        let accepts = |syn: Syn| match syn {
            Syn { server, .. } if server != ip(6) => Some(control),
            Syn { to, .. } if to == at(6) => Some(at_own_address),
            Syn { .. } => at_vip,
        };
        worst(&case.effects_by(|_, _| Some(at_own_address), accepts))
    };
    assert_eq!(impact(Some(false), true, true), Impact::Outage);
    assert_eq!(impact(Some(true), true, true), Impact::Harmless);
    assert_eq!(impact(Some(false), false, true), Impact::Unpredictable, "it has not started");
    assert_eq!(
        impact(Some(false), true, false),
        Impact::Unpredictable,
        "a firewall drops the probe"
    );
    assert_eq!(impact(None, true, true), Impact::Unpredictable, "the probe was cut short");
}

#[test]
fn server_whose_check_keeps_it_out_is_not_refused() {
    let before = direct();
    let effects = Case::new(&before, add_server)
        .effects_by(|_, _| Some(false), |syn| Some(syn != Syn { server: ip(6), to: at(100) }));
    assert_eq!(worst(&effects), Impact::Unpredictable);
}

#[test]
fn only_direct_routing_to_one_tcp_port_is_probed() {
    let is_probed = |edit: fn(&mut Document)| {
        let mut before = direct();
        edit(&mut before);
        Case::new(&before, add_server).assignments().values().any(|it| !it.services.is_empty())
    };
    assert!(is_probed(|_| {}));
    assert!(!is_probed(|it| it.services[0].probe = false));
    assert!(!is_probed(|it| it.vips[0].trial = true));
    assert!(!is_probed(|it| it.services[0].forwarding = Forwarding::Nat));
    assert!(!is_probed(
        |it| it.services[0].listen = Listen::Port { protocol: Protocol::Udp, port: 80 }
    ));
    assert!(!is_probed(
        |it| it.services[0].listen = Listen::Port { protocol: Protocol::Tcp, port: 0 }
    ));
}

#[test]
fn audit_entry_names_the_targets_and_the_files() {
    let case = Case::new(&checked(), |it| {
        let header =
            Header { name: "Authorization".into(), value: HeaderValue::File("token".into()) };
        it.pools[0].checks[0].page.as_mut().unwrap().headers.push(header);
    });
    assert_eq!(
        case.plan.audit_description(),
        "plan --try (probes 192.0.2.3:80, 192.0.2.4:80; reads token)"
    );
}
