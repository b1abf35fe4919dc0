//! Waits until nobody uses drained real servers any more, and says how far that is.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::plan::ServiceKey;
use lvsmesh_proto::v1;

use crate::client::{Client, Repeat};
use crate::error::{Exit, Failure};
use crate::output::tell;

/// How often connections are counted.
const LOOK: Duration = Duration::from_secs(1);

/// By this time, the ready route of a director whose agent is down has expired, and the router has moved its traffic.
const ROUTE_EXPIRY: Duration = Duration::from_secs(7);

/// Directors of routed groups whose route is unknown.
#[derive(Debug, Default)]
struct UnknownDirectors {
    since: BTreeMap<String, Instant>,
    /// Directors that had unsynchronized connections when they were last counted. No other director sees those while they are idle.
    with_connections: BTreeSet<String>,
}

impl UnknownDirectors {
    /// Takes a new status. Returns those that may still have connections: a kernel forwards without its agent.
    fn update(&mut self, groups: &[&v1::RoutedStatus], now: Instant) -> BTreeSet<String> {
        let (before, mut carrying) = (std::mem::take(&mut self.since), BTreeSet::new());
        for group in groups {
            for it in group.directors.iter().filter(|it| it.route().is_none()) {
                let since = before.get(&it.director).copied().unwrap_or(now);
                self.since.insert(it.director.clone(), since);
                if now - since < ROUTE_EXPIRY
                    || !group.has_ready_director()
                    || self.with_connections.contains(&it.director)
                {
                    carrying.insert(it.director.clone());
                }
            }
        }
        carrying
    }

    /// Records whether a director has connections that no other has a copy of.
    fn record(&mut self, director: &str, has_connections: bool) {
        if has_connections {
            self.with_connections.insert(director.to_owned());
        } else {
            self.with_connections.remove(director);
        }
    }
}

/// The directors' remaining connections to the drained real servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::command) struct OpenConnections {
    director: String,
    connections: u64,
    /// Clients that the service's persistence sends there again.
    templates: u64,
    /// They include those of routed groups without a sync daemon.
    unsynchronized: bool,
    /// Unreachable directors that may have more.
    uncounted: BTreeSet<String>,
}

/// Waits until no director with traffic has a connection to these real servers, for these services or all if there are none; returns what it has at the end, if anything.
///
/// # Errors
///
/// If no holder has answered in all that time.
pub(in crate::command) async fn settle(
    client: &Client,
    drained: &[String],
    services: &[v1::IpvsService],
    deadline: Duration,
) -> Result<Option<OpenConnections>, Failure> {
    let drained: BTreeSet<&str> = drained.iter().map(String::as_str).collect();
    let began = Instant::now();
    let (mut last, mut unknown_directors) = (None, UnknownDirectors::default());
    loop {
        // While the VIPs move, nobody can say.
        if let Some(left) = count(client, &drained, services, &mut unknown_directors).await {
            if !left.is_some() {
                return Ok(None);
            }
            if last.as_ref() != Some(&left) {
                tell(&format!("remaining: {}", counted(&left)));
                if last.is_none() && left.unsynchronized {
                    tell(
                        "without `fleet.ipvs.sync`, a connection that the router has moved to another director is counted as remaining until its IPVS entry expires",
                    );
                }
                if last.is_none() {
                    tell(
                        "`lvsctl ipvs conns` shows the state of the remaining connections; with direct routing, a connection that the real server has reset counts until it expires",
                    );
                }
                last = Some(left);
            }
        }
        if began.elapsed() >= deadline {
            let unknown = || {
                Failure::new(
                    Exit::TimedOut,
                    "cannot count the remaining connections: a director that carries traffic did not respond",
                )
                .hint("the real server stays drained; `lvsctl vip status` shows the directors")
            };
            return last.map(Some).ok_or_else(unknown);
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// Counts on the holder, and for routed groups on all their directors. What others still have ended for its clients when the VIPs left them.
async fn count(
    client: &Client,
    drained: &BTreeSet<&str>,
    services: &[v1::IpvsService],
    unknown_directors: &mut UnknownDirectors,
) -> Option<OpenConnections> {
    let status = client
        .call(Repeat::Freely, v1::StatusRequest::default(), async |control, request| {
            control.status(request).await
        })
        .await
        .ok()?;
    let groups: Vec<&v1::RoutedStatus> = status.vips.iter().flat_map(|vip| &vip.routed).collect();
    let routed: BTreeSet<&String> = groups.iter().flat_map(|it| &it.ipvs_services).collect();
    let of = async |node: &str, wanted: bool| {
        let request = v1::ListIpvsRequest { node: node.to_owned() };
        let mut table = client
            .call(Repeat::Freely, request, async |control, request| {
                control.list_ipvs(request).await
            })
            .await
            .ok()?;
        table.services.retain(|it| {
            ServiceKey::try_from(it).is_ok_and(|key| routed.contains(&key.to_string())) == wanted
        });
        Some(left(&table, drained, services))
    };
    let uncounted = unknown_directors.update(&groups, Instant::now());
    if status.vips.is_empty() || status.vips.iter().any(|vip| vip.holder.is_empty()) {
        return None;
    }
    // A drained director may keep a spare route, but its entries are stale.
    let routes = groups.iter().flat_map(|group| {
        group.directors.iter().filter(|it| !(it.drained && group.has_ready_director()))
    });
    let announcing = routes
        .filter(|it| it.route().is_some_and(|route| route.announcement != Announcement::Withdrawn));
    let sync = groups.iter().any(|it| it.sync);
    let mut parts = Vec::new();
    for director in announcing.map(|it| it.director.as_str()).collect::<BTreeSet<_>>() {
        let part = of(director, true).await?;
        unknown_directors.record(director, !sync && part.is_some());
        parts.push(part);
    }
    if sync {
        // Each has a copy of all connections.
        parts =
            parts.into_iter().max_by_key(|it| it.connections + it.templates).into_iter().collect();
    }
    let unsynchronized = !sync && parts.iter().any(OpenConnections::is_some);
    if let Some(held) = status.vips.iter().find(|vip| vip.routed.is_none()) {
        parts.push(of(&held.holder, false).await?);
    }
    parts.retain(OpenConnections::is_some);
    let directors: BTreeSet<&str> = parts.iter().map(|it| it.director.as_str()).collect();
    Some(OpenConnections {
        director: Vec::from_iter(directors).join(", "),
        connections: parts.iter().map(|it| it.connections).sum(),
        templates: parts.iter().map(|it| it.templates).sum(),
        unsynchronized,
        uncounted,
    })
}

/// `12 connections and 3 persistence templates on lvs-1`.
pub(in crate::command) fn counted(left: &OpenConnections) -> String {
    let plural = |count: u64, what: &str| match count {
        0 => None,
        1 => Some(format!("1 {what}")),
        count => Some(format!("{count} {what}s")),
    };
    let parts =
        [plural(left.connections, "connection"), plural(left.templates, "persistence template")];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    let known =
        (!parts.is_empty()).then(|| format!("{} on {}", parts.join(" and "), left.director));
    let unknown = left
        .uncounted
        .iter()
        .map(|name| format!("an unknown number on {name}, whose agent is unreachable"));
    known.into_iter().chain(unknown).collect::<Vec<_>>().join("; ")
}

impl OpenConnections {
    fn is_some(&self) -> bool {
        self.connections > 0 || self.templates > 0 || !self.uncounted.is_empty()
    }
}

/// Connections that end when their clients end them. The kernel counts those of UDP as inactive, and for TCP those that are closing: these are not waited
/// for. A persistent client may open another one.
fn left(
    table: &v1::ListIpvsResponse,
    drained: &BTreeSet<&str>,
    services: &[v1::IpvsService],
) -> OpenConnections {
    const UDP: u32 = 17;
    let mut left = OpenConnections { director: table.node.clone(), ..OpenConnections::default() };
    let key = |service| ServiceKey::try_from(service).ok();
    let counts = |service| services.is_empty() || services.iter().any(|it| key(it) == key(service));
    for service in table.services.iter().filter(|service| counts(service)) {
        for destination in &service.destinations {
            let v1::IpvsDestination { address, port, active, inactive, persistent, .. } =
                destination;
            let at = match address.contains(':') {
                true => format!("[{address}]:{port}"),
                false => format!("{address}:{port}"),
            };
            if drained.contains(at.as_str()) {
                let datagrams = if service.protocol == UDP { *inactive } else { 0 };
                left.connections += u64::from(*active) + u64::from(datagrams);
                left.templates += u64::from(*persistent);
            }
        }
    }
    left
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(states: [&str; 2]) -> v1::RoutedStatus {
        let directors = states.iter().enumerate().map(|(index, state)| v1::DirectorRoute {
            director: format!("lvs-{index}"),
            state: (*state).to_owned(),
            exported: "yes".to_owned(),
            ..Default::default()
        });
        v1::RoutedStatus { directors: directors.collect(), ..Default::default() }
    }

    #[test]
    fn an_unknown_director_counts_until_its_route_expires_and_another_is_ready() {
        let (mut unknown, start) = (UnknownDirectors::default(), Instant::now());
        for (second, states, carries) in [
            (0, ["ready", "unknown"], true),
            (7, ["ready", "unknown"], false),
            (8, ["spare", "unknown"], true),
            (9, ["spare", "spare"], false),
            (10, ["ready", "unknown"], true),
        ] {
            let group = group(states);
            let now = start + Duration::from_secs(second);
            assert_eq!(unknown.update(&[&group], now).contains("lvs-1"), carries, "at {second} s");
        }
    }

    #[test]
    fn an_unknown_director_keeps_counting_if_it_last_had_connections() {
        let (mut unknown, start) = (UnknownDirectors::default(), Instant::now());
        let group = group(["ready", "unknown"]);
        unknown.update(&[&group], start);
        for has_connections in [true, false] {
            unknown.record("lvs-1", has_connections);
            let uncounted = unknown.update(&[&group], start + ROUTE_EXPIRY);
            assert_eq!(uncounted.contains("lvs-1"), has_connections);
        }
    }

    #[test]
    fn what_clients_still_use_is_counted() {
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
        let table = |protocol| v1::ListIpvsResponse {
            node: "lvs-1".into(),
            services: vec![v1::IpvsService {
                protocol,
                destinations: vec![
                    destination("192.0.2.3", [2, 30, 1]),
                    destination("2001:db8::3", [4, 0, 0]),
                ],
                ..Default::default()
            }],
            ..Default::default()
        };
        let left =
            |protocol, drained: &str| left(&table(protocol), &BTreeSet::from([drained]), &[]);
        #[rustfmt::skip]
        let cases = [
            (left(6, "192.0.2.3:80"),       "2 connections and 1 persistence template on lvs-1"),
            (left(17, "192.0.2.3:80"),      "32 connections and 1 persistence template on lvs-1"),
            (left(6, "[2001:db8::3]:80"),   "4 connections on lvs-1"),
        ];
        for (left, expected) in cases {
            assert_eq!(counted(&left), expected);
        }
        assert!(!left(6, "192.0.2.3:81").is_some());

        let service = |port| v1::IpvsService {
            protocol: 6,
            address: "192.0.2.9".into(),
            port,
            ..Default::default()
        };
        for (port, counts) in [(80, true), (81, false)] {
            let mut table = table(6);
            table.services[0] = v1::IpvsService {
                destinations: table.services[0].destinations.clone(),
                ..service(80)
            };
            let left = super::left(&table, &BTreeSet::from(["192.0.2.3:80"]), &[service(port)]);
            assert_eq!(left.is_some(), counts, "{port}");
        }
    }
}
