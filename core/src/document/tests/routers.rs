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
