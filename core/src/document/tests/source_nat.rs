//! The keys `services[].source_nat` and `fleet.ipvs.notrack`.

use std::assert_matches;

use super::*;

fn source_nat_document() -> Document {
    let mut tree = minimal_tree();
    set_path(&mut tree, "services.0.forwarding", Some(tree!("nat")));
    set_path(&mut tree, "services.0.source_nat", Some(tree!(true)));
    set_path(&mut tree, "fleet.ipvs.notrack", Some(tree!(true)));
    decode(&tree).unwrap()
}

#[test]
fn keys_round_trip() {
    let document = source_nat_document();
    assert_eq!(decode(&encode(&document)), Ok(document.clone()));
}

#[test]
fn source_nat_is_refused_where_it_cannot_work() {
    let source_nat = ("services.0.source_nat", tree!(true));
    assert!(faults_after(std::slice::from_ref(&source_nat)).contains("requires `forwarding: nat`"));
    let conntrack_off = tree!([{ name: "conntrack", value: 0 }]);
    for (change, expected) in [
        (("services.0.gateway", tree!("web")), "gateway: has no effect with `source_nat`"),
        (("services.0.one_packet", tree!(true)), "source_nat: replies to one-packet scheduling"),
        (("fleet.ipvs.sysctls.values", conntrack_off), "`conntrack`, which is set to 0"),
    ] {
        let lines = faults_after(&[
            source_nat.clone(),
            ("services.0.forwarding", tree!("nat")),
            ("services.0.protocol", tree!("udp")),
            change,
        ]);
        assert!(lines.contains(expected), "{expected}: {lines}");
    }
}

#[test]
fn warnings_name_the_cost_and_the_affected_services() {
    let mut document = source_nat_document();
    let lines = advice(&document);
    assert_matches!(&lines[..], [line] if line.contains("do not see the clients'"), "{lines:?}");
    document.services.push(model::Service::new("direct", "web", 81, "web"));
    assert!(advice(&document).concat().contains("`ct state new` blocks direct"));
}
