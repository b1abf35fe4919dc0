//! `fleet.publish`: the registries in which the fleet publishes its services.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::discovery::{
    etcd, format_dns_server, read_dns_server, validate_dns_name, validate_dns_server,
    validate_file_path, validate_http_endpoint, validate_tags,
};
use super::grammar::{
    At, Difference, Faults, Findings, Map, Object, PLACEHOLDER_ADDRESS, Value, duration,
    list_clause, optional_clause, string, write_duration, write_list, write_object,
};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{Key, Kind, literal};
use crate::document::secrets::registry_name;
use crate::document::tls;
use crate::model::{ConsulAgent, DnsZone, Document, Publication, Registry, text};

#[rustfmt::skip]
pub(crate) const PUBLICATION: Object = Object { name: "Publication", planned: &[], keys: &[
    Key::new("consul", Kind::Map(&CONSUL_AGENT), "Publish through a Consul agent"),
    Key::new("dns", Kind::Map(&DNS_ZONE), "Publish with dynamic DNS updates"),
    Key::new("etcd", Kind::Map(&etcd::ETCD_SOURCE), "Publish as etcd keys below `prefix`"),
    Key::new("services", Kind::List(&Kind::Name), "Services to publish").up_to(100_000).default("all"),
    Key::new("ttl", Kind::Duration(&TTL),
        "Time after which published entries expire if the fleet stops renewing them. In DNS, the record TTL")
        .defaults_to(literal!("30s")),
] };

settings! { CONSUL_AGENT, CONSUL_SETTINGS: ConsulAgent { tls }
    Key::new("url", Kind::Text("URL"), "Consul's HTTP API, as the leader reaches it")
        .defaults_to(literal!("http://127.0.0.1:8500")) => url;
    Key::new("tags", Kind::List(&Kind::Text("tag")), "Tags for each service").up_to(1000) => tags;
    Key::new("token_file", Kind::SecretFile, "File containing a Consul ACL token with `service:write`") => token_file;
    keys::VERIFY => verify.write_if(|it| it.url.starts_with("https:"));
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

#[rustfmt::skip]
pub(crate) const DNS_ZONE: Object = Object { name: "DnsZone", planned: &[], keys: &[
    Key::new("zone", Kind::Text("DNS name"), "A zone that accepts updates").required(),
    Key::new("server", Kind::Text("`ADDRESS` or `ADDRESS:PORT`"), "The zone's primary server").required(),
    Key::new("key_file", Kind::SecretFile, "File containing the TSIG key, in the format of `dig -y`"),
] };

/// Valid numbers of registries. Each runs in its own task.
const REGISTRY_COUNT: RangeInclusive<usize> = 0..=16;

/// Valid TTLs of published entries. With a shorter TTL, entries would expire during a leader change, before the new
/// leader renews them.
const TTL: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_hours(1);

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> Publication {
    let path = at.path.clone();
    let is_map = matches!(at.value, Value::Map(_));
    let mut map = Map::open(at, &PUBLICATION, faults);
    let consul = map.optional("consul", read_consul).map(Registry::Consul);
    let dns = map.optional("dns", read_dns).map(Registry::Dns);
    let etcd = map.optional("etcd", etcd::read).map(Registry::Etcd);
    let services = map.list("services", string);
    let ttl = map.optional("ttl", duration).unwrap_or(Publication::TTL);
    let mut registries = [consul, dns, etcd].into_iter().flatten();
    let registry = registries.next();
    if is_map && (registry.is_none() || registries.next().is_some()) {
        let hint = "use `consul`, `dns` or `etcd`; each registry is a separate list item";
        faults.hint(&path, "expected exactly one registry", hint);
    }
    let placeholder = || Registry::Consul(ConsulAgent::default());
    Publication { registry: registry.unwrap_or_else(placeholder), services, ttl }
}

fn read_consul(at: At<'_>, faults: &mut Faults) -> ConsulAgent {
    let mut map = Map::open(at, &CONSUL_AGENT, faults);
    let bound_fields = CONSUL_SETTINGS.read(&mut map);
    ConsulAgent { tls: tls::read(&mut map), ..bound_fields }
}

fn read_dns(at: At<'_>, faults: &mut Faults) -> DnsZone {
    let mut map = Map::open(at, &DNS_ZONE, faults);
    let placeholder = || SocketAddr::new(PLACEHOLDER_ADDRESS, 53);
    DnsZone {
        zone: map.required("zone", string).unwrap_or_default(),
        server: map.required("server", read_dns_server).unwrap_or_else(placeholder),
        key_file: map.optional("key_file", string),
    }
}

pub(super) fn write(publication: &Publication) -> Value {
    let registry = match &publication.registry {
        Registry::Consul(agent) => CONSUL_SETTINGS.write(agent, tls::write(&agent.tls)),
        Registry::Dns(DnsZone { zone, server, key_file }) => {
            let server = Value::from(format_dns_server(*server));
            let key_file = key_file.as_deref().map(Value::from);
            write_object(&DNS_ZONE, [Some(zone.as_str().into()), Some(server), key_file])
        }
        Registry::Etcd(source) => etcd::write(source),
    };
    let registry_if = |key: &str| (key == publication.registry.name()).then(|| registry.clone());
    let services = &publication.services;
    write_object(
        &PUBLICATION,
        [
            registry_if("consul"),
            registry_if("dns"),
            registry_if("etcd"),
            (!services.is_empty()).then(|| write_list(services, |name| name.as_str().into())),
            Some(write_duration(publication.ttl)),
        ],
    )
}

pub(super) fn validate(document: &Document, findings: &mut Findings) {
    let publications = &document.fleet.publish;
    findings.validate_count("fleet.publish", "registries", publications.len(), &REGISTRY_COUNT);
    if publications.len() > *REGISTRY_COUNT.end() {
        return;
    }
    let existing: BTreeSet<&String> = document.services.iter().map(|it| &it.name).collect();
    for (index, Publication { registry, services, ttl }) in publications.iter().enumerate() {
        let path = format!("fleet.publish[{index}]");
        validate_registry(&format!("{path}.{}", registry.name()), registry, findings);
        if publications[..index].iter().any(|other| other.registry.is_same_as(registry)) {
            findings.add(path.clone(), format!("{} is listed twice", registry_name(registry)));
        }
        findings.validate_duration(&format!("{path}.ttl"), *ttl, &TTL);
        let mut seen = BTreeSet::new();
        for (service_index, service) in services.iter().enumerate() {
            let path = format!("{path}.services[{service_index}]");
            if !seen.insert(service) {
                findings.add(path, format!("{service} is listed twice"));
            } else if !existing.contains(service) {
                let names = document.services.iter().map(|service| service.name.as_str());
                findings.report_dangling_reference(&path, "service", service, names, "services");
            }
        }
    }
}

fn validate_registry(path: &str, registry: &Registry, findings: &mut Findings) {
    match registry {
        Registry::Consul(ConsulAgent { url, tags, token_file, verify, tls }) => {
            validate_http_endpoint(path, url, token_file.as_deref(), *verify, findings);
            tls::validate(path, tls, url.starts_with("https:"), *verify, findings);
            validate_tags(path, tags, findings);
        }
        Registry::Dns(zone) => {
            validate_dns_name(&format!("{path}.zone"), &zone.zone, findings);
            validate_dns_server(&format!("{path}.server"), zone.server, findings);
            if let Some(file) = &zone.key_file {
                validate_file_path(&format!("{path}.key_file"), file, findings);
            }
        }
        Registry::Etcd(source) => etcd::validate(path, source, findings),
    }
}

pub(super) fn diff(old: &[Publication], new: &[Publication], difference: &mut Difference) {
    let describe_all =
        |publications: &[Publication]| publications.iter().map(describe).collect::<Vec<_>>();
    difference.compare_list("publish", &describe_all(old), &describe_all(new), Clone::clone);
}

/// Formats all fields of a publication as one line.
fn describe(publication: &Publication) -> String {
    let Publication { registry, services, ttl } = publication;
    let registry = match registry {
        Registry::Consul(ConsulAgent { tags, token_file, verify, tls, .. }) => {
            let tags = list_clause("tagged", tags);
            let token = optional_clause("with the token in", token_file.as_deref());
            format!("{}{tags}{token}{}", registry.description(), tls::describe(tls, *verify))
        }
        Registry::Dns(DnsZone { key_file, .. }) => {
            registry.description() + &optional_clause("with the key in", key_file.as_deref())
        }
        Registry::Etcd(source) => etcd::describe(source),
    };
    let services = list_clause("services", services);
    format!("{registry}{services} for {}", text::duration(*ttl))
}
