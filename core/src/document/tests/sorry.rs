use super::*;

/// Returns a tree with pools `a`, `b` and `c`. `first` and `second` are extra keys for `a` and `b`.
fn tree_with_three_pools(first: Value, second: Value) -> Value {
    let mut tree = minimal_tree();
    set_path(&mut tree, "services.0.pool", Some("a".into()));
    let pool = |name: &str, extra: Value| {
        let Value::Map(extra_entries) = extra else { panic!("not a map") };
        let server = tree!({ address: "10.0.0.3", port: 80 });
        let base_entries =
            [("name".into(), name.into()), ("real_servers".into(), Value::List(vec![server]))];
        Value::Map(base_entries.into_iter().chain(extra_entries).collect())
    };
    let all = vec![pool("a", first), pool("b", second), pool("c", tree!({}))];
    set_path(&mut tree, "pools", Some(Value::List(all)));
    tree
}

#[test]
fn sorry_pool_quorum_and_hysteresis_are_decoded() {
    let sorry = |tree: &Value| decode(tree).unwrap().pools[0].sorry.clone();
    assert_eq!(sorry(&tree_with_three_pools(tree!({}), tree!({}))), None);
    let first = tree!({ sorry: "b" });
    assert_eq!(
        sorry(&tree_with_three_pools(first, tree!({ sorry: "c" }))),
        Some(model::Sorry::new("b"))
    );
    let first = tree!({ sorry: "b", quorum: 3, hysteresis: 2 });
    let expected = model::Sorry { quorum: 3, hysteresis: 2, ..model::Sorry::new("b") };
    assert_eq!(sorry(&tree_with_three_pools(first, tree!({}))), Some(expected));
    let quorum_only = model::Sorry { pool: None, quorum: 2, hysteresis: 0 };
    assert_eq!(sorry(&tree_with_three_pools(tree!({ quorum: 2 }), tree!({}))), Some(quorum_only));
}

#[test]
fn invalid_sorry_pool_settings_are_rejected() {
    let mut text = String::new();
    for (first, second) in [
        (tree!({ sorry: "a" }), tree!({})),
        (tree!({ sorry: "b" }), tree!({ sorry: "a" })),
        (tree!({ sorry: "d" }), tree!({})),
        (tree!({ quorum: 2, hysteresis: 2 }), tree!({})),
        (tree!({ sorry: "b", quorum: 0 }), tree!({})),
        (tree!({ sorry: "b", quorum: 2, hysteresis: 2 }), tree!({})),
        (tree!({ sorry: "b", quorum: "2" }), tree!({})),
    ] {
        text += &fault_lines(&tree_with_three_pools(first, second));
        text.push('\n');
    }
    let mut wrong_port = tree_with_three_pools(tree!({ sorry: "b" }), tree!({ sorry: "c" }));
    set_path(&mut wrong_port, "pools.2.real_servers.0.port", Some(tree!(81)));
    text += &fault_lines(&wrong_port);
    assert_snapshot!(text, @r#"
    pools[0].sorry: `a` would be its own sorry pool: a, a; remove `sorry` from the last pool
    pools[0].sorry: `a` would be its own sorry pool: a, b, a; remove `sorry` from the last pool
    pools[1].sorry: `b` would be its own sorry pool: b, a, b; remove `sorry` from the last pool
    pools[0].sorry: no pool is named "d"; use a name from `pools`
    pools[0].hysteresis: 2 is not below the quorum, 2; the pool goes down below `quorum` minus `hysteresis`, which must be at least 1
    pools[0].quorum: 0 is outside 1 to 2147483647
    pools[0].hysteresis: 2 is not below the quorum, 2; the pool goes down below `quorum` minus `hysteresis`, which must be at least 1
    pools[0].quorum: expected an integer, found the string "2"; remove the quotes
    pools[2].real_servers[0].port: 81 is not the port of service `web` (80); omit it to use the service's, because only `forwarding: nat` translates ports
    "#);
}

#[test]
fn sorry_pool_chain_length_is_limited() {
    let chain_faults = |count: usize| {
        let mut document = decode(&minimal_tree()).unwrap();
        let name = |index: usize| if index == 0 { "web".to_owned() } else { format!("p{index}") };
        document.pools = (0..count)
            .map(|index| {
                let sorry = (index + 1 < count).then(|| model::Sorry::new(&name(index + 1)));
                model::Pool { sorry, ..model::Pool::new(&name(index), vec![]) }
            })
            .collect();
        faults(&document).into_iter().map(|it| it.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(chain_faults(model::TIERS), [""; 0]);
    assert_eq!(
        chain_faults(model::TIERS + 1),
        ["pools[0].sorry: the chain of sorry pools is longer than 8"]
    );
}

#[test]
fn sorry_server_on_the_director_works_with_every_method_but_nat() {
    let nat_tree = |address: &str, forwarding: &str| {
        let mut tree = tree_with_three_pools(tree!({ sorry: "b" }), tree!({}));
        set_path(&mut tree, "services.0.forwarding", Some("nat".into()));
        set_path(&mut tree, "pools.1.real_servers.0.address", Some(address.into()));
        set_path(&mut tree, "pools.1.real_servers.0.forwarding", Some(forwarding.into()));
        tree
    };
    let warnings = |tree: &Value| {
        let lines = advice(&decode(tree).unwrap());
        lines.into_iter().filter(|line| line.contains("loopback")).collect::<Vec<_>>()
    };
    for address in ["127.0.0.1", "::1"] {
        for forwarding in ["dr", "tunnel"] {
            assert!(warnings(&nat_tree(address, forwarding)).is_empty(), "{address} {forwarding}");
        }
    }
    let lines = warnings(&nat_tree("127.0.0.1", "nat")).join("\n");
    assert!(lines.starts_with("services[0]: service `web` uses NAT for 127.0.0.1"), "{lines}");
    let lines = fault_lines(&nat_tree("::1", "nat"));
    assert!(
        lines.starts_with("pools[1].real_servers[0]: service `web` uses NAT for ::1"),
        "{lines}"
    );
}
