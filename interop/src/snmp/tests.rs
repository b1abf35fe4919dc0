use lvsmesh_core::model::{Pool, RealServer, Service, Sorry};

use super::*;

const STATE: [u32; 4] = [2, 3, 1, 4];
const WANTED_STATE: [u32; 4] = [2, 3, 1, 6];
const NAME: [u32; 4] = [2, 3, 1, 2];
const ADDRESS_STATUS: [u32; 4] = [2, 6, 1, 10];
const SERVICE_STATUS: [u32; 4] = [3, 3, 1, 11];
const SERVER_TYPE: [u32; 4] = [3, 4, 1, 2];
const SERVER_STATUS: [u32; 4] = [3, 4, 1, 6];
const BACKUP: i32 = 1;
const MASTER: i32 = 2;
const FAULT: i32 = 3;

/// A fleet in which the node `a` holds the group `web`, whose service has two real servers and a sorry server.
struct Fleet {
    node: v1::NodeStatus,
    document: Document,
    status: v1::StatusResponse,
    ipvs: Option<Vec<v1::IpvsService>>,
    indexes: Indexes,
}

fn ip(host: u8) -> IpAddr {
    [192, 0, 2, host].into()
}

fn reason(kind: &str) -> Vec<v1::Reason> {
    vec![v1::Reason { kind: kind.into(), ..Default::default() }]
}

impl Fleet {
    fn new() -> Self {
        let pool = |name, hosts: &[u8]| {
            Pool::new(name, hosts.iter().map(|it| RealServer::new(ip(*it), 80, 1)).collect())
        };
        let server = |host, state: &str| v1::RealServerStatus {
            address: format!("{}:80", ip(host)),
            state: state.into(),
            ..Default::default()
        };
        let service = v1::ServiceStatus {
            name: "http".into(),
            ready: 1,
            real_servers: vec![server(1, "serves"), server(2, "down")],
            sorry: vec![v1::SorryStatus {
                pool: "sorry".into(),
                real_servers: vec![server(9, "stands-by")],
                ..Default::default()
            }],
            ..Default::default()
        };
        let own_pool = Pool { sorry: Some(Sorry::new("sorry")), ..pool("own", &[1, 2]) };
        let mut fleet = Self {
            node: v1::NodeStatus {
                name: "a".into(),
                roles: vec!["director".into()],
                state: "holder".into(),
                ..Default::default()
            },
            document: Document {
                pools: vec![own_pool, pool("sorry", &[9])],
                services: vec![Service::new("http", "web", 80, "own")],
                ..Document::default()
            },
            status: v1::StatusResponse { services: vec![service], ..Default::default() },
            ipvs: Some(Vec::new()),
            indexes: Indexes::default(),
        };
        fleet.prepend_group("web", 100);
        fleet
    }

    fn prepend_group(&mut self, name: &str, host: u8) {
        self.document.vips.insert(0, Vip::new(name, "eth0", host, vec![ip(host)]));
        let status = v1::VipStatus { name: name.into(), holder: "a".into(), ..Default::default() };
        self.status.vips.insert(0, status);
    }

    fn mib(&mut self) -> Mib {
        let Self { node, document, status, ipvs, indexes } = self;
        Mib::new("test".into(), &Sample { node, document, status, ipvs: ipvs.as_deref() }, indexes)
    }

    fn fail_item(&mut self, weight: i32) {
        self.node.tracked.push(v1::TrackedItem {
            result: "failing".into(),
            weight,
            ..Default::default()
        });
    }

    fn stand_by(&mut self, state: &str) {
        (self.status.vips[0].holder, self.node.state) = ("b".into(), state.into());
    }
}

fn walk(mib: &Mib, subtree: &[u32]) -> Vec<(Vec<u32>, Value)> {
    let start = [ROOT.as_slice(), subtree].concat();
    std::iter::successors(mib.get_next(&start), |(oid, _)| mib.get_next(oid))
        .map_while(|(oid, value)| Some((oid.strip_prefix(start.as_slice())?.to_vec(), value)))
        .collect()
}

fn integers(mib: &Mib, column: [u32; 4]) -> Vec<i32> {
    let number = |(_, value)| if let Value::Integer(number) = value { number } else { -1 };
    walk(mib, &column).into_iter().map(number).collect()
}

#[test]
fn walk_ascends_and_agrees_with_get() {
    let mib = Fleet::new().mib();
    let objects = walk(&mib, &[]);
    assert!(objects.len() > 100 && objects.is_sorted_by(|a, b| a.0 < b.0));
    for (position, (oid, value)) in objects.iter().enumerate() {
        let oid = [ROOT.as_slice(), oid].concat();
        assert_eq!(mib.get(&oid).as_ref(), Some(value));
        // A client may start anywhere, also between two objects.
        let between = [oid.as_slice(), &[u32::MAX]].concat();
        let next = mib.get_next(&between).map(|(_, value)| value);
        assert_eq!(mib.get(&between), None);
        assert_eq!(next.as_ref(), objects.get(position + 1).map(|(_, value)| value));
    }
    assert_eq!(mib.get_next(&[1, 3]).unwrap().1, Value::text("test"));
    assert_eq!(mib.get_next(&[1, 4]), None);
}

#[test]
fn state_and_wanted_state_follow_the_status() {
    type Case = (&'static str, fn(&mut Fleet), [i32; 2]);
    #[rustfmt::skip]
    let cases: [Case; 14] = [
        ("holder", |_| {}, [MASTER, MASTER]),
        ("standby", |it| it.stand_by("standby"), [BACKUP, BACKUP]),
        ("drained", |it| it.stand_by("drained"), [BACKUP, BACKUP]),
        ("not ready", |it| it.stand_by("not ready"), [FAULT, BACKUP]),
        ("holds another set", |it| { it.stand_by("holder"); it.fail_item(-5); }, [BACKUP, BACKUP]),
        ("and fails an item", |it| { it.stand_by("holder"); it.fail_item(0); }, [FAULT, BACKUP]),
        ("split", |it| { it.stand_by("holder"); it.status.vips[0].also_on.push("a".into()); }, [MASTER, MASTER]),
        ("left over", |it| { it.stand_by("standby"); it.status.vips[0].also_on.push("a".into()); }, [BACKUP, BACKUP]),
        ("yields", |it| it.status.vips[0].silent = true, [BACKUP, BACKUP]),
        ("claims", |it| {
            (it.status.vips[0].silent, it.status.vips[0].unclaimed_reason) = (true, "soon".into());
        }, [BACKUP, MASTER]),
        ("cannot claim", |it| {
            (it.status.vips[0].silent, it.status.vips[0].verdict) = (true, "down".into());
        }, [FAULT, BACKUP]),
        ("fails everywhere", |it| it.status.vips[0].reasons = reason("tracked-item-fails"), [FAULT, MASTER]),
        ("disconnected", |it| it.status.vips[0].disconnected = true, [FAULT, MASTER]),
        ("trial", |it| {
            it.stand_by("standby");
            it.status.vips[0].trial = Some(v1::VipTrial::default());
        }, [FAULT, BACKUP]),
    ];
    for (name, change, expected) in cases {
        let mut fleet = Fleet::new();
        change(&mut fleet);
        let mib = fleet.mib();
        assert_eq!([STATE, WANTED_STATE].map(|it| integers(&mib, it)).concat(), expected, "{name}");
    }
}

#[test]
fn standby_has_a_fault_while_nobody_holds_for_longer_than_a_failover() {
    type Case = (&'static str, fn(&mut v1::VipStatus), i32);
    #[rustfmt::skip]
    let cases: [Case; 6] = [
        ("no quorum", |it| it.reasons = reason("holder-unknown"), FAULT),
        ("no holder", |it| it.reasons = reason("no-holder"), FAULT),
        ("named set", |it| (it.failover_set, it.reasons) = ("db".into(), reason("no-holder")), FAULT),
        ("another router", |it| it.external_priority = 100, BACKUP),
        ("cut off", |it| it.advertised = true, BACKUP),
        ("cut off in a set", |it| (it.failover_set, it.reasons) = ("db".into(), reason("holder-unknown")), BACKUP),
    ];
    for (name, change, expected) in cases {
        let mut fleet = Fleet::new();
        fleet.stand_by("standby");
        change(&mut fleet.status.vips[0]);
        let states = ["", "", "", "", "b", ""].map(|holder| {
            fleet.status.vips[0].holder = holder.into();
            integers(&fleet.mib(), STATE)[0]
        });
        assert_eq!(states, [BACKUP, BACKUP, expected, expected, BACKUP, BACKUP], "{name}");
    }
}

#[test]
fn weights_change_the_effective_priority() {
    let mut fleet = Fleet::new();
    fleet.fail_item(-20);
    fleet.fail_item(7);
    assert_eq!(integers(&fleet.mib(), [2, 3, 1, 8]), [180]);
}

#[test]
fn stale_tables_keep_their_rows_but_nothing_is_healthy() {
    let mut mib = Fleet::new().mib();
    let health = |mib: &Mib| {
        [STATE, ADDRESS_STATUS, SERVICE_STATUS, SERVER_STATUS].map(|it| integers(mib, it)).concat()
    };
    let has_counters =
        |mib: &Mib| walk(mib, &[]).iter().any(|(_, it)| matches!(it, Value::Counter64(_)));
    assert_eq!((health(&mib), has_counters(&mib)), (vec![MASTER, 1, 1, 1, 2], true));
    mib.mark_stale("stale".into());
    assert_eq!((health(&mib), has_counters(&mib)), (vec![FAULT, 2, 2, 2, 2], false));
}

#[test]
fn rows_keep_their_indexes_when_others_come_and_go() {
    let mut fleet = Fleet::new();
    let name = |index, name| (vec![index], Value::text(name));
    assert_eq!(integers(&fleet.mib(), SERVER_TYPE), [2, 1, 1], "the sorry server is first");
    fleet.prepend_group("db", 101);
    fleet.status.services[0].real_servers.remove(0);
    let mib = fleet.mib();
    assert_eq!(walk(&mib, &NAME), [name(1, "web"), name(2, "db")]);
    let servers: Vec<_> = walk(&mib, &SERVER_TYPE).into_iter().map(|(index, _)| index).collect();
    assert_eq!(servers, [[1, 1], [1, 3]]);
    fleet.document.vips.pop();
    fleet.prepend_group("mail", 102);
    assert_eq!(walk(&fleet.mib(), &NAME), [name(2, "db"), name(3, "mail")]);
}

#[test]
fn node_has_rows_only_for_its_own_groups() {
    let count_rows = |change: fn(&mut Fleet)| {
        let mut fleet = Fleet::new();
        change(&mut fleet);
        let mib = fleet.mib();
        [STATE, SERVICE_STATUS].map(|it| walk(&mib, &it).len())
    };
    assert_eq!(count_rows(|it| it.node.roles.clear()), [0, 0]);
    assert_eq!(count_rows(|it| it.document.vips[0].directors.push("b".into())), [0, 0]);
    assert_eq!(
        count_rows(|it| it.document.vips[0] = Vip::new_routed("web", vec![ip(100)])),
        [0, 1]
    );
}

#[test]
fn large_counters_wrap_and_large_rates_saturate() {
    let mut fleet = Fleet::new();
    let large = (3 << 32) + 5;
    fleet.ipvs = Some(vec![v1::IpvsService {
        protocol: 6,
        address: ip(100).to_string(),
        port: 80,
        statistics: Some(v1::IpvsStatistics {
            packets_in: large,
            bytes_in_per_second: large,
            ..Default::default()
        }),
        ..Default::default()
    }]);
    let mib = fleet.mib();
    let values = [28, 39, 35, 47, 48].map(|column| walk(&mib, &[3, 3, 1, column]).remove(0).1);
    let gauges = [u32::MAX, 5, 3].map(Value::Gauge);
    assert_eq!(values[..2], [Value::Counter32(5), Value::Counter64(large)]);
    assert_eq!(values[2..], gauges);
}
