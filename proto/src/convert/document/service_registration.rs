//! Conversions for `fleet.publish`.

use lvsmesh_core::document::Value;
use lvsmesh_core::model::{Publication, Registry};

use super::discovery::etcd_source_value;
use super::field_values::{
    duration_if_non_zero, map_value, string_if_non_empty, string_list, to_millis,
};
use crate::v1;

pub(super) fn to_value(wire: &v1::Publication) -> Value {
    use v1::publication::Registry;
    let consul = |agent: &v1::ConsulAgent| {
        map_value([
            ("url", string_if_non_empty(&agent.url)),
            ("tags", Some(string_list(&agent.tags))),
            ("token_file", string_if_non_empty(&agent.token_file)),
            ("verify", agent.verify.map(Value::Bool)),
            ("ca_file", string_if_non_empty(&agent.ca_file)),
            ("cert_file", string_if_non_empty(&agent.cert_file)),
            ("key_file", string_if_non_empty(&agent.key_file)),
        ])
    };
    let dns = |zone: &v1::DnsZone| {
        map_value([
            ("zone", string_if_non_empty(&zone.zone)),
            ("server", string_if_non_empty(&zone.server)),
            ("key_file", string_if_non_empty(&zone.key_file)),
        ])
    };
    let registry = match &wire.registry {
        Some(Registry::Consul(agent)) => ("consul", Some(consul(agent))),
        Some(Registry::Dns(zone)) => ("dns", Some(dns(zone))),
        Some(Registry::Etcd(source)) => ("etcd", Some(etcd_source_value(source))),
        None => ("consul", None),
    };
    map_value([
        registry,
        ("services", Some(string_list(&wire.services))),
        ("ttl", duration_if_non_zero(wire.ttl_ms)),
    ])
}

impl From<&Publication> for v1::Publication {
    fn from(publication: &Publication) -> Self {
        use v1::publication::Registry as Wire;
        let registry = match &publication.registry {
            Registry::Consul(agent) => Wire::Consul(v1::ConsulAgent {
                url: agent.url.clone(),
                tags: agent.tags.clone(),
                token_file: agent.token_file.clone().unwrap_or_default(),
                verify: (!agent.verify).then_some(false),
                ca_file: agent.tls.ca_file.clone().unwrap_or_default(),
                cert_file: agent.tls.cert_file.clone().unwrap_or_default(),
                key_file: agent.tls.key_file.clone().unwrap_or_default(),
            }),
            Registry::Dns(zone) => Wire::Dns(v1::DnsZone {
                zone: zone.zone.clone(),
                server: zone.server.to_string(),
                key_file: zone.key_file.clone().unwrap_or_default(),
            }),
            Registry::Etcd(source) => Wire::Etcd(source.into()),
        };
        Self {
            registry: Some(registry),
            services: publication.services.clone(),
            ttl_ms: to_millis(publication.ttl),
        }
    }
}
