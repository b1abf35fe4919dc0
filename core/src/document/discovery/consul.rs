//! `discovery.consul`: instances of a Consul service.

use super::common::{validate_http_endpoint, validate_identifier, validate_tags};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value, list_clause, optional_clause};
use crate::document::grammar::{Key, Kind, literal};
use crate::document::tls;
use crate::model::ConsulSource;

settings! {
    CONSUL_SOURCE, SETTINGS: ConsulSource { tls }
    Key::new("service", Kind::Text("name"), "Service name").required() => service;
    Key::new("url", Kind::Text("URL"), "Consul's HTTP API, as the leader reaches it")
        .defaults_to(literal!("http://127.0.0.1:8500")) => url;
    Key::new("datacenter", Kind::Text("name"), "Datacenter").default("the Consul agent's") => datacenter;
    Key::new("tags", Kind::List(&Kind::Text("tag")), "An instance must have all of these tags").up_to(1000) => tags;
    Key::new("token_file", Kind::SecretFile, "File containing a Consul ACL token with `service:read` and `node:read`")
        => token_file;
    keys::VERIFY => verify.write_if(|it| it.url.starts_with("https:"));
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> ConsulSource {
    let mut map = Map::open(at, &CONSUL_SOURCE, faults);
    let bound_fields = SETTINGS.read(&mut map);
    ConsulSource { tls: tls::read(&mut map), ..bound_fields }
}

pub(super) fn write(consul: &ConsulSource) -> Value {
    SETTINGS.write(consul, tls::write(&consul.tls))
}

pub(super) fn validate(path: &str, consul: &ConsulSource, findings: &mut Findings) {
    let ConsulSource { service, url, datacenter, tags, token_file, verify, tls } = consul;
    validate_identifier(&format!("{path}.service"), service, findings);
    if let Some(datacenter) = datacenter {
        validate_identifier(&format!("{path}.datacenter"), datacenter, findings);
    }
    validate_tags(path, tags, findings);
    validate_http_endpoint(path, url, token_file.as_deref(), *verify, findings);
    tls::validate(path, tls, url.starts_with("https:"), *verify, findings);
}

/// Formats all fields of the source as one line.
pub(super) fn describe(consul: &ConsulSource) -> String {
    let datacenter = optional_clause("in", consul.datacenter.as_deref());
    let tags = list_clause("tagged", &consul.tags);
    let token = optional_clause("with the token in", consul.token_file.as_deref());
    let tls = tls::describe(&consul.tls, consul.verify);
    format!("consul {} at {}{datacenter}{tags}{token}{tls}", consul.service, consul.url)
}
