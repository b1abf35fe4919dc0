//! Tells which of a holder's open connections another director could not take over.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use crate::kernel_diff::ServiceKey;
use crate::kernel_target::connection_table::ServiceIndex;
use crate::kernel_target::service_keys;
use crate::model::{Document, Protocol, Service, SetName};

/// An entry of a director's connection table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub kind: EntryKind,
    /// `None` for the template of a firewall mark.
    pub protocol: Option<Protocol>,
    pub client: SocketAddr,
    pub virtual_address: SocketAddr,
    pub real_server: IpAddr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntryKind {
    Connection,
    UdpFlow,
    Template,
}

/// The services whose connections a move may break.
#[derive(Debug)]
pub struct MoveRisks<'a> {
    index: ServiceIndex,
    risks: BTreeMap<ServiceKey, (&'a str, Risk)>,
    /// The real servers with weight 0 of each service that hashes. Hashing never picks them.
    draining: BTreeMap<&'a str, BTreeSet<IpAddr>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Risk {
    SourceNat,
    /// `fleet.ipvs.connections` is `drop`.
    Dropped,
    Unsynced,
    Uncopied,
    /// The hash finds a connection's real server only if the pool has not changed since it was opened.
    OnlyHashed,
    Draining,
}

impl Risk {
    const fn cause(self) -> &'static str {
        match self {
            Self::SourceNat => "it uses source NAT",
            Self::Dropped => "`fleet.ipvs.connections` is `drop`",
            Self::Unsynced => {
                "they have not been synchronized, which happens within 10 s of their next packet"
            }
            Self::Uncopied => "they have not been copied",
            Self::OnlyHashed => {
                "they have not been copied, and hashing keeps only those opened since the pool last changed"
            }
            Self::Draining => "their real server is draining",
        }
    }
}

impl<'a> MoveRisks<'a> {
    /// `is_copied` tells that the successor has a complete copy. `draining` returns the real servers of a service that
    /// have weight 0.
    #[must_use]
    pub fn new(
        document: &'a Document,
        sets: &BTreeSet<SetName>,
        is_copied: bool,
        draining: impl Fn(&str) -> BTreeSet<IpAddr>,
    ) -> Self {
        let ipvs = &document.fleet.ipvs;
        let risk = |service: &Service| {
            if service.source_nat {
                Some(Risk::SourceNat)
            } else if is_copied {
                None
            } else if ipvs.sync.is_some() {
                Some(Risk::Unsynced)
            } else if !ipvs.connections.are_kept() {
                Some(Risk::Dropped)
            } else {
                Some(if service.hashes_alike() { Risk::OnlyHashed } else { Risk::Uncopied })
            }
        };
        let moved = document.held().filter(|vip| sets.contains(&vip.failover_set));
        let groups: BTreeMap<&String, _> = moved.map(|vip| (&vip.name, vip)).collect();
        let mut found = Self {
            index: ServiceIndex::new(document),
            risks: BTreeMap::new(),
            draining: BTreeMap::new(),
        };
        for service in &document.services {
            let Some((vip, risk)) = groups.get(&service.vip).zip(risk(service)) else { continue };
            let (name, keys) = (service.name.as_str(), service_keys(service, vip).into_iter());
            found.risks.extend(keys.map(|key| (key, (name, risk))));
            if risk == Risk::OnlyHashed {
                found.draining.insert(name, draining(name));
            }
        }
        found
    }

    /// Whether the connection tables need not be read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.risks.is_empty()
    }

    /// Returns the lines that say which of the holder's `open` entries are lost in a move to `successor`, which has
    /// those in `known`. A holder may have entries of connections that ended elsewhere.
    #[must_use]
    pub fn losses(&self, open: &[Entry], successor: &str, known: &BTreeSet<Entry>) -> Vec<String> {
        let mut lost: BTreeMap<(&str, EntryKind, Risk), usize> = BTreeMap::new();
        for entry in open {
            let key = self.index.service_at(entry.protocol, entry.virtual_address);
            let Some(&(service, risk)) = key.and_then(|key| self.risks.get(&key)) else { continue };
            if risk == Risk::SourceNat || !known.contains(entry) {
                let is_draining =
                    self.draining.get(service).is_some_and(|it| it.contains(&entry.real_server));
                let risk = if is_draining { Risk::Draining } else { risk };
                *lost.entry((service, entry.kind, risk)).or_default() += 1;
            }
        }
        let line = |((service, kind, risk), count): ((&str, EntryKind, Risk), usize)| {
            let (verb, noun) = match kind {
                EntryKind::Connection => ("breaks", "open connection"),
                EntryKind::UdpFlow => ("reschedules", "UDP flow"),
                EntryKind::Template => ("reschedules", "persistent client"),
            };
            let plural = if count == 1 { "" } else { "s" };
            format!(
                "a move to {successor} {verb} up to {count} {noun}{plural} of service {service}: {}",
                risk.cause()
            )
        };
        lost.into_iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Connections, Scheduler, Sync, Vip};

    fn ip(last: u8) -> IpAddr {
        [192, 0, 2, last].into()
    }

    fn document(change: impl FnOnce(&mut Document)) -> Document {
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
        document
    }

    fn connection(server: u8) -> Entry {
        Entry {
            kind: EntryKind::Connection,
            protocol: Some(Protocol::Tcp),
            client: (ip(50), u16::from(server)).into(),
            virtual_address: (ip(100), 80).into(),
            real_server: ip(server),
        }
    }

    /// The holder has a connection to each of the real servers 1 and 2, and the successor has no complete copy.
    fn losses(change: impl FnOnce(&mut Document), draining: &[u8], known: &[u8]) -> Vec<String> {
        let (document, sets) = (document(change), [SetName::DEFAULT].into());
        let risks =
            MoveRisks::new(&document, &sets, false, |_| draining.iter().copied().map(ip).collect());
        let known = known.iter().copied().map(connection).collect();
        risks.losses(&[connection(1), connection(2)], "lvs-2", &known)
    }

    #[test]
    fn complete_copy_leaves_only_source_nat_at_risk() {
        let sets = [SetName::DEFAULT].into();
        assert!(MoveRisks::new(&document(|_| {}), &sets, true, |_| [ip(1)].into()).is_empty());
        let translated = document(|it| it.services[0].source_nat = true);
        let risks = MoveRisks::new(&translated, &sets, true, |_| BTreeSet::new());
        let lines = risks.losses(&[connection(1)], "lvs-2", &[connection(1)].into());
        assert!(lines[0].ends_with("it uses source NAT"), "{lines:?}");
    }

    #[test]
    fn hashing_alone_risks_old_connections_and_loses_those_of_a_draining_server() {
        assert_eq!(losses(|_| {}, &[2], &[1, 2]), [""; 0]);
        let start = "a move to lvs-2 breaks up to 1 open connection of service db";
        assert_eq!(
            losses(|_| {}, &[2], &[]),
            [Risk::OnlyHashed, Risk::Draining].map(|it| format!("{start}: {}", it.cause()))
        );
        let dropped = losses(|it| it.fleet.ipvs.connections = Connections::Drop, &[], &[]);
        assert!(dropped[0].contains("up to 2 open connections"), "{dropped:?}");
        assert!(dropped[0].ends_with("is `drop`"), "{dropped:?}");
    }

    #[test]
    fn persistent_clients_are_counted_apart() {
        let (document, sets) =
            (document(|it| it.services[0].scheduler = Scheduler::Wlc), [SetName::DEFAULT].into());
        let risks = MoveRisks::new(&document, &sets, false, |_| BTreeSet::new());
        let template = Entry { kind: EntryKind::Template, ..connection(1) };
        assert_eq!(
            risks.losses(&[template, connection(1)], "lvs-2", &[connection(1)].into()),
            [
                "a move to lvs-2 reschedules up to 1 persistent client of service db: they have not been copied"
            ]
        );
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
