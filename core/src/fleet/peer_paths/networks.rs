//! Selects the addresses that this machine offers as spares, and a spare among those of a peer.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;

/// Which of its addresses a node offers.
#[derive(Clone, Copy, Debug)]
pub enum Offering<'a> {
    /// Those on the interfaces with these indexes, which are its VIPs'.
    Director(&'a BTreeSet<u32>),
    /// These, with which it joined, and those whose subnet has a VIP.
    Witness(&'a [IpAddr]),
}

/// The networks on which this machine can have a second path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Networks {
    offered: Vec<IpNet>,
    /// The VIPs and this machine's own addresses.
    forbidden: BTreeSet<IpAddr>,
}

impl Networks {
    /// `machine` lists this machine's addresses, each with the index of its interface.
    #[must_use]
    pub fn new(
        machine: &[(u32, IpNet)],
        registered: IpAddr,
        vips: BTreeSet<IpAddr>,
        offering: Offering<'_>,
    ) -> Self {
        let registered_interface =
            machine.iter().find(|(_, own)| own.addr() == registered).map(|(index, _)| *index);
        let is_usable = |address: IpAddr| {
            let is_link_local = matches!(address, IpAddr::V6(it) if it.is_unicast_link_local());
            address.is_ipv4() == registered.is_ipv4()
                && !(is_link_local || address.is_loopback() || vips.contains(&address))
        };
        let is_offered = |(index, own): &&(u32, IpNet)| {
            let is_on_service_network = || match offering {
                Offering::Director(interfaces) => interfaces.contains(index),
                Offering::Witness(listed) => {
                    listed.contains(&own.addr()) || vips.iter().any(|vip| own.contains(vip))
                }
            };
            Some(*index) != registered_interface && is_usable(own.addr()) && is_on_service_network()
        };
        let offered = machine.iter().filter(is_offered).map(|(_, own)| *own).collect();
        let mut forbidden = vips;
        forbidden.extend(machine.iter().map(|(_, own)| own.addr()));
        Self { offered, forbidden }
    }

    pub(crate) fn offered_addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.offered.iter().map(IpNet::addr)
    }

    pub(super) fn forbids(&self, spare: IpAddr) -> bool {
        self.forbidden.contains(&spare)
    }

    /// Selects a spare among the addresses that the peer at `registered` offers. It keeps the `current` one if it can.
    /// Otherwise it takes the lowest, so that both peers select the same subnet.
    pub(super) fn select_spare(
        &self,
        registered: IpAddr,
        offered: &[IpAddr],
        current: Option<IpAddr>,
    ) -> Option<IpAddr> {
        let subnets = || self.offered.iter().filter(|subnet| !subnet.contains(&registered));
        let is_usable =
            |spare: &IpAddr| !self.forbids(*spare) && subnets().any(|it| it.contains(spare));
        offered.iter().copied().filter(is_usable).min_by_key(|it| (Some(*it) != current, *it))
    }
}
