//! What a preview says about clients. The simulator compares the effects on addresses with the VIP engine's behaviour.

use std::net::IpAddr;
use std::time::Duration;

use super::*;
use crate::command::{Apply, Candidate};
use crate::doctor::OwnInterface;
use crate::failover::director_ranking::Programs;
use crate::model::{
    Attach, Check, CheckKind, Document, Fleet, Forwarding, Listen, Marking, Pool, PoolSource,
    PortRange, RealServer, Role, Scheduler, Service, SetName, Sorry, Vip, VipRoute,
};
use crate::node_fault::NodeFault;

pub(super) fn ip(last: u8) -> IpAddr {
    [192, 0, 2, last].into()
}

pub(super) fn servers(hosts: &[u8]) -> Vec<RealServer> {
    hosts.iter().map(|host| RealServer::new(ip(*host), 80, 1)).collect()
}

pub(super) fn document() -> Document {
    Document {
        fleet: Fleet { name: "blue".to_owned(), ..Fleet::default() },
        vips: vec![Vip::new("web", "eth0", 51, vec![ip(100), ip(101)])],
        pools: vec![Pool::new("web", servers(&[3, 4])), Pool::new("unused", servers(&[5]))],
        services: vec![Service {
            forwarding: Forwarding::Nat,
            ..Service::new("http", "web", 80, "web")
        }],
    }
}

pub(super) fn apply(document: Document) -> Command {
    let author = String::new();
    Command::Apply(Apply {
        document,
        expected_revision: None,
        author,
        message: String::new(),
        unix_ms: 0,
    })
}

/// Two running directors, of which the first holds. Only the second has `eth2`.
pub(super) fn directors() -> LiveDirectors {
    let names = |names: &[&str]| Some(names.iter().map(|name| (*name).to_owned()).collect());
    LiveDirectors {
        interfaces: [
            (NodeId(1), names(&["eth0", "eth1"])),
            (NodeId(2), names(&["eth0", "eth1", "eth2"])),
        ]
        .into(),
        holders: [(SetName::DEFAULT, NodeId(1))].into(),
        ..LiveDirectors::default()
    }
}

pub(super) fn fleet_with(document: &Document) -> State {
    let candidate = |host: u8| Candidate {
        name: format!("lvs-{host}"),
        roles: [Role::Director].into(),
        addresses: vec![ip(host)],
        grpc: (ip(host), 7400).into(),
        lease: (ip(host), 7401).into(),
    };
    let mut state = State::init("blue", candidate(1));
    state.apply(state.applied() + 1, Command::Admit(candidate(2)));
    state.apply(state.applied() + 1, apply(document.clone()));
    state
}

fn effects_of(
    before: &Document,
    directors: &LiveDirectors,
    change: impl Fn(&mut Document),
) -> Vec<String> {
    let state = fleet_with(before);
    let mut after = before.clone();
    change(&mut after);
    let projected = ProjectedState::new(&state, Some(apply(after))).unwrap();
    let effects = client_effects(&state, &projected, directors);
    effects.iter().map(|it| format!("{:?}: {}", it.impact, it.description)).collect()
}

#[track_caller]
fn check(change: impl Fn(&mut Document), expected: &[&str]) {
    assert_eq!(effects_of(&document(), &directors(), change), expected);
}

fn marked(first: u16, last: u16) -> Listen {
    let marking = Marking { protocol: Protocol::Tcp, ports: vec![PortRange { first, last }] };
    Listen::Mark { mark: 1, marking: Some(marking) }
}

#[test]
fn harmless_changes_have_no_effects() {
    check(|it| it.services[0].scheduler = Scheduler::Rr, &[]);
    check(|it| it.services[0].name = "renamed".to_owned(), &[]);
    check(|it| it.vips[0].addresses.push(ip(102)), &[]);
    check(|it| it.vips[0].garp.refresh = Duration::from_secs(5), &[]);
    check(|it| it.vips.push(Vip::new("mail", "eth1", 52, vec![ip(110)])), &[]);
    check(|it| it.pools[0].source = PoolSource::Listed(servers(&[6, 4])), &[]);
    check(|it| it.fleet.ipvs.connections = crate::model::Connections::Keep, &[]);
}

#[test]
fn address_that_goes_away_is_an_outage() {
    check(
        |it| it.vips[0].addresses[0] = ip(110),
        &["Outage: VIP group web no longer serves 192.0.2.100"],
    );
    check(
        |it| (it.vips, it.services) = Default::default(),
        &["Outage: VIP group web no longer serves 192.0.2.100, 192.0.2.101"],
    );
    check(
        |it| it.vips[0].interface = "eth9".to_owned(),
        &[
            "Outage: VIP group web (192.0.2.100, 192.0.2.101) is down: the holder cannot claim the VIP: no director has \
           an interface `eth9`",
        ],
    );
}

#[test]
fn restriction_to_a_dead_director_is_an_outage() {
    let mut survivor = directors();
    survivor.interfaces.remove(&NodeId(2));
    assert_eq!(
        effects_of(&document(), &survivor, |it| it.vips[0].directors = vec!["lvs-2".to_owned()]),
        [
            "Outage: VIP group web (192.0.2.100, 192.0.2.101) is down: none of its `directors` is running"
        ]
    );
}

#[test]
fn new_group_that_only_a_standby_can_claim_moves_the_others() {
    check(
        |it| it.vips.push(Vip::new("mail", "eth2", 52, vec![ip(110)])),
        &[
            "Gap: VIP group web (192.0.2.100, 192.0.2.101) moves to another director, because lvs-1 has no interface \
           `eth2`",
        ],
    );
}

#[test]
fn group_that_the_holder_cannot_claim_with_the_others_is_down() {
    let mut different = directors();
    different.interfaces.insert(NodeId(2), Some(["eth0".to_owned(), "eth2".to_owned()].into()));
    let mut before = document();
    before.vips.push(Vip::new("mail", "eth1", 52, vec![ip(110)]));
    let move_web = |it: &mut Document| it.vips[0].interface = "eth2".to_owned();
    assert_eq!(
        effects_of(&before, &different, move_web),
        [
            "Outage: VIP group web (192.0.2.100, 192.0.2.101) is down: no director can claim its whole failover set, \
             and the holder lacks `eth2`"
        ]
    );
    move_web(&mut before);
    assert_eq!(
        effects_of(&before, &different, |it| it.services[0].scheduler = Scheduler::Rr),
        [""; 0]
    );
}

#[test]
fn what_the_fleet_does_not_serve_cannot_have_an_outage() {
    let remove_all = |it: &mut Document| (it.vips, it.services) = Default::default();
    let yielding = LiveDirectors { unserved_groups: ["web".to_owned()].into(), ..directors() };
    assert_eq!(effects_of(&document(), &yielding, remove_all), [""; 0]);

    let mut on_trial = document();
    on_trial.vips[0].trial = true;
    assert_eq!(effects_of(&on_trial, &directors(), remove_all), [""; 0]);
    assert_eq!(effects_of(&on_trial, &directors(), |it| it.vips[0].vrrp.priority = 9), [""; 0]);
    assert_eq!(
        effects_of(&on_trial, &directors(), |it| it.vips[0].trial = false),
        [
            "Unpredictable: vips/web: `trial` changes, and the effect depends on the program that serves the group now"
        ]
    );

    let mut empty = document();
    empty.pools[0].source = PoolSource::Listed(Vec::new());
    assert_eq!(effects_of(&empty, &directors(), |it| it.services.clear()), [""; 0]);
}

#[test]
fn port_that_goes_away_is_an_outage() {
    let both =
        "Outage: service http no longer serves tcp 192.0.2.100 port 80, tcp 192.0.2.101 port 80";
    check(|it| it.services.clear(), &[both]);
    check(
        |it| it.services[0].listen = Listen::Port { protocol: Protocol::Tcp, port: 8080 },
        &[both],
    );
    check(|it| it.services[0].listen = Listen::Port { protocol: Protocol::Udp, port: 80 }, &[both]);
    check(
        |it| it.services[0].addresses = vec![ip(100)],
        &["Outage: service http no longer serves tcp 192.0.2.101 port 80"],
    );
    check(|it| it.services[0].listen = Listen::Port { protocol: Protocol::Tcp, port: 0 }, &[]);

    let mut range = document();
    range.vips[0].addresses.truncate(1);
    range.services[0].listen = marked(80, 90);
    assert_eq!(
        effects_of(&range, &directors(), |it| it.services[0].listen = marked(82, 89)),
        [
            "Outage: service http no longer serves tcp 192.0.2.100 port 80-81, tcp 192.0.2.100 port 90"
        ]
    );
    assert_eq!(
        effects_of(&range, &directors(), |it| it.services[0].listen =
            Listen::Mark { mark: 1, marking: None }),
        [
            "Unpredictable: service http no longer serves tcp 192.0.2.100 port 80-90, unless your firewall marks that \
          traffic for another service"
        ]
    );
}

#[test]
fn service_without_its_real_servers_is_down_or_in_doubt() {
    check(
        |it| it.pools[0].source = PoolSource::Listed(Vec::new()),
        &["Outage: service http has no real server that gets traffic"],
    );
    check(
        |it| it.services[0].pool = "unused".to_owned(),
        &["Unpredictable: service http gets only real servers that do not serve it now"],
    );
}

#[test]
fn service_below_its_quorum_can_still_have_an_outage() {
    let mut short = document();
    short.pools[0].sorry = Some(Sorry { pool: None, quorum: 3, hysteresis: 0 });
    assert_eq!(
        effects_of(&short, &directors(), |it| it.services[0].scheduler = Scheduler::Rr),
        [""; 0]
    );
    assert_eq!(
        effects_of(&short, &directors(), |it| it.pools[0].source = PoolSource::Listed(Vec::new())),
        ["Outage: service http has no real server that gets traffic"]
    );
    assert_eq!(
        effects_of(&short, &directors(), |it| it.services.clear()),
        ["Outage: service http no longer serves tcp 192.0.2.100 port 80, tcp 192.0.2.101 port 80"]
    );
}

#[test]
fn service_that_takes_over_a_port_is_judged_like_its_predecessor() {
    let mut before = document();
    before.pools[1].source = PoolSource::Listed(Vec::new());
    let dead = |listen: Listen| Service {
        name: "dead".to_owned(),
        pool: "unused".to_owned(),
        listen,
        ..document().services.remove(0)
    };
    let port = |port: u16| Listen::Port { protocol: Protocol::Tcp, port };
    let outage = ["Outage: service dead has no real server that gets traffic"];
    let directors = directors();
    assert_eq!(effects_of(&before, &directors, |it| it.services[0] = dead(port(80))), outage);
    let by_mark = effects_of(&before, &directors, |it| it.services[0] = dead(marked(70, 90)));
    assert_eq!(by_mark[..1], outage);
    assert_eq!(effects_of(&before, &directors, |it| it.services.push(dead(port(81)))), [""; 0]);
    // IPVS prefers the service of a port to one on all ports.
    assert_eq!(effects_of(&before, &directors, |it| it.services.push(dead(port(0)))), [""; 0]);
    before.services[0].listen = port(0);
    assert_eq!(effects_of(&before, &directors, |it| it.services.push(dead(port(80)))), outage);
}

#[test]
fn new_names_do_not_hide_unpredictable_keys() {
    let effects = effects_of(&document(), &directors(), |it| {
        it.pools[0].name = "web2".to_owned();
        it.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
        it.services[0] = Service::new("http2", "web", 80, "web2");
    });
    for start in ["pools/web2: `check` changes", "services/http2: `forwarding` changes"] {
        let start = format!("Unpredictable: {start}");
        assert!(effects.iter().any(|it| it.starts_with(&start)), "{effects:?}");
    }
}

#[test]
fn unpredictable_keys_are_named_with_the_reason() {
    let route = || VipRoute::new("10.1.0.0/16".parse().unwrap());
    let routes = "`routes` changes, and the effect depends on the directors' other routes and on the network";
    check(|it| it.vips[0].routes.push(route()), &[&format!("Unpredictable: vips/web: {routes}")]);
    check(
        |it| {
            it.vips
                .push(Vip { routes: vec![route()], ..Vip::new("mail", "eth1", 52, vec![ip(110)]) });
        },
        &[&format!("Unpredictable: vips/mail: {routes}")],
    );
    check(
        |it| it.services[0].forwarding = Forwarding::Dr,
        &[
            "Unpredictable: service http routes directly to 192.0.2.3:80, 192.0.2.4:80, where no agent adds the VIP \
           192.0.2.100",
            "Unpredictable: service http routes directly to 192.0.2.3:80, 192.0.2.4:80, where no agent adds the VIP \
           192.0.2.101",
            "Unpredictable: services/http: `forwarding` changes, and the real servers may not accept the packets, or \
           reply on another path",
        ],
    );
    check(
        |it| {
            let limited = RealServer { upper_threshold: 9, ..servers(&[4]).remove(0) };
            it.pools[0].source = PoolSource::Listed(vec![limited]);
        },
        &[
            "Unpredictable: pools/web: `real_servers.upper_threshold` changes, and the effect depends on the clients' \
           traffic",
        ],
    );
    check(
        |it| it.pools.iter_mut().for_each(|pool| pool.checks = vec![Check::new(CheckKind::Tcp)]),
        &[
            "Unpredictable: pools/web: `check` changes, and the health checks decide which real servers get traffic",
        ],
    );
}

fn has_outage(effects: &[String]) -> bool {
    effects.iter().any(|it| it.starts_with("Outage"))
}

#[test]
fn forced_move_from_passing_to_failing_tracked_items_is_an_outage() {
    let fails = || Programs::Fail(NodeFault::unclassified("haproxy is not running"));
    let effects = |on_holder, on_standby, allowed: &[&str]| {
        let tracked =
            [(1, on_holder), (2, on_standby)].map(|(id, it)| ((SetName::DEFAULT, NodeId(id)), it));
        let directors = LiveDirectors { tracked: tracked.into(), ..directors() };
        effects_of(&document(), &directors, |it| {
            it.vips[0].directors = allowed.iter().map(|it| (*it).to_owned()).collect();
        })
    };
    assert_eq!(
        effects(Programs::Pass, fails(), &["lvs-2"]),
        [
            "Outage: VIP group web (192.0.2.100, 192.0.2.101) is forced to move to lvs-2, where haproxy is not running"
        ]
    );
    assert!(!has_outage(&effects(Programs::Pass, fails(), &["lvs-2", "lvs-1"])));
    assert!(!has_outage(&effects(Programs::Pass, Programs::Unknown, &["lvs-2"])));
    assert!(!has_outage(&effects(Programs::Pass, Programs::Pass, &["lvs-2"])));
    assert!(!has_outage(&effects(fails(), fails(), &["lvs-2"])));
}

#[test]
fn address_that_leaves_the_only_interface_with_its_subnet_is_an_outage() {
    let is_outage = |attach, eth0: &str, eth1: &str| {
        let interface = |name: &str, address: &str| OwnInterface {
            names: vec![name.to_owned()],
            has_mac: true,
            addresses: vec![address.parse().unwrap()],
        };
        let own =
            [1, 2].map(|id| (NodeId(id), vec![interface("eth0", eth0), interface("eth1", eth1)]));
        let directors = LiveDirectors { own_interfaces: own.into(), ..directors() };
        let mut before = document();
        before.vips[0].attach = attach;
        has_outage(&effects_of(&before, &directors, |it| it.vips[0].interface = "eth1".to_owned()))
    };
    let [inside, outside] = ["192.0.2.1/24", "10.0.0.1/24"];
    assert!(is_outage(Attach::Responder, inside, outside));
    assert!(is_outage(Attach::Address, inside, outside));
    assert!(!is_outage(Attach::Responder, inside, inside));
    assert!(!is_outage(Attach::Responder, outside, inside));
    assert!(!is_outage(Attach::Responder, outside, outside));
}

fn holder_with(usage: Usage) -> LiveDirectors {
    LiveDirectors { usage: [(NodeId(1), usage)].into(), ..directors() }
}

#[test]
fn scheduler_that_a_director_lacks_is_an_outage() {
    let lacking =
        holder_with(Usage { missing_schedulers: ["mh".to_owned()].into(), ..Usage::default() });
    let hashing = |it: &mut Document| it.services[0].scheduler = Scheduler::Mh;
    assert!(effects_of(&document(), &lacking, hashing)[0].contains("has no module ip_vs_mh"));
    assert!(has_outage(&effects_of(&document(), &lacking, hashing)));
    assert!(!has_outage(&effects_of(&document(), &directors(), hashing)));
    let mut hashed = document();
    hashing(&mut hashed);
    assert_eq!(NeededDetails::of_change(&document(), &hashed).schedulers, ["mh"].into());
}

#[test]
fn limit_below_the_open_connections_is_an_outage() {
    let with_connections = |active, inactive| {
        let connections = [("tcp 192.0.2.100:80".to_owned(), OpenConnections { active, inactive })];
        holder_with(Usage { connections: connections.into(), ..Usage::default() })
    };
    let ovf = |it: &mut Document| it.services[0].scheduler = Scheduler::Ovf;
    assert_eq!(
        effects_of(&document(), &with_connections(3, 50), ovf),
        [
            "Unpredictable: service http accepts at most 4 active connections, with `ovf` and its weights"
        ]
    );
    assert!(has_outage(&effects_of(&document(), &with_connections(4, 0), ovf)));

    let limits = |limits: [u32; 2]| {
        move |it: &mut Document| {
            let limited = servers(&[3, 4]).into_iter().zip(limits);
            let limited =
                limited.map(|(server, upper_threshold)| RealServer { upper_threshold, ..server });
            it.pools[0].source = PoolSource::Listed(limited.collect());
        }
    };
    let busy = with_connections(4, 6);
    assert!(has_outage(&effects_of(&document(), &busy, limits([5, 5]))));
    assert!(!has_outage(&effects_of(&document(), &busy, limits([5, 6]))));
    assert!(!has_outage(&effects_of(&document(), &busy, limits([1, 0]))));
    let mut full = document();
    limits([2, 2])(&mut full);
    assert!(!has_outage(&effects_of(&full, &busy, limits([3, 3]))), "a higher limit is a remedy");
    assert!(NeededDetails::of_change(&document(), &full).connections);
    assert_eq!(NeededDetails::of_change(&full, &document()), NeededDetails::default());
}

#[test]
fn new_service_on_the_port_of_a_local_program_is_named() {
    let mut before = document();
    before.vips[0].addresses.truncate(1);
    let listeners = [(Protocol::Tcp, "0.0.0.0:443".parse().unwrap())].into();
    let directors = holder_with(Usage { listeners, ..Usage::default() });
    let effects = |port, hosts: &[u8]| {
        effects_of(&before, &directors, |it| {
            it.pools[1].source = PoolSource::Listed(servers(hosts));
            it.services.push(Service {
                forwarding: Forwarding::Nat,
                ..Service::new("tls", "web", port, "unused")
            });
        })
    };
    let line = "service tls takes tcp 192.0.2.100 port 443 away from a program on lvs-1";
    assert_eq!(effects(443, &[5]), [format!("Unpredictable: {line}")]);
    assert_eq!(
        effects(443, &[]),
        [format!("Outage: {line}, and has no real server that gets traffic")]
    );
    assert_eq!(effects(443, &[1, 2]), [""; 0], "the program is one of the real servers");
    assert_eq!(effects(444, &[]), [""; 0]);
}

#[test]
fn removal_of_the_last_standby_is_a_warning_once_and_then_a_note() {
    let mut pinned = document();
    pinned.vips[0].directors = vec!["lvs-1".to_owned()];
    let redundant = fleet_with(&document());
    assert_eq!(
        lost_standby_warnings(&redundant, &pinned),
        [
            "vips[].directors: this removes the last standby of VIP group web: if lvs-1 fails, no director takes over"
        ]
    );
    assert_eq!(no_standby_notes(&redundant), []);

    let lone = fleet_with(&pinned);
    assert_eq!(lost_standby_warnings(&lone, &pinned), [""; 0]);
    let notes = no_standby_notes(&lone);
    assert_eq!(notes[0].1.what, "only lvs-1 may hold VIP group web, so there is no standby");
}
