//! Derives a director's rules for `notrack` and source NAT from the document.
//!
//! Holders and standbys have the same rules, so that a takeover does not wait for `nft`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::director_settings::merge_adjacent_ranges;
use super::ipvs_table::service_key;
use crate::kernel_diff::{ConntrackRules, Selector, SourceNatRule};
use crate::model::{Document, Listen, PortRange, Protocol, Service, Vip, VipIndex};

pub(super) const ALL_PORTS: PortRange = PortRange { first: 1, last: u16::MAX };
const FTP_PORT: u16 = 21;
/// The ports that IPVS also forwards for a TCP service on [`FTP_PORT`] (`ip_vs_service_find`).
const FTP_DATA_PORTS: [PortRange; 2] =
    [PortRange { first: 20, last: 20 }, PortRange { first: 1024, last: u16::MAX }];

/// Why a port belongs to a service. If several services match a packet, IPVS prefers the highest
/// (`ip_vs_service_find`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Precedence {
    AllPorts,
    FtpData,
    Port,
    Mark,
}

/// The ports of the services without source NAT.
type OtherPorts = BTreeMap<(IpAddr, Protocol, Precedence), Vec<PortRange>>;

pub(super) fn conntrack_rules(document: &Document) -> ConntrackRules {
    let mut rules = ConntrackRules::default();
    if !document.fleet.ipvs.notrack && !document.services.iter().any(|it| it.source_nat) {
        return rules;
    }
    let groups = VipIndex::new(document);
    let mut others = OtherPorts::new();
    let mut translated = Vec::new();
    for service in &document.services {
        for address in packet_destinations(document, groups.get(&service.vip), service) {
            rules.notrack.insert(address);
            if service.source_nat {
                translated.push((service, address));
            } else if let Some((protocol, ports)) = matched_ports(&service.listen) {
                for (precedence, range) in ports {
                    others.entry((address, protocol, precedence)).or_default().push(range);
                }
            }
        }
    }
    for (service, address) in translated {
        if let Some(selector) = selector(&service.listen, address, &others) {
            let service = service_key(service, address);
            rules.source_nat.insert(SourceNatRule { address, selector, service });
        }
    }
    rules
}

/// Returns the addresses to which the packets of a service can be sent.
fn packet_destinations(document: &Document, group: Option<&Vip>, service: &Service) -> Vec<IpAddr> {
    let served: Vec<IpAddr> = group.into_iter().flat_map(|vip| service.served(vip)).collect();
    if !matches!(service.listen, Listen::Mark { marking: None, .. }) {
        return served;
    }
    // The operator's own rules can mark packets to any VIP.
    let has_family = |address: &IpAddr| served.iter().any(|it| it.is_ipv6() == address.is_ipv6());
    document.vips.iter().flat_map(Vip::served).filter(has_family).collect()
}

/// Returns the ports that a service matches, or `None` if the operator's own rules decide that.
pub(super) fn matched_ports(listen: &Listen) -> Option<(Protocol, Vec<(Precedence, PortRange)>)> {
    match listen {
        Listen::Port { protocol, port: 0 } => {
            Some((*protocol, vec![(Precedence::AllPorts, ALL_PORTS)]))
        }
        Listen::Port { protocol, port } => {
            let mut ports = vec![(Precedence::Port, PortRange { first: *port, last: *port })];
            if *protocol == Protocol::Tcp && *port == FTP_PORT {
                ports.extend(FTP_DATA_PORTS.map(|range| (Precedence::FtpData, range)));
            }
            Some((*protocol, ports))
        }
        Listen::Mark { marking, .. } => marking.as_ref().map(|marking| {
            let ports = marking.ports.iter().map(|range| (Precedence::Mark, *range));
            (marking.protocol, ports.collect())
        }),
    }
}

/// Selects the connections to `address` that IPVS gives to this service. Returns `None` if other services get them all.
fn selector(listen: &Listen, address: IpAddr, others: &OtherPorts) -> Option<Selector> {
    if let Listen::Mark { mark, marking: None } = listen {
        return Some(Selector::Mark(*mark));
    }
    let (protocol, ports) = matched_ports(listen)?;
    let mut remaining = Vec::new();
    for (precedence, range) in ports {
        let preferred = [Precedence::FtpData, Precedence::Port, Precedence::Mark]
            .into_iter()
            .filter(|other| *other > precedence)
            .filter_map(|other| others.get(&(address, protocol, other)));
        remaining.extend(subtract(range, &preferred.flatten().copied().collect()));
    }
    (!remaining.is_empty()).then(|| Selector::Ports(protocol, merge_adjacent_ranges(&remaining)))
}

/// Returns the parts of `range` that none of `holes` covers.
fn subtract(mut range: PortRange, holes: &BTreeSet<PortRange>) -> Vec<PortRange> {
    let mut parts = Vec::new();
    for hole in holes {
        if hole.last < range.first || hole.first > range.last {
            continue;
        }
        if hole.first > range.first {
            parts.push(PortRange { first: range.first, last: hole.first - 1 });
        }
        if hole.last >= range.last {
            return parts;
        }
        range.first = hole.last + 1;
    }
    parts.push(range);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Forwarding, Marking};

    fn service(listen: Listen, source_nat: bool) -> Service {
        Service {
            listen,
            source_nat,
            forwarding: Forwarding::Nat,
            ..Service::new("s", "web", 0, "p")
        }
    }

    fn tcp(port: u16) -> Listen {
        Listen::Port { protocol: Protocol::Tcp, port }
    }

    fn document_with(services: Vec<Service>) -> Document {
        let group =
            |name: &str, last: u8| Vip::new(name, "eth0", last, vec![[192, 0, 2, last].into()]);
        Document { vips: vec![group("web", 1), group("other", 2)], services, ..Document::default() }
    }

    #[test]
    fn notrack_is_off_unless_it_is_set_or_source_nat_implies_it() {
        let mut document = document_with(vec![Service::new("s", "web", 80, "p")]);
        assert!(conntrack_rules(&document).is_empty());
        document.fleet.ipvs.notrack = true;
        assert_eq!(conntrack_rules(&document).to_string(), "notrack for 192.0.2.1");
        document.fleet.ipvs.notrack = false;
        document.services.push(Service { vip: "other".into(), ..service(tcp(81), true) });
        assert_eq!(
            conntrack_rules(&document).to_string(),
            "notrack for 192.0.2.1, 192.0.2.2; source NAT for tcp 81 of 192.0.2.2"
        );
    }

    #[test]
    fn source_nat_covers_only_the_ports_that_ipvs_gives_to_the_service() {
        let marked = |first, last| {
            let marking =
                Marking { protocol: Protocol::Tcp, ports: vec![PortRange { first, last }] };
            Listen::Mark { mark: 7, marking: Some(marking) }
        };
        let udp = Listen::Port { protocol: Protocol::Udp, port: 80 };
        for (translated, other, expected) in [
            (tcp(80), tcp(0), "tcp 80"),
            (tcp(0), tcp(80), "tcp 1-79, 81-65535"),
            (tcp(0), tcp(21), "tcp 1-19, 22-1023"),
            (tcp(0), udp, "tcp 1-65535"),
            (tcp(21), tcp(8080), "tcp 20-21, 1024-8079, 8081-65535"),
            (marked(70, 90), tcp(80), "tcp 70-90"),
            (tcp(0), marked(1, 90), "tcp 91-65535"),
        ] {
            let document = document_with(vec![service(translated, true), service(other, false)]);
            assert_eq!(
                conntrack_rules(&document).to_string(),
                format!("notrack for 192.0.2.1; source NAT for {expected} of 192.0.2.1")
            );
        }
        let shadowed = document_with(vec![service(tcp(80), true), service(marked(70, 90), false)]);
        assert!(conntrack_rules(&shadowed).source_nat.is_empty());
    }

    #[test]
    fn operators_own_mark_is_translated_on_every_vip() {
        let document = document_with(vec![service(Listen::Mark { mark: 7, marking: None }, true)]);
        let text = conntrack_rules(&document).to_string();
        assert!(
            text.ends_with("mark 7 of 192.0.2.1; source NAT for mark 7 of 192.0.2.2"),
            "{text}"
        );
    }
}
