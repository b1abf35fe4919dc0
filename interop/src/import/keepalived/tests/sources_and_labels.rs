//! `mcast_src_ip`, `unicast_src_ip` and address labels, imported and exported.

use std::net::IpAddr;

use lvsmesh_core::model::{Attach, Peers};

use super::*;
use crate::export::keepalived::{ExportContext, export};

fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

/// Returns an instance with the given statements and address line, and a service on `10.0.0.1`.
fn conf(interface: &str, statements: &str, address: &str) -> String {
    format!(
        "vrrp_instance V {{\n interface {interface}\n virtual_router_id 7\n nopreempt\n {statements}\n \
         virtual_ipaddress {{\n {address}\n }}\n}}\n\
         virtual_server 10.0.0.1 80 {{\n protocol TCP\n lb_kind DR\n real_server 10.0.0.3 80 {{\n weight 1\n }}\n \
         real_server 10.0.0.4 80 {{\n weight 1\n }}\n}}\n"
    )
}

fn import_pair(second_label: &str) -> Import {
    let first = conf("eth0", "mcast_src_ip 10.0.0.11", "10.0.0.1/24 dev eth0 label eth0:1");
    let second =
        conf("ens5", "unicast_src_ip 10.0.0.12", &format!("10.0.0.1/24 label {second_label}"));
    let sources = [
        director_source(Some("a"), "a.conf", &first),
        director_source(Some("b"), "b.conf", &second),
    ];
    import(&sources, &NoIncludes, None, &sample_settings(None))
}

#[test]
fn sources_and_labels_of_a_pair_are_merged() {
    let imported = import_pair("ens5:1");
    let (vip, report) = (&imported.document.vips[0], imported.report.text());
    assert_eq!(faults(&imported.document), []);
    assert!(!imported.report.has_loss() && !report.contains(":1 is ignored"), "{report}");
    assert_eq!(vip.vrrp.sources, [ip(11), ip(12)]);
    assert_eq!((vip.label(ip(1)), vip.attach), (Some("eth0:1"), Attach::Address));
    assert!(report.contains("address labels need `attach: address`"), "{report}");

    let report = import_pair("ens5:2").report.text();
    assert!(
        report.contains("label ens5:2 is ignored: 10.0.0.1 already has the label eth0:1"),
        "{report}"
    );
}

#[test]
fn unusable_source_or_label_is_reported_and_keeps_the_service() {
    let cases = [
        ("mcast_src_ip 10.0.0.1", "10.0.0.1", "10.0.0.1 is a VIP"),
        ("mcast_src_ip fd00::1", "10.0.0.1", "the group's adverts use IPv4"),
        ("use_vmac\nmcast_src_ip 10.9.0.1", "10.0.0.1 dev eth1", "no VIP group is advertised on"),
        ("use_vmac", "10.0.0.1 label eth0:1", "label eth0:1 is ignored: with a virtual MAC"),
        ("", "10.0.0.1 label eth0:0123456789a", "longer than 15 bytes"),
    ];
    for (statement, address, expected) in cases {
        let imported = import_conf(&conf("eth0", statement, address));
        let (document, report) = (&imported.document, imported.report.text());
        assert!(report.contains(expected), "{report}");
        assert!(faults(document).is_empty() && document.services.len() == 1, "{report}");
        assert!(
            document.vips[0].vrrp.sources.is_empty() && document.vips[0].labels.is_empty(),
            "{report}"
        );
    }
}

#[test]
fn single_file_asks_for_the_other_directors_sources() {
    let report = import_conf(&conf("eth0", "mcast_src_ip 10.0.0.11", "10.0.0.1")).report.text();
    assert!(report.contains("add the other directors' addresses to `vrrp.sources`"), "{report}");
}

#[test]
fn export_writes_the_directors_own_source_and_label() {
    let Import { mut document, agents, .. } = import_pair("ens5:1");
    let context = ExportContext {
        directors: [("b".to_owned(), vec![ip(12)])].into(),
        agent: agents[1].1.clone(),
        ..ExportContext::default()
    };
    let text = export(&document, Some("b"), &context).text;
    assert!(
        text.contains("mcast_src_ip 10.0.0.12\n") && text.contains("10.0.0.1/24 label ens5:1\n"),
        "{text}"
    );

    let text = export(&document, Some("b"), &ExportContext::default()).text;
    assert!(
        text.contains("set mcast_src_ip to this director's address among 10.0.0.11, 10.0.0.12"),
        "{text}"
    );

    document.vips[0].vrrp.peers = Peers::Unicast(Vec::new());
    let text = export(&document, Some("b"), &context).text;
    assert!(text.contains("unicast_src_ip 10.0.0.12\n"), "{text}");
    assert!(text.contains("unicast_peer {\n        10.0.0.11\n    }"), "{text}");
}
