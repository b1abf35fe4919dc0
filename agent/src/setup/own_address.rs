//! Finds the address that `init` and `join` register for this machine.

mod ipv6;

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use lvsmesh_kernel::interface::next_hop;
use lvsmesh_kernel::socket_listing::vrrp_speakers;
use nix::ifaddrs::getifaddrs;
use nix::net::if_::InterfaceFlags;

use super::machine_config::{MachineError, system_error};

/// A reserved address, which normally only a default route covers. Nothing is sent to it.
const REMOTE_IPV6: Ipv6Addr = Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 1);

/// Returns this machine's address on the interface that leads to `agent`. No packet is sent.
pub(super) fn source_address_for(agent: SocketAddr) -> Result<IpAddr, MachineError> {
    let unspecified: IpAddr = match agent {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((unspecified, 0)).and_then(|socket| {
        socket.connect(agent)?;
        socket.local_addr()
    });
    let local = socket.map_err(system_error(format!("find a route to {agent}")))?;
    lasting_address(local.ip(), Some(agent.ip()))
}

pub(super) fn detect_own_address() -> Result<IpAddr, MachineError> {
    let found = getifaddrs().map_err(|error| system_error("list the addresses")(error.into()))?;
    let found: Vec<(String, IpAddr)> = found
        .filter(|found| {
            found.flags.contains(InterfaceFlags::IFF_UP)
                && !found.flags.contains(InterfaceFlags::IFF_LOOPBACK)
        })
        .filter_map(|found| {
            let address = found.address?;
            let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            let address = v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))?;
            Some((found.interface_name, address))
        })
        .collect();
    let routes = fs::read_to_string("/proc/net/route").unwrap_or_default();
    let has_ipv4 = |name: &String| {
        found.iter().any(|(interface, address)| interface == name && address.is_ipv4())
    };
    let ipv6_default =
        next_hop(REMOTE_IPV6.into()).map(|hop| hop.interface).filter(|it| !has_ipv4(it));
    let default_interface = default_route_interface(&routes).or(ipv6_default.as_deref());
    let first = choose_address(&found, default_interface).ok_or_else(|| {
        let labels = found.iter().map(|(interface, address)| format!("{address} ({interface})"));
        MachineError::Address(labels.collect())
    })?;
    lasting_address(first, None)
}

/// Returns the address to register in place of `found`, on the same interface. An IPv4 address stays as it is.
fn lasting_address(found: IpAddr, agent: Option<IpAddr>) -> Result<IpAddr, MachineError> {
    let IpAddr::V6(found) = found else { return Ok(found) };
    let listing = fs::read_to_string("/proc/thread-self/net/if_inet6")
        .map_err(system_error("list the IPv6 addresses"))?;
    if found.is_loopback() {
        return Ok(found.into());
    }
    let has_vrrp_daemon = !vrrp_speakers().is_empty();
    let chosen = ipv6::choose(&listing, found, agent, has_vrrp_daemon);
    chosen.map(IpAddr::V6).map_err(MachineError::Address)
}

/// Returns the default route's interface, given the contents of `/proc/net/route` (see proc_net(5)).
fn default_route_interface(table: &str) -> Option<&str> {
    let routes = table.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let defaults = routes
        .filter(|route| route.get(1) == Some(&"00000000") && route.get(7) == Some(&"00000000"));
    let metric = |route: &Vec<&str>| route[6].parse::<u32>().unwrap_or(u32::MAX);
    defaults.min_by_key(metric).map(|route| route[0])
}

/// Returns the first address of the default route's interface, or else of the only interface with addresses. Prefers
/// IPv4.
fn choose_address(
    addresses: &[(String, IpAddr)],
    default_interface: Option<&str>,
) -> Option<IpAddr> {
    let is_usable = |address: &IpAddr| match address {
        IpAddr::V4(v4) => !v4.is_link_local(),
        IpAddr::V6(v6) => !v6.is_unicast_link_local(),
    };
    let addresses: Vec<_> = addresses.iter().filter(|(_, address)| is_usable(address)).collect();
    let interfaces: BTreeSet<&str> = addresses.iter().map(|(name, _)| name.as_str()).collect();
    let sole_interface = if interfaces.len() == 1 { interfaces.first().copied() } else { None };
    let interface =
        default_interface.filter(|name| interfaces.contains(name)).or(sole_interface)?;
    let candidates =
        addresses.iter().filter(|(name, _)| name == interface).map(|(_, address)| *address);
    candidates.min_by_key(IpAddr::is_ipv6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_taken_from_the_default_route_interface() {
        let table = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT\n\
                     wlan0\t00000000\t0103A8C0\t0003\t0\t0\t600\t00000000\t0\t0\t0\n\
                     eth0\t00000000\t0103A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0\n\
                     eth0\t0003A8C0\t00000000\t0001\t0\t0\t100\t00FFFFFF\t0\t0\t0\n";
        assert_eq!(default_route_interface(table), Some("eth0"));
        assert_eq!(default_route_interface("Iface\n"), None);

        let parse_addresses = |list: &[(&str, &str)]| -> Vec<(String, IpAddr)> {
            let entries = list.iter();
            entries.map(|(name, address)| ((*name).to_owned(), address.parse().unwrap())).collect()
        };
        let host = parse_addresses(&[
            ("docker0", "172.17.0.1"),
            ("eth0", "2001:db8::1"),
            ("eth0", "fe80::1"),
            ("eth0", "192.0.2.1"),
            ("eth0", "192.0.2.100"),
        ]);
        let address = |text: &str| Some(text.parse::<IpAddr>().unwrap());
        assert_eq!(choose_address(&host, Some("eth0")), address("192.0.2.1"));
        assert_eq!(choose_address(&host, None), None, "somebody has to say it");
        assert_eq!(choose_address(&host[1..], None), address("192.0.2.1"));
        assert_eq!(choose_address(&host[1..3], None), address("2001:db8::1"));
        assert_eq!(choose_address(&host[2..3], None), None);
    }
}
