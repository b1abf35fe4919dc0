use super::*;

fn tree_with_publish(publish: Value) -> Value {
    let mut tree = minimal_tree();
    set_path(&mut tree, "fleet.publish", Some(publish));
    tree
}

#[test]
fn minimal_registry_settings_get_their_defaults() {
    let publish = |tree: Value| decode(&tree_with_publish(tree)).unwrap().fleet.publish;
    let publications = publish(tree!([
        { consul: {} },
        { dns: { zone: "lab.test", server: "192.0.2.53" }, services: ["web"], ttl: "1m" },
        { etcd: { prefix: "/web/" } },
    ]));
    let locations: Vec<String> = publications.iter().map(|it| it.registry.description()).collect();
    assert_snapshot!(locations.join("\n"), @r"
    consul at http://127.0.0.1:8500
    dns zone lab.test at 192.0.2.53:53
    etcd /web/ at http://127.0.0.1:2379
    ");
    assert_eq!((publications[0].ttl, publications[1].ttl.as_secs()), (model::Publication::TTL, 60));
}

#[test]
fn invalid_publish_settings_are_rejected() {
    let mut text = String::new();
    for publish in [
        tree!([{}, { consul: {}, etcd: { prefix: "/" } }]),
        tree!([{ consul: {}, services: ["wep", "web", "web"], ttl: "1s" }]),
        tree!([{ consul: { verify: false, tags: ["a", "a"], token_file: "t" } }]),
        tree!([{ dns: { zone: "a..b", server: "ns.lab.test", key: "k" } }]),
        tree!([{ dns: { zone: "a", server: "0.0.0.0", key_file: "k" } }]),
        tree!([{ etcd: { prefix: "", user: "web" } }]),
        tree!([{ consul: {} }, { consul: { url: "http://127.0.0.1:8500/" } }]),
        tree!([{ dns: { zone: "a", server: "192.0.2.1" } }, { dns: { zone: "A.", server: "192.0.2.1:53" } }]),
        tree!([{ etcd: { prefix: "/a" } }, { etcd: { prefix: "/a", endpoints: ["http://b", "http://127.0.0.1:2379"] } }]),
    ] {
        text += &fault_lines(&tree_with_publish(publish));
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    fleet.publish[0]: expected exactly one registry; use `consul`, `dns` or `etcd`; each registry is a separate list item
    fleet.publish[1]: expected exactly one registry; use `consul`, `dns` or `etcd`; each registry is a separate list item
    fleet.publish[0].ttl: 1s is outside 10s to 1h
    fleet.publish[0].services[0]: no service is named "wep"; did you mean "web"?
    fleet.publish[0].services[2]: web is listed twice
    fleet.publish[0].consul.token_file: "t" is not an absolute path
    fleet.publish[0].consul.verify: only valid with `https` URLs
    fleet.publish[0].consul.tags[1]: "a" is listed twice
    fleet.publish[0].dns.key: unknown key; did you mean "key_file"?
    fleet.publish[0].dns.server: "ns.lab.test" is not a DNS server's address; use `192.0.2.53` or `192.0.2.53:5353`
    fleet.publish[0].dns.zone: "a..b" is not a DNS name; expected dot-separated labels of 1 to 63 letters, digits, `-` and `_`
    fleet.publish[0].dns.server: invalid DNS server address 0.0.0.0:53
    fleet.publish[0].dns.key_file: "k" is not an absolute path
    fleet.publish[0].etcd.prefix: is empty: expected 1 to 255 bytes
    fleet.publish[0].etcd.password_file: is missing; `user` requires it
    fleet.publish[1]: consul at http://127.0.0.1:8500/ is listed twice
    fleet.publish[1]: dns zone A. at 192.0.2.1:53 is listed twice
    fleet.publish[1]: etcd /a at http://b, http://127.0.0.1:2379 is listed twice
    "#);
}

#[test]
fn registry_identity_depends_on_kind_zone_and_prefix_but_not_address() {
    let decoded = |publish: Value| decode(&tree_with_publish(publish)).unwrap().fleet.publish;
    #[rustfmt::skip]
    let cases = [
        (tree!([{ consul: {} }, { consul: { url: "https://localhost:8501" } }]),                                    true),
        (tree!([{ dns: { zone: "a", server: "192.0.2.1" } }, { dns: { zone: "A.", server: "192.0.2.2" } }]),        true),
        (tree!([{ dns: { zone: "a", server: "192.0.2.1" } }, { dns: { zone: "b", server: "192.0.2.1" } }]),         false),
        (tree!([{ etcd: { prefix: "/a" } }, { etcd: { prefix: "/a", endpoints: ["http://b"] } }]),                  true),
        (tree!([{ etcd: { prefix: "/a" } }, { etcd: { prefix: "/b" } }]),                                           false),
        (tree!([{ etcd: { prefix: "/a" } }, { consul: {} }]),                                                       false),
    ];
    for (publish, expected) in cases {
        let publications = decoded(publish);
        assert_eq!(
            publications[0].registry.may_be_same_as(&publications[1].registry),
            expected,
            "{publications:?}"
        );
    }
}

#[test]
fn publish_changes_appear_in_change_summary() {
    let documents = [
        tree!([]),
        tree!([{ consul: { tags: ["vip"] } }, { dns: { zone: "a", server: "192.0.2.1" } }]),
        tree!([{ consul: { tags: ["vip"] }, services: ["web"] }, { etcd: { prefix: "/a" } },
            { dns: { zone: "a", server: "192.0.2.1", key_file: "/k" }, ttl: "60s" }]),
    ];
    let documents = documents.map(|tree| decode(&tree_with_publish(tree)).unwrap());
    let lines: Vec<String> =
        documents.windows(2).flat_map(|pair| changes(&pair[0], &pair[1])).collect();
    assert_snapshot!(lines.join("\n"), @r"
    fleet: publish consul at http://127.0.0.1:8500 tagged [vip] for 30s added; publish dns zone a at 192.0.2.1:53 for 30s added
    fleet: publish consul at http://127.0.0.1:8500 tagged [vip] for 30s removed; publish dns zone a at 192.0.2.1:53 for 30s removed; publish consul at http://127.0.0.1:8500 tagged [vip] services [web] for 30s added; publish etcd /a at [http://127.0.0.1:2379] for 30s added; publish dns zone a at 192.0.2.1:53 with the key in /k for 1m added
    ");
}
