//! Tells which of a holder's open connections another director could not take over.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::kernel_diff::ServiceKey;
use crate::kernel_target::connection_table::ServiceIndex;
use crate::kernel_target::service_keys;
use crate::model::{Connections, Document, Scheduler, Service, SetName};

/// An entry of a director's connection table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TcpConnection {
    pub client: SocketAddr,
    pub virtual_address: SocketAddr,
    pub real_server: IpAddr,
}

/// The services whose connections a move may break.
#[derive(Debug)]
pub struct MoveRisks<'a> {
    index: ServiceIndex,
    risks: BTreeMap<ServiceKey, (&'a str, Risk)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Risk {
    SourceNat,
    Unhashed,
    /// The service has `mh`, but a client stays where its first connection's port led.
    Persistent,
    /// `fleet.ipvs.connections` is `drop`.
    Dropped,
    Unsynced,
    /// Hashing never picks these real servers, because they have weight 0.
    Draining(BTreeSet<IpAddr>),
}

impl<'a> MoveRisks<'a> {
    /// `draining` returns the real servers of a service that have weight 0.
    #[must_use]
    pub fn new(
        document: &'a Document,
        sets: &BTreeSet<SetName>,
        draining: impl Fn(&str) -> BTreeSet<IpAddr>,
    ) -> Self {
        let ipvs = &document.fleet.ipvs;
        let is_sloppy = match ipvs.connections {
            Connections::Auto => true,
            Connections::Keep => ipvs.sync.is_none(),
            Connections::Drop => false,
        };
        let risk = |service: &Service| {
            if service.source_nat {
                Some(Risk::SourceNat)
            } else if is_sloppy && service.hashes_alike() {
                Some(draining(&service.name)).filter(|it| !it.is_empty()).map(Risk::Draining)
            } else if ipvs.sync.is_some() {
                Some(Risk::Unsynced)
            } else if service.scheduler != Scheduler::Mh {
                Some(Risk::Unhashed)
            } else {
                Some(if is_sloppy { Risk::Persistent } else { Risk::Dropped })
            }
        };
        let moved = document.held().filter(|vip| sets.contains(&vip.failover_set));
        let groups: BTreeMap<&String, _> = moved.map(|vip| (&vip.name, vip)).collect();
        let mut risks = BTreeMap::new();
        for service in document.services.iter().filter(|it| !it.is_udp()) {
            let Some((vip, risk)) = groups.get(&service.vip).zip(risk(service)) else { continue };
            let keys = service_keys(service, vip).into_iter();
            risks.extend(keys.map(|key| (key, (service.name.as_str(), risk.clone()))));
        }
        Self { index: ServiceIndex::new(document), risks }
    }

    /// Whether the connection tables need not be read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.risks.is_empty()
    }

    /// Returns a line for each service that loses some of the holder's `open` connections to `successor`, which has
    /// entries for those in `known`. A holder may have entries of connections that ended elsewhere.
    #[must_use]
    pub fn losses(
        &self,
        open: &[TcpConnection],
        successor: &str,
        known: &BTreeSet<TcpConnection>,
    ) -> Vec<String> {
        let mut lost: BTreeMap<&str, (usize, &Risk)> = BTreeMap::new();
        for connection in open {
            let key = self.index.service_of("TCP", connection.virtual_address);
            let Some((service, risk)) = key.and_then(|key| self.risks.get(&key)) else { continue };
            let is_lost = match risk {
                Risk::SourceNat => true,
                Risk::Unhashed | Risk::Persistent | Risk::Dropped | Risk::Unsynced => {
                    !known.contains(connection)
                }
                Risk::Draining(servers) => {
                    servers.contains(&connection.real_server) && !known.contains(connection)
                }
            };
            if is_lost {
                lost.entry(service).or_insert((0, risk)).0 += 1;
            }
        }
        let line = |(service, (count, risk)): (&str, (usize, &Risk))| {
            let cause = match risk {
                Risk::SourceNat => "it uses source NAT",
                Risk::Unhashed => "it has neither the default scheduler `mh` nor `fleet.ipvs.sync`",
                Risk::Persistent => {
                    "it combines `persistence` with the flag `mh-port`, without `fleet.ipvs.sync`"
                }
                Risk::Dropped => "`fleet.ipvs.connections` is `drop`",
                Risk::Unsynced => {
                    "they have not been synchronized, which happens within 10 s of their next packet"
                }
                Risk::Draining(_) => "their real server is draining",
            };
            let plural = if count == 1 { "" } else { "s" };
            format!(
                "a move to {successor} breaks up to {count} open connection{plural} of service {service}: {cause}"
            )
        };
        lost.into_iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{SchedulerFlag, Sync, Vip};

    fn ip(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    /// The holder has a connection to each of the real servers 1 and 2.
    fn losses(change: impl FnOnce(&mut Document), draining: &[u8], known: &[u8]) -> Vec<String> {
        let mut document = Document {
            vips: vec![Vip::new("web", "eth0", 51, vec![ip(100)])],
            services: vec![Service {
                scheduler: Scheduler::Mh,
                ..Service::new("db", "web", 80, "db")
            }],
            ..Document::default()
        };
        document.fleet.ipvs.connections = Connections::Auto;
        change(&mut document);
        let connection = |server: &u8| TcpConnection {
            client: (ip(50), u16::from(*server)).into(),
            virtual_address: (ip(100), 80).into(),
            real_server: ip(*server),
        };
        let sets = [SetName::DEFAULT].into();
        let risks =
            MoveRisks::new(&document, &sets, |_| draining.iter().copied().map(ip).collect());
        risks.losses(
            &[connection(&1), connection(&2)],
            "lvs-2",
            &known.iter().map(connection).collect(),
        )
    }

    #[test]
    fn hashing_loses_only_the_connections_of_a_draining_server() {
        assert_eq!(losses(|_| {}, &[], &[]), [""; 0]);
        assert_eq!(
            losses(|_| {}, &[2], &[]),
            [
                "a move to lvs-2 breaks up to 1 open connection of service db: their real server is draining"
            ]
        );
        let dropped = losses(|it| it.fleet.ipvs.connections = Connections::Drop, &[], &[]);
        assert!(dropped[0].contains("up to 2 open connections"), "{dropped:?}");
        assert!(dropped[0].ends_with("is `drop`"), "{dropped:?}");
    }

    #[test]
    fn persistence_is_named_as_the_cause_for_a_service_that_hashes_ports() {
        let persistent = |it: &mut Document| {
            it.services[0].flags.insert(SchedulerFlag::MhPort);
            it.services[0].persistence.timeout = std::time::Duration::from_secs(300);
        };
        let lines = losses(persistent, &[], &[]);
        assert!(lines[0].contains("combines `persistence`"), "{lines:?}");
    }

    #[test]
    fn sync_loses_what_the_successor_lacks() {
        let synced = |it: &mut Document| {
            it.services[0].scheduler = Scheduler::Wlc;
            let (group, port) = (Sync::GROUP, Sync::PORT);
            it.fleet.ipvs.sync =
                Some(Sync { interface: "eth0".into(), id: 1, group, port, ttl: 1, maxlen: None });
        };
        assert_eq!(losses(synced, &[], &[1, 2]), [""; 0]);
        assert!(
            losses(synced, &[], &[1])[0]
                .contains("1 open connection of service db: they have not been")
        );
    }
}
