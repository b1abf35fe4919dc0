//! The services of a director whose connections are copied, with the real servers that its kernel has for them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::Record;
use crate::kernel_diff::{Extent, Method, ServiceKey, Table};
use crate::kernel_target::connection_table::ServiceIndex;
use crate::kernel_target::copy_roles::copied_services;
use crate::kernel_target::service_keys;
use crate::model::Document;

/// The kernel gives a template this virtual port when it finds its real server unusable.
const INVALID_TEMPLATE_PORT: u16 = u16::MAX;

/// The part of a director's IPVS table that the copy needs.
#[derive(Debug, Default)]
pub struct CopiedTable {
    document: Arc<Document>,
    index: ServiceIndex,
    /// The VIP group of each copied service.
    groups: BTreeMap<ServiceKey, String>,
    servers: BTreeMap<ServiceKey, BTreeMap<SocketAddr, Method>>,
}

impl CopiedTable {
    /// Takes the `changed` services from `table`, which was planned for `document`.
    pub fn update(&mut self, document: &Arc<Document>, table: &Table, changed: &Extent) {
        let previous = std::mem::replace(&mut self.document, Arc::clone(document));
        let has_same_services = Arc::ptr_eq(&previous, document)
            || (&previous.services, &previous.vips) == (&document.services, &document.vips);
        if !has_same_services {
            self.index = ServiceIndex::new(document);
            self.groups.clear();
            for (service, vip) in copied_services(document) {
                let keys = service_keys(service, vip).into_iter();
                self.groups.extend(keys.map(|key| (key, vip.name.clone())));
            }
        }
        let keys: BTreeSet<ServiceKey> = match changed {
            Extent::All => table.keys().chain(self.servers.keys()).copied().collect(),
            Extent::Only(keys) => keys.clone(),
        };
        for key in keys {
            let Some(service) = table.get(&key) else {
                self.servers.remove(&key);
                continue;
            };
            let methods = service.destinations.iter().map(|(address, it)| (*address, it.method));
            self.servers.insert(key, methods.collect());
        }
    }

    /// Returns the service of `record`, if it is a copied one of these VIP `groups`.
    #[must_use]
    pub fn service_of(&self, record: &Record, groups: &BTreeSet<String>) -> Option<ServiceKey> {
        if record.is_template() && record.virtual_address.port() == INVALID_TEMPLATE_PORT {
            return None;
        }
        let marked = ServiceKey::Mark { ipv6: record.client.is_ipv6(), mark: record.mark };
        let key = match record.mark != 0 && self.groups.contains_key(&marked) {
            true => marked,
            false => self.index.service_at(record.protocol(), record.virtual_address)?,
        };
        groups.contains(self.groups.get(&key)?).then_some(key)
    }

    /// Gives `record` what the kernel needs to bind it to its real server in `service`. Returns the forwarding method,
    /// or `None` if the service lacks that server.
    pub(super) fn bind(&self, service: ServiceKey, record: &mut Record) -> Option<Method> {
        let (address, method) = self.find_server(service, record.real_server)?;
        // The template of a firewall mark has no port, but the kernel would look its real server up by that.
        if record.real_server.port() == 0 {
            record.real_server = address;
        }
        if let ServiceKey::Mark { mark, .. } = service {
            record.mark = mark;
        }
        record.set_method(method);
        Some(method)
    }

    /// Returns the real server that an entry with this `destination` belongs to. Port 0 matches any, on either side.
    pub(super) fn find_server(
        &self,
        service: ServiceKey,
        destination: SocketAddr,
    ) -> Option<(SocketAddr, Method)> {
        let servers = self.servers.get(&service)?;
        let at_port = |port: u16| SocketAddr::new(destination.ip(), port);
        let last_port = if destination.port() == 0 { u16::MAX } else { 0 };
        let found = servers.get_key_value(&destination);
        let found = found.or_else(|| servers.range(at_port(0)..=at_port(last_port)).next());
        found.map(|(address, method)| (*address, *method))
    }

    /// Whether IPVS sees IPv4 packets. It has hooks only for the families of its services.
    #[must_use]
    pub fn has_ipv4_service(&self) -> bool {
        self.servers.keys().any(|key| !key.is_ipv6())
    }

    /// Returns the copied services that do not belong to the `held` groups.
    pub fn services_except(&self, held: &BTreeSet<String>) -> impl Iterator<Item = &ServiceKey> {
        self.groups.iter().filter(|(_, group)| !held.contains(*group)).map(|(key, _)| key)
    }

    /// Whether a copied service of these `groups` reaches one of the `addresses` by NAT.
    #[must_use]
    pub fn has_nat_to(&self, groups: &BTreeSet<String>, addresses: &[IpAddr]) -> bool {
        let services = self.groups.iter().filter(|(_, group)| groups.contains(*group));
        let mut servers = services.filter_map(|(key, _)| self.servers.get(key)).flatten();
        servers
            .any(|(address, method)| *method == Method::Masq && addresses.contains(&address.ip()))
    }
}

#[cfg(test)]
mod tests {
    use super::super::Row;
    use super::super::fixtures::{connection, ip, row, table};
    use super::*;

    fn web() -> BTreeSet<String> {
        ["web".to_owned()].into()
    }

    fn to(virtual_address: (IpAddr, u16)) -> Record {
        let mut record = connection(9, 3);
        record.virtual_address = virtual_address.into();
        record
    }

    #[test]
    fn only_the_given_groups_own_services_without_source_nat_are_copied() {
        let table = table(&[3]);
        assert!(table.service_of(&connection(9, 3), &web()).is_some());
        assert_eq!(table.service_of(&connection(9, 3), &["db".to_owned()].into()), None);
        assert_eq!(table.service_of(&to((ip(100), 81)), &web()), None, "source NAT");
        assert_eq!(table.service_of(&to((ip(99), 80)), &web()), None, "another program's");
    }

    #[test]
    fn rows_of_a_firewall_mark_get_the_mark_and_the_servers_port() {
        let table = table(&[3]);
        let template = Row {
            virtual_address: ([0, 0, 0, 7], 0).into(),
            real_server: (ip(3), 0).into(),
            ..row("IP", "ASSURED", 0, 3)
        };
        for mut record in [to((ip(100), 443)), Record::from_row(template).unwrap()] {
            let service = table.service_of(&record, &web()).unwrap();
            assert_eq!(table.bind(service, &mut record), Some(Method::Masq));
            assert_eq!((record.mark, record.real_server), (7, (ip(3), 80).into()));
        }
    }
}
