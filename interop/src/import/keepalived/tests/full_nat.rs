//! The full NAT of keepalived's forks.

use super::*;

fn import_full_nat(extra_lines: &str) -> Import {
    import_conf(&format!(
        "{INSTANCE_CONF}local_address_group local {{\n 10.0.1.1\n}}\n\
         virtual_server 10.0.0.1 53 {{\n protocol UDP\n lb_kind FNAT\n laddr_group_name local\n{extra_lines} \
         real_server 10.0.1.3 5353 {{\n }}\n}}\n"
    ))
}

#[test]
fn fnat_is_imported_as_source_nat_without_loss() {
    let imported = import_full_nat("");
    let (service, text) = (&imported.document.services[0], imported.report.text());
    assert_eq!((service.forwarding.name(), service.source_nat), ("nat", true));
    assert!(!imported.report.has_loss() && text.contains("imported as `source_nat`"), "{text}");
    assert!(!text.contains("no forwarding method"), "{text}");
}

#[test]
fn syn_proxy_and_one_packet_scheduling_are_refused_and_the_service_is_kept() {
    for (line, reason) in
        [("syn_proxy\n", "no SYN proxy"), ("ops\n", "does not work with source NAT")]
    {
        let imported = import_full_nat(line);
        let text = imported.report.text();
        assert!(imported.report.has_loss() && text.contains(reason), "{text}");
        assert_eq!(imported.document, import_full_nat("").document);
    }
}
