//! `discovery.etcd`: keys of an etcd.

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use super::common::{address, asked_for, login};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value, names, string, values};
use crate::document::grammar::{Key, Kind};
use crate::document::tls;
use crate::model::EtcdSource;

settings! {
    ETCD_SOURCE, SETTINGS: EtcdSource { endpoints, tls }
    Key::new("prefix", Kind::Text("1 to 255 bytes"), "Key prefix").required() => prefix;
    Key::new("endpoints", Kind::List(&Kind::Text("URL")), "Up to 9 etcd client URLs, tried in order")
        .default("`[\"http://127.0.0.1:2379\"]`");
    keys::USER_NAME => user;
    keys::PASSWORD_FILE => password_file;
    keys::VERIFY => verify.write_if(is_encrypted);
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

/// Members of one etcd that may be asked.
const ENDPOINTS: RangeInclusive<usize> = 1..=9;

pub(in crate::document) fn read(at: At<'_>, faults: &mut Faults) -> EtcdSource {
    let mut map = Map::open(at, &ETCD_SOURCE, faults);
    let endpoints = map.has("endpoints").then(|| map.list("endpoints", string));
    let bound = SETTINGS.read(&mut map);
    EtcdSource {
        endpoints: endpoints.unwrap_or_else(|| vec![EtcdSource::ENDPOINT.to_owned()]),
        tls: tls::read(&mut map),
        ..bound
    }
}

pub(in crate::document) fn write(etcd: &EtcdSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&etcd.tls);
    SETTINGS.write(
        etcd,
        [Some(values(&etcd.endpoints, |url| url.as_str().into())), ca_file, cert_file, key_file],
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
