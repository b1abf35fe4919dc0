//! Health check configuration.
//!
//! To add a kind of check (search for `Smtp` and its key `helo` to see an example of each step):
//!
//! 1. Here: add it to [`CheckKind`], and its settings to [`Check`]. It has a port and connects by TCP, unless
//!    [`CheckKind::has_port`] and [`CheckKind::connects`] exclude it. Review the other predicates too, and
//!    `core/src/probes/suspects.rs` if it uses UDP: the compiler reports neither.
//! 2. `core/src/document/feature_level.rs`: give it a level.
//! 3. `proto/lvsmesh/v1/desired.proto` and `proto/src/convert/document/check.rs`: store and send it.
//! 4. `agent/src/health/probe.rs` and a new file in `probe/`: implement the probe. It must fail on a garbage response.
//! 5. `interop/src/export/keepalived/check.rs`: map it to the keepalived equivalent. If there is one, import it in
//!    `interop/src/import/keepalived/interpret/check.rs`.
//! 6. `docs/guides/health-checks.md`: describe it, and regenerate the reference (`CONTRIBUTING.md`).
//! 7. `core/src/document/tests/check.rs`: update the messages that list kinds. Add cases to
//!    `tests/netns/health/checks.rs`.
//!
//! If it has keys of its own:
//!
//! 1. `core/src/document/health_check.rs`: declare and validate them, and list them in `KIND_SPECIFIC_KEYS`.
//! 2. `core/src/change/preview/keys.rs`: classify what clients can notice when each changes.
//! 3. `core/src/document/secrets.rs`: declare the secret ones. Its tests list the public ones.
//! 4. `core/src/document/arbitrary.rs`: generate values for them.

mod udp_payload;

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use ipnet::IpNet;

use super::keywords::keyword_enum;

pub use udp_payload::{Exchange, Pattern};

/// A health check of a pool's real servers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Check {
    pub kind: CheckKind,
    /// Port to probe; defaults to the real server's port.
    pub port: Option<u16>,
    /// Restricts the check to these real servers of the pool. Empty checks all.
    pub only: Vec<SocketAddr>,
    /// Whether probes target the real server's address or the VIPs.
    pub through: Through,
    /// Which node runs the probes.
    pub by: By,
    /// The network from which the director picks its source address for [TCP and UDP probes](CheckKind::sends_to_port).
    pub source: Option<IpNet>,
    /// The firewall mark of TCP and UDP probe packets. Never 0.
    pub fwmark: Option<u32>,
    /// Time between probes of a healthy real server, 100 ms to 1 h; keepalived's `delay_loop`. Default 6 s.
    pub interval: Duration,
    /// Probe timeout, 10 ms to 1 min. Default 3 s.
    pub timeout: Duration,
    /// Retries after a failed probe before the real server is down, 0 to 100; keepalived's `retry`. Default 3.
    pub retries: u32,
    /// Time between a failed probe and its retry, 10 ms to 1 h. Default 3 s.
    pub delay_before_retry: Duration,
    /// Consecutive successful probes before a real server that is down is up again, 1 to 100. Default 1.
    pub rise: u32,
    /// The host name to request, for checks that [use one](CheckKind::has_host). Defaults to the real server's address.
    pub host: Option<String>,
    /// For [TLS](CheckKind::is_encrypted) kinds: whether the certificate must be valid for `host`. Default true, even
    /// without TLS.
    pub verify: bool,
    /// The request and expected response for `http` and `https`; `None` for other kinds.
    pub page: Option<HttpCheck>,
    /// For a `command` check: the name of the script in each director's `agent.toml`.
    pub command: Option<String>,
    /// For `command`: an exit status of 2 or more sets the weight, like keepalived's `misc_dynamic`.
    pub dynamic: bool,
    /// For a `file` check: the path of the file that holds the result.
    pub file: Option<String>,
    /// The query for `dns`; `None` for other kinds.
    pub lookup: Option<Lookup>,
    /// For `smtp`: the name that the director sends in its greeting. Defaults to its address.
    pub helo: Option<String>,
    /// The payload and expected reply for `udp`; `None` for other kinds.
    pub exchange: Option<Exchange>,
    /// For `grpc` and `grpcs`: the service to check. `None` checks the whole server.
    pub service: Option<String>,
}

impl Check {
    /// Whether the check applies to the real server.
    #[must_use]
    pub fn is_for(&self, real_server: SocketAddr) -> bool {
        self.only.is_empty() || self.only.contains(&real_server)
    }

    /// Whether this is a `udp` check that expects no reply, and so passes unless an error arrives in time.
    #[must_use]
    pub fn passes_on_silence(&self) -> bool {
        self.exchange.as_ref().is_some_and(|exchange| exchange.reply.is_none())
    }

    /// Returns the configured `Host` header, which replaces the one built from `host` and the port.
    #[must_use]
    pub fn host_header(&self) -> Option<&Header> {
        self.page.as_ref()?.headers.iter().find(|header| header.name.eq_ignore_ascii_case("host"))
    }

    /// Whether a TLS handshake can have `host`: an address, or a DNS name that does not end in a number.
    #[must_use]
    pub fn is_server_name(host: &str) -> bool {
        let is_valid_label = |label: &str| {
            (1..=63).contains(&label.len())
                && label.trim_matches('-') == label
                && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
        };
        let mut labels = host.trim_suffix('.').rsplit('.').peekable();
        let ends_in_number = labels.peek().is_some_and(|it| it.chars().all(|c| c.is_ascii_digit()));
        host.parse::<IpAddr>().is_ok()
            || (host.len() <= 253 && !ends_in_number && labels.all(is_valid_label))
    }

    /// Creates a check with default settings.
    #[must_use]
    pub fn new(kind: CheckKind) -> Self {
        Self {
            kind,
            port: None,
            only: Vec::new(),
            through: Through::default(),
            by: By::default(),
            source: None,
            fwmark: None,
            interval: Duration::from_secs(6),
            timeout: Duration::from_secs(3),
            retries: 3,
            delay_before_retry: Duration::from_secs(3),
            rise: 1,
            host: None,
            verify: true,
            page: kind.is_http().then(HttpCheck::default),
            command: None,
            dynamic: false,
            file: None,
            lookup: (kind == CheckKind::Dns).then(Lookup::default),
            helo: None,
            exchange: (kind == CheckKind::Udp).then(Exchange::default),
            service: None,
        }
    }
}

keyword_enum!(
    /// The destination address of a probe.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Through as "probe path" {
        /// The real server's own address.
        #[default]
        Address = "address",
        /// The VIPs, as for client traffic. Only with `dr` or `tunnel` [`Forwarding`](super::Forwarding).
        Vip = "vip",
    }
);

keyword_enum!(
    /// Which node checks a real server that runs an agent. Real servers without an agent are probed by the directors.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum By as "prober" {
        /// The leader probes the real server.
        #[default]
        Director = "director",
        /// The real server's agent probes its own machine.
        Agent = "agent",
        /// Both probes must pass.
        Both = "both",
    }
);

keyword_enum!(
    /// The protocol or method of a health check.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum CheckKind as "check" {
        /// Opens and closes a TCP connection.
        Tcp = "tcp",
        /// Performs a TLS handshake.
        Tls = "tls",
        /// Sends an HTTP request.
        Http = "http",
        /// Sends an HTTP request over TLS.
        Https = "https",
        /// Runs a script.
        Command = "command",
        /// Reads the result from a file.
        File = "file",
        /// Sends a DNS query.
        Dns = "dns",
        /// Exchanges an SMTP greeting.
        Smtp = "smtp",
        /// Sends a UDP datagram, and fails if the port is unreachable.
        Udp = "udp",
        /// Calls the gRPC health service.
        Grpc = "grpc",
        /// Calls the gRPC health service over TLS.
        Grpcs = "grpcs",
        /// Sends an ICMP echo request.
        Ping = "ping",
    }
);

impl CheckKind {
    /// Whether the check has a target port.
    #[must_use]
    pub const fn has_port(self) -> bool {
        !matches!(self, Self::Ping | Self::File)
    }

    /// Whether the agent itself sends the probe's packets to a TCP or UDP port.
    #[must_use]
    pub const fn sends_to_port(self) -> bool {
        self.connects() || matches!(self, Self::Dns | Self::Udp)
    }

    /// Whether the probe opens a TCP connection.
    #[must_use]
    pub const fn connects(self) -> bool {
        !matches!(self, Self::Command | Self::File | Self::Dns | Self::Udp | Self::Ping)
    }

    /// Whether the probe is an HTTP or HTTPS request.
    #[must_use]
    pub const fn is_http(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }

    /// Whether the probe calls `grpc.health.v1.Health`.
    #[must_use]
    pub const fn is_grpc(self) -> bool {
        matches!(self, Self::Grpc | Self::Grpcs)
    }

    /// Whether the probe uses a host name.
    #[must_use]
    pub const fn has_host(self) -> bool {
        self.is_http() || self.is_encrypted() || self.is_grpc()
    }

    /// Whether the probe uses TLS.
    #[must_use]
    pub const fn is_encrypted(self) -> bool {
        matches!(self, Self::Tls | Self::Https | Self::Grpcs)
    }
}

/// The request and the expected response of an HTTP health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HttpCheck {
    /// Path and query, starting with `/`. Default `/`.
    pub path: String,
    /// The request method. Default GET.
    pub method: Method,
    /// Whether to use HTTP/2 instead of HTTP/1.1.
    pub http2: bool,
    /// Additional request headers.
    pub headers: Vec<Header>,
    /// Accepted status ranges. Default 200 to 299.
    pub status: Vec<Statuses>,
    /// A regular expression that must match somewhere in the body.
    pub body: Option<String>,
    /// The body's expected MD5 sum in hexadecimal, as keepalived's `genhash` prints it.
    pub digest: Option<String>,
}

impl HttpCheck {
    /// Percent-encodes the bytes of a path and query that a request cannot have, and no others.
    #[must_use]
    pub fn encode_path(path: &str) -> String {
        let (mut encoded, mut is_query) = (String::new(), false);
        for byte in path.bytes() {
            is_query |= byte == b'?';
            let invalid = if is_query { b"<>\"" } else { b"<>`" };
            if byte.is_ascii_graphic() && !invalid.contains(&byte) {
                encoded.push(byte.into());
            } else {
                encoded += &format!("%{byte:02X}");
            }
        }
        encoded
    }
}

impl Default for HttpCheck {
    fn default() -> Self {
        Self {
            path: "/".to_owned(),
            method: Method::Get,
            http2: false,
            headers: Vec::new(),
            status: vec![Statuses { first: 200, last: 299 }],
            body: None,
            digest: None,
        }
    }
}

/// An HTTP request header.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Header {
    /// The header name; case-insensitive.
    pub name: String,
    pub value: HeaderValue,
}

/// The value of an HTTP request header.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeaderValue {
    /// A literal value, visible to anyone who can read the document.
    Text(String),
    /// The first line of a file on the directors.
    File(String),
}

keyword_enum!(
    /// The safe HTTP methods that a health check may use.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum Method as "method" {
        Get = "get",
        Head = "head",
    }
);

/// An inclusive range of HTTP status codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Statuses {
    /// At least 100.
    pub first: u16,
    /// At most 599.
    pub last: u16,
}

impl fmt::Display for Statuses {
    /// Formats as `200` or `200-299`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        if first == last { write!(f, "{first}") } else { write!(f, "{first}-{last}") }
    }
}

/// The query of a DNS health check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    /// The name to query. Default `.`, the root zone, which every resolver can answer.
    pub name: String,
    /// The record type to query. Default SOA.
    pub record: RecordType,
}

impl Default for Lookup {
    fn default() -> Self {
        Self { name: ".".to_owned(), record: RecordType::Soa }
    }
}

keyword_enum!(
    /// DNS record types that a health check can query.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub enum RecordType as "DNS record type" {
        A = "a",
        Aaaa = "aaaa",
        Cname = "cname",
        Mx = "mx",
        Ns = "ns",
        Soa = "soa",
        Txt = "txt",
    }
);

#[cfg(test)]
mod tests {
    use http::uri::PathAndQuery;

    use super::*;

    #[test]
    fn encoded_path_can_be_sent_and_a_path_that_can_be_sent_is_unchanged() {
        for character in '\0'..='\x7f' {
            for path in [format!("/a{character}b"), format!("/?a{character}b")] {
                let encoded = HttpCheck::encode_path(&path);
                assert!(encoded.parse::<PathAndQuery>().is_ok(), "{path:?}");
                assert_eq!(encoded == path, path.parse::<PathAndQuery>().is_ok(), "{path:?}");
            }
        }
        assert_eq!(HttpCheck::encode_path("/é?a=%20<5"), "/%C3%A9?a=%20%3C5");
    }
}
