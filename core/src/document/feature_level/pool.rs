//! Levels of the keys of pools, their health checks and their discovery sources.

use super::key_levels::{Needs, as_old_as_its_parent};
use crate::document::health_check;
use crate::document::pool::{SETTINGS, check_path};
use crate::model::{
    By, Check, CheckKind, ConsulSource, Discovery, DnsRecord, DnsSource, EtcdSource, Exchange,
    FileSource, Guard, Header, HeaderValue, HttpCheck, HttpSource, KubernetesSource, Lookup,
    Method, NacosSource, Pool, PoolSource, RealServer, RecordType, Sorry, Statuses, Through,
    TlsFiles, text,
};

pub(super) fn collect_pool_key_levels(index: usize, pool: &Pool, needs: &mut Needs) {
    // The other fields are bound in `SETTINGS`, whose declaration is exhaustive.
    let Pool { source, guard, checks, sorry, .. } = pool;
    let path = |key: &str| format!("pools[{index}].{key}");
    match source {
        PoolSource::Listed(listed) => {
            if let Some(position) = listed.iter().position(is_ipv6_loopback) {
                needs.add(6, path(&format!("real_servers[{position}].address")), "::1");
            }
        }
        PoolSource::Discovery(source) => {
            collect_discovery_key_levels(&path("discovery"), source, *guard, needs);
        }
    }
    match sorry {
        None => {}
        Some(Sorry { pool: Some(pool), quorum: _, hysteresis: _ }) => {
            needs.add(3, path("sorry"), pool);
        }
        Some(Sorry { pool: None, quorum, hysteresis: _ }) => needs.add(3, path("quorum"), quorum),
    }
    needs.add_settings(&format!("pools[{index}]"), &SETTINGS, pool);
    if checks.len() > 1 {
        needs.add(3, path("check"), "a list");
    }
    for (check_index, check) in checks.iter().enumerate() {
        collect_check_key_levels(&path(&check_path(checks, check_index)), check, needs);
    }
}

/// Whether the real server's address is `::1`, which releases below level 6 reject.
pub(super) const fn is_ipv6_loopback(real_server: &RealServer) -> bool {
    real_server.address.is_ipv6() && real_server.address.is_loopback()
}

fn collect_discovery_key_levels(path: &str, source: &Discovery, guard: Guard, needs: &mut Needs) {
    let mut add = |level, value: &str| needs.add(level, format!("{path}.{}", source.name()), value);
    match source {
        Discovery::File(_) | Discovery::Dns(_) => {}
        Discovery::Http(http) => add(3, &http.url),
        Discovery::Consul(consul) => add(3, &consul.service),
        Discovery::Etcd(etcd) => add(3, &etcd.prefix),
        Discovery::Kubernetes(kubernetes) => add(3, &kubernetes.service),
        Discovery::Nacos(nacos) => add(3, &nacos.service),
        Discovery::Push => add(3, source.name()),
    }
    let is_level_3_key = |key: &str| key == "ca_file" && matches!(source, Discovery::Kubernetes(_));
    let files = source.tls().into_iter().flat_map(TlsFiles::files);
    needs.add_tls_files(
        &format!("{path}.{}", source.name()),
        files.filter(|(key, _)| !is_level_3_key(key)),
    );
    let (Guard { hold_back, drain }, default) = (guard, Guard::default());
    if hold_back != default.hold_back {
        needs.add(3, format!("{path}.hold_back"), text::duration(hold_back));
    }
    if drain != default.drain {
        needs.add(3, format!("{path}.drain"), text::duration(drain));
    }
}

fn collect_check_key_levels(parent: &str, check: &Check, needs: &mut Needs) {
    // `health_check::SETTINGS` is exhaustive. Keys without a level were added together with their check kind.
    let Check { kind, source, only, .. } = check;
    let path = |key: &str| format!("{parent}.{key}");
    match kind {
        CheckKind::Tcp => {}
        CheckKind::Tls
        | CheckKind::Http
        | CheckKind::Https
        | CheckKind::Command
        | CheckKind::File
        | CheckKind::Dns
        | CheckKind::Smtp
        | CheckKind::Udp
        | CheckKind::Grpc
        | CheckKind::Grpcs
        | CheckKind::Ping => needs.add(3, path("kind"), kind.name()),
    }
    needs.add_settings(parent, &health_check::SETTINGS, check);
    if let Some(source) = source {
        needs.add(3, path("source"), source);
    }
    if let Some(real_server) = only.first() {
        needs.add(4, path("only"), real_server);
    }
    if let Some(header) = check.host_header() {
        needs.add(4, path("headers"), &header.name);
    }
}

as_old_as_its_parent! {
    Through => Through::Address | Through::Vip,
    By => By::Director | By::Agent | By::Both,
    RealServer => RealServer {
        address: _, port: _, weight: _, upper_threshold: _, lower_threshold: _, forwarding: _,
    },
    FileSource => FileSource { path: _, interval: _ },
    DnsSource => DnsSource { name: _, record: _, port: _, weight: _, servers: _, interval: _ },
    DnsRecord => DnsRecord::Srv | DnsRecord::A | DnsRecord::Aaaa,
    HttpSource => HttpSource { url: _, token_file: _, verify: _, tls: _, interval: _ },
    ConsulSource => ConsulSource { service: _, url: _, datacenter: _, tags: _, token_file: _, verify: _, tls: _ },
    EtcdSource => EtcdSource { prefix: _, endpoints: _, user: _, password_file: _, verify: _, tls: _ },
    KubernetesSource => KubernetesSource {
        service: _, namespace: _, port: _, url: _, token_file: _, verify: _, tls: _,
    },
    NacosSource => NacosSource {
        service: _, url: _, group: _, namespace: _, clusters: _, user: _, password_file: _, verify: _, tls: _, interval: _,
    },
    HttpCheck => HttpCheck { path: _, method: _, http2: _, headers: _, status: _, body: _, digest: _ },
    Method => Method::Get | Method::Head,
    Header => Header { name: _, value: HeaderValue::Text(_) | HeaderValue::File(_) },
    Statuses => Statuses { first: _, last: _ },
    Lookup => Lookup { name: _, record: _ },
    RecordType => RecordType::A | RecordType::Aaaa | RecordType::Cname | RecordType::Mx | RecordType::Ns
        | RecordType::Soa | RecordType::Txt,
    Exchange => Exchange { payload: _, reply: _ },
}
