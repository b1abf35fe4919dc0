//! Polls the routing daemon for its sessions and version. Never changes the daemon's state.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::command::Export;
use lvsmesh_core::routed_vips::{ExportMonitor, Session};
use lvsmesh_kernel::clock::raw_now;
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::task_context::RoutedContext;
use super::{bird, frr};
use crate::config::RoutingDaemon;
use crate::fleet::reports::route_announcement_status::OwnRoutes;
use crate::watch_channel::send_if_changed;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Polls the routing daemon's BGP sessions periodically, and whenever the announced addresses change.
pub(super) async fn poll_sessions(shared: &RoutedContext) {
    let Some(daemon) = &shared.handles.routing_daemon else { return };
    let mut monitors = BTreeMap::<String, [ExportMonitor; 2]>::new();
    loop {
        shared.wait_for_routed_group().await;
        let groups = announced_addresses(&shared.handles.routes.borrow());
        monitors.retain(|group, _| groups.contains_key(group));
        let batches = groups.iter().flat_map(|(group, addresses)| {
            let [ipv4, ipv6] = monitors.entry(group.clone()).or_default();
            &ipv4.batch(&addresses[0]) | &ipv6.batch(&addresses[1])
        });
        let sessions = query_daemon(shared, daemon, &batches.collect()).await;
        let export = |(group, addresses): (&String, &[BTreeSet<IpAddr>; 2])| {
            let Ok(sessions) = &sessions else { return (group.clone(), Export::Unknown) };
            let families = monitors.entry(group.clone()).or_default().iter_mut().zip(addresses);
            let exports = families.filter_map(|(monitor, family_addresses)| {
                let export = monitor.check_exports(raw_now(), family_addresses, sessions);
                (!family_addresses.is_empty()).then_some(export)
            });
            let export = exports.reduce(Export::of_both).unwrap_or_default();
            (group.clone(), export)
        };
        send_if_changed(&shared.exports, groups.iter().map(export).collect());
        shared.handles.routes.send_modify(|routes| routes.bgp_sessions = Some(sessions));
        shared.wait_for_route_change(POLL_INTERVAL, &groups, announced_addresses).await;
        // The last group may be gone.
        shared.handles.routes.send_if_modified(|routes| {
            routes.routes_by_group.is_empty() && routes.bgp_sessions.take().is_some()
        });
    }
}

/// Returns each group's announced IPv4 and IPv6 addresses.
fn announced_addresses(routes: &OwnRoutes) -> BTreeMap<String, [BTreeSet<IpAddr>; 2]> {
    routes
        .routes_by_group
        .iter()
        .map(|(group, route)| {
            (group.clone(), route.announced_addresses.iter().partition(|it| it.is_ipv4()).into())
        })
        .collect()
}

async fn query_daemon(
    shared: &RoutedContext,
    daemon: &RoutingDaemon,
    addresses: &BTreeSet<IpAddr>,
) -> Result<Vec<Session>, String> {
    let (name, path, group) = match daemon {
        RoutingDaemon::Bird(path) => ("BIRD", path, "bird"),
        RoutingDaemon::Frr(path) => ("FRR", path, "frrvty"),
    };
    let query = async {
        let mut socket = UnixStream::connect(path).await?;
        match daemon {
            RoutingDaemon::Bird(_) => bird::query_sessions(socket, addresses).await,
            RoutingDaemon::Frr(_) => {
                let is_10_or_later = frr::is_frr_10_or_later(&mut socket).await?;
                send_if_changed(&shared.is_frr_10_or_later, is_10_or_later);
                frr::query_sessions(&mut socket, addresses).await
            }
        }
    };
    timeout(QUERY_TIMEOUT, query)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        .map_err(|error| {
            let denied = error.kind() == io::ErrorKind::PermissionDenied;
            let hint = if denied {
                format!("; add SupplementaryGroups={group} to lvs-agent.service")
            } else {
                String::new()
            };
            format!("cannot query {name} at {}: {error}{hint}", path.display())
        })
}
