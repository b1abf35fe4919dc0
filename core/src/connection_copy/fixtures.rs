//! Records and a table for the tests of this module.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use super::{CopiedTable, Record, Row};
use crate::kernel_diff::{
    Destination, Extent, Method, ServiceKey, ServiceSpec, Table, VirtualService,
};
use crate::model::{Document, Listen, Protocol, Service, Vip};

pub(super) fn ip(last: u8) -> IpAddr {
    [192, 168, 3, last].into()
}

/// Returns a row for port 80 of the VIP, from the client's `port` to the real server with this last octet.
pub(super) fn row<'a>(protocol: &'a str, state: &'a str, port: u16, server: u8) -> Row<'a> {
    Row {
        protocol,
        client: (ip(1), port).into(),
        virtual_address: (ip(100), 80).into(),
        real_server: (ip(server), 80).into(),
        state,
        expires: 900,
        engine: None,
    }
}

pub(super) fn connection(port: u16, server: u8) -> Record {
    Record::from_row(row("TCP", "ESTABLISHED", port, server)).unwrap()
}

pub(super) fn flow(port: u16, server: u8) -> Record {
    Record::from_row(row("UDP", "UDP", port, server)).unwrap()
}

pub(super) fn template(server: u8) -> Record {
    Record::from_row(row("TCP", "ASSURED", 0, server)).unwrap()
}

/// Returns a table of the group `web`, with TCP and UDP on port 80, source NAT on port 81, and the firewall mark 7.
/// All services have NAT to port 80 of these `servers`.
pub(super) fn table(servers: &[u8]) -> CopiedTable {
    let service = |name: &str, listen| Service { listen, ..Service::new(name, "web", 80, "web") };
    let listen = |protocol, port| Listen::Port { protocol, port };
    let services = vec![
        service("tcp", listen(Protocol::Tcp, 80)),
        service("udp", listen(Protocol::Udp, 80)),
        Service { source_nat: true, ..service("translated", listen(Protocol::Tcp, 81)) },
        service("marked", Listen::Mark { mark: 7, marking: None }),
    ];
    let destination = Destination { weight: 1, method: Method::Masq, upper: 0, lower: 0 };
    let entry = VirtualService {
        spec: ServiceSpec {
            scheduler: "rr".into(),
            flags: 0,
            timeout: 0,
            netmask: 0,
            engine: None,
        },
        destinations: servers
            .iter()
            .map(|it| (SocketAddr::new(ip(*it), 80), destination))
            .collect(),
        resting: [].into(),
    };
    let key = |service: &Service| match service.listen {
        Listen::Port { protocol, port } => ServiceKey::Address { protocol, address: ip(100), port },
        Listen::Mark { mark, .. } => ServiceKey::Mark { ipv6: false, mark },
    };
    let kernel: Table = services.iter().map(|it| (key(it), entry.clone())).collect();
    let vips = vec![Vip::new("web", "eth0", 51, vec![ip(100)])];
    let mut table = CopiedTable::default();
    table.update(
        &Arc::new(Document { vips, services, ..Document::default() }),
        &kernel,
        &Extent::All,
    );
    table
}
