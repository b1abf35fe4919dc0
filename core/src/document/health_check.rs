//! A pool's `check` key: the settings of one health check.

mod dns;
mod headers;
mod http_get;
mod udp;

use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::discovery::validate_file_path;
use super::grammar::limits::{INTERVAL, MARK, PORT};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Value, format_list, network, number, read_keyword,
    string, write_list,
};
use crate::document::grammar::scalars::enum_fields;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::model::{By, Check, CheckKind, Method, RecordType, Through};

settings! {
    CHECK, SETTINGS: Check { kind = CheckKind::Tcp, only, source, page, command, file, lookup, exchange }
    Key::new("kind", Kind::Word(&CheckKind::KEYWORDS), "Type of health check").required();
    Key::new("port", Kind::Number(&PORT), "Port to probe; not for `ping` and `file`").default("the real server's")
        => port;
    Key::new("only", Kind::List(&Kind::Text("`ADDRESS:PORT`")), "The real servers that this check applies to")
        .up_to(100_000)
        .default("all");
    Key::new("through", Kind::Word(&Through::KEYWORDS),
        "`vip` sends the probe to the VIP on the real server, like client traffic. Only for connection-based checks; \
        not with `forwarding: nat`").defaults_to(literal!("address")) => through.omit_default();
    Key::new("by", Kind::Word(&By::KEYWORDS), "Where the check runs; not for `ping`")
        .defaults_to(literal!("director")) => by.omit_default();
    Key::new("source", Kind::Text("network or address"),
        "Network that selects the probes' source address from `checks.source_addresses` or `addresses` in the \
        director's `agent.toml`; not for `command`, `file` and `ping`").default("as routed");
    Key::new("fwmark", Kind::Number(&MARK), "Firewall mark of the probes; not for `command`, `file` and `ping`")
        => fwmark.omit_default();
    Key::new("interval", Kind::Duration(&INTERVAL), "Time between probes; keepalived's `delay_loop`")
        .defaults_to(literal!("6s")) => interval;
    Key::new("timeout", Kind::Duration(&TIMEOUT), "Timeout of a probe").defaults_to(literal!("3s"))
        .in_files("`3s`, or `5s` for `udp` without `reply`") => timeout;
    Key::new("retries", Kind::Number(&RETRIES),
        "Failed retries before a real server is down. `fall: N` means `retries: N-1`").defaults_to(literal!(3))
        .with_alternative(&Key::new("fall", Kind::Number(&FALL),
        "Consecutive failures before a real server is down; replaces `retries`")) => retries;
    Key::new("delay_before_retry", Kind::Duration(&RETRY_DELAY), "Time between a failed probe and its retry")
        .defaults_to(literal!("3s")) => delay_before_retry;
    Key::new("rise", Kind::Number(&RISE), "Consecutive successes before a real server is up again")
        .defaults_to(literal!(1)) => rise.omit_default();
    Key::new("host", Kind::Text("host name or address"),
        "`tls`, `http`, `https`, `grpc`, `grpcs`: Host header and SNI").default("the real server's address") => host;
    Key::new("verify", Kind::Boolean,
        "`tls`, `https`, `grpcs`: verify the certificate for `host` against the system's CAs")
        .defaults_to(literal!(true)) => verify.write_if(|it| it.kind.is_encrypted());
    Key::new("path", Kind::Text("path"), "`http`, `https`: path and query. Characters such as `<` are sent percent-encoded").defaults_to(literal!("/"));
    Key::new("method", Kind::Word(&Method::KEYWORDS), "`http`, `https`: request method").defaults_to(literal!("get"));
    Key::new("http2", Kind::Boolean, "`http`, `https`: require HTTP/2").defaults_to(literal!(false));
    Key::new("headers", Kind::List(&Kind::Map(&headers::HEADER)), "`http`, `https`: up to 16 request headers")
        .up_to(16);
    Key::new("status", Kind::List(&Kind::Range), "`http`, `https`: healthy status codes. Redirects are not followed")
        .up_to(1000)
        .default("200-299");
    Key::new("body", Kind::Text("regular expression"),
        "`http`, `https`: regular expression that must match in the first 1 MiB of the body");
    Key::new("digest", Kind::Text("32 hexadecimal digits"),
        "`http`, `https`: MD5 sum of the body, as from keepalived's `genhash`");
    Key::new("command", Kind::Text("name"), "Name of a script in each director's `agent.toml`")
        .default("required with `command`");
    Key::new("dynamic", Kind::Boolean,
        "`command`: the exit status sets the weight. At most one such check per pool; not with `by: both`")
        .defaults_to(literal!(false)) => dynamic.omit_default();
    Key::new("file", Kind::Text("absolute path"),
        "`file`: file to read. The check passes if the file is missing or contains 0").default("required with `file`");
    Key::new("name", Kind::Text("DNS name"),
        "`dns`: name to query. An authoritative server refuses `.`; use one of its zones").defaults_to(literal!("."));
    Key::new("record", Kind::Word(&RecordType::KEYWORDS), "`dns`: record type").defaults_to(literal!("soa"));
    Key::new("helo", Kind::Text("host name"), "`smtp`: name in `HELO`").default("the director's address") => helo;
    Key::new("payload", Kind::Text("text, or hex such as `'0x0a1b'`"), "`udp`: datagram to send")
        .default("a line feed");
    Key::new("reply", Kind::Text("as `payload`"),
        "`udp`: expected start of the reply. `X` matches any hex digit, and an empty string any reply");
    Key::new("service", Kind::Text("name"), "`grpc`, `grpcs`: service to check").default("the whole server") => service;
}

enum_fields!(Through, By);

/// Decides whether a kind of health check accepts a given key.
type KindPredicate = fn(CheckKind) -> bool;

const KIND_SPECIFIC_KEYS: [(&str, KindPredicate); 23] = [
    ("port", CheckKind::has_port),
    ("through", CheckKind::connects),
    ("by", |kind| !matches!(kind, CheckKind::Ping)),
    ("source", CheckKind::sends_to_port),
    ("fwmark", CheckKind::sends_to_port),
    ("host", CheckKind::has_host),
    ("verify", CheckKind::is_encrypted),
    ("path", CheckKind::is_http),
    ("method", CheckKind::is_http),
    ("http2", CheckKind::is_http),
    ("headers", CheckKind::is_http),
    ("status", CheckKind::is_http),
    ("body", CheckKind::is_http),
    ("digest", CheckKind::is_http),
    ("command", |kind| matches!(kind, CheckKind::Command)),
    ("dynamic", |kind| matches!(kind, CheckKind::Command)),
    ("file", |kind| matches!(kind, CheckKind::File)),
    ("name", |kind| matches!(kind, CheckKind::Dns)),
    ("record", |kind| matches!(kind, CheckKind::Dns)),
    ("helo", |kind| matches!(kind, CheckKind::Smtp)),
    ("payload", |kind| matches!(kind, CheckKind::Udp)),
    ("reply", |kind| matches!(kind, CheckKind::Udp)),
    ("service", CheckKind::is_grpc),
];

/// Valid timeouts of a probe.
pub const TIMEOUT: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_mins(1);

/// Valid delays between a failed probe and its retry.
pub const RETRY_DELAY: RangeInclusive<Duration> =
    Duration::from_millis(10)..=Duration::from_hours(1);

/// Valid numbers of retries after a failed probe.
pub const RETRIES: RangeInclusive<u64> = 0..=100;

/// Valid numbers of consecutive failures before a real server is down.
const FALL: RangeInclusive<u64> = 1..=*RETRIES.end() + 1;

/// Valid numbers of consecutive successes before a real server is up.
const RISE: RangeInclusive<u64> = 1..=100;

/// Valid host name lengths in characters (RFC 1035).
const HOST_NAME_LEN: RangeInclusive<usize> = 1..=253;

const GRPC_SERVICE_NAME_LEN: RangeInclusive<usize> = 1..=200;

/// Reads a health check. Converts `fall: N` (N consecutive failures, as in `HAProxy`) to `retries: N-1`.
pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Check {
    let Value::Map(entries) = at.value else { return read_check_without_fall(at, faults) };
    let Some((_, fall)) = entries.iter().find(|(key, _)| key == "fall") else {
        return read_check_without_fall(at, faults);
    };
    let path = format!("{}.fall", at.path);
    if entries.iter().any(|(key, _)| key == "retries") {
        faults.hint(&path, "cannot be combined with `retries`", "`fall: 3` is `retries: 2`");
    }
    let fall: u32 = number(&FALL)(At { path, value: fall }, faults);
    let without_fall =
        Value::Map(entries.iter().filter(|(key, _)| key != "fall").cloned().collect());
    Check {
        retries: fall.saturating_sub(1),
        ..read_check_without_fall(At { path: at.path, value: &without_fall }, faults)
    }
}

fn read_check_without_fall(at: At<'_>, faults: &mut Faults) -> Check {
    let mut map = Map::open(at, &CHECK, faults);
    let parsed_kind =
        map.required("kind", |at, faults| read_keyword(at, faults, &CheckKind::KEYWORDS)).flatten();
    let kind = parsed_kind.unwrap_or(CheckKind::Tcp);
    if parsed_kind.is_some() {
        reject_keys_of_other_kinds(&mut map, kind);
    }
    let default = Check::new(kind);
    let bound_fields = SETTINGS.read(&mut map);
    Check {
        only: map.list("only", read_real_server_address).into_iter().flatten().collect(),
        source: map.optional("source", network).flatten(),
        page: default.page.map(|default| http_get::read(&mut map, default)),
        command: (kind == CheckKind::Command).then(|| map.required("command", string)).flatten(),
        file: (kind == CheckKind::File).then(|| map.required("file", string)).flatten(),
        lookup: default.lookup.map(|default| dns::read(&mut map, default)),
        exchange: default.exchange.map(|default| udp::read(&mut map, default)),
        kind,
        ..bound_fields
    }
}

fn read_real_server_address(at: At<'_>, faults: &mut Faults) -> Option<SocketAddr> {
    let path = at.path.clone();
    let input = string(at, faults);
    let parsed = input.parse().ok();
    if parsed.is_none() && !input.is_empty() {
        faults.add(&path, format!("invalid real server {input:?}: expected ADDRESS:PORT"));
    }
    parsed
}

fn reject_keys_of_other_kinds(map: &mut Map<'_, '_>, kind: CheckKind) {
    for (key, applies_to) in KIND_SPECIFIC_KEYS {
        if map.contains_key(key) && !applies_to(kind) {
            let kinds = CheckKind::ALL.into_iter().filter(|kind| applies_to(*kind));
            let mut names: Vec<String> = kinds.map(|kind| format!("`{}`", kind.name())).collect();
            let last = names.pop().unwrap_or_default();
            let names =
                if names.is_empty() { last } else { format!("{} and {last}", names.join(", ")) };
            map.reject_key(key, &format!("only valid for checks of kind {names}"), "remove it");
        }
    }
}

pub(super) fn write(check: &Check) -> Value {
    let page = check.page.as_ref();
    SETTINGS.write(
        check,
        [
            Some(check.kind.name().into()),
            (!check.only.is_empty())
                .then(|| write_list(&check.only, |address| address.to_string().into())),
            check.source.map(|network| network.to_string().into()),
            page.map(|page| page.path.as_str().into()),
            page.map(|page| page.method.name().into()),
            page.filter(|page| page.http2).map(|_| Value::Bool(true)),
            page.and_then(headers::write),
            page.map(http_get::write_status),
            page.and_then(|page| page.body.as_deref()).map(Into::into),
            page.and_then(|page| page.digest.as_deref()).map(Into::into),
            check.command.as_deref().map(Into::into),
            check.file.as_deref().map(Into::into),
            check.lookup.as_ref().map(|lookup| lookup.name.as_str().into()),
            check.lookup.as_ref().map(|lookup| lookup.record.name().into()),
            check.exchange.as_ref().map(|exchange| exchange.payload.as_str().into()),
            check.exchange.as_ref().and_then(|exchange| exchange.reply.as_deref()).map(Into::into),
        ],
    )
}

pub(super) fn validate(path: &str, check: &Check, findings: &mut Findings) {
    if check.through == Through::Vip && check.by == By::Agent {
        findings
            .add(
                format!("{path}.through"),
                "cannot be combined with `by: agent`: the real server's agent always probes locally",
            )
            .hint("remove it: the agent checks locally that its machine has the VIP");
    }
    for (key, is_set) in [("source", check.source.is_some()), ("fwmark", check.fwmark.is_some())] {
        if is_set && check.through == Through::Vip {
            let message = "not valid with `through: vip`, which sends probes along the path of client packets";
            findings.add(format!("{path}.{key}"), message).hint("remove it");
        }
    }
    SETTINGS.validate(path, check, findings);
    if let Some(host) = &check.host {
        let hint =
            "use only the name, such as `www.example.org`; `port` and `path` are separate keys";
        validate_host_name(&format!("{path}.host"), host, hint, findings);
    }
    if let Some(helo) = &check.helo {
        let hint = "use a name such as `lvs.example.org`; the default is the director's address";
        validate_host_name(&format!("{path}.helo"), helo, hint, findings);
    }
    if let Some(page) = &check.page {
        http_get::validate(path, page, findings);
        headers::validate(path, &page.headers, findings);
        if page.http2 && check.host_header().is_some() {
            findings
                .add(format!("{path}.headers"), "HTTP/2 has no `Host` header")
                .hint("use `check.host`");
        }
    }
    if let Some(command) = &check.command {
        findings.validate_name(&format!("{path}.command"), command);
    }
    if check.dynamic && check.by == By::Both {
        findings
            .add(format!("{path}.dynamic"), "cannot be combined with `by: both`: only one side, the director or the real server's agent, can set the weight")
            .hint("use `by: director` or `by: agent`");
    }
    if let Some(file) = &check.file {
        validate_file_path(&format!("{path}.file"), file, findings);
    }
    if let Some(lookup) = &check.lookup {
        dns::validate(path, lookup, findings);
    }
    if let Some(exchange) = &check.exchange {
        udp::validate(path, exchange, findings);
    }
    if let Some(service) = &check.service {
        let path = format!("{path}.service");
        if !GRPC_SERVICE_NAME_LEN.contains(&service.len()) {
            findings.report_length(&path, service.len(), "characters", &GRPC_SERVICE_NAME_LEN);
        } else if !service.chars().all(|c| c.is_ascii_graphic()) {
            findings
                .add(path, format!("invalid gRPC service name {service:?}"))
                .hint("use the full name, such as `shop.v1.Orders`");
        }
    }
}

/// Validates a host name. An IP address is accepted too.
fn validate_host_name(path: &str, host: &str, hint: &str, findings: &mut Findings) {
    let is_valid_char = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if !HOST_NAME_LEN.contains(&host.len()) {
        findings.report_length(path, host.len(), "characters", &HOST_NAME_LEN);
    } else if host.parse::<IpAddr>().is_err() && !host.chars().all(is_valid_char) {
        findings.add(path.to_owned(), format!("invalid host name {host:?}")).hint(hint);
    }
}

pub(super) fn diff(old: &Check, new: &Check, difference: &mut Difference) {
    difference.compare_field("check.kind", old.kind.name(), new.kind.name());
    SETTINGS.diff_keys("check.", "port", (old, new), difference);
    difference.compare_field("check.only", format_list(&old.only), format_list(&new.only));
    SETTINGS.diff_keys("check.", "through by", (old, new), difference);
    let network = |check: &Check| check.source.map_or_default(|it| it.to_string());
    difference.compare_field("check.source", network(old), network(new));
    difference.compare_field("check.fwmark", old.fwmark.unwrap_or(0), new.fwmark.unwrap_or(0));
    let keys = "interval timeout delay_before_retry retries rise host";
    SETTINGS.diff_keys("check.", keys, (old, new), difference);
    difference.compare_by("check.command", old, new, |it| it.command.clone().unwrap_or_default());
    difference.compare_by("check.file", old, new, |it| it.file.clone().unwrap_or_default());
    SETTINGS.diff_keys("check.", "helo service verify dynamic", (old, new), difference);
    let page = |check: &Check| check.page.clone().unwrap_or_default();
    http_get::diff(&page(old), &page(new), difference);
    headers::diff(&page(old), &page(new), difference);
    let lookup = |check: &Check| check.lookup.clone().unwrap_or_default();
    dns::diff(&lookup(old), &lookup(new), difference);
    let exchange = |check: &Check| check.exchange.clone().unwrap_or_default();
    udp::diff(&exchange(old), &exchange(new), difference);
}
