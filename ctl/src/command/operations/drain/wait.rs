//! Waits until drained real servers have no connections, and prints the progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use lvsmesh_core::command::Announcement;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::half_closed::HalfClosedWatch;
use lvsmesh_core::time::{Mono, nanos};
use lvsmesh_proto::v1;
use lvsmesh_proto::v1::control_client::ControlClient;

use super::remaining::Remaining;
use crate::client::Client;
use crate::command::poll_delay::PollDelay;
use crate::error::{Exit, Failure};
use crate::output::print_stderr;

/// How long a wait may exceed its timeout to tell half-closed connections from closed ones.
const SETTLING_TIME: Duration = Duration::from_secs(5);
const SETTLING_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Time for the last handshakes to complete. Until then, IPVS counts a new connection as inactive, like a closed one.
const HANDSHAKE_TIME: Duration = Duration::from_millis(500);

/// Time after a director's agent stops until its route has expired and the router has moved its traffic elsewhere.
const ROUTE_EXPIRY: Duration = Duration::from_secs(7);

/// Tracks the directors of routed VIP groups that report no route state, for example because their agent is down.
#[derive(Debug, Default)]
struct UnknownDirectors {
    unknown_since_by_director: BTreeMap<String, Instant>,
    /// Directors that, when last counted, had connections that no sync daemon copies. While such a connection is idle,
    /// no other director sees it.
    with_unsynced_connections: BTreeSet<String>,
}

impl UnknownDirectors {
    /// Records which directors in `groups` report no route state. Returns those of them that may still have
    /// connections, because the kernel keeps forwarding without its agent.
    fn update(&mut self, groups: &[&v1::RoutedStatus], now: Instant) -> BTreeSet<String> {
        let (previous, mut maybe_active) =
            (std::mem::take(&mut self.unknown_since_by_director), BTreeSet::new());
        for group in groups {
            for route in group.directors.iter().filter(|route| route.route().is_none()) {
                let since = previous.get(&route.director).copied().unwrap_or(now);
                self.unknown_since_by_director.insert(route.director.clone(), since);
                if now - since < ROUTE_EXPIRY
                    || !group.has_ready_director()
                    || self.with_unsynced_connections.contains(&route.director)
                {
                    maybe_active.insert(route.director.clone());
                }
            }
        }
        maybe_active
    }

    fn set_has_unsynced_connections(&mut self, director: &str, has_connections: bool) {
        if has_connections {
            self.with_unsynced_connections.insert(director.to_owned());
        } else {
            self.with_unsynced_connections.remove(director);
        }
    }
}

/// Waits until the directors that carry traffic have applied a drain. Before that, an idle moment proves nothing.
/// Returns what is left of `timeout`.
pub(super) async fn wait_until_unscheduled(
    client: &Client,
    drained: &[String],
    services: &[v1::IpvsService],
    timeout: Duration,
) -> Result<Duration, Failure> {
    let drained: BTreeSet<&str> = drained.iter().map(String::as_str).collect();
    let (started_at, mut unknown_directors) = (Instant::now(), UnknownDirectors::default());
    loop {
        let count =
            count_fleet_connections(client, &drained, services, &mut unknown_directors).await;
        tokio::time::sleep(HANDSHAKE_TIME).await;
        let remaining = timeout.saturating_sub(started_at.elapsed());
        match (count.map(|it| it.is_scheduled), remaining.is_zero()) {
            (Some(false), _) | (None, true) => return Ok(remaining),
            (Some(true), true) => {
                let message = "a director still gives the real server new connections";
                let hint =
                    "it stays drained; `lvsctl explain SERVICE` shows each director's weight";
                return Err(Failure::new(Exit::TimedOut, message).with_hint(hint));
            }
            (Some(true) | None, false) => {}
        }
    }
}

/// Waits until no director that carries traffic has a connection to the `drained` real servers. Counts only `services`,
/// or all services if that is empty. Returns the last count, which has connections after a timeout.
///
/// # Errors
///
/// Fails if the connections could never be counted before the timeout.
pub(crate) async fn wait_until_drained(
    client: &Client,
    drained: &[String],
    services: &[v1::IpvsService],
    timeout: Duration,
) -> Result<Remaining, Failure> {
    let drained: BTreeSet<&str> = drained.iter().map(String::as_str).collect();
    let started_at = Instant::now();
    let (mut last, mut unknown_directors) = (None, UnknownDirectors::default());
    let mut half_closed = HalfClosedWatch::default();
    let mut delay = PollDelay::for_costly_polls();
    loop {
        // Counting fails while the VIPs are moving.
        if let Some(mut remaining) =
            count_fleet_connections(client, &drained, services, &mut unknown_directors).await
        {
            let now = Mono(nanos(started_at.elapsed()));
            let is_complete = remaining.add_half_closed(&mut half_closed, now);
            if !remaining.may_have_connections() {
                if is_complete || started_at.elapsed() >= timeout.saturating_add(SETTLING_TIME) {
                    return Ok(remaining);
                }
                tokio::time::sleep(SETTLING_POLL_INTERVAL).await;
                continue;
            }
            if last.as_ref() != Some(&remaining) {
                print_stderr(&format!("remaining: {remaining}"));
                if last.is_none() && remaining.includes_unsynced {
                    print_stderr(
                        "without `fleet.ipvs.sync`, a connection that the router has moved to another director is counted as remaining until its IPVS entry expires",
                    );
                }
                if last.is_none() {
                    print_stderr(
                        "`lvsctl ipvs conns` shows the state of the remaining connections; with direct routing, a connection that the real server has reset counts until it expires",
                    );
                }
                last = Some(remaining);
            }
        }
        if started_at.elapsed() >= timeout {
            let uncounted_error = || {
                Failure::new(
                    Exit::TimedOut,
                    "cannot count the remaining connections: a director that carries traffic did not respond",
                )
                .with_hint("the real server stays drained; `lvsctl vip status` shows the directors")
            };
            return last.ok_or_else(uncounted_error);
        }
        delay.sleep().await;
    }
}

/// Waits until no director that carries traffic has the `closed` real servers in its table.
pub(super) async fn wait_until_unlisted(
    client: &Client,
    closed: &[String],
    services: &[v1::IpvsService],
    timeout: Duration,
) -> Result<(), Failure> {
    let closed: BTreeSet<&str> = closed.iter().map(String::as_str).collect();
    let (started_at, mut unknown_directors) = (Instant::now(), UnknownDirectors::default());
    loop {
        let count =
            count_fleet_connections(client, &closed, services, &mut unknown_directors).await;
        if count.is_some_and(|it| !it.is_listed) {
            return Ok(());
        }
        if started_at.elapsed() >= timeout {
            let message =
                "the drain is closed, but a director that carries traffic has not confirmed that";
            return Err(Failure::new(Exit::TimedOut, message).with_hint(
                "`lvsctl explain SERVICE` shows which directors still have the real server",
            ));
        }
        tokio::time::sleep(HANDSHAKE_TIME).await;
    }
}

/// Counts connections to the `drained` real servers on the holders and on the directors of routed VIP groups. Skips
/// other entries, which are stale because the VIPs have moved away.
async fn count_fleet_connections(
    client: &Client,
    drained: &BTreeSet<&str>,
    services: &[v1::IpvsService],
    unknown_directors: &mut UnknownDirectors,
) -> Option<Remaining> {
    let status = client.fetch_status().await.ok()?;
    let groups: Vec<&v1::RoutedStatus> = status.vips.iter().flat_map(|vip| &vip.routed).collect();
    let routed: BTreeSet<&String> = groups.iter().flat_map(|it| &it.ipvs_services).collect();
    let destinations = drained_destinations(&status, drained);
    let destinations: BTreeSet<&str> = destinations.iter().map(String::as_str).collect();
    let count_on_node = async |node: &str, is_routed: bool| {
        let request = v1::ListIpvsRequest { node: node.to_owned(), count_connections: true };
        let mut table = client.call(request, ControlClient::list_ipvs).await.ok()?;
        table.services.retain(|it| {
            ServiceKey::try_from(it).is_ok_and(|key| routed.contains(&key.to_string())) == is_routed
        });
        remove_services_of_other_holders(&mut table, &status.vips);
        let mut count = Remaining::in_table(&table, &destinations, services);
        // A drain does not change unmanaged services.
        let foreign: Vec<&String> =
            status.nodes.iter().filter(|it| it.name == node).flat_map(|it| &it.foreign).collect();
        table.services.retain(|it| {
            ServiceKey::try_from(it).is_ok_and(|key| !foreign.contains(&&key.to_string()))
        });
        let managed = Remaining::in_table(&table, &destinations, services);
        (count.is_listed, count.is_scheduled) = (managed.is_listed, managed.is_scheduled);
        Some(count)
    };
    let uncounted_directors = unknown_directors.update(&groups, Instant::now());
    if status.vips.is_empty() || lacks_needed_holder(&status, drained) {
        return None;
    }
    // A drained director may keep a spare route, but its entries are stale.
    let routes = groups.iter().flat_map(|group| {
        group.directors.iter().filter(|it| !(it.drained && group.has_ready_director()))
    });
    let announcing = routes
        .filter(|it| it.route().is_some_and(|route| route.announcement != Announcement::Withdrawn));
    let sync = groups.iter().any(|it| it.sync);
    let mut counts = Vec::new();
    for director in announcing.map(|it| it.director.as_str()).collect::<BTreeSet<_>>() {
        let count = count_on_node(director, true).await?;
        unknown_directors
            .set_has_unsynced_connections(director, !sync && count.may_have_connections());
        counts.push(count);
    }
    let mut total = Remaining::default();
    total.is_listed = counts.iter().any(|it| it.is_listed);
    total.is_scheduled = counts.iter().any(|it| it.is_scheduled);
    total.includes_unsynced = !sync && counts.iter().any(Remaining::may_have_connections);
    total.uncounted_directors = uncounted_directors;
    if sync {
        // With connection sync, each director has a copy of all connections, but counts only its own packets.
        counts.iter_mut().for_each(|count| total.take_closing(count));
        counts = counts.into_iter().max_by_key(Remaining::total).into_iter().collect();
    }
    let held = status.vips.iter().filter(|vip| vip.routed.is_none() && !vip.holder.is_empty());
    let holders: BTreeSet<&str> = held.map(|vip| vip.holder.as_str()).collect();
    for holder in holders {
        counts.push(count_on_node(holder, false).await?);
    }
    counts.into_iter().for_each(|count| total.merge(count));
    Some(total)
}

/// Returns the IPVS destinations of the `drained` real servers. One with port 0 has the port of each of its services.
fn drained_destinations(status: &v1::StatusResponse, drained: &BTreeSet<&str>) -> BTreeSet<String> {
    let mut destinations: BTreeSet<String> = drained.iter().map(ToString::to_string).collect();
    for service in &status.services {
        let Some((_, port)) = service.listens.first().and_then(|it| it.rsplit_once(':')) else {
            continue;
        };
        let sorry_servers = service.sorry.iter().flat_map(|sorry| &sorry.real_servers);
        let servers =
            service.real_servers.iter().chain(sorry_servers).map(|it| it.address.as_str());
        let hosts =
            servers.filter(|it| drained.contains(it)).filter_map(|it| it.strip_suffix(":0"));
        destinations.extend(hosts.map(|host| format!("{host}:{port}")));
    }
    destinations
}

/// Whether a VIP group that may have connections to the `drained` real servers has no holder. With named failover sets,
/// only the groups whose services list one of those servers count.
fn lacks_needed_holder(status: &v1::StatusResponse, drained: &BTreeSet<&str>) -> bool {
    let has_named_sets = status.vips.iter().any(|vip| !vip.failover_set.is_empty());
    let uses_drained = |vip: &v1::VipStatus| {
        status.services.iter().filter(|service| service.vip == vip.name).any(|service| {
            let sorry_servers = service.sorry.iter().flat_map(|sorry| &sorry.real_servers);
            let mut servers = service.real_servers.iter().chain(sorry_servers);
            servers.any(|server| drained.contains(server.address.as_str()))
        })
    };
    status.vips.iter().any(|vip| vip.lacks_holder() && (!has_named_sets || uses_drained(vip)))
}

/// Removes the services of the VIP groups that another director holds.
fn remove_services_of_other_holders(table: &mut v1::ListIpvsResponse, vips: &[v1::VipStatus]) {
    let v1::ListIpvsResponse { node, services, groups, .. } = table;
    let elsewhere: BTreeSet<&String> =
        vips.iter().filter(|vip| vip.holder != *node).map(|vip| &vip.name).collect();
    services.retain(|service| {
        let group = ServiceKey::try_from(service).ok().and_then(|key| groups.get(&key.to_string()));
        group.is_none_or(|group| !elsewhere.contains(group))
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routed_group(states: [&str; 2]) -> v1::RoutedStatus {
        let directors = states.iter().enumerate().map(|(index, state)| v1::DirectorRoute {
            director: format!("lvs-{index}"),
            state: (*state).to_owned(),
            exported: "yes".to_owned(),
            ..Default::default()
        });
        v1::RoutedStatus { directors: directors.collect(), ..Default::default() }
    }

    #[test]
    fn unreachable_director_blocks_drain_until_its_route_expired_and_another_is_ready() {
        let (mut unknown, start) = (UnknownDirectors::default(), Instant::now());
        for (second, states, is_counted) in [
            (0, ["ready", "unknown"], true),
            (7, ["ready", "unknown"], false),
            (8, ["spare", "unknown"], true),
            (9, ["spare", "spare"], false),
            (10, ["ready", "unknown"], true),
        ] {
            let group = routed_group(states);
            let now = start + Duration::from_secs(second);
            assert_eq!(
                unknown.update(&[&group], now).contains("lvs-1"),
                is_counted,
                "at {second} s"
            );
        }
    }

    #[test]
    fn unreachable_director_blocks_drain_after_route_expiry_when_it_had_connections() {
        let (mut unknown, start) = (UnknownDirectors::default(), Instant::now());
        let group = routed_group(["ready", "unknown"]);
        unknown.update(&[&group], start);
        for has_connections in [true, false] {
            unknown.set_has_unsynced_connections("lvs-1", has_connections);
            let uncounted = unknown.update(&[&group], start + ROUTE_EXPIRY);
            assert_eq!(uncounted.contains("lvs-1"), has_connections);
        }
    }

    #[test]
    fn set_without_a_holder_blocks_only_the_drain_of_its_own_servers() {
        let vip = |name: &str, holder: &str| v1::VipStatus {
            name: name.into(),
            failover_set: name.into(),
            holder: holder.into(),
            ..Default::default()
        };
        let servers = |address: &str| {
            vec![v1::RealServerStatus { address: address.into(), ..Default::default() }]
        };
        let service = |vip: &str, address: &str, sorry: &str| v1::ServiceStatus {
            vip: vip.into(),
            real_servers: servers(address),
            sorry: vec![v1::SorryStatus { real_servers: servers(sorry), ..Default::default() }],
            ..Default::default()
        };
        let status = v1::StatusResponse {
            vips: vec![vip("web", "lvs-1"), vip("db", "")],
            services: vec![
                service("web", "192.0.2.3:80", "192.0.2.4:80"),
                service("db", "192.0.2.5:80", "192.0.2.6:80"),
            ],
            ..Default::default()
        };
        let is_blocked = |server: &str| lacks_needed_holder(&status, &BTreeSet::from([server]));
        assert_eq!(
            ["192.0.2.3:80", "192.0.2.5:80", "192.0.2.6:80"].map(is_blocked),
            [false, true, true]
        );
    }

    #[test]
    fn each_service_is_counted_only_on_the_holder_of_its_group() {
        let vips = [("web", "lvs-1"), ("db", "lvs-2")].map(|(name, holder)| v1::VipStatus {
            name: name.into(),
            holder: holder.into(),
            ..Default::default()
        });
        let service = |port| v1::IpvsService {
            protocol: 6,
            address: "192.0.2.9".into(),
            port,
            ..Default::default()
        };
        let group = |port, name: &str| {
            (ServiceKey::try_from(&service(port)).unwrap().to_string(), name.to_owned())
        };
        for (node, expected) in [("lvs-1", [80, 25]), ("lvs-2", [3306, 25])] {
            let mut table = v1::ListIpvsResponse {
                node: node.into(),
                services: [80, 3306, 25].map(service).into(),
                groups: [group(80, "web"), group(3306, "db")].into(),
                ..Default::default()
            };
            remove_services_of_other_holders(&mut table, &vips);
            assert_eq!(table.services.iter().map(|it| it.port).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn server_with_port_0_is_counted_on_the_ports_of_its_own_services() {
        let service = |(listen, server): (&str, &str)| v1::ServiceStatus {
            listens: vec![listen.to_owned()],
            real_servers: vec![v1::RealServerStatus {
                address: server.into(),
                ..Default::default()
            }],
            ..Default::default()
        };
        let services = [
            ("tcp 192.0.2.9:443", "192.0.2.3:0"),
            ("fwmark 7", "192.0.2.3:0"),
            ("tcp 192.0.2.9:22", "192.0.2.3:22"),
            ("tcp 192.0.2.9:80", "192.0.2.4:0"),
        ];
        let status =
            v1::StatusResponse { services: services.map(service).into(), ..Default::default() };
        let destinations = drained_destinations(&status, &["192.0.2.3:0"].into());
        assert_eq!(Vec::from_iter(destinations), ["192.0.2.3:0", "192.0.2.3:443"]);
    }
}
