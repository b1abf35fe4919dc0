//! `discovery.etcd`: keys of an etcd.

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use super::common::{address, asked_for, login};
use crate::document::grammar::keys;
use crate::document::grammar::{
    At, Faults, Findings, Map, Object, Value, boolean, names, object, string, values,
};
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::EtcdSource;

#[rustfmt::skip]
pub(crate) const ETCD_SOURCE: Object = Object { name: "EtcdSource", planned: &[], keys: &[
    Key::new("prefix", Kind::Text("1 to 255 bytes"), "Key prefix").required(),
    Key::new("endpoints", Kind::List(&Kind::Text("URL")), "Up to 9 etcd client URLs, tried in order").default("`[\"http://127.0.0.1:2379\"]`"),
    keys::USER_NAME,
    keys::PASSWORD_FILE,
    keys::VERIFY,
    keys::CA_FILE,
    keys::CERT_FILE,
    keys::KEY_FILE,
] };

/// Members of one etcd that may be asked.
const ENDPOINTS: RangeInclusive<usize> = 1..=9;

pub(in crate::document) fn read(at: At<'_>, faults: &mut Faults) -> EtcdSource {
    let mut map = Map::open(at, &ETCD_SOURCE, faults);
    let endpoints = map.has("endpoints").then(|| map.list("endpoints", string));
    EtcdSource {
        prefix: map.required("prefix", string).unwrap_or_default(),
        endpoints: endpoints.unwrap_or_else(|| vec![EtcdSource::ENDPOINT.to_owned()]),
        user: map.optional("user", string),
        password_file: map.optional("password_file", string),
        verify: map.optional("verify", boolean).unwrap_or(true),
        tls: tls::read(&mut map),
    }
}

pub(in crate::document) fn write(etcd: &EtcdSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&etcd.tls);
    object(
        &ETCD_SOURCE,
        [
            Some(etcd.prefix.as_str().into()),
            Some(values(&etcd.endpoints, |url| url.as_str().into())),
            etcd.user.as_deref().map(Into::into),
            etcd.password_file.as_deref().map(Into::into),
            is_encrypted(etcd).then_some(Value::Bool(etcd.verify)),
            ca_file,
            cert_file,
            key_file,
        ],
    )
}

fn is_encrypted(etcd: &EtcdSource) -> bool {
    etcd.endpoints.iter().any(|url| url.starts_with("https:"))
}

pub(in crate::document) fn rules(path: &str, etcd: &EtcdSource, found: &mut Findings) {
    asked_for(&format!("{path}.prefix"), &etcd.prefix, found);
    let endpoints = format!("{path}.endpoints");
    found.count(&endpoints, "endpoints", etcd.endpoints.len(), &ENDPOINTS);
    for (index, url) in etcd.endpoints.iter().enumerate() {
        let path = format!("{endpoints}[{index}]");
        address(&path, url, "password_file", found);
        if etcd.endpoints[..index].contains(url) {
            found.add(path, format!("{url} is listed twice"));
        }
    }
    login(path, etcd.user.as_deref(), etcd.password_file.as_deref(), found);
    tls::rules(path, &etcd.tls, is_encrypted(etcd), etcd.verify, found);
    if !etcd.verify && !is_encrypted(etcd) {
        found.add(format!("{path}.verify"), "only valid with `https` URLs").about([endpoints]);
    }
}

/// The source in one line, every field of it.
pub(in crate::document) fn told(etcd: &EtcdSource) -> String {
    let mut line = format!("etcd {} at {}", etcd.prefix, names(&etcd.endpoints));
    if let (Some(user), Some(file)) = (&etcd.user, &etcd.password_file) {
        // Writing to a String cannot fail.
        let _ = write!(line, " as {user} with the password in {file}");
    }
    line + &tls::told(&etcd.tls) + if etcd.verify { "" } else { " unverified" }
}
