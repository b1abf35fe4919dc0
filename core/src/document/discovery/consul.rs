//! `discovery.consul`: a service of a Consul.

use std::fmt::Write as _;

use super::common::{asked_for, page};
use crate::document::grammar::keys;
use crate::document::grammar::{
    At, Faults, Findings, Map, Object, Value, boolean, names, object, string, values,
};
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::ConsulSource;

#[rustfmt::skip]
pub(crate) const CONSUL_SOURCE: Object = Object { name: "ConsulSource", planned: &[], keys: &[
    Key::new("service", Kind::Text("name"), "Service name").required(),
    Key::new("url", Kind::Text("URL"), "Consul's HTTP API, as the leader reaches it").default("`http://127.0.0.1:8500`"),
    Key::new("datacenter", Kind::Text("name"), "Datacenter").default("the Consul agent's"),
    Key::new("tags", Kind::List(&Kind::Text("tag")), "An instance must have all of these tags"),
    Key::new("token_file", Kind::SecretFile, "File containing a Consul ACL token with `service:read` and `node:read`"),
    keys::VERIFY,
    keys::CA_FILE,
    keys::CERT_FILE,
    keys::KEY_FILE,
] };

pub(super) fn read(at: At<'_>, faults: &mut Faults) -> ConsulSource {
    let mut map = Map::open(at, &CONSUL_SOURCE, faults);
    ConsulSource {
        service: map.required("service", string).unwrap_or_default(),
        url: map.optional("url", string).unwrap_or_else(|| ConsulSource::URL.to_owned()),
        datacenter: map.optional("datacenter", string),
        tags: map.list("tags", string),
        token_file: map.optional("token_file", string),
        verify: map.optional("verify", boolean).unwrap_or(true),
        tls: tls::read(&mut map),
    }
}

pub(super) fn write(consul: &ConsulSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&consul.tls);
    object(
        &CONSUL_SOURCE,
        [
            Some(consul.service.as_str().into()),
            Some(consul.url.as_str().into()),
            consul.datacenter.as_deref().map(Into::into),
            Some(values(&consul.tags, |tag| tag.as_str().into())),
            consul.token_file.as_deref().map(Into::into),
            consul.url.starts_with("https:").then_some(Value::Bool(consul.verify)),
            ca_file,
            cert_file,
            key_file,
        ],
    )
}

pub(super) fn rules(path: &str, consul: &ConsulSource, found: &mut Findings) {
    asked_for(&format!("{path}.service"), &consul.service, found);
    if let Some(datacenter) = &consul.datacenter {
        asked_for(&format!("{path}.datacenter"), datacenter, found);
    }
    for (index, tag) in consul.tags.iter().enumerate() {
        let path = format!("{path}.tags[{index}]");
        asked_for(&path, tag, found);
        if consul.tags[..index].contains(tag) {
            found.add(path, format!("{tag:?} is listed twice"));
        }
    }
    page(path, &consul.url, consul.token_file.as_deref(), consul.verify, found);
    tls::rules(path, &consul.tls, consul.url.starts_with("https:"), consul.verify, found);
}

/// The source in one line, every field of it.
pub(super) fn told(consul: &ConsulSource) -> String {
    let mut line = format!("consul {} at {}", consul.service, consul.url);
    // Writing to a String cannot fail.
    if let Some(datacenter) = &consul.datacenter {
        let _ = write!(line, " in {datacenter}");
    }
    if !consul.tags.is_empty() {
        let _ = write!(line, " tagged {}", names(&consul.tags));
    }
    if let Some(file) = &consul.token_file {
        let _ = write!(line, " with the token in {file}");
    }
    line + &tls::told(&consul.tls) + if consul.verify { "" } else { " unverified" }
}
