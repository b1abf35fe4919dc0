//! How real servers are probed.
//!
//! To add a kind of check:
//!
//! 1. Here: add it to [`CheckKind`] and [`CheckKind::ALL`], and its settings to [`Check`]. It has a port and connects by TCP, unless
//!    [`CheckKind::has_port`] and [`CheckKind::connects`] exclude it.
//! 2. `core/src/document/health_check.rs`: read, write, validate and compare its keys. Search for `helo` to find each place. Give it a level in
//!    `core/src/document/feature_level/pool.rs`.
//! 3. `proto/lvsmesh/v1/desired.proto` and `proto/src/convert/document/check.rs`: store and send it.
//! 4. `agent/src/health/probe.rs` and a new file in `probe/`: make the probe. It must fail if the server answers with noise.
//! 5. `interop/src/export/keepalived/check.rs`: say what keepalived has for it.
//! 6. `docs/guides/health-checks.md`: describe it. `tests/run` then names the tests that list kinds or keys.

mod udp_payload;

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use ipnet::IpNet;

pub use udp_payload::{Exchange, Pattern};

/// How a real server is probed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Check {
    /// What is done.
    pub kind: CheckKind,
    /// Port to probe; the real server's own if none.
    pub port: Option<u16>,
    /// The real servers of the pool that it is for; empty: all.
    pub only: Vec<SocketAddr>,
    /// By which way a probe travels.
    pub through: Through,
    /// Who probes.
    pub by: By,
    /// Of kinds that [leave the machine](CheckKind::leaves): probes come from the director's own address in that network.
    pub source: Option<IpNet>,
    /// Of the same: the firewall mark of their packets, never 0.
    pub fwmark: Option<u32>,
    /// Between probes of a real server that is well, 100 ms to 1 h; keepalived's `delay_loop`. Default 6 s.
    pub interval: Duration,
    /// A probe that takes longer has failed, 10 ms to 1 min. Default 3 s.
    pub timeout: Duration,
    /// Failed probes, after the first, before it counts as down: 0 to 100; keepalived's `retry`. Default 3.
    pub retries: u32,
    /// Between a failed probe and the next try, 10 ms to 1 h. Default 3 s.
    pub delay_before_retry: Duration,
    /// Probes in a row that must succeed before a real server that is down counts as up: 1 to 100. Default 1.
    pub rise: u32,
    /// Of kinds that [have one](CheckKind::has_host): the name that the real server is asked by; its address if none.
    pub host: Option<String>,
    /// Of [encrypted](CheckKind::is_encrypted) kinds: whether its certificate must be valid for that name. Default true, also where there is no TLS.
    pub verify: bool,
    /// Of `http` and `https`, and `None` with every other kind: what is asked for, and what must come.
    pub page: Option<Page>,
    /// Of `command`: by which name `agent.toml` of each director has the program.
    pub command: Option<String>,
    /// Of `command`: an exit status from 2 on is a weight, as with keepalived's `misc_dynamic`.
    pub dynamic: bool,
    /// Of `file`: where it is.
    pub file: Option<String>,
    /// Of `dns`, and `None` with every other kind.
    pub lookup: Option<Lookup>,
    /// Of `smtp`: the name that the director gives as its own; its address if none.
    pub helo: Option<String>,
    /// Of `udp`, and `None` with every other kind.
    pub exchange: Option<Exchange>,
    /// Of `grpc` and `grpcs`: the service whose health is asked for; that of the whole server if none.
    pub service: Option<String>,
}

impl Check {
    /// Whether it is for that real server.
    #[must_use]
    pub fn is_for(&self, real_server: SocketAddr) -> bool {
        self.only.is_empty() || self.only.contains(&real_server)
    }

    /// The `Host` header among its `headers`, which replaces the one made of `host` and the port.
    #[must_use]
    pub fn host_header(&self) -> Option<&Header> {
        self.page.as_ref()?.headers.iter().find(|header| header.name.eq_ignore_ascii_case("host"))
    }

    /// With every default.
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
            page: kind.asks_for_a_page().then(Page::default),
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

/// How a probe reaches a real server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Through {
    /// It goes to the real server's own address.
    #[default]
    Address,
    /// It goes to the VIPs, as a client's packets do: with [`Forwarding`](super::Forwarding) by `dr` or `tunnel` only.
    Vip,
}

impl Through {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Address, Self::Vip];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Address => "address",
            Self::Vip => "vip",
        }
    }
}

/// Whose word counts for a real server whose machine has an agent. Any other is probed by the directors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum By {
    /// The leader's probe.
    #[default]
    Director,
    /// A probe that the real server's own agent makes on its machine.
    Agent,
    /// Both must be well.
    Both,
}

impl By {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Director, Self::Agent, Self::Both];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Director => "director",
            Self::Agent => "agent",
            Self::Both => "both",
        }
    }
}

/// What a probe does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CheckKind {
    /// A TCP connection is opened and closed.
    Tcp,
    /// A TLS handshake is made.
    Tls,
    /// A page is asked for.
    Http,
    /// The same over TLS.
    Https,
    /// A program says whether it is well.
    Command,
    /// A file says so.
    File,
    /// A name server is asked for a record.
    Dns,
    /// A mail server is greeted.
    Smtp,
    /// A datagram is sent, and nobody refuses it.
    Udp,
    /// A gRPC server is asked for its health.
    Grpc,
    /// The same over TLS.
    Grpcs,
    /// The machine is asked for an echo.
    Ping,
}

impl CheckKind {
    /// All of them.
    pub const ALL: [Self; 12] = [
        Self::Tcp,
        Self::Tls,
        Self::Http,
        Self::Https,
        Self::Command,
        Self::File,
        Self::Dns,
        Self::Smtp,
        Self::Udp,
        Self::Grpc,
        Self::Grpcs,
        Self::Ping,
    ];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Tls => "tls",
            Self::Http => "http",
            Self::Https => "https",
            Self::Command => "command",
            Self::File => "file",
            Self::Dns => "dns",
            Self::Smtp => "smtp",
            Self::Udp => "udp",
            Self::Grpc => "grpc",
            Self::Grpcs => "grpcs",
            Self::Ping => "ping",
        }
    }

    /// Whether it goes to a port.
    #[must_use]
    pub const fn has_port(self) -> bool {
        !matches!(self, Self::Ping | Self::File)
    }

    /// Whether it sends packets of its own to a port.
    #[must_use]
    pub const fn leaves(self) -> bool {
        self.connects() || matches!(self, Self::Dns | Self::Udp)
    }

    /// Whether it begins with a TCP connection.
    #[must_use]
    pub const fn connects(self) -> bool {
        !matches!(self, Self::Command | Self::File | Self::Dns | Self::Udp | Self::Ping)
    }

    /// Whether it is an HTTP request.
    #[must_use]
    pub const fn asks_for_a_page(self) -> bool {
        matches!(self, Self::Http | Self::Https)
    }

    /// Whether it is a call of `grpc.health.v1.Health`.
    #[must_use]
    pub const fn asks_for_health(self) -> bool {
        matches!(self, Self::Grpc | Self::Grpcs)
    }

    /// Whether the real server is asked by a name.
    #[must_use]
    pub const fn has_host(self) -> bool {
        self.asks_for_a_page() || self.is_encrypted() || self.asks_for_health()
    }

    /// Whether it goes over TLS.
    #[must_use]
    pub const fn is_encrypted(self) -> bool {
        matches!(self, Self::Tls | Self::Https | Self::Grpcs)
    }
}

/// A request, and the answer that is well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Page {
    /// With its query; begins with `/`. Default `/`.
    pub path: String,
    /// Default GET.
    pub method: Method,
    /// HTTP/2 in place of HTTP/1.1.
    pub http2: bool,
    /// Beside those of every request.
    pub headers: Vec<Header>,
    /// The answer's status is in one of these. Default 200 to 299.
    pub status: Vec<Statuses>,
    /// An expression that matches somewhere in the body.
    pub body: Option<String>,
    /// The body's MD5 sum in hexadecimal, as keepalived's `genhash` prints it.
    pub digest: Option<String>,
}

impl Default for Page {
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

/// A header of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Header {
    /// As servers read it, in upper or lower case.
    pub name: String,
    /// What it says.
    pub value: HeaderValue,
}

/// What a header says.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeaderValue {
    /// This, for everybody to see.
    Text(String),
    /// The first line of a file on the directors.
    File(String),
}

/// HTTP methods that ask and change nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Method {
    /// With a body in the answer.
    Get,
    /// Without one.
    Head,
}

impl Method {
    /// All of them.
    pub const ALL: [Self; 2] = [Self::Get, Self::Head];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Head => "head",
        }
    }
}

/// HTTP statuses from one to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Statuses {
    /// The lowest, at least 100.
    pub first: u16,
    /// The highest, at most 599.
    pub last: u16,
}

impl fmt::Display for Statuses {
    /// `200`, `200-299`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last } = self;
        if first == last { write!(f, "{first}") } else { write!(f, "{first}-{last}") }
    }
}

/// A question to a name server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lookup {
    /// Default `.`, the root of all names, which every resolver knows.
    pub name: String,
    /// Default SOA.
    pub record: RecordType,
}

impl Default for Lookup {
    fn default() -> Self {
        Self { name: ".".to_owned(), record: RecordType::Soa }
    }
}

/// Types of DNS records that a check may ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RecordType {
    /// An IPv4 address.
    A,
    /// An IPv6 address.
    Aaaa,
    /// Another name.
    Cname,
    /// Where mail goes.
    Mx,
    /// The zone's name servers.
    Ns,
    /// What the zone says of itself.
    Soa,
    /// Text.
    Txt,
}

impl RecordType {
    /// All of them.
    pub const ALL: [Self; 7] =
        [Self::A, Self::Aaaa, Self::Cname, Self::Mx, Self::Ns, Self::Soa, Self::Txt];

    /// The document's word.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::A => "a",
            Self::Aaaa => "aaaa",
            Self::Cname => "cname",
            Self::Mx => "mx",
            Self::Ns => "ns",
            Self::Soa => "soa",
            Self::Txt => "txt",
        }
    }
}
