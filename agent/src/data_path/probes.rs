//! Asks another director to send SYNs through this one, and sends them for others.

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

use super::{DataPath, Memory, sample};

/// For a reply, with one retransmission.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// As `SynResult.reply` numbers them.
const REPLIES: [(u32, Reply); 4] =
    [(0, Reply::Timeout), (1, Reply::Accepted), (2, Reply::Untranslated), (3, Reply::Reset)];

/// The addresses of an interface that are in a subnet, unlike VIPs.
fn own_addresses(all: &[IpNet]) -> impl Iterator<Item = IpAddr> {
    let in_subnet = all.iter().filter(|it| it.prefix_len() < it.max_prefix_len()).map(IpNet::addr);
    in_subnet.filter(|it| !matches!(it, IpAddr::V6(it) if it.is_unicast_link_local()))
}

impl DataPath {
    /// Probes these listeners, and then reads the table. `None` if it cannot be read.
    pub(super) async fn probe_and_sample(
        &self,
        memory: &mut Memory,
        due: &[(usize, SocketAddr)],
    ) -> Option<(Sample, Vec<Option<Probe>>)> {
        let state = self.fleet.applied_state();
        let mut others: Vec<&Member> = state
            .members()
            .filter(|it| it.is_director() && it.id != self.fleet.identity.id)
            .collect();
        others.retain(|it| !state.events().reported_state().silent.contains(&it.id));
        others.sort_by_key(|it| it.is_real_server());
        let prober = others.get(memory.prober % others.len().max(1));
        let mut batches: BTreeMap<(&str, bool), Vec<usize>> = BTreeMap::new();
        for (place, (index, at)) in due.iter().enumerate() {
            let group = state.document().vip(&memory.monitor.listeners()[*index].service.vip);
            batches
                .entry((group.map_or("", |it| &it.interface), at.is_ipv6()))
                .or_default()
                .push(place);
        }
        let mut asked = Vec::new();
        for ((interface, _), places) in batches {
            let targets = places.iter().map(|place| due[*place].1.to_string()).collect();
            asked.push(async move { Some((places, self.ask(prober?, interface, targets).await?)) });
        }
        let answers = join_all(asked).await;
        memory.prober += usize::from(answers.iter().any(Option::is_none));
        let replies: BTreeMap<usize, _> = answers
            .into_iter()
            .flatten()
            .flat_map(|(places, all)| places.into_iter().zip(all))
            .collect();
        memory.sources.extend(replies.values().map(|(source, _)| source.ip()));
        // Connection sync also copies the probes of other directors.
        memory
            .sources
            .extend(state.members().filter(|it| it.is_director()).flat_map(|it| &it.addresses));
        let sources = memory.sources.clone();
        let (sample, templates) = spawn_blocking(move || sample::read(&sources)).await.ok()??;
        self.observer.probe_templates.send_replace(templates);
        let probes = due.iter().enumerate().map(|(place, (index, _))| {
            let (source, reply) = replies.get(&place)?;
            sample.probe(&memory.monitor.listeners()[*index], *source, *reply, &prober?.addresses)
        });
        let probes = probes.collect();
        Some((sample, probes))
    }

    /// `interface` is empty for a routed group, whose clients come from the BGP neighbors.
    async fn ask(
        &self,
        prober: &Member,
        interface: &str,
        targets: Vec<String>,
    ) -> Option<Vec<(SocketAddr, Reply)>> {
        let named = (!interface.is_empty()).then(|| self.interfaces.local(interface).to_owned());
        let routers =
            [self.observer.routes.borrow().neighbors(), prober.addresses.clone()].concat();
        let find = move || {
            look_up(&named.or_else(|| Some(routers.into_iter().find_map(next_hop)?.interface))?)
                .ok()
        };
        let link = spawn_blocking(find).await.ok()??;
        let address = own_addresses(&link.addresses).next()?.to_string();
        let (request, mut peer) = (
            SendSynsRequest { address, mac: link.mac?.into(), targets },
            self.fleet.channels.peer_client(prober),
        );
        let response = timeout(TIMEOUT + self.fleet.timeouts.answer, peer.send_syns(request))
            .await
            .ok()?
            .ok()?;
        let read = |it: &SynResult| {
            Some((
                it.source.parse().ok()?,
                REPLIES.iter().find(|(number, _)| *number == it.reply)?.1,
            ))
        };
        response.into_inner().results.iter().map(read).collect()
    }

    /// `None` if the asking director is not on a segment of this one, or a target is not a VIP.
    pub(crate) async fn send_syns(&self, request: SendSynsRequest) -> Option<SendSynsResponse> {
        let state = self.fleet.applied_state();
        let vips: BTreeSet<&IpAddr> =
            state.document().vips.iter().flat_map(|it| &it.addresses).collect();
        let read =
            |text: &String| text.parse().ok().filter(|it: &SocketAddr| vips.contains(&it.ip()));
        let targets: Vec<SocketAddr> =
            request.targets.iter().take(BATCH).map(read).collect::<Option<_>>()?;
        let send = move || {
            let hop = next_hop(request.address.parse().ok()?).filter(|it| it.gateway.is_none())?;
            let (link, ipv6) = (look_up(&hop.interface).ok()?, targets.first()?.is_ipv6());
            let source = own_addresses(&link.addresses).find(|it| it.is_ipv6() == ipv6)?;
            let director = Neighbour { ifindex: link.index, mac: request.mac.try_into().ok()? };
            let sent = send_syns(director, source, &targets, getrandom::u32().ok()?, TIMEOUT);
            sent.inspect_err(|error| tracing::debug!(%error, "cannot probe another director")).ok()
        };
        let write = |(source, reply): (SocketAddr, Reply)| {
            Some(SynResult {
                source: source.to_string(),
                reply: REPLIES.iter().find(|(_, it)| *it == reply)?.0,
            })
        };
        Some(SendSynsResponse {
            results: spawn_blocking(send).await.ok()??.into_iter().filter_map(write).collect(),
        })
    }
}
