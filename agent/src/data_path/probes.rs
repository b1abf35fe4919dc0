//! Requests SYN probes from another director, and sends such probes for other directors.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use ipnet::IpNet;
use lvsmesh_core::data_path::{BATCH, Probe, Reply, Sample};
use lvsmesh_core::model::Member;
use lvsmesh_kernel::interface::{look_up, next_hop};
use lvsmesh_kernel::neighbour::Neighbour;
use lvsmesh_kernel::raw::send_syns;
use lvsmesh_proto::internal::v1::{SendSynsRequest, SendSynsResponse, SynResult};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::{DataPath, MonitorState, sample};

/// Time to wait for the reply to a SYN, which allows one retransmission.
pub(super) const SYN_TIMEOUT: Duration = Duration::from_secs(2);

/// The number that encodes each [`Reply`] in the gRPC field `SynResult.reply`.
const REPLY_CODES: [(u32, Reply); 4] =
    [(0, Reply::Timeout), (1, Reply::Accepted), (2, Reply::Untranslated), (3, Reply::Reset)];

/// What became of a probe that was due.
#[derive(Clone, Copy, Debug)]
pub(super) enum ProbeOutcome {
    NotSent,
    /// IPVS may have scheduled the probe to the prober's own real server.
    Inconclusive,
    Conclusive(Probe),
}

impl ProbeOutcome {
    pub(super) const fn result(self) -> Option<Probe> {
        match self {
            Self::Conclusive(probe) => Some(probe),
            Self::NotSent | Self::Inconclusive => None,
        }
    }
}

/// Returns an interface's addresses that belong to a subnet. This excludes VIPs and IPv6 link-local addresses.
fn subnet_addresses(addresses: &[IpNet]) -> impl Iterator<Item = IpAddr> {
    let in_subnet =
        addresses.iter().filter(|it| it.prefix_len() < it.max_prefix_len()).map(IpNet::addr);
    in_subnet.filter(|it| !matches!(it, IpAddr::V6(it) if it.is_unicast_link_local()))
}

impl DataPath {
    /// Probes the `due` listeners, then samples the connection table. Returns `None` if the table cannot be read.
    pub(super) async fn probe_and_sample(
        &self,
        monitor_state: &mut MonitorState,
        due: &[(usize, SocketAddr)],
    ) -> Option<(Sample, Vec<ProbeOutcome>)> {
        let state = self.fleet.applied_state();
        let mut other_directors: Vec<&Member> = state
            .members()
            .filter(|it| it.is_director() && it.id != self.fleet.identity.id)
            .collect();
        other_directors.retain(|it| !state.events().reported_state().silent.contains(&it.id));
        other_directors.sort_by_key(|it| it.is_real_server());
        let prober = other_directors.get(monitor_state.prober_index % other_directors.len().max(1));
        let mut batches: BTreeMap<(&str, bool), Vec<usize>> = BTreeMap::new();
        for (position, (index, address)) in due.iter().enumerate() {
            let group =
                state.document().vip(&monitor_state.monitor.listeners()[*index].service.vip);
            batches
                .entry((group.map_or("", |it| &it.interface), address.is_ipv6()))
                .or_default()
                .push(position);
        }
        let mut requests = Vec::new();
        for ((interface, _), positions) in batches {
            let targets = positions.iter().map(|position| due[*position].1.to_string()).collect();
            requests.push(async move {
                Some((positions, self.request_syns(prober?, interface, targets).await?))
            });
        }
        let responses = join_all(requests).await;
        monitor_state.prober_index += usize::from(responses.iter().any(Option::is_none));
        let replies: BTreeMap<usize, _> = responses
            .into_iter()
            .flatten()
            .flat_map(|(positions, batch_replies)| positions.into_iter().zip(batch_replies))
            .collect();
        monitor_state.probe_sources.extend(replies.values().map(|(source, _)| source.ip()));
        // Connection sync also copies the probes of other directors.
        monitor_state
            .probe_sources
            .extend(state.members().filter(|it| it.is_director()).flat_map(|it| &it.addresses));
        let sources = monitor_state.probe_sources.clone();
        let (sample, templates) =
            spawn_blocking(move || sample::read_connection_sample(&sources)).await.ok()??;
        self.probe_templates.send_replace(templates);
        let probes = due.iter().enumerate().map(|(position, (index, _))| {
            let (Some((source, reply)), Some(prober)) = (replies.get(&position), prober) else {
                return ProbeOutcome::NotSent;
            };
            let listener = &monitor_state.monitor.listeners()[*index];
            let probe = sample.probe(listener, *source, *reply, &prober.addresses);
            probe.map_or(ProbeOutcome::Inconclusive, ProbeOutcome::Conclusive)
        });
        let probes = probes.collect();
        Some((sample, probes))
    }

    /// Requests that `prober` send SYNs to `targets` through this director. `interface` is empty for a routed group,
    /// whose clients come from the BGP neighbors.
    async fn request_syns(
        &self,
        prober: &Member,
        interface: &str,
        targets: Vec<String>,
    ) -> Option<Vec<(SocketAddr, Reply)>> {
        let interface_name =
            (!interface.is_empty()).then(|| self.interfaces.local(interface).to_owned());
        let routers =
            [self.observer.routes.borrow().bgp_neighbors(), prober.addresses.clone()].concat();
        let find_link = move || {
            look_up(
                &interface_name
                    .or_else(|| Some(routers.into_iter().find_map(next_hop)?.interface))?,
            )
            .ok()
        };
        let link = spawn_blocking(find_link).await.ok()??;
        let address = subnet_addresses(&link.addresses).next()?.to_string();
        let (request, mut peer) = (
            SendSynsRequest { address, mac: link.mac?.into(), targets },
            self.fleet.channels.peer_client(prober),
        );
        let response = timeout(SYN_TIMEOUT + self.fleet.timeouts.answer, peer.send_syns(request))
            .await
            .ok()?
            .ok()?;
        let decode_result = |it: &SynResult| {
            Some((
                it.source.parse().ok()?,
                REPLY_CODES.iter().find(|(number, _)| *number == it.reply)?.1,
            ))
        };
        response.into_inner().results.iter().map(decode_result).collect()
    }

    /// Sends SYNs through the requesting director. Returns `None` if it shares no segment with this director, or a
    /// target is not a VIP.
    pub(crate) async fn send_syns(&self, request: SendSynsRequest) -> Option<SendSynsResponse> {
        let state = self.fleet.applied_state();
        let vips: BTreeSet<&IpAddr> =
            state.document().vips.iter().flat_map(|it| &it.addresses).collect();
        let parse_target =
            |text: &String| text.parse().ok().filter(|it: &SocketAddr| vips.contains(&it.ip()));
        let targets: Vec<SocketAddr> =
            request.targets.iter().take(BATCH).map(parse_target).collect::<Option<_>>()?;
        let send = move || {
            let hop = next_hop(request.address.parse().ok()?).filter(|it| it.gateway.is_none())?;
            let (link, ipv6) = (look_up(&hop.interface).ok()?, targets.first()?.is_ipv6());
            let source = subnet_addresses(&link.addresses).find(|it| it.is_ipv6() == ipv6)?;
            let director = Neighbour { ifindex: link.index, mac: request.mac.try_into().ok()? };
            let sent = send_syns(director, source, &targets, getrandom::u32().ok()?, SYN_TIMEOUT);
            sent.inspect_err(|error| tracing::debug!(%error, "cannot probe another director")).ok()
        };
        let encode_result = |(source, reply): (SocketAddr, Reply)| {
            Some(SynResult {
                source: source.to_string(),
                reply: REPLY_CODES.iter().find(|(_, it)| *it == reply)?.0,
            })
        };
        Some(SendSynsResponse {
            results: spawn_blocking(send)
                .await
                .ok()??
                .into_iter()
                .filter_map(encode_result)
                .collect(),
        })
    }
}
