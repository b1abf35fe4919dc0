//! Follows the addresses and ports that worked before a change to the VIP groups and services that have them now.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::change::preview::{Succession, successions};
use crate::model::{Document, Listen, Service, Vip};

/// Returns `healthy`, which names services and `vips/NAME` in `before`, and the names of their successors in `after`.
pub(super) fn with_successors(
    before: &Document,
    after: &Document,
    healthy: &[String],
) -> Vec<String> {
    let mut names: BTreeSet<String> = healthy.iter().cloned().collect();
    let group_name = |vip: &Vip| format!("vips/{}", vip.name);
    let healthy_groups = before.vips.iter().filter(|vip| names.contains(&group_name(vip)));
    let addresses: BTreeSet<IpAddr> = healthy_groups.flat_map(Vip::served).collect();
    let groups = after.vips.iter().filter(|vip| vip.served().any(|it| addresses.contains(&it)));

    // A service on all ports inherits the port of a removed service. A removal is no takeover.
    let (old_endpoints, new_endpoints) = (endpoints(before), endpoints(after));
    let is_takeover = |Succession { old, new }: &Succession<'_>| {
        let endpoints = old_endpoints.get(&new.name).zip(new_endpoints.get(&new.name));
        let gains_nothing =
            endpoints.is_some_and(|((old_ports, old_addresses), (ports, addresses))| {
                ports == old_ports && addresses.iter().all(|it| old_addresses.contains(it))
            });
        names.contains(&old.name) && !gains_nothing
    };
    let services = successions(before, after).into_iter().filter(is_takeover);
    let successors: Vec<String> =
        groups.map(group_name).chain(services.map(|it| it.new.name.clone())).collect();
    names.extend(successors);
    names.into_iter().collect()
}

/// Returns the ports and addresses of each service, by name.
fn endpoints<'a>(document: &'a Document) -> BTreeMap<&'a String, (&'a Listen, Vec<IpAddr>)> {
    let groups: BTreeMap<&String, &Vip> = document.vips.iter().map(|it| (&it.name, it)).collect();
    let endpoints = |service: &'a Service| {
        let addresses = service.served(groups.get(&service.vip)?).collect();
        Some((&service.name, (&service.listen, addresses)))
    };
    document.services.iter().filter_map(endpoints).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns groups with the last octets of their addresses, and services with their groups and ports.
    fn document(groups: &[(&str, &[u8])], services: &[(&str, &str, u16)]) -> Document {
        let group = |(name, hosts): &(&str, &[u8])| {
            Vip::new(name, "eth0", 51, hosts.iter().map(|it| [192, 0, 2, *it].into()).collect())
        };
        let service = |(name, vip, port): &(&str, &str, u16)| Service::new(name, vip, *port, "p");
        Document {
            vips: groups.iter().map(group).collect(),
            services: services.iter().map(service).collect(),
            ..Document::default()
        }
    }

    fn successors(before: &Document, after: &Document) -> Vec<String> {
        let healthy = ["http", "vips/web"].map(str::to_owned);
        let mut names = with_successors(before, after, &healthy);
        names.retain(|name| !healthy.contains(name));
        names
    }

    #[test]
    fn group_or_service_that_takes_over_a_working_address_or_port_is_watched() {
        let before = document(&[("web", &[1, 2])], &[("http", "web", 80)]);
        let renamed = document(&[("www", &[1, 2])], &[("site", "www", 80)]);
        assert_eq!(successors(&before, &renamed), ["site", "vips/www"]);
        let split =
            document(&[("web", &[1]), ("b", &[2])], &[("http", "web", 80), ("all", "b", 0)]);
        assert_eq!(successors(&before, &split), ["all", "vips/b"]);
    }

    #[test]
    fn additions_removals_and_successors_of_broken_objects_are_not_watched() {
        let services = [("http", "web", 80), ("all", "web", 0), ("sql", "db", 5432)];
        let before = document(&[("web", &[1]), ("db", &[2])], &services);
        for after in [
            document(&[("web", &[1]), ("new", &[3])], &[services[0], ("tls", "web", 443)]),
            document(&[("web", &[1]), ("db", &[2])], &services[1..]),
            document(&[("store", &[2])], &[("postgres", "store", 5432)]),
            Document::default(),
        ] {
            assert_eq!(successors(&before, &after), [""; 0], "{after:?}");
        }
        let wider = document(&[("web", &[1, 4])], &services[..2]);
        assert_eq!(successors(&wider, &document(&[("web", &[1])], &services[1..2])), [""; 0]);
    }
}
