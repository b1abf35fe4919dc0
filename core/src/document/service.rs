//! One of `services`: what is balanced, and how.

mod addresses;
pub(super) mod listen;
pub(super) mod persistence;

use std::collections::{BTreeMap, BTreeSet};

use super::grammar::limits::{MARK, PORT_OR_ALL};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Value, Words, address, span, string, unique_names,
    values, word,
};
use super::pool::check_name;
use super::{discovery, forwarding, grammar};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind};
use crate::model::{
    Connections, Document, Encapsulation, Forwarding, Listen, Persistence, Pool, PoolSource,
    Protocol, Scheduler, SchedulerFlag, Service, Through, TunnelChecksum, tiers,
};

settings! {
    SERVICE, SETTINGS: Service {
        name, vip, addresses, listen = Listen::Mark { mark: 0, marking: None }, scheduler, flags, forwarding,
        persistence
    }
    Key::new("name", Kind::Name, "Name of the service").required();
    Key::new("vip", Kind::Name, "Its VIP group").required();
    Key::new("addresses", Kind::List(&Kind::Text("address")),
        "Addresses of the VIP group to listen on. Other services can use the same port on the group's other \
        addresses").default("all");
    Key::new("port", Kind::Number(&PORT_OR_ALL), "Port to listen on. 0 matches all ports and requires `persistence`")
        .default("required, or `fwmark`");
    Key::new("protocol", Kind::Word(&listen::PROTOCOL), "Protocol").default("`tcp`");
    Key::new("fwmark", Kind::Number(&MARK), "Match packets with this firewall mark instead of a port");
    Key::new("ports", Kind::List(&Kind::Range),
        "With `fwmark`: up to 64 ports or ranges that the directors mark. If omitted, your own firewall rules must set \
        the mark");
    Key::new("scheduler", Kind::Word(&SCHEDULER),
        "IPVS scheduler. Defaults to `mh` in a routed VIP group, or if `connections: keep` is set and `sync` is not")
        .default("`wlc`");
    Key::new("flags", Kind::List(&Kind::Word(&FLAG)), "Scheduler flags");
    Key::new("one_packet", Kind::Boolean, "One-packet scheduling, for UDP and `fwmark`").default("`false`")
        => one_packet.omit_default();
    Key::new("forwarding", Kind::Word(&forwarding::FORWARDING), "Direct routing, NAT or tunnelling").default("`dr`");
    Key::new("tunnel", Kind::Map(&forwarding::TUNNEL), "With `forwarding: tunnel`");
    Key::new("gateway", Kind::Name, "With `nat`: the VIP group that real servers route their replies through")
        => gateway;
    Key::new("persistence", Kind::Duration(&persistence::PERSISTENCE),
        "How long a client stays on its real server, in whole seconds").default("`0s`");
    Key::new("persistence_netmask", Kind::Text("IPv4 netmask"),
        "With `persistence`: IPv4 clients in the same network under this netmask share a real server")
        .default("`255.255.255.255`");
    Key::new("persistence_prefix", Kind::Number(&persistence::PERSISTENCE_PREFIX),
        "With `persistence`: IPv6 clients with the same prefix of this length share a real server").default("`128`");
    Key::new("persistence_engine", Kind::Word(&persistence::ENGINE), "Persist by SIP Call-ID; UDP only");
    Key::new("pool", Kind::Name, "Its pool").required() => pool;
    Key::new("probe", Kind::Boolean, "Another director sends a TCP SYN through IPVS every 15 s. A failure is only \
        reported").default("`true`") => probe.since(5);
    Key::new("passive_check", Kind::Boolean, "Reports real servers whose new TCP connections do not complete, or \
        whose agent finds no listening socket").default("`true`") => passive_check.since(5);
}

pub(crate) const SCHEDULER: Words<Scheduler> =
    Words { noun: "scheduler", all: &Scheduler::ALL, name: Scheduler::name, planned: &[] };

pub(crate) const FLAG: Words<SchedulerFlag> = Words {
    noun: "scheduler flag",
    all: &SchedulerFlag::ALL,
    name: SchedulerFlag::name,
    planned: &[],
};

/// Reads a service. The fleet's settings and the VIP groups of `document` decide its default scheduler.
pub(super) fn read(at: At<'_>, document: &Document, faults: &mut Faults) -> Service {
    let mut map = Map::open(at, &SERVICE, faults);
    let name = map.required("name", string).unwrap_or_default();
    let vip = map.required("vip", string).unwrap_or_default();
    let addresses = map.list("addresses", address);
    let listen = listen::read(&mut map);
    let named = map.has("scheduler");
    let scheduler = map.word("scheduler", &SCHEDULER);
    let flags = map.list("flags", |at, faults| word(at, faults, &FLAG));
    let flags: BTreeSet<_> = flags.into_iter().flatten().collect();
    let (ipvs, routed) = (&document.fleet.ipvs, document.routed().any(|it| it.name == vip));
    let hash = routed || (ipvs.connections == Connections::Keep && ipvs.sync.is_none());
    let by_port = hash && !named && !map.has("flags");
    let scheduler = match scheduler {
        Some(scheduler) => scheduler,
        None if hash && !named => Scheduler::Mh,
        None => Scheduler::default(),
    };
    let bound = SETTINGS.read(&mut map);
    let mut service = Service {
        name,
        vip,
        addresses,
        listen,
        scheduler,
        flags,
        forwarding: forwarding::read(&mut map).unwrap_or_default(),
        persistence: persistence::read(&mut map),
        ..bound
    };
    if by_port && (!routed || service.persistence.timeout.is_zero()) {
        service.flags.insert(SchedulerFlag::MhPort);
    }
    service
}

pub(super) fn write(service: &Service) -> Value {
    let (port, protocol, mark, ports) = match &service.listen {
        Listen::Port { protocol, port } => (Some(*port), Some(*protocol), None, None),
        Listen::Mark { mark, marking } => (
            None,
            marking.as_ref().map(|marking| marking.protocol),
            Some(*mark),
            marking
                .as_ref()
                .map(|marking| values(&marking.ports, |range| range.to_string().into())),
        ),
    };
    let flags: Vec<_> = service.flags.iter().collect();
    let default = Persistence::default();
    let persistence = &service.persistence;
    SETTINGS.write(
        service,
        [
            Some(service.name.as_str().into()),
            Some(service.vip.as_str().into()),
            (!service.addresses.is_empty()).then(|| grammar::addresses(&service.addresses)),
            port.map(|port| u32::from(port).into()),
            protocol.map(|protocol| protocol.name().into()),
            mark.map(Value::from),
            ports,
            Some(service.scheduler.name().into()),
            (!flags.is_empty()).then(|| values(&flags, |flag| flag.name().into())),
            Some(service.forwarding.name().into()),
            forwarding::write_tunnel(service.forwarding),
            Some(span(persistence.timeout)),
            (persistence.netmask != default.netmask)
                .then(|| persistence.netmask.to_string().into()),
            (persistence.prefix != default.prefix).then(|| u32::from(persistence.prefix).into()),
            persistence.engine.map(|engine| engine.name().into()),
        ],
    )
}

pub(super) fn rules(document: &Document, found: &mut Findings) {
    let services = &document.services;
    unique_names("services", services.iter().map(|service| service.name.as_str()), found);
    let mut pools: BTreeMap<&str, usize> = BTreeMap::new();
    for (index, pool) in document.pools.iter().enumerate() {
        pools.entry(&pool.name).or_insert(index);
    }
    let mut claims = addresses::Claims::default();
    for (index, service) in services.iter().enumerate() {
        let path = format!("services[{index}]");
        addresses::rules(&path, service, document, found);
        listen::rules(&path, service, found);
        scheduling(&path, service, found);
        persistence::rules(&path, service, found);
        references(&path, service, document, &pools, found);
        gateway(&path, service, document, found);
        claims.add(index, document, found);
    }
}

fn scheduling(path: &str, service: &Service, found: &mut Findings) {
    for flag in service.flags.iter().filter(|flag| !flag.is_valid_for(service.scheduler)) {
        let scheduler = service.scheduler;
        let possible: Vec<_> = SchedulerFlag::ALL
            .into_iter()
            .filter(|flag| flag.is_valid_for(scheduler))
            .map(|flag| format!("`{}`", flag.name()))
            .collect();
        found
            .add(
                format!("{path}.flags"),
                format!("`{}` is not a flag of scheduler {}", flag.name(), scheduler.name()),
            )
            .hint(format!("its flags are {}", possible.join(", ")))
            .about([format!("{path}.scheduler")]);
    }
    let datagrams = match service.listen {
        Listen::Port { protocol, .. } => protocol == Protocol::Udp,
        Listen::Mark { .. } => true,
    };
    if service.one_packet && !datagrams {
        found
            .add(format!("{path}.one_packet"), "one-packet scheduling requires UDP")
            .hint("remove it, or set `protocol: udp`")
            .about([format!("{path}.protocol")]);
    }
}

fn references(
    path: &str,
    service: &Service,
    document: &Document,
    pools: &BTreeMap<&str, usize>,
    found: &mut Findings,
) {
    if document.vip(&service.vip).is_none() {
        let names = document.vips.iter().map(|vip| vip.name.as_str());
        found.dangling(&format!("{path}.vip"), "VIP group", &service.vip, names, "vips");
    }
    let place = |name: &str| pools.get(name).copied();
    let Some(first) = place(&service.pool) else {
        let names = document.pools.iter().map(|pool| pool.name.as_str());
        found.dangling(&format!("{path}.pool"), "pool", &service.pool, names, "pools");
        return;
    };
    let about = ["port", "fwmark", "forwarding"].map(|key| format!("{path}.{key}"));
    let behind = tiers(&document.pools[first], |name| document.pools.get(place(name)?));
    let places: BTreeSet<usize> = behind.filter_map(|pool| place(&pool.name)).collect();
    for index in places {
        ports(service, &document.pools[index], index, &about, found);
        bare_gue(service, &document.pools[index], index, path, found);
        through_vip(service, &document.pools[index], index, path, found);
    }
}

/// UDP over IPv6 needs a checksum (RFC 8200 §8.1), and the kernel's sockets for GUE make no exception.
fn bare_gue(service: &Service, pool: &Pool, index: usize, path: &str, found: &mut Findings) {
    let PoolSource::Listed(listed) = &pool.source else { return };
    for (server, real_server) in listed.iter().enumerate() {
        let address = real_server.address;
        let bare = matches!(
            service.forwarding_to(real_server),
            Forwarding::Tunnel(Encapsulation::Gue { checksum: TunnelChecksum::None, .. })
        );
        if bare && address.is_ipv6() {
            let at = format!("pools[{index}].real_servers[{server}]");
            found
                .add(
                    at.clone(),
                    format!(
                        "{address} would drop the GUE packets of service `{}`: UDP over IPv6 needs a checksum",
                        service.name
                    ),
                )
                .hint("set `tunnel: { checksum: csum }`")
                .about([format!("{path}.tunnel"), format!("{at}.tunnel")]);
        }
    }
}

/// A real server that gets translated packets has no VIP through which it could be probed.
fn through_vip(service: &Service, pool: &Pool, index: usize, path: &str, found: &mut Findings) {
    let translated = |forwarding: Forwarding| forwarding == Forwarding::Nat;
    let translated = match &pool.source {
        PoolSource::Listed(listed) => listed.iter().any(|it| translated(service.forwarding_to(it))),
        PoolSource::Discovery(_) => translated(service.forwarding),
    };
    for (place, check) in pool.checks.iter().enumerate() {
        if translated && check.through == Through::Vip {
            let name = check_name(&pool.checks, place);
            found
                .add(
                    format!("pools[{index}].{name}.through"),
                    format!(
                        "service `{}` has real servers with `forwarding: nat`, which do not have the VIP",
                        service.name
                    ),
                )
                .hint("remove `through`, or give that service its own pool")
                .about([format!("{path}.forwarding")]);
        }
    }
}

/// Only translation changes ports, so other real servers answer on the service's port or not at all. Packets of a mark go to any port.
fn ports(service: &Service, pool: &Pool, index: usize, about: &[String], found: &mut Findings) {
    let mut compare = |path: String, port: u16, forwarding: Forwarding| {
        let wrong = match (&service.listen, forwarding.keeps_ports()) {
            (Listen::Port { port: asked, .. }, true) => (port != *asked).then(|| {
                if *asked == 0 {
                    let why = "matches all ports";
                    (
                        format!("{port} is a single port, but service `{}` {why}", service.name),
                        "write 0",
                    )
                } else {
                    (
                        format!("{port} is not the port of service `{}` ({asked})", service.name),
                        "only `forwarding: nat` translates ports",
                    )
                }
            }),
            (Listen::Port { port: asked, .. }, false) => (port == 0 && *asked != 0).then(|| {
                (
                    format!("0 means all ports, but service `{}` has a single port", service.name),
                    "set the port that the real server listens on",
                )
            }),
            (Listen::Mark { .. }, _) => None,
        };
        if let Some((message, hint)) = wrong {
            found.add(path, message).hint(hint).about(about.iter().cloned());
        }
    };
    match &pool.source {
        PoolSource::Listed(listed) => {
            for (server, real_server) in listed.iter().enumerate() {
                let path = format!("pools[{index}].real_servers[{server}].port");
                compare(path, real_server.port, service.forwarding_to(real_server));
            }
        }
        PoolSource::Discovery(source) => {
            // Other ports are known only once they are found; what does not fit is then left out of the table.
            if let Some((key, port)) = discovery::only_port(source) {
                compare(format!("pools[{index}].discovery.{key}"), port, service.forwarding);
            }
        }
    }
}

/// The way back of translated connections.
fn gateway(path: &str, service: &Service, document: &Document, found: &mut Findings) {
    let Some(gateway) = &service.gateway else { return };
    let at = format!("{path}.gateway");
    let translated = service.forwarding == Forwarding::Nat
        || document.tiers(service).any(|pool| match &pool.source {
            PoolSource::Listed(listed) => {
                listed.iter().any(|server| server.forwarding == Some(Forwarding::Nat))
            }
            PoolSource::Discovery(_) => false,
        });
    if !translated {
        found
            .add(at, "only NAT connections need a return route through the director")
            .hint("remove it, or set `forwarding: nat`")
            .about([format!("{path}.forwarding"), "pools".to_owned()]);
        return;
    }
    if let Listen::Mark { marking: None, .. } = &service.listen {
        found
            .add(
                at.clone(),
                "lvsmesh cannot identify replies to packets that your own firewall rules mark",
            )
            .hint(
                "set `ports` so that lvsmesh marks the packets, or remove `gateway` and route the replies yourself",
            )
            .about([format!("{path}.ports"), format!("{path}.fwmark")]);
    }
    if let Listen::Port { port: 0, .. } = &service.listen {
        found
            .add(at.clone(), "a service on all ports would route all traffic of its real servers through the director")
            .hint("set a port, or remove `gateway` and route the replies yourself")
            .about([format!("{path}.port")]);
    }
    let (Some(inside), Some(outside)) = (document.vip(gateway), document.vip(&service.vip)) else {
        if document.vip(gateway).is_none() {
            let names = document.vips.iter().map(|vip| vip.name.as_str());
            found.dangling(&at, "VIP group", gateway, names, "vips");
        }
        return;
    };
    for ipv6 in [false, true] {
        let answers = service.served(outside).any(|it| it.is_ipv6() == ipv6);
        if answers && inside.addresses.iter().all(|it| it.is_ipv6() != ipv6) {
            let family = if ipv6 { "IPv6" } else { "IPv4" };
            found
                .add(
                    at.clone(),
                    format!(
                        "VIP group `{gateway}` has no {family} address, but `{}` has one",
                        service.vip
                    ),
                )
                .hint("real servers need a return route for each address family")
                .about(["vips".to_owned()]);
        }
    }
}

pub(super) fn differences(old: &Service, new: &Service, difference: &mut Difference) {
    difference.field("vip", &old.vip, &new.vip);
    addresses::differences(old, new, difference);
    listen::differences(&old.listen, &new.listen, difference);
    difference.field("scheduler", old.scheduler.name(), new.scheduler.name());
    let flags = |service: &Service| {
        service.flags.iter().map(|flag| flag.name()).collect::<Vec<_>>().join(",")
    };
    difference.field("flags", flags(old), flags(new));
    SETTINGS.compare("", "one_packet", (old, new), difference);
    difference.field(
        "forwarding",
        forwarding::told(old.forwarding),
        forwarding::told(new.forwarding),
    );
    SETTINGS.compare("", "gateway", (old, new), difference);
    persistence::differences(&old.persistence, &new.persistence, difference);
    SETTINGS.compare("", "pool probe passive_check", (old, new), difference);
}
