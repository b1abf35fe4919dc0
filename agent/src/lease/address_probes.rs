//! Sends the ARP and NDP probes for the new VIPs of a change that is tried, from sockets of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use lvsmesh_core::model::Vip;
use lvsmesh_core::vip_engine::address_prober::{
    AddressProber, AddressUse, LocalLink, NewAddresses,
};
use lvsmesh_kernel::gateway::gateways;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::machine_addresses;
use lvsmesh_kernel::socket_listing::vrrp_speakers;
use nix::net::if_::if_indextoname;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::advert_socket::{AdvertKey, AdvertSocket, AdvertSocketSpec};
use super::interface::{Interface, resolve_interfaces};
use super::listening_sockets::read_batches;
use super::segment::{Segment, SegmentSpec};

/// Interval at which probes are sent and the sockets are read.
const TICK: Duration = Duration::from_millis(10);

/// The open sockets, with the state of each interface's probes.
#[derive(Default)]
struct Session {
    links: Vec<(AddressProber, Segment)>,
    advert_sockets: BTreeMap<AdvertKey, AdvertSocket>,
    advert_keys: BTreeMap<String, AdvertKey>,
    /// The new addresses that are gateways of this machine.
    gateways: BTreeSet<IpAddr>,
}

/// Returns who uses each address, and for how long adverts were received. An address has no result if its interface
/// cannot be used, or if `deadline` comes first. `vips` are all groups of the new document. Both lists have this
/// machine's interface names.
pub(crate) async fn probe_new_addresses(
    groups: Vec<NewAddresses>,
    vips: Vec<Vip>,
    deadline: Instant,
) -> (BTreeMap<IpAddr, AddressUse>, Duration) {
    if groups.is_empty() {
        return Default::default();
    }
    let opened =
        timeout_at(deadline, spawn_blocking(move || Session::open(groups, &vips, deadline))).await;
    let Ok(Ok(mut session)) = opened else { return Default::default() };
    let start = Instant::now();
    while !session.step(start.elapsed()) && Instant::now() < deadline {
        sleep_until(deadline.min(Instant::now() + TICK)).await;
    }
    let listened_for = start.elapsed();
    let gateways = session.gateways.iter().map(|it| (*it, AddressUse::Gateway));
    let probed = session.links.iter().flat_map(|(prober, _)| prober.results());
    let results = gateways.chain(probed).collect();
    // Closing a packet socket waits for an RCU grace period, which would add up over many interfaces.
    drop(spawn_blocking(move || drop(session)));
    (results, listened_for)
}

impl Session {
    /// May block.
    fn open(groups: Vec<NewAddresses>, vips: &[Vip], deadline: Instant) -> Self {
        let all_vips: BTreeSet<IpAddr> =
            vips.iter().flat_map(|it| &it.addresses).copied().collect();
        let machine = machine_addresses().unwrap_or_default();
        let mut session = Self { gateways: find_gateways(&groups, &machine), ..Self::default() };
        let probed: Vec<Vip> = groups.iter().map(|it| it.group.clone()).collect();
        let resolved = resolve_interfaces(&probed, &all_vips);
        let usable: Vec<(NewAddresses, Interface)> =
            groups.into_iter().zip(resolved).filter_map(|(it, r)| Some((it, r.ok()?))).collect();

        let specs = AdvertSocketSpec::for_groups(usable.iter().map(|(new, it)| (&new.group, it)));
        for (key, spec) in specs {
            session.advert_sockets.extend(AdvertSocket::open(key, spec).ok().map(|it| (key, it)));
        }
        let mut by_interface: BTreeMap<String, Vec<NewAddresses>> = BTreeMap::new();
        for (new, interface) in usable {
            session
                .advert_keys
                .extend(interface.advert_key().map(|it| (new.group.name.clone(), it)));
            by_interface.entry(new.group.interface.clone()).or_default().push(new);
        }
        // The agent does not receive the adverts of a daemon on its own machine.
        let has_daemon = !vrrp_speakers().is_empty();
        let daemon_addresses: BTreeSet<IpAddr> =
            machine.iter().filter(|_| has_daemon).map(|(_, own)| own.addr()).collect();
        for (name, groups) in by_interface.into_iter().take_while(|_| Instant::now() < deadline) {
            let Ok(interface) = look_up(&name) else { continue };
            let intervals = vips.iter().filter(|it| it.interface == name);
            let link = LocalLink {
                mac: interface.mac.unwrap_or_default(),
                addresses: interface.addresses,
                gateways: session.gateways.clone(),
                daemon_addresses: daemon_addresses.clone(),
                frame_interval: intervals.map(|it| it.garp.interval).max().unwrap_or_default(),
            };
            let mac = link.mac;
            let prober = AddressProber::new(link, groups, &all_vips);
            let spec = SegmentSpec::for_probes(mac, prober.watched().collect());
            match Segment::open((interface.index, false), spec) {
                Ok(segment) => session.links.push((prober, segment)),
                Err(error) => tracing::warn!(%error, interface = name, "cannot probe new VIPs"),
            }
        }
        session
    }

    /// Reads the sockets and sends the due probes. Returns whether all interfaces are finished.
    fn step(&mut self, now: Duration) -> bool {
        for (key, socket) in &mut self.advert_sockets {
            let is_on_its_link = |vip: &Vip| self.advert_keys.get(&vip.name) == Some(key);
            for (_, advert) in read_batches(|| socket.receive_adverts()) {
                for (prober, _) in &mut self.links {
                    prober.receive_advert(&advert, is_on_its_link);
                }
            }
        }
        for (prober, segment) in &mut self.links {
            for claim in read_batches(|| segment.receive_address_claims()) {
                prober.receive_claim(claim);
            }
            for address in prober.take_due_probes(now) {
                if let Err(error) = segment.send_probe(address, None) {
                    tracing::debug!(%error, %address, "cannot probe a new VIP");
                    prober.record_send_failure(address);
                }
            }
        }
        self.links.iter().all(|(prober, _)| prober.is_finished(now))
    }
}

/// A gateway may be on another interface than the group's, which then has its subnet.
fn find_gateways(groups: &[NewAddresses], machine: &[(u32, IpNet)]) -> BTreeSet<IpAddr> {
    let new: BTreeSet<IpAddr> = groups.iter().flat_map(|it| &it.addresses).copied().collect();
    let has_new =
        |subnet: &IpNet| new.range(subnet.network()..=subnet.broadcast()).next().is_some();
    let indexes = machine.iter().filter(|(_, subnet)| has_new(subnet)).map(|(index, _)| *index);
    let others = indexes.filter_map(|it| if_indextoname(it).ok()?.into_string().ok());
    let own = groups.iter().map(|it| it.group.interface.clone());
    let interfaces: BTreeSet<String> = others.chain(own).collect();
    interfaces.iter().flat_map(|it| gateways(it)).filter(|it| new.contains(it)).collect()
}
