//! An empty value and an oversized list, for every key.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::*;
use crate::document::added_violations;

/// Returns the first value of the key `MAP.KEY` in a tree.
pub(super) fn find<'a>(
    object: &Object,
    value: &'a mut Value,
    wanted: &str,
) -> Option<&'a mut Value> {
    if let Value::List(items) = value {
        return items.iter_mut().find_map(|item| find(object, item, wanted));
    }
    let Value::Map(entries) = value else { return None };
    entries.iter_mut().find_map(|(name, value)| {
        let key = object.keys.iter().find(|key| key.name == name)?;
        if wanted.split_once('.') != Some((object.name, name)) {
            return find(key.kind.object()?, value, wanted);
        }
        (*value != Value::List(Vec::new())).then_some(value)
    })
}

/// Returns a document with the keys that generated documents lack.
fn tree_with_rare_keys() -> Value {
    let mut tree = tree!({
        fleet: {
            name: "blue",
            ipvs: {
                timeouts: { tcp: "1m", tcp_fin: "1m", udp: "1m" }, connections: "keep", notrack: true,
                ip_forward: "all",
                sync: { interface: "eth0", id: 1, group: "224.0.0.82", port: 9, ttl: 2, maxlen: 900 },
                sysctls: { profile: "recommended", values: [{ name: "sloppy_tcp", value: 1 }] },
            },
            notifications: { webhooks: [{ url: "https://a/", format: "slack" }] },
            publish: [{ consul: { url: "https://a" } }],
        },
        vips: [{
            name: "web", addresses: ["192.0.2.1"], interface: "eth0", attach: "address", probe: false, unnumbered: true,
            vrrp: { vrid: 1, sources: ["192.0.2.11"] }, labels: [{ address: "192.0.2.1", label: "eth0:1" }],
            keep_prefix: true,
            routes: [
                { to: "10.1.0.0/16", via: "192.0.2.9", interface: "eth0", source: "192.0.2.1", metric: 5, table: 9 },
                { to: "10.2.0.0/16", blackhole: true },
                { to: "10.3.0.0/16", via: "198.51.100.9", interface: "eth0", onlink: true },
            ],
            rules: [{ priority: 9, from: "10.1.0.0/16", to: "10.2.0.0/16", fwmark: 1, interface: "eth0", table: 9 }],
        }, { name: "inside", addresses: ["10.0.0.1"], interface: "eth1", vrrp: { vrid: 2, virtual_mac: true } },
            { name: "tried", addresses: ["192.0.2.7"], interface: "eth0", vrrp: { vrid: 3 }, trial: true },
            { name: "public", addresses: ["192.0.2.8"], interface: "eth0", vrrp: { vrid: 4, interface: "eth1" } }],
        pools: [
            {
                name: "web", check: { kind: "command", command: "alive", dynamic: true, only: ["10.0.0.3:80"] },
                real_servers: [{
                    address: "10.0.0.3", port: 80, forwarding: "tunnel",
                    tunnel: { kind: "gue", port: 6080, checksum: "csum" },
                }],
            },
            { name: "a", discovery: { http: { url: "https://a/" } } },
            { name: "b", discovery: { consul: { service: "a", url: "https://a" } } },
            { name: "c", discovery: { etcd: { prefix: "/a/", endpoints: ["https://a"] } } },
            { name: "d", discovery: { nacos: { service: "a", url: "https://a" } } },
        ],
        services: [
            {
                name: "a", vip: "web", port: 80, protocol: "tcp", scheduler: "rr", pool: "web", forwarding: "tunnel",
                tunnel: { kind: "gre" },
            },
            { name: "b", vip: "web", port: 81, pool: "a", forwarding: "nat", gateway: "inside", probe: false },
            { name: "c", vip: "web", port: 82, pool: "b", forwarding: "nat", source_nat: true, passive_check: false },
        ],
    });
    let sources = ["Discovery.http", "Discovery.consul", "Discovery.etcd", "Discovery.nacos"];
    for owner in sources.into_iter().chain(["Publication.consul", "Notifications.webhooks"]) {
        let Value::Map(entries) = first_item(find(&DOCUMENT, &mut tree, owner).expect(owner))
        else {
            panic!("{owner}")
        };
        entries.extend(
            ["ca_file", "cert_file", "key_file"]
                .map(|key| (key.to_owned(), "/etc/lvsmesh/secrets/a".into())),
        );
    }
    decode(&tree).unwrap();
    tree
}

pub(super) fn first_item(value: &mut Value) -> &mut Value {
    if let Value::List(items) = value { &mut items[0] } else { value }
}

/// Returns each key, with a valid tree that has it.
pub(super) fn tree_for_each_key() -> BTreeMap<String, (Key, Value)> {
    let keys = objects()
        .flat_map(|it| it.keys.iter().map(|key| (format!("{}.{}", it.name, key.name), *key)));
    let (mut missing, mut found): (BTreeMap<_, _>, _) = (keys.collect(), BTreeMap::new());
    let (strategy, mut runner) = (arbitrary::document(), TestRunner::deterministic());
    let generated = (0..2000).map(|_| encode(&strategy.new_tree(&mut runner).unwrap().current()));
    for mut tree in std::iter::once(tree_with_rare_keys()).chain(generated) {
        let present: Vec<_> =
            missing.extract_if(.., |name, _| find(&DOCUMENT, &mut tree, name).is_some()).collect();
        found.extend(present.into_iter().map(|(name, key)| (name, (key, tree.clone()))));
        if missing.is_empty() {
            return found;
        }
    }
    panic!("no generated document has {:?}", missing.keys());
}

#[test]
fn empty_string_is_refused_unless_it_has_a_meaning() {
    let mut accepted = BTreeSet::new();
    for (name, (_, mut tree)) in tree_for_each_key() {
        let value = find(&DOCUMENT, &mut tree, &name).unwrap();
        *first_item(value) = "".into();
        let is_accepted =
            decode(&tree).is_ok_and(|it| added_violations(&it, &Document::default()).is_empty());
        accepted.extend(is_accepted.then_some(name));
    }
    // Each of these means "any" or an empty text.
    let with_meaning =
        ["Check.only", "Check.reply", "Check.source", "Header.value", "VipRule.from", "VipRule.to"];
    assert_eq!(Vec::from_iter(accepted), with_meaning);
}

#[test]
fn oversized_list_is_refused_unless_it_is_already_stored() {
    for (name, (key, mut tree)) in tree_for_each_key() {
        assert_eq!(
            matches!(key.kind, Kind::List(_) | Kind::OneOrList(_)),
            key.max_items > 0,
            "{name}"
        );
        // Sets of keywords cannot grow.
        if key.max_items == 0 || ["Service.flags", "IpvsSysctls.values"].contains(&name.as_str()) {
            continue;
        }
        let original = decode(&tree).unwrap();
        assert_eq!(added_violations(&original, &Document::default()), [], "{name}");
        let value = find(&DOCUMENT, &mut tree, &name).unwrap();
        let item = match name.as_str() {
            "Document.pools" => tree!({ name: "web", real_servers: [] }),
            _ => first_item(value).clone(),
        };
        *value = Value::List(vec![item.clone(); key.max_items]);
        assert_eq!(added_violations(&decode_committed(&tree).unwrap(), &original), [], "{name}");
        *find(&DOCUMENT, &mut tree, &name).unwrap() = Value::List(vec![item; key.max_items + 1]);
        let stored = decode_committed(&tree).unwrap();
        let faults = added_violations(&stored, &original);
        assert_matches!(&faults[..], [only] if only.path.ends_with(key.name),
            "{name}: {faults:?}");
        assert_eq!(added_violations(&stored, &stored), [], "{name}");
    }
}
