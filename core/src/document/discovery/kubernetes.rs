//! `discovery.kubernetes`: endpoints of a Kubernetes service.

use super::common::{validate_http_endpoint, validate_identifier};
use super::dns::validate_dns_name;
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value, optional_clause};
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::KubernetesSource;

settings! {
    KUBERNETES_SOURCE, SETTINGS: KubernetesSource { tls }
    Key::new("service", Kind::Text("DNS name"), "Service name").required() => service;
    Key::new("namespace", Kind::Text("DNS name"), "Namespace").default("the pod's namespace, or `default`")
        => namespace;
    Key::new("port", Kind::Text("name"), "Name of the service's port").default("the only one") => port;
    Key::new("url", Kind::Text("URL"), "API server. Required outside a pod").default("the pod's") => url;
    Key::new("token_file", Kind::SecretFile,
        "File containing a bearer token with `list` and `watch` permissions on `endpointslices`").default("the pod's")
        => token_file;
    Key::new("ca_file", Kind::SecretFile, "CA certificates, PEM").default("the pod's CA, or the system CAs");
    keys::VERIFY => verify.write_if(api_server_uses_https);
    keys::CERT_FILE;
    keys::KEY_FILE;
}

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> KubernetesSource {
    let mut map = Map::open(at, &KUBERNETES_SOURCE, faults);
    let bound_fields = SETTINGS.read(&mut map);
    KubernetesSource { tls: tls::read(&mut map), ..bound_fields }
}

fn api_server_uses_https(kubernetes: &KubernetesSource) -> bool {
    kubernetes.url.as_ref().is_none_or(|url| url.starts_with("https:"))
}

pub(super) fn write(kubernetes: &KubernetesSource) -> Value {
    SETTINGS.write(kubernetes, tls::write(&kubernetes.tls))
}

pub(super) fn validate(path: &str, kubernetes: &KubernetesSource, findings: &mut Findings) {
    let KubernetesSource { service, namespace, port, url, token_file, verify, tls } = kubernetes;
    validate_dns_name(&format!("{path}.service"), service, findings);
    if let Some(namespace) = namespace {
        validate_dns_name(&format!("{path}.namespace"), namespace, findings);
    }
    if let Some(port) = port {
        validate_identifier(&format!("{path}.port"), port, findings);
    }
    // The default in-cluster URL uses `https`.
    let url = url.as_deref().unwrap_or("https://kubernetes");
    validate_http_endpoint(path, url, token_file.as_deref(), *verify, findings);
    tls::validate(path, tls, api_server_uses_https(kubernetes), *verify, findings);
}

/// Formats all fields of the source as one line.
pub(super) fn describe(kubernetes: &KubernetesSource) -> String {
    let KubernetesSource { service, namespace, port, url, token_file, verify, tls } = kubernetes;
    let namespace = optional_clause("in", namespace.as_deref());
    let port = optional_clause("port", port.as_deref());
    let url = optional_clause("at", url.as_deref());
    let token = optional_clause("with the token in", token_file.as_deref());
    format!("kubernetes {service}{namespace}{port}{url}{token}{}", tls::describe(tls, *verify))
}
