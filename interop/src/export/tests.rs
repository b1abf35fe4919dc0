use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use lvsmesh_core::model::{
    By, Check, CheckKind, Document, Encapsulation, Exchange, Forwarding, Listen, Mail, MailTls,
    Method, NewServers, OnFailure, Pattern, Peers, Pool, PoolSource, RealServer, Service, Through,
    TunnelChecksum, Vip,
};
use proptest::prelude::*;

use super::*;
use crate::import::arbitrary;
use crate::import::build_document::Names;
use crate::import::keepalived::{Files, Source, Text, import};

struct Alone;

impl Files for Alone {
    fn matching(&self, _: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        Err(format!("`{pattern}` is not here"))
    }
}

/// Documents with every kind of forwarding, real servers listed. Of IPv4: neither form has one service for two families, so that a group of
/// both comes back as two services.
fn documents() -> impl Strategy<Value = Document> {
    arbitrary::document().prop_map(|mut document| {
        for vip in &mut document.vips {
            let excluded = vip.addresses[vip.advertised().len()..].iter();
            vip.excluded = excluded.filter(|address| address.is_ipv4()).count();
            vip.addresses.retain(IpAddr::is_ipv4);
            vip.excluded = vip.excluded.min(vip.addresses.len().saturating_sub(1));
            if let Peers::Unicast(listed) = &mut vip.vrrp.peers {
                listed.fill("198.51.100.7".parse().unwrap());
            }
        }
        document.vips.retain(|vip| !vip.addresses.is_empty() && !vip.is_routed());
        for pool in &mut document.pools {
            if let PoolSource::Listed(listed) = &mut pool.source {
                listed.retain(|it| it.address.is_ipv4());
            }
        }
        let vips: BTreeSet<String> = document.vips.iter().map(|vip| vip.name.clone()).collect();
        document.services.retain(|service| vips.contains(&service.vip));
        let copy = document.clone();
        for service in &mut document.services {
            // What was on IPv6 alone is on every address: the port may be another service's there.
            let alone =
                service.addresses.iter().all(IpAddr::is_ipv6) && !service.addresses.is_empty();
            service.addresses.retain(IpAddr::is_ipv4);
            if alone {
                service.vip.clear();
            }
        }
        document.services.retain(|service| copy.vip(&service.vip).is_some());
        let kinds = [
            Forwarding::Dr,
            Forwarding::Nat,
            Forwarding::Tunnel(Encapsulation::Ipip),
            Forwarding::Tunnel(Encapsulation::Gue {
                port: 6080,
                checksum: TunnelChecksum::Remcsum,
            }),
            Forwarding::Tunnel(Encapsulation::Gre { checksum: TunnelChecksum::Csum }),
        ];
        for (index, service) in document.services.iter_mut().enumerate() {
            service.forwarding = kinds[index % kinds.len()];
        }
        // ipvsadm reads thresholds as signed numbers.
        for pool in &mut document.pools {
            if let PoolSource::Listed(listed) = &mut pool.source {
                for it in listed {
                    it.upper_threshold /= 2;
                    it.lower_threshold /= 2;
                }
            }
        }
        let listed = |name: &str, document: &Document| {
            document.pool(name).is_some_and(|pool| match &pool.source {
                PoolSource::Listed(listed) => !listed.is_empty(),
                PoolSource::Discovery(_) => false,
            })
        };
        let copy = document.clone();
        document.services.retain(|service| listed(&service.pool, &copy));
        // A mark has no address: rules that have nothing else make no VIP group for it.
        if document.services.iter().all(|service| matches!(service.listen, Listen::Mark { .. })) {
            document.services.clear();
        }
        document
    })
}

/// What a service is on one address, whatever its objects are called: its interface, settings and pool. A mark has no address.
type Meaning = (Option<IpAddr>, String, Service, Vec<RealServer>, Checked, Instead);

type Checked = (Vec<Check>, OnFailure, NewServers);

/// The sorry server, the quorum and the hysteresis.
type Instead = Option<(Option<RealServer>, u32, u32)>;

/// Of the pool that stands in keepalived has the first real server, which has every default; and it knows what quorum can be reached.
fn instead(document: &Document, service: &Service, pool: &Pool) -> Instead {
    let sorry = pool.sorry.as_ref()?;
    let first = |pool: &Pool| match &pool.source {
        PoolSource::Listed(listed) => listed.first().copied(),
        PoolSource::Discovery(_) => None,
    };
    let real_server = pool.sorry_pool().and_then(|name| document.pool(name)).and_then(first);
    let real_server = real_server.map(|RealServer { address, port, forwarding, .. }| {
        let forwarding = forwarding.filter(|own| *own != service.forwarding);
        RealServer { forwarding, ..RealServer::new(address, port, 1) }
    });
    let PoolSource::Listed(listed) = &pool.source else { panic!("listed above") };
    let all: u64 = listed.iter().map(|it| u64::from(it.weight)).sum();
    let quorum = sorry.quorum.min(u32::try_from(all.max(1)).unwrap_or(u32::MAX));
    Some((real_server, quorum, sorry.hysteresis.min(quorum - 1)))
}

fn meanings(document: &Document) -> Vec<Meaning> {
    let mut all: Vec<Meaning> = document
        .services
        .iter()
        .flat_map(|service| {
            let vip = document.vip(&service.vip).unwrap();
            let pool = document.pool(&service.pool).unwrap();
            let instead = instead(document, service, pool);
            let Pool { source, checks, on_failure, new_servers, .. } = pool;
            let PoolSource::Listed(listed) = source else { panic!("listed above") };
            let mut listed = listed.clone();
            for real_server in &mut listed {
                real_server.forwarding =
                    real_server.forwarding.filter(|own| *own != service.forwarding);
            }
            // Of programs and files it is said that somebody has to write them down.
            let known = checks
                .iter()
                .filter(|check| !matches!(check.kind, CheckKind::Command | CheckKind::File));
            let mut checks: Vec<Check> = Vec::new();
            for check in known {
                let mut check = check.clone();
                check.port = check.port.filter(|port| listed.iter().any(|it| it.port != *port));
                // keepalived makes no handshake alone, looks at no certificate, asks by GET at the real server's own address, and takes one success for enough.
                if check.kind == CheckKind::Tls || check.kind.is_grpc() {
                    (check.kind, check.host, check.service) = (CheckKind::Tcp, None, None);
                }
                check.verify = check.kind != CheckKind::Https;
                check.rise = 1;
                check.through = Through::Address;
                (check.by, check.source) = (By::Director, None);
                if let Some(page) = &mut check.page {
                    page.method = Method::Get;
                    page.http2 = false;
                    page.headers.clear();
                }
                // It knows digits alone.
                if let Some(Exchange { payload, reply }) = &mut check.exchange {
                    for text in std::iter::once(payload).chain(reply).filter(|it| !it.is_empty()) {
                        *text = format!("0x{}", Pattern::read(text).unwrap());
                    }
                }
                if !checks.contains(&check) {
                    checks.push(check);
                }
            }
            let checked = match checks.is_empty() {
                true => (checks, OnFailure::default(), NewServers::default()),
                false => (checks, *on_failure, *new_servers),
            };
            // A mark belongs to any group.
            let places: Vec<(Option<IpAddr>, String)> = match service.listen {
                Listen::Port { .. } => {
                    service.served(vip).map(|it| (Some(it), vip.interface.clone())).collect()
                }
                Listen::Mark { .. } => vec![(None, String::new())],
            };
            let mut service = Service {
                name: String::new(),
                vip: String::new(),
                addresses: Vec::new(),
                pool: String::new(),
                ..service.clone()
            };
            service.persistence.prefix = 128;
            // The export says that somebody else has to mark.
            if let Listen::Mark { marking, .. } = &mut service.listen {
                *marking = None;
            }
            places.into_iter().map(move |(address, interface)| {
                (address, interface, service.clone(), listed.clone(), checked.clone(), instead)
            })
        })
        .collect();
    all.sort_by_key(|(address, _, service, ..)| (*address, service.listen.clone()));
    all
}

/// Groups without names, priorities, preferences, arbiters and ways to attach, which one director's file does not have.
fn groups(document: &Document) -> Vec<Vip> {
    let bare = |vip: &Vip| {
        let mut vip = Vip { name: String::new(), preference: Vec::new(), ..vip.clone() };
        vip.vrrp.priority = 0;
        vip.vrrp.checksum = lvsmesh_core::model::Checksum::default();
        // It has no word for the one, and one pace for all groups.
        vip.vrrp.coexist = lvsmesh_core::model::Coexist::default();
        vip.garp.interval = std::time::Duration::ZERO;
        vip.attach = lvsmesh_core::model::Attach::default();
        // keepalived asks nobody.
        vip.arbiters.clear();
        vip
    };
    document.vips.iter().map(bare).collect()
}

/// Without encryption and whoever the server knows: keepalived has no words for them.
fn mail(document: &Document) -> Option<Mail> {
    let mail = document.fleet.notifications.mail.clone()?;
    let port = Some(mail.port());
    let (user, password_file) = (None, None);
    Some(Mail { port, tls: MailTls::None, verify: true, user, password_file, ..mail })
}

fn read_back(text: &str) -> Document {
    let text = Text {
        name: "k".into(),
        path: "k".into(),
        identity: "k".into(),
        text: text.to_owned(),
        replaced: false,
    };
    let names = Names { fleet: "f".into(), interface: None, vrid: None };
    let made = import(&[Source { name: None, text }], &Alone, None, &names);
    assert!(!made.report.has_loss(), "{}", made.report.text());
    made.document
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_document_comes_back_from_keepalived(document in documents()) {
        let text = keepalived::export(&document, None, &keepalived::Known::default()).text;
        let back = read_back(&text);
        prop_assert_eq!(meanings(&back), meanings(&document), "{}", text);
        prop_assert_eq!(groups(&back), groups(&document), "{}", text);
        prop_assert_eq!(mail(&back), mail(&document), "{}", text);
    }

    #[test]
    fn a_table_comes_back_from_ipvsadm(document in documents()) {
        let text = ipvsadm::export(&document).text;
        let names = Names { fleet: "f".into(), interface: Some("eth0".into()), vrid: None };
        let back = crate::import::ipvsadm::import("rules", &text, &names);
        let wanted = ipvsadm::table(&document);
        prop_assert!(!back.report.has_loss(), "{}\n{}", text, back.report.text());
        prop_assert_eq!(ipvsadm::table(&back.document), wanted);
    }
}

#[test]
fn two_directors_files_differ_in_name_and_priority() {
    let mut document = Document::default();
    document.fleet.name = "f".into();
    document.vips.push(reference_vip());
    let of =
        |node: &str| keepalived::export(&document, Some(node), &keepalived::Known::default()).text;
    insta::assert_snapshot!("keepalived_of_lvs_1", of("lvs-1"));
    let second = of("lvs-2").replace("router_id lvs-2", "router_id lvs-1");
    assert_eq!(second.replace("priority 99", "priority 100"), of("lvs-1"));
}

fn reference_vip() -> Vip {
    let vrrp = lvsmesh_core::model::Vrrp {
        virtual_mac: false,
        vrid: 51,
        version: lvsmesh_core::model::VrrpVersion::V2,
        advert_interval: std::time::Duration::from_secs(1),
        priority: 100,
        auth: Some(lvsmesh_core::model::Auth::Pass("a \"b#".into())),
        checksum: lvsmesh_core::model::Checksum::default(),
        coexist: lvsmesh_core::model::Coexist::default(),
        peers: Peers::Multicast,
    };
    Vip {
        prefixes: std::collections::BTreeMap::new(),
        unnumbered: false,
        probe: true,
        routes: Vec::new(),
        rules: Vec::new(),
        name: "web".into(),
        addresses: vec!["192.168.3.100".parse().unwrap()],
        interface: "eth0".into(),
        excluded: 0,
        attach: lvsmesh_core::model::Attach::default(),
        garp: lvsmesh_core::model::Garp::default(),
        arbiters: Vec::new(),
        preference: vec!["lvs-1".into(), "lvs-2".into()],
        vrrp,
        routed: Default::default(),
    }
}

#[test]
fn what_keepalived_cannot_say_is_said() {
    let mut document = Document::default();
    document.vips.push(reference_vip());
    document.pools.push(Pool {
        min_healthy: 2,
        ..Pool::new("web", vec![RealServer::new("10.0.0.1".parse().unwrap(), 80, 1)])
    });
    document.services.push(Service::new("web", "web", 80, "web"));
    let exported = keepalived::export(&document, None, &keepalived::Known::default());
    assert_eq!(exported.notes, ["pool web: keepalived has no min_healthy"]);
    assert!(exported.text.contains("# pool web: keepalived has no min_healthy"));
    let table = ipvsadm::table(&document);
    let destinations: Vec<SocketAddr> =
        table.values().flat_map(|service| service.destinations.keys().copied()).collect();
    assert_eq!(destinations, [SocketAddr::from(([10, 0, 0, 1], 80))]);
}
