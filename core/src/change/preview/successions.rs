//! Finds the service that gets each service's traffic after a change. Clients know addresses and ports, not names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::client_effects::by_name;
use super::services::ports;
use crate::model::{Document, Listen, Protocol, Service};

/// A service after a change, and a service whose name or traffic it takes over.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Succession<'a> {
    pub(crate) old: &'a Service,
    pub(crate) new: &'a Service,
}

/// Returns the successions in the order of the new services.
pub(crate) fn successions<'a>(old: &'a Document, new: &'a Document) -> Vec<Succession<'a>> {
    let mut predecessors: BTreeMap<&String, BTreeSet<&String>> =
        new.services.iter().map(|it| (&it.name, [&it.name].into())).collect();
    if old.services != new.services || old.vips != new.vips {
        let before = Receivers::new(old);
        let after = Receivers::new(new);
        for endpoint in before.boundaries().chain(after.boundaries()) {
            if let Some((old, new)) = before.of(endpoint).zip(after.of(endpoint)) {
                predecessors.entry(new).or_default().insert(old);
            }
        }
    }
    let old_services = by_name(&old.services, |service| &service.name);
    let mut successions = Vec::new();
    for new in &new.services {
        let names = predecessors.remove(&new.name).unwrap_or_default();
        let known = names.into_iter().filter_map(|name| old_services.get(name));
        successions.extend(known.map(|old| Succession { old, new }));
    }
    successions
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Endpoint {
    address: IpAddr,
    protocol: Protocol,
    port: u16,
}

/// The services of a document, by the first port of each of their ranges. The value has the range's last port.
struct Receivers<'a> {
    /// In the order of IPVS's lookup: by firewall mark, by port, and on all ports.
    tables: [BTreeMap<Endpoint, (u16, &'a String)>; 3],
}

impl<'a> Receivers<'a> {
    fn new(document: &'a Document) -> Self {
        let [mut by_mark, mut by_port, mut on_all_ports] = [(); 3].map(|()| BTreeMap::new());
        let groups = by_name(&document.vips, |vip| &vip.name);
        for service in &document.services {
            let Some((vip, (protocol, ranges))) = groups.get(&service.vip).zip(ports(service))
            else {
                continue;
            };
            let table = match service.listen {
                Listen::Mark { .. } => &mut by_mark,
                Listen::Port { port: 0, .. } => &mut on_all_ports,
                Listen::Port { .. } => &mut by_port,
            };
            for address in service.served(vip) {
                for range in &ranges {
                    let first = Endpoint { address, protocol, port: range.first };
                    table.insert(first, (range.last, &service.name));
                }
            }
        }
        Self { tables: [by_mark, by_port, on_all_ports] }
    }

    /// Returns the name of the service that gets the packets for `endpoint`.
    fn of(&self, endpoint: Endpoint) -> Option<&'a String> {
        self.tables.iter().find_map(|table| {
            let (_, (last, name)) =
                table.range(Endpoint { port: 0, ..endpoint }..=endpoint).next_back()?;
            (endpoint.port <= *last).then_some(*name)
        })
    }

    /// Returns the endpoints whose service can differ from that of the port below.
    fn boundaries(&self) -> impl Iterator<Item = Endpoint> {
        self.tables.iter().flatten().flat_map(|(first, (last, _))| {
            [*first, Endpoint { port: last.saturating_add(1), ..*first }]
        })
    }
}
