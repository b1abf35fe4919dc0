//! A pool's `discovery` key: dynamic sources of real servers.

pub(super) mod common;
mod consul;
pub(super) mod dns;
pub(super) mod etcd;
mod kubernetes;
mod nacos;

use std::ops::RangeInclusive;
use std::time::Duration;

use super::grammar::limits::INTERVAL;
use super::grammar::{
    At, Faults, Findings, Map, Object, Value, duration, optional_clause, write_duration,
    write_object,
};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::document::tls;
use crate::model::{Discovery, DnsSource, FileSource, Guard, HttpSource, text};
use common::DEFAULT_POLL_INTERVAL;
pub use common::is_url;
pub(super) use common::{validate_file_path, validate_http_endpoint, validate_tags};
pub(super) use dns::{format_dns_server, read_dns_server, validate_dns_name, validate_dns_server};

#[rustfmt::skip]
pub(crate) const DISCOVERY: Object = Object { name: "Discovery", planned: &[], keys: &[
    Key::new("file", Kind::Map(&FILE_SOURCE), "A file in Prometheus' `file_sd` format, with up to 500,000 real servers"),
    Key::new("dns", Kind::Map(&dns::DNS_SOURCE), "DNS records"),
    Key::new("http", Kind::Map(&HTTP_SOURCE), "An endpoint in Prometheus' `http_sd` format"),
    Key::new("consul", Kind::Map(&consul::CONSUL_SOURCE), "Instances of a Consul service"),
    Key::new("etcd", Kind::Map(&etcd::ETCD_SOURCE), "Keys in etcd"),
    Key::new("push", Kind::Map(&PUSH_SOURCE), "Set to `{}` to let a gRPC client supply the real servers through `SyncPool`"),
    Key::new("kubernetes", Kind::Map(&kubernetes::KUBERNETES_SOURCE), "EndpointSlices of a Kubernetes service"),
    Key::new("nacos", Kind::Map(&nacos::NACOS_SOURCE), "Enabled instances of a Nacos service"),
    Key::new("hold_back", Kind::Duration(&HOLD_BACK_DELAY),
        "Delay of the removals if a result shrinks the pool by more than half")
        .defaults_to(literal!("30s")),
    Key::new("drain", Kind::Duration(&DRAIN_TIMEOUT),
        "How long a removed real server keeps its established connections. By default, a persistent service does not \
        wait").defaults_to(literal!("5m")),
] };

settings! { FILE_SOURCE, FILE_SETTINGS: FileSource {}
    Key::new("path", Kind::Text("absolute path"),
        "File on the directors that lists the real servers. The leader watches it").required() => path;
    Key::new("interval", Kind::Duration(&INTERVAL), "Maximum time between reads of the file")
        .defaults_to(literal!("5s")) => interval;
}

settings! { HTTP_SOURCE, HTTP_SETTINGS: HttpSource { tls, interval }
    Key::new("url", Kind::Text("URL"), "The endpoint").required() => url;
    keys::TOKEN_FILE => token_file;
    keys::VERIFY => verify.write_if(|it| it.url.starts_with("https:"));
    keys::POLL_INTERVAL;
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

/// `discovery.push`, which has no keys.
#[rustfmt::skip]
pub(crate) const PUSH_SOURCE: Object = Object { name: "PushSource", planned: &[], keys: &[
] };

/// Valid delays before accepting a discovery result that shrinks the pool by more than half.
const HOLD_BACK_DELAY: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_hours(1);

/// Valid times for which a real server keeps its connections after it disappears from discovery.
const DRAIN_TIMEOUT: RangeInclusive<Duration> = Duration::ZERO..=Duration::from_hours(24);

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Option<(Discovery, Guard)> {
    let path = at.path.clone();
    let is_map = matches!(at.value, Value::Map(_));
    let mut map = Map::open(at, &DISCOVERY, faults);
    let file =
        map.optional("file", |at, faults| Discovery::File(FILE_SETTINGS.read_map(at, faults)));
    let dns = map.optional("dns", dns::read).map(Discovery::Dns);
    let http = map.optional("http", read_http).map(Discovery::Http);
    let consul = map.optional("consul", consul::read).map(Discovery::Consul);
    let etcd = map.optional("etcd", etcd::read).map(Discovery::Etcd);
    let kubernetes = map.optional("kubernetes", kubernetes::read).map(Discovery::Kubernetes);
    let nacos = map.optional("nacos", nacos::read).map(Discovery::Nacos);
    let push = map.optional("push", |at, faults| drop(Map::open(at, &PUSH_SOURCE, faults)));
    let push = push.map(|()| Discovery::Push);
    let default = Guard::default();
    let guard = Guard {
        hold_back: map.optional("hold_back", duration).unwrap_or(default.hold_back),
        drain: map.optional("drain", duration).unwrap_or(default.drain),
    };
    let mut sources =
        [file, dns, http, consul, etcd, push, kubernetes, nacos].into_iter().flatten();
    let source = sources.next();
    if is_map && (source.is_none() || sources.next().is_some()) {
        let hint = "use `file`, `dns`, `http`, `consul`, `etcd`, `kubernetes`, `nacos` or `push`";
        faults.hint(&path, "expected exactly one discovery source", hint);
    }
    source.map(|source| (source, guard))
}

fn read_http(at: At<'_>, faults: &mut Faults) -> HttpSource {
    let mut map = Map::open(at, &HTTP_SOURCE, faults);
    let bound_fields = HTTP_SETTINGS.read(&mut map);
    HttpSource {
        tls: tls::read(&mut map),
        interval: map.optional("interval", duration).unwrap_or(DEFAULT_POLL_INTERVAL),
        ..bound_fields
    }
}

pub(super) fn write(discovery: &Discovery, guard: Guard) -> Value {
    let source = match discovery {
        Discovery::File(file) => FILE_SETTINGS.write(file, []),
        Discovery::Dns(dns) => dns::write(dns),
        Discovery::Http(http) => write_http(http),
        Discovery::Consul(consul) => consul::write(consul),
        Discovery::Etcd(etcd) => etcd::write(etcd),
        Discovery::Kubernetes(kubernetes) => kubernetes::write(kubernetes),
        Discovery::Nacos(nacos) => nacos::write(nacos),
        Discovery::Push => write_object(&PUSH_SOURCE, []),
    };
    // Omit these keys at their defaults.
    let unless_default =
        |value: Duration, default| (value != default).then(|| write_duration(value));
    let default = Guard::default();
    let values: [_; DISCOVERY.keys.len()] =
        std::array::from_fn(|index| match DISCOVERY.keys[index].name {
            "hold_back" => unless_default(guard.hold_back, default.hold_back),
            "drain" => unless_default(guard.drain, default.drain),
            key => (key == discovery.name()).then(|| source.clone()),
        });
    write_object(&DISCOVERY, values)
}

fn write_http(http: &HttpSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&http.tls);
    HTTP_SETTINGS.write(http, [Some(write_duration(http.interval)), ca_file, cert_file, key_file])
}

pub(super) fn validate(path: &str, discovery: &Discovery, guard: Guard, findings: &mut Findings) {
    findings.validate_duration(&format!("{path}.hold_back"), guard.hold_back, &HOLD_BACK_DELAY);
    findings.validate_duration(&format!("{path}.drain"), guard.drain, &DRAIN_TIMEOUT);
    match discovery {
        Discovery::File(file) => {
            let path = format!("{path}.file");
            validate_file_path(&format!("{path}.path"), &file.path, findings);
            findings.validate_duration(&format!("{path}.interval"), file.interval, &INTERVAL);
        }
        Discovery::Dns(dns) => dns::validate(&format!("{path}.dns"), dns, findings),
        Discovery::Http(http) => validate_http(&format!("{path}.http"), http, findings),
        Discovery::Consul(consul) => consul::validate(&format!("{path}.consul"), consul, findings),
        Discovery::Etcd(etcd) => etcd::validate(&format!("{path}.etcd"), etcd, findings),
        Discovery::Kubernetes(kubernetes) => {
            kubernetes::validate(&format!("{path}.kubernetes"), kubernetes, findings);
        }
        Discovery::Nacos(nacos) => nacos::validate(&format!("{path}.nacos"), nacos, findings),
        Discovery::Push => {}
    }
}

/// Returns the port that a discovery source sets for all its real servers, with the name of its key (`dns.port`).
/// `None` if each real server is discovered with its own port.
pub(super) const fn fixed_port(discovery: &Discovery) -> Option<(&'static str, u16)> {
    match discovery {
        Discovery::Dns(DnsSource { port: Some(port), .. }) => Some(("dns.port", *port)),
        Discovery::Dns(_)
        | Discovery::File(_)
        | Discovery::Http(_)
        | Discovery::Consul(_)
        | Discovery::Etcd(_)
        | Discovery::Kubernetes(_)
        | Discovery::Nacos(_)
        | Discovery::Push => None,
    }
}

fn validate_http(path: &str, http: &HttpSource, findings: &mut Findings) {
    validate_http_endpoint(path, &http.url, http.token_file.as_deref(), http.verify, findings);
    tls::validate(path, &http.tls, http.url.starts_with("https:"), http.verify, findings);
    findings.validate_duration(&format!("{path}.interval"), http.interval, &INTERVAL);
}

/// Formats all fields of a discovery source as one line.
pub(super) fn describe(source: &Discovery) -> String {
    match source {
        Discovery::File(file) => {
            format!("file {} every {}", file.path, text::duration(file.interval))
        }
        Discovery::Http(http) => {
            let token = optional_clause("with the token in", http.token_file.as_deref());
            let tls = tls::describe(&http.tls, http.verify);
            format!("http {}{token}{tls} every {}", http.url, text::duration(http.interval))
        }
        Discovery::Dns(source) => dns::describe(source),
        Discovery::Consul(source) => consul::describe(source),
        Discovery::Etcd(source) => etcd::describe(source),
        Discovery::Kubernetes(source) => kubernetes::describe(source),
        Discovery::Nacos(source) => nacos::describe(source),
        Discovery::Push => "a SyncPool client".to_owned(),
    }
}
