//! `discovery.dns`: real servers from DNS records.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::ops::RangeInclusive;

use crate::document::grammar::keys;
use crate::document::grammar::limits::{INTERVAL, PORT};
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{
    At, Faults, Findings, Map, PLACEHOLDER_ADDRESS, Value, list_clause, read_keyword,
    report_wrong_type, write_list,
};
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{DnsRecord, DnsSource, text};

settings! {
    DNS_SOURCE, SETTINGS: DnsSource { record = DnsRecord::Srv, servers }
    Key::new("name", Kind::Text("DNS name"), "Name to look up").required() => name;
    Key::new("record", Kind::Word(&DnsRecord::KEYWORDS), "Record type").required();
    Key::new("port", Kind::Number(&PORT), "Port of the real servers").default("required, except with `srv`") => port;
    Key::new("weight", Kind::Number(&FOUND_WEIGHT), "Weight of the real servers; not used with `srv`")
        .defaults_to(literal!(1)) => weight.write_if(|it| it.record != DnsRecord::Srv);
    Key::new("servers", Kind::List(&Kind::Text("`ADDRESS` or `ADDRESS:PORT`")),
        "DNS servers, asked in this order: over TCP to avoid truncation, and over UDP if TCP fails").up_to(100)
        .default("from `/etc/resolv.conf`");
    keys::POLL_INTERVAL => interval;
}

/// Valid lengths of a DNS name in bytes, as text without the trailing dot (RFC 1035 §2.3.4).
pub(crate) const DNS_NAME: RangeInclusive<usize> = 1..=253;

/// Valid lengths of a DNS label in bytes (RFC 1035 §2.3.4).
pub(crate) const DNS_LABEL: RangeInclusive<usize> = 1..=63;

/// Valid values of the `weight` that a source assigns to discovered real servers.
pub(crate) const FOUND_WEIGHT: RangeInclusive<u64> = 0..=65_535;

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> DnsSource {
    let mut map = Map::open(at, &DNS_SOURCE, faults);
    let bound_fields = SETTINGS.read(&mut map);
    let record =
        map.required("record", |at, faults| read_keyword(at, faults, &DnsRecord::KEYWORDS));
    let record = record.flatten().unwrap_or(DnsRecord::Srv);
    DnsSource { record, servers: map.list("servers", read_dns_server), ..bound_fields }
}

/// Reads a DNS server address: `192.0.2.53`, `192.0.2.53:5353`, `2001:db8::53` or `[2001:db8::53]:5353`.
pub(in super::super) fn read_dns_server(at: At<'_>, faults: &mut Faults) -> SocketAddr {
    const DNS_PORT: u16 = 53;
    let Value::Text(input) = at.value else {
        report_wrong_type(&at, "a DNS server's address", faults);
        return SocketAddr::new(PLACEHOLDER_ADDRESS, DNS_PORT);
    };
    let with_port = || input.parse::<SocketAddr>().ok();
    let parsed =
        input.parse().ok().map(|address| SocketAddr::new(address, DNS_PORT)).or_else(with_port);
    parsed.unwrap_or_else(|| {
        let hint = "use `192.0.2.53` or `192.0.2.53:5353`";
        faults.hint(&at.path, format!("{input:?} is not a DNS server's address"), hint);
        SocketAddr::new(PLACEHOLDER_ADDRESS, DNS_PORT)
    })
}

pub(super) fn write(dns: &DnsSource) -> Value {
    let servers = write_list(&dns.servers, |&server| format_dns_server(server).into());
    SETTINGS.write(dns, [Some(dns.record.name().into()), Some(servers)])
}

/// Formats a DNS server address, omitting the default port 53.
pub(in super::super) fn format_dns_server(server: SocketAddr) -> String {
    if server.port() == 53 { server.ip().to_string() } else { server.to_string() }
}

pub(super) fn validate(path: &str, dns: &DnsSource, findings: &mut Findings) {
    validate_dns_name(&format!("{path}.name"), &dns.name, findings);
    findings.validate_duration(&format!("{path}.interval"), dns.interval, &INTERVAL);
    let (record_path, port_path) = (format!("{path}.record"), format!("{path}.port"));
    let weight_path = format!("{path}.weight");
    match (dns.record, dns.port) {
        (DnsRecord::Srv, Some(_)) => {
            findings
                .add(port_path, "SRV records carry their own port")
                .hint("remove it")
                .depends_on([record_path.clone()]);
        }
        (DnsRecord::A | DnsRecord::Aaaa, None) => {
            let record = dns.record.name().to_uppercase();
            findings
                .add(port_path, format!("is missing: {record} records carry no port"))
                .depends_on([record_path.clone()]);
        }
        (DnsRecord::A | DnsRecord::Aaaa, Some(number)) => {
            findings.validate_range(&port_path, number.into(), &PORT);
        }
        (DnsRecord::Srv, None) => {}
    }
    match dns.record {
        DnsRecord::Srv if dns.weight != 1 => {
            findings
                .add(weight_path, "SRV records carry their own weight")
                .hint("remove it")
                .depends_on([record_path]);
        }
        DnsRecord::Srv | DnsRecord::A | DnsRecord::Aaaa => {
            findings.validate_range(&weight_path, dns.weight.into(), &FOUND_WEIGHT);
        }
    }
    let mut seen = BTreeSet::new();
    for (index, server) in dns.servers.iter().enumerate() {
        let path = format!("{path}.servers[{index}]");
        validate_dns_server(&path, *server, findings);
        if !seen.insert(server) {
            findings.add(path, format!("{server} is listed twice"));
        }
    }
}

pub(in super::super) fn validate_dns_server(
    path: &str,
    server: SocketAddr,
    findings: &mut Findings,
) {
    if server.ip().is_unspecified() || server.ip().is_multicast() || server.port() == 0 {
        findings.add(path.to_owned(), format!("invalid DNS server address {server}"));
    }
}

/// Validates a DNS name. Lengths follow RFC 1035 §2.3.4. Underscores are allowed for SRV names (RFC 2782).
pub(in super::super) fn validate_dns_name(path: &str, name: &str, findings: &mut Findings) {
    let trimmed = name.trim_suffix('.');
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let label = |label: &str| DNS_LABEL.contains(&label.len()) && label.chars().all(is_valid_char);
    if !DNS_NAME.contains(&trimmed.len()) {
        findings.report_length(path, trimmed.len(), "bytes", &DNS_NAME);
    } else if !trimmed.split('.').all(label) {
        findings
            .add(path.to_owned(), format!("{name:?} is not a DNS name"))
            .hint("expected dot-separated labels of 1 to 63 letters, digits, `-` and `_`");
    }
}

/// Formats all fields of the source as one line.
pub(super) fn describe(dns: &DnsSource) -> String {
    let mut line = format!("dns {} {}", dns.record.name(), dns.name);
    if let Some(port) = dns.port {
        let _ = write!(line, " port {port} weight {}", dns.weight);
    }
    line += &list_clause("at", &dns.servers);
    let _ = write!(line, " every {}", text::duration(dns.interval));
    line
}
