//! Warns about the open connections that a move of the VIPs breaks, for `failover` and `node can-stop`.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::{join, join_all};
use lvsmesh_core::failover::connection_loss::{Entry, EntryKind, MoveRisks};
use lvsmesh_core::model::{Protocol, SetName};
use lvsmesh_proto::v1;
use tokio::time::timeout;

use crate::client::Client;
use crate::command::changes::get::fetch_latest_revision;
use crate::command::inspect::ipvs::conns::fetch_connections;

/// The time for reading the connection tables.
const BUDGET: Duration = Duration::from_secs(3);

/// Returns the warnings about a move of `sets` from `holder` to each of `successors`. A former holder keeps its
/// entries, so this also works after the move. There are none if the document or a table is not available.
/// `is_copied` tells that the successors have a complete copy of the connections.
pub(super) async fn warnings(
    client: &Client,
    sets: &BTreeSet<SetName>,
    holder: &str,
    successors: &[&str],
    is_copied: bool,
) -> Vec<String> {
    if sets.is_empty() || successors.is_empty() {
        return Vec::new();
    }
    let latest = fetch_latest_revision(client).await.ok();
    let Some(document) = latest.map(|it| it.document).filter(|it| !it.services.is_empty()) else {
        return Vec::new();
    };
    let status = client.fetch_status().await.unwrap_or_default();
    let risks =
        MoveRisks::new(&document, sets, is_copied, |service| draining_servers(&status, service));
    if risks.is_empty() {
        return Vec::new();
    }
    let fetch = async |node: &str| fetch_connections(client, node.to_owned(), None).await.ok();
    let tables = join(fetch(holder), join_all(successors.iter().copied().map(&fetch)));
    let too_large = || {
        let warning =
            "the connection tables are too large to tell whether a move breaks connections";
        vec![warning.to_owned()]
    };
    let (own, others) = match timeout(BUDGET, tables).await {
        Ok((Some(own), others)) => (own, Vec::from_iter(others.into_iter().flatten())),
        Ok((None, _)) => return Vec::new(),
        Err(_) => return too_large(),
    };
    if own.incomplete || others.iter().any(|it| it.incomplete) {
        return too_large();
    }
    // A template is assured once one of its connections has been established, which a probe's never is.
    let open = own
        .connections
        .iter()
        .filter(|it| ["ESTABLISHED", "UDP", "ASSURED"].contains(&it.state.as_str()));
    let open: Vec<Entry> = open.filter_map(decode).collect();
    let losses = |other: &v1::ListIpvsConnectionsResponse| {
        risks.losses(&open, &other.node, &other.connections.iter().filter_map(decode).collect())
    };
    others.iter().flat_map(losses).collect()
}

fn draining_servers(status: &v1::StatusResponse, service: &str) -> BTreeSet<IpAddr> {
    let servers =
        status.services.iter().filter(|it| it.name == service).flat_map(|it| &it.real_servers);
    let draining = servers.filter(|it| it.weight == 0);
    draining.filter_map(|it| Some(it.address.parse::<SocketAddr>().ok()?.ip())).collect()
}

fn decode(entry: &v1::IpvsConnection) -> Option<Entry> {
    let socket = |address: &str, port: u32| {
        Some(SocketAddr::new(address.parse().ok()?, port.try_into().ok()?))
    };
    let protocol = Protocol::named(&entry.protocol.to_ascii_lowercase());
    let kind = match (entry.client_port, protocol) {
        (0, _) => EntryKind::Template,
        (_, Some(Protocol::Udp)) => EntryKind::UdpFlow,
        _ => EntryKind::Connection,
    };
    Some(Entry {
        kind,
        protocol,
        client: socket(&entry.client_address, entry.client_port)?,
        virtual_address: socket(&entry.virtual_address, entry.virtual_port)?,
        real_server: entry.destination_address.parse().ok()?,
    })
}
