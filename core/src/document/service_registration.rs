//! `fleet.publish`: the registries in which others find the fleet's services.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::discovery::{
    asked_for, dns_name, etcd, file_path, page, read_server, server_rule, shown_server,
};
use super::grammar::{
    At, Difference, Faults, Findings, Map, NO_ADDRESS, Object, Value, boolean, duration, names,
    object, span, string, values,
};
use crate::document::grammar::keys;
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::{
    ConsulAgent, ConsulSource, DnsZone, Document, EtcdSource, Publication, Registry, text,
};

#[rustfmt::skip]
pub(crate) const PUBLICATION: Object = Object { name: "Publication", planned: &[], keys: &[
    Key::new("consul", Kind::Map(&CONSUL_AGENT), "Publish through a Consul agent"),
    Key::new("dns", Kind::Map(&DNS_ZONE), "Publish with dynamic DNS updates"),
    Key::new("etcd", Kind::Map(&etcd::ETCD_SOURCE), "Publish as etcd keys below `prefix`"),
    Key::new("services", Kind::List(&Kind::Name), "Services to publish").default("all"),
    Key::new("ttl", Kind::Duration(&TTL), "Time after which published entries expire if the fleet stops renewing them. In DNS, the record TTL").default("`30s`"),
] };

/// `fleet.publish[].consul`.
#[rustfmt::skip]
pub(crate) const CONSUL_AGENT: Object = Object { name: "ConsulAgent", planned: &[], keys: &[
    Key::new("url", Kind::Text("URL"), "Consul's HTTP API, as the leader reaches it").default("`http://127.0.0.1:8500`"),
    Key::new("tags", Kind::List(&Kind::Text("tag")), "Tags for each service"),
    Key::new("token_file", Kind::SecretFile, "File containing a Consul ACL token with `service:write`"),
    keys::VERIFY,
    keys::CA_FILE,
    keys::CERT_FILE,
    keys::KEY_FILE,
] };

/// `fleet.publish[].dns`.
#[rustfmt::skip]
pub(crate) const DNS_ZONE: Object = Object { name: "DnsZone", planned: &[], keys: &[
    Key::new("zone", Kind::Text("DNS name"), "A zone that accepts updates").required(),
    Key::new("server", Kind::Text("`ADDRESS` or `ADDRESS:PORT`"), "The zone's primary server").required(),
    Key::new("key_file", Kind::SecretFile, "File containing the TSIG key, in the format of `dig -y`"),
] };

/// Registries: each has a task of its own.
const REGISTRIES: RangeInclusive<usize> = 0..=16;

/// Shorter, and a leader that is replaced would be gone from the registry before the next one speaks.
const TTL: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(3600);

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
    // The document is refused without one.
    let nowhere = || Registry::Consul(ConsulAgent::default());
    Publication { registry: registry.unwrap_or_else(nowhere), services, ttl }
}

fn read_consul(at: At<'_>, faults: &mut Faults) -> ConsulAgent {
    let mut map = Map::open(at, &CONSUL_AGENT, faults);
    ConsulAgent {
        url: map.optional("url", string).unwrap_or_else(|| ConsulSource::URL.to_owned()),
        tags: map.list("tags", string),
        token_file: map.optional("token_file", string),
        verify: map.optional("verify", boolean).unwrap_or(true),
        tls: tls::read(&mut map),
    }
}

fn read_dns(at: At<'_>, faults: &mut Faults) -> DnsZone {
    let mut map = Map::open(at, &DNS_ZONE, faults);
    let nobody = || SocketAddr::new(NO_ADDRESS, 53);
    DnsZone {
        zone: map.required("zone", string).unwrap_or_default(),
        server: map.required("server", read_server).unwrap_or_else(nobody),
        key_file: map.optional("key_file", string),
    }
}

pub(super) fn write(publication: &Publication) -> Value {
    let registry = match &publication.registry {
        Registry::Consul(agent) => {
            let [ca_file, cert_file, key_file] = tls::write(&agent.tls);
            object(
                &CONSUL_AGENT,
                [
                    Some(agent.url.as_str().into()),
                    Some(values(&agent.tags, |tag| tag.as_str().into())),
                    agent.token_file.as_deref().map(Into::into),
                    agent.url.starts_with("https:").then_some(Value::Bool(agent.verify)),
                    ca_file,
                    cert_file,
                    key_file,
                ],
            )
        }
        Registry::Dns(zone) => object(
            &DNS_ZONE,
            [
                Some(zone.zone.as_str().into()),
                Some(shown_server(zone.server).into()),
                zone.key_file.as_deref().map(Into::into),
            ],
        ),
        Registry::Etcd(source) => etcd::write(source),
    };
    let of = |key: &str| (key == publication.registry.name()).then(|| registry.clone());
    let services = &publication.services;
    object(
        &PUBLICATION,
        [
            of("consul"),
            of("dns"),
            of("etcd"),
            (!services.is_empty()).then(|| values(services, |name| name.as_str().into())),
            Some(span(publication.ttl)),
        ],
    )
}

pub(super) fn rules(document: &Document, found: &mut Findings) {
    let all = &document.fleet.publish;
    found.count("fleet.publish", "registries", all.len(), &REGISTRIES);
    for (index, Publication { registry, services, ttl }) in all.iter().enumerate() {
        let path = format!("fleet.publish[{index}]");
        registry_rules(&format!("{path}.{}", registry.name()), registry, found);
        if all[..index].iter().any(|other| other.registry.is_same_as(registry)) {
            found.add(path.clone(), format!("{} is listed twice", registry.description()));
        }
        found.span(&format!("{path}.ttl"), *ttl, &TTL);
        for (place, service) in services.iter().enumerate() {
            let path = format!("{path}.services[{place}]");
            if services[..place].contains(service) {
                found.add(path, format!("{service} is listed twice"));
            } else if !document.services.iter().any(|it| it.name == *service) {
                let known = document.services.iter().map(|service| service.name.as_str());
                found.dangling(&path, "service", service, known, "services");
            }
        }
    }
}

fn registry_rules(path: &str, registry: &Registry, found: &mut Findings) {
    match registry {
        Registry::Consul(agent) => {
            page(path, &agent.url, agent.token_file.as_deref(), agent.verify, found);
            tls::rules(path, &agent.tls, agent.url.starts_with("https:"), agent.verify, found);
            for (index, tag) in agent.tags.iter().enumerate() {
                let path = format!("{path}.tags[{index}]");
                asked_for(&path, tag, found);
                if agent.tags[..index].contains(tag) {
                    found.add(path, format!("{tag:?} is listed twice"));
                }
            }
        }
        Registry::Dns(zone) => {
            dns_name(&format!("{path}.zone"), &zone.zone, found);
            server_rule(&format!("{path}.server"), zone.server, found);
            if let Some(file) = &zone.key_file {
                file_path(&format!("{path}.key_file"), file, found);
            }
        }
        Registry::Etcd(source) => etcd::rules(path, source, found),
    }
}

pub(super) fn differences(old: &[Publication], new: &[Publication], difference: &mut Difference) {
    let told = |all: &[Publication]| all.iter().map(told).collect::<Vec<_>>();
    difference.list("publish", &told(old), &told(new), Clone::clone);
}

/// A publication in one line, every field of it.
fn told(publication: &Publication) -> String {
    let Publication { registry, services, ttl } = publication;
    let registry = match registry {
        Registry::Consul(ConsulAgent { tags, token_file, verify, tls, .. }) => {
            let tags =
                if tags.is_empty() { String::new() } else { format!(" tagged {}", names(tags)) };
            let token = token_file.as_ref();
            let token = token.map_or_else(String::new, |file| format!(" with the token in {file}"));
            let unverified = if *verify { "" } else { " unverified" };
            format!("{}{tags}{token}{}{unverified}", registry.description(), tls::told(tls))
        }
        Registry::Dns(DnsZone { key_file, .. }) => {
            let key = key_file.as_ref();
            let key = key.map_or_else(String::new, |file| format!(" with the key in {file}"));
            format!("{}{key}", registry.description())
        }
        Registry::Etcd(source @ EtcdSource { .. }) => etcd::told(source),
    };
    let services =
        if services.is_empty() { String::new() } else { format!(" services {}", names(services)) };
    format!("{registry}{services} for {}", text::duration(*ttl))
}
