//! `lvsctl probe` on one director. IPVS chooses the real server of a probe, so each is also tested directly.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use futures_util::future::join_all;
use lvsmesh_core::data_path::{
    BATCH, Clients, Diagnosis, Evidence, Hop, Listener, Probe, Reply, Scheduled, Server, diagnose,
};
use lvsmesh_core::health_probes::ForwardingPath;
use lvsmesh_core::model::Forwarding;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_kernel::interface::next_hop;
use lvsmesh_kernel::vip_probe::{Passages, Stream};
use lvsmesh_proto::v1;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::DataPath;
use super::probes::TIMEOUT;

/// Pairs of a VIP and a real server that one request tests.
const PATHS: usize = 512;

impl DataPath {
    /// No path if this director does not forward the service.
    pub(crate) async fn probe_service(
        &self,
        request: &v1::ProbeServiceRequest,
    ) -> Result<Vec<v1::ProbedPath>, String> {
        let mut memory = self.memory.lock().await;
        self.configure(&mut memory);
        let all = memory
            .monitor
            .listeners()
            .iter()
            .enumerate()
            .filter(|(_, it)| it.service.name == request.service);
        let listeners: Vec<(usize, Listener)> =
            all.map(|(index, it)| (index, it.clone())).collect();
        let (mut paths, mut pairs, mut due) = (Vec::new(), Vec::new(), Vec::new());
        for (index, listener) in &listeners {
            paths.extend(
                listener
                    .without_servers()
                    .map(|found| self.path(listener, None, Some(found), [false; 4])),
            );
            let servers = listener.servers.iter().filter(|it| is_named(it, &request.real_server));
            pairs.extend(servers.map(|server| (*index, listener, server)));
            let count = (2 * listener.servers.len()).min(BATCH.div_ceil(listeners.len()));
            due.extend((0..count).filter_map(|_| Some((*index, listener.probe_address()?))));
        }
        if pairs.len() > PATHS {
            return Err(format!(
                "{} paths exceed the limit of {PATHS}: name a real server",
                pairs.len()
            ));
        }
        let passages = Passages::default();
        let tests: Vec<_> =
            pairs.iter().map(|&(_, listener, server)| test(&passages, listener, server)).collect();
        let (direct, through) =
            tokio::join!(join_all(tests), self.probe_and_sample(&mut memory, &due));
        let probes = through.map(|(_, probes)| probes).unwrap_or_default();
        for ((index, listener, server), mut evidence) in pairs.into_iter().zip(direct) {
            let own = || {
                due.iter()
                    .zip(&probes)
                    .filter(|((of, _), _)| *of == index)
                    .filter_map(|(_, probe)| *probe)
            };
            let forwarded =
                own().any(|it| !it.has_failed() || matches!(it.scheduled, Scheduled::To(_)));
            let concerns = |it: &Probe| it.scheduled == Scheduled::To(server.address) || !forwarded;
            evidence.probe = own().filter(concerns).min_by_key(|it| it.has_failed());
            evidence.clients = memory.monitor.clients(raw_now(), index, server.address);
            evidence.no_listener = memory.has_no_listener(listener, server);
            let (reply, accepts) =
                (evidence.probe.map(|it| it.reply), evidence.direct == Some(Reply::Accepted));
            let arrives = forwarded || evidence.clients != Clients::Unknown;
            let returns = evidence.clients == Clients::Served
                || reply == Some(Reply::Accepted)
                || (accepts && server.forwarding != Forwarding::Nat);
            let shown = [
                arrives,
                arrives,
                returns || accepts || evidence.decapsulates == Some(true),
                returns,
            ];
            paths.push(self.path(
                listener,
                Some(server),
                diagnose(listener, server, evidence),
                shown,
            ));
        }
        Ok(paths)
    }

    /// `shown`: for each hop, whether there is evidence that it works.
    fn path(
        &self,
        listener: &Listener,
        server: Option<&Server>,
        found: Option<Diagnosis>,
        shown: [bool; 4],
    ) -> v1::ProbedPath {
        let failed = found.as_ref().map(|it| it.hop);
        let hop = |(hop, shown): (Hop, bool)| {
            let passed = shown && failed.is_none_or(|failed| hop < failed);
            let result = if failed == Some(hop) {
                "failed"
            } else if passed {
                "ok"
            } else {
                "unknown"
            };
            v1::ProbedHop { name: hop.name().to_owned(), result: result.to_owned() }
        };
        let (cause, fix) = found.map(|it| (it.cause, it.fix)).unwrap_or_default();
        v1::ProbedPath {
            director: self.fleet.identity.name.clone(),
            vip: listener.vip.to_string(),
            real_server: server.map(|it| it.address.to_string()).unwrap_or_default(),
            hops: Hop::ALL.into_iter().zip(shown).map(hop).collect(),
            failed_hop: failed.map_or("", Hop::name).to_owned(),
            cause,
            fix,
        }
    }
}

fn is_named(server: &Server, name: &str) -> bool {
    name.is_empty()
        || name.parse() == Ok(server.address)
        || name.parse() == Ok(server.address.ip())
        || server.node.as_deref() == Some(name)
}

async fn test(passages: &Passages, listener: &Listener, server: &Server) -> Evidence {
    let host = server.address.ip();
    let gateway = spawn_blocking(move || next_hop(host)?.gateway).await.unwrap_or_default();
    let port = listener.port().filter(|_| host.is_ipv6() == listener.vip.is_ipv6());
    let direct = async { connect(passages, server, listener.arrival(server, port?)).await };
    let tunnelled = port.filter(|_| matches!(server.forwarding, Forwarding::Tunnel(_)));
    let own_address = async { connect(passages, server, SocketAddr::new(host, tunnelled?)).await };
    let (direct, own_address) = tokio::join!(direct, own_address);
    Evidence {
        direct,
        decapsulates: own_address.map(|it| it != Reply::Timeout),
        gateway,
        ..Evidence::default()
    }
}

/// `None` if the connection cannot be attempted.
async fn connect(passages: &Passages, server: &Server, to: SocketAddr) -> Option<Reply> {
    let attempt = async {
        if server.forwarding == Forwarding::Nat {
            return TcpStream::connect(to).await.map(drop);
        }
        let way = ForwardingPath { vip: to.ip(), forwarding: server.forwarding };
        let passage =
            passages.open(way, server.address.ip()).await?.ok_or(ErrorKind::Unsupported)?;
        Stream::connect(passage, to, getrandom::u64().map_err(io::Error::from)?).await.map(drop)
    };
    match timeout(TIMEOUT, attempt).await.map(|ended| ended.map_err(|error| error.kind())) {
        Ok(Ok(())) => Some(Reply::Accepted),
        Ok(Err(ErrorKind::ConnectionRefused)) => Some(Reply::Reset),
        Ok(Err(ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable)) | Err(_) => {
            Some(Reply::Timeout)
        }
        Ok(Err(_)) => None,
    }
}
