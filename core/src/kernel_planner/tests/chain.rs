//! What is said to hold a real server back is what does.

use super::*;
use crate::command::AuditRecord;
use crate::health::Unhealthy;

/// Chains say of each real server what the table of `lvs-1` has, and that table is the plan's.
#[track_caller]
pub(super) fn agree(state: &State, holding: bool) {
    let plan = place(state, LVS_1, holding);
    let mut wanted = Table::new();
    for service in &state.document().services {
        let table = super::wanted(state, &service.name, LVS_1, holding);
        let pools = chains(state, &service.name).unwrap();
        let of = |at: SocketAddr| {
            let behind = table.values().map(move |service| service.destinations.get(&at));
            behind.map(|destination| destination.map_or(0, |it| it.weight))
        };
        for chain in pools.iter().flat_map(|pool| &pool.real_servers) {
            let held = chain.links.iter().any(|link| link.holds_back);
            assert_eq!(chain.weight.unwrap_or(0) == 0, held, "{}: {chain:#?}", service.name);
            let all = pools.iter().flat_map(|pool| &pool.real_servers);
            let twice = all.filter(|other| other.address == chain.address).count() > 1;
            let said = match held {
                false => of(chain.address).any(|weight| weight > 0),
                true => twice || of(chain.address).any(|weight| weight == 0) || table.is_empty(),
            };
            assert!(said, "{}: {chain:#?} and {table:#?}", service.name);
        }
        wanted.extend(table);
    }
    if state.member(LVS_1).is_some() {
        assert_eq!(wanted, plan.table);
    }
}

/// Links that hold each real server of `web` back, by the last byte of its address.
fn held(fleet: &Fleet3) -> Vec<(u8, Vec<String>)> {
    agree(&fleet.state, false);
    let pools = chains(&fleet.state, "web").unwrap();
    let last = |at: SocketAddr| match at.ip() {
        IpAddr::V4(address) => address.octets()[3],
        IpAddr::V6(_) => panic!("{at} is IPv6"),
    };
    let told = |link: &Link| format!("{}: {}; {}", link.name, link.what, link.remedy);
    let held = |chain: &Chain| {
        let links = chain.links.iter().filter(|link| link.holds_back);
        (last(chain.address), links.map(told).collect())
    };
    pools.iter().flat_map(|pool| &pool.real_servers).map(held).collect()
}

#[test]
fn each_link_that_holds_traffic_back_is_named_with_what_to_do() {
    let web_1 = |happen: fn(&mut Fleet3)| {
        let mut fleet = Fleet3::ready(reference());
        happen(&mut fleet);
        let held = held(&fleet);
        assert_eq!(held[1], (102, vec![]), "the other one serves");
        held[0].1.join("\n")
    };
    #[rustfmt::skip]
    let cases: [(Happen, &str); 7] = [
        (|_| {},                                "") ,
        (|fleet| fleet.drain(3, true),          "drain: drained by operator/ann at 1970-01-01T00:00:00Z: new kernel; undrain it with `lvsctl undrain 192.168.3.3`"),
        (|fleet| fleet.check(3, Some("refused")), "check: tcp: refused; check why 192.168.3.3:80 does not respond to the directors; if the health check is wrong, run `lvsctl override 192.168.3.3:80 --up`"),
        (|fleet| {
            let mut document = reference();
            document.pools[0].checks[0].by = By::Agent;
            fleet.apply(document);
            let fault = Some(Unhealthy::FailedOnAgent("its agent: refused".into()));
            fleet.run(Command::Health(vec![HealthChange { pool: "web".into(), real_server: rs(3, 1).socket_addr(), fault }]));
        },                                      "check: tcp by its agent: its agent: refused; check why 192.168.3.3:80 does not respond to its agent; if the health check is wrong, run `lvsctl override 192.168.3.3:80 --up`"),
        (|fleet| fleet.confirm(WEB_1, Some("VIP 192.168.3.100 not on lo")), "agent: web-1: VIP 192.168.3.100 not on lo; diagnose it with `lvsctl doctor web-1`"),
        (|fleet| {
            let mut document = reference();
            document.pools[0].source = PoolSource::Listed(vec![rs(3, 0), rs(102, 3)]);
            fleet.apply(document);
        },                                      "weight: 0, from the document; change it with `lvsctl realserver set 192.168.3.3:80 --weight N`"),
        (|fleet| {
            fleet.check(3, Some("refused"));
            fleet.drain(3, true);
        },                                      "drain: drained by operator/ann at 1970-01-01T00:00:00Z: new kernel; undrain it with `lvsctl undrain 192.168.3.3`\ncheck: tcp: refused; check why 192.168.3.3:80 does not respond to the directors; if the health check is wrong, run `lvsctl override 192.168.3.3:80 --up`"),
    ];
    for (happen, expected) in cases {
        assert_eq!(web_1(happen), expected);
    }
    assert_eq!(chains(&Fleet3::ready(reference()).state, "wbe"), None);
}

#[test]
fn a_pool_that_does_not_serve_says_why() {
    let mut document = reference();
    document.pools[0].sorry = Some(Sorry { quorum: 4, ..Sorry::new("spare") });
    document.pools.push(pool("spare", &[rs(20, 1)]));
    let mut fleet = Fleet3::ready(document);
    assert_eq!(
        held(&fleet),
        [
            (3, vec![]),
            (102, vec![]),
            (20, vec!["pool: spare does not serve: pool web is active; ".into()])
        ]
    );
    fleet.check(102, Some("refused"));
    let short = "pool web has an available weight of 3, but its quorum needs 4";
    let pool = format!("pool: web does not serve: {short}; ");
    let check = "check: tcp: refused; check why 192.168.3.102:80 does not respond to the directors; if the health check is wrong, run `lvsctl override 192.168.3.102:80 --up`";
    assert_eq!(
        held(&fleet),
        [(3, vec![pool.clone()]), (102, vec![check.into(), pool]), (20, vec![])]
    );
    let pools = chains(&fleet.state, "web").unwrap();
    let serving: Vec<_> = pools.iter().map(|it| (it.serves, it.reason.as_str())).collect();
    assert_eq!(serving, [(false, short), (true, short)]);
}

#[test]
fn what_min_healthy_keeps_is_not_held_back() {
    let mut document = reference();
    document.pools[0].min_healthy = 2;
    let mut fleet = Fleet3::ready(document);
    fleet.check(3, Some("refused"));
    assert_eq!(held(&fleet), [(3, vec![]), (102, vec![])]);
    let pools = chains(&fleet.state, "web").unwrap();
    let check = &pools[0].real_servers[0].links[2];
    assert_eq!(check.what, "tcp: refused; kept by min_healthy 2");
}

#[test]
fn a_fault_is_told_with_its_beginning() {
    let mut fleet = Fleet3::ready(reference());
    // From then on events are remembered.
    let (author, what) = ("operator/ann".to_owned(), "failover".to_owned());
    let act = AuditRecord { author, from: String::new(), unix_ms: 1, what, request: String::new() };
    fleet.run(Command::Asked { act, command: None });
    let (real_server, fault) = (rs(3, 3).socket_addr(), Some("refused".into()));
    let down = Command::Health(vec![HealthChange { pool: "web".into(), real_server, fault }]);
    fleet.index += 1;
    assert_eq!(fleet.state.apply_at(fleet.index, 7_200_000, down), Outcome::Noted);
    let held = held(&fleet).remove(0).1.remove(0);
    assert!(held.starts_with("check: tcp: refused, since 1970-01-01T02:00:00Z; "), "{held}");
}
