//! Chooses the one of an interface's IPv6 addresses that will stay on this machine.

use std::net::{IpAddr, Ipv6Addr};

use ipnet::Ipv6Net;

// `IFA_F_*`, <linux/if_addr.h>.
const TEMPORARY: u32 = 0x01;
const WITHOUT_DAD: u32 = 0x02;
const DAD_FAILED: u32 = 0x08;
const DEPRECATED: u32 = 0x20;
const PERMANENT: u32 = 0x80;

/// The kinds of addresses that a node can have, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Static,
    /// From SLAAC or DHCPv6.
    Assigned,
    /// Looks like another program's VIP.
    PossibleVip,
}

/// A line of `/proc/net/if_inet6`.
#[derive(Debug)]
struct Listed<'a> {
    network: Ipv6Net,
    flags: u32,
    interface: &'a str,
}

impl<'a> Listed<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [address, _index, prefix, _scope, flags, interface] = fields[..] else { return None };
        let address = Ipv6Addr::from(u128::from_str_radix(address, 16).ok()?);
        let network = Ipv6Net::new(address, u8::from_str_radix(prefix, 16).ok()?).ok()?;
        Some(Self { network, flags: u32::from_str_radix(flags, 16).ok()?, interface })
    }

    /// Returns `None` for an address that must never be registered.
    fn kind(&self, has_vrrp_daemon: bool) -> Option<Kind> {
        let is_unusable = self.flags & (TEMPORARY | DEPRECATED | DAD_FAILED) != 0
            || self.network.addr().is_unicast_link_local()
            || self.network.addr().is_loopback();
        // keepalived adds its VIPs without duplicate address detection. Most programs give them a host prefix.
        let skips_dad = self.flags & WITHOUT_DAD != 0;
        let is_like_vip = (has_vrrp_daemon && skips_dad) || self.network.prefix_len() == 128;
        match (is_unusable, self.flags & PERMANENT != 0, is_like_vip) {
            (true, ..) => None,
            (false, false, _) => Some(Kind::Assigned),
            (false, true, false) => Some(Kind::Static),
            (false, true, true) => Some(Kind::PossibleVip),
        }
    }
}

/// Chooses among the addresses of the interface that has `found`, given the contents of `/proc/net/if_inet6`. An
/// address in the network of `agent` wins, unless it may be a VIP. If the operator has to decide, the error lists the
/// candidates.
pub(super) fn choose(
    listing: &str,
    found: Ipv6Addr,
    agent: Option<IpAddr>,
    has_vrrp_daemon: bool,
) -> Result<Ipv6Addr, Vec<String>> {
    let all: Vec<Listed<'_>> = listing.lines().filter_map(Listed::parse).collect();
    let interface = all.iter().find(|it| it.network.addr() == found).map(|it| it.interface);
    let rank = |listed: &Listed<'_>| {
        let kind = listed.kind(has_vrrp_daemon).filter(|_| Some(listed.interface) == interface)?;
        let is_near_agent = matches!(agent, Some(IpAddr::V6(it)) if listed.network.contains(&it));
        Some((kind == Kind::PossibleVip, !is_near_agent, kind))
    };
    let best_rank = all.iter().filter_map(rank).min().ok_or_else(Vec::new)?;
    let best: Vec<&Listed<'_>> = all.iter().filter(|it| rank(it) == Some(best_rank)).collect();
    let addresses = || best.iter().map(|it| it.network.addr());
    let is_ambiguous = best.len() > 1 && best_rank.2 != Kind::Assigned;
    let chosen = addresses().find(|it| *it == found).or_else(|| addresses().min());
    chosen.filter(|_| !is_ambiguous).ok_or_else(|| {
        best.iter().map(|it| format!("{} ({})", it.network.addr(), it.interface)).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLAAC: (&str, u32) = ("2001:db8::5054:ff:fe00:1/64", 0);
    const PRIVATE: (&str, u32) = ("2001:db8::abcd/64", TEMPORARY);
    const STATIC: (&str, u32) = ("2001:db8::41/64", PERMANENT);
    const VIP: (&str, u32) = ("2001:db8::150/64", PERMANENT | WITHOUT_DAD);

    /// The kernel's own choice is the first address. Returns the chosen address, or the number of candidates.
    fn outcome(addresses: &[(&str, u32)], agent: Option<&str>, has_vrrp_daemon: bool) -> String {
        let parse = |text: &str| text.parse::<Ipv6Net>().unwrap();
        let line = |(text, flags): &(&str, u32)| {
            let (address, prefix) = (u128::from(parse(text).addr()), parse(text).prefix_len());
            format!("{address:032x} 02 {prefix:02x} 00 {flags:02x}     eth0\n")
        };
        let mut listing: String = addresses.iter().map(line).collect();
        listing += "fe800000000000000000000000000009 02 40 20 80     eth0\n";
        listing += "20010db8000100000000000000000001 03 40 00 80     eth1\n";
        let agent = agent.map(|it| it.parse().unwrap());
        match choose(&listing, parse(addresses[0].0).addr(), agent, has_vrrp_daemon) {
            Ok(address) => address.to_string(),
            Err(candidates) => format!("{} candidates", candidates.len()),
        }
    }

    #[test]
    fn static_address_wins_and_a_temporary_or_deprecated_one_never_does() {
        let deprecated = ("2001:db8::7/64", PERMANENT | DEPRECATED);
        assert_eq!(outcome(&[PRIVATE, SLAAC, STATIC], None, false), "2001:db8::41");
        assert_eq!(outcome(&[PRIVATE, deprecated, SLAAC], None, false), "2001:db8::5054:ff:fe00:1");
        assert_eq!(outcome(&[PRIVATE, deprecated], None, false), "0 candidates");
    }

    #[test]
    fn address_that_the_fleet_reaches_wins_over_a_static_one() {
        let storage = ("fd00::41/64", PERMANENT);
        let agent = Some("2001:db8::1");
        assert_eq!(outcome(&[SLAAC, storage], agent, false), "2001:db8::5054:ff:fe00:1");
        let on_loopback = [("2001:db8::41/128", PERMANENT), ("::1/128", PERMANENT)];
        assert_eq!(outcome(&on_loopback, agent, false), "2001:db8::41");
    }

    #[test]
    fn vip_of_another_program_is_skipped() {
        let host_vip = ("2001:db8::150/128", PERMANENT);
        assert_eq!(outcome(&[VIP, STATIC], None, true), "2001:db8::41");
        assert_eq!(outcome(&[VIP, SLAAC], None, true), "2001:db8::5054:ff:fe00:1");
        assert_eq!(outcome(&[host_vip, STATIC], None, false), "2001:db8::41");
        let own_without_dad = ("2001:db8::41/64", PERMANENT | WITHOUT_DAD);
        assert_eq!(outcome(&[VIP, own_without_dad], None, true), "2 candidates");
        assert_eq!(outcome(&[own_without_dad], None, true), "2001:db8::41");
    }

    #[test]
    fn operator_decides_only_between_static_addresses_that_the_agent_does_not_tell_apart() {
        let unique_local = ("fd00::41/64", PERMANENT);
        assert_eq!(outcome(&[STATIC, unique_local], None, false), "2 candidates");
        assert_eq!(outcome(&[STATIC, unique_local], Some("fd00::1"), false), "fd00::41");
        assert_eq!(outcome(&[("fd00::5/64", 0), SLAAC], None, false), "fd00::5");
    }
}
