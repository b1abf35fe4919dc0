//! Checks the reference of the document's keys, defaults and ranges against the decoder.

use std::collections::BTreeSet;

use lvsmesh_core::document::{Fault, Object, Value, decode, objects};
use lvsmesh_core::model::text;
use serde_json::{Value as Json, json};

use super::markdown::code_spans;
use super::{assert_same_items, first_column_names, read_page, table_rows};

const REFERENCE_PAGE_PATH: &str = "docs/reference/document.md";

/// Path of each object type in the document. A type that occurs twice is described at its first path.
const OBJECT_TYPES_BY_PATH: &[(&str, &str)] = &[
    ("", "Document"),
    ("fleet", "Fleet"),
    ("fleet.ipvs", "Ipvs"),
    ("fleet.ipvs.timeouts", "IpvsTimeouts"),
    ("fleet.ipvs.sync", "IpvsSync"),
    ("fleet.ipvs.sysctls", "IpvsSysctls"),
    ("fleet.ipvs.sysctls.values[]", "IpvsSysctl"),
    ("fleet.notifications", "Notifications"),
    ("fleet.notifications.mail", "Mail"),
    ("fleet.notifications.webhooks[]", "Webhook"),
    ("fleet.publish[]", "Publication"),
    ("fleet.publish[].consul", "ConsulAgent"),
    ("fleet.publish[].dns", "DnsZone"),
    ("fleet.publish[].etcd", "EtcdSource"),
    ("vips[]", "Vip"),
    ("vips[].garp", "Garp"),
    ("vips[].vrrp", "Vrrp"),
    ("vips[].vrrp.auth", "Auth"),
    ("vips[].routes[]", "VipRoute"),
    ("vips[].rules[]", "VipRule"),
    ("vips[].routed", "Routed"),
    ("vips[].labels[]", "AddressLabel"),
    ("pools[]", "Pool"),
    ("pools[].real_servers[]", "RealServer"),
    ("pools[].discovery", "Discovery"),
    ("pools[].discovery.file", "FileSource"),
    ("pools[].discovery.dns", "DnsSource"),
    ("pools[].discovery.http", "HttpSource"),
    ("pools[].discovery.consul", "ConsulSource"),
    ("pools[].discovery.kubernetes", "KubernetesSource"),
    ("pools[].discovery.nacos", "NacosSource"),
    ("pools[].discovery.push", "PushSource"),
    ("pools[].check", "Check"),
    ("pools[].check.headers[]", "Header"),
    ("services[]", "Service"),
    ("pools[].real_servers[].tunnel", "Tunnel"),
];

/// Health check keys that do not apply to `https`, each with a check kind that accepts it.
const NON_HTTPS_CHECK_KEYS: [(&str, &str); 3] = [
    ("pools[].check.name", "dns"),
    ("pools[].check.record", "dns"),
    ("pools[].check.dynamic", "command"),
];

/// Returns a document that contains every object type, so that any key can be changed or removed.
fn complete_document() -> Json {
    json!({
        "fleet": {
            "name": "web", "no_quorum": "strict", "failback": "delayed",
            "ipvs": {
                "connections": "drop",
                "timeouts": { "tcp": "900s" },
                "sync": { "interface": "eth0" },
                "sysctls": { "values": [{ "name": "conntrack", "value": 1 }] },
            },
            "notifications": {
                "mail": { "to": ["a@b.example"], "from": "c@b.example", "server": "b.example" },
                "webhooks": [{ "url": "https://web.example/" }],
            },
            "publish": [
                { "consul": { "url": "https://web.example/" } },
                { "dns": { "zone": "web.example", "server": "192.0.2.53" } },
                { "etcd": { "prefix": "/web/", "endpoints": ["https://web.example/"] } },
            ],
        },
        "vips": [{
            "name": "web", "addresses": ["192.0.2.100"], "interface": "eth0", "garp": {},
            "vrrp": { "vrid": 51, "auth": { "pass": "1111" } },
            "routes": [{ "to": "10.0.0.0/8", "via": "192.0.2.1" }], "rules": [{ "priority": 9, "table": 9 }],
        }, {
            "name": "routed", "addresses": ["198.51.100.10"], "attach": "routed", "routed": {},
        }, {
            "name": "labelled", "addresses": ["192.0.2.101"], "interface": "eth1", "attach": "address",
            "vrrp": { "vrid": 52 }, "labels": [{ "address": "192.0.2.101", "label": "eth1:1" }],
        }],
        "pools": [
            { "name": "listed", "real_servers": [
                { "address": "192.0.2.3", "port": 80 },
                { "address": "192.0.2.5", "port": 80, "forwarding": "tunnel", "tunnel": { "kind": "ipip" } },
              ], "check": { "kind": "https" },
              "sorry": "page" },
            { "name": "page", "real_servers": [{ "address": "192.0.2.4", "port": 80 }] },
            { "name": "file", "discovery": { "file": { "path": "/srv/web.json" } } },
            { "name": "dns", "discovery": { "dns": { "name": "web.example", "record": "a", "port": 81 } } },
            { "name": "http", "discovery": { "http": { "url": "https://web.example/" } } },
            { "name": "consul", "discovery": { "consul": { "service": "web", "url": "https://web.example/" } } },
            { "name": "kubernetes", "discovery": { "kubernetes": { "service": "web" } } },
            { "name": "push", "discovery": { "push": {} } },
            { "name": "nacos", "discovery": {
                "nacos": { "service": "web", "url": "https://web.example/", "user": "web", "password_file": "/srv/web" },
            } },
            { "name": "etcd", "discovery": {
                "etcd": { "prefix": "/web/", "endpoints": ["https://web.example/"], "user": "web", "password_file": "/srv/web" },
            } },
        ],
        "services": [
            { "name": "routed", "vip": "web", "port": 80, "pool": "listed", "persistence": "60s" },
            { "name": "tunnelled", "vip": "web", "port": 81, "pool": "dns",
              "forwarding": "tunnel", "tunnel": { "kind": "ipip" } },
            { "name": "marked", "vip": "web", "fwmark": 7, "pool": "file" },
        ],
    })
}

fn json_to_value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => Value::Integer(number.as_i64().expect("a small number").into()),
        Json::String(text) => text.as_str().into(),
        Json::Array(values) => Value::List(values.iter().map(json_to_value).collect()),
        Json::Object(map) => {
            Value::Map(map.iter().map(|(key, json)| (key.clone(), json_to_value(json))).collect())
        }
    }
}

/// Returns the object at `path`. In a list, uses the first element that contains the rest of the path.
fn object_at<'a>(
    json: &'a mut Json,
    path: &[&str],
) -> Option<&'a mut serde_json::Map<String, Json>> {
    let Some((step, rest)) = path.split_first() else { return json.as_object_mut() };
    match step.strip_suffix("[]") {
        None => object_at(json.get_mut(*step)?, rest),
        Some(list) => json
            .get_mut(list)?
            .as_array_mut()?
            .iter_mut()
            .find_map(|element| object_at(element, rest)),
    }
}

/// Decodes the complete document with the key at `path` set to `new_value`, or removed if that is `None`.
fn decode_with(
    path: &str,
    new_value: Option<Json>,
) -> Result<lvsmesh_core::model::Document, Vec<Fault>> {
    let mut document = complete_document();
    let steps: Vec<&str> = path.split('.').collect();
    let (key, parent_path) = steps.split_last().expect("a path has a last key");
    let map = object_at(&mut document, parent_path).unwrap_or_else(|| panic!("no map for {path}"));
    if let Some((_, kind)) = NON_HTTPS_CHECK_KEYS.iter().find(|(check_key, _)| *check_key == path) {
        map.insert("kind".to_owned(), json!(kind));
        if *kind == "command" {
            map.insert("command".to_owned(), json!("load"));
        }
    }
    match new_value {
        Some(json) => map.insert((*key).to_owned(), json),
        None => map.remove(*key),
    };
    decode(&json_to_value(&document))
}

/// Parses a scalar such as `80`, `true`, `60s` or `wlc`. Text that is not JSON becomes a string.
fn parse_scalar(text: &str) -> Json {
    serde_json::from_str(text).unwrap_or_else(|_| Json::String(text.to_owned()))
}

/// Returns a row for each key. A shared key gets one for every map that names it.
fn reference_rows() -> Vec<Vec<String>> {
    let text = read_page(REFERENCE_PAGE_PATH);
    let shared_rows = table_rows(&text, "## Shared keys");
    let mut rows = Vec::new();
    for heading in ["## fleet", "## vips", "## pools", "## services"] {
        for row in table_rows(&text, heading) {
            let shared = row[3].split_once("(#shared-keys)").map_or("", |(_, names)| names);
            for name in code_spans(shared) {
                let shared_row = shared_rows.iter().find(|it| it[0] == format!("`{name}`"));
                let mut shared_row =
                    shared_row.unwrap_or_else(|| panic!("{name} is not a shared key")).clone();
                let list = if row[1].starts_with("list") { "[]" } else { "" };
                shared_row[0] = format!("`{}{list}.{name}`", row[0].trim_matches('`'));
                rows.push(shared_row);
            }
            rows.push(row);
        }
    }
    rows
}

/// Returns every object type with its path in the document.
fn object_paths() -> Vec<(&'static str, &'static Object)> {
    let place = |object: &'static Object| {
        let place = OBJECT_TYPES_BY_PATH.iter().find(|(_, name)| *name == object.name);
        let (path, _) = place.unwrap_or_else(|| panic!("say in PLACES where {} is", object.name));
        (*path, object)
    };
    objects().map(place).collect()
}

#[test]
fn every_key_of_the_document_is_in_the_reference() {
    let places = object_paths();
    assert_eq!(places.len(), OBJECT_TYPES_BY_PATH.len(), "PLACES has a map that no document has");
    let maps: BTreeSet<String> = places.iter().map(|(path, _)| path.replace("[]", "")).collect();
    let mut keys = BTreeSet::new();
    for (path, object) in places {
        let dot = if path.is_empty() { "" } else { "." };
        keys.extend(object.names().map(|key| format!("{path}{dot}{key}")));
    }
    let mut listed = first_column_names(&reference_rows());
    // A list of objects may have its own row in addition to the rows of its keys.
    let is_map = |key: &String| maps.contains(&key.replace("[]", ""));
    listed.retain(|key| !is_map(key));
    keys.retain(|key| !is_map(key));
    assert_same_items("the document", &listed, &keys);
}

#[test]
fn every_unimplemented_key_is_in_the_reference() {
    let limits = code_spans(&read_page(REFERENCE_PAGE_PATH));
    for (path, object) in object_paths() {
        for key in object.planned {
            let key = format!("{path}.{key}");
            assert!(
                limits.contains(&key),
                "{REFERENCE_PAGE_PATH} does not say that {key} is not built"
            );
        }
    }
}

/// Setting a key to its documented default must equal omitting the key.
#[test]
fn documented_defaults_match_the_decoder() {
    let mut checked = 0;
    for row in reference_rows() {
        let [key, _, default, _] = row.as_slice() else { panic!("not four cells: {row:?}") };
        let path = &code_spans(key)[0];
        if let [default] = code_spans(default).as_slice()
            && row[2] == format!("`{default}`")
        {
            let explicit = decode_with(path, Some(parse_scalar(default)));
            assert_eq!(
                explicit,
                decode_with(path, None),
                "{REFERENCE_PAGE_PATH}: {path} is not {default} by default"
            );
            assert!(explicit.is_ok(), "{path}: {explicit:?}");
            checked += 1;
        }
    }
    assert!(checked > 30, "only {checked} defaults were found");
}

/// A value just above a documented range must be rejected with an error that names the range.
#[test]
fn documented_ranges_match_the_decoder() {
    let mut checked = 0;
    for row in reference_rows() {
        let path = &code_spans(&row[0])[0];
        let words: Vec<&str> = row[1].split([' ', ',']).collect();
        let [min, "to", max, rest @ ..] = words.as_slice() else { continue };
        if !min.starts_with(|c: char| c.is_ascii_digit()) {
            continue;
        }
        let range = format!("{min} to {max}");
        let too_large = if rest == ["bytes"] {
            max.parse().map(|max: usize| Json::String("x".repeat(max + 1))).ok()
        } else if let Ok(max) = max.parse::<u64>() {
            rest.is_empty().then(|| json!(max + 1))
        } else {
            let duration = text::parse_duration(max).expect("a range of durations");
            let step_ms = if duration.subsec_millis() == 0 { 1000 } else { 10 };
            Some(json!(format!("{}ms", duration.as_millis() + step_ms)))
        };
        let Some(too_large) = too_large else { continue };
        let faults = decode_with(path, Some(too_large.clone())).expect_err("it is out of range");
        assert!(
            faults.iter().any(|fault| fault.message.contains(&range)),
            "{REFERENCE_PAGE_PATH}: {path} is not {range}: {too_large} gives {faults:?}"
        );
        checked += 1;
    }
    assert!(checked > 30, "only {checked} ranges were found");
}
