//! `discovery.nacos`: a service of a Nacos.

use std::fmt::Write as _;

use super::common::{address, asked_for, login};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value, names, string, values};
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::{NacosSource, text};

settings! {
    NACOS_SOURCE, SETTINGS: NacosSource { clusters, tls }
    Key::new("service", Kind::Text("name"), "Service name").required() => service;
    Key::new("url", Kind::Text("URL"), "Base URL of the Nacos HTTP API, including the context path")
        .default("`http://127.0.0.1:8848/nacos`") => url;
    Key::new("group", Kind::Text("name"), "Service group").default("`DEFAULT_GROUP`") => group;
    Key::new("namespace", Kind::Text("ID"), "Namespace ID").default("public") => namespace;
    Key::new("clusters", Kind::List(&Kind::Text("name")), "Use only service instances of these Nacos clusters")
        .default("all");
    keys::USER_NAME => user;
    keys::PASSWORD_FILE => password_file;
    keys::VERIFY => verify.write_if(|it| it.url.starts_with("https:"));
    keys::POLL => interval;
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> NacosSource {
    let mut map = Map::open(at, &NACOS_SOURCE, faults);
    let bound = SETTINGS.read(&mut map);
    NacosSource { clusters: map.list("clusters", string), tls: tls::read(&mut map), ..bound }
}

pub(super) fn write(nacos: &NacosSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&nacos.tls);
    SETTINGS.write(
        nacos,
        [
            Some(values(&nacos.clusters, |cluster| cluster.as_str().into())),
            ca_file,
            cert_file,
            key_file,
        ],
    )
}

pub(super) fn rules(path: &str, nacos: &NacosSource, found: &mut Findings) {
    let at = |key: &str| format!("{path}.{key}");
    asked_for(&at("service"), &nacos.service, found);
    address(&at("url"), &nacos.url, "password_file", found);
    asked_for(&at("group"), &nacos.group, found);
    if let Some(namespace) = &nacos.namespace {
        asked_for(&at("namespace"), namespace, found);
    }
    for (index, cluster) in nacos.clusters.iter().enumerate() {
        asked_for(&format!("{path}.clusters[{index}]"), cluster, found);
    }
    login(path, nacos.user.as_deref(), nacos.password_file.as_deref(), found);
    tls::rules(path, &nacos.tls, nacos.url.starts_with("https:"), nacos.verify, found);
    if !nacos.verify && !nacos.url.starts_with("https:") {
        found.add(at("verify"), "only valid with `https` URLs").about([at("url")]);
    }
    SETTINGS.validate(path, nacos, found);
}

/// The source in one line, every field of it.
pub(super) fn told(nacos: &NacosSource) -> String {
    let mut line = format!("nacos {} of {} at {}", nacos.service, nacos.group, nacos.url);
    // Writing to a String cannot fail.
    if let Some(namespace) = &nacos.namespace {
        let _ = write!(line, " in {namespace}");
    }
    if !nacos.clusters.is_empty() {
        let _ = write!(line, " from {}", names(&nacos.clusters));
    }
    if let (Some(user), Some(file)) = (&nacos.user, &nacos.password_file) {
        let _ = write!(line, " as {user} with the password in {file}");
    }
    line += &tls::told(&nacos.tls);
    let unverified = if nacos.verify { "" } else { " unverified" };
    format!("{line}{unverified} every {}", text::duration(nacos.interval))
}
