//! Counts and describes the connections that drained real servers still have.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::half_closed::{HalfClosedWatch, Traffic};
use lvsmesh_core::time::Mono;
use lvsmesh_proto::v1;

use crate::render::{abridged, counted, format_endpoint};

/// Maximum number of services that a message names.
const MAX_NAMED: usize = 10;

/// What keeps a real server in use in one service on one director.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    connections: u64,
    flows: u64,
    /// Persistence templates. They count because the client may reconnect.
    persistent_clients: u64,
    /// Whether connections that the clients have half-closed still move data.
    has_half_closed: bool,
}

/// The names of a service and of a director.
pub(super) type ServiceOnDirector = (String, String);

/// The directors' remaining connections to the drained real servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Remaining {
    /// Has no empty entry.
    usage: BTreeMap<ServiceOnDirector, Usage>,
    /// The packet counters of the real servers whose TCP connections may be half-closed.
    closing: BTreeMap<ServiceOnDirector, u64>,
    /// How many of the connections and flows a director has inherited. IPVS cannot end those.
    pub(super) inherited: u64,
    /// Whether a director still has one of the servers in its table.
    pub(super) is_listed: bool,
    /// Whether a director still gives one of the servers a weight.
    pub(super) is_scheduled: bool,
    /// Whether the counts include routed groups without a sync daemon.
    pub(super) includes_unsynced: bool,
    /// Unreachable directors that may have more connections.
    pub(super) uncounted_directors: BTreeSet<String>,
    /// Directors that could not look for all their inherited connections.
    partly_counted_directors: BTreeSet<String>,
    /// Services whose idle connections the holder may not know yet.
    services_missing_idle: BTreeSet<String>,
}

impl Remaining {
    /// Counts one director's connections to the `drained` real servers in `services`, or in all if that is empty.
    pub(super) fn in_table(
        table: &v1::ListIpvsResponse,
        drained: &BTreeSet<&str>,
        services: &[v1::IpvsService],
    ) -> Self {
        let key = |service| ServiceKey::try_from(service).ok();
        let is_selected =
            |service| services.is_empty() || services.iter().any(|it| key(it) == key(service));
        let mut remaining = Self::default();
        for service in table.services.iter().filter(|service| is_selected(service)) {
            remaining.add_service(table, service, drained);
        }
        if table.count.as_ref().is_none_or(|count| count.incomplete) {
            remaining.partly_counted_directors.insert(table.node.clone());
        }
        remaining
    }

    fn add_service(
        &mut self,
        table: &v1::ListIpvsResponse,
        service: &v1::IpvsService,
        drained: &BTreeSet<&str>,
    ) {
        const UDP: u32 = 17;
        let key = ServiceKey::try_from(service).map_or_default(|key| key.to_string());
        let counted = table.count.as_ref().and_then(|count| count.services.get(&key));
        let name = counted.map_or(&key, |it| &it.name);
        let is_udp = service.protocol == UDP || counted.is_some_and(|it| it.udp);
        let inherited = counted.into_iter().flat_map(|it| &it.inherited);
        let inherited = inherited.filter(|(server, _)| drained.contains(server.as_str()));
        let mut open: u64 = inherited.map(|(_, connections)| connections).sum();
        self.inherited += open;
        let mut persistent_clients = 0;
        for destination in &service.destinations {
            let v1::IpvsDestination { address, port, active, inactive, statistics, .. } =
                destination;
            if !drained.contains(format_endpoint(address, *port).as_str()) {
                continue;
            }
            if !is_udp && *inactive > 0 {
                let packets = statistics.map_or_default(|it| it.packets_in + it.packets_out);
                *self.closing.entry((name.clone(), table.node.clone())).or_default() += packets;
            }
            // The kernel reports every UDP flow as inactive.
            open += u64::from(*active) + if is_udp { u64::from(*inactive) } else { 0 };
            persistent_clients += u64::from(destination.persistent);
            self.is_listed = true;
            self.is_scheduled |= destination.weight > 0;
            if counted.is_some_and(|it| it.misses_idle) {
                self.services_missing_idle.insert(name.clone());
            }
        }
        let (connections, flows) = if is_udp { (0, open) } else { (open, 0) };
        let usage = Usage { connections, flows, persistent_clients, has_half_closed: false };
        self.add_usage((name.clone(), table.node.clone()), usage);
    }

    fn add_usage(&mut self, service_and_director: ServiceOnDirector, more: Usage) {
        if more != Usage::default() {
            let usage = self.usage.entry(service_and_director).or_default();
            usage.connections += more.connections;
            usage.flows += more.flows;
            usage.persistent_clients += more.persistent_clients;
            usage.has_half_closed |= more.has_half_closed;
        }
    }

    /// Adds the half-closed connections that still move data. Returns `false` if it is too early to tell.
    pub(super) fn add_half_closed(
        &mut self,
        watch: &mut HalfClosedWatch<ServiceOnDirector>,
        now: Mono,
    ) -> bool {
        let mut closing = std::mem::take(&mut self.closing);
        closing.retain(|key, _| self.usage.get(key).is_none_or(|it| it.connections == 0));
        let mut is_known = true;
        for (key, traffic) in watch.update(closing, now) {
            match traffic {
                Traffic::Flowing => {
                    self.add_usage(key, Usage { has_half_closed: true, ..Usage::default() });
                }
                Traffic::Unknown => is_known = false,
            }
        }
        is_known
    }

    /// Takes over the packet counters of another table.
    pub(super) fn take_closing(&mut self, other: &mut Self) {
        for (key, packets) in std::mem::take(&mut other.closing) {
            *self.closing.entry(key).or_default() += packets;
        }
    }

    /// Adds the count of another table.
    pub(super) fn merge(&mut self, mut other: Self) {
        self.take_closing(&mut other);
        for (service_and_director, usage) in other.usage {
            self.add_usage(service_and_director, usage);
        }
        self.inherited += other.inherited;
        self.is_listed |= other.is_listed;
        self.is_scheduled |= other.is_scheduled;
        self.includes_unsynced |= other.includes_unsynced;
        self.uncounted_directors.extend(other.uncounted_directors);
        self.partly_counted_directors.extend(other.partly_counted_directors);
        self.services_missing_idle.extend(other.services_missing_idle);
    }

    pub(super) fn total(&self) -> u64 {
        self.usage.values().map(|it| it.connections + it.flows + it.persistent_clients).sum()
    }

    pub(crate) fn may_have_connections(&self) -> bool {
        !self.usage.is_empty() || !self.uncounted_directors.is_empty()
    }

    /// Returns a warning for each kind of connection that the count may lack.
    pub(super) fn caveats(&self) -> Vec<String> {
        let idle = (!self.services_missing_idle.is_empty()).then(|| {
            format!(
                "idle connections of {} are not counted: the VIPs moved less than one TCP timeout ago, and without \
                 a copy of them the holder learns of a connection only from its next packet",
                abridge(self.services_missing_idle.iter().map(|it| format!("service {it}")), ", ")
            )
        });
        let inherited = self.partly_counted_directors.iter().map(|director| {
            format!(
                "connections that {director} has inherited may not all be counted: its connection table is too large \
                 to scan"
            )
        });
        idle.into_iter().chain(inherited).collect()
    }
}

impl fmt::Display for Remaining {
    /// Example: `shop: 12 connections and 3 persistent clients on lvs-1; syslog: 2 flows on lvs-1`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let known = self.usage.iter().map(|((service, director), usage)| {
            let counts = [
                (usage.connections, "connection"),
                (usage.flows, "flow"),
                (usage.persistent_clients, "persistent client"),
            ];
            let parts = counts.into_iter().filter(|(count, _)| *count > 0);
            let half_closed = usage.has_half_closed.then(|| "half-closed connections".to_owned());
            let parts = parts.map(|(count, noun)| counted(count, noun)).chain(half_closed);
            format!("{service}: {} on {director}", Vec::from_iter(parts).join(" and "))
        });
        let unknown = self
            .uncounted_directors
            .iter()
            .map(|name| format!("an unknown number on {name}, whose agent is unreachable"));
        f.write_str(&abridge(known.chain(unknown), "; "))
    }
}

fn abridge(items: impl Iterator<Item = String>, separator: &str) -> String {
    abridged(&Vec::from_iter(items), MAX_NAMED).join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(protocol: u32) -> v1::IpvsService {
        let destination = |address: &str, [active, inactive, persistent]: [u32; 3]| {
            let address = address.to_owned();
            v1::IpvsDestination {
                address,
                port: 80,
                active,
                inactive,
                persistent,
                ..Default::default()
            }
        };
        let destinations = vec![
            destination("192.0.2.3", [2, 30, 1]),
            destination("2001:db8::3", [4, 0, 0]),
            destination("192.0.2.4", [0, 0, 0]),
        ];
        v1::IpvsService {
            protocol,
            address: "192.0.2.9".into(),
            port: 80,
            destinations,
            ..Default::default()
        }
    }

    /// Returns a table with the TCP service `web`, which is described by `web`, and the UDP service `log`.
    fn table(web: v1::CountedService, incomplete: bool) -> v1::ListIpvsResponse {
        let web = v1::CountedService { name: "web".into(), ..web };
        let log = v1::CountedService { name: "log".into(), udp: true, ..Default::default() };
        let services = [("tcp 192.0.2.9:80".into(), web), ("udp 192.0.2.9:80".into(), log)].into();
        v1::ListIpvsResponse {
            node: "lvs-1".into(),
            services: vec![service(6), service(17)],
            count: Some(v1::ConnectionCount { services, incomplete }),
            ..Default::default()
        }
    }

    #[test]
    fn connections_flows_and_persistent_clients_are_named_by_service() {
        let table = table(v1::CountedService::default(), false);
        let count =
            |server, services: &[_]| Remaining::in_table(&table, &[server].into(), services);
        assert_eq!(
            count("192.0.2.3:80", &[]).to_string(),
            "log: 32 flows and 1 persistent client on lvs-1; web: 2 connections and 1 persistent client on lvs-1"
        );
        assert_eq!(
            count("[2001:db8::3]:80", &[service(6)]).to_string(),
            "web: 4 connections on lvs-1"
        );
        for idle in ["192.0.2.3:81", "192.0.2.4:80"] {
            let remaining = count(idle, &[]);
            assert!(!remaining.may_have_connections() && remaining.caveats().is_empty(), "{idle}");
        }
    }

    #[test]
    fn inherited_connections_count_although_the_counters_are_zero() {
        let inherited = [("192.0.2.4:80".into(), 2), ("192.0.2.3:80".into(), 5)].into();
        let table = table(v1::CountedService { inherited, ..Default::default() }, false);
        let remaining = Remaining::in_table(&table, &["192.0.2.4:80"].into(), &[]);
        assert_eq!(
            (remaining.to_string().as_str(), remaining.inherited),
            ("web: 2 connections on lvs-1", 2)
        );
    }

    #[test]
    fn what_cannot_be_counted_is_named() {
        let table = table(v1::CountedService { misses_idle: true, ..Default::default() }, true);
        let caveats = Remaining::in_table(&table, &["192.0.2.4:80"].into(), &[]).caveats();
        assert!(
            caveats[0].starts_with("idle connections of service web are not counted"),
            "{caveats:?}"
        );
        assert!(caveats[1].starts_with("connections that lvs-1 has inherited"), "{caveats:?}");
    }
}
