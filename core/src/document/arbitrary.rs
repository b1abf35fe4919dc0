//! Proptest strategies for valid documents. Other crates include this file next to a `model` module.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;

use super::model::{
    Attach, Auth, By, Check, CheckKind, Checksum, Coexist, ConsulAgent, ConsulSource, Discovery,
    DnsRecord, DnsSource, DnsZone, Document, Engine, EtcdSource, Exchange, Failback, FileSource,
    Fleet, Forwarding, Garp, Guard, Header, HeaderValue, HttpCheck, HttpSource, Ipvs,
    KubernetesSource, Listen, Lookup, Mail, MailTls, Marking, Method, NacosSource, NewServers,
    NoQuorum, Notifications, OnFailure, Peers, Persistence, Pool, PoolSource, PortRange, Protocol,
    Publication, RealServer, RecordType, Registry, Routed, Scheduler, SchedulerFlag, Service,
    SetName, Sorry, Statuses, Through, TlsFiles, Unserved, Vip, Vrrp, VrrpVersion, Webhook,
    WebhookFormat, WebhookUrl,
};

/// Generates a valid document.
pub(crate) fn document() -> impl Strategy<Value = Document> {
    let vips = proptest::collection::vec(vip(), 0..4);
    // Pools with the same port can be each other's sorry pools.
    let same_port =
        (1..=u16::MAX).prop_flat_map(|port| proptest::collection::vec(pool(port), 0..4));
    let different_ports = proptest::collection::vec((1..=u16::MAX).prop_flat_map(pool), 0..4);
    let pools = prop_oneof![same_port, different_ports];
    (vips, pools).prop_flat_map(|(vips, pools)| {
        let services = (0..vips.len().min(pools.len()) * 2)
            .map(|_| service(vips.len(), pools.len()))
            .collect::<Vec<_>>();
        let fleet =
            (name(), select(&NoQuorum::ALL[..]), failback(), notifications(), publications());
        (Just(vips), Just(pools), services, fleet).prop_map(|(vips, pools, services, fleet)| {
            assemble_document(vips, pools, services, fleet)
        })
    })
}

type FleetSettings = (String, NoQuorum, Failback, Notifications, Vec<Publication>);

/// Builds a document from generated parts, making names unique and references valid.
fn assemble_document(
    mut vips: Vec<Vip>,
    pools: Vec<(u16, Pool)>,
    services: Vec<(usize, usize, Service)>,
    (fleet, no_quorum, failback, notifications, mut publish): FleetSettings,
) -> Document {
    for (index, vip) in (0u8..).zip(&mut vips) {
        vip.name = format!("{}-{index}", vip.name);
        vip.vrrp.vrid = vip.vrrp.vrid.wrapping_add(index).max(1);
        if no_quorum != NoQuorum::Strict {
            vip.vrrp.priority = vip.vrrp.priority.max(2);
        }
        if matches!(no_quorum, NoQuorum::Auto | NoQuorum::VrrpFallback) {
            vip.failover_set = SetName::new(["default", "db", "mail"][vip.addresses.len() % 3]);
        }
        if vip.arbiters.len().is_multiple_of(3) {
            // The shared name gives each set a director.
            vip.directors = vip.preference.clone();
            vip.directors.push("shared-by-all-groups".to_owned());
        }
        vip.interface = format!("{}{index}", vip.interface);
        for (last, address) in (0u8..).zip(&mut vip.addresses) {
            *address = match address {
                IpAddr::V4(_) => IpAddr::from([192, 0, index, last]),
                IpAddr::V6(_) => IpAddr::from([0xfd00, 0, 0, 0, 0, 0, index.into(), last.into()]),
            };
        }
    }
    let (ports, mut pools): (Vec<_>, Vec<_>) = pools.into_iter().unzip();
    for (index, pool) in pools.iter_mut().enumerate() {
        pool.name = format!("{}-{index}", pool.name);
    }
    for index in 0..pools.len() {
        let next = pools.get(index + 1).filter(|_| ports[index] == ports[index + 1]);
        let next = next.map(|next| next.name.clone());
        let sorry = pools[index].sorry.take();
        pools[index].sorry = sorry.map(|sorry| Sorry { pool: next, ..sorry });
    }
    let mut unique_services: Vec<Service> = Vec::new();
    for (index, (vip, pool, mut service)) in services.into_iter().enumerate() {
        service.name = format!("{}-{index}", service.name);
        service.vip.clone_from(&vips[vip].name);
        service.pool.clone_from(&pools[pool].name);
        match &mut service.listen {
            Listen::Port { port, .. } => *port = ports[pool],
            Listen::Mark { mark, .. } => *mark += u32::try_from(index).unwrap(),
        }
        if !service.addresses.is_empty() {
            // Listen on every second address of the group.
            let listed = vips[vip].addresses.iter().skip(index % 2).step_by(2);
            service.addresses = listed.copied().collect();
        }
        let served: Vec<IpAddr> = service.served(&vips[vip]).collect();
        let is_disjoint = |other: &Service| {
            (&other.vip, &other.listen) != (&service.vip, &service.listen)
                || other.served(&vips[vip]).all(|address| !served.contains(&address))
        };
        if unique_services.iter().all(is_disjoint) {
            unique_services.push(service);
        }
    }
    // Make every second group routed, if its services allow it.
    for vip in vips.iter_mut().skip(1).step_by(2) {
        let mut served = unique_services.iter().filter(|service| service.vip == vip.name);
        if served.all(|it| {
            it.scheduler == Scheduler::Mh
                && it.forwarding != Forwarding::Nat
                && it.persistence.timeout.is_zero()
        }) {
            let unserved = Unserved::ALL[vip.addresses.len() % 2];
            let warm_up = (vip.excluded > 0).then_some(vip.garp.interval);
            let routed = Routed { directors: vip.preference.clone(), unserved, warm_up };
            *vip = Vip { routed, ..Vip::new_routed(&vip.name, vip.addresses.clone()) };
        }
    }
    let ipvs = Ipvs::default();
    // Publish a third of the services to each kind of registry.
    let names = || unique_services.iter().map(|service| service.name.clone());
    for (offset, publication) in publish.iter_mut().enumerate() {
        publication.services = names().skip(offset).step_by(3).collect();
    }
    let fleet = Fleet { name: fleet, no_quorum, failback, ipvs, notifications, publish };
    Document { fleet, vips, pools, services: unique_services }
}

fn failback() -> impl Strategy<Value = Failback> {
    prop_oneof![
        Just(Failback::Never),
        (1_000..=86_400_000_u64).prop_map(|ms| Failback::Delayed(Duration::from_millis(ms))),
        Just(Failback::Immediate),
    ]
}

fn notifications() -> impl Strategy<Value = Notifications> {
    let server = select(&["mail.example.org", "localhost", "192.0.2.25", "2001:db8::25"][..]);
    let address = || "[a-z]{1,9}@[a-z]{1,9}\\.org";
    let to = proptest::collection::btree_set(address(), 1..4);
    let transport =
        (select(&MailTls::ALL[..]), option::of(1..=u16::MAX), any::<bool>(), 1..300_u64);
    let mail = (to, address(), server, transport, option::of(Just("lvs-1")));
    let mail = mail.prop_map(|(to, from, server, (tls, port, verify, seconds), login_name)| {
        let is_plaintext = tls == MailTls::None;
        let user = login_name.filter(|_| !is_plaintext).map(str::to_owned);
        Mail {
            to: to.into_iter().collect(),
            from,
            server: server.to_owned(),
            port,
            tls,
            verify: verify || is_plaintext,
            password_file: user.as_ref().map(|user| format!("/etc/{user}")),
            user,
            helo: login_name.map(str::to_owned),
            timeout: Duration::from_secs(seconds),
        }
    });
    let webhook = |url: WebhookUrl| {
        any::<bool>().prop_map(move |verify| Webhook {
            token_file: verify.then(|| "/etc/token".to_owned()),
            verify: verify || url.as_str().starts_with("http:"),
            url: url.clone(),
            format: WebhookFormat::Json,
            tls: TlsFiles::default(),
        })
    };
    let webhooks = (
        option::of(webhook(WebhookUrl::Inline("http://example.org/events".into()))),
        option::of(webhook(WebhookUrl::File("/etc/chat".into()))),
        option::of(webhook(WebhookUrl::Inline("https://example.org/events".into()))),
    );
    (option::of(mail), webhooks.prop_map(|(a, b, c)| [a, b, c].into_iter().flatten().collect()))
        .prop_map(|(mail, webhooks)| Notifications { mail, webhooks })
}

/// Generates at most one publication per kind of registry, without services.
fn publications() -> impl Strategy<Value = Vec<Publication>> {
    let ttl = || (10_000..=3_600_000_u64).prop_map(Duration::from_millis);
    let tags = proptest::collection::btree_set("[a-z=.]{1,9}", 0..3);
    let connection = ("https?://[a-z]{1,9}(:8501)?", option::of("/[a-z]{0,9}"), any::<bool>());
    let consul = (tags, connection).prop_map(|(tags, (url, token_file, verify))| {
        let (tags, verify) = (tags.into_iter().collect(), verify || !url.starts_with("https:"));
        Registry::Consul(ConsulAgent { url, tags, token_file, verify, tls: TlsFiles::default() })
    });
    let zone =
        ("([a-z0-9-]{1,9}\\.){0,3}[a-z]{1,9}\\.?", 1u8..224, 1u16.., option::of("/[a-z]{0,9}"));
    let dns = zone.prop_map(|(zone, last, port, key_file)| {
        let server = SocketAddr::from(([192, 0, 2, last], port));
        Registry::Dns(DnsZone { zone, server, key_file })
    });
    let etcd = etcd().prop_map(Registry::Etcd);
    let publication = |registry, ttl| Publication { registry, services: Vec::new(), ttl };
    let all = (consul, ttl(), dns, ttl(), etcd, ttl()).prop_map(move |(a, b, c, d, e, f)| {
        vec![publication(a, b), publication(c, d), publication(e, f)]
    });
    (all, 0usize..=3).prop_map(|(all, count)| all.into_iter().take(count).collect())
}

fn name() -> impl Strategy<Value = String> {
    "[a-z0-9-]{1,20}"
}

fn vip() -> impl Strategy<Value = Vip> {
    let preference = proptest::collection::btree_set(name(), 0..4);
    (
        name(),
        proptest::collection::vec(select(&[ANY_V4, ANY_V6][..]), 1..=20),
        option::of(select(&[ANY_V4, ANY_V6][..])),
        "[a-z]{1,10}",
        preference.prop_map(|names| names.into_iter().collect()),
        (select(&Attach::ALL[..2]), vrrp(), 0usize..3, garp(), arbiters()),
    )
        .prop_map(
            |(
                name,
                mut addresses,
                single_family,
                interface,
                preference,
                (attach, mut vrrp, excluded, garp, arbiters),
            )| {
                if let Some(single_family) = single_family {
                    addresses.fill(single_family);
                }
                let excluded = excluded.min(addresses.len() - 1);
                let advertised = &addresses[..addresses.len() - excluded];
                if let Peers::Unicast(listed) = &mut vrrp.peers {
                    let (v4, v6) = (IpAddr::from([198, 51, 100, 7]), "fd02::7".parse().unwrap());
                    listed.fill(if advertised.iter().all(IpAddr::is_ipv6) { v6 } else { v4 });
                }
                if advertised.iter().all(IpAddr::is_ipv6) {
                    vrrp.version = VrrpVersion::V3;
                    vrrp.auth = None;
                    vrrp.checksum = Checksum::Pseudo;
                    vrrp.advert_interval = vrrp.advert_interval.min(Duration::from_secs(40));
                }
                let defaults = Vip::new(&name, &interface, vrrp.vrid, addresses);
                Vip { excluded, attach, preference, garp, vrrp, arbiters, ..defaults }
            },
        )
}

fn arbiters() -> impl Strategy<Value = Vec<IpAddr>> {
    proptest::collection::btree_set(
        (1u8..=254).prop_map(|last| IpAddr::from([203, 0, 113, last])),
        0..=8,
    )
    .prop_map(|set| set.into_iter().collect())
}

/// Placeholder addresses, which `assemble_document` replaces with unique ones.
const ANY_V4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const ANY_V6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

fn vrrp() -> impl Strategy<Value = Vrrp> {
    let v2 = (1u64..=255, option::of("[ -~]{1,8}")).prop_map(|(seconds, pass)| {
        (VrrpVersion::V2, Duration::from_secs(seconds), pass.map(Auth::Pass), Checksum::Pseudo)
    });
    let v3 = (1u64..=4095, select(&Checksum::ALL[..])).prop_map(|(centis, checksum)| {
        (VrrpVersion::V3, Duration::from_millis(centis * 10), None, checksum)
    });
    let peers = option::of(0usize..2).prop_map(|listed| match listed {
        None => Peers::Multicast,
        Some(count) => Peers::Unicast(vec![ANY_V4; count]),
    });
    let coexist = select(&Coexist::ALL[..]);
    (1u8..=255, 1u8..=254, prop_oneof![v2, v3], peers, coexist).prop_map(
        |(vrid, priority, (version, advert_interval, auth, checksum), peers, coexist)| Vrrp {
            virtual_mac: false,
            interface: None,
            sources: Vec::new(),
            vrid,
            version,
            advert_interval,
            priority,
            auth,
            checksum,
            coexist,
            peers,
        },
    )
}

fn garp() -> impl Strategy<Value = Garp> {
    (1u8..=100, 0u64..=86_400, 0u64..=1000).prop_map(|(repeat, refresh, interval)| Garp {
        repeat,
        refresh: Duration::from_secs(refresh),
        interval: Duration::from_millis(interval),
    })
}

fn pool(port: u16) -> impl Strategy<Value = (u16, Pool)> {
    let guard = (0u64..=3600, 0u64..=86_400).prop_map(|(hold_back, drain)| Guard {
        hold_back: Duration::from_secs(hold_back),
        drain: Duration::from_secs(drain),
    });
    (
        name(),
        pool_source(port),
        guard,
        pool_with_checks(),
        0u32..=65_535,
        option::of(sorry_settings()),
    )
        .prop_map(move |(name, source, guard, checked, min_healthy, sorry)| {
            let is_discovered = matches!(source, PoolSource::Discovery(_));
            let guard = if is_discovered { guard } else { Guard::default() };
            (port, Pool { name, source, guard, min_healthy, sorry, ..checked })
        })
}

/// Generates a pool with distinct health checks. Without checks, the settings that need them keep their defaults.
fn pool_with_checks() -> impl Strategy<Value = Pool> {
    let generated_checks = proptest::collection::vec(check(), 0..3);
    let slow_start = option::of((5_000..=3_600_000_u64).prop_map(Duration::from_millis));
    let settings = (
        generated_checks,
        select(&OnFailure::ALL[..]),
        select(&NewServers::ALL[..]),
        slow_start,
        any::<bool>(),
    );
    settings.prop_map(|(checks, on_failure, new_servers, slow_start, suspect)| {
        let empty_pool = Pool::new("", Vec::new());
        if checks.is_empty() {
            return empty_pool;
        }
        let mut distinct: Vec<Check> = Vec::new();
        for check in checks {
            if !distinct.contains(&check) {
                distinct.push(check);
            }
        }
        Pool { checks: distinct, on_failure, new_servers, slow_start, suspect, ..empty_pool }
    })
}

/// Generates sorry pool settings without a pool name.
fn sorry_settings() -> impl Strategy<Value = Sorry> {
    let quorum = prop_oneof![1u32..4, 1..=i32::MAX as u32];
    let settings = quorum.prop_flat_map(|quorum| (Just(quorum), 0..quorum));
    settings.prop_map(|(quorum, hysteresis)| Sorry { pool: None, quorum, hysteresis })
}

fn pool_source(port: u16) -> impl Strategy<Value = PoolSource> {
    let settings = (0u32..=i32::MAX as u32, any::<[u32; 2]>(), option::of(Just(Forwarding::Dr)));
    let listed = proptest::collection::btree_map(any::<[u8; 2]>(), settings, 0..5);
    let listed = listed.prop_map(move |servers| {
        type Settings = (u32, [u32; 2], Option<Forwarding>);
        let server = |([third, fourth], (weight, [threshold_a, threshold_b], forwarding)): (
            [u8; 2],
            Settings,
        )| {
            let address = if third % 4 == 0 {
                IpAddr::from([0xfd01, 0, 0, 0, 0, 0, third.into(), fourth.into()])
            } else {
                IpAddr::from([10, 1, third, fourth])
            };
            RealServer {
                upper_threshold: threshold_a.max(threshold_b),
                lower_threshold: threshold_a.min(threshold_b),
                forwarding,
                ..RealServer::new(address, port, weight)
            }
        };
        PoolSource::Listed(servers.into_iter().map(server).collect())
    });
    let file = ("/[a-z./ ]{0,20}", interval())
        .prop_map(|(path, interval)| Discovery::File(FileSource { path, interval }));
    let http = ("https?://[a-z][a-z0-9.]{0,9}(:80)?(/[a-z?=&]{0,9})?", interval());
    let http = (http, option::of("/[a-z./ ]{0,20}"), any::<bool>()).prop_map(
        |((url, interval), token_file, verify)| {
            let verify = verify || !url.starts_with("https:");
            Discovery::Http(HttpSource {
                url,
                token_file,
                verify,
                interval,
                tls: TlsFiles::default(),
            })
        },
    );
    let record = prop_oneof![
        Just((DnsRecord::Srv, None, 1)),
        (select(&[DnsRecord::A, DnsRecord::Aaaa][..]), 0u32..=65_535)
            .prop_map(move |(record, weight)| (record, Some(port), weight)),
    ];
    let server = (1u8..224, any::<[u8; 3]>(), 1u16..)
        .prop_map(|(a, [b, c, d], port)| SocketAddr::from(([a, b, c, d], port)));
    let servers = proptest::collection::btree_set(server, 0..3);
    let dns = ("([a-z0-9_-]{1,9}\\.){0,3}[a-z]{1,9}\\.?", record, servers, interval()).prop_map(
        |(name, (record, port, weight), servers, interval)| {
            let servers = servers.into_iter().collect();
            Discovery::Dns(DnsSource { name, record, port, weight, servers, interval })
        },
    );
    let discovered = prop_oneof![
        file,
        dns,
        http,
        consul(),
        etcd().prop_map(Discovery::Etcd),
        kubernetes().prop_map(Discovery::Kubernetes),
        nacos().prop_map(Discovery::Nacos),
        Just(Discovery::Push)
    ]
    .prop_map(PoolSource::Discovery);
    prop_oneof![1 => listed, 2 => discovered]
}

fn consul() -> impl Strategy<Value = Discovery> {
    let tags = proptest::collection::btree_set("[a-z=.]{1,9}", 0..3);
    let names = ("[a-z./ ]{1,9}", option::of("[a-z0-9]{1,9}"), tags);
    let connection = ("https?://[a-z]{1,9}(:8501)?", option::of("/[a-z]{0,9}"), any::<bool>());
    (names, connection).prop_map(|((service, datacenter, tags), (url, token_file, verify))| {
        let (tags, verify) = (tags.into_iter().collect(), verify || !url.starts_with("https:"));
        Discovery::Consul(ConsulSource {
            service,
            url,
            datacenter,
            tags,
            token_file,
            verify,
            tls: TlsFiles::default(),
        })
    })
}

fn etcd() -> impl Strategy<Value = EtcdSource> {
    let endpoints = proptest::collection::btree_set("https?://[a-z]{1,9}(:2379)?", 1..3);
    let login = option::of(("[a-z]{1,9}", "/[a-z]{0,9}"));
    ("/?[a-z/]{1,9}", endpoints, login, any::<bool>()).prop_map(
        |(prefix, endpoints, login, verify)| {
            let verify = verify || !endpoints.iter().any(|url| url.starts_with("https:"));
            let (user, password_file) = login.unzip();
            let endpoints = endpoints.into_iter().collect();
            EtcdSource { prefix, endpoints, user, password_file, verify, tls: TlsFiles::default() }
        },
    )
}

fn nacos() -> impl Strategy<Value = NacosSource> {
    let clusters = proptest::collection::vec("[A-Z]{1,9}", 0..3);
    (etcd(), "[A-Z_]{1,9}", option::of("[a-z]{1,9}"), clusters, interval()).prop_map(
        |(etcd_source, group, namespace, clusters, interval)| {
            let EtcdSource { prefix: service, mut endpoints, user, password_file, verify, .. } =
                etcd_source;
            let url = endpoints.remove(0);
            let verify = verify || !url.starts_with("https:");
            NacosSource {
                service,
                url,
                group,
                namespace,
                clusters,
                user,
                password_file,
                verify,
                interval,
                tls: TlsFiles::default(),
            }
        },
    )
}

fn kubernetes() -> impl Strategy<Value = KubernetesSource> {
    let names = ("[a-z]{1,9}", option::of("[a-z]{1,9}"), option::of("[a-z]{1,9}"));
    let url = option::of("https?://[a-z]{1,9}(:6443)?");
    let files = (option::of("/[a-z]{0,9}"), option::of("/[a-z]{0,9}"));
    (names, url, files, any::<bool>()).prop_map(
        |((service, namespace, port), url, (token_file, ca_file), verify)| {
            let encrypted = url.as_ref().is_none_or(|url| url.starts_with("https:"));
            let verify = verify || !encrypted;
            let ca_file = ca_file.filter(|_| encrypted && verify);
            KubernetesSource {
                service,
                namespace,
                port,
                url,
                token_file,
                verify,
                tls: TlsFiles { cert_file: ca_file.clone(), key_file: ca_file.clone(), ca_file },
            }
        },
    )
}

fn interval() -> impl Strategy<Value = Duration> {
    (100u64..=3_600_000).prop_map(Duration::from_millis)
}

fn check() -> impl Strategy<Value = Check> {
    let timing = (interval(), 10u64..=60_000, 0u32..=100, 10u64..=3_600_000, 1u32..=100);
    let host = option::of("([a-z0-9]-?[a-z0-9]{0,9}[a-z]\\.)?[a-z]{1,9}");
    let per_kind = (http_settings(), dns_lookup(), udp_exchange());
    (select(&CheckKind::ALL[..]), option::of(1u16..), timing, host, any::<bool>(), per_kind)
        .prop_map(
            |(kind, port, (interval, timeout, retries, delay, rise), host, verify, per_kind)| {
                Check {
                    only: Vec::new(),
                    kind,
                    port: port.filter(|_| kind.has_port()),
                    through: if rise % 2 == 0 && kind.connects() {
                        Through::Vip
                    } else {
                        Through::Address
                    },
                    by: match retries % 3 {
                        1 if kind != CheckKind::Ping && rise % 2 == 1 => By::Agent,
                        2 if kind != CheckKind::Ping => By::Both,
                        _ => By::Director,
                    },
                    source: (kind.sends_to_port() && rise % 6 == 1)
                        .then(|| "10.1.0.0/16".parse().unwrap()),
                    fwmark: (kind.sends_to_port() && rise % 6 == 3).then_some(rise),
                    interval,
                    timeout: Duration::from_millis(timeout),
                    retries,
                    delay_before_retry: Duration::from_millis(delay),
                    rise,
                    helo: host.clone().filter(|_| kind == CheckKind::Smtp),
                    service: host.clone().filter(|_| kind.is_grpc()),
                    host: host.filter(|_| kind.has_host()),
                    verify: verify || !kind.is_encrypted(),
                    page: kind.is_http().then_some(per_kind.0),
                    file: (kind == CheckKind::File).then(|| format!("/run/{retries}")),
                    command: (kind == CheckKind::Command).then(|| format!("c{retries}")),
                    dynamic: false,
                    lookup: (kind == CheckKind::Dns).then_some(per_kind.1),
                    exchange: (kind == CheckKind::Udp).then_some(per_kind.2),
                }
            },
        )
}

fn udp_exchange() -> impl Strategy<Value = Exchange> {
    let payload = "[a-z \n]{1,9}|0x([0-9a-f]{2}){1,9}";
    (payload, option::of("[a-z\n]{0,9}|0x([0-9a-fX]{2}){1,9}"))
        .prop_map(|(payload, reply)| Exchange { payload, reply })
}

fn dns_lookup() -> impl Strategy<Value = Lookup> {
    let name = "\\.|([a-z0-9_-]{1,9}\\.){0,3}[a-z]{1,9}\\.?";
    (name, select(&RecordType::ALL[..])).prop_map(|(name, record)| Lookup { name, record })
}

fn http_settings() -> impl Strategy<Value = HttpCheck> {
    let statuses = (100u16..=599, 100u16..=599)
        .prop_map(|(a, b)| Statuses { first: a.min(b), last: a.max(b) });
    let status = proptest::collection::vec(statuses, 1..4);
    let body = (option::of("[a-z ]{1,9}"), option::of("[0-9a-f]{32}"));
    ("/[!-~]{0,20}", any::<bool>(), status, body).prop_map(
        |(path, head, status, (body, digest))| {
            let use_head = head && body.is_none() && digest.is_none();
            let method = if use_head { Method::Head } else { Method::Get };
            let value = if head {
                HeaderValue::File("/etc/probe".into())
            } else {
                HeaderValue::Text(path.clone())
            };
            let headers = vec![Header { name: "X-Probe".into(), value }];
            let headers = headers.into_iter().filter(|_| path.len() % 2 == 0).collect();
            HttpCheck { http2: path.len() % 3 == 0, path, method, headers, status, body, digest }
        },
    )
}

fn service(vips: usize, pools: usize) -> impl Strategy<Value = (usize, usize, Service)> {
    let schedule = select(&Scheduler::ALL[..]).prop_flat_map(|scheduler| {
        let flags: Vec<_> =
            SchedulerFlag::ALL.into_iter().filter(|flag| flag.is_valid_for(scheduler)).collect();
        let count = 0..=flags.len();
        (Just(scheduler), proptest::sample::subsequence(flags, count))
    });
    let flags = (any::<bool>(), any::<bool>());
    (0..vips, 0..pools, name(), listen(), schedule, flags, persistence()).prop_map(
        |(
            vip,
            pool,
            name,
            listen,
            (scheduler, flags),
            (one_packet, all_addresses),
            persistence,
        )| {
            let may_be_udp =
                !matches!(listen, Listen::Port { protocol: Protocol::Tcp | Protocol::Sctp, .. });
            let service = Service {
                name,
                vip: String::new(),
                addresses: if all_addresses { Vec::new() } else { vec![ANY_V4] },
                listen,
                scheduler,
                flags: flags.into_iter().collect(),
                one_packet: one_packet && may_be_udp,
                probe: true,
                passive_check: true,
                forwarding: Forwarding::Dr,
                gateway: None,
                source_nat: false,
                persistence: Persistence {
                    engine: persistence.engine.filter(|_| may_be_udp),
                    ..persistence
                },
                pool: String::new(),
            };
            (vip, pool, service)
        },
    )
}

fn listen() -> impl Strategy<Value = Listen> {
    let port = select(&Protocol::ALL[..]).prop_map(|protocol| Listen::Port { protocol, port: 1 });
    // The ranges do not overlap.
    let range = |first: u16| (first..first + 100).prop_map(move |last| PortRange { first, last });
    let ports = prop_oneof![
        range(80).prop_map(|range| vec![range]),
        (range(80), range(8000)).prop_map(|(low, high)| vec![low, high]),
    ];
    let marking = (select(&Protocol::ALL[..]), ports)
        .prop_map(|(protocol, ports)| Marking { protocol, ports });
    let mark = option::of(marking).prop_map(|marking| Listen::Mark { mark: 1, marking });
    prop_oneof![3 => port, 1 => mark]
}

fn persistence() -> impl Strategy<Value = Persistence> {
    let enabled = (1u64..=31 * 24 * 3600, any::<u32>(), 1u8..=128, option::of(Just(Engine::Sip)));
    let enabled = enabled.prop_map(|(seconds, netmask, prefix, engine)| Persistence {
        timeout: Duration::from_secs(seconds),
        netmask: netmask.into(),
        prefix,
        engine,
    });
    prop_oneof![Just(Persistence::default()), enabled]
}
