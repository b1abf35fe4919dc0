//! Runs `lvsctl probe` on one director. IPVS chooses which real server gets a probe, so each server is also tested
//! directly.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::model::Forwarding;
use lvsmesh_core::verdict::data_path::{
    BATCH, Clients, Diagnosis, Evidence, Hop, Listener, Probe, Reply, Scheduled, Server, diagnose,
};
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::next_hop;
use lvsmesh_kernel::send_syn;
use lvsmesh_kernel::vip_probe::ProbeChannels;
use lvsmesh_proto::internal::status::HopResult;
use lvsmesh_proto::v1;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::DataPath;
use super::probes::SYN_TIMEOUT;

/// Maximum number of (VIP, real server) pairs that one request tests.
const MAX_PATHS: usize = 512;

impl DataPath {
    /// Tests each path of a service. The result is empty if this director does not forward the service.
    pub(crate) async fn probe_service(
        &self,
        request: &v1::ProbeServiceRequest,
        translated: &BTreeMap<(String, IpAddr), Diagnosis>,
    ) -> Result<Vec<v1::ProbedPath>, String> {
        let mut monitor_state = self.monitor_state.lock().await;
        self.update_listeners(&mut monitor_state);
        let indexed = monitor_state.monitor.listeners().iter().enumerate();
        let matching = indexed.filter(|(_, it)| it.service.name == request.service);
        let listeners: Vec<(usize, Listener)> =
            matching.map(|(index, it)| (index, it.clone())).collect();
        let (mut paths, mut pairs, mut due) = (Vec::new(), Vec::new(), Vec::new());
        for (index, listener) in &listeners {
            paths.extend(listener.without_servers().map(|diagnosis| {
                self.build_path_result(listener, None, Some(diagnosis), [false; 4])
            }));
            let servers = listener
                .servers
                .iter()
                .filter(|it| matches_address_or_node(it, &request.real_server));
            pairs.extend(servers.map(|server| (*index, listener, server)));
            let count = (2 * listener.servers.len()).min(BATCH.div_ceil(listeners.len()));
            due.extend((0..count).filter_map(|_| Some((*index, listener.probe_address()?))));
        }
        if pairs.len() > MAX_PATHS {
            return Err(format!(
                "{} paths exceed the limit of {MAX_PATHS}: name a real server",
                pairs.len()
            ));
        }
        let vip_sockets = ProbeChannels::default();
        let tests: Vec<_> = pairs
            .iter()
            .map(|&(_, listener, server)| probe_bypassing_ipvs(&vip_sockets, listener, server))
            .collect();
        let (direct, via_ipvs) =
            tokio::join!(join_all(tests), self.probe_and_sample(&mut monitor_state, &due));
        let probes = via_ipvs.map_or_default(|(_, probes)| probes);
        for ((index, listener, server), mut evidence) in pairs.into_iter().zip(direct) {
            let listener_probes = || {
                due.iter()
                    .zip(&probes)
                    .filter(|((probed_index, _), _)| *probed_index == index)
                    .filter_map(|(_, outcome)| outcome.result())
            };
            let forwarded = listener_probes()
                .any(|it| !it.has_failed() || matches!(it.scheduled, Scheduled::To(_)));
            let applies_to_server =
                |it: &Probe| it.scheduled == Scheduled::To(server.address) || !forwarded;
            evidence.probe =
                listener_probes().filter(applies_to_server).min_by_key(|it| it.has_failed());
            evidence.clients = monitor_state.monitor.clients(raw_now(), index, server.address);
            evidence.no_listener = monitor_state.lacks_listening_socket(listener, server);
            let (reply, accepts) =
                (evidence.probe.map(|it| it.reply), evidence.direct == Some(Reply::Accepted));
            let arrives = forwarded || evidence.clients != Clients::Unknown;
            let reply_arrives = evidence.clients == Clients::Served
                || reply == Some(Reply::Accepted)
                || (accepts && server.forwarding != Forwarding::Nat);
            let confirmed_hops = [
                arrives,
                arrives,
                reply_arrives || accepts || evidence.decapsulates == Some(true),
                reply_arrives,
            ];
            let translation = translated.get(&(request.service.clone(), listener.vip)).cloned();
            let diagnosis = translation.or_else(|| diagnose(listener, server, evidence));
            let warning = monitor_state
                .monitor
                .half_open_warning(raw_now(), index, server.address)
                .filter(|_| diagnosis.is_none());
            let mut path =
                self.build_path_result(listener, Some(server), diagnosis, confirmed_hops);
            if let Some(Diagnosis { cause, fix, .. }) = warning {
                (path.cause, path.fix) = (cause, fix);
            }
            paths.push(path);
        }
        Ok(paths)
    }

    /// Builds the result for one path. `confirmed` has, for each hop, whether there is evidence that it works.
    fn build_path_result(
        &self,
        listener: &Listener,
        server: Option<&Server>,
        diagnosis: Option<Diagnosis>,
        confirmed: [bool; 4],
    ) -> v1::ProbedPath {
        let failed = diagnosis.as_ref().map(|it| it.hop);
        let hop = |(hop, confirmed): (Hop, bool)| {
            let passed = confirmed && failed.is_none_or(|failed| hop < failed);
            let result = if failed == Some(hop) {
                HopResult::Failed
            } else if passed {
                HopResult::Passed
            } else {
                HopResult::Unknown
            };
            v1::ProbedHop { name: hop.name().to_owned(), result: result.name().to_owned() }
        };
        let (cause, fix) = diagnosis.map_or_default(|it| (it.cause, it.fix));
        v1::ProbedPath {
            director: self.fleet.identity.name.clone(),
            vip: listener.vip.to_string(),
            real_server: server.map_or_default(|it| it.address.to_string()),
            hops: Hop::ALL.into_iter().zip(confirmed).map(hop).collect(),
            failed_hop: failed.map_or("", Hop::name).to_owned(),
            cause,
            fix,
        }
    }
}

fn matches_address_or_node(server: &Server, name: &str) -> bool {
    name.is_empty()
        || name.parse() == Ok(server.address)
        || name.parse() == Ok(server.address.ip())
        || server.node.as_deref() == Some(name)
}

async fn probe_bypassing_ipvs(
    vip_sockets: &ProbeChannels,
    listener: &Listener,
    server: &Server,
) -> Evidence {
    let host = server.address.ip();
    let gateway = spawn_blocking(move || next_hop(host)?.gateway).await.unwrap_or_default();
    let port = listener.port().filter(|_| host.is_ipv6() == listener.vip.is_ipv6());
    let direct = async { probe_server(vip_sockets, server, listener.arrival(server, port?)).await };
    let tunnelled = port.filter(|_| matches!(server.forwarding, Forwarding::Tunnel(_)));
    let own_address =
        async { probe_server(vip_sockets, server, SocketAddr::new(host, tunnelled?)).await };
    let (direct, own_address) = tokio::join!(direct, own_address);
    Evidence {
        direct,
        decapsulates: own_address.map(|it| it != Reply::Timeout),
        gateway,
        ..Evidence::default()
    }
}

/// Returns the reply of `server` to a SYN for `to`, or `None` if the SYN cannot be sent.
async fn probe_server(
    vip_sockets: &ProbeChannels,
    server: &Server,
    to: SocketAddr,
) -> Option<Reply> {
    send_direct_syn(vip_sockets, server.forwarding, server.address.ip(), to).await
}

/// Like [`probe_server`], for a server that need not be in a pool.
pub(crate) async fn send_direct_syn(
    vip_sockets: &ProbeChannels,
    forwarding: Forwarding,
    server: IpAddr,
    to: SocketAddr,
) -> Option<Reply> {
    let sequence = getrandom::u32().ok()?;
    let attempt = send_syn(vip_sockets, forwarding, server, to, sequence);
    match timeout(SYN_TIMEOUT, attempt).await.map(|result| result.map_err(|error| error.kind())) {
        Ok(Ok(reply)) => Some(reply),
        Ok(Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)) | Err(_) => {
            Some(Reply::Timeout)
        }
        Ok(Err(_)) => None,
    }
}
