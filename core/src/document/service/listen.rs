//! `port`, `protocol`, `fwmark` and `ports` of a service: which packets it is for.

use std::ops::RangeInclusive;

use crate::document::grammar::limits::{MARK, PORT_OR_ALL};
use crate::document::grammar::{
    At, Difference, Faults, Findings, Map, Words, names, number, range,
};
use crate::model::{Listen, Marking, PortRange, Protocol, Service};

pub(crate) const PROTOCOL: Words<Protocol> =
    Words { noun: "protocol", all: &Protocol::ALL, name: Protocol::name, planned: &[] };

/// Port ranges that one service marks.
pub const MARKED_PORTS: RangeInclusive<usize> = 1..=64;

pub(super) fn read(map: &mut Map<'_, '_>) -> Listen {
    let port = map.optional("port", number(&PORT_OR_ALL));
    let protocol = map.word("protocol", &PROTOCOL);
    let mark = map.optional("fwmark", number(&MARK));
    let has_ports = map.has("ports");
    let ports: Vec<_> = map.list("ports", port_range).into_iter().flatten().collect();
    match (mark, port) {
        (None, None) => {
            map.missing("port", "set `port` or `fwmark`");
            Listen::Port { protocol: protocol.unwrap_or(Protocol::Tcp), port: 1 }
        }
        (None, Some(port)) => {
            if has_ports {
                map.refuse(
                    "ports",
                    "only valid with `fwmark`",
                    "define a service for each port, or use `fwmark` instead of `port`",
                );
            }
            Listen::Port { protocol: protocol.unwrap_or(Protocol::Tcp), port }
        }
        (Some(mark), port) => {
            if port.is_some() {
                map.refuse(
                    "port",
                    "cannot be combined with `fwmark`",
                    "list the ports for lvsmesh to mark under `ports`",
                );
            }
            if !has_ports && map.has("protocol") {
                map.refuse(
                    "protocol",
                    "a firewall mark matches all protocols",
                    "remove it, or list the `ports` for lvsmesh to mark",
                );
            }
            let marking =
                has_ports.then(|| Marking { protocol: protocol.unwrap_or(Protocol::Tcp), ports });
            Listen::Mark { mark, marking }
        }
    }
}

fn port_range(at: At<'_>, faults: &mut Faults) -> Option<PortRange> {
    let ports = 1..=u16::MAX;
    range(at, faults, ["port", "ports"], &ports, "`80`, or `8000-8099`")
        .map(|(first, last)| PortRange { first, last })
}

pub(super) fn rules(path: &str, service: &Service, found: &mut Findings) {
    match &service.listen {
        Listen::Port { port: 0, .. } if service.persistence.timeout.is_zero() => {
            found
                .add(format!("{path}.port"), "0 means all ports, which requires persistence")
                .hint("set `persistence`, or set a port")
                .about([format!("{path}.persistence")]);
        }
        Listen::Port { .. } => {}
        Listen::Mark { mark, marking } => {
            found.within(&format!("{path}.fwmark"), (*mark).into(), &MARK);
            let Some(marking) = marking else { return };
            let ports = format!("{path}.ports");
            found.count(&ports, "ports", marking.ports.len(), &MARKED_PORTS);
            let mut sorted: Vec<_> = marking.ports.iter().enumerate().collect();
            sorted.sort_by_key(|(_, range)| **range);
            for pair in sorted.windows(2) {
                let [(_, before), (index, range)] = pair else { continue };
                if range.first <= before.last {
                    let message = format!("{range} overlaps {before}");
                    found.add(format!("{ports}[{index}]"), message).about([ports.clone()]);
                }
            }
        }
    }
}

pub(super) fn differences(old: &Listen, new: &Listen, difference: &mut Difference) {
    let (was, is) = (keys(old), keys(new));
    for (name, old, new) in [
        ("port", was.port, is.port),
        ("protocol", was.protocol, is.protocol),
        ("fwmark", was.mark, is.mark),
        ("ports", was.ports, is.ports),
    ] {
        difference.field(name, old, new);
    }
}

/// The document's keys that say what a service is for; empty where one is absent.
#[derive(Default)]
struct Listened {
    port: String,
    protocol: String,
    mark: String,
    ports: String,
}

fn keys(listen: &Listen) -> Listened {
    match listen {
        Listen::Port { protocol, port } => Listened {
            port: port.to_string(),
            protocol: protocol.name().to_owned(),
            ..Listened::default()
        },
        Listen::Mark { mark, marking: None } => {
            Listened { mark: mark.to_string(), ..Listened::default() }
        }
        Listen::Mark { mark, marking: Some(marking) } => Listened {
            mark: mark.to_string(),
            protocol: marking.protocol.name().to_owned(),
            ports: names(&marking.ports),
            ..Listened::default()
        },
    }
}
