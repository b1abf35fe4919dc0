//! A service's `port`, `protocol`, `fwmark` and `ports` keys, which select the packets that it matches.

use std::ops::RangeInclusive;

use crate::document::grammar::limits::{MARK, PORT_OR_ALL};
use crate::document::grammar::{
    At, Difference, Faults, Findings, Map, format_list, number, read_range,
};
use crate::model::{Listen, Marking, PortRange, Protocol, Service};

/// Valid numbers of port ranges in a firewall mark service.
pub(crate) const MARKED_PORTS: RangeInclusive<usize> = 1..=64;

pub(super) fn read(map: &mut Map<'_, '_>) -> Listen {
    let port = map.optional("port", number(&PORT_OR_ALL));
    let protocol = map.optional_keyword("protocol", &Protocol::KEYWORDS);
    let mark = map.optional("fwmark", number(&MARK));
    let has_ports = map.contains_key("ports");
    let ports: Vec<_> = map.list("ports", read_port_range).into_iter().flatten().collect();
    match (mark, port) {
        (None, None) => {
            map.report_missing("port", "set `port` or `fwmark`");
            Listen::Port { protocol: protocol.unwrap_or(Protocol::Tcp), port: 1 }
        }
        (None, Some(port)) => {
            if has_ports {
                let hint = "define a service for each port, or use `fwmark` instead of `port`";
                map.reject_key("ports", "only valid with `fwmark`", hint);
            }
            Listen::Port { protocol: protocol.unwrap_or(Protocol::Tcp), port }
        }
        (Some(mark), port) => {
            if port.is_some() {
                let hint = "list the ports for lvsmesh to mark under `ports`";
                map.reject_key("port", "cannot be combined with `fwmark`", hint);
            }
            if !has_ports && map.contains_key("protocol") {
                let hint = "remove it, or list the `ports` for lvsmesh to mark";
                map.reject_key("protocol", "a firewall mark matches all protocols", hint);
            }
            let marking =
                has_ports.then(|| Marking { protocol: protocol.unwrap_or(Protocol::Tcp), ports });
            Listen::Mark { mark, marking }
        }
    }
}

fn read_port_range(at: At<'_>, faults: &mut Faults) -> Option<PortRange> {
    let ports = 1..=u16::MAX;
    read_range(at, faults, ["port", "ports"], &ports, "`80`, or `8000-8099`")
        .map(|(first, last)| PortRange { first, last })
}

pub(super) fn validate(path: &str, service: &Service, findings: &mut Findings) {
    match &service.listen {
        Listen::Port { port: 0, .. } if service.persistence.timeout.is_zero() => {
            findings
                .add(format!("{path}.port"), "0 means all ports, which requires persistence")
                .hint("set `persistence`, or set a port")
                .depends_on([format!("{path}.persistence")]);
        }
        Listen::Port { .. } => {}
        Listen::Mark { mark, marking } => {
            findings.validate_range(&format!("{path}.fwmark"), (*mark).into(), &MARK);
            let Some(marking) = marking else { return };
            let ports_path = format!("{path}.ports");
            findings.validate_count(&ports_path, "ports", marking.ports.len(), &MARKED_PORTS);
            let mut sorted: Vec<_> = marking.ports.iter().enumerate().collect();
            sorted.sort_by_key(|(_, range)| **range);
            for [(_, previous), (index, range)] in sorted.array_windows() {
                if range.first <= previous.last {
                    let message = format!("{range} overlaps {previous}");
                    findings
                        .add(format!("{ports_path}[{index}]"), message)
                        .depends_on([ports_path.clone()]);
                }
            }
        }
    }
}

pub(super) fn diff(old: &Listen, new: &Listen, difference: &mut Difference) {
    let (old_keys, new_keys) = (format_listen_keys(old), format_listen_keys(new));
    difference.compare_field("port", old_keys.port, new_keys.port);
    difference.compare_field("protocol", old_keys.protocol, new_keys.protocol);
    difference.compare_field("fwmark", old_keys.mark, new_keys.mark);
    difference.compare_field("ports", old_keys.ports, new_keys.ports);
}

/// A service's listen keys, formatted for a diff. An absent key is empty.
#[derive(Default)]
struct ListenKeys {
    port: String,
    protocol: String,
    mark: String,
    ports: String,
}

fn format_listen_keys(listen: &Listen) -> ListenKeys {
    match listen {
        Listen::Port { protocol, port } => ListenKeys {
            port: port.to_string(),
            protocol: protocol.name().to_owned(),
            ..ListenKeys::default()
        },
        Listen::Mark { mark, marking: None } => {
            ListenKeys { mark: mark.to_string(), ..ListenKeys::default() }
        }
        Listen::Mark { mark, marking: Some(marking) } => ListenKeys {
            mark: mark.to_string(),
            protocol: marking.protocol.name().to_owned(),
            ports: format_list(&marking.ports),
            ..ListenKeys::default()
        },
    }
}
