//! Conversions for a pool's `discovery`.

use lvsmesh_core::model::{
    ConsulSource, Discovery, DnsRecord, DnsSource, EtcdSource, FileSource, Guard, HttpSource,
    KubernetesSource, NacosSource,
};

use super::field_values::to_millis;
use crate::v1;

impl From<(&Discovery, Guard)> for v1::Discovery {
    fn from((discovery, guard): (&Discovery, Guard)) -> Self {
        use v1::discovery::Source;
        let source = match discovery {
            Discovery::File(file) => Source::File(file.into()),
            Discovery::Dns(dns) => Source::Dns(dns.into()),
            Discovery::Http(http) => Source::Http(http.into()),
            Discovery::Consul(consul) => Source::Consul(consul.into()),
            Discovery::Etcd(etcd) => Source::Etcd(etcd.into()),
            Discovery::Kubernetes(kubernetes) => Source::Kubernetes(kubernetes.into()),
            Discovery::Nacos(nacos) => Source::Nacos(nacos.into()),
            Discovery::Push => Source::Push(v1::PushSource {}),
        };
        // The default is left unset, so that stored bytes and state hashes stay the same.
        let unless_default =
            |duration, defaults| (duration != defaults).then(|| to_millis(duration));
        let defaults = Guard::default();
        Self {
            source: Some(source),
            hold_back_ms: unless_default(guard.hold_back, defaults.hold_back),
            drain_ms: unless_default(guard.drain, defaults.drain),
        }
    }
}

impl From<&FileSource> for v1::FileSource {
    fn from(file: &FileSource) -> Self {
        Self { path: file.path.clone(), interval_ms: to_millis(file.interval) }
    }
}

impl From<&HttpSource> for v1::HttpSource {
    fn from(http: &HttpSource) -> Self {
        Self {
            url: http.url.clone(),
            token_file: http.token_file.clone().unwrap_or_default(),
            verify: (!http.verify).then_some(false),
            ca_file: http.tls.ca_file.clone().unwrap_or_default(),
            cert_file: http.tls.cert_file.clone().unwrap_or_default(),
            key_file: http.tls.key_file.clone().unwrap_or_default(),
            interval_ms: to_millis(http.interval),
        }
    }
}

impl From<&ConsulSource> for v1::ConsulSource {
    fn from(consul: &ConsulSource) -> Self {
        Self {
            service: consul.service.clone(),
            url: consul.url.clone(),
            datacenter: consul.datacenter.clone().unwrap_or_default(),
            tags: consul.tags.clone(),
            token_file: consul.token_file.clone().unwrap_or_default(),
            verify: (!consul.verify).then_some(false),
            ca_file: consul.tls.ca_file.clone().unwrap_or_default(),
            cert_file: consul.tls.cert_file.clone().unwrap_or_default(),
            key_file: consul.tls.key_file.clone().unwrap_or_default(),
        }
    }
}

impl From<&EtcdSource> for v1::EtcdSource {
    fn from(etcd: &EtcdSource) -> Self {
        Self {
            prefix: etcd.prefix.clone(),
            endpoints: etcd.endpoints.clone(),
            user: etcd.user.clone().unwrap_or_default(),
            password_file: etcd.password_file.clone().unwrap_or_default(),
            verify: (!etcd.verify).then_some(false),
            ca_file: etcd.tls.ca_file.clone().unwrap_or_default(),
            cert_file: etcd.tls.cert_file.clone().unwrap_or_default(),
            key_file: etcd.tls.key_file.clone().unwrap_or_default(),
        }
    }
}

impl From<&KubernetesSource> for v1::KubernetesSource {
    fn from(kubernetes: &KubernetesSource) -> Self {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Self {
            service: kubernetes.service.clone(),
            namespace: text(&kubernetes.namespace),
            port: text(&kubernetes.port),
            url: text(&kubernetes.url),
            token_file: text(&kubernetes.token_file),
            verify: (!kubernetes.verify).then_some(false),
            ca_file: kubernetes.tls.ca_file.clone().unwrap_or_default(),
            cert_file: kubernetes.tls.cert_file.clone().unwrap_or_default(),
            key_file: kubernetes.tls.key_file.clone().unwrap_or_default(),
        }
    }
}

impl From<&NacosSource> for v1::NacosSource {
    fn from(nacos: &NacosSource) -> Self {
        Self {
            service: nacos.service.clone(),
            url: nacos.url.clone(),
            group: nacos.group.clone(),
            namespace: nacos.namespace.clone().unwrap_or_default(),
            clusters: nacos.clusters.clone(),
            user: nacos.user.clone().unwrap_or_default(),
            password_file: nacos.password_file.clone().unwrap_or_default(),
            verify: (!nacos.verify).then_some(false),
            ca_file: nacos.tls.ca_file.clone().unwrap_or_default(),
            cert_file: nacos.tls.cert_file.clone().unwrap_or_default(),
            key_file: nacos.tls.key_file.clone().unwrap_or_default(),
            interval_ms: to_millis(nacos.interval),
        }
    }
}

impl From<&DnsSource> for v1::DnsSource {
    fn from(dns: &DnsSource) -> Self {
        let (record, weight) = match dns.record {
            DnsRecord::Srv => (v1::DnsRecord::Srv, None),
            DnsRecord::A => (v1::DnsRecord::A, Some(dns.weight)),
            DnsRecord::Aaaa => (v1::DnsRecord::Aaaa, Some(dns.weight)),
        };
        Self {
            name: dns.name.clone(),
            record: record.into(),
            port: dns.port.map_or(0, u32::from),
            weight,
            servers: dns.servers.iter().map(ToString::to_string).collect(),
            interval_ms: to_millis(dns.interval),
        }
    }
}
