//! An item of a pool's `real_servers`.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use super::draft::{entry, items};
use super::forwarding;
use super::grammar::limits::{DEFAULT_WEIGHT, PORT_OR_ALL, WEIGHT};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, PLACEHOLDER_ADDRESS, REAL_SERVER_PREFIX, Value,
    address, is_link_local, number, write_object,
};
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{Document, PoolSource, RealServer, ServicePorts};

#[rustfmt::skip]
pub(crate) const REAL_SERVER: Object = Object { name: "RealServer", planned: &[], keys: &[
    Key::new("address", Kind::Text("address"),
        "IP address of the real server. If a fleet node has this address, it gets traffic once its agent has \
        configured the VIP. `127.0.0.1` and `::1` are the director itself; not with `nat`").required(),
    Key::new("port", Kind::Number(&PORT_OR_ALL),
        "Port of the real server. 0 keeps the port that the client used. Any other port must equal the service's, \
        except with `nat`").default("the port of the pool's services, or 0 if they differ"),
    Key::new("weight", Kind::Number(&WEIGHT), "Scheduling weight. A real server with weight 0 gets no new connections")
        .defaults_to(literal!(1)),
    Key::new("upper_threshold", Kind::Number(&THRESHOLD),
        "Maximum number of connections, including closed ones that have not expired yet. 0 is unlimited")
        .defaults_to(literal!(0)),
    Key::new("lower_threshold", Kind::Number(&THRESHOLD),
        "New connections resume below this number. With 0, IPVS uses three quarters of `upper_threshold`")
        .defaults_to(literal!(0)),
    Key::new("forwarding", Kind::Word(&forwarding::FORWARDING), "Forwarding method for this real server").default("the service's"),
    Key::new("tunnel", Kind::Map(&forwarding::TUNNEL), "Tunnel settings. Requires `forwarding: tunnel` on this real server"),
] };

/// Valid connection thresholds of a real server.
pub(super) const THRESHOLD: RangeInclusive<u64> = 0..=u32::MAX as u64;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> RealServer {
    let mut map = Map::open(at, &REAL_SERVER, faults);
    RealServer {
        address: map.required("address", address).unwrap_or(PLACEHOLDER_ADDRESS),
        port: map.optional("port", number(&PORT_OR_ALL)).unwrap_or_default(),
        weight: map.optional("weight", number(&WEIGHT)).unwrap_or(DEFAULT_WEIGHT),
        upper_threshold: map.optional("upper_threshold", number(&THRESHOLD)).unwrap_or_default(),
        lower_threshold: map.optional("lower_threshold", number(&THRESHOLD)).unwrap_or_default(),
        forwarding: forwarding::read(&mut map),
    }
}

/// Fills in the ports that the real servers omit in `tree`, from which `document` was read.
pub(super) fn complete_ports(document: &mut Document, tree: &Value) {
    let ports = ServicePorts::new(document);
    for (pool, written) in document.pools.iter_mut().zip(items(tree, "pools")) {
        let PoolSource::Listed(listed) = &mut pool.source else { continue };
        for (server, written) in listed.iter_mut().zip(items(written, "real_servers")) {
            if entry(written, "port").is_none() {
                server.port = ports.default_port(&pool.name);
            }
        }
    }
}

pub(super) fn write(server: &RealServer) -> Value {
    let threshold = |count: u32| (count != 0).then(|| count.into());
    write_object(
        &REAL_SERVER,
        [
            Some(server.address.to_string().into()),
            Some(u32::from(server.port).into()),
            Some(server.weight.into()),
            threshold(server.upper_threshold),
            threshold(server.lower_threshold),
            server.forwarding.map(|forwarding| forwarding.name().into()),
            server.forwarding.and_then(forwarding::write_tunnel),
        ],
    )
}

/// Validates a pool's static real servers. `vips` maps each VIP to the name of its group.
pub(super) fn validate(
    path: &str,
    listed: &[RealServer],
    vips: &BTreeMap<IpAddr, &str>,
    findings: &mut Findings,
) {
    let mut seen = BTreeMap::new();
    for (index, server) in listed.iter().enumerate() {
        let path = format!("{path}.real_servers[{index}]");
        let (address_path, port_path) = (format!("{path}.address"), format!("{path}.port"));
        if !server.address.is_loopback() {
            findings.validate_unicast(&address_path, server.address);
        }
        if is_link_local(server.address) {
            findings
                .report_link_local(&address_path, server.address)
                .hint("use a global or unique local address");
        }
        findings.validate_range(&format!("{path}.weight"), server.weight.into(), &WEIGHT);
        if server.lower_threshold > server.upper_threshold {
            let (lower, upper) = (server.lower_threshold, server.upper_threshold);
            let message = format!("{lower} is above upper_threshold, {upper}");
            findings
                .add(format!("{path}.lower_threshold"), message)
                .hint("the kernel requires lower_threshold to be at most upper_threshold")
                .depends_on([format!("{path}.upper_threshold")]);
        }

        if let Some(vip) = vips.get(&server.address) {
            let message = format!("{} is an address of VIP group `{vip}`", server.address);
            findings.add(address_path.clone(), message).hint("use the real server's own address");
        }
        if let Some(first) = seen.insert(server.socket_addr(), path.clone()) {
            findings
                .add(path, format!("{} is already listed as {first}", server.socket_addr()))
                .depends_on([address_path, port_path])
                .depends_on([format!("{first}.address"), format!("{first}.port")]);
        }
    }
}

pub(super) fn diff(old: &[RealServer], new: &[RealServer], difference: &mut Difference) {
    let old_by_address: BTreeMap<_, _> =
        old.iter().map(|server| (server.socket_addr(), server)).collect();
    for server in new {
        let address = server.socket_addr();
        if let Some(&previous) =
            old_by_address.get(&address).filter(|previous| **previous != server)
        {
            let name = |key: &str| format!("{REAL_SERVER_PREFIX} {address} {key}");
            for (key, old, new) in [
                ("weight", previous.weight, server.weight),
                ("upper_threshold", previous.upper_threshold, server.upper_threshold),
                ("lower_threshold", previous.lower_threshold, server.lower_threshold),
            ] {
                difference.compare_field(&name(key), old, new);
            }
            let method =
                |server: &RealServer| server.forwarding.map_or_default(forwarding::describe);
            difference.compare_field(&name("forwarding"), method(previous), method(server));
        }
    }
    let address = |servers: &[RealServer]| -> Vec<_> {
        servers.iter().map(RealServer::socket_addr).collect()
    };
    difference.compare_list(REAL_SERVER_PREFIX, &address(old), &address(new), ToString::to_string);
}
