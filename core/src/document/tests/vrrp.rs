//! Validation of a VIP group's VRRP and gratuitous ARP settings.

use super::*;

fn prefix_keys_with_vip_path(keys: &[(&str, Value)]) -> Vec<(String, Value)> {
    keys.iter().map(|(key, value)| (format!("vips.0.{key}"), value.clone())).collect()
}

fn faults_with_vip_keys(keys: &[(&str, Value)]) -> String {
    let changes = prefix_keys_with_vip_path(keys);
    let changes: Vec<_> =
        changes.iter().map(|(path, value)| (path.as_str(), value.clone())).collect();
    faults_after(&changes)
}

#[test]
fn vip_defaults_to_multicast_adverts_and_default_garp() {
    let vip = &decode(&minimal_tree()).unwrap().vips[0];
    assert_eq!((vip.excluded, &vip.vrrp.peers), (0, &model::Peers::Multicast));
    let millis = [vip.garp.refresh, vip.garp.interval].map(|duration| duration.as_millis());
    assert_eq!((vip.garp.repeat, millis), (9, [30_000, 0]));
}

#[test]
fn vip_group_accepts_up_to_200_addresses_excluded_from_adverts() {
    let mut tree = minimal_tree();
    set_path(&mut tree, "vips.0.addresses", Some(tree!(["192.0.2.100"])));
    set_path(&mut tree, "vips.0.excluded", Some(tree!(["2001:db8::100", "192.0.2.101"])));
    let vip = &decode(&tree).unwrap().vips[0];
    assert_eq!(vip.advertised(), [IpAddr::from([192, 0, 2, 100])]);
    assert_eq!(vip.addresses.len(), 3);
    assert!(!vip.is_ipv6_only());

    // Far more addresses than an advert may list.
    let many: Vec<Value> =
        (0..200).map(|last| format!("198.51.100.{last}").as_str().into()).collect();
    set_path(&mut tree, "vips.0.excluded", Some(Value::List(many.clone())));
    assert_eq!(decode(&tree).unwrap().vips[0].addresses.len(), 201);
    set_path(
        &mut tree,
        "vips.0.excluded",
        Some(Value::List([many, vec![tree!("192.0.2.7")]].concat())),
    );
    assert_eq!(fault_lines(&tree), "vips[0].excluded: 201 addresses: expected 0 to 200");
}

#[test]
fn invalid_excluded_addresses_and_garp_and_peer_settings_are_rejected() {
    let unicast = |peers: Value| {
        let mut vrrp = tree!({ vrid: 51, peers: "unicast" });
        set_path(&mut vrrp, "unicast_peers", Some(peers));
        vec![("addresses", tree!(["192.0.2.100"])), ("vrrp", vrrp)]
    };
    assert_eq!(faults_with_vip_keys(&unicast(tree!(["192.0.2.9", "192.0.2.10"]))), "");
    let mut text = String::new();
    for overrides in [
        vec![("addresses", tree!([])), ("excluded", tree!(["192.0.2.100"]))],
        vec![
            ("addresses", tree!(["192.0.2.100"])),
            ("excluded", tree!(["192.0.2.100", "::1", "fe80::1"])),
        ],
        vec![("garp", tree!({ repeat: 0, refresh: "500ms", interval: "2s" }))],
        vec![("garp", tree!({ repeat: 101, often: "1s" }))],
        vec![("vrrp", tree!({ vrid: 51, unicast_peers: ["192.0.2.9"] }))],
        vec![("vrrp", tree!({ vrid: 51, peers: "anycast" }))],
        unicast(tree!(["192.0.2.9", "192.0.2.9", "224.0.0.18", "192.0.2.100", "2001:db8::9"])),
    ] {
        text += &faults_with_vip_keys(&overrides);
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    vips[0].addresses: must not be empty if there are `excluded` addresses
    vips[0].excluded[0]: 192.0.2.100 is already listed as vips[0].addresses[0]
    vips[0].excluded[1]: ::1 is a loopback address, which other machines cannot reach
    vips[0].garp.repeat: 0 is outside 1 to 100
    vips[0].garp.refresh: 500ms is outside 1s to 24h
    vips[0].garp.interval: 2s is outside 0s to 1s
    vips[0].garp.often: unknown key; expected one of `repeat`, `refresh`, `interval`
    vips[0].garp.repeat: 101 is outside 1 to 100
    vips[0].vrrp.unicast_peers: has no effect with multicast adverts; set `peers: unicast`, or remove it
    vips[0].vrrp.peers: invalid VRRP peer mode "anycast"; did you mean "unicast"?
    vips[0].vrrp.unicast_peers[1]: 192.0.2.9 is listed twice
    vips[0].vrrp.unicast_peers[2]: 224.0.0.18 is not a unicast address
    vips[0].vrrp.unicast_peers[3]: 192.0.2.100 is an address of VIP group `web`; use the router's own address
    vips[0].vrrp.unicast_peers[4]: 2001:db8::9 is IPv6, but the group's adverts use IPv4; use an address of the same family as the adverts
    "#);
    // `refresh: 0s` is valid and disables periodic announcements.
    assert_eq!(faults_with_vip_keys(&[("garp", tree!({ refresh: "0s" }))]), "");
}
