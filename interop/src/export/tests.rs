use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use lvsmesh_core::model::{
    By, Check, CheckKind, Document, Encapsulation, Exchange, Forwarding, HttpCheck, Listen, Mail,
    MailTls, Method, NewServers, OnFailure, Pattern, Peers, Pool, PoolSource, RealServer, Service,
    Through, TunnelChecksum, Vip,
};
use proptest::prelude::*;

use super::*;
use crate::import::arbitrary;
use crate::import::build_document::ImportSettings;
use crate::import::keepalived::{Files, Source, Text, import};

struct NoIncludes;

impl Files for NoIncludes {
    fn matching(&self, _: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        Err(format!("`{pattern}` is not here"))
    }
}

/// Generates documents with static pools and every forwarding method. They are IPv4-only because neither format has
/// dual-stack services, so such a service would be imported back as two.
fn exportable_documents() -> impl Strategy<Value = Document> {
    arbitrary::document().prop_map(|mut document| {
        for vip in &mut document.vips {
            (vip.failover_set, vip.directors) = Default::default();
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
        let snapshot = document.clone();
        for service in &mut document.services {
            // An IPv6-only service would now listen on all addresses and could conflict with another service's port.
            let is_ipv6_only =
                service.addresses.iter().all(IpAddr::is_ipv6) && !service.addresses.is_empty();
            service.addresses.retain(IpAddr::is_ipv4);
            if is_ipv6_only {
                service.vip.clear();
            }
        }
        document.services.retain(|service| snapshot.vip(&service.vip).is_some());
        let methods = [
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
            service.forwarding = methods[index % methods.len()];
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
        let snapshot = document.clone();
        document.services.retain(|service| listed(&service.pool, &snapshot));
        // A fwmark service has no address, so rules with only such services yield no VIP group.
        if document.services.iter().all(|service| matches!(service.listen, Listen::Mark { .. })) {
            document.services.clear();
        }
        document
    })
}

/// A service on one address, without object names: address (`None` for a fwmark), interface, settings and pool.
type NormalizedService =
    (Option<IpAddr>, String, Service, Vec<RealServer>, HealthSettings, SorrySettings);

type HealthSettings = (Vec<Check>, OnFailure, NewServers);

/// The sorry server, the quorum and the hysteresis.
type SorrySettings = Option<(Option<RealServer>, u32, u32)>;

/// Returns the sorry settings that survive an export. keepalived keeps only the first real server of the sorry pool,
/// with default settings, and limits the quorum to the total weight.
fn exportable_sorry_settings(document: &Document, service: &Service, pool: &Pool) -> SorrySettings {
    let sorry = pool.sorry.as_ref()?;
    let first_real_server = |pool: &Pool| match &pool.source {
        PoolSource::Listed(listed) => listed.first().copied(),
        PoolSource::Discovery(_) => None,
    };
    let real_server =
        pool.sorry_pool().and_then(|name| document.pool(name)).and_then(first_real_server);
    let real_server = real_server.map(|RealServer { address, port, forwarding, .. }| {
        let forwarding = forwarding.filter(|own| *own != service.forwarding);
        RealServer { forwarding, ..RealServer::new(address, port, 1) }
    });
    let PoolSource::Listed(listed) = &pool.source else { panic!("listed above") };
    let total_weight: u64 = listed.iter().map(|it| u64::from(it.weight)).sum();
    let quorum = sorry.quorum.min(u32::try_from(total_weight.max(1)).unwrap_or(u32::MAX));
    Some((real_server, quorum, sorry.hysteresis.min(quorum - 1)))
}

fn normalized_services(document: &Document) -> Vec<NormalizedService> {
    let mut services: Vec<NormalizedService> = document
        .services
        .iter()
        .flat_map(|service| {
            let vip = document.vip(&service.vip).unwrap();
            let pool = document.pool(&service.pool).unwrap();
            let sorry_settings = exportable_sorry_settings(document, service, pool);
            let Pool { source, checks, on_failure, new_servers, .. } = pool;
            let PoolSource::Listed(real_servers) = source else { panic!("listed above") };
            let mut real_servers = real_servers.clone();
            for real_server in &mut real_servers {
                real_server.forwarding =
                    real_server.forwarding.filter(|own| *own != service.forwarding);
            }
            // Command and file checks do not survive the round trip: the operator must add them.
            let exportable_checks = checks
                .iter()
                .filter(|check| !matches!(check.kind, CheckKind::Command | CheckKind::File));
            let mut checks: Vec<Check> = Vec::new();
            for check in exportable_checks {
                let mut check = check.clone();
                check.port =
                    check.port.filter(|port| real_servers.iter().any(|it| it.port != *port));
                // keepalived has no TLS-only or gRPC check, does not verify certificates, always sends GET to the real
                // server's own address, and needs only one success.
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
                    page.path = HttpCheck::encode_path(&page.path);
                }
                if let Some(lookup) =
                    check.lookup.as_mut().filter(|it| it.name.get(1..2) == Some("."))
                {
                    lookup.name = ".".to_owned();
                }
                // keepalived supports only hexadecimal payloads.
                if let Some(Exchange { payload, reply }) = &mut check.exchange {
                    for text in std::iter::once(payload).chain(reply).filter(|it| !it.is_empty()) {
                        *text = format!("0x{}", Pattern::read(text).unwrap());
                    }
                }
                if !checks.contains(&check) {
                    checks.push(check);
                }
            }
            let health_settings = match checks.is_empty() {
                true => (checks, OnFailure::default(), NewServers::default()),
                // keepalived has nothing like `auto`.
                false if *new_servers == NewServers::Auto => (checks, *on_failure, NewServers::Up),
                false => (checks, *on_failure, *new_servers),
            };
            // A fwmark service is not tied to an address or interface.
            let endpoints: Vec<(Option<IpAddr>, String)> = match service.listen {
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
            // keepalived does not mark packets. The export only adds a note about that.
            if let Listen::Mark { marking, .. } = &mut service.listen {
                *marking = None;
            }
            endpoints.into_iter().map(move |(address, interface)| {
                (
                    address,
                    interface,
                    service.clone(),
                    real_servers.clone(),
                    health_settings.clone(),
                    sorry_settings,
                )
            })
        })
        .collect();
    services.sort_by_key(|(address, _, service, ..)| (*address, service.listen.clone()));
    services
}

/// Returns the VIP groups without the settings that one director's keepalived.conf does not preserve.
fn normalized_vip_groups(document: &Document) -> Vec<Vip> {
    let normalize = |vip: &Vip| {
        let mut vip = Vip { name: String::new(), preference: Vec::new(), ..vip.clone() };
        vip.vrrp.priority = 0;
        vip.vrrp.checksum = lvsmesh_core::model::Checksum::default();
        // keepalived has no `coexist` setting, and one gratuitous ARP interval for all groups.
        vip.vrrp.coexist = lvsmesh_core::model::Coexist::default();
        vip.garp.interval = std::time::Duration::ZERO;
        vip.attach = lvsmesh_core::model::Attach::default();
        vip.keep_prefix = false;
        // Without listed peers, keepalived uses multicast.
        if vip.vrrp.peers.listed().is_empty() {
            vip.vrrp.peers = Peers::Multicast;
        }
        // keepalived has no arbiters.
        vip.arbiters.clear();
        vip
    };
    document.vips.iter().map(normalize).collect()
}

/// Returns the mail settings without TLS and authentication, which keepalived does not support.
fn normalized_mail(document: &Document) -> Option<Mail> {
    let mail = document.fleet.notifications.mail.clone()?;
    let port = Some(mail.port());
    let (user, password_file) = (None, None);
    Some(Mail { port, tls: MailTls::None, verify: true, user, password_file, ..mail })
}

fn import_keepalived_conf(text: &str) -> Document {
    let text = Text {
        name: "k".into(),
        path: "k".into(),
        identity: "k".into(),
        text: text.to_owned(),
        replaced: false,
    };
    let names =
        ImportSettings { fleet: "f".into(), interface: None, vrid: None, ..Default::default() };
    let imported = import(&[Source { name: None, text }], &NoIncludes, None, &names);
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    imported.document
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn document_round_trips_through_keepalived_conf(document in exportable_documents()) {
        let text = keepalived::export(&document, None, &keepalived::ExportContext::default()).text;
        let reimported = import_keepalived_conf(&text);
        prop_assert_eq!(normalized_services(&reimported), normalized_services(&document), "{}", text);
        prop_assert_eq!(normalized_vip_groups(&reimported), normalized_vip_groups(&document), "{}", text);
        prop_assert_eq!(normalized_mail(&reimported), normalized_mail(&document), "{}", text);
    }

    #[test]
    fn ipvs_table_round_trips_through_ipvsadm_rules(document in exportable_documents()) {
        let text = ipvsadm::export(&document).text;
        let names = ImportSettings { fleet: "f".into(), interface: Some("eth0".into()), ..Default::default() };
        let reimported = crate::import::ipvsadm::import("rules", &text, &names);
        let expected = ipvsadm::table(&document);
        prop_assert!(!reimported.report.has_loss(), "{}\n{}", text, reimported.report.text());
        prop_assert_eq!(ipvsadm::table(&reimported.document), expected);
    }
}

#[test]
fn exports_for_two_directors_differ_only_in_router_id_and_priority() {
    let mut document = Document::default();
    document.fleet.name = "f".into();
    document.vips.push(sample_vip_group());
    let export_for = |node: &str| {
        keepalived::export(&document, Some(node), &keepalived::ExportContext::default()).text
    };
    insta::assert_snapshot!("keepalived_of_lvs_1", export_for("lvs-1"));
    let second = export_for("lvs-2").replace("router_id lvs-2", "router_id lvs-1");
    assert_eq!(second.replace("priority 99", "priority 100"), export_for("lvs-1"));
}

#[test]
fn real_server_with_port_0_is_exported_with_the_port_of_each_service() {
    let server = |last_octet| vec![RealServer::new([192, 168, 3, last_octet].into(), 0, 1)];
    let sorry = Some(lvsmesh_core::model::Sorry::new("spare"));
    let document = Document {
        vips: vec![sample_vip_group()],
        pools: vec![Pool { sorry, ..Pool::new("web", server(3)) }, Pool::new("spare", server(9))],
        services: vec![
            Service::new("http", "web", 80, "web"),
            Service::new("https", "web", 443, "web"),
        ],
        ..Document::default()
    };
    let text = keepalived::export(&document, None, &keepalived::ExportContext::default()).text;
    for port in [80, 443] {
        assert!(text.contains(&format!("real_server 192.168.3.3 {port} {{")), "{text}");
        assert!(text.contains(&format!("sorry_server 192.168.3.9 {port}\n")), "{text}");
    }
}

fn sample_vip_group() -> Vip {
    let mut vip = Vip::new("web", "eth0", 51, vec!["192.168.3.100".parse().unwrap()]);
    vip.preference = vec!["lvs-1".into(), "lvs-2".into()];
    vip.vrrp.priority = 100;
    vip.vrrp.auth = Some(lvsmesh_core::model::Auth::Pass("a b#".into()));
    vip
}

#[test]
fn setting_unsupported_by_keepalived_is_reported_in_a_note() {
    let mut document = Document::default();
    document.vips.push(sample_vip_group());
    document.pools.push(Pool {
        min_healthy: 2,
        ..Pool::new("web", vec![RealServer::new("10.0.0.1".parse().unwrap(), 80, 1)])
    });
    document.services.push(Service::new("web", "web", 80, "web"));
    let exported = keepalived::export(&document, None, &keepalived::ExportContext::default());
    assert_eq!(exported.notes, ["pool web: keepalived has no min_healthy"]);
    assert!(exported.text.contains("# pool web: keepalived has no min_healthy"));
    let table = ipvsadm::table(&document);
    let destinations: Vec<SocketAddr> =
        table.values().flat_map(|service| service.destinations.keys().copied()).collect();
    assert_eq!(destinations, [SocketAddr::from(([10, 0, 0, 1], 80))]);
}

#[test]
fn sync_daemon_uses_the_directors_own_interface_name() {
    use lvsmesh_core::model::Sync;

    let mut document = Document::default();
    document.fleet.ipvs.sync = Some(Sync {
        interface: "eth0".into(),
        id: 7,
        group: Sync::GROUP,
        port: Sync::PORT,
        ttl: 1,
        maxlen: None,
    });
    let agent = toml::from_str("interfaces.eth0 = 'ens18'").unwrap();
    let text = keepalived::export(
        &document,
        None,
        &keepalived::ExportContext { agent, ..Default::default() },
    )
    .text;
    assert!(text.contains("lvs_sync_daemon ens18 "), "{text}");
}

fn export_groups(vips: &[Vip], agent: &str, numbered: &[&str]) -> Exported {
    let document = Document { vips: vips.to_vec(), ..Document::default() };
    let context = keepalived::ExportContext {
        agent: toml::from_str(agent).unwrap(),
        numbered_interfaces: numbered.iter().map(ToString::to_string).collect(),
        ..Default::default()
    };
    keepalived::export(&document, None, &context)
}

fn weighted_script(weight: i32) -> String {
    format!("track.script.app = {{ command = ['true'], weight = {weight} }}")
}

#[test]
fn weights_are_exported_with_preemption() {
    assert!(export_groups(&[sample_vip_group()], "", &[]).text.contains("nopreempt"));
    let unranked = Vip { preference: Vec::new(), ..sample_vip_group() };
    for (vip, fails_back) in [(sample_vip_group(), true), (unranked, false)] {
        let text = export_groups(&[vip], &weighted_script(-2), &[]).text;
        assert!(!text.contains("nopreempt"), "{text}");
        assert_eq!(text.contains("will fail back"), fails_back, "{text}");
    }
}

#[test]
fn priorities_leave_room_for_the_weights() {
    for (priority, weight, expected) in
        [(100, 20, 100), (254, 20, 234), (1, -20, 23), (100, -254, 254)]
    {
        let mut vip = sample_vip_group();
        vip.vrrp.priority = priority;
        let text = export_groups(&[vip], &weighted_script(weight), &[]).text;
        assert!(text.contains(&format!(" priority {expected}\n")), "{text}");
    }
}

#[test]
fn unnumbered_group_is_advertised_on_a_numbered_link() {
    let bare = [Vip {
        name: "bare".into(),
        interface: "eth2".into(),
        unnumbered: true,
        addresses: vec!["203.0.113.1".parse().unwrap()],
        ..sample_vip_group()
    }];
    let outline = |exported: Exported| {
        let is_shown = |line: &&str| {
            ["interface", "virtual_router_id", "203."].iter().any(|it| line.starts_with(it))
        };
        exported.text.lines().map(str::trim).filter(is_shown).collect::<Vec<_>>().join(", ")
    };
    let moved = "interface eth0, virtual_router_id 51, 203.0.113.1/32 dev eth2";
    let tracked = "track.interface.link = { interface = 'eth0', mandatory = true }";
    assert_eq!(outline(export_groups(&bare, tracked, &[])), moved);
    assert_eq!(outline(export_groups(&bare, "", &["eth0"])), moved);
    assert_eq!(outline(export_groups(&bare, "interfaces.lan = 'eth0'", &["lan"])), moved);
    let mut both = [bare[0].clone(), sample_vip_group()];
    assert_eq!(outline(export_groups(&both, "", &[])), moved);

    both[1].failover_set = lvsmesh_core::model::SetName::new("db");
    assert!(outline(export_groups(&both, "", &[])).contains(&moved.replace("51", "52")));
    assert!(outline(export_groups(&bare, "", &["eth0", "eth2"])).starts_with("interface eth2"));
    assert!(export_groups(&bare, "", &[]).text.contains("unless eth2 has an address"));
}

#[test]
fn tracked_port_becomes_a_script_that_connects() {
    let tracked = "track.port.db = { address = '[::1]:5432', fall = 5, weight = -20 }";
    let text = export_groups(&[sample_vip_group()], tracked, &[]).text;
    for part in ["vrrp_script port_db", "</dev/tcp/::1/5432", "fall 5", "port_db weight -20"] {
        assert!(text.contains(part), "{part} is not in:\n{text}");
    }
}

#[test]
fn ipvsadm_rules_have_servers_that_start_as_down() {
    let vip = sample_vip_group();
    let pool = Pool {
        new_servers: NewServers::Down,
        checks: vec![Check::new(CheckKind::Tcp)],
        ..Pool::new("web", vec![RealServer::new([192, 0, 2, 3].into(), 80, 2)])
    };
    let document = Document {
        services: vec![Service::new("web", &vip.name, 80, "web")],
        vips: vec![vip],
        pools: vec![pool],
        ..Document::default()
    };
    let text = ipvsadm::export(&document).text;
    assert!(text.contains("-r 192.0.2.3:80 -g -w 2"), "{text}");
}
