//! Conversions for IPVS services and destinations, used to list and restore IPVS tables.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use lvsmesh_core::kernel_diff::{Destination, Method, ServiceKey, ServiceSpec, VirtualService};
use lvsmesh_core::model::{Encapsulation, Protocol, TunnelChecksum};

use crate::v1;

/// An invalid field in an IPVS service or destination.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct InvalidIpvsEntry {
    /// Path of the field, such as `port` or `destinations[2].address`.
    pub field: String,
    /// Description of the error, with the value and the limit.
    pub reason: String,
}

impl From<&ServiceKey> for v1::IpvsService {
    /// Sets only the fields that identify the service.
    fn from(key: &ServiceKey) -> Self {
        match *key {
            ServiceKey::Address { protocol, address, port } => Self {
                protocol: u32::from(protocol.number()),
                address: address.to_string(),
                port: u32::from(port),
                ipv6: address.is_ipv6(),
                ..Self::default()
            },
            ServiceKey::Mark { ipv6, mark } => Self { mark, ipv6, ..Self::default() },
        }
    }
}

impl From<(&ServiceKey, &VirtualService)> for v1::IpvsService {
    /// Leaves the counters and `owned` unset.
    fn from((key, service): (&ServiceKey, &VirtualService)) -> Self {
        Self {
            scheduler: service.spec.scheduler.clone(),
            flags: service.spec.flags,
            timeout: service.spec.timeout,
            netmask: service.spec.netmask,
            engine: service.spec.engine.clone().unwrap_or_default(),
            destinations: service.destinations.iter().map(Into::into).collect(),
            ..key.into()
        }
    }
}

impl From<(&SocketAddr, &Destination)> for v1::IpvsDestination {
    /// Leaves the counters unset.
    fn from((address, settings): (&SocketAddr, &Destination)) -> Self {
        let (tunnel_type, tunnel_port, checksum) = match settings.method {
            Method::Tunnel(Encapsulation::Gue { port, checksum }) => (1, port, checksum),
            Method::Tunnel(Encapsulation::Gre { checksum }) => (2, 0, checksum),
            Method::Tunnel(Encapsulation::Ipip)
            | Method::Masq
            | Method::Local
            | Method::Route
            | Method::Bypass => (0, 0, TunnelChecksum::None),
        };
        Self {
            address: address.ip().to_string(),
            port: u32::from(address.port()),
            method: match settings.method {
                Method::Masq => 0,
                Method::Local => 1,
                Method::Tunnel(_) => 2,
                Method::Route => 3,
                Method::Bypass => 4,
            },
            tunnel_type,
            tunnel_port: u32::from(tunnel_port),
            tunnel_flags: match checksum {
                TunnelChecksum::None => 0,
                TunnelChecksum::Csum => 1,
                TunnelChecksum::Remcsum => 2,
            },
            weight: settings.weight,
            upper_threshold: settings.upper,
            lower_threshold: settings.lower,
            ..Self::default()
        }
    }
}

impl TryFrom<&v1::IpvsService> for ServiceKey {
    type Error = InvalidIpvsEntry;

    /// Reads only the fields that identify the service.
    fn try_from(wire: &v1::IpvsService) -> Result<Self, InvalidIpvsEntry> {
        if wire.mark != 0 {
            return match (wire.protocol, wire.address.as_str(), wire.port) {
                (0, "", 0) => Ok(Self::Mark { ipv6: wire.ipv6, mark: wire.mark }),
                _ => Err(invalid_field(
                    "mark",
                    "a service can have a firewall mark or an address, not both",
                )),
            };
        }
        let protocol = match wire.protocol {
            6 => Protocol::Tcp,
            17 => Protocol::Udp,
            132 => Protocol::Sctp,
            other => {
                let reason =
                    format!("invalid protocol {other}: expected 6 (TCP), 17 (UDP) or 132 (SCTP)");
                return Err(invalid_field("protocol", &reason));
            }
        };
        let address = parse_ip("address", &wire.address)?;
        if address.is_ipv6() != wire.ipv6 {
            let reason = format!("{} does not match the address family of {address}", wire.ipv6);
            return Err(invalid_field("ipv6", &reason));
        }
        Ok(Self::Address { protocol, address, port: parse_port("port", wire.port)? })
    }
}

impl TryFrom<&v1::IpvsService> for VirtualService {
    type Error = InvalidIpvsEntry;

    /// Decodes the settings and destinations. Weights, thresholds and names are left for the kernel to validate.
    fn try_from(wire: &v1::IpvsService) -> Result<Self, InvalidIpvsEntry> {
        const SUPPORTED_FLAGS: u32 =
            ServiceSpec::PERSISTENT | ServiceSpec::ONE_PACKET | 0x8 | 0x10 | 0x20;

        if wire.flags & !SUPPORTED_FLAGS != 0 {
            let reason = format!(
                "{:#x} has flag bits outside the supported mask {SUPPORTED_FLAGS:#x}",
                wire.flags
            );
            return Err(invalid_field("flags", &reason));
        }
        if wire.scheduler.is_empty() {
            return Err(invalid_field("scheduler", "it is empty"));
        }
        let mut destinations = BTreeMap::new();
        for (index, destination) in wire.destinations.iter().enumerate() {
            let (address, settings) =
                decode_destination(destination).map_err(|error| InvalidIpvsEntry {
                    field: format!("destinations[{index}].{}", error.field),
                    ..error
                })?;
            if destinations.insert(address, settings).is_some() {
                let reason = format!("{address} is listed twice");
                return Err(invalid_field(&format!("destinations[{index}]"), &reason));
            }
        }
        Ok(Self {
            spec: ServiceSpec {
                scheduler: wire.scheduler.clone(),
                flags: wire.flags,
                timeout: wire.timeout,
                netmask: wire.netmask,
                engine: (!wire.engine.is_empty()).then(|| wire.engine.clone()),
            },
            destinations,
            resting: [].into(),
        })
    }
}

fn decode_destination(
    wire: &v1::IpvsDestination,
) -> Result<(SocketAddr, Destination), InvalidIpvsEntry> {
    let address =
        SocketAddr::new(parse_ip("address", &wire.address)?, parse_port("port", wire.port)?);
    let method = match wire.method {
        0 => Method::Masq,
        1 => Method::Local,
        2 => Method::Tunnel(decode_encapsulation(wire)?),
        3 => Method::Route,
        4 => Method::Bypass,
        other => return Err(invalid_field("method", &format!("{other} is above 4"))),
    };
    let settings = Destination {
        weight: wire.weight,
        method,
        upper: wire.upper_threshold,
        lower: wire.lower_threshold,
    };
    Ok((address, settings))
}

fn decode_encapsulation(wire: &v1::IpvsDestination) -> Result<Encapsulation, InvalidIpvsEntry> {
    let checksum = match wire.tunnel_flags {
        0 => TunnelChecksum::None,
        1 => TunnelChecksum::Csum,
        2 => TunnelChecksum::Remcsum,
        other => return Err(invalid_field("tunnel_flags", &format!("{other} is above 2"))),
    };
    match (wire.tunnel_type, checksum) {
        (0, _) => Ok(Encapsulation::Ipip),
        (1, checksum) => {
            Ok(Encapsulation::Gue { port: parse_port("tunnel_port", wire.tunnel_port)?, checksum })
        }
        (2, TunnelChecksum::Remcsum) => {
            Err(invalid_field("tunnel_flags", "a gre tunnel has no remote checksum offload"))
        }
        (2, checksum) => Ok(Encapsulation::Gre { checksum }),
        (other, _) => Err(invalid_field("tunnel_type", &format!("{other} is above 2"))),
    }
}

fn parse_ip(field: &str, text: &str) -> Result<IpAddr, InvalidIpvsEntry> {
    text.parse().map_err(|_| invalid_field(field, &format!("`{text}` is not an IP address")))
}

fn parse_port(field: &str, number: u32) -> Result<u16, InvalidIpvsEntry> {
    u16::try_from(number)
        .map_err(|_| invalid_field(field, &format!("{number} exceeds the limit of 65535")))
}

fn invalid_field(field: &str, reason: &str) -> InvalidIpvsEntry {
    InvalidIpvsEntry { field: field.to_owned(), reason: reason.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_service() -> (ServiceKey, VirtualService) {
        let key = ServiceKey::Address {
            protocol: Protocol::Tcp,
            address: "2001:db8::1".parse().unwrap(),
            port: 80,
        };
        let spec = ServiceSpec {
            scheduler: "mh".into(),
            flags: ServiceSpec::PERSISTENT | 0x18,
            timeout: 50,
            netmask: 64,
            engine: Some("sip".into()),
        };
        let real_server =
            |last: u16| SocketAddr::new([0x2001, 0xdb8, 0, 0, 0, 0, 0, last].into(), 8080);
        let tunnels = [
            Encapsulation::Ipip,
            Encapsulation::Gue { port: 6080, checksum: TunnelChecksum::Remcsum },
            Encapsulation::Gue { port: 65_535, checksum: TunnelChecksum::None },
            Encapsulation::Gre { checksum: TunnelChecksum::Csum },
        ];
        let methods = [Method::Masq, Method::Local, Method::Route, Method::Bypass]
            .into_iter()
            .chain(tunnels.map(Method::Tunnel));
        let destinations = (1..).zip(methods).map(|(number, method)| {
            let settings =
                Destination { weight: u32::from(number), method, upper: 1000, lower: 800 };
            (real_server(number), settings)
        });
        (key, VirtualService { spec, destinations: destinations.collect(), resting: [].into() })
    }

    #[test]
    fn ipvs_service_round_trips() {
        let (key, service) = sample_service();
        let mark = ServiceKey::Mark { ipv6: true, mark: 7 };
        let plain = VirtualService {
            spec: ServiceSpec { engine: None, flags: 0, ..service.spec.clone() },
            destinations: BTreeMap::new(),
            resting: [].into(),
        };
        for (key, service) in [(key, service), (mark, plain)] {
            let wire = v1::IpvsService::from((&key, &service));
            assert_eq!(ServiceKey::try_from(&wire), Ok(key));
            assert_eq!(VirtualService::try_from(&wire), Ok(service));
        }
    }

    #[test]
    fn invalid_ipvs_service_is_rejected_with_field_path() {
        let (key, service) = sample_service();
        let valid = v1::IpvsService::from((&key, &service));
        let error_after = |change: fn(&mut v1::IpvsService)| {
            let mut wire = valid.clone();
            change(&mut wire);
            let result = ServiceKey::try_from(&wire).and_then(|_| VirtualService::try_from(&wire));
            result.map(drop).unwrap_err().to_string()
        };
        #[rustfmt::skip]
        let cases = [
            (error_after(|s| s.mark = 7),                          "mark: a service can have a firewall mark or an address, not both"),
            (error_after(|s| s.protocol = 1),                      "protocol: invalid protocol 1: expected 6 (TCP), 17 (UDP) or 132 (SCTP)"),
            (error_after(|s| s.address = "web".into()),            "address: `web` is not an IP address"),
            (error_after(|s| s.ipv6 = false),                      "ipv6: false does not match the address family of 2001:db8::1"),
            (error_after(|s| s.port = 65_536),                     "port: 65536 exceeds the limit of 65535"),
            (error_after(|s| s.flags = 0x40),                      "flags: 0x40 has flag bits outside the supported mask 0x3d"),
            (error_after(|s| s.scheduler.clear()),                 "scheduler: it is empty"),
            (error_after(|s| s.destinations[2].port = 65_536),     "destinations[2].port: 65536 exceeds the limit of 65535"),
            (error_after(|s| s.destinations[0].address.clear()),   "destinations[0].address: `` is not an IP address"),
            (error_after(|s| s.destinations[1].method = 5),        "destinations[1].method: 5 is above 4"),
            (error_after(|s| s.destinations[4].tunnel_type = 3),   "destinations[4].tunnel_type: 3 is above 2"),
            (error_after(|s| s.destinations[4].tunnel_flags = 3),  "destinations[4].tunnel_flags: 3 is above 2"),
            (error_after(|s| s.destinations[5].tunnel_port = 65_536), "destinations[5].tunnel_port: 65536 exceeds the limit of 65535"),
            (error_after(|s| s.destinations[7].tunnel_flags = 2),  "destinations[7].tunnel_flags: a gre tunnel has no remote checksum offload"),
            (error_after(|s| s.destinations[1] = s.destinations[0].clone()), "destinations[1]: [2001:db8::1]:8080 is listed twice"),
        ];
        for (error, expected) in cases {
            assert_eq!(error, expected);
        }
    }
}
