use super::*;

/// Returns the minimal tree with `keys` set on its pool.
fn tree_with_pool_keys(keys: &[(&str, Value)]) -> Value {
    let mut tree = minimal_tree();
    for (key, value) in keys {
        set_path(&mut tree, &format!("pools.0.{key}"), Some(value.clone()));
    }
    tree
}

#[test]
fn check_accepts_a_single_map_or_a_list() {
    let (tcp, http) = (tree!({ kind: "tcp" }), tree!({ kind: "http", path: "/up" }));
    let list = |checks: &[&Value]| Value::List(checks.iter().map(|&it| it.clone()).collect());
    let decode_with_check = |check: Value| {
        let document = decode(&tree_with_pool_keys(&[("check", check)])).unwrap();
        assert_eq!(decode(&encode(&document)).as_ref(), Ok(&document));
        document
    };
    let encoded = |document: &Document| format!("{:?}", encode(document));
    assert_eq!(decode_with_check(list(&[&tcp])), decode_with_check(tcp.clone()));
    assert_eq!(
        encoded(&decode_with_check(list(&[&tcp]))),
        encoded(&decode_with_check(tcp.clone()))
    );
    let both = decode_with_check(list(&[&tcp, &http]));
    let kinds: Vec<_> = both.pools[0].checks.iter().map(|check| check.kind.name()).collect();
    assert_eq!(kinds, ["tcp", "http"]);

    let mut more_retries = both.clone();
    more_retries.pools[0].checks[1].retries = 7;
    for (old, new, expected) in [
        (&decode_with_check(tcp.clone()), &both, "pools/web: check tcp -> tcp, http"),
        (&both, &more_retries, "pools/web: check[1].retries 3 -> 7"),
    ] {
        assert_eq!(changes(old, new), [expected]);
    }
}

#[test]
fn invalid_pool_check_settings_are_rejected() {
    let tcp = || tree!({ kind: "tcp" });
    let tcp_checks = |count: u16| {
        let check = |port: u16| {
            let kind = ("kind".to_owned(), "tcp".into());
            Value::Map(vec![kind, ("port".to_owned(), u32::from(port).into())])
        };
        Value::List((1..=count).map(check).collect())
    };
    let mut text = String::new();
    for keys in [
        vec![("check", Value::List(vec![tcp(), tcp()]))],
        vec![("check", Value::List(vec![tcp(), tree!({ kind: "http", port: 0, path: "up" })]))],
        vec![("check", Value::List(vec![tree!({ kind: "tcp", port: "x" })]))],
        vec![("check", tcp_checks(17))],
        vec![("check", tree!("tcp"))],
        vec![("on_failure", tree!("drain"))],
        vec![("check", tcp()), ("on_failure", tree!("quiesce")), ("new_servers", tree!("unknown"))],
        vec![("check", tcp()), ("slow_start", tree!("1s"))],
    ] {
        text += &fault_lines(&tree_with_pool_keys(&keys));
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    pools[0].check[1]: duplicate of check[0]; remove it
    pools[0].check[1].port: 0 is outside 1 to 65535
    pools[0].check[1].path: invalid path; it must start with `/`; encode spaces as `%20`
    pools[0].check.port: expected an integer, found the string "x"
    pools[0].check: 17 checks: expected 0 to 16
    pools[0].check: expected a map, found the string "tcp"
    pools[0].on_failure: has no effect without a health check; add a `check`, or remove it
    pools[0].on_failure: invalid failure action "quiesce"; expected one of `remove`, `drain`
    pools[0].new_servers: invalid state "unknown"; expected one of `up`, `down`, `auto`
    pools[0].slow_start: 1s is outside 5s to 1h
    "#);
}
