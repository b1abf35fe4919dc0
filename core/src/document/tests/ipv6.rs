//! Valid IPv6 addresses in a document, and the VRRP restrictions for IPv6.

use super::*;

#[test]
fn ipv6_addresses_must_be_routable_unicast_and_use_vrrp_v3() {
    let group = |addresses: Value, vrrp: Value| {
        vec![("vips.0.addresses", addresses), ("vips.0.vrrp", vrrp)]
    };
    let v3 = || tree!({ vrid: 51, version: 3 });
    let valid = [
        group(tree!(["192.0.2.100", "2001:db8::100"]), tree!({ vrid: 51 })),
        group(tree!(["2001:db8::100"]), v3()),
        group(tree!(["fe80::100", "2001:db8::100", "fd00::100"]), v3()),
        group(tree!(["2001:db8::100", "fe80::100"]), v3()),
        group(tree!(["fe80::100", "192.0.2.100"]), v3()),
        vec![("pools.0.real_servers.0.address", tree!("2001:db8::3"))],
    ];
    for overrides in valid {
        assert_eq!(faults_after(&overrides), "", "{overrides:?}");
    }
    let mut text = String::new();
    for overrides in [
        group(tree!(["::", "ff02::1", "::1", "::ffff:192.0.2.100"]), v3()),
        group(tree!(["fe80::100"]), v3()),
        group(tree!(["2001:db8::100"]), tree!({ vrid: 51 })),
        group(tree!(["2001:db8::100"]), tree!({ vrid: 51, version: 2, auth: { pass: "1111" } })),
        group(tree!(["2001:db8::100"]), tree!({ vrid: 51, version: 3, checksum: "plain" })),
        vec![("pools.0.real_servers.0.address", tree!("fe80::3"))],
        vec![("pools.0.real_servers.0.address", tree!("::ffff:10.0.0.3"))],
    ] {
        text += &faults_after(&overrides);
        text.push('\n');
    }
    assert_snapshot!(text, @r"
    vips[0].addresses[0]: :: is not a unicast address
    vips[0].addresses[1]: ff02::1 is not a unicast address
    vips[0].addresses[2]: ::1 is a loopback address, which other machines cannot reach
    vips[0].addresses[3]: ::ffff:192.0.2.100 is an IPv4-mapped IPv6 address; write `192.0.2.100`
    services[0].vip: VIP group `web` has no address to listen on
    vips[0].vrrp.version: version 2 supports only IPv4; an IPv6-only group needs version 3 (RFC 9568); set `version: 3`
    vips[0].vrrp.version: version 2 supports only IPv4; an IPv6-only group needs version 3 (RFC 9568); set `version: 3`
    vips[0].vrrp.checksum: over IPv6 a checksum always covers the pseudo-header (RFC 9568 §5.2.8); remove it
    pools[0].real_servers[0].address: fe80::3 is link-local, and so not unique across links; use a global or unique local address
    pools[0].real_servers[0].address: ::ffff:10.0.0.3 is an IPv4-mapped IPv6 address; write `10.0.0.3`
    ");
}

#[test]
fn ipv4_and_ipv6_groups_may_share_a_vrid() {
    let faults_with_second_group = |second: Value| {
        let mut tree = minimal_tree();
        let first = tree!({ name: "web", addresses: ["192.0.2.100"], interface: "eth0", vrrp: { vrid: 51 } });
        set_path(&mut tree, "vips", Some(Value::List(vec![first, second])));
        fault_lines(&tree)
    };
    let v6 = tree!({ name: "six", addresses: ["2001:db8::100"], interface: "eth0", vrrp: { vrid: 51, version: 3 } });
    assert_eq!(faults_with_second_group(v6), "");
    let mixed = tree!({ name: "mix", addresses: ["2001:db8::100", "192.0.2.1"], interface: "eth0", vrrp: { vrid: 51 } });
    assert!(
        faults_with_second_group(mixed).starts_with("vips[1].vrrp.vrid: VRID 51 on eth0"),
        "{}",
        faults_with_second_group(minimal_tree())
    );
}
