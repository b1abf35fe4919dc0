//! Thousands of VIPs on `eth0`, in groups of the largest size.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use crate::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1};
use crate::lab::Lab;
use crate::probe::answers_all;

pub const GROUP_SIZE: usize = 220;
/// The others are `excluded`.
pub const ADVERTISED_COUNT: usize = 20;

#[derive(Clone, Debug)]
pub struct ManyAddresses(pub Vec<IpAddr>);

impl ManyAddresses {
    #[must_use]
    pub fn ipv4(count: u16) -> Self {
        let address = |index: u16| Ipv4Addr::from_bits(0xc612_0000 + u32::from(index)).into();
        Self((1..=count).map(address).collect())
    }

    #[must_use]
    pub fn ipv6(count: u16) -> Self {
        let address = |index| Ipv6Addr::new(0xfd00, 0x18, 0, 0, 0, 0, 1, index).into();
        Self((1..=count).map(address).collect())
    }

    /// Creates the reference deployment's machines, with routes from the client to the addresses.
    #[must_use]
    pub fn lab() -> Lab {
        let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
        lab.run_on(CLIENT.0, "ip route add 198.18.0.0/16 dev eth0");
        lab.run_on(CLIENT.0, "ip route add fd00:18::/64 dev eth0");
        lab
    }

    /// Returns a document with `attach: address`, which prefers the first director.
    #[must_use]
    pub fn document(&self, no_quorum: &str) -> String {
        let list = |addresses: &[IpAddr]| {
            Vec::from_iter(addresses.iter().map(|it| format!("'{it}'"))).join(", ")
        };
        let group = |(addresses, number): (&[IpAddr], u8)| {
            let (advertised, excluded) = addresses.split_at(addresses.len().min(ADVERTISED_COUNT));
            format!(
                "  - name: g{number}\n    interface: eth0\n    attach: address\n    preference: [{}, {}]\n    \
                 vrrp: {{ vrid: {number}, version: 3 }}\n    addresses: [{}]\n    excluded: [{}]\n",
                LVS_1.0,
                LVS_2.0,
                list(advertised),
                list(excluded)
            )
        };
        let groups: String = self.0.chunks(GROUP_SIZE).zip(1..).map(group).collect();
        format!("fleet: {{ name: {FLEET}, no_quorum: {no_quorum} }}\nvips:\n{groups}")
    }

    /// Whether `name` answers the client for the first, middle and last address of each group. All addresses would not
    /// fit into the kernel's neighbour table.
    #[must_use]
    pub fn are_served_by(&self, lab: &Lab, name: &str) -> bool {
        let groups = self.0.chunks(GROUP_SIZE);
        let sample: Vec<IpAddr> =
            groups.flat_map(|it| [it[0], it[it.len() / 2], it[it.len() - 1]]).collect();
        answers_all(lab.node(CLIENT.0), &sample, name, Duration::from_millis(100))
    }

    /// Returns those of the addresses that a machine has on `eth0`.
    #[must_use]
    pub fn found_on(&self, lab: &Lab, name: &str) -> Vec<IpAddr> {
        let found =
            lab.node(name).namespace.run_inside(|| lvsmesh_kernel::interface::look_up("eth0"));
        let found = found.expect("each machine has eth0").addresses.into_iter();
        found.map(|it| it.addr()).filter(|it| self.0.binary_search(it).is_ok()).collect()
    }
}
