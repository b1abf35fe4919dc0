//! Sockets for VIP groups on trial. They receive and probe, and offer no way to advertise, announce or answer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{Attach, Vip};
use lvsmesh_core::vip_engine::Packet;
use lvsmesh_core::vip_engine::trial_observer::InterfaceState;

use super::advert_socket::{AdvertKey, AdvertSocket, AdvertSocketSpec};
use super::interface::{Interface, ResolveError, resolve_interfaces};
use super::segment::{Segment, SegmentKey, SegmentSpec, segment_key};
use super::thread::interface_poller::local_addresses;
use crate::node::interface_faults::unusable_interface;

/// Maximum number of batches that one call reads from a socket, so that a flood cannot occupy the caller.
const MAX_BATCHES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct ListeningSockets {
    segments: BTreeMap<SegmentKey, Segment>,
    advert_sockets: BTreeMap<AdvertKey, AdvertSocket>,
    /// The segment and the interface of each group that has open sockets.
    interfaces: BTreeMap<String, (SegmentKey, Interface)>,
    groups_by_vrid: BTreeMap<(AdvertKey, u8), Vec<String>>,
    groups_by_address: BTreeMap<(SegmentKey, IpAddr), String>,
}

impl ListeningSockets {
    /// Opens and closes sockets as the groups need them, and returns the state of each group's interface. May block.
    pub(crate) fn refresh(
        &mut self,
        vips: &[Vip],
        all_vips: &BTreeSet<IpAddr>,
    ) -> Vec<InterfaceState> {
        // With these settings no responder is opened, and the VIPs are probed like arbiters: from this machine's own
        // address.
        let as_observed = |vip: &Vip| Vip {
            attach: Attach::Address,
            arbiters: vip.served().take(1).collect(),
            ..vip.clone()
        };
        let vips: Vec<Vip> = vips.iter().map(as_observed).collect();
        let resolved = resolve_interfaces(&vips, all_vips);
        let usable =
            vips.iter().zip(&resolved).filter_map(|(vip, it)| Some((vip, it.as_ref().ok()?)));

        let mut previous = std::mem::take(self);
        let mut open_errors = BTreeMap::new();
        let mut advert_errors = BTreeMap::new();
        for (key, spec) in AdvertSocketSpec::for_groups(usable.clone()) {
            let open = previous.advert_sockets.remove(&key).filter(|socket| socket.spec == spec);
            match open.map_or_else(|| AdvertSocket::open(key, spec), Ok) {
                Ok(socket) => drop(self.advert_sockets.insert(key, socket)),
                Err(error) => drop(advert_errors.insert(key, error)),
            }
        }
        for (key, spec) in SegmentSpec::for_groups(usable) {
            let open = previous.segments.remove(&key).filter(|segment| segment.spec == spec);
            match open.map_or_else(|| Segment::open(key, spec), Ok) {
                Ok(segment) => drop(self.segments.insert(key, segment)),
                Err(error) => drop(open_errors.insert(key, error)),
            }
        }

        let local = local_addresses(&vips);
        let mut states = Vec::new();
        for (vip, resolved) in vips.iter().zip(resolved) {
            let opened = resolved.map_err(ResolveError::into_fault).and_then(|interface| {
                let link = interface.advert_link.clone()?;
                let segment_error =
                    open_errors.get(&segment_key(vip, &interface)).map(|it| (&*vip.interface, it));
                let advert_error = advert_errors
                    .get(&(link.index, link.source))
                    .map(|it| (vip.advert_interface(), it));
                match segment_error.or(advert_error) {
                    Some((name, error)) => Err(unusable_interface(&vip.name, name, error)),
                    None => Ok(interface),
                }
            });
            let has_address = vip.served().any(|it| local.contains(&(vip.interface.clone(), it)));
            let fault = opened.map(|interface| self.add_group(vip, interface)).err();
            states.push(InterfaceState { fault, has_address });
        }
        states
    }

    fn add_group(&mut self, vip: &Vip, interface: Interface) {
        if let Some(key) = interface.advert_key() {
            self.groups_by_vrid.entry((key, vip.vrrp.vrid)).or_default().push(vip.name.clone());
        }
        let key = segment_key(vip, &interface);
        self.groups_by_address.extend(vip.served().map(|it| ((key, it), vip.name.clone())));
        self.interfaces.insert(vip.name.clone(), (key, interface));
    }

    /// Passes each queued packet to `deliver`, with the name of its group.
    pub(crate) fn receive(&mut self, mut deliver: impl FnMut(&str, &Packet)) {
        for (key, socket) in &mut self.advert_sockets {
            for (vrid, advert) in read_batches(|| socket.receive_adverts()) {
                let groups = vrid.and_then(|it| self.groups_by_vrid.get(&(*key, it)));
                let packet = Packet::Advert(advert);
                groups.into_iter().flatten().for_each(|group| deliver(group, &packet));
            }
        }
        for (key, segment) in &self.segments {
            for claim in read_batches(|| segment.receive_address_claims()) {
                if let Some(group) = self.groups_by_address.get(&(*key, claim.address)) {
                    deliver(group, &Packet::AddressClaim(claim));
                }
            }
        }
    }

    /// Sends an ARP request or a neighbour solicitation for one of the group's addresses.
    pub(crate) fn probe(&self, group: &str, address: IpAddr) {
        let Some((key, interface)) = self.interfaces.get(group) else { return };
        let Some(segment) = self.segments.get(key) else { return };
        let source = interface.probe_sources.get(&address).copied();
        if let Err(error) = segment.send_probe(address, source) {
            tracing::debug!(%error, group, "cannot probe a VIP group on trial");
        }
    }
}

/// Returns the packets that `read` yields before its first empty batch.
pub(super) fn read_batches<T>(read: impl FnMut() -> Vec<T>) -> impl Iterator<Item = T> {
    std::iter::repeat_with(read).take(MAX_BATCHES).take_while(|batch| !batch.is_empty()).flatten()
}
