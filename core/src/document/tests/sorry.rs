use super::*;

/// Three pools; `sorry` of the first two as given.
fn pools(first: Value, second: Value) -> Value {
    let mut tree = small();
    put(&mut tree, "services.0.pool", Some("a".into()));
    let with = |name: &str, last: Value| {
        let Value::Map(more) = last else { panic!("not a map") };
        let server = tree!({ address: "10.0.0.3", port: 80 });
        let own =
            [("name".into(), name.into()), ("real_servers".into(), Value::List(vec![server]))];
        Value::Map(own.into_iter().chain(more).collect())
    };
    let all = vec![with("a", first), with("b", second), with("c", tree!({}))];
    put(&mut tree, "pools", Some(Value::List(all)));
    tree
}

#[test]
fn a_pool_names_what_stands_in_for_it_and_from_when_on() {
    let sorry = |tree: &Value| decode(tree).unwrap().pools[0].sorry.clone();
    assert_eq!(sorry(&pools(tree!({}), tree!({}))), None);
    let first = tree!({ sorry: "b" });
    assert_eq!(sorry(&pools(first, tree!({ sorry: "c" }))), Some(model::Sorry::new("b")));
    let first = tree!({ sorry: "b", quorum: 3, hysteresis: 2 });
    let expected = model::Sorry { quorum: 3, hysteresis: 2, ..model::Sorry::new("b") };
    assert_eq!(sorry(&pools(first, tree!({}))), Some(expected));
    let alone = model::Sorry { pool: None, quorum: 2, hysteresis: 0 };
    assert_eq!(sorry(&pools(tree!({ quorum: 2 }), tree!({}))), Some(alone));
}

#[test]
fn what_cannot_stand_in_is_refused() {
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
        text += &lines(&pools(first, second));
        text.push('\n');
    }
    let mut other = pools(tree!({ sorry: "b" }), tree!({ sorry: "c" }));
    put(&mut other, "pools.2.real_servers.0.port", Some(tree!(81)));
    text += &lines(&other);
    assert_snapshot!(text, @r#"
    pools[0].sorry: `a` would be its own sorry pool: a, a; remove `sorry` from the last pool
    pools[0].sorry: `a` would be its own sorry pool: a, b, a; remove `sorry` from the last pool
    pools[1].sorry: `b` would be its own sorry pool: b, a, b; remove `sorry` from the last pool
    pools[0].sorry: no pool is named "d"; use a name from `pools`
    pools[0].hysteresis: 2 is not below the quorum, 2; the pool goes down below `quorum` minus `hysteresis`, which must be at least 1
    pools[0].quorum: 0 is outside 1 to 2147483647
    pools[0].hysteresis: 2 is not below the quorum, 2; the pool goes down below `quorum` minus `hysteresis`, which must be at least 1
    pools[0].quorum: expected an integer, found the string "2"; remove the quotes
    pools[2].real_servers[0].port: 81 is not the port of service `web` (80); only `forwarding: nat` translates ports
    "#);
}

#[test]
fn a_row_of_pools_has_an_end() {
    let of = |count: usize| {
        let mut document = decode(&small()).unwrap();
        let name = |place: usize| if place == 0 { "web".to_owned() } else { format!("p{place}") };
        document.pools = (0..count)
            .map(|place| {
                let sorry = (place + 1 < count).then(|| model::Sorry::new(&name(place + 1)));
                model::Pool { sorry, ..model::Pool::new(&name(place), vec![]) }
            })
            .collect();
        crate::document::faults(&document).into_iter().map(|it| it.to_string()).collect::<Vec<_>>()
    };
    assert_eq!(of(model::TIERS), [""; 0]);
    assert_eq!(of(model::TIERS + 1), ["pools[0].sorry: the chain of sorry pools is longer than 8"]);
}
