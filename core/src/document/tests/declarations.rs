//! Each key behaves as its declaration says: its range, its default, and its effect in a routed group.

use std::time::Duration;

use super::every_key::{find, first_item, tree_for_each_key};
use super::*;
use crate::document::added_violations;
use crate::model::{Check, CheckKind, Fleet, Pool, Service, Vip, VipRoute, text};

/// Returns the nearest values below and above the range of `kind`, if it has one.
fn values_outside_range(kind: Kind) -> Vec<Value> {
    if let Kind::List(item) | Kind::OneOrList(item) = kind {
        return values_outside_range(*item);
    }
    if let Kind::Number(range) = kind {
        let numbers = [i128::from(*range.start()) - 1, i128::from(*range.end()) + 1];
        return numbers.map(Value::Integer).into();
    }
    let Kind::Duration(range) = kind else { return Vec::new() };
    let step = Duration::from_millis(1);
    let durations = [range.start().checked_sub(step), range.end().checked_add(step)];
    durations.into_iter().flatten().map(|it| text::duration(it).into()).collect()
}

/// Returns the faults for which a fleet with an empty document would refuse `tree`.
fn faults_of_change(tree: &Value) -> Vec<Fault> {
    match decode(tree) {
        Ok(document) => added_violations(&document, &Document::default()),
        Err(faults) => faults,
    }
}

/// Returns `tree` with the first value of the key `MAP.KEY` replaced, or with the key omitted if `value` is `None`.
fn with_value(tree: &Value, name: &str, value: Option<Value>) -> Value {
    let mut tree = tree.clone();
    *find(&DOCUMENT, &mut tree, name).unwrap() = value.unwrap_or(Value::Null);
    remove_null_entries(&mut tree);
    tree
}

fn remove_null_entries(tree: &mut Value) {
    if let Value::List(items) = tree {
        items.iter_mut().for_each(remove_null_entries);
    } else if let Value::Map(entries) = tree {
        entries.retain(|(_, value)| *value != Value::Null);
        entries.iter_mut().for_each(|(_, value)| remove_null_entries(value));
    }
}

#[test]
fn value_outside_the_declared_range_is_refused() {
    let mut accepted = Vec::new();
    for (name, (key, mut tree)) in tree_for_each_key() {
        for value in values_outside_range(key.kind) {
            *first_item(find(&DOCUMENT, &mut tree, &name).unwrap()) = value.clone();
            let is_about_key =
                |fault: &Fault| fault.path.trim_end_matches("[0]").ends_with(key.name);
            if !faults_of_change(&tree).iter().any(is_about_key) {
                accepted.push(format!("{name}: {}", value.describe()));
            }
        }
    }
    // Stored documents may have these.
    assert_eq!(accepted, ["Tunnel.port: the number 0", "VipRule.fwmark: the number 0"]);
}

#[test]
fn change_rules_enforce_every_range_without_the_checks_of_its_map() {
    for (name, (key, mut tree)) in tree_for_each_key() {
        for value in values_outside_range(key.kind) {
            let is_zero = value == Value::Integer(0);
            *first_item(find(&DOCUMENT, &mut tree, &name).unwrap()) = value;
            // A value that does not fit the type of its field cannot be stored.
            let Ok(stored) = decode_committed(&tree) else { continue };
            let is_refused = !added_violations(&stored, &Document::default()).is_empty();
            let is_exempt = is_zero && ["Tunnel.port", "VipRule.fwmark"].contains(&name.as_str());
            assert_eq!(is_refused, !is_exempt, "{name}");
            assert_eq!(added_violations(&stored, &stored), [], "{name}");
        }
    }
}

#[test]
fn zero_disables_periodic_announcements() {
    let mut tree = minimal_tree();
    set_path(&mut tree, "vips.0.garp.refresh", Some("0s".into()));
    assert_eq!(faults_of_change(&tree), []);
}

#[test]
fn routed_group_keeps_or_refuses_each_key() {
    let routed = tree!({
        fleet: { name: "blue" },
        vips: [{ name: "routed", addresses: ["198.51.100.1"], attach: "routed" }],
    });
    for (name, (key, mut tree)) in tree_for_each_key() {
        if !name.starts_with("Vip.") {
            continue;
        }
        let value = match key.name {
            // A generated one may have only defaults.
            "routed" => tree!({ unserved: "withdraw" }),
            _ => find(&DOCUMENT, &mut tree, &name).unwrap().clone(),
        };
        let mut changed = routed.clone();
        set_path(&mut changed, &format!("vips.0.{}", key.name), Some(value));
        assert_ne!(decode(&changed), decode(&routed), "a routed group ignores {name}");
        if let Ok(document) = decode(&changed) {
            assert_eq!(decode(&encode(&document)), Ok(document), "{name}");
        }
    }
}

#[test]
fn omitted_key_has_its_documented_default() {
    for (name, (key, tree)) in tree_for_each_key() {
        let Some(default) = key.default_value() else {
            assert!(key.required || !matches!(key.kind, Kind::Boolean), "{name} has no default");
            continue;
        };
        let explicit = parse_unvalidated(&with_value(&tree, &name, Some(default)));
        let omitted = parse_unvalidated(&with_value(&tree, &name, None));
        assert!(explicit == omitted, "{name} does not default to {}", key.default);
    }
}

/// Importers build the model directly, so its constructors must have the defaults of the keys.
#[test]
fn omitted_keys_have_the_defaults_of_the_model() {
    let mut tree = tree!({
        fleet: { name: "blue", ipvs: { timeouts: {}, sysctls: {} }, notifications: {} },
        vips: [
            {
                name: "web", addresses: [], interface: "eth0", garp: {}, vrrp: { vrid: 51 },
                routes: [{ to: "10.1.0.0/16" }],
            },
            { name: "routed", addresses: [], attach: "routed", routed: {} },
        ],
        pools: [{ name: "web", real_servers: [] }],
        services: [{ name: "web", vip: "web", port: 80, pool: "web" }],
    });
    let routes = vec![VipRoute::new("10.1.0.0/16".parse().unwrap())];
    let mut expected = Document {
        fleet: Fleet { name: "blue".to_owned(), ..Fleet::default() },
        vips: vec![
            Vip { routes, ..Vip::new("web", "eth0", 51, Vec::new()) },
            Vip::new_routed("routed", Vec::new()),
        ],
        pools: vec![Pool::new("web", Vec::new())],
        services: vec![Service::new("web", "web", 80, "web")],
    };
    for kind in CheckKind::ALL {
        set_path(&mut tree, "pools.0.check.kind", Some(kind.name().into()));
        expected.pools[0].checks = vec![Check::new(kind)];
        assert_eq!(parse_unvalidated(&tree).0, expected);
    }
}
