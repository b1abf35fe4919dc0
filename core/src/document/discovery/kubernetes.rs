//! `discovery.kubernetes`: a service of a Kubernetes.

use std::fmt::Write as _;

use super::common::{asked_for, page};
use super::dns::dns_name;
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value};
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
    keys::VERIFY => verify.write_if(is_encrypted);
    keys::CERT_FILE;
    keys::KEY_FILE;
}

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> KubernetesSource {
    let mut map = Map::open(at, &KUBERNETES_SOURCE, faults);
    let bound = SETTINGS.read(&mut map);
    KubernetesSource { tls: tls::read(&mut map), ..bound }
}

/// Whether its API server may have a certificate.
fn is_encrypted(kubernetes: &KubernetesSource) -> bool {
    kubernetes.url.as_ref().is_none_or(|url| url.starts_with("https:"))
}

pub(super) fn write(kubernetes: &KubernetesSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&kubernetes.tls);
    SETTINGS.write(kubernetes, [ca_file, cert_file, key_file])
}

pub(super) fn rules(path: &str, kubernetes: &KubernetesSource, found: &mut Findings) {
    let KubernetesSource { service, namespace, port, url, token_file, verify, tls } = kubernetes;
    dns_name(&format!("{path}.service"), service, found);
    if let Some(namespace) = namespace {
        dns_name(&format!("{path}.namespace"), namespace, found);
    }
    if let Some(port) = port {
        asked_for(&format!("{path}.port"), port, found);
    }
    // Without a URL it is `https`.
    page(
        path,
        url.as_deref().unwrap_or("https://kubernetes"),
        token_file.as_deref(),
        *verify,
        found,
    );
    tls::rules(path, tls, is_encrypted(kubernetes), *verify, found);
}

/// The source in one line, every field of it.
pub(super) fn told(kubernetes: &KubernetesSource) -> String {
    let KubernetesSource { service, namespace, port, url, token_file, verify, tls } = kubernetes;
    let mut line = format!("kubernetes {service}");
    for (before, told) in
        [(" in", namespace), (" port", port), (" at", url), (" with the token in", token_file)]
    {
        if let Some(told) = told {
            // Writing to a String cannot fail.
            let _ = write!(line, "{before} {told}");
        }
    }
    line + &tls::told(tls) + if *verify { "" } else { " unverified" }
}
