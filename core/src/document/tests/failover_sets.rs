//! `failover_set` and `directors` of a VIP group.

use std::net::SocketAddr;

use super::*;
use crate::document::{failover_set_faults, failover_set_warnings};
use crate::model::{Member, NodeId, Role, SetName, Vip};

/// Returns a tree with the group `web` in the default set and `db` in its own, after applying `changes`.
fn two_sets_tree(changes: &[(&str, Value)]) -> Value {
    let mut tree = minimal_tree();
    let db = tree!({
        name: "db", addresses: ["192.0.2.101"], interface: "eth0", vrrp: { vrid: 52 }, failover_set: "db",
    });
    set_path(&mut tree, "vips.1", Some(db));
    set_path(&mut tree, "fleet.no_quorum", Some(tree!("auto")));
    for (path, value) in changes {
        set_path(&mut tree, path, Some(value.clone()));
    }
    tree
}

fn two_sets(changes: &[(&str, Value)]) -> Document {
    decode(&two_sets_tree(changes)).unwrap()
}

/// Returns the director `lvs-N` at 10.0.0.N. Number 3 is the real server of [`minimal_tree`].
fn director(number: u8) -> Member {
    let address = IpAddr::from([10, 0, 0, number]);
    Member {
        id: NodeId(number.into()),
        name: format!("lvs-{number}"),
        roles: [Role::Director].into(),
        addresses: vec![address],
        grpc: SocketAddr::new(address, 7400),
        lease: SocketAddr::new(address, 7401),
        is_ephemeral: false,
    }
}

/// Returns the changes that give each set a NAT service with its own gateway. That of `db` uses `db_pool`.
fn nat_in_both_sets(db_pool: Value) -> Vec<(&'static str, Value)> {
    vec![
        ("services.0.forwarding", tree!("nat")),
        ("services.0.gateway", tree!("web")),
        (
            "services.1",
            tree!({ name: "db", vip: "db", port: 81, forwarding: "nat", gateway: "db" }),
        ),
        ("services.1.pool", db_pool),
    ]
}

#[test]
fn keys_round_trip_and_have_a_change_line() {
    let current = two_sets(&[("vips.1.directors", tree!(["a", "b"]))]);
    assert_eq!(decode(&encode(&current)).unwrap(), current);
    let mut plain = current.clone();
    plain.vips[1].failover_set = SetName::DEFAULT;
    plain.vips[1].directors.clear();
    assert_eq!(
        changes(&plain, &current),
        ["vips/db: failover_set default -> db; directors all -> [a, b]"]
    );
}

#[test]
fn default_set_may_be_named_and_restricted_under_strict() {
    let changes = [("vips.0.failover_set", tree!("default")), ("vips.0.directors", tree!(["a"]))];
    assert_eq!(faults_after(&changes), "");
}

#[test]
fn directors_of_a_routed_group_are_stored_as_routed_directors() {
    let routed = || ("vips.1", tree!({ name: "db", addresses: ["192.0.2.101"], attach: "routed" }));
    let (short, long) =
        (("vips.1.directors", tree!(["a"])), ("vips.1.routed.directors", tree!(["a"])));
    let document = two_sets(&[routed(), short.clone()]);
    assert_eq!(document, two_sets(&[routed(), long.clone()]));
    assert_eq!(
        fault_lines(&two_sets_tree(&[routed(), short, long])),
        "vips[1].directors: means the same as `routed.directors`; remove one of them"
    );
    let faults = fault_lines(&two_sets_tree(&[routed(), ("vips.1.failover_set", tree!("db"))]));
    assert!(
        faults.starts_with("vips[1].failover_set: does not apply to a routed group"),
        "{faults}"
    );
}

#[test]
fn combinations_that_cannot_work_are_rejected_with_the_reason() {
    let discovered = ("pools.0", tree!({ name: "web", discovery: { push: {} } }));
    let cases = [
        (
            vec![("fleet.no_quorum", tree!("strict"))],
            "vips[1].failover_set: a named failover set is claimed without",
        ),
        (
            vec![("fleet.no_quorum", tree!("sticky"))],
            "vips[1].failover_set: a named failover set is claimed without",
        ),
        (vec![("vips.1.failover_set", tree!("DB"))], "vips[1].failover_set: invalid name \"DB\""),
        (vec![("vips.1.failover_set", tree!(""))], "vips[1].failover_set: is empty"),
        (
            vec![("vips.1.directors", tree!(["a", "a"]))],
            "vips[1].directors[1]: `a` is listed twice",
        ),
        (
            vec![("vips.1.directors", tree!(["a"])), ("vips.1.preference", tree!(["a", "b"]))],
            "vips[1].preference[1]: `b` is not in `directors`",
        ),
        (
            vec![
                ("vips.0.failover_set", tree!("db")),
                ("vips.0.directors", tree!(["a", "b"])),
                ("vips.1.directors", tree!(["c"])),
            ],
            "vips[1].directors: no director could hold failover set `db`: its other groups allow only a, b",
        ),
        (
            vec![(
                "vips.1.routes",
                tree!([{ to: "10.1.0.0/16", via: "192.0.2.1", source: "192.0.2.100" }]),
            )],
            "vips[1].routes[0].source: 192.0.2.100 belongs to VIP group `web` in failover set `default`",
        ),
        (
            vec![("services.0.forwarding", tree!("nat")), ("services.0.gateway", tree!("db"))],
            "services[0].gateway: VIP group `db` is in failover set `db` and `web` is in `default`",
        ),
        (
            nat_in_both_sets(tree!("web")),
            "services[1].gateway: real server 10.0.0.3 already replies from this port",
        ),
        (
            [nat_in_both_sets(tree!("web")), vec![discovered]].concat(),
            "services[1].gateway: pool `web` already replies from this port",
        ),
        (
            vec![
                ("fleet.ipvs.sync", tree!({ interface: "eth0" })),
                ("fleet.ipvs.sysctls.values", tree!([{ name: "backup_only", value: 1 }])),
            ],
            "fleet.ipvs.sysctls.values: `backup_only` 1 would stop all forwarding",
        ),
    ];
    for (changes, expected) in cases {
        let faults = fault_lines(&two_sets_tree(&changes));
        assert!(
            faults.starts_with(expected) && faults.lines().count() == 1,
            "{expected}: {faults}"
        );
    }
}

#[test]
fn nat_real_server_may_use_two_gateways_on_different_ports_or_in_one_set() {
    let pool =
        ("pools.1", tree!({ name: "db", real_servers: [{ address: "10.0.0.3", port: 81 }] }));
    let other_port = [nat_in_both_sets(tree!("db")), vec![pool]].concat();
    let one_set =
        [nat_in_both_sets(tree!("web")), vec![("vips.0.failover_set", tree!("db"))]].concat();
    for changes in [other_port, one_set] {
        assert_eq!(fault_lines(&two_sets_tree(&changes)), "");
    }
}

#[test]
fn at_most_64_sets_are_allowed() {
    let group = |number: u8| Vip {
        failover_set: SetName::new(&format!("set-{number}")),
        ..Vip::new(&format!("group-{number}"), "eth1", number, vec![[198, 51, 100, number].into()])
    };
    let mut document = two_sets(&[]);
    document.vips.extend((1..=62).map(group));
    assert_eq!(fault_lines(&encode(&document)), "");
    document.vips.push(group(63));
    assert_eq!(
        fault_lines(&encode(&document)),
        "vips[64].failover_set: 65 failover sets: expected at most 64"
    );
}

#[test]
fn set_name_has_at_most_63_characters() {
    let faults = |length: usize| {
        let mut document = two_sets(&[]);
        document.vips[1].failover_set = SetName::new(&"a".repeat(length));
        fault_lines(&encode(&document))
    };
    assert_eq!(faults(63), "");
    assert_eq!(
        faults(64),
        "vips[1].failover_set: is 64 characters long: expected 1 to 63 characters"
    );
}

#[test]
fn warnings_depend_on_which_groups_share_a_set() {
    let opposite =
        || vec![("vips.0.preference", tree!(["a", "b"])), ("vips.1.preference", tree!(["b", "a"]))];
    let external_mark = tree!({ name: "web", vip: "web", fwmark: 7, pool: "web" });
    let excluded = vec![("vips.0.preference", tree!(["a"])), ("vips.1.directors", tree!(["b"]))];
    // The changes, a part of the warning, and whether it applies to separate sets or to a shared one.
    let cases = [
        (opposite(), "give one another `failover_set`", false),
        (excluded, "vips[0].preference: a never holds this group, because `db`", false),
        (opposite(), "fleet.failback: failover set `default` prefers a and `db` prefers b", true),
        (
            vec![("services.0.forwarding", tree!("nat"))],
            "services[].gateway: the real servers of web",
            true,
        ),
        (
            vec![("services.0", external_mark)],
            "services[].fwmark: your firewall rules for web",
            true,
        ),
    ];
    for (changes, part, if_separate) in cases {
        let mut document = two_sets(&changes);
        assert_eq!(advice(&document).concat().contains(part), if_separate, "separate: {part}");
        document.vips[0].failover_set = SetName::new("db");
        assert_eq!(advice(&document).concat().contains(part), !if_separate, "shared: {part}");
    }
    let with_failback =
        two_sets(&[opposite(), vec![("fleet.failback", tree!("immediate"))]].concat());
    assert!(!advice(&with_failback).concat().contains("fleet.failback"));
    assert_eq!(
        advice_on_voters(&with_failback, with_failback.fleet.no_quorum, 3, 2),
        None,
        "`strict` would be rejected"
    );
}

#[test]
fn change_warns_about_moves_and_about_the_guarantee_of_auto() {
    let members = [1, 2, 4].map(director);
    let all: Vec<&Member> = members.iter().collect();
    let (together, apart) = (two_sets(&[("vips.1.failover_set", tree!("default"))]), two_sets(&[]));
    let moved = "vips[1].failover_set: 192.0.2.101 moves from failover set `default` to `db`, which is a failover if \
                 the sets have different holders";
    assert_eq!(failover_set_warnings(&apart, &together, &all[..2], &all[..2]), [moved]);

    let lines = failover_set_warnings(&apart, &together, &all, &all);
    let [guarantee, address] = lines.as_slice() else { panic!("{lines:?}") };
    assert!(guarantee.contains("a named set has no lease"), "{guarantee}");
    assert!(address.starts_with(moved) && address.contains("`strict`"), "{address}");
    assert_eq!(failover_set_warnings(&apart, &apart, &all, &all), [""; 0]);
    let back = failover_set_warnings(&together, &apart, &all, &all);
    assert!(back.len() == 1 && back[0].contains("`strict`"), "{back:?}");
}

#[test]
fn served_address_cannot_lose_its_last_director_but_a_new_one_may_wait_for_a_join() {
    let members = [1, 2].map(director);
    let all: Vec<&Member> = members.iter().collect();
    let document = two_sets(&[("vips.1.directors", tree!(["lvs-9"]))]);
    let faults = abandoned_groups(&document, &two_sets(&[]), members.iter());
    assert!(faults.len() == 1 && faults[0].path == "vips[1].directors", "{faults:?}");

    let without_db = decode(&minimal_tree()).unwrap();
    assert!(abandoned_groups(&document, &without_db, members.iter()).is_empty());
    let warnings = failover_set_warnings(&document, &without_db, &all, &all).concat();
    assert!(
        warnings.contains("no director of this fleet may hold failover set `db`"),
        "{warnings}"
    );
}

#[test]
fn sync_is_rejected_only_with_named_sets_and_a_director_that_gets_packets_for_a_vip() {
    let members = [1, 3].map(director);
    let all: Vec<&Member> = members.iter().collect();
    let paths = |changes: &[(&str, Value)]| -> Vec<String> {
        let faults = failover_set_faults(&two_sets(changes), &two_sets(&[]), &all, &all);
        faults.into_iter().map(|fault| fault.path).collect()
    };
    let sync = || ("fleet.ipvs.sync", tree!({ interface: "eth0" }));
    assert_eq!(paths(&[sync()]), ["pools[0].real_servers[0].address"]);
    assert_eq!(paths(&[]), [""; 0]);
    assert_eq!(paths(&[sync(), ("vips.1.failover_set", tree!("default"))]), [""; 0]);
    assert_eq!(paths(&[sync(), ("services.0.forwarding", tree!("nat"))]), [""; 0]);
    assert_eq!(paths(&[sync(), ("pools.0.real_servers.0.address", tree!("10.0.0.9"))]), [""; 0]);
}

#[test]
fn change_must_not_leave_a_set_without_a_director_that_votes() {
    let (members, current) = ([1, 2].map(director), two_sets(&[]));
    let all: Vec<&Member> = members.iter().collect();
    for path in ["vips.0.directors", "vips.1.directors"] {
        let document = two_sets(&[(path, tree!(["lvs-2"]))]);
        assert_eq!(failover_set_faults(&document, &current, &all, &all[..1]).len(), 1, "{path}");
        assert!(failover_set_faults(&document, &current, &all, &all).is_empty(), "{path}");
        assert!(
            failover_set_faults(&document, &document, &all, &all[..1]).is_empty(),
            "{path} is stored already"
        );
        let document = two_sets(&[(path, tree!(["lvs-1", "lvs-2"]))]);
        let warnings = failover_set_warnings(&document, &current, &all, &all[..1]).concat();
        assert!(warnings.contains("lvs-2 holds no VIPs while it does not vote"), "{warnings}");
    }
}

#[test]
fn preference_for_a_director_without_a_vote_is_a_warning() {
    let members = [1, 2, 3].map(director);
    let all: Vec<&Member> = members.iter().collect();
    let warns = |preference: &[&str]| {
        let mut document = decode(&minimal_tree()).unwrap();
        document.vips[0].preference = preference.iter().map(|&name| name.to_owned()).collect();
        failover_set_warnings(&document, &document, &all, &all[..2])
            .concat()
            .contains("prefers lvs-3")
    };
    assert!(warns(&["lvs-3"]) && warns(&["lvs-1", "lvs-3", "lvs-2"]));
    assert!(!warns(&["lvs-2"]) && !warns(&["lvs-2", "lvs-1", "lvs-3"]));
}
