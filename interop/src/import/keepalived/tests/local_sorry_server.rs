//! Tests for a `sorry_server` on the director itself.

use lvsmesh_core::model::PoolSource;

use super::*;

/// Imports a virtual server on port 80 with the extra `lines`.
fn import_virtual_server(ipv6: bool, lines: &str) -> Import {
    let (vip, real_server) = if ipv6 { ("fd00::1", "fd00::3") } else { ("10.0.0.1", "10.0.0.3") };
    import_conf(&format!(
        "vrrp_instance V {{\n interface eth0\n virtual_router_id 7\n virtual_ipaddress {{\n {vip}\n }}\n}}\n\
         virtual_server {vip} 80 {{\n protocol TCP\n{lines}\n real_server {real_server} 80 {{\n }}\n}}\n"
    ))
}

/// Returns the sorry server's address, port and effective forwarding method.
fn describe_sorry_server(imported: &Import) -> Option<String> {
    let document = &imported.document;
    let service = &document.services[0];
    let sorry_pool = document.pool(document.pool(&service.pool)?.sorry_pool()?)?;
    let PoolSource::Listed(listed) = &sorry_pool.source else { return None };
    Some(format!("{} {}", listed[0].socket_addr(), service.forwarding_to(&listed[0]).name()))
}

#[test]
fn loopback_sorry_server_is_imported_with_a_method_that_reaches_it() {
    #[rustfmt::skip]
    let cases = [
        ("lb_kind DR\n sorry_server 127.0.0.1 80",                               "127.0.0.1:80 dr"),
        ("lb_kind DR\n sorry_server 127.0.0.1 8080",                             "127.0.0.1:80 dr"),
        ("lb_kind TUN\n sorry_server 127.0.0.1 80",                              "127.0.0.1:80 tunnel"),
        ("lb_kind NAT\n sorry_server 127.0.0.1 80",                              "127.0.0.1:80 dr"),
        ("lb_kind NAT\n sorry_server 127.0.0.1 80\n sorry_server_lvs_method DR", "127.0.0.1:80 dr"),
        ("lb_kind DR\n sorry_server ::1 80",                                     "[::1]:80 dr"),
        ("lb_kind NAT\n sorry_server ::1",                                       "[::1]:80 dr"),
    ];
    for (lines, expected) in cases {
        let imported = import_virtual_server(lines.contains("::1"), lines);
        let report = imported.report.text();
        assert_eq!(
            describe_sorry_server(&imported).as_deref(),
            Some(expected),
            "{lines}\n{report}"
        );
        assert!(!imported.report.has_loss(), "{lines}\n{report}");
    }
}

#[test]
fn loopback_sorry_server_that_needs_port_translation_is_refused() {
    let imported = import_virtual_server(false, "lb_kind NAT\n sorry_server 127.0.0.1 8080");
    let report = imported.report.text();
    assert_eq!(describe_sorry_server(&imported), None, "{report}");
    assert!(
        imported.report.has_loss() && report.contains("sorry_server_lvs_method DR"),
        "{report}"
    );
}
