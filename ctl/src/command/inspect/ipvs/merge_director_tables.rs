//! Merges the IPVS tables of several directors.
//!
//! Each service and real server appears once, with the settings of the first director that has it. Differing settings
//! are reported. Counters, rates and connections are summed, because a connection is active on only one director. With
//! connection sync, the copies on other directors are inactive and their counters do not change.

use std::collections::{BTreeMap, BTreeSet};

use lvsmesh_proto::v1::{IpvsDestination, IpvsService, IpvsStatistics, ListIpvsResponse};

use crate::render::format_endpoint;

/// Returns the merged table, and one line for each difference between the directors.
pub(super) fn merge_tables(tables: &[ListIpvsResponse]) -> (ListIpvsResponse, Vec<String>) {
    let (mut merged, mut differences) = (ListIpvsResponse::default(), Vec::new());
    // For each merged service, the node that its settings came from.
    let mut source_nodes: Vec<&str> = Vec::new();
    let mut positions = BTreeMap::<_, usize>::new();
    for table in tables {
        if merged.version.is_empty() {
            merged.version.clone_from(&table.version);
        } else if merged.version != table.version {
            differences.push(format!("IPVS is {} on {}", table.version, table.node));
        }
        merged.connection_table_size =
            merged.connection_table_size.saturating_add(table.connection_table_size);
        for (listed, service) in table.services.iter().zip(services_without_copies(table)) {
            match positions.get(&service_key(listed)).copied() {
                None => {
                    positions.insert(service_key(listed), merged.services.len());
                    merged.services.push(service);
                    source_nodes.push(&table.node);
                }
                Some(index) => {
                    let nodes = (source_nodes[index], table.node.as_str());
                    merge_service(&mut merged.services[index], &service, nodes, &mut differences);
                }
            }
        }
    }
    (merged, differences)
}

/// Returns the table's services, without the connections that are copies of the holder's.
pub(crate) fn services_without_copies(table: &ListIpvsResponse) -> Vec<IpvsService> {
    let copied: BTreeSet<&String> = table.copied_services.iter().collect();
    let mut services = table.services.clone();
    for service in services.iter_mut().filter(|it| copied.contains(&format_service(it))) {
        for destination in &mut service.destinations {
            (destination.active, destination.inactive, destination.persistent) = (0, 0, 0);
        }
    }
    services
}

fn service_key(service: &IpvsService) -> (u32, &str, u32, u32, bool) {
    (service.protocol, &service.address, service.port, service.mark, service.ipv6)
}

/// Formats a service for messages, such as `tcp 192.0.2.1:80`.
fn format_service(service: &IpvsService) -> String {
    let protocol = match service.protocol {
        17 => "udp",
        132 => "sctp",
        _ => "tcp",
    };
    match service.mark {
        0 => format!("{protocol} {}", format_endpoint(&service.address, service.port)),
        mark => format!("fwmark {mark}{}", if service.ipv6 { " ipv6" } else { "" }),
    }
}

fn merge_service(
    sum: &mut IpvsService,
    service: &IpvsService,
    (first_node, node): (&str, &str),
    differences: &mut Vec<String>,
) {
    let name = format_service(service);
    let settings = |service: &IpvsService| {
        let IpvsService { scheduler, flags, timeout, netmask, engine, .. } = service.clone();
        (scheduler, flags, timeout, netmask, engine)
    };
    if settings(sum) != settings(service) {
        differences.push(format!("{name} has different settings on {node} and {first_node}"));
    }
    sum.owned |= service.owned;
    add_statistics(&mut sum.statistics, service.statistics.as_ref());
    let endpoint_of = |it: &IpvsDestination| (it.address.clone(), it.port);
    let mut positions: BTreeMap<_, usize> =
        sum.destinations.iter().map(endpoint_of).zip(0..).collect();
    for destination in &service.destinations {
        let position = *positions.entry(endpoint_of(destination)).or_insert(sum.destinations.len());
        let Some(existing) = sum.destinations.get_mut(position) else {
            sum.destinations.push(destination.clone());
            continue;
        };
        if without_counters(existing) != without_counters(destination) {
            let endpoint = format_endpoint(&destination.address, destination.port);
            differences.push(format!(
                "{endpoint} of {name} has different settings on {node} and {first_node}"
            ));
        }
        existing.active = existing.active.saturating_add(destination.active);
        existing.inactive = existing.inactive.saturating_add(destination.inactive);
        existing.persistent = existing.persistent.saturating_add(destination.persistent);
        existing.connections = existing.connections.saturating_add(destination.connections);
        add_statistics(&mut existing.statistics, destination.statistics.as_ref());
    }
}

/// Returns a copy of `destination` with its counters cleared, for comparing settings.
fn without_counters(destination: &IpvsDestination) -> IpvsDestination {
    IpvsDestination {
        active: 0,
        inactive: 0,
        persistent: 0,
        connections: 0,
        statistics: None,
        ..destination.clone()
    }
}

fn add_statistics(sum: &mut Option<IpvsStatistics>, addend: Option<&IpvsStatistics>) {
    let Some(addend) = addend else { return };
    let sum = sum.get_or_insert_default();
    for (sum, addend) in [
        (&mut sum.connections, addend.connections),
        (&mut sum.packets_in, addend.packets_in),
        (&mut sum.packets_out, addend.packets_out),
        (&mut sum.bytes_in, addend.bytes_in),
        (&mut sum.bytes_out, addend.bytes_out),
        (&mut sum.connections_per_second, addend.connections_per_second),
        (&mut sum.packets_in_per_second, addend.packets_in_per_second),
        (&mut sum.packets_out_per_second, addend.packets_out_per_second),
        (&mut sum.bytes_in_per_second, addend.bytes_in_per_second),
        (&mut sum.bytes_out_per_second, addend.bytes_out_per_second),
    ] {
        *sum = sum.saturating_add(addend);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_statistics(number: u64) -> Option<IpvsStatistics> {
        Some(IpvsStatistics {
            connections: number,
            packets_in: number * 10,
            bytes_out_per_second: u64::MAX / 2 + number,
            ..IpvsStatistics::default()
        })
    }

    fn sample_destination(address: &str, weight: u32, number: u64) -> IpvsDestination {
        IpvsDestination {
            address: address.into(),
            port: 80,
            method: 3,
            weight,
            active: u32::try_from(number).unwrap_or_default(),
            connections: number,
            statistics: sample_statistics(number),
            ..IpvsDestination::default()
        }
    }

    fn sample_table(
        node: &str,
        scheduler: &str,
        destinations: Vec<IpvsDestination>,
    ) -> ListIpvsResponse {
        let service = IpvsService {
            protocol: 6,
            address: "192.0.2.1".into(),
            port: 80,
            scheduler: scheduler.into(),
            destinations,
            statistics: sample_statistics(1),
            ..IpvsService::default()
        };
        ListIpvsResponse {
            node: node.into(),
            version: "1.2.1".into(),
            connection_table_size: 4096,
            services: vec![service],
            ..ListIpvsResponse::default()
        }
    }

    #[test]
    fn merge_lists_each_entry_once_and_sums_counters() {
        let a = sample_table("a", "rr", vec![sample_destination("192.0.2.3", 1, 5)]);
        let mut b = sample_table(
            "b",
            "rr",
            vec![sample_destination("192.0.2.4", 1, 7), sample_destination("192.0.2.3", 1, 6)],
        );
        b.services[0].owned = true;
        b.services.push(IpvsService { mark: 7, scheduler: "rr".into(), ..IpvsService::default() });
        let (merged, differences) = merge_tables(&[a, b]);

        assert_eq!(differences, Vec::<String>::new());
        assert_eq!((merged.version.as_str(), merged.connection_table_size), ("1.2.1", 8192));
        assert_eq!(merged.services.len(), 2);
        let web = &merged.services[0];
        assert!(web.owned);
        assert_eq!(web.statistics.map(|sum| (sum.connections, sum.packets_in)), Some((2, 20)));
        let reals: Vec<_> = web
            .destinations
            .iter()
            .map(|real| (real.address.as_str(), real.active, real.connections))
            .collect();
        assert_eq!(reals, [("192.0.2.3", 11, 11), ("192.0.2.4", 7, 7)]);
        let rate = web.destinations[0].statistics.map(|sum| sum.bytes_out_per_second);
        assert_eq!(rate, Some(u64::MAX), "a sum too large is the largest number");
    }

    #[test]
    fn differences_between_directors_are_reported() {
        let a = sample_table("a", "rr", vec![sample_destination("192.0.2.3", 1, 5)]);
        let mut b = sample_table("b", "wlc", vec![sample_destination("192.0.2.3", 0, 6)]);
        b.version = "1.2.2".into();
        let (merged, differences) = merge_tables(&[a, b]);
        assert_eq!(merged.services[0].scheduler, "rr");
        assert_eq!(
            differences,
            [
                "IPVS is 1.2.2 on b",
                "tcp 192.0.2.1:80 has different settings on b and a",
                "192.0.2.3:80 of tcp 192.0.2.1:80 has different settings on b and a",
            ]
        );
    }
}
