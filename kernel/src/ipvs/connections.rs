//! The IPVS connection table, read from `/proc` because netlink does not expose it.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::error::KernelError;

/// Connection table of the calling thread's network namespace. `/proc/net` would show the main thread's namespace.
const CONNECTIONS_PATH: &str = "/proc/thread-self/net/ip_vs_conn";
/// Like [`CONNECTIONS_PATH`], with an `Origin` column and without persistence engine data.
const SYNC_CONNECTIONS_PATH: &str = "/proc/thread-self/net/ip_vs_conn_sync";
const OPERATION: &str = "read";
const OBJECT: &str = "IPVS connections (/proc/net/ip_vs_conn)";

/// A connection, or a persistence template (client port 0, state `NONE`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Connection {
    /// `TCP`, `UDP`, `SCTP`; `IP` and `IPv6` for the template of a firewall mark.
    pub protocol: String,
    pub client: SocketAddr,
    /// The address that the client connected to. In a firewall mark's template, the mark encoded as an address.
    pub virtual_address: SocketAddr,
    /// The real server.
    pub destination: SocketAddr,
    /// The protocol's state: `ESTABLISHED`, `FIN_WAIT`, `UDP`, `NONE`.
    pub state: String,
    /// Seconds until the entry expires if no further packet arrives.
    pub expires: u64,
    /// The persistence engine's name and data, such as the Call-ID in a SIP template.
    pub engine: Option<(String, String)>,
}

/// An iterator over this network namespace's IPVS connections, in no particular order.
///
/// This is not a snapshot. The table may have millions of entries and changes during the read, so an entry may be
/// missed or repeated.
#[derive(Debug)]
pub struct Connections {
    lines: BufReader<File>,
    is_finished: bool,
}

impl Connections {
    /// Opens the list for the network namespace of the calling thread.
    ///
    /// # Errors
    ///
    /// [`KernelError::IpvsMissing`] if the kernel has no IPVS.
    pub fn open() -> Result<Self, KernelError> {
        Self::open_file(CONNECTIONS_PATH)
    }

    /// Like [`Self::open`], but pairs each connection with whether it was synced from another director.
    ///
    /// # Errors
    ///
    /// [`KernelError::IpvsMissing`] if the kernel has no IPVS.
    pub fn with_origin()
    -> Result<impl Iterator<Item = Result<(Connection, bool), KernelError>>, KernelError> {
        let mut connections = Self::open_file(SYNC_CONNECTIONS_PATH)?;
        Ok(std::iter::from_fn(move || connections.read_entry(parse_with_origin)))
    }

    fn open_file(path: &str) -> Result<Self, KernelError> {
        let file = File::open(path).map_err(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                KernelError::IpvsMissing
            } else {
                KernelError::from_io(OPERATION, OBJECT, &error)
            }
        })?;
        let mut lines = BufReader::with_capacity(1 << 16, file);
        // Skip the header line.
        let _ = lines
            .read_line(&mut String::new())
            .map_err(|error| KernelError::from_io(OPERATION, OBJECT, &error))?;
        Ok(Self { lines, is_finished: false })
    }

    fn read_entry<T>(&mut self, parse: fn(&str) -> Option<T>) -> Option<Result<T, KernelError>> {
        if self.is_finished {
            return None;
        }
        let mut line = String::new();
        match self.lines.read_line(&mut line) {
            Ok(0) => {
                self.is_finished = true;
                None
            }
            Ok(_) => Some(parse(&line).ok_or_else(|| KernelError::Malformed {
                operation: OPERATION,
                object: OBJECT.to_owned(),
                detail: format!("the line `{}`", line.trim_end()),
            })),
            Err(error) => {
                self.is_finished = true;
                Some(Err(KernelError::from_io(OPERATION, OBJECT, &error)))
            }
        }
    }
}

impl Iterator for Connections {
    type Item = Result<Connection, KernelError>;

    /// Reads the next connection. Blocks the thread briefly.
    fn next(&mut self) -> Option<Self::Item> {
        self.read_entry(parse_connection_line)
    }
}

/// Parses a line of `ip_vs_conn_seq_show` (net/netfilter/ipvs/ip_vs_conn.c). The space-separated fields are the
/// protocol, three addresses with ports, the state, the seconds to expiry, and optionally a persistence engine's name
/// and data. All numbers except the seconds are hexadecimal.
fn parse_connection_line(line: &str) -> Option<Connection> {
    let mut fields = line.split_ascii_whitespace();
    let protocol = fields.next()?.to_owned();
    let mut next_endpoint = || {
        let address = parse_address(fields.next()?)?;
        let port = u16::from_str_radix(fields.next()?, 16).ok()?;
        Some(SocketAddr::new(address, port))
    };
    let (client, virtual_address, destination) =
        (next_endpoint()?, next_endpoint()?, next_endpoint()?);
    Some(Connection {
        protocol,
        client,
        virtual_address,
        destination,
        state: fields.next()?.to_owned(),
        expires: fields.next()?.parse().ok()?,
        engine: fields.next().map(|name| (name.to_owned(), fields.next().unwrap_or("").to_owned())),
    })
}

/// Parses a line of `ip_vs_conn_sync_seq_show`, which has the origin before the seconds to expiry.
fn parse_with_origin(line: &str) -> Option<(Connection, bool)> {
    let synced = line.contains(" SYNC ");
    let origin = if synced { " SYNC " } else { " LOCAL " };
    Some((parse_connection_line(&line.replacen(origin, " ", 1))?, synced))
}

/// Parses an IPv4 address as eight hex digits in network order, or an uncompressed IPv6 address.
fn parse_address(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse::<Ipv6Addr>().ok().map(IpAddr::V6);
    }
    u32::from_str_radix(text, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn socket_addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    #[test]
    fn parses_connection_and_template_lines() {
        let web = Connection {
            protocol: "TCP".into(),
            client: socket_addr("192.168.3.1:42194"),
            virtual_address: socket_addr("192.168.3.100:80"),
            destination: socket_addr("192.168.3.3:80"),
            state: "ESTABLISHED".into(),
            expires: 899,
            engine: None,
        };
        let call = Connection {
            protocol: "UDP".into(),
            client: socket_addr("192.168.3.1:0"),
            virtual_address: socket_addr("192.168.3.100:5060"),
            destination: socket_addr("192.168.3.3:5060"),
            state: "UDP".into(),
            expires: 29,
            engine: Some(("sip".into(), "1234567890@host".into())),
        };
        let mark = Connection {
            protocol: "IPv6".into(),
            client: socket_addr("[2001:db8::1]:0"),
            virtual_address: socket_addr("[::7]:0"),
            destination: socket_addr("192.168.3.3:0"),
            state: "NONE".into(),
            expires: 4,
            engine: None,
        };
        #[rustfmt::skip]
        let cases = [
            ("TCP C0A80301 A4D2 C0A80364 0050 C0A80303 0050 ESTABLISHED     899\n", web),
            ("UDP C0A80301 0000 C0A80364 13C4 C0A80303 13C4 UDP              29 sip 1234567890@host\n", call),
            ("IPv6 2001:0db8:0000:0000:0000:0000:0000:0001 0000 0000:0000:0000:0000:0000:0000:0000:0007 0000 \
              C0A80303 0000 NONE              4\n", mark),
        ];
        for (line, connection) in cases {
            assert_eq!(parse_connection_line(line), Some(connection), "{line}");
        }
    }

    #[test]
    fn origin_column_identifies_connections_synced_from_another_director() {
        let line = |origin: &str| {
            format!("TCP C0A80301 A4D2 C0A80364 0050 C0A80303 0050 SYN_RECV    {origin:6}      59")
        };
        for (origin, synced) in [("LOCAL", false), ("SYNC", true)] {
            assert_eq!(
                parse_with_origin(&line(origin)),
                Some((parse_connection_line(&line("")).unwrap(), synced))
            );
        }
    }

    #[test]
    fn truncated_or_invalid_line_is_rejected() {
        let valid_line = "TCP C0A80301 A4D2 C0A80364 0050 C0A80303 0050 ESTABLISHED 899";
        assert!(parse_connection_line(valid_line).is_some());
        let fields: Vec<_> = valid_line.split(' ').collect();
        for count in 0..fields.len() {
            assert_eq!(parse_connection_line(&fields[..count].join(" ")), None, "{count} words");
        }
        for wrong in ["x", "2001:db8", "C0A8030101"] {
            let line = valid_line.replacen("C0A80301", wrong, 1);
            assert_eq!(parse_connection_line(&line), None, "{line}");
        }
    }
}
