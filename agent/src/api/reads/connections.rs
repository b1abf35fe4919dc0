//! `lvsctl ipvs conns`: lists this node's IPVS connections.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::ControlFlow;
use std::pin::Pin;
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt as _, stream};
use ipnet::IpNet;
use lvsmesh_core::command::Place;
use lvsmesh_core::connection_copy::is_marker_address;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::kernel_target::connection_table::ServiceIndex;
use lvsmesh_core::kernel_target::service_keys_by_name;
use lvsmesh_core::state::State;
use lvsmesh_kernel::KernelError;
use lvsmesh_kernel::ipvs::{Connection, Connections};
use lvsmesh_proto::v1;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::explain_weights::unknown_service_error;
use crate::api::traffic::drain::resolve_target;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::handle::FleetHandle;
use crate::node::connection_scan::{Budget, Coverage, scan};
use crate::status::ipvs_table::map_kernel_error;

const OPERATION: &str = "read the IPVS connections";

/// Includes the time spent waiting for a slow client.
const BUDGET: Budget = Budget::of_time(Duration::from_secs(30));
const MAX_LISTINGS: usize = 2;
/// How long a further listing waits for one of the others to end.
const MAX_WAIT: Duration = Duration::from_secs(3);
static LISTINGS: Semaphore = Semaphore::const_new(MAX_LISTINGS);

const CONNECTIONS_PER_CHUNK: usize = 1000;
/// Time after which a chunk is sent even if it is empty, so that the client does not time out while nothing matches.
const CHUNK_INTERVAL: Duration = Duration::from_millis(500);
/// Maximum number of chunks queued for a slow client.
const MAX_QUEUED_CHUNKS: usize = 4;

pub(crate) type ConnectionStream =
    Pin<Box<dyn Stream<Item = Result<v1::ListIpvsConnectionsResponse, Status>> + Send>>;

/// Streams this node's IPVS connections. Sends one chunk even if there are none.
pub(crate) async fn stream_connections(
    fleet: &FleetHandle,
    filter: Option<&v1::ConnectionFilter>,
) -> Result<ConnectionStream, CallError> {
    let filter = filter.map(|it| Filter::parse(&fleet.applied_state(), it)).transpose()?;
    let Ok(Ok(permit)) = timeout(MAX_WAIT, LISTINGS.acquire()).await else {
        let reason = format!("{MAX_LISTINGS} other listings are running, which is the limit");
        return Err(CallError::Internal { doing: OPERATION, reason });
    };
    let table = Connections::open().map_err(|error| map_kernel_error(fleet, OPERATION, error))?;
    let empty = v1::ListIpvsConnectionsResponse {
        node: fleet.identity.name.clone(),
        other_sets: fleet.other_set_names(),
        filtered: filter.is_some(),
        ..v1::ListIpvsConnectionsResponse::default()
    };
    let (sender, receiver) = mpsc::channel(MAX_QUEUED_CHUNKS);
    let fleet = fleet.clone();
    let listing = spawn_blocking(move || {
        let _permit = permit;
        send_chunks(table, &filter.unwrap_or_default(), BUDGET, &empty, &sender)
            .map_err(|error| map_kernel_error(&fleet, OPERATION, error))
    });
    let last_chunk = stream::once(async move {
        let panicked = |error| CallError::Internal { doing: OPERATION, reason: format!("{error}") };
        Ok::<_, Status>(listing.await.map_err(panicked)??)
    });
    Ok(ReceiverStream::new(receiver).map(Ok).chain(last_chunk).boxed())
}

/// Sends the matching connections in copies of `empty`. Returns the last chunk instead of sending it, so that a client
/// that does not read cannot keep the thread beyond the budget.
fn send_chunks(
    table: impl Iterator<Item = Result<Connection, KernelError>>,
    filter: &Filter,
    budget: Budget,
    empty: &v1::ListIpvsConnectionsResponse,
    sender: &mpsc::Sender<v1::ListIpvsConnectionsResponse>,
) -> Result<v1::ListIpvsConnectionsResponse, KernelError> {
    let started_at = Instant::now();
    let (mut chunk, mut sent_at) = (empty.clone(), started_at);
    let visit = |connection: Connection| {
        if filter.matches(&connection) && !is_marker_address(connection.virtual_address.ip()) {
            chunk.connections.push(connection_to_proto(connection));
        }
        if chunk.connections.len() == CONNECTIONS_PER_CHUNK || sent_at.elapsed() >= CHUNK_INTERVAL {
            let remaining = budget.time.saturating_sub(started_at.elapsed());
            let reserve = async { timeout(remaining, sender.reserve()).await };
            let Ok(Ok(slot)) = Handle::current().block_on(reserve) else {
                return ControlFlow::Break(());
            };
            slot.send(std::mem::replace(&mut chunk, empty.clone()));
            sent_at = Instant::now();
        }
        ControlFlow::Continue(())
    };
    let coverage = scan(table, budget, || started_at.elapsed(), visit)?;
    Ok(v1::ListIpvsConnectionsResponse { incomplete: coverage == Coverage::Partial, ..chunk })
}

/// Selects connections. The default selects all.
#[derive(Debug, Default)]
struct Filter {
    client: Option<(IpNet, Option<u16>)>,
    real_servers: Option<Vec<Place>>,
    service: Option<(ServiceIndex, BTreeSet<ServiceKey>)>,
}

impl Filter {
    fn parse(state: &State, wire: &v1::ConnectionFilter) -> Result<Self, CallError> {
        let v1::ConnectionFilter { client, real_server, service } = wire;
        let mut filter = Self::default();
        if !client.is_empty() {
            filter.client = Some(parse_client(client).ok_or_else(|| CallError::Field {
                field: "client",
                reason: "expected ADDRESS, ADDRESS:PORT, or a network such as 192.0.2.0/24".into(),
            })?);
        }
        if !real_server.is_empty() {
            filter.real_servers = Some(resolve_target(state, real_server)?);
        }
        if !service.is_empty() {
            let state = state.as_if_trials_ended();
            let keys = BTreeSet::from_iter(service_keys_by_name(&state, service));
            if keys.is_empty() {
                return Err(unknown_service_error(&state, service));
            }
            filter.service = Some((ServiceIndex::new(state.document()), keys));
        }
        Ok(filter)
    }

    fn matches(&self, connection: &Connection) -> bool {
        let Connection { protocol, client, virtual_address, destination, .. } = connection;
        let is_client = |(network, port): &(IpNet, Option<u16>)| {
            network.contains(&client.ip()) && port.is_none_or(|port| port == client.port())
        };
        // A real server with port 0 gets connections on any port.
        let is_destination = |place: &Place| {
            place.address == destination.ip()
                && place.port.is_none_or(|port| port == 0 || port == destination.port())
        };
        self.client.as_ref().is_none_or(is_client)
            && self.real_servers.as_ref().is_none_or(|places| places.iter().any(is_destination))
            && self.service.as_ref().is_none_or(|(index, keys)| {
                index.service_of(protocol, *virtual_address).is_some_and(|key| keys.contains(&key))
            })
    }
}

fn parse_client(text: &str) -> Option<(IpNet, Option<u16>)> {
    if let Ok(client) = text.parse::<SocketAddr>() {
        return Some((client.ip().into(), Some(client.port())));
    }
    let network = text.parse::<IpAddr>().map(IpNet::from).or_else(|_| text.parse());
    Some((network.ok()?, None))
}

fn connection_to_proto(connection: Connection) -> v1::IpvsConnection {
    let (engine, engine_data) = connection.engine.unwrap_or_default();
    v1::IpvsConnection {
        protocol: connection.protocol,
        client_address: connection.client.ip().to_string(),
        client_port: u32::from(connection.client.port()),
        virtual_address: connection.virtual_address.ip().to_string(),
        virtual_port: u32::from(connection.virtual_address.port()),
        destination_address: connection.destination.ip().to_string(),
        destination_port: u32::from(connection.destination.port()),
        state: connection.state,
        expires_seconds: connection.expires,
        engine,
        engine_data,
    }
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::kernel_target::service_names_by_key;

    use super::*;
    use crate::fixtures::TestFleet;

    /// Returns a connection from 198.51.100.7:4000 to the service `web` and the node `web-1`.
    fn connection(state: &State) -> Connection {
        let mut services = service_names_by_key(state).into_iter();
        let Some((ServiceKey::Address { address, port, .. }, _)) =
            services.find(|(_, name)| *name == "web")
        else {
            panic!("the fixture has no service `web`");
        };
        Connection {
            protocol: "TCP".into(),
            client: ([198, 51, 100, 7], 4000).into(),
            virtual_address: (address, port).into(),
            destination: (state.member_by_name("web-1").unwrap().addresses[0], 80).into(),
            state: "ESTABLISHED".into(),
            expires: 900,
            engine: None,
        }
    }

    #[test]
    fn connection_must_match_every_filter() {
        let state = TestFleet::new().state;
        let matches = |[client, real_server, service]: [&str; 3], connection: &Connection| {
            let [client, real_server, service] = [client, real_server, service].map(str::to_owned);
            let filter =
                Filter::parse(&state, &v1::ConnectionFilter { client, real_server, service });
            filter.ok().map(|filter| filter.matches(connection))
        };
        let web = connection(&state);
        for (filter, expected) in [
            (["198.51.100.7", "web-1", "web"], Some(true)),
            (["198.51.100.0/24", "", ""], Some(true)),
            (["198.51.100.7:4000", "", ""], Some(true)),
            (["198.51.100.7:4001", "", ""], Some(false)),
            (["198.51.100.8", "web-1", "web"], Some(false)),
            (["198.51.100.7", "lvs-1", "web"], Some(false)),
            (["somebody", "", ""], None),
            (["", "nobody", ""], None),
            (["", "", "nothing"], None),
        ] {
            assert_eq!(matches(filter, &web), expected, "{filter:?}");
        }
        let udp = Connection { protocol: "UDP".into(), ..web };
        assert_eq!(matches(["", "", "web"], &udp), Some(false));
    }

    #[tokio::test]
    async fn client_that_does_not_read_gets_an_incomplete_listing_when_the_budget_ends() {
        let endless = std::iter::repeat(connection(&TestFleet::new().state)).map(Ok);
        let (sender, _receiver) = mpsc::channel(1);
        let budget = Budget::of_time(Duration::from_millis(200));
        let listing = spawn_blocking(move || {
            send_chunks(endless, &Filter::default(), budget, &<_>::default(), &sender)
        });
        assert!(listing.await.unwrap().unwrap().incomplete);
    }
}
