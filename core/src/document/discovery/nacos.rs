//! `discovery.nacos`: instances of a Nacos service.

use std::fmt::Write as _;

use super::common::{validate_credentials, validate_identifier, validate_url};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value, list_clause, optional_clause};
use crate::document::grammar::{Key, Kind, literal};
use crate::document::tls;
use crate::model::{NacosSource, text};

settings! {
    NACOS_SOURCE, SETTINGS: NacosSource { tls }
    Key::new("service", Kind::Text("name"), "Service name").required() => service;
    Key::new("url", Kind::Text("URL"), "Base URL of the Nacos HTTP API, including the context path")
        .defaults_to(literal!("http://127.0.0.1:8848/nacos")) => url;
    Key::new("group", Kind::Text("name"), "Service group").defaults_to(literal!("DEFAULT_GROUP")) => group;
    Key::new("namespace", Kind::Text("ID"), "Namespace ID").default("public") => namespace;
    Key::new("clusters", Kind::List(&Kind::Text("name")), "Use only service instances of these Nacos clusters")
        .up_to(1000)
        .default("all") => clusters;
    keys::USER_NAME => user;
    keys::PASSWORD_FILE => password_file;
    keys::VERIFY => verify.write_if(|it| it.url.starts_with("https:"));
    keys::POLL_INTERVAL => interval;
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> NacosSource {
    let mut map = Map::open(at, &NACOS_SOURCE, faults);
    let bound_fields = SETTINGS.read(&mut map);
    NacosSource { tls: tls::read(&mut map), ..bound_fields }
}

pub(super) fn write(nacos: &NacosSource) -> Value {
    SETTINGS.write(nacos, tls::write(&nacos.tls))
}

pub(super) fn validate(path: &str, nacos: &NacosSource, findings: &mut Findings) {
    let key_path = |key: &str| format!("{path}.{key}");
    validate_identifier(&key_path("service"), &nacos.service, findings);
    validate_url(&key_path("url"), &nacos.url, "password_file", findings);
    validate_identifier(&key_path("group"), &nacos.group, findings);
    if let Some(namespace) = &nacos.namespace {
        validate_identifier(&key_path("namespace"), namespace, findings);
    }
    for (index, cluster) in nacos.clusters.iter().enumerate() {
        validate_identifier(&format!("{path}.clusters[{index}]"), cluster, findings);
    }
    validate_credentials(path, nacos.user.as_deref(), nacos.password_file.as_deref(), findings);
    tls::validate(path, &nacos.tls, nacos.url.starts_with("https:"), nacos.verify, findings);
    if !nacos.verify && !nacos.url.starts_with("https:") {
        findings
            .add(key_path("verify"), "only valid with `https` URLs")
            .depends_on([key_path("url")]);
    }
    SETTINGS.validate(path, nacos, findings);
}

/// Formats all fields of the source as one line.
pub(super) fn describe(nacos: &NacosSource) -> String {
    let mut line = format!("nacos {} of {} at {}", nacos.service, nacos.group, nacos.url);
    line += &optional_clause("in", nacos.namespace.as_deref());
    line += &list_clause("from", &nacos.clusters);
    if let (Some(user), Some(file)) = (&nacos.user, &nacos.password_file) {
        let _ = write!(line, " as {user} with the password in {file}");
    }
    line += &tls::describe(&nacos.tls, nacos.verify);
    format!("{line} every {}", text::duration(nacos.interval))
}
