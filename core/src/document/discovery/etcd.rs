//! `discovery.etcd`: real servers from etcd keys.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::ops::RangeInclusive;

use super::common::{validate_credentials, validate_identifier, validate_url};
use crate::document::grammar::keys;
use crate::document::grammar::simple_fields::settings;
use crate::document::grammar::{At, Faults, Findings, Map, Value, format_list, string, write_list};
use crate::document::grammar::{Key, Kind, literal};
use crate::document::secrets::redact_urls;
use crate::document::tls;
use crate::model::EtcdSource;

settings! {
    ETCD_SOURCE, SETTINGS: EtcdSource { endpoints, tls }
    Key::new("prefix", Kind::Text("1 to 255 bytes"), "Key prefix").required() => prefix;
    Key::new("endpoints", Kind::List(&Kind::Text("URL")), "Up to 9 etcd client URLs, tried in order")
        .up_to(*ENDPOINT_COUNT.end())
        .defaults_to(literal!(["http://127.0.0.1:2379"]));
    keys::USER_NAME => user;
    keys::PASSWORD_FILE => password_file;
    keys::VERIFY => verify.write_if(has_https_endpoint);
    keys::CA_FILE;
    keys::CERT_FILE;
    keys::KEY_FILE;
}

const ENDPOINT_COUNT: RangeInclusive<usize> = 1..=9;

pub(in crate::document) fn read(at: At<'_>, faults: &mut Faults) -> EtcdSource {
    let mut map = Map::open(at, &ETCD_SOURCE, faults);
    let endpoints = map.contains_key("endpoints").then(|| map.list("endpoints", string));
    let bound_fields = SETTINGS.read(&mut map);
    EtcdSource {
        endpoints: endpoints.unwrap_or_else(|| vec![EtcdSource::ENDPOINT.to_owned()]),
        tls: tls::read(&mut map),
        ..bound_fields
    }
}

pub(in crate::document) fn write(etcd: &EtcdSource) -> Value {
    let [ca_file, cert_file, key_file] = tls::write(&etcd.tls);
    let endpoints = write_list(&etcd.endpoints, |url| url.as_str().into());
    SETTINGS.write(etcd, [Some(endpoints), ca_file, cert_file, key_file])
}

fn has_https_endpoint(etcd: &EtcdSource) -> bool {
    etcd.endpoints.iter().any(|url| url.starts_with("https:"))
}

pub(in crate::document) fn validate(path: &str, etcd: &EtcdSource, findings: &mut Findings) {
    validate_identifier(&format!("{path}.prefix"), &etcd.prefix, findings);
    let endpoints_path = format!("{path}.endpoints");
    findings.validate_count(&endpoints_path, "endpoints", etcd.endpoints.len(), &ENDPOINT_COUNT);
    let mut seen = BTreeSet::new();
    for (index, url) in etcd.endpoints.iter().enumerate() {
        let path = format!("{endpoints_path}[{index}]");
        validate_url(&path, url, "password_file", findings);
        if !seen.insert(url) {
            findings.add(path, format!("{} is listed twice", redact_urls(url)));
        }
    }
    validate_credentials(path, etcd.user.as_deref(), etcd.password_file.as_deref(), findings);
    tls::validate(path, &etcd.tls, has_https_endpoint(etcd), etcd.verify, findings);
    if !etcd.verify && !has_https_endpoint(etcd) {
        findings
            .add(format!("{path}.verify"), "only valid with `https` URLs")
            .depends_on([endpoints_path]);
    }
}

/// Formats all fields of the source as one line.
pub(in crate::document) fn describe(etcd: &EtcdSource) -> String {
    let mut line = format!("etcd {} at {}", etcd.prefix, format_list(&etcd.endpoints));
    if let (Some(user), Some(file)) = (&etcd.user, &etcd.password_file) {
        let _ = write!(line, " as {user} with the password in {file}");
    }
    line + &tls::describe(&etcd.tls, etcd.verify)
}
