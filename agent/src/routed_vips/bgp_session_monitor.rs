//! Reads the routing daemon's sessions. It never changes the daemon, and what it finds changes no address.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::command::Export;
use lvsmesh_core::routed_vips::{ExportMonitor, Session};
use lvsmesh_kernel::clock::raw_now;
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::task_context::Shared;
use super::{bird, frr};
use crate::config::RoutingDaemon;
use crate::fleet::route_announcement_status::OwnRoutes;
use crate::fleet::watch_channel::publish;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks at each interval, and when other addresses are announced.
pub(super) async fn follow(shared: &Shared) {
    let Some(daemon) = &shared.task.daemon else { return };
    let mut monitors = BTreeMap::<String, ExportMonitor>::new();
    loop {
        shared.until_needed().await;
        let groups = announced(&shared.task.routes.borrow());
        monitors.retain(|group, _| groups.contains_key(group));
        let batches = groups.iter().flat_map(|(group, addresses)| {
            monitors.entry(group.clone()).or_default().batch(addresses)
        });
        let sessions = read(daemon, &batches.collect()).await;
        let export = |(group, addresses): (&String, _)| {
            let monitor = monitors.entry(group.clone()).or_default();
            (
                group.clone(),
                sessions.as_ref().map_or(Export::Unknown, |sessions| {
                    monitor.look(raw_now(), addresses, sessions)
                }),
            )
        };
        publish(&shared.exports, groups.iter().map(export).collect());
        shared.task.routes.send_modify(|routes| routes.sessions = Some(sessions));
        shared.pause(INTERVAL, &groups, announced).await;
        // The last group may be gone.
        shared.task.routes.send_if_modified(|routes| {
            routes.groups.is_empty() && routes.sessions.take().is_some()
        });
    }
}

/// By group.
fn announced(routes: &OwnRoutes) -> BTreeMap<String, BTreeSet<IpAddr>> {
    routes.groups.iter().map(|(group, route)| (group.clone(), route.addresses.clone())).collect()
}

async fn read(
    daemon: &RoutingDaemon,
    addresses: &BTreeSet<IpAddr>,
) -> Result<Vec<Session>, String> {
    let (name, path, group) = match daemon {
        RoutingDaemon::Bird(path) => ("BIRD", path, "bird"),
        RoutingDaemon::Frr(path) => ("FRR", path, "frrvty"),
    };
    let ask = async {
        let socket = UnixStream::connect(path).await?;
        match daemon {
            RoutingDaemon::Bird(_) => bird::sessions(socket, addresses).await,
            RoutingDaemon::Frr(_) => frr::sessions(socket, addresses).await,
        }
    };
    timeout(TIMEOUT, ask).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).map_err(
        |error| {
            let denied = error.kind() == io::ErrorKind::PermissionDenied;
            let hint = if denied {
                format!("; add SupplementaryGroups={group} to lvs-agent.service")
            } else {
                String::new()
            };
            format!("cannot query {name} at {}: {error}{hint}", path.display())
        },
    )
}
