//! Sockets for VIP groups on trial. They receive and probe, and offer no way to advertise, announce or answer.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use lvsmesh_core::model::{Attach, Vip};
use lvsmesh_core::trial_observer::InterfaceState;
use lvsmesh_core::vip_engine::internal::Packet;

use super::interface::{Interface, resolve_interfaces};
use super::segment::{Segment, SegmentKey, SegmentSpec, segment_key};
use super::thread::interface_poller::local_addresses;

/// Maximum number of batches that one call reads from a socket, so that a flood cannot occupy the caller.
const MAX_BATCHES: usize = 16;

#[derive(Debug, Default)]
pub(crate) struct ListeningSockets {
    segments: BTreeMap<SegmentKey, Segment>,
    /// The interface of each group that has open sockets.
    interfaces: BTreeMap<String, Interface>,
    groups_by_vrid: BTreeMap<(SegmentKey, u8), String>,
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
            let opened =
                resolved.map_err(|error| error.to_string()).and_then(|interface| match open_errors
                    .get(&segment_key(&interface))
                {
                    Some(error) => {
                        Err(format!("vips/{}: {} cannot be used: {error}", vip.name, vip.interface))
                    }
                    None => Ok(interface),
                });
            let has_address = vip.served().any(|it| local.contains(&(vip.interface.clone(), it)));
            let fault = opened.map(|interface| self.add_group(vip, interface)).err();
            states.push(InterfaceState { fault, has_address });
        }
        states
    }

    fn add_group(&mut self, vip: &Vip, interface: Interface) {
        let key = segment_key(&interface);
        self.groups_by_vrid.insert((key, vip.vrrp.vrid), vip.name.clone());
        self.groups_by_address.extend(vip.served().map(|it| ((key, it), vip.name.clone())));
        self.interfaces.insert(vip.name.clone(), interface);
    }

    /// Passes each queued packet to `deliver`, with the name of its group.
    pub(crate) fn receive(&mut self, mut deliver: impl FnMut(&str, &Packet)) {
        for (key, segment) in &mut self.segments {
            for _ in 0..MAX_BATCHES {
                let adverts = segment.receive_adverts();
                let claims = segment.receive_address_claims();
                if adverts.is_empty() && claims.is_empty() {
                    break;
                }
                for (vrid, advert) in adverts {
                    if let Some(group) = vrid.and_then(|it| self.groups_by_vrid.get(&(*key, it))) {
                        deliver(group, &Packet::Advert(advert));
                    }
                }
                for claim in claims {
                    if let Some(group) = self.groups_by_address.get(&(*key, claim.address)) {
                        deliver(group, &Packet::AddressClaim(claim));
                    }
                }
            }
        }
    }

    /// Sends an ARP request or a neighbour solicitation for one of the group's addresses.
    pub(crate) fn probe(&self, group: &str, address: IpAddr) {
        let Some(interface) = self.interfaces.get(group) else { return };
        let Some(segment) = self.segments.get(&segment_key(interface)) else { return };
        let source = interface.probe_sources.get(&address).copied();
        if let Err(error) = segment.send_probe(address, source) {
            tracing::debug!(%error, group, "cannot probe a VIP group on trial");
        }
    }
}
