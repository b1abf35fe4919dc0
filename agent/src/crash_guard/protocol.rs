//! The pipe protocol from the agent to its guard: one line for each change, in text so that `strace` shows it.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::{FromStr, Split};

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use lvsmesh_core::kernel_diff::ServiceKey;
use lvsmesh_core::model::{NodeId, Protocol};

use crate::transport::lease_hmac::LeaseKey;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vip {
    pub ifindex: u32,
    /// The address, whatever its prefix length.
    pub address: IpAddr,
}

/// The identity and key with which the guard sends RELINQUISH, its only message, on behalf of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Credentials {
    /// This node's ID.
    pub own: NodeId,
    /// The fleet's name.
    pub fleet: String,
    /// The HMAC key for signing lease datagrams.
    pub key: LeaseKey,
    /// Whether the guard requests real-time priority, like the lease thread.
    pub realtime: bool,
}

/// A VIP group's priority-0 advert for one destination, which the guard sends if the agent dies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Goodbye {
    /// Name of the VIP group.
    pub group: String,
    /// Name of the group's interface.
    pub interface: String,
    pub ifindex: u32,
    /// Source address of the advert.
    pub source: IpAddr,
    /// The unicast destination, or `None` for multicast.
    pub to: Option<IpAddr>,
    /// The encoded VRRP message.
    pub advert: Vec<u8>,
}

/// A message from the agent to its guard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Line {
    /// The PID of the agent, which is the guard's parent.
    Agent(u32),
    /// The credentials for RELINQUISH. The key is passed only through the pipe and the memory of the two processes.
    Lease(Credentials),
    /// Adds the address of a voter's lease socket.
    Peer(SocketAddr),
    /// Removes the address of a voter's lease socket.
    Unpeer(SocketAddr),
    /// The agent now holds the VIPs: start checking whether it hangs.
    Watch,
    /// Registers a VIP that the guard must remove from its interface if the agent dies.
    Hold(Vip),
    /// Unregisters a VIP that the agent has removed from its interface.
    Drop(Vip),
    /// The egress filter on this interface drops VIP announcements after the lease expires, even without the agent.
    Gate(u32),
    /// The egress filter no longer protects this interface.
    Ungate(u32),
    /// The group is now advertised. Send this priority-0 advert if the agent dies.
    Goodbye(Goodbye),
    /// Unregisters the priority-0 adverts of the named VIP group, which is no longer advertised.
    Quiet(String),
    /// Registers an IPVS service of a held VIP, which the guard must remove if the agent dies.
    Serve(ServiceKey),
    /// Like `Serve`, for a service that first forwards the packets that arrive until the successor has taken over.
    HandOver(ServiceKey),
    /// Like `HandOver`, but the service forwards only known connections to other machines.
    HandOverKnown(ServiceKey),
    /// Unregisters an IPVS service, because it was removed or may remain after the agent dies.
    Unserve(ServiceKey),
    /// Registers that VIP groups may have routes, rules or devices, which the guard must remove if the agent dies.
    Routing,
    /// The agent is shutting down and has cleaned up itself.
    Done,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Agent(pid) => write!(f, "agent {pid}"),
            Self::Lease(Credentials { own, fleet, key, realtime }) => {
                write!(f, "lease {} {} {} ", own.0, u8::from(*realtime), key.id)?;
                HEX.encode_write(&key.secret, f)?;
                write!(f, " {fleet}")
            }
            Self::Peer(address) => write!(f, "peer {address}"),
            Self::Unpeer(address) => write!(f, "unpeer {address}"),
            Self::Watch => f.write_str("watch"),
            Self::Goodbye(Goodbye { group, interface, ifindex, source, to, advert }) => {
                write!(f, "goodbye {group} {interface} {ifindex} {source} ")?;
                match to {
                    Some(router) => write!(f, "{router} ")?,
                    None => f.write_str("all ")?,
                }
                HEX.encode_write(advert, f)
            }
            Self::Gate(ifindex) => write!(f, "gate {ifindex}"),
            Self::Ungate(ifindex) => write!(f, "ungate {ifindex}"),
            Self::Quiet(group) => write!(f, "quiet {group}"),
            Self::Hold(Vip { ifindex, address }) => write!(f, "hold {ifindex} {address}"),
            Self::Drop(Vip { ifindex, address }) => write!(f, "drop {ifindex} {address}"),
            Self::Serve(key) => write!(f, "serve {}", display_service_key(*key)),
            Self::HandOver(key) => write!(f, "handover {}", display_service_key(*key)),
            Self::HandOverKnown(key) => write!(f, "known {}", display_service_key(*key)),
            Self::Unserve(key) => write!(f, "unserve {}", display_service_key(*key)),
            Self::Routing => f.write_str("routing"),
            Self::Done => f.write_str("done"),
        }
    }
}

fn parse_hex(text: &str) -> Result<Vec<u8>, Unreadable> {
    HEX.decode(text.as_bytes()).ok().filter(|bytes| !bytes.is_empty()).ok_or(Unreadable)
}

fn display_service_key(key: ServiceKey) -> impl fmt::Display {
    fmt::from_fn(move |f| match key {
        ServiceKey::Address { protocol, address, port } => {
            write!(f, "{} {address} {port}", protocol.number())
        }
        ServiceKey::Mark { ipv6, mark } => write!(f, "mark {} {mark}", if ipv6 { 6 } else { 4 }),
    })
}

/// The error for a line that cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Unreadable;

impl FromStr for Line {
    type Err = Unreadable;

    fn from_str(text: &str) -> Result<Self, Unreadable> {
        let mut fields = text.split(' ');
        let line = match fields.next() {
            Some("agent") => Self::Agent(parse_field(&mut fields)?),
            Some("lease") => Self::Lease(parse_credentials(&mut fields)?),
            Some("peer") => Self::Peer(parse_field(&mut fields)?),
            Some("unpeer") => Self::Unpeer(parse_field(&mut fields)?),
            Some("watch") => Self::Watch,
            Some("gate") => Self::Gate(parse_field(&mut fields)?),
            Some("ungate") => Self::Ungate(parse_field(&mut fields)?),
            Some("goodbye") => Self::Goodbye(parse_priority_zero_advert(&mut fields)?),
            Some("quiet") => Self::Quiet(parse_name(&mut fields)?),
            Some("hold") => Self::Hold(parse_vip(&mut fields)?),
            Some("drop") => Self::Drop(parse_vip(&mut fields)?),
            Some("serve") => Self::Serve(parse_service_key(&mut fields)?),
            Some("handover") => Self::HandOver(parse_service_key(&mut fields)?),
            Some("known") => Self::HandOverKnown(parse_service_key(&mut fields)?),
            Some("unserve") => Self::Unserve(parse_service_key(&mut fields)?),
            Some("routing") => Self::Routing,
            Some("done") => Self::Done,
            _ => return Err(Unreadable),
        };
        if fields.next().is_some() { Err(Unreadable) } else { Ok(line) }
    }
}

/// The remaining fields of a line.
type Fields<'a> = Split<'a, char>;

fn parse_vip(fields: &mut Fields<'_>) -> Result<Vip, Unreadable> {
    Ok(Vip { ifindex: parse_field(fields)?, address: parse_field(fields)? })
}

fn parse_credentials(fields: &mut Fields<'_>) -> Result<Credentials, Unreadable> {
    let own = NodeId(parse_field(fields)?);
    let flag = |text: &str| match text {
        "0" => Some(false),
        "1" => Some(true),
        _ => None,
    };
    let realtime = fields.next().and_then(flag).ok_or(Unreadable)?;
    let id = parse_field(fields)?;
    let secret = parse_hex(fields.next().ok_or(Unreadable)?)?.try_into().map_err(|_| Unreadable)?;
    let fleet = parse_name(fields)?;
    Ok(Credentials { own, fleet, key: LeaseKey { id, secret }, realtime })
}

fn parse_priority_zero_advert(fields: &mut Fields<'_>) -> Result<Goodbye, Unreadable> {
    Ok(Goodbye {
        group: parse_name(fields)?,
        interface: parse_name(fields)?,
        ifindex: parse_field(fields)?,
        source: parse_field(fields)?,
        to: match fields.next() {
            Some("all") => None,
            router => Some(router.and_then(|text| text.parse().ok()).ok_or(Unreadable)?),
        },
        advert: parse_hex(fields.next().ok_or(Unreadable)?)?,
    })
}

fn parse_name(fields: &mut Fields<'_>) -> Result<String, Unreadable> {
    fields.next().filter(|name| !name.is_empty()).map(str::to_owned).ok_or(Unreadable)
}

fn parse_service_key(fields: &mut Fields<'_>) -> Result<ServiceKey, Unreadable> {
    let protocol = match fields.next() {
        Some("6") => Protocol::Tcp,
        Some("17") => Protocol::Udp,
        Some("132") => Protocol::Sctp,
        Some("mark") => {
            let ipv6 = match fields.next() {
                Some("4") => false,
                Some("6") => true,
                _ => return Err(Unreadable),
            };
            return Ok(ServiceKey::Mark { ipv6, mark: parse_field(fields)? });
        }
        _ => return Err(Unreadable),
    };
    Ok(ServiceKey::Address { protocol, address: parse_field(fields)?, port: parse_field(fields)? })
}

fn parse_field<T: FromStr>(fields: &mut Fields<'_>) -> Result<T, Unreadable> {
    fields.next().and_then(|field| field.parse().ok()).ok_or(Unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_lines() -> Vec<(&'static str, Line)> {
        let vip = |address: &str| Vip { ifindex: 3, address: address.parse().unwrap() };
        let (v4, v6) = (vip("192.168.3.100"), vip("2001:db8::100"));
        let address = |protocol, address: &str, port| ServiceKey::Address {
            protocol,
            address: address.parse().unwrap(),
            port,
        };
        let credentials = Credentials {
            own: NodeId(2),
            fleet: "blue".into(),
            key: LeaseKey { id: 7, secret: [0x0a; 32] },
            realtime: true,
        };
        let goodbye = Goodbye {
            group: "web".into(),
            interface: "eth0.5".into(),
            ifindex: 3,
            source: "fe80::1".parse().unwrap(),
            to: None,
            advert: vec![0x31, 0xff, 0],
        };
        let unicast_goodbye = Goodbye {
            group: "mail".into(),
            source: "192.0.2.1".parse().unwrap(),
            to: Some("192.0.2.9".parse().unwrap()),
            ..goodbye.clone()
        };
        const LEASE: &str =
            "lease 2 1 7 0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a0a blue";
        vec![
            ("agent 4711", Line::Agent(4711)),
            (LEASE, Line::Lease(credentials)),
            ("peer 192.168.3.102:7401", Line::Peer("192.168.3.102:7401".parse().unwrap())),
            ("unpeer [2001:db8::2]:7401", Line::Unpeer("[2001:db8::2]:7401".parse().unwrap())),
            ("watch", Line::Watch),
            ("goodbye web eth0.5 3 fe80::1 all 31ff00", Line::Goodbye(goodbye)),
            ("goodbye mail eth0.5 3 192.0.2.1 192.0.2.9 31ff00", Line::Goodbye(unicast_goodbye)),
            ("quiet web", Line::Quiet("web".into())),
            ("hold 3 192.168.3.100", Line::Hold(v4)),
            ("drop 3 192.168.3.100", Line::Drop(v4)),
            ("hold 3 2001:db8::100", Line::Hold(v6)),
            ("drop 3 2001:db8::100", Line::Drop(v6)),
            ("serve 6 192.168.3.100 80", Line::Serve(address(Protocol::Tcp, "192.168.3.100", 80))),
            ("unserve 17 2001:db8::1 0", Line::Unserve(address(Protocol::Udp, "2001:db8::1", 0))),
            ("serve 132 192.0.2.1 7", Line::Serve(address(Protocol::Sctp, "192.0.2.1", 7))),
            ("handover mark 6 7", Line::HandOver(ServiceKey::Mark { ipv6: true, mark: 7 })),
            ("known mark 4 7", Line::HandOverKnown(ServiceKey::Mark { ipv6: false, mark: 7 })),
            ("serve mark 4 7", Line::Serve(ServiceKey::Mark { ipv6: false, mark: 7 })),
            ("unserve mark 6 7", Line::Unserve(ServiceKey::Mark { ipv6: true, mark: 7 })),
            ("done", Line::Done),
        ]
    }

    #[test]
    fn every_protocol_line_round_trips_through_text() {
        for (text, line) in sample_lines() {
            assert_eq!(line.to_string(), text);
            assert_eq!(text.parse(), Ok(line));
        }
    }

    #[test]
    fn line_with_a_missing_or_extra_field_is_rejected() {
        for (text, _) in sample_lines() {
            let longer = format!("{text} 1");
            assert_eq!(longer.parse::<Line>(), Err(Unreadable), "{longer}");
            if text.contains(' ') {
                let cut = text.rsplit_once(' ').unwrap().0;
                assert_eq!(cut.parse::<Line>(), Err(Unreadable), "{cut}");
            }
        }
        assert_eq!("".parse::<Line>(), Err(Unreadable));
    }
}
