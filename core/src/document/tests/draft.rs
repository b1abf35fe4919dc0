//! The defaults of a file, beside the meaning that a stored document keeps.

use std::time::Duration;

use super::*;
use crate::document::feature_level::needs;
use crate::model::{Attach, Connections, NoQuorum, Scheduler, SchedulerFlag};
use crate::version::{LEVEL, OLDEST};

fn file(changes: &[(&str, Value)]) -> Value {
    let mut tree = tree!({
        fleet: { name: "blue" },
        vips: [
            { name: "web", addresses: ["192.0.2.1"], interface: "eth0", vrrp: { vrid: 51 } },
            { name: "db", addresses: ["203.0.113.5/29"], interface: "eth0", vrrp: { vrid: 52 } },
        ],
        pools: [{ name: "web", real_servers: [], check: { kind: "tcp" } }],
        services: [{ name: "web", vip: "web", port: 80, pool: "web" }],
    });
    for (path, value) in changes {
        set_path(&mut tree, path, Some(value.clone()).filter(|it| *it != Value::Null));
    }
    tree
}

fn in_new_fleet(changes: &[(&str, Value)]) -> Document {
    Draft::read(&file(changes)).unwrap().for_new_fleet()
}

#[test]
fn pool_of_a_service_needs_a_check_unless_something_else_knows_its_health() {
    let unchecked = ("pools.0.check", Value::Null);
    let faults = Draft::read(&file(std::slice::from_ref(&unchecked))).unwrap_err();
    assert_snapshot!(faults[0], @"pools[0].check: is missing, so a dead real server would keep its clients; add a line such as `check: { kind: tcp }`, or `check: none`");
    assert!(decode(&file(std::slice::from_ref(&unchecked))).is_ok(), "a gRPC message is valid");

    assert_eq!(in_new_fleet(&[("pools.0.check", "none".into())]).pools[0].checks, []);
    in_new_fleet(&[unchecked, ("services", tree!([]))]);
    in_new_fleet(&[("pools.0", tree!({ name: "web", discovery: { consul: { service: "a" } } }))]);
    let with_sorry_pool = tree!([
        { name: "web", real_servers: [], check: { kind: "tcp" }, sorry: "sorry" },
        { name: "sorry", real_servers: [] },
    ]);
    in_new_fleet(&[("pools", with_sorry_pool)]);
}

#[test]
fn new_group_without_services_gets_its_addresses_as_written() {
    let modes = |changes: &[(&str, Value)]| -> Vec<(Attach, bool)> {
        in_new_fleet(changes).vips.iter().map(|it| (it.attach, it.keep_prefix)).collect()
    };
    assert_eq!(modes(&[]), [(Attach::Responder, false), (Attach::Address, true)]);
    assert_eq!(modes(&[("vips.1.keep_prefix", false.into())])[1], (Attach::Address, false));
    assert_eq!(modes(&[("vips.1.vrrp.virtual_mac", true.into())])[1], (Attach::Responder, false));
    assert_eq!(modes(&[("vips.0.keep_prefix", true.into())])[0], (Attach::Address, true));
}

#[test]
fn existing_group_keeps_its_mode_and_the_plan_says_so() {
    let draft = Draft::read(&file(&[])).unwrap();
    let stored = [("vips.0.attach", "address".into()), ("vips.1.attach", "responder".into())];
    let current = in_new_fleet(&stored);
    assert_eq!(draft.for_fleet(&current, LEVEL), current);
    assert_snapshot!(draft.kept_mode_warnings(&current).join("\n"), @r"
    vips[0].attach: `web` keeps `address`, but a new fleet would get `responder` from this file; add the key
    vips[1].attach: `db` keeps `responder`, but a new fleet would get `address` from this file; add the key
    ");
    assert_eq!(draft.kept_mode_warnings(&draft.for_new_fleet()), [""; 0]);
}

#[test]
fn unchanged_file_keeps_its_meaning_until_the_upgrade_is_finalized() {
    let draft = Draft::read(&file(&[])).unwrap();
    let old = draft.for_fleet(&Document::default(), OLDEST - 1);
    assert_eq!((old.services[0].scheduler, needs(&old)), (Scheduler::Wlc, Vec::new()));
    let new = draft.for_new_fleet();
    assert_eq!(needs(&new).len(), 3, "`no_quorum`, `connections` and `new_servers`");
    assert_eq!(draft.for_fleet(&old, OLDEST), old);
    assert_eq!(draft.for_fleet(&new, OLDEST), new);
    assert_eq!(draft.for_fleet(&old, LEVEL), new);
}

#[test]
fn document_that_is_invalid_with_adaptive_does_not_get_it() {
    assert_eq!(
        in_new_fleet(&[("vips.0.vrrp.priority", tree!(1))]).fleet.no_quorum,
        NoQuorum::Strict
    );
    let faults = Draft::read(&file(&[("vips.1.failover_set", "db".into())])).unwrap_err();
    assert!(faults[0].to_string().contains("no_quorum"), "{faults:?}");
}

#[test]
fn silent_udp_check_outlasts_arp_and_a_shorter_one_is_named() {
    let timeouts = |check: Value| -> Vec<Duration> {
        in_new_fleet(&[("pools.0.check", check)]).pools[0]
            .checks
            .iter()
            .map(|it| it.timeout)
            .collect()
    };
    let [short, long] = [3, 5].map(Duration::from_secs);
    assert_eq!(timeouts(tree!({ kind: "udp" })), [long]);
    assert_eq!(timeouts(tree!({ kind: "udp", reply: "pong" })), [short]);
    assert_eq!(timeouts(tree!([{ kind: "udp" }, { kind: "udp", timeout: "5s" }])), [short, long]);

    let tree = file(&[("pools.0.check", tree!({ kind: "udp" }))]);
    let is_named = |document| advice(&document).concat().contains("pool set web check.timeout=");
    assert!(is_named(decode(&tree).unwrap()));
    assert!(!is_named(Draft::read(&tree).unwrap().for_new_fleet()));
}

#[test]
fn sync_id_comes_from_the_name_of_the_fleet() {
    let id = |name: &str, sync: Value| {
        let document = in_new_fleet(&[("fleet.name", name.into()), ("fleet.ipvs.sync", sync)]);
        document.fleet.ipvs.sync.unwrap().id
    };
    assert_eq!(["blue", "red"].map(|name| id(name, tree!({ interface: "eth0" }))), [185, 76]);
    assert_eq!(id("blue", tree!({ interface: "eth0", id: 0 })), 0);
}

fn servers(count: u16) -> Value {
    let server = |it: u16| {
        let address = format!("10.0.{}.{}", it / 200, it % 200 + 1);
        Value::Map(vec![("address".into(), address.into()), ("port".into(), tree!(80))])
    };
    Value::List((0..count).map(server).collect())
}

#[test]
fn tcp_service_hashes_by_default_unless_that_would_harm() {
    let default = in_new_fleet(&[("pools.0.real_servers", servers(400))]);
    assert_eq!(default.fleet.ipvs.connections, Connections::Auto);
    assert_eq!(default.services[0].scheduler, Scheduler::Mh);
    assert_eq!(default.services[0].flags, [SchedulerFlag::MhPort].into());
    let tunnel = in_new_fleet(&[("services.0.forwarding", "tunnel".into())]);
    assert_eq!(tunnel.services[0].scheduler, Scheduler::Mh);

    let limited = tree!([{ address: "10.0.0.1", port: 80, upper_threshold: 100 }]);
    let translated = tree!([{ address: "10.0.0.1", port: 80, forwarding: "nat" }]);
    for change in [
        ("services.0.protocol", "udp".into()),
        ("services.0.forwarding", "nat".into()),
        ("services.0.persistence", "5m".into()),
        ("services.0.flags", tree!(["flag-1"])),
        ("pools.0.real_servers", limited),
        ("pools.0.real_servers", translated),
        ("pools.0.real_servers", servers(401)),
        ("fleet.ipvs.sync", tree!({ interface: "eth0" })),
        ("fleet.ipvs.connections", "drop".into()),
    ] {
        let path = change.0;
        assert_eq!(in_new_fleet(&[change]).services[0].scheduler, Scheduler::Wlc, "{path}");
    }
    let old = Draft::read(&file(&[])).unwrap().for_fleet(&Document::default(), OLDEST);
    assert_eq!(old.services[0].scheduler, Scheduler::Wlc);
}

#[test]
fn growth_of_a_pool_keeps_the_scheduler() {
    let grown = Draft::read(&file(&[("pools.0.real_servers", servers(401))])).unwrap();
    assert_eq!(grown.for_fleet(&in_new_fleet(&[]), LEVEL).services[0].scheduler, Scheduler::Mh);
}

/// Removes these keys at every level, except `attach: routed`.
fn remove_keys(tree: &mut Value, keys: &[&str]) {
    if let Value::List(items) = tree {
        items.iter_mut().for_each(|item| remove_keys(item, keys));
    } else if let Value::Map(entries) = tree {
        entries.retain(|(key, value)| !keys.contains(&key.as_str()) || *value == "routed".into());
        entries.iter_mut().for_each(|(_, value)| remove_keys(value, keys));
    }
}

proptest! {
    #[test]
    fn printed_document_means_the_same_in_every_fleet(
        document in arbitrary::document(),
        current in arbitrary::document(),
    ) {
        let draft = Draft::read(&encode(&document)).unwrap();
        for cluster_version in [OLDEST, LEVEL] {
            prop_assert_eq!(&draft.for_fleet(&current, cluster_version), &document);
        }
    }

    #[test]
    fn defaults_make_no_document_invalid(document in arbitrary::document()) {
        let mut tree = encode(&document);
        remove_keys(&mut tree, &["no_quorum", "new_servers", "attach", "keep_prefix", "id"]);
        remove_keys(&mut tree, &["connections", "scheduler", "flags"]);
        if decode(&tree).is_ok() {
            let draft = Draft::read(&tree).unwrap();
            prop_assert_eq!(faults(&draft.for_new_fleet()), vec![]);
            prop_assert_eq!(faults(&draft.for_fleet(&document, LEVEL)), vec![]);
        }
    }
}
