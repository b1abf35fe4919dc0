//! Encoding and decoding of VRRP advertisements.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use super::{PRIORITY_GOODBYE, PROTOCOL, group};
use crate::model::{Auth, Checksum, Vip, VrrpVersion};
use crate::packet::internet_checksum;

const HEADER_LEN: usize = 8;
const AUTH_DATA_LEN: usize = 8;
/// Length of the trailer that keepalived's `auth_hmac` appends (2.4 and later, draft-cassen-vrrp-auth-hmac): type 1,
/// key ID, time, counter and HMAC.
const HMAC_TRAILER_LEN: usize = 28;
const HMAC_TYPE: u8 = 1;
/// The only packet type in versions 2 and 3.
const TYPE_ADVERTISEMENT: u8 = 1;

/// A VRRP advertisement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advert {
    pub version: VrrpVersion,
    /// Virtual router ID, 1 to 255.
    pub vrid: u8,
    /// Normally 1 to 254. 0 announces a shutdown, and 255 is reserved for the address owner.
    pub priority: u8,
    /// Advert interval, encoded in seconds (version 2) or in centiseconds up to 40.95 s (version 3).
    pub interval: Duration,
    /// The VIPs of the packet's address family, in configuration order. keepalived 2.2.7 drops an advert whose list
    /// differs from its own. Over IPv6 the first should be link-local (RFC 9568 §5.2.9), but keepalived 2.2.7 accepts
    /// others too.
    pub addresses: Vec<IpAddr>,
    /// Authentication, for version 2 over IPv4 only. A password that is not UTF-8 is decoded lossily.
    pub auth: Option<Auth>,
}

/// A decoded advertisement and the details of its encoding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    pub advert: Advert,
    /// The sender's checksum variant: always [`Checksum::Plain`] in version 2 over IPv4, and [`Checksum::Pseudo`] over
    /// IPv6.
    pub checksum: Checksum,
    /// Whether the packet has keepalived's HMAC trailer. The HMAC is not verified, because no key is available.
    pub hmac: bool,
}

/// A configuration difference that makes one router drop the other's adverts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mismatch {
    Version,
    /// Version 2: the passwords differ, or only one router has a password.
    Authentication,
    /// Version 2: the advert intervals differ.
    Interval,
    /// The sets of addresses differ.
    Addresses,
}

/// The reason why a packet is not a valid advertisement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("packet has {have} bytes, an advertisement has at least {HEADER_LEN}")]
    Incomplete { have: usize },
    #[error("packet has {have} bytes, but its address count requires {expected}")]
    Length { have: usize, expected: usize },
    #[error("version {0} is neither 2 nor 3")]
    Version(u8),
    #[error("packet type {0} is not an advertisement (1)")]
    Type(u8),
    #[error("authentication type {0} is neither 0 (none) nor 1 (password)")]
    AuthType(u8),
    #[error("invalid virtual router ID 0")]
    Vrid,
    /// The checksum is wrong both with and without a pseudo-header.
    #[error("checksum {found:#06x} should be {expected:#06x}")]
    Checksum {
        found: u16,
        /// The computed checksum, which includes the pseudo-header in version 3 and over IPv6.
        expected: u16,
    },
}

impl Advert {
    /// Builds the advert that the holder of `vip` sends.
    ///
    /// A group advertises over one address family: IPv4 if it has any IPv4 address, and otherwise IPv6 with version 3.
    /// In a mixed group the IPv6 addresses move without being advertised, like keepalived's
    /// `virtual_ipaddress_excluded`.
    #[must_use]
    pub fn from_vip(vip: &Vip) -> Self {
        let ipv4 = !vip.is_ipv6_only();
        Self {
            version: if ipv4 { vip.vrrp.version } else { VrrpVersion::V3 },
            vrid: vip.vrrp.vrid,
            priority: vip.vrrp.priority,
            interval: vip.vrrp.advert_interval,
            addresses: vip
                .advertised()
                .iter()
                .copied()
                .filter(|address| address.is_ipv4() == ipv4)
                .collect(),
            auth: vip.vrrp.auth.clone().filter(|_| ipv4),
        }
    }

    /// Returns a copy with priority 0, which lets backups take over without waiting for the master-down timer.
    #[must_use]
    pub fn goodbye(&self) -> Self {
        Self { priority: PRIORITY_GOODBYE, ..self.clone() }
    }

    /// Encodes the VRRP message. `source` and `destination` are part of the version 3 checksum.
    ///
    /// Values are clamped to the format's limits: 255 addresses, 8 bytes of password, and 1 to 255 s or 0.01 to
    /// 40.95 s. Over IPv6 the checksum always covers the pseudo-header (RFC 9568 §5.2.8).
    #[must_use]
    pub fn encode(
        &self,
        source: impl Into<IpAddr>,
        destination: impl Into<IpAddr>,
        checksum: Checksum,
    ) -> Vec<u8> {
        let (source, destination) = (source.into(), destination.into());
        let count = u8::try_from(self.addresses.len()).unwrap_or(u8::MAX);
        let (auth_type, interval) = match self.version {
            VrrpVersion::V2 => (
                u8::from(self.auth.is_some()),
                interval_in_units(self.interval, 1_000, u16::from(u8::MAX)),
            ),
            VrrpVersion::V3 => (0, interval_in_units(self.interval, 10, 0x0fff)),
        };
        let [high, low] = interval.to_be_bytes();
        let high = match self.version {
            VrrpVersion::V2 => auth_type,
            VrrpVersion::V3 => high,
        };

        let mut message =
            vec![self.version_and_type_byte(), self.vrid, self.priority, count, high, low, 0, 0];
        for address in self.addresses.iter().take(usize::from(count)) {
            match address {
                IpAddr::V4(address) => message.extend(address.octets()),
                IpAddr::V6(address) => message.extend(address.octets()),
            }
        }
        if self.version == VrrpVersion::V2 {
            let mut data = [0; AUTH_DATA_LEN];
            if let Some(Auth::Pass(text)) = &self.auth {
                for (to, from) in data.iter_mut().zip(text.bytes()) {
                    *to = from;
                }
            }
            message.extend(data);
        }

        let use_pseudo_header = source.is_ipv6() || checksum == Checksum::Pseudo;
        let sum = match self.version {
            VrrpVersion::V3 if use_pseudo_header => pseudo_checksum(&message, source, destination),
            VrrpVersion::V2 | VrrpVersion::V3 => plain_checksum(&message),
        };
        message[6..HEADER_LEN].copy_from_slice(&sum.to_be_bytes());
        message
    }

    /// Decodes a VRRP message sent from `source` to `destination`. The caller must check the TTL or hop limit.
    ///
    /// A version 3 checksum over IPv4 is accepted with a pseudo-header, without one, and with one for the multicast
    /// group on a unicast packet (keepalived before 1.3.6).
    ///
    /// Version 2 over IPv6 is non-standard and is only decoded. keepalived can be configured to send it, without
    /// authentication data and with the kernel's checksum, which covers the pseudo-header.
    ///
    /// # Errors
    ///
    /// If the message is not a valid advertisement of version 2 or 3.
    pub fn decode(
        message: &[u8],
        source: impl Into<IpAddr>,
        destination: impl Into<IpAddr>,
    ) -> Result<Received, DecodeError> {
        let (source, destination) = (source.into(), destination.into());
        let Some(
            &[
                version_and_type,
                vrid,
                priority,
                count,
                auth_or_interval_high,
                interval_low,
                sum_high,
                sum_low,
            ],
        ) = message.first_chunk::<HEADER_LEN>()
        else {
            return Err(DecodeError::Incomplete { have: message.len() });
        };
        let version = match version_and_type >> 4 {
            2 => VrrpVersion::V2,
            3 => VrrpVersion::V3,
            other => return Err(DecodeError::Version(other)),
        };
        if version_and_type & 0x0f != TYPE_ADVERTISEMENT {
            return Err(DecodeError::Type(version_and_type & 0x0f));
        }
        let address_len = if source.is_ipv4() { 4 } else { 16 };
        let addresses_end = HEADER_LEN + address_len * usize::from(count);
        let expected = match version {
            VrrpVersion::V2 if source.is_ipv4() => addresses_end + AUTH_DATA_LEN,
            VrrpVersion::V2 | VrrpVersion::V3 => addresses_end,
        };
        let hmac = message.len() == expected + HMAC_TRAILER_LEN && message[expected] == HMAC_TYPE;
        if message.len() != expected && !hmac {
            return Err(DecodeError::Length { have: message.len(), expected });
        }
        let found = u16::from_be_bytes([sum_high, sum_low]);
        let checksum = match verify_checksum(version, message, found, source, destination) {
            // Accept a checksum that excludes the trailer, because the trailer's own HMAC protects it.
            Err(_) if hmac => {
                verify_checksum(version, &message[..expected], found, source, destination)?
            }
            verified => verified?,
        };
        if vrid == 0 {
            return Err(DecodeError::Vrid);
        }
        let (interval, auth) = match version {
            VrrpVersion::V2 => {
                let auth = match auth_or_interval_high {
                    0 => None,
                    // Over IPv6 the packet has no authentication data, whatever the type.
                    _ if source.is_ipv6() => None,
                    1 => Some(decode_password(&message[addresses_end..expected])),
                    other => return Err(DecodeError::AuthType(other)),
                };
                (Duration::from_secs(interval_low.into()), auth)
            }
            // The upper four bits are reserved and ignored on reception (RFC 9568 §5.2.6).
            VrrpVersion::V3 => {
                let centiseconds = u16::from_be_bytes([auth_or_interval_high & 0x0f, interval_low]);
                (Duration::from_millis(10 * u64::from(centiseconds)), None)
            }
        };
        let address_bytes = &message[HEADER_LEN..addresses_end];
        let addresses = if source.is_ipv4() {
            address_bytes
                .as_chunks::<4>()
                .0
                .iter()
                .map(|octets| Ipv4Addr::from(*octets).into())
                .collect()
        } else {
            address_bytes
                .as_chunks::<16>()
                .0
                .iter()
                .map(|octets| Ipv6Addr::from(*octets).into())
                .collect()
        };
        Ok(Received {
            advert: Self { version, vrid, priority, interval, addresses, auth },
            checksum,
            hmac,
        })
    }

    /// Returns why keepalived 2.2.7, configured like `self`, would drop `other`, with a one-line description.
    ///
    /// Two masters that drop each other's adverts both hold the address until the configuration is corrected.
    #[must_use]
    pub fn mismatch(&self, other: &Self) -> Option<(Mismatch, String)> {
        if self.version != other.version {
            let text =
                format!("version {} instead of {}", version_number(other), version_number(self));
            return Some((Mismatch::Version, text));
        }
        if self.auth != other.auth {
            let describe_auth = |auth: &Option<Auth>| {
                if auth.is_some() { "a password" } else { "no authentication" }
            };
            let text = match (&self.auth, &other.auth) {
                (Some(_), Some(_)) => "a different password".to_owned(),
                (local, remote) => {
                    format!("{} instead of {}", describe_auth(remote), describe_auth(local))
                }
            };
            return Some((Mismatch::Authentication, text));
        }
        if self.version == VrrpVersion::V2 && self.interval != other.interval {
            let (remote, local) = (other.interval.as_secs(), self.interval.as_secs());
            let text = format!("advert interval {remote} s instead of {local} s");
            return Some((Mismatch::Interval, text));
        }
        let sorted_addresses = |advert: &Self| {
            let mut addresses = advert.addresses.clone();
            addresses.sort_unstable();
            addresses
        };
        (sorted_addresses(self) != sorted_addresses(other)).then(|| {
            let format_addresses = |advert: &Self| {
                advert.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
            };
            (
                Mismatch::Addresses,
                format!(
                    "addresses {} instead of {}",
                    format_addresses(other),
                    format_addresses(self)
                ),
            )
        })
    }

    fn version_and_type_byte(&self) -> u8 {
        version_number(self) << 4 | TYPE_ADVERTISEMENT
    }
}

fn version_number(advert: &Advert) -> u8 {
    match advert.version {
        VrrpVersion::V2 => 2,
        VrrpVersion::V3 => 3,
    }
}

/// Converts `interval` to units of `unit_ms` milliseconds, clamped to `1..=max`.
fn interval_in_units(interval: Duration, unit_ms: u128, max: u16) -> u16 {
    u16::try_from(interval.as_millis() / unit_ms).unwrap_or(max).clamp(1, max)
}

fn decode_password(data: &[u8]) -> Auth {
    let end = data.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    Auth::Pass(String::from_utf8_lossy(&data[..end]).into_owned())
}

fn verify_checksum(
    version: VrrpVersion,
    message: &[u8],
    found: u16,
    source: IpAddr,
    destination: IpAddr,
) -> Result<Checksum, DecodeError> {
    let mut zeroed = message.to_vec();
    zeroed[6..HEADER_LEN].fill(0);

    let plain = plain_checksum(&zeroed);
    match version {
        VrrpVersion::V2 if source.is_ipv4() && found == plain => Ok(Checksum::Plain),
        VrrpVersion::V2 if source.is_ipv4() => {
            Err(DecodeError::Checksum { found, expected: plain })
        }
        VrrpVersion::V2 | VrrpVersion::V3 => {
            let pseudo = pseudo_checksum(&zeroed, source, destination);
            if found == pseudo || found == pseudo_checksum(&zeroed, source, group(source)) {
                Ok(Checksum::Pseudo)
            } else if found == plain && source.is_ipv4() {
                Ok(Checksum::Plain)
            } else {
                Err(DecodeError::Checksum { found, expected: pseudo })
            }
        }
    }
}

/// Wraps an encoded advert in a multicast Ethernet frame from `mac`, with the same IP header as the agent's VRRP
/// socket.
#[must_use]
pub fn frame(mac: [u8; 6], source: IpAddr, advert: &[u8]) -> Vec<u8> {
    let length_with_header =
        |header: usize| u16::try_from(header + advert.len()).unwrap_or(u16::MAX).to_be_bytes();
    match source {
        IpAddr::V4(source) => {
            let rest = [0, 0, 0x40, 0, super::TTL, PROTOCOL, 0, 0];
            let mut ip = [
                &[0x45, 0xc1][..],
                &length_with_header(20),
                &rest,
                &source.octets(),
                &super::GROUP.octets(),
            ]
            .concat();
            let checksum = plain_checksum(&ip);
            ip[10..12].copy_from_slice(&checksum.to_be_bytes());
            [&[1, 0, 0x5e, 0, 0, 18][..], &mac, &[8, 0], &ip, advert].concat()
        }
        IpAddr::V6(source) => {
            let (next, group) = ([PROTOCOL, super::TTL], super::GROUP_V6.octets());
            let ip =
                [&[0x6c, 0x10, 0, 0][..], &length_with_header(0), &next, &source.octets(), &group]
                    .concat();
            [&[0x33, 0x33, 0, 0, 0, 18][..], &mac, &[0x86, 0xdd], &ip, advert].concat()
        }
    }
}

fn plain_checksum(message: &[u8]) -> u16 {
    internet_checksum(&[message])
}

/// Computes the checksum with a pseudo-header (RFC 9568 §5.2.8), as keepalived and FRR also do for IPv4. The
/// pseudo-header of IPv4 has the same sum as that of IPv6 with the addresses padded with zeros.
fn pseudo_checksum(message: &[u8], source: IpAddr, destination: IpAddr) -> u16 {
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX);
    let [source, destination] = [source, destination].map(|address| match address {
        IpAddr::V4(address) => address.to_ipv6_compatible().octets(),
        IpAddr::V6(address) => address.octets(),
    });
    internet_checksum(&[&source, &destination, &length.to_be_bytes(), &[0, PROTOCOL], message])
}

#[cfg(test)]
mod tests;
