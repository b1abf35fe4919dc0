//! Keys of the document, with their defaults and ranges.

use std::collections::BTreeSet;

use lvsmesh_core::document::{Fault, Object, Value, decode, objects};
use lvsmesh_core::model::text;
use serde_json::{Value as Json, json};

use super::markdown::spans;
use super::{names, read, rows, same};

const REFERENCE: &str = "docs/reference/document.md";

/// Where each kind of map stands. One that occurs twice is described at the first place.
const PLACES: &[(&str, &str)] = &[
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

/// Keys of checks that `https` has no use for, and a kind that has.
const OTHER_CHECKS: [(&str, &str); 3] = [
    ("pools[].check.name", "dns"),
    ("pools[].check.record", "dns"),
    ("pools[].check.dynamic", "command"),
];

/// Has every map, so that each key can be changed or taken out.
fn whole() -> Json {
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

fn value(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => Value::Integer(number.as_i64().expect("a small number").into()),
        Json::String(text) => text.as_str().into(),
        Json::Array(values) => Value::List(values.iter().map(value).collect()),
        Json::Object(map) => {
            Value::Map(map.iter().map(|(key, json)| (key.clone(), value(json))).collect())
        }
    }
}

/// The map that has the key; of a list the first with all maps on the way there.
fn holder<'a>(json: &'a mut Json, path: &[&str]) -> Option<&'a mut serde_json::Map<String, Json>> {
    let Some((step, rest)) = path.split_first() else { return json.as_object_mut() };
    match step.strip_suffix("[]") {
        None => holder(json.get_mut(*step)?, rest),
        Some(list) => {
            json.get_mut(list)?.as_array_mut()?.iter_mut().find_map(|one| holder(one, rest))
        }
    }
}

/// What the document is with another value for a key, or without it.
fn with(path: &str, put: Option<Json>) -> Result<lvsmesh_core::model::Document, Vec<Fault>> {
    let mut document = whole();
    let steps: Vec<&str> = path.split('.').collect();
    let (key, way) = steps.split_last().expect("a path has a last key");
    let map = holder(&mut document, way).unwrap_or_else(|| panic!("no map for {path}"));
    if let Some((_, kind)) = OTHER_CHECKS.iter().find(|(own, _)| *own == path) {
        map.insert("kind".to_owned(), json!(kind));
        if *kind == "command" {
            map.insert("command".to_owned(), json!("load"));
        }
    }
    match put {
        Some(json) => map.insert((*key).to_owned(), json),
        None => map.remove(*key),
    };
    decode(&value(&document))
}

/// `80`, `true`, `60s`, `wlc`, as a document has them.
fn json(text: &str) -> Json {
    serde_json::from_str(text).unwrap_or_else(|_| Json::String(text.to_owned()))
}

fn table() -> Vec<Vec<String>> {
    let text = read(REFERENCE);
    ["## fleet", "## vips", "## pools", "## services"]
        .iter()
        .flat_map(|heading| rows(&text, heading))
        .collect()
}

/// Every kind of map with the place where it stands.
fn places() -> Vec<(&'static str, &'static Object)> {
    let place = |object: &'static Object| {
        let place = PLACES.iter().find(|(_, name)| *name == object.name);
        let (path, _) = place.unwrap_or_else(|| panic!("say in PLACES where {} is", object.name));
        (*path, object)
    };
    objects().map(place).collect()
}

#[test]
fn every_key_of_the_document_is_in_the_reference() {
    let places = places();
    assert_eq!(places.len(), PLACES.len(), "PLACES has a map that no document has");
    let maps: BTreeSet<String> = places.iter().map(|(path, _)| path.replace("[]", "")).collect();
    let mut keys = BTreeSet::new();
    for (path, object) in places {
        let dot = if path.is_empty() { "" } else { "." };
        keys.extend(object.names().map(|key| format!("{path}{dot}{key}")));
    }
    let mut listed = names(&table());
    // A list of maps may have a row of its own beside those of its keys.
    let is_map = |key: &String| maps.contains(&key.replace("[]", ""));
    listed.retain(|key| !is_map(key));
    keys.retain(|key| !is_map(key));
    same("the document", &listed, &keys);
}

#[test]
fn every_key_that_is_refused_by_name_is_said_to_be() {
    let limits = spans(&read(REFERENCE));
    for (path, object) in places() {
        for key in object.planned {
            let key = format!("{path}.{key}");
            assert!(limits.contains(&key), "{REFERENCE} does not say that {key} is not built");
        }
    }
}

/// A document that says the default is the same as one that leaves the key out.
#[test]
fn defaults_in_the_reference_are_the_programs() {
    let mut checked = 0;
    for row in table() {
        let [key, _, default, _] = row.as_slice() else { panic!("not four cells: {row:?}") };
        let path = &spans(key)[0];
        if let [default] = spans(default).as_slice()
            && row[2] == format!("`{default}`")
        {
            let said = with(path, Some(json(default)));
            assert_eq!(said, with(path, None), "{REFERENCE}: {path} is not {default} by default");
            assert!(said.is_ok(), "{path}: {said:?}");
            checked += 1;
        }
    }
    assert!(checked > 30, "only {checked} defaults were found");
}

/// What is just outside a range is refused, and the refusal names the range.
#[test]
fn ranges_in_the_reference_are_the_programs() {
    let mut checked = 0;
    for row in table() {
        let path = &spans(&row[0])[0];
        let words: Vec<&str> = row[1].split([' ', ',']).collect();
        let [least, "to", most, rest @ ..] = words.as_slice() else { continue };
        if !least.starts_with(|c: char| c.is_ascii_digit()) {
            continue;
        }
        let range = format!("{least} to {most}");
        let beyond = if rest == ["bytes"] {
            most.parse().map(|most: usize| Json::String("x".repeat(most + 1))).ok()
        } else if let Ok(most) = most.parse::<u64>() {
            rest.is_empty().then(|| json!(most + 1))
        } else {
            let span = text::parse_duration(most).expect("a range of durations");
            let next = if span.subsec_millis() == 0 { 1000 } else { 10 };
            Some(json!(format!("{}ms", span.as_millis() + next)))
        };
        let Some(beyond) = beyond else { continue };
        let faults = with(path, Some(beyond.clone())).expect_err("it is out of range");
        assert!(
            faults.iter().any(|fault| fault.message.contains(&range)),
            "{REFERENCE}: {path} is not {range}: {beyond} gives {faults:?}"
        );
        checked += 1;
    }
    assert!(checked > 30, "only {checked} ranges were found");
}
