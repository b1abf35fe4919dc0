//! Conversions for `fleet.publish`.

use lvsmesh_core::model::{Publication, Registry};

use super::field_values::to_millis;
use crate::v1;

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
