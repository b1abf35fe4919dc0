//! Presents one director's state as keepalived's `KEEPALIVED-MIB`. `docs/reference/snmp.md` lists the columns.
//!
//! A table stores its rows, and computes a value only when it is requested, because a pool may have 100,000 real
//! servers.

mod indexes;
mod instances;
mod servers;
mod table;
#[cfg(test)]
mod tests;

use std::net::IpAddr;

use lvsmesh_core::model::{AllowedDirectors, Document, Vip};
use lvsmesh_proto::v1;

pub use indexes::Indexes;
use table::{Lookup, Table};

/// The OID of `KEEPALIVED-MIB`.
const ROOT: [u32; 9] = [1, 3, 6, 1, 4, 1, 9586, 100, 5];

/// The OID of `version.0`, below [`ROOT`]. It precedes all tables.
const VERSION: [u32; 3] = [1, 1, 0];

/// Maximum length of a `DisplayString`, in bytes.
const MAX_TEXT_LEN: usize = 255;

/// The value of an SNMP object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    Integer(i32),
    /// A `Gauge32`, which is also the encoding of an `Unsigned32`.
    Gauge(u32),
    Counter32(u32),
    Counter64(u64),
    Octets(Vec<u8>),
}

impl Value {
    fn text(text: &str) -> Self {
        Self::Octets(text.bytes().take(MAX_TEXT_LEN).collect())
    }

    /// Returns 1 for `true` and 2 for `false`, as a `TruthValue` and the MIB's two-valued enumerations do.
    const fn truth(value: bool) -> Self {
        Self::Integer(if value { 1 } else { 2 })
    }

    /// Returns a `Gauge32`, which stays at its maximum for a larger value.
    fn gauge(value: impl TryInto<u32>) -> Self {
        Self::Gauge(value.try_into().unwrap_or(u32::MAX))
    }

    /// Returns an `InetAddress`.
    fn address(address: IpAddr) -> Self {
        Self::Octets(match address {
            IpAddr::V4(address) => address.octets().into(),
            IpAddr::V6(address) => address.octets().into(),
        })
    }

    /// Returns an `InetAddressType`.
    const fn address_type(is_ipv6: bool) -> Self {
        Self::Integer(if is_ipv6 { 2 } else { 1 })
    }
}

/// The fleet's responses from which the tables of one node are derived.
#[derive(Clone, Copy, Debug)]
pub struct Sample<'a> {
    pub node: &'a v1::NodeStatus,
    pub document: &'a Document,
    pub status: &'a v1::StatusResponse,
    /// The node's IPVS table, or `None` if it could not be read.
    pub ipvs: Option<&'a [v1::IpvsService]>,
}

impl Sample<'_> {
    /// Returns the VIP groups that the node may hold or announce, in document order.
    fn groups(&self) -> impl Iterator<Item = &Vip> {
        let allowed = AllowedDirectors::new(self.document);
        self.document.vips.iter().filter(move |vip| {
            let name = &self.node.name;
            self.node.is_director()
                && if vip.is_routed() {
                    vip.routed.directors.is_empty() || vip.routed.directors.contains(name)
                } else {
                    allowed.allows(&vip.failover_set, name)
                }
        })
    }
}

/// The objects of `KEEPALIVED-MIB` for one node.
#[derive(Debug)]
pub struct Mib {
    version: String,
    instances: Table<instances::Instance>,
    addresses: Table<instances::Address>,
    virtual_servers: Table<servers::VirtualServer>,
    real_servers: Table<servers::RealServer>,
}

impl Mib {
    /// Returns a MIB that has only `version.0`.
    #[must_use]
    pub fn empty(version: String) -> Self {
        Self {
            version,
            instances: Table::new([2, 3, 1], instances::INSTANCE_COLUMNS),
            addresses: Table::new([2, 6, 1], instances::ADDRESS_COLUMNS),
            virtual_servers: Table::new([3, 3, 1], servers::VIRTUAL_SERVER_COLUMNS),
            real_servers: Table::new([3, 4, 1], servers::REAL_SERVER_COLUMNS),
        }
    }

    /// Derives the tables. Pass the same `indexes` each time, so that a row keeps its index.
    #[must_use]
    pub fn new(version: String, sample: &Sample<'_>, indexes: &mut Indexes) -> Self {
        let mut mib = Self::empty(version);
        instances::add_rows(&mut mib, sample, &mut indexes.instances);
        servers::add_rows(&mut mib, sample, &mut indexes.virtual_servers);
        mib
    }

    /// Reports every instance as faulty and every server as dead, and omits the counters. The rows stay, so that a
    /// check raises an alert instead of finding nothing.
    pub fn mark_stale(&mut self, version: String) {
        self.version = version;
        self.instances.rows.values_mut().for_each(instances::Instance::mark_stale);
        self.addresses.rows.values_mut().for_each(instances::Address::mark_stale);
        self.virtual_servers.rows.values_mut().for_each(servers::VirtualServer::mark_stale);
        self.real_servers.rows.values_mut().for_each(servers::RealServer::mark_stale);
    }

    /// Returns the value of the object with this OID.
    #[must_use]
    pub fn get(&self, oid: &[u32]) -> Option<Value> {
        let oid = oid.strip_prefix(&ROOT)?;
        if oid == VERSION {
            return Some(Value::text(&self.version));
        }
        self.tables().into_iter().find_map(|table| table.get(oid))
    }

    /// Returns the first object after `oid` in lexicographic order.
    #[must_use]
    pub fn get_next(&self, oid: &[u32]) -> Option<(Vec<u32>, Value)> {
        let oid = table::position_in(&ROOT, oid)?;
        let (next, value) = if oid < VERSION.as_slice() {
            (VERSION.to_vec(), Value::text(&self.version))
        } else {
            self.tables().into_iter().find_map(|table| table.get_next(oid))?
        };
        Some(([ROOT.as_slice(), &next].concat(), value))
    }

    /// Returns the tables in the order of their OIDs.
    fn tables(&self) -> [&dyn Lookup; 4] {
        [&self.instances, &self.addresses, &self.virtual_servers, &self.real_servers]
    }
}
