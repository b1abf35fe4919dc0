//! `vrrp.sources` and `labels` of a VIP group.

use super::*;
use crate::kernel_target::Interfaces;

fn document_with_both_keys() -> Document {
    let mut tree = minimal_tree();
    set_path(&mut tree, "vips.0.attach", Some(tree!("address")));
    set_path(
        &mut tree,
        "vips.0.labels",
        Some(tree!([{ address: "192.0.2.100", label: "eth0:1" }])),
    );
    set_path(&mut tree, "vips.0.vrrp.sources", Some(tree!(["192.0.2.12", "192.0.2.11"])));
    decode(&tree).unwrap()
}

#[test]
fn invalid_advert_sources_are_rejected() {
    let cases = [
        (tree!(["192.0.2.1", "192.0.2.1"]), "[1]: 192.0.2.1 is listed twice"),
        (tree!(["192.0.2.100"]), "[0]: 192.0.2.100 is an address of VIP group `web`"),
        (tree!(["fe80::1"]), "[0]: fe80::1 is IPv6, but the group's adverts use IPv4"),
        (tree!(["224.0.0.18"]), "[0]: 224.0.0.18 is not a unicast address"),
        (tree!(["127.0.0.1"]), "[0]: 127.0.0.1 is a loopback address"),
    ];
    for (sources, expected) in cases {
        let faults = faults_after(&[("vips.0.vrrp.sources", sources)]);
        assert!(faults.starts_with(&format!("vips[0].vrrp.sources{expected}")), "{faults}");
    }
}

#[test]
fn invalid_labels_are_rejected() {
    let cases = [
        (tree!([{ address: "192.0.2.9", label: "a" }]), "[0].address: 192.0.2.9 is not an address"),
        (tree!([{ address: "fd00::1", label: "a" }]), "[0].address: fd00::1 is IPv6"),
        (tree!([{ address: "192.0.2.100", label: "a b" }]), "[0].label: invalid label"),
        (tree!([{ address: "192.0.2.100", label: "eth0:0123456789a" }]), "[0].label: is 16 bytes"),
        (
            tree!([{ address: "192.0.2.100", label: "a" }, { address: "192.0.2.100", label: "b" }]),
            "[1].address: 192.0.2.100 is listed twice",
        ),
    ];
    for (labels, expected) in cases {
        let faults =
            faults_after(&[("vips.0.attach", tree!("address")), ("vips.0.labels", labels)]);
        assert!(faults.starts_with(&format!("vips[0].labels{expected}")), "{faults}");
    }
    let faults =
        faults_after(&[("vips.0.labels", tree!([{ address: "192.0.2.100", label: "a" }]))]);
    assert!(faults.starts_with("vips[0].labels: needs `attach: address`"), "{faults}");
}

#[test]
fn sources_and_labels_round_trip() {
    let document = document_with_both_keys();
    assert_eq!(decode(&encode(&document)).unwrap(), document);
}

#[test]
fn label_follows_the_local_interface_name_if_it_fits() {
    let vips = document_with_both_keys().vips;
    for (name, expected) in [("ens5", "ens5:1"), ("enx0123456789ab", "eth0:1")] {
        let local = Interfaces([("eth0".to_owned(), name.to_owned())].into()).vips(&vips);
        assert_eq!(local[0].labels[0].1, expected);
    }
}
