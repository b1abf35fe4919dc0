//! A change must not turn a member's own address into a VIP.

use std::net::{IpAddr, SocketAddr};

use crate::model::{Document, Member, NodeId, Role, Vip};

fn ip(last: u8) -> IpAddr {
    IpAddr::from([192, 0, 2, last])
}

fn held(name: &str, addresses: &[u8]) -> Vip {
    Vip::new(name, "eth0", 51, addresses.iter().copied().map(ip).collect())
}

/// Returns the faults of a change in a fleet whose member has the addresses 1 and 2, and advertises 3 and 4.
fn faults_of_change(before: Vec<Vip>, after: Vec<Vip>) -> Vec<String> {
    let member = Member {
        id: NodeId(2),
        name: "lvs-2".into(),
        roles: [Role::Director].into(),
        addresses: vec![ip(1), ip(2)],
        grpc: SocketAddr::new(ip(3), 7400),
        lease: SocketAddr::new(ip(4), 7401),
        is_ephemeral: false,
    };
    let [before, after] = [before, after].map(|vips| Document { vips, ..Document::default() });
    let faults = after.added_member_addresses(&before, std::iter::once(&member));
    faults.iter().map(|fault| format!("{}: {}", fault.path, fault.message)).collect()
}

#[test]
fn each_address_of_a_member_is_refused_in_each_kind_of_group() {
    let after = vec![
        Vip { excluded: 1, ..held("web", &[100, 1, 2]) },
        held("mail", &[3, 101]),
        Vip::new_routed("dns", vec![ip(4)]),
    ];
    assert_eq!(
        faults_of_change(vec![held("web", &[100])], after),
        [
            "vips[0].addresses[1]: 192.0.2.1 is an address of node `lvs-2`",
            "vips[0].excluded[0]: 192.0.2.2 is an address of node `lvs-2`",
            "vips[1].addresses[0]: 192.0.2.3 is an address of node `lvs-2`",
            "vips[2].addresses[0]: 192.0.2.4 is an address of node `lvs-2`",
        ]
    );
}

#[test]
fn stored_document_with_an_address_of_a_member_can_be_changed() {
    let change_to = |vip: Vip| faults_of_change(vec![held("web", &[1])], vec![vip]);
    for allowed in [held("web", &[1, 100]), held("renamed", &[1]), held("web", &[100])] {
        assert_eq!(change_to(allowed), [""; 0]);
    }
    assert_eq!(
        change_to(held("web", &[1, 2])),
        ["vips[0].addresses[1]: 192.0.2.2 is an address of node `lvs-2`"]
    );
}
