//! Reads the offload features of network devices, over the generic netlink family `ethtool` (Linux 5.7,
//! Documentation/networking/ethtool-netlink.rst).

use std::collections::BTreeSet;
use std::io::Cursor;

use neli::{FromBytesWithInput, ToBytes};
use netlink_packet_route::link::{LinkAttribute, LinkMessage};
use nix::errno::Errno;

use crate::address::Addresses;
use crate::error::KernelError;
use crate::genl::{Attributes, Family, RequestKind, attribute_values, encode_attribute};

/// The kernel's name for large receive offload.
pub const LRO: &str = "rx-lro";

// <linux/ethtool_netlink.h>
const FAMILY: &str = "ethtool";
const VERSION: u8 = 1;
const ETHTOOL_MSG_FEATURES_GET: u8 = 11;
const ETHTOOL_A_HEADER_DEV_INDEX: u16 = 1;
const ETHTOOL_A_FEATURES_HEADER: u16 = 1;
const ETHTOOL_A_FEATURES_ACTIVE: u16 = 4;
const ETHTOOL_A_BITSET_BITS: u16 = 3;
const ETHTOOL_A_BITSET_BITS_BIT: u16 = 1;
const ETHTOOL_A_BITSET_BIT_NAME: u16 = 2;
// <linux/netlink.h>
const NLA_F_NESTED: u16 = 1 << 15;

/// Returns the devices that receive the packets of `interfaces`, and on which `feature` is active.
///
/// A bond, a bridge or a VLAN reports features that its devices need not have, so only the lowest devices count.
///
/// # Errors
///
/// `ENOENT` or `EOPNOTSUPP` on an older kernel, and as for [`Addresses::links`].
pub async fn devices_with_feature(
    interfaces: &BTreeSet<String>,
    feature: &str,
) -> Result<BTreeSet<String>, KernelError> {
    let devices = Addresses::open()?.dump_links(Device::parse).await?;
    names_with_feature(lowest_devices(&devices, interfaces), feature).await
}

/// Returns those of `interfaces` that are above other devices and report `feature`, although none of those has it.
///
/// # Errors
///
/// As for [`devices_with_feature`].
pub async fn interfaces_with_unused_feature(
    interfaces: &BTreeSet<String>,
    feature: &str,
) -> Result<BTreeSet<String>, KernelError> {
    let devices = Addresses::open()?.dump_links(Device::parse).await?;
    let named = devices.iter().filter(|device| interfaces.contains(&device.name));
    let mut names = BTreeSet::new();
    for name in names_with_feature(named.collect(), feature).await? {
        let lowest = lowest_devices(&devices, &[name.clone()].into());
        if names_with_feature(lowest, feature).await?.is_empty() {
            names.insert(name);
        }
    }
    Ok(names)
}

async fn names_with_feature(
    devices: Vec<&Device>,
    feature: &str,
) -> Result<BTreeSet<String>, KernelError> {
    let to_error = |errno| KernelError::refused("read", "offload features", errno);
    let mut family = Family::open(FAMILY, VERSION).await.map_err(to_error)?;
    let mut names = BTreeSet::new();
    for device in devices {
        if is_active(&mut family, device.index, feature).await.map_err(to_error)? {
            names.insert(device.name.clone());
        }
    }
    Ok(names)
}

#[derive(Debug, Default)]
struct Device {
    index: u32,
    name: String,
    /// The bond or bridge that has this device as a port.
    controller: Option<u32>,
    /// `IFLA_LINK`, if it is in this namespace: the device below a VLAN or macvlan, or a veth's peer.
    link: Option<u32>,
}

impl Device {
    fn parse(message: &LinkMessage) -> Option<Self> {
        let mut device = Self { index: message.header.index, ..Self::default() };
        let mut has_foreign_link = false;
        for attribute in &message.attributes {
            if let LinkAttribute::IfName(name) = attribute {
                device.name.clone_from(name);
            } else if let LinkAttribute::Controller(index) = attribute {
                device.controller = Some(*index);
            } else if let LinkAttribute::Link(index) = attribute {
                device.link = Some(*index);
            } else if let LinkAttribute::LinkNetNsId(_) = attribute {
                has_foreign_link = true;
            }
        }
        device.link = device.link.filter(|_| !has_foreign_link);
        (!device.name.is_empty()).then_some(device)
    }

    fn is_directly_above(&self, other: &Self) -> bool {
        let is_stacked = self.link == Some(other.index) && other.link != Some(self.index);
        is_stacked || other.controller == Some(self.index)
    }
}

fn lowest_devices<'a>(devices: &'a [Device], interfaces: &BTreeSet<String>) -> Vec<&'a Device> {
    let mut pending: Vec<&Device> =
        devices.iter().filter(|it| interfaces.contains(&it.name)).collect();
    let mut visited = BTreeSet::new();
    let mut lowest = Vec::new();
    while let Some(device) = pending.pop() {
        if !visited.insert(device.index) {
            continue;
        }
        let below: Vec<&Device> =
            devices.iter().filter(|it| device.is_directly_above(it)).collect();
        if below.is_empty() {
            lowest.push(device);
        }
        pending.extend(below);
    }
    lowest
}

async fn is_active(family: &mut Family, index: u32, feature: &str) -> Result<bool, Errno> {
    let mut header = Cursor::new(Vec::new());
    let device = encode_attribute(ETHTOOL_A_HEADER_DEV_INDEX, &index.to_ne_bytes());
    device.to_bytes(&mut header).map_err(|_| Errno::EINVAL)?;
    let header = encode_attribute(ETHTOOL_A_FEATURES_HEADER | NLA_F_NESTED, header.get_ref());
    let mut level =
        family.request(RequestKind::Single, ETHTOOL_MSG_FEATURES_GET, vec![header]).await?;
    // This bit set has no mask, so it lists only the bits that are set.
    for kind in [ETHTOOL_A_FEATURES_ACTIVE, ETHTOOL_A_BITSET_BITS, ETHTOOL_A_BITSET_BITS_BIT] {
        level = values_of(&level, kind).map(decode_nested).collect::<Result<_, _>>()?;
    }
    let mut names = values_of(&level, ETHTOOL_A_BITSET_BIT_NAME);
    Ok(names.any(|name| name.strip_suffix(b"\0") == Some(feature.as_bytes())))
}

fn values_of(level: &[Attributes], kind: u16) -> impl Iterator<Item = &[u8]> {
    let attributes = level.iter().flat_map(attribute_values);
    attributes.filter(move |(found, _)| *found == kind).map(|(_, value)| value)
}

fn decode_nested(bytes: &[u8]) -> Result<Attributes, Errno> {
    Attributes::from_bytes_with_input(&mut Cursor::new(bytes), bytes.len())
        .map_err(|_| Errno::EBADMSG)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vlan_on_a_bond_leads_to_the_ports_and_a_veth_not_to_its_peer() {
        let devices = [
            (1, "eth0", Some(3), None),
            (2, "eth1", Some(3), None),
            (3, "bond0", None, None),
            (4, "bond0.7", None, Some(3)),
            (5, "near", None, Some(6)),
            (6, "far", None, Some(5)),
        ]
        .map(|(index, name, controller, link)| Device {
            index,
            name: name.into(),
            controller,
            link,
        });
        let lowest = |name: &str| {
            let found = lowest_devices(&devices, &[name.to_owned()].into());
            BTreeSet::from_iter(found.into_iter().map(|it| it.name.as_str()))
        };
        assert_eq!(lowest("bond0.7"), ["eth0", "eth1"].into());
        assert_eq!(lowest("eth1"), ["eth1"].into());
        assert_eq!(lowest("near"), ["near"].into());
    }
}
