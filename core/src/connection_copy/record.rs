//! The kernel's sync records and their messages, in version 1 of the protocol (`ip_vs_sync.c`).

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::kernel_diff::ipvs_settings::COPY_MESSAGE_LEN;
use crate::kernel_diff::{Fnv1a, Method};
use crate::model::Protocol;

const MESSAGE_HEADER_LEN: usize = 8;
const VERSION: u8 = 1;
const IPV4_RECORD_LEN: usize = 36;
const IPV6_RECORD_LEN: usize = 72;
/// The other bits of a record's length field are its version, which is 0.
const MAX_RECORD_LEN: usize = 0x0fff;

/// The size of an injected message. Its socket buffer then fits into one page.
const MAX_INJECTED_LEN: usize = 3600;

/// So many records never fit into one message of the master daemon, so they push out the one that it holds back.
pub const MARKERS_PER_FLUSH: u8 = 39;
const _: () = assert!(
    MESSAGE_HEADER_LEN + MARKERS_PER_FLUSH as usize * IPV4_RECORD_LEN > COPY_MESSAGE_LEN as usize
);
/// The first two octets of a marker's virtual address.
const MARKER_NETWORK: [u8; 2] = [127, 76];

// IP protocol numbers. The template of a firewall mark has `IP`.
const IP: u8 = 0;
const TCP: u8 = 6;
const UDP: u8 = 17;
const SCTP: u8 = 132;

// `IP_VS_CONN_F_*`, <linux/ip_vs.h>.
const METHOD_MASK: u32 = 0x0007;
const LOCAL_NODE: u32 = 0x0001;
const INACTIVE: u32 = 0x0100;
const TEMPLATE: u32 = 0x1000;

// The types of a record's options.
const ENGINE_DATA: u8 = 2;
const ENGINE_NAME: u8 = 3;

const TCP_ESTABLISHED: u16 = 1;
const TCP_CLOSE: u16 = 6;
const SCTP_ESTABLISHED: u16 = 8;
const SCTP_CLOSED: u16 = 13;

/// The states in which the kernel syncs a connection, with their names in `/proc/net/ip_vs_conn`.
const SYNCED_STATES: [(u8, &str, u16); 11] = [
    (TCP, "ESTABLISHED", TCP_ESTABLISHED),
    (TCP, "FIN_WAIT", 4),
    (TCP, "TIME_WAIT", 5),
    (TCP, "CLOSE", TCP_CLOSE),
    (TCP, "CLOSE_WAIT", 7),
    (UDP, "UDP", 0),
    (SCTP, "ESTABLISHED", SCTP_ESTABLISHED),
    (SCTP, "S-SENT", 9),
    (SCTP, "S-RECEIVED", 10),
    (SCTP, "S-ACK-SENT", 11),
    (SCTP, "CLOSED", SCTP_CLOSED),
];

/// One entry of a connection table: a connection, a UDP flow or a persistence template.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    protocol: u8,
    flags: u32,
    state: u16,
    pub(super) mark: u32,
    /// In seconds. The kernel reads 0 as the default of the state.
    pub(super) timeout: u32,
    pub(super) client: SocketAddr,
    pub(super) virtual_address: SocketAddr,
    pub(super) real_server: SocketAddr,
    /// The persistence engine's data and the sequence numbers of an FTP connection, as type, length and value.
    options: Vec<u8>,
}

/// A line of `/proc/net/ip_vs_conn`.
#[derive(Clone, Copy, Debug)]
pub struct Row<'a> {
    pub protocol: &'a str,
    pub client: SocketAddr,
    pub virtual_address: SocketAddr,
    pub real_server: SocketAddr,
    pub state: &'a str,
    pub expires: u64,
    /// The name and the data of a persistence engine.
    pub engine: Option<(&'a str, &'a str)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed sync record: {0}")]
pub struct MalformedRecord(&'static str);

const TRUNCATED: MalformedRecord = MalformedRecord("it is truncated");

impl Record {
    /// Returns `None` for a row that the kernel would not sync, such as a handshake. The record lacks the forwarding
    /// method and the firewall mark, which [`CopiedTable`](super::CopiedTable) knows.
    #[must_use]
    pub fn from_row(row: Row<'_>) -> Option<Self> {
        let protocol = match row.protocol {
            "TCP" => TCP,
            "UDP" => UDP,
            "SCTP" => SCTP,
            _ => IP,
        };
        let (flags, state) = if row.client.port() == 0 {
            (TEMPLATE, u16::from(row.state == "ASSURED"))
        } else {
            let (.., state) =
                SYNCED_STATES.into_iter().find(|it| (it.0, it.1) == (protocol, row.state))?;
            (if row.state == "ESTABLISHED" { 0 } else { INACTIVE }, state)
        };
        let mut options = Vec::new();
        if let Some((name, data)) = row.engine.filter(|(_, data)| !data.is_empty()) {
            for (kind, value) in [(ENGINE_DATA, data), (ENGINE_NAME, name)] {
                options.extend([kind, u8::try_from(value.len()).ok()?]);
                options.extend(value.as_bytes());
            }
        }
        let Row { client, virtual_address, real_server, .. } = row;
        // A record has one address family.
        let is_uniform =
            [virtual_address, real_server].iter().all(|it| it.is_ipv6() == client.is_ipv6());
        let timeout = u32::try_from(row.expires).unwrap_or(u32::MAX).max(1);
        is_uniform.then_some(Self {
            protocol,
            flags,
            state,
            mark: 0,
            timeout,
            client,
            virtual_address,
            real_server,
            options,
        })
    }

    /// Returns the entries of UDP flows from the loopback `port` to itself, which expire after a second. Their records
    /// carry the `round`. Consecutive attempts have different addresses.
    pub fn markers(round: u32, attempt: u32, port: u16) -> impl Iterator<Item = Self> {
        let ([first, second], [.., third]) = (MARKER_NETWORK, attempt.to_be_bytes());
        (1..u8::MAX).map(move |index| {
            let address = SocketAddr::from(([first, second, third, index], port));
            Self::marker(round, (Ipv4Addr::LOCALHOST, port).into(), address)
        })
    }

    /// Returns the entry of one such flow. With IPv6, both ends must be on the loopback address.
    #[must_use]
    pub const fn marker(round: u32, client: SocketAddr, virtual_address: SocketAddr) -> Self {
        Self {
            protocol: UDP,
            flags: LOCAL_NODE | INACTIVE,
            state: 0,
            mark: round,
            timeout: 1,
            client,
            virtual_address,
            real_server: virtual_address,
            options: Vec::new(),
        }
    }

    /// Returns the round, if this is the record of a [marker](Self::markers).
    #[must_use]
    pub fn marker_round(&self) -> Option<u32> {
        is_marker_address(self.virtual_address.ip()).then_some(self.mark)
    }

    #[must_use]
    pub const fn virtual_address(&self) -> SocketAddr {
        self.virtual_address
    }

    /// Returns `None` for the template of a firewall mark.
    pub(super) const fn protocol(&self) -> Option<Protocol> {
        match self.protocol {
            TCP => Some(Protocol::Tcp),
            UDP => Some(Protocol::Udp),
            SCTP => Some(Protocol::Sctp),
            _ => None,
        }
    }

    pub(super) const fn is_template(&self) -> bool {
        self.flags & TEMPLATE != 0
    }

    pub(super) const fn is_udp_flow(&self) -> bool {
        self.protocol == UDP && !self.is_template()
    }

    /// Whether this is an established connection. Only such a record replaces an entry that has another real server.
    pub(super) const fn is_active(&self) -> bool {
        self.flags & (INACTIVE | TEMPLATE) == 0
    }

    /// Identifies the entry, whatever its state and its real server.
    pub(super) fn key(&self) -> u64 {
        let mut hash = Fnv1a::new();
        hash.update(&[self.protocol]);
        for endpoint in [self.client, self.virtual_address] {
            hash.hash_address(endpoint.ip());
            hash.update(&endpoint.port().to_be_bytes());
        }
        if self.is_template() {
            hash.update(&self.options);
        }
        hash.0
    }

    pub(super) const fn set_method(&mut self, method: Method) {
        let bits = match method {
            Method::Masq => 0,
            Method::Local => LOCAL_NODE,
            Method::Tunnel(_) => 2,
            Method::Route => 3,
            Method::Bypass => 4,
        };
        self.flags = self.flags & !METHOD_MASK | bits;
    }

    /// Adds `margin` to the timeout, unless the connection is closing.
    pub fn prolong(&mut self, margin: Duration) {
        if self.is_active() || self.is_template() || self.is_udp_flow() {
            self.timeout = self.timeout.saturating_add(whole_seconds(margin));
        }
    }

    pub(super) fn activated(&self) -> Self {
        Self { flags: self.flags & !INACTIVE, ..self.clone() }
    }

    /// Returns the record that makes the entry expire in a second. The protocol has no deletion.
    #[must_use]
    pub fn ending(&self) -> Self {
        let (flags, state) = match self.protocol {
            _ if self.is_template() => (self.flags, self.state),
            TCP => (self.flags | INACTIVE, TCP_CLOSE),
            SCTP => (self.flags | INACTIVE, SCTP_CLOSED),
            _ => (self.flags | INACTIVE, self.state),
        };
        Self { flags, state, timeout: 1, ..self.clone() }
    }

    /// Appends the record, padded to a multiple of four bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let length = u16::try_from(self.len()).unwrap_or(u16::MAX);
        let endpoints = [self.client, self.virtual_address, self.real_server];
        out.extend([u8::from(self.client.is_ipv6()), self.protocol]);
        out.extend(length.to_be_bytes());
        out.extend(self.flags.to_be_bytes());
        out.extend(self.state.to_be_bytes());
        out.extend(endpoints.iter().flat_map(|it| it.port().to_be_bytes()));
        out.extend(self.mark.to_be_bytes());
        out.extend(self.timeout.to_be_bytes());
        for endpoint in endpoints {
            match endpoint.ip() {
                IpAddr::V4(address) => out.extend(address.octets()),
                IpAddr::V6(address) => out.extend(address.octets()),
            }
        }
        out.extend(&self.options);
        out.resize(start + self.len().next_multiple_of(4), 0);
    }

    const fn len(&self) -> usize {
        self.options.len() + if self.client.is_ipv6() { IPV6_RECORD_LEN } else { IPV4_RECORD_LEN }
    }

    /// Decodes the first record of `bytes`, and removes it with its padding.
    fn decode(bytes: &mut &[u8]) -> Result<Self, MalformedRecord> {
        let [kind, protocol, length @ ..] = *bytes.first_chunk::<4>().ok_or(TRUNCATED)?;
        let length = usize::from(u16::from_be_bytes(length));
        if kind > 1 || length > MAX_RECORD_LEN {
            return Err(MalformedRecord("its type or version is unknown"));
        }
        let fields = &mut bytes.get(4..length).ok_or(TRUNCATED)?;
        *bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();

        let flags = u32::from_be_bytes(take(fields)?);
        let state = u16::from_be_bytes(take(fields)?);
        let [client, virtual_address, real_server] = [take(fields)?, take(fields)?, take(fields)?];
        let mark = u32::from_be_bytes(take(fields)?);
        let timeout = u32::from_be_bytes(take(fields)?);
        let mut endpoint = |port: [u8; 2]| {
            let address = match kind {
                0 => IpAddr::from(take::<4>(fields)?),
                _ => IpAddr::from(take::<16>(fields)?),
            };
            Ok(SocketAddr::new(address, u16::from_be_bytes(port)))
        };
        let (client, virtual_address, real_server) =
            (endpoint(client)?, endpoint(virtual_address)?, endpoint(real_server)?);
        check_options(fields)?;
        let options = fields.to_vec();
        Ok(Self {
            protocol,
            flags,
            state,
            mark,
            timeout,
            client,
            virtual_address,
            real_server,
            options,
        })
    }
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Result<[u8; N], MalformedRecord> {
    let (first, rest) = bytes.split_first_chunk().ok_or(TRUNCATED)?;
    *bytes = rest;
    Ok(*first)
}

/// The kernel drops the rest of a message at a malformed option, so none must reach it.
fn check_options(mut options: &[u8]) -> Result<(), MalformedRecord> {
    while !options.is_empty() {
        let [_, length] = take(&mut options)?;
        let rest = options.get(length.into()..).filter(|_| length > 0);
        options = rest.ok_or(MalformedRecord("an option has a wrong length"))?;
    }
    Ok(())
}

fn whole_seconds(duration: Duration) -> u32 {
    u32::try_from(duration.as_secs()).unwrap_or(u32::MAX)
}

/// Whether an entry with this virtual address is one of the agent's [markers](Record::markers).
#[must_use]
pub fn is_marker_address(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.octets().starts_with(&MARKER_NETWORK),
        IpAddr::V6(address) => address.is_loopback(),
    }
}

/// Iterates over consecutive records. It ends after an error.
pub fn decode_records(mut bytes: &[u8]) -> impl Iterator<Item = Result<Record, MalformedRecord>> {
    std::iter::from_fn(move || {
        (!bytes.is_empty()).then(|| Record::decode(&mut bytes).inspect_err(|_| bytes = &[]))
    })
}

/// Returns the encoded records of a sync daemon's datagram.
///
/// # Errors
///
/// If its header is not that of version 1, or has another length.
pub fn decode_message(datagram: &[u8]) -> Result<&[u8], MalformedRecord> {
    let (header, records) = datagram.split_first_chunk::<MESSAGE_HEADER_LEN>().ok_or(TRUNCATED)?;
    match *header {
        [0, _, high, low, _, VERSION, 0, 0] => {
            let is_whole = usize::from(u16::from_be_bytes([high, low])) == datagram.len();
            is_whole.then_some(records).ok_or(TRUNCATED)
        }
        _ => Err(MalformedRecord("its message has another version")),
    }
}

/// Packs `records` into datagrams for a backup daemon.
pub fn encode_messages(records: &[Record]) -> impl Iterator<Item = Vec<u8>> {
    let mut records = records.iter().peekable();
    std::iter::from_fn(move || {
        let (mut message, mut count) = (vec![0; MESSAGE_HEADER_LEN], 0);
        while let Some(record) =
            records.next_if(|it| count == 0 || message.len() + it.len() <= MAX_INJECTED_LEN)
        {
            record.encode(&mut message);
            count += 1;
        }
        let [high, low] = u16::try_from(message.len()).unwrap_or(u16::MAX).to_be_bytes();
        message[..MESSAGE_HEADER_LEN].copy_from_slice(&[0, 0, high, low, count, VERSION, 0, 0]);
        (count > 0).then_some(message)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::fixtures::{connection, row};
    use super::*;

    fn encoded(record: &Record) -> Vec<u8> {
        let mut bytes = Vec::new();
        record.encode(&mut bytes);
        bytes
    }

    fn sip_template() -> Record {
        let engine = Some(("sip", "12@host"));
        Record::from_row(Row { engine, ..row("UDP", "ASSURED", 0, 3) }).unwrap()
    }

    #[test]
    fn record_has_the_kernels_layout() {
        #[rustfmt::skip]
        let expected = [
            0, 6, 0, 36,  0, 0, 0, 3,  0, 1,  0x9c, 0x40,  0, 80,  0, 80,  0, 0, 0, 7,  0, 0, 3, 0x84,
            192, 168, 3, 1,  192, 168, 3, 100,  192, 168, 3, 3,
        ];
        let mut record = Record { mark: 7, ..connection(40_000, 3) };
        record.set_method(Method::Route);
        assert_eq!(encoded(&record), expected);
    }

    #[test]
    fn messages_keep_records_of_both_families_and_with_options() {
        let address = |text: &str| text.parse().unwrap();
        let ipv6 = Row {
            client: address("[2001:db8::1]:9"),
            virtual_address: address("[2001:db8::2]:80"),
            real_server: address("[2001:db8::3]:80"),
            ..row("SCTP", "S-SENT", 9, 3)
        };
        let kinds = [sip_template(), Record::from_row(ipv6).unwrap(), connection(9, 3)];
        let records: Vec<Record> = kinds.into_iter().cycle().take(300).collect();
        let mut decoded = Vec::new();
        for message in encode_messages(&records) {
            let part: Vec<_> = decode_records(decode_message(&message).unwrap()).collect();
            assert_eq!(part.len(), usize::from(message[4]));
            assert!(message.len() <= MAX_INJECTED_LEN);
            decoded.extend(part.into_iter().map(Result::unwrap));
        }
        assert_eq!(decoded, records);
    }

    #[test]
    fn last_record_of_the_kernel_needs_no_padding() {
        let bytes = encoded(&sip_template());
        let unpadded = &bytes[..sip_template().len()];
        assert!(unpadded.len() < bytes.len());
        assert!(decode_records(unpadded).eq([Ok(sip_template())]));
    }

    #[test]
    fn truncated_record_and_wrong_option_are_rejected() {
        let mut bytes = encoded(&sip_template());
        for length in 1..sip_template().len() {
            assert!(decode_records(&bytes[..length]).eq([Err(TRUNCATED)]), "{length}");
        }
        bytes[IPV4_RECORD_LEN + 1] = 200;
        assert!(decode_records(&bytes).next().unwrap().is_err());
    }

    #[test]
    fn handshakes_and_rows_of_two_families_have_no_record() {
        assert_eq!(Record::from_row(row("TCP", "SYN_RECV", 9, 3)), None);
        let real_server = "[2001:db8::3]:80".parse().unwrap();
        assert_eq!(Record::from_row(Row { real_server, ..row("TCP", "ESTABLISHED", 9, 3) }), None);
    }

    #[test]
    fn row_that_is_about_to_expire_does_not_get_the_default_timeout() {
        let record = Record::from_row(Row { expires: 0, ..row("UDP", "UDP", 9, 3) });
        assert_eq!(record.unwrap().timeout, 1);
    }

    #[test]
    fn only_markers_have_a_round() {
        assert_eq!(Record::markers(700, 1, 9).next().unwrap().marker_round(), Some(700));
        assert_eq!(Record { mark: 700, ..connection(9, 3) }.marker_round(), None);
    }

    proptest! {
        #[test]
        fn damaged_record_is_rejected_or_encodes_alike(index in 0..48_usize, value: u8) {
            let mut bytes = encoded(&sip_template());
            bytes[index] = value;
            for record in decode_records(&bytes).flatten() {
                prop_assert!(decode_records(&encoded(&record)).eq([Ok(record)]));
            }
        }
    }
}
