//! An item of `services`: a virtual service and its load balancing settings.

mod addresses;
pub(super) mod listen;
pub(super) mod loopback;
pub(super) mod persistence;
mod references;
mod server_ports;
mod source_nat;

use std::collections::BTreeSet;

use super::grammar::limits::{MARK, PORT_OR_ALL};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Value, address, read_keyword, string,
    validate_unique_names, write_duration, write_list,
};
use super::pool::check_path;
use super::{forwarding, grammar};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{
    Connections, Document, Encapsulation, Engine, Forwarding, Ipvs, Listen, Persistence, Pool,
    PoolSource, Protocol, Scheduler, SchedulerFlag, Service, Through, TunnelChecksum,
};
use references::References;

settings! {
    SERVICE, SETTINGS: Service {
        name, vip, addresses, listen = Listen::Mark { mark: 0, marking: None }, scheduler, flags, forwarding,
        persistence
    }
    Key::new("name", Kind::Name, "Name of the service").required();
    Key::new("vip", Kind::Name, "Its VIP group").required();
    Key::new("addresses", Kind::List(&Kind::Text("address")),
        "Addresses of the VIP group to listen on. Other services can use the same port on the group's other \
        addresses").up_to(255).default("all");
    Key::new("port", Kind::Number(&PORT_OR_ALL), "Port to listen on. 0 matches all ports and requires `persistence`")
        .default("required, or `fwmark`");
    Key::new("protocol", Kind::Word(&Protocol::KEYWORDS), "Protocol").defaults_to(literal!("tcp"));
    Key::new("fwmark", Kind::Number(&MARK), "Match packets with this firewall mark instead of a port");
    Key::new("ports", Kind::List(&Kind::Range),
        "With `fwmark`: up to 64 ports or ranges that the directors mark. If omitted, your own firewall rules must set \
        the mark").up_to(64);
    Key::new("scheduler", Kind::Word(&Scheduler::KEYWORDS),
        "IPVS scheduler").defaults_to(literal!("wlc"))
        .in_files("`mh` with `mh-port` where hashing can keep the connections, otherwise `wlc`");
    Key::new("flags", Kind::List(&Kind::Word(&SchedulerFlag::KEYWORDS)), "Scheduler flags").up_to(7);
    Key::new("one_packet", Kind::Boolean, "One-packet scheduling, for UDP and `fwmark`").defaults_to(literal!(false))
        => one_packet.omit_default();
    Key::new("forwarding", Kind::Word(&forwarding::FORWARDING), "Direct routing, NAT or tunnelling")
        .defaults_to(literal!("dr"));
    Key::new("tunnel", Kind::Map(&forwarding::TUNNEL), "With `forwarding: tunnel`");
    Key::new("gateway", Kind::Name, "With `nat`: the VIP group that real servers route their replies through. It \
        must be in the same failover set as `vip`")
        => gateway;
    Key::new("source_nat", Kind::Boolean, "With `nat`: real servers see the director's address instead of the \
        client's, and need no route through it").defaults_to(literal!(false)) => source_nat.omit_default();
    Key::new("persistence", Kind::Duration(&persistence::PERSISTENCE),
        "How long a client stays on its real server, in whole seconds").defaults_to(literal!("0s"));
    Key::new("persistence_netmask", Kind::Text("IPv4 netmask"),
        "With `persistence`: IPv4 clients in the same network under this netmask share a real server")
        .defaults_to(literal!("255.255.255.255"));
    Key::new("persistence_prefix", Kind::Number(&persistence::PERSISTENCE_PREFIX),
        "With `persistence`: IPv6 clients with the same prefix of this length share a real server")
        .defaults_to(literal!(128));
    Key::new("persistence_engine", Kind::Word(&Engine::KEYWORDS), "Persist by SIP Call-ID; UDP only");
    Key::new("pool", Kind::Name, "Its pool").required() => pool;
    Key::new("probe", Kind::Boolean, "Another director sends a TCP SYN through IPVS every 15 s. A failure is only \
        reported").defaults_to(literal!(true)) => probe.omit_default();
    Key::new("passive_check", Kind::Boolean, "Reports real servers whose new TCP connections do not complete, or \
        whose agent finds no listening socket").defaults_to(literal!(true)) => passive_check.omit_default();
}

/// Reads a service. The fleet's IPVS settings and the kind of its VIP group decide its default scheduler.
pub(super) fn read(
    at: At<'_>,
    ipvs: &Ipvs,
    routed_groups: &BTreeSet<&str>,
    faults: &mut Faults,
) -> Service {
    let mut map = Map::open(at, &SERVICE, faults);
    let name = map.required("name", string).unwrap_or_default();
    let vip = map.required("vip", string).unwrap_or_default();
    let addresses = map.list("addresses", address);
    let listen = listen::read(&mut map);
    let has_scheduler = map.contains_key("scheduler");
    let scheduler = map.optional_keyword("scheduler", &Scheduler::KEYWORDS);
    let flags = map.list("flags", |at, faults| read_keyword(at, faults, &SchedulerFlag::KEYWORDS));
    let flags: BTreeSet<_> = flags.into_iter().flatten().collect();
    let routed = routed_groups.contains(vip.as_str());
    let prefers_mh = routed || (ipvs.connections == Connections::Keep && ipvs.sync.is_none());
    let default_to_mh_port = prefers_mh && !has_scheduler && !map.contains_key("flags");
    let scheduler = match scheduler {
        Some(scheduler) => scheduler,
        None if prefers_mh && !has_scheduler => Scheduler::Mh,
        None => Scheduler::default(),
    };
    let bound_fields = SETTINGS.read(&mut map);
    let mut service = Service {
        name,
        vip,
        addresses,
        listen,
        scheduler,
        flags,
        forwarding: forwarding::read(&mut map).unwrap_or_default(),
        persistence: persistence::read(&mut map),
        ..bound_fields
    };
    if default_to_mh_port && (!routed || service.persistence.timeout.is_zero()) {
        service.flags.insert(SchedulerFlag::MhPort);
    }
    service
}

pub(super) fn write(service: &Service) -> Value {
    let (port, mark, marking) = match &service.listen {
        Listen::Port { port, .. } => (Some(*port), None, None),
        Listen::Mark { mark, marking } => (None, Some(*mark), marking.as_ref()),
    };
    let flags: Vec<_> = service.flags.iter().collect();
    let default = Persistence::default();
    let persistence = &service.persistence;
    SETTINGS.write(
        service,
        [
            Some(service.name.as_str().into()),
            Some(service.vip.as_str().into()),
            (!service.addresses.is_empty()).then(|| grammar::write_addresses(&service.addresses)),
            port.map(|port| u32::from(port).into()),
            service.protocol().map(|protocol| protocol.name().into()),
            mark.map(Value::from),
            marking.map(|it| write_list(&it.ports, |range| range.to_string().into())),
            Some(service.scheduler.name().into()),
            (!flags.is_empty()).then(|| write_list(&flags, |flag| flag.name().into())),
            Some(service.forwarding.name().into()),
            forwarding::write_tunnel(service.forwarding),
            Some(write_duration(persistence.timeout)),
            (persistence.netmask != default.netmask)
                .then(|| persistence.netmask.to_string().into()),
            (persistence.prefix != default.prefix).then(|| u32::from(persistence.prefix).into()),
            persistence.engine.map(|engine| engine.name().into()),
        ],
    )
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    let services = &document.services;
    let names = services.iter().map(|service| service.name.as_str());
    validate_unique_names("services", names, findings);
    let references = References::new(document);
    let mut claims = addresses::Claims::default();
    for (index, service) in services.iter().enumerate() {
        let path = format!("services[{index}]");
        addresses::validate(&path, service, &references, findings);
        listen::validate(&path, service, findings);
        validate_scheduling(&path, service, findings);
        persistence::validate(&path, service, findings);
        validate_references(&path, service, &references, findings);
        validate_gateway(&path, service, &references, findings);
        source_nat::validate(&path, service, document, findings);
        claims.add(index, &references, findings);
    }
}

fn validate_scheduling(path: &str, service: &Service, findings: &mut Findings) {
    for flag in service.flags.iter().filter(|flag| !flag.is_valid_for(service.scheduler)) {
        let scheduler = service.scheduler;
        let valid_flags: Vec<_> = SchedulerFlag::ALL
            .into_iter()
            .filter(|flag| flag.is_valid_for(scheduler))
            .map(|flag| format!("`{}`", flag.name()))
            .collect();
        let message = format!("`{}` is not a flag of scheduler {}", flag.name(), scheduler.name());
        findings
            .add(format!("{path}.flags"), message)
            .hint(format!("its flags are {}", valid_flags.join(", ")))
            .depends_on([format!("{path}.scheduler")]);
    }
    if service.one_packet && !service.may_be_udp() {
        findings
            .add(format!("{path}.one_packet"), "one-packet scheduling requires UDP")
            .hint("remove it, or set `protocol: udp`")
            .depends_on([format!("{path}.protocol")]);
    }
}

fn validate_references(
    path: &str,
    service: &Service,
    references: &References<'_>,
    findings: &mut Findings,
) {
    let document = references.document;
    if references.vip(&service.vip).is_none() {
        let names = document.vips.iter().map(|vip| vip.name.as_str());
        let path = format!("{path}.vip");
        findings.report_dangling_reference(&path, "VIP group", &service.vip, names, "vips");
    }
    let pools = references.pools_of(service);
    if pools.is_empty() {
        let names = document.pools.iter().map(|pool| pool.name.as_str());
        let path = format!("{path}.pool");
        findings.report_dangling_reference(&path, "pool", &service.pool, names, "pools");
        return;
    }
    let dependencies = ["port", "fwmark", "forwarding"].map(|key| format!("{path}.{key}"));
    for (index, pool) in pools {
        server_ports::validate(service, pool, index, &dependencies, findings);
        validate_gue_checksum(service, pool, index, path, findings);
        validate_check_through_vip(service, pool, index, path, findings);
        loopback::validate(service, pool, index, path, findings);
    }
}

/// Rejects GUE without a checksum to IPv6 real servers. UDP over IPv6 needs a checksum (RFC 8200 §8.1), and the
/// kernel's GUE sockets make no exception.
fn validate_gue_checksum(
    service: &Service,
    pool: &Pool,
    index: usize,
    path: &str,
    findings: &mut Findings,
) {
    for (server, real_server) in pool.source.listed().iter().enumerate() {
        let address = real_server.address;
        let lacks_checksum = matches!(
            service.forwarding_to(real_server),
            Forwarding::Tunnel(Encapsulation::Gue { checksum: TunnelChecksum::None, .. })
        );
        if lacks_checksum && address.is_ipv6() {
            let server_path = format!("pools[{index}].real_servers[{server}]");
            let message = format!(
                "{address} would drop the GUE packets of service `{}`: UDP over IPv6 needs a checksum",
                service.name
            );
            findings
                .add(server_path.clone(), message)
                .hint("set `tunnel: { checksum: csum }`")
                .depends_on([format!("{path}.tunnel"), format!("{server_path}.tunnel")]);
        }
    }
}

/// Rejects `through: vip` checks with NAT, because a NAT real server does not have the VIP.
fn validate_check_through_vip(
    service: &Service,
    pool: &Pool,
    index: usize,
    path: &str,
    findings: &mut Findings,
) {
    let uses_nat = |forwarding: Forwarding| forwarding == Forwarding::Nat;
    let uses_nat = match &pool.source {
        PoolSource::Listed(listed) => listed.iter().any(|it| uses_nat(service.forwarding_to(it))),
        PoolSource::Discovery(_) => uses_nat(service.forwarding),
    };
    for (check_index, check) in pool.checks.iter().enumerate() {
        if uses_nat && check.through == Through::Vip {
            let name = check_path(&pool.checks, check_index);
            let message = format!(
                "service `{}` has real servers with `forwarding: nat`, which do not have the VIP",
                service.name
            );
            findings
                .add(format!("pools[{index}].{name}.through"), message)
                .hint("remove `through`, or give that service its own pool")
                .depends_on([format!("{path}.forwarding")]);
        }
    }
}

/// Validates `gateway`, the VIP group for the return route of NAT connections.
fn validate_gateway(
    path: &str,
    service: &Service,
    references: &References<'_>,
    findings: &mut Findings,
) {
    let Some(gateway) = &service.gateway else { return };
    let gateway_path = format!("{path}.gateway");
    let uses_nat = service.forwarding == Forwarding::Nat
        || references.pools_of(service).values().any(|pool| {
            pool.source.listed().iter().any(|server| server.forwarding == Some(Forwarding::Nat))
        });
    if !uses_nat {
        findings
            .add(gateway_path, "only NAT connections need a return route through the director")
            .hint("remove it, or set `forwarding: nat`")
            .depends_on([format!("{path}.forwarding"), "pools".to_owned()]);
        return;
    }
    if let Listen::Mark { marking: None, .. } = &service.listen {
        findings
            .add(
                gateway_path.clone(),
                "lvsmesh cannot identify replies to packets that your own firewall rules mark",
            )
            .hint(
                "set `ports` so that lvsmesh marks the packets, or remove `gateway` and route the replies yourself",
            )
            .depends_on([format!("{path}.ports"), format!("{path}.fwmark")]);
    }
    if let Listen::Port { port: 0, .. } = &service.listen {
        findings
            .add(gateway_path.clone(), "a service on all ports would route all traffic of its real servers through the director")
            .hint("set a port, or remove `gateway` and route the replies yourself")
            .depends_on([format!("{path}.port")]);
    }
    let (Some(gateway_vip), Some(service_vip)) =
        (references.vip(gateway), references.vip(&service.vip))
    else {
        if references.vip(gateway).is_none() {
            let names = references.document.vips.iter().map(|vip| vip.name.as_str());
            findings.report_dangling_reference(&gateway_path, "VIP group", gateway, names, "vips");
        }
        return;
    };
    for ipv6 in [false, true] {
        let serves_family = addresses::served(service, service_vip).any(|it| it.is_ipv6() == ipv6);
        if serves_family && gateway_vip.addresses.iter().all(|it| it.is_ipv6() != ipv6) {
            let family = if ipv6 { "IPv6" } else { "IPv4" };
            let message = format!(
                "VIP group `{gateway}` has no {family} address, but `{}` has one",
                service.vip
            );
            findings
                .add(gateway_path.clone(), message)
                .hint("real servers need a return route for each address family")
                .depends_on(["vips".to_owned()]);
        }
    }
}

pub(super) fn diff(old: &Service, new: &Service, difference: &mut Difference) {
    difference.compare_field("vip", &old.vip, &new.vip);
    addresses::diff(old, new, difference);
    listen::diff(&old.listen, &new.listen, difference);
    difference.compare_field("scheduler", old.scheduler.name(), new.scheduler.name());
    let flags = |service: &Service| {
        service.flags.iter().map(|flag| flag.name()).collect::<Vec<_>>().join(",")
    };
    difference.compare_field("flags", flags(old), flags(new));
    SETTINGS.diff_keys("", "one_packet", (old, new), difference);
    difference.compare_by("forwarding", old.forwarding, new.forwarding, forwarding::describe);
    SETTINGS.diff_keys("", "gateway source_nat", (old, new), difference);
    persistence::diff(&old.persistence, &new.persistence, difference);
    SETTINGS.diff_keys("", "pool probe passive_check", (old, new), difference);
    SETTINGS.diff_appended_keys("", (old, new), difference);
}
