//! Requests SYN probes from another director, and sends such probes for other directors.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use ipnet::IpNet;
use lvsmesh_core::model::{Member, NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::verdict::data_path::{BATCH, Probe, Reply, Sample};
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

/// Returns the other director that probes the services of `set`; `index` rotates through the candidates. Those that may
/// hold the set come first, because the others may not be on its network.
fn select_prober<'a>(
    state: &'a State,
    own: NodeId,
    set: &SetName,
    index: usize,
) -> Option<&'a Member> {
    let mut candidates: Vec<&Member> =
        state.members().filter(|it| it.is_director() && it.id != own).collect();
    candidates.retain(|it| !state.events().reported_state().silent.contains(&it.id));
    candidates.sort_by_key(|it| (!state.document().may_hold(set, it), it.is_real_server()));
    candidates.get(index % candidates.len().max(1)).copied()
}

impl DataPath {
    /// Probes the `due` listeners, then samples the connection table. Returns `None` if the table cannot be read.
    pub(super) async fn probe_and_sample(
        &self,
        monitor_state: &mut MonitorState,
        due: &[(usize, SocketAddr)],
    ) -> Option<(Sample, Vec<ProbeOutcome>)> {
        let state = self.fleet.applied_state();
        let mut batches: BTreeMap<(SetName, &str, bool), Vec<usize>> = BTreeMap::new();
        for (position, (index, address)) in due.iter().enumerate() {
            let group =
                state.document().vip(&monitor_state.monitor.listeners()[*index].service.vip);
            let set = group.map_or_default(|it| it.failover_set.clone());
            let interface = group.map_or("", |it| it.interface.as_str());
            batches.entry((set, interface, address.is_ipv6())).or_default().push(position);
        }
        let mut requests = Vec::new();
        for ((set, interface, _), positions) in batches {
            let targets: Vec<String> =
                positions.iter().map(|position| due[*position].1.to_string()).collect();
            let index = monitor_state.prober_indexes.get(&set).copied().unwrap_or_default();
            let prober = select_prober(&state, self.fleet.identity.id, &set, index);
            requests.push(async move {
                let replies = match prober {
                    Some(prober) => self.request_syns(prober, interface, targets).await,
                    None => None,
                };
                (set, positions, prober.zip(replies))
            });
        }
        let (mut replies, mut failed_sets) = (BTreeMap::new(), BTreeSet::new());
        for (set, positions, response) in join_all(requests).await {
            let Some((prober, batch_replies)) = response else {
                failed_sets.insert(set);
                continue;
            };
            for (position, (source, reply)) in positions.into_iter().zip(batch_replies) {
                monitor_state.probe_sources.insert(source.ip());
                replies.insert(position, (prober, source, reply));
            }
        }
        for set in failed_sets {
            *monitor_state.prober_indexes.entry(set).or_default() += 1;
        }
        // Connection sync also copies the probes of other directors.
        monitor_state
            .probe_sources
            .extend(state.members().filter(|it| it.is_director()).flat_map(|it| &it.addresses));
        let sources = monitor_state.probe_sources.clone();
        let (sample, templates) =
            spawn_blocking(move || sample::read_connection_sample(&sources)).await.ok()??;
        self.probe_templates.send_replace(templates);
        let probes = due.iter().enumerate().map(|(position, (index, _))| {
            let Some((prober, source, reply)) = replies.get(&position) else {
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
            let towards_router = || Some(routers.into_iter().find_map(next_hop)?.interface);
            look_up(&interface_name.or_else(towards_router)?).ok()
        };
        let link = spawn_blocking(find_link).await.ok()??;
        let address = subnet_addresses(&link.addresses).next()?.to_string();
        let request = SendSynsRequest { address, mac: link.mac?.into(), targets };
        let mut peer = self.fleet.channels.peer_client(prober);
        let time_limit = SYN_TIMEOUT + self.fleet.timeouts.answer;
        let response = timeout(time_limit, peer.send_syns(request)).await.ok()?.ok()?;
        let decode_result = |it: &SynResult| {
            let (_, reply) = REPLY_CODES.iter().find(|(number, _)| *number == it.reply)?;
            Some((it.source.parse().ok()?, *reply))
        };
        response.into_inner().results.iter().map(decode_result).collect()
    }

    /// Sends SYNs through the requesting director. Returns `None` if it shares no segment with this director, or a
    /// target is not a VIP.
    pub(crate) async fn send_syns(&self, request: SendSynsRequest) -> Option<SendSynsResponse> {
        let state = self.fleet.applied_state();
        let vips: BTreeSet<&IpAddr> =
            state.declared_document().vips.iter().flat_map(|it| &it.addresses).collect();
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
            let (number, _) = REPLY_CODES.iter().find(|(_, it)| *it == reply)?;
            Some(SynResult { source: source.to_string(), reply: *number })
        };
        let replies = spawn_blocking(send).await.ok()??;
        Some(SendSynsResponse { results: replies.into_iter().filter_map(encode_result).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1, reference_document};

    #[test]
    fn director_that_may_hold_the_set_probes_first() {
        let first_probers = |directors: &[&str]| {
            let mut document = reference_document();
            document.vips[0].preference.clear();
            document.vips[0].directors = directors.iter().map(|&name| name.to_owned()).collect();
            let state = TestFleet::with_document(document).state;
            [0, 1].map(|index| select_prober(&state, WEB_1, &SetName::DEFAULT, index).unwrap().id)
        };
        assert_eq!(first_probers(&[]), [LVS_1, LVS_2]);
        assert_eq!(first_probers(&["lvs-2"]), [LVS_2, LVS_1]);
    }
}
