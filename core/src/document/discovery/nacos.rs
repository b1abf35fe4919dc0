//! `discovery.nacos`: a service of a Nacos.

use std::fmt::Write as _;

use super::common::{DEFAULT_INTERVAL, address, asked_for, login};
use crate::document::grammar::keys;
use crate::document::grammar::limits::INTERVAL;
use crate::document::grammar::{
    At, Faults, Findings, Map, Object, Value, boolean, duration, names, object, span, string,
    values,
};
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::{NacosSource, text};

#[rustfmt::skip]
pub(crate) const NACOS_SOURCE: Object = Object { name: "NacosSource", planned: &[], keys: &[
    Key::new("service", Kind::Text("name"), "Service name").required(),
    Key::new("url", Kind::Text("URL"), "Base URL of the Nacos HTTP API, including the context path").default("`http://127.0.0.1:8848/nacos`"),
    Key::new("group", Kind::Text("name"), "Service group").default("`DEFAULT_GROUP`"),
    Key::new("namespace", Kind::Text("ID"), "Namespace ID").default("public"),
    Key::new("clusters", Kind::List(&Kind::Text("name")), "Use only service instances of these Nacos clusters").default("all"),
    keys::USER_NAME,
    keys::PASSWORD_FILE,
    keys::VERIFY,
    keys::POLL,
    keys::CA_FILE,
    keys::CERT_FILE,
    keys::KEY_FILE,
] };

const URL: &str = "http://127.0.0.1:8848/nacos";
const GROUP: &str = "DEFAULT_GROUP";

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> NacosSource {
    let mut map = Map::open(at, &NACOS_SOURCE, faults);
    NacosSource {
        service: map.required("service", string).unwrap_or_default(),
        url: map.optional("url", string).unwrap_or_else(|| URL.to_owned()),
        group: map.optional("group", string).unwrap_or_else(|| GROUP.to_owned()),
        namespace: map.optional("namespace", string),
        clusters: map.list("clusters", string),
        user: map.optional("user", string),
        password_file: map.optional("password_file", string),
        verify: map.optional("verify", boolean).unwrap_or(true),
        tls: tls::read(&mut map),
        interval: map.optional("interval", duration).unwrap_or(DEFAULT_INTERVAL),
    }
}

pub(super) fn write(nacos: &NacosSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&nacos.tls);
    object(
        &NACOS_SOURCE,
        [
            Some(nacos.service.as_str().into()),
            Some(nacos.url.as_str().into()),
            Some(nacos.group.as_str().into()),
            nacos.namespace.as_deref().map(Into::into),
            Some(values(&nacos.clusters, |cluster| cluster.as_str().into())),
            nacos.user.as_deref().map(Into::into),
            nacos.password_file.as_deref().map(Into::into),
            nacos.url.starts_with("https:").then_some(Value::Bool(nacos.verify)),
            Some(span(nacos.interval)),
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
    found.span(&at("interval"), nacos.interval, &INTERVAL);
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
