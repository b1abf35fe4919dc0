//! Keys that redundant routers need.

use super::*;

/// Returns the faults of a document with these VIP groups, each as `PATH: MESSAGE`.
fn faults_of_groups(groups: Value) -> Vec<String> {
    let mut tree = tree!({ fleet: { name: "blue" } });
    set_path(&mut tree, "vips", Some(groups));
    let faults = decode(&tree).err().unwrap_or_default();
    faults.iter().map(|fault| format!("{}: {}", fault.path, fault.message)).collect()
}

#[test]
fn keep_prefix_needs_attach_address() {
    let groups = tree!([
        { name: "a", addresses: ["192.0.2.1/24"], interface: "eth0", vrrp: { vrid: 1 }, keep_prefix: true },
        {
            name: "b", addresses: ["192.0.2.2/24"], interface: "eth0", vrrp: { vrid: 2 }, keep_prefix: true,
            attach: "address",
        },
    ]);
    assert_eq!(faults_of_groups(groups), ["vips[0].keep_prefix: needs `attach: address`"]);
}

#[test]
fn onlink_needs_a_gateway_and_an_interface() {
    let groups = tree!([{
        name: "a", addresses: ["192.0.2.1"], interface: "eth0", vrrp: { vrid: 1 },
        routes: [
            { to: "10.1.0.0/16", via: "198.51.100.1", onlink: true },
            { to: "10.2.0.0/16", interface: "eth0", onlink: true },
            { to: "10.3.0.0/16", via: "198.51.100.1", interface: "eth0", onlink: true },
        ],
    }]);
    let expected =
        [0, 1].map(|it| format!("vips[0].routes[{it}].onlink: needs `via` and `interface`"));
    assert_eq!(faults_of_groups(groups), expected);
}

/// Returns the faults of two groups that are one virtual router, after a change to the key at `path`.
fn faults_of_router(path: &str, value: Option<Value>) -> Vec<String> {
    let mut groups = tree!([
        { name: "a", addresses: ["10.0.0.1"], interface: "eth0", vrrp: { vrid: 1, interface: "eth0" } },
        { name: "b", addresses: ["192.0.2.1"], interface: "eth1", vrrp: { vrid: 1, interface: "eth0" } },
    ]);
    set_path(&mut groups, path, value);
    faults_of_groups(groups)
}

#[test]
fn only_groups_with_an_advert_interface_share_a_vrid() {
    assert_eq!(faults_of_router("1.name", Some("c".into())), [""; 0]);
    assert_eq!(faults_of_router("1.vrrp.interface", None), [""; 0]);
    assert_eq!(
        faults_of_router("0.vrrp.interface", None),
        ["vips[1].vrrp.vrid: VRID 1 on eth0 is already used by vips[0]"]
    );
}

#[test]
fn groups_of_a_virtual_router_need_the_same_settings() {
    let cases: [(&str, Value, &str); 2] = [
        ("1.vrrp.priority", Value::Integer(100), "vrrp"),
        ("1.failover_set", "public".into(), "failover_set"),
    ];
    for (path, value, key) in cases {
        let expected = format!(
            "vips[1].{key}: differs from that of vips[0], which is the same virtual router"
        );
        assert!(faults_of_router(path, Some(value)).contains(&expected), "{path}");
    }
    assert_eq!(
        faults_of_router("1.trial", Some(tree!(true))),
        ["vips[1].vrrp.interface: links VIP group `b`, which is on trial, with `a`, which is not"]
    );
}

#[test]
fn virtual_router_advertises_at_most_255_addresses() {
    let addresses = |count: u8| {
        Some(Value::List((1..=count).map(|host| format!("192.0.2.{host}").into()).collect()))
    };
    assert_eq!(faults_of_router("1.addresses", addresses(254)), [""; 0]);
    assert_eq!(
        faults_of_router("1.addresses", addresses(255)),
        [
            "vips[1].addresses: the virtual router would advertise 256 addresses: expected at most 255"
        ]
    );
}

fn numbered_addresses(prefix: &str, count: usize) -> Vec<IpAddr> {
    (1..=count).map(|host| format!("{prefix}{host}").parse().unwrap()).collect()
}

#[test]
fn group_advertises_what_fits_into_an_advert() {
    let faults_of = |prefix: &str, advertised: usize, excluded: usize| {
        let addresses =
            [numbered_addresses(prefix, advertised), numbered_addresses("fd01::", excluded)];
        let vip = model::Vip { excluded, ..model::Vip::new("a", "eth0", 1, addresses.concat()) };
        let found = faults(&Document { vips: vec![vip], ..Document::default() });
        let of_counts = found.into_iter().filter(|it| it.message.contains("addresses: expected"));
        Vec::from_iter(of_counts.map(|it| format!("{}: {}", it.path, it.message))).concat()
    };
    assert_eq!(faults_of("10.0.0.", 255, 0), "");
    assert_eq!(faults_of("10.0.0.", 250, 6), "vips[0].excluded: 6 addresses: expected 0 to 5");
    assert_eq!(faults_of("fd00::", 89, 166), "");
    assert_eq!(faults_of("fd00::", 90, 0), "vips[0].addresses: 90 addresses: expected 0 to 89");
}

#[test]
fn advert_interface_is_refused_with_a_virtual_mac() {
    let groups = tree!([{
        name: "a", addresses: ["192.0.2.1"], interface: "eth0", vrrp: { vrid: 1, interface: "eth1", virtual_mac: true },
    }]);
    assert_eq!(
        faults_of_groups(groups),
        ["vips[0].vrrp.interface: cannot be combined with `virtual_mac`"]
    );
}
