//! `discovery.dns`: a name that is asked for.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use crate::document::grammar::keys;
use crate::document::grammar::limits::{INTERVAL, PORT};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{
    At, Faults, Findings, Map, NO_ADDRESS, Value, Words, names, values, word, wrong_type,
};
use crate::document::grammar::{Key, Kind};
use crate::model::{DnsRecord, DnsSource, text};

settings! {
    DNS_SOURCE, SETTINGS: DnsSource { record = DnsRecord::Srv, servers }
    Key::new("name", Kind::Text("DNS name"), "Name to look up").required() => name;
    Key::new("record", Kind::Word(&DNS_RECORD), "Record type").required();
    Key::new("port", Kind::Number(&PORT), "Port of the real servers").default("required, except with `srv`") => port;
    Key::new("weight", Kind::Number(&FOUND_WEIGHT), "Weight of the real servers; not used with `srv`").default("`1`")
        => weight.write_if(|it| it.record != DnsRecord::Srv);
    Key::new("servers", Kind::List(&Kind::Text("`ADDRESS` or `ADDRESS:PORT`")),
        "DNS servers. Queried over TCP to avoid truncation, and over UDP if TCP fails")
        .default("from `/etc/resolv.conf`");
    keys::POLL => interval;
}

pub(crate) const DNS_RECORD: Words<DnsRecord> =
    Words { noun: "DNS record type", all: &DnsRecord::ALL, name: DnsRecord::name, planned: &[] };

/// Bytes of a DNS name in text, without the trailing dot (RFC 1035 §2.3.4).
pub const DNS_NAME: RangeInclusive<usize> = 1..=253;

/// Bytes of one label of a DNS name (RFC 1035 §2.3.4).
pub const DNS_LABEL: RangeInclusive<usize> = 1..=63;

/// Weights where a source names one.
pub const FOUND_WEIGHT: RangeInclusive<u64> = 0..=65_535;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> DnsSource {
    let mut map = Map::open(at, &DNS_SOURCE, faults);
    let bound = SETTINGS.read(&mut map);
    DnsSource {
        record: map
            .required("record", |at, faults| word(at, faults, &DNS_RECORD))
            .flatten()
            .unwrap_or(DnsRecord::Srv),
        servers: map.list("servers", read_server),
        ..bound
    }
}

/// `192.0.2.53`, `192.0.2.53:5353`, `2001:db8::53`, `[2001:db8::53]:5353`.
pub(in super::super) fn read_server(at: At<'_>, faults: &mut Faults) -> SocketAddr {
    const DNS: u16 = 53;
    let Value::Text(given) = at.value else {
        wrong_type(&at, "a DNS server's address", faults);
        return SocketAddr::new(NO_ADDRESS, DNS);
    };
    let with_port = || given.parse::<SocketAddr>().ok();
    let read = given.parse().ok().map(|address| SocketAddr::new(address, DNS)).or_else(with_port);
    read.unwrap_or_else(|| {
        faults.hint(
            &at.path,
            format!("{given:?} is not a DNS server's address"),
            "use `192.0.2.53` or `192.0.2.53:5353`",
        );
        SocketAddr::new(NO_ADDRESS, DNS)
    })
}

pub(super) fn write(dns: &DnsSource) -> Value {
    SETTINGS.write(
        dns,
        [
            Some(dns.record.name().into()),
            Some(values(&dns.servers, |&server| shown_server(server).into())),
        ],
    )
}

/// Without the port where it is DNS's own.
pub(in super::super) fn shown_server(server: SocketAddr) -> String {
    if server.port() == 53 { server.ip().to_string() } else { server.to_string() }
}

pub(super) fn rules(path: &str, dns: &DnsSource, found: &mut Findings) {
    dns_name(&format!("{path}.name"), &dns.name, found);
    found.span(&format!("{path}.interval"), dns.interval, &INTERVAL);
    let (record, port) = (format!("{path}.record"), format!("{path}.port"));
    let weight = format!("{path}.weight");
    match (dns.record, dns.port) {
        (DnsRecord::Srv, Some(_)) => {
            found
                .add(port, "SRV records carry their own port")
                .hint("remove it")
                .about([record.clone()]);
        }
        (DnsRecord::A | DnsRecord::Aaaa, None) => {
            found
                .add(
                    port,
                    format!(
                        "is missing: {} records carry no port",
                        dns.record.name().to_uppercase()
                    ),
                )
                .about([record.clone()]);
        }
        (DnsRecord::A | DnsRecord::Aaaa, Some(number)) => {
            found.within(&port, number.into(), &PORT);
        }
        (DnsRecord::Srv, None) => {}
    }
    match dns.record {
        DnsRecord::Srv if dns.weight != 1 => {
            found
                .add(weight, "SRV records carry their own weight")
                .hint("remove it")
                .about([record]);
        }
        DnsRecord::Srv | DnsRecord::A | DnsRecord::Aaaa => {
            found.within(&weight, dns.weight.into(), &FOUND_WEIGHT);
        }
    }
    for (index, server) in dns.servers.iter().enumerate() {
        let path = format!("{path}.servers[{index}]");
        server_rule(&path, *server, found);
        if dns.servers[..index].contains(server) {
            found.add(path, format!("{server} is listed twice"));
        }
    }
}

pub(in super::super) fn server_rule(path: &str, server: SocketAddr, found: &mut Findings) {
    if server.ip().is_unspecified() || server.ip().is_multicast() || server.port() == 0 {
        found.add(path.to_owned(), format!("invalid DNS server address {server}"));
    }
}

/// RFC 1035 §2.3.4 for the lengths; underscores, as SRV names have them (RFC 2782), are legal.
pub(in super::super) fn dns_name(path: &str, name: &str, found: &mut Findings) {
    let bare = name.strip_suffix('.').unwrap_or(name);
    let legal = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let label = |label: &str| DNS_LABEL.contains(&label.len()) && label.chars().all(legal);
    if !DNS_NAME.contains(&bare.len()) {
        found.length(path, bare.len(), "bytes", &DNS_NAME);
    } else if !bare.split('.').all(label) {
        found
            .add(path.to_owned(), format!("{name:?} is not a DNS name"))
            .hint("expected dot-separated labels of 1 to 63 letters, digits, `-` and `_`");
    }
}

/// The source in one line, every field of it.
pub(super) fn told(dns: &DnsSource) -> String {
    let mut line = format!("dns {} {}", dns.record.name(), dns.name);
    if let Some(port) = dns.port {
        // Writing to a String cannot fail.
        let _ = write!(line, " port {port} weight {}", dns.weight);
    }
    if !dns.servers.is_empty() {
        let _ = write!(line, " at {}", names(&dns.servers));
    }
    let _ = write!(line, " every {}", text::duration(dns.interval));
    line
}
