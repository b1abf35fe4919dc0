//! Tests for `bindto`, `bind_if` and `bind_port`.

use super::*;

/// Imports one file per director. Each item holds the checks of that file's real server.
fn import_checks(checks_by_director: &[&str]) -> Import {
    let source = |(name, checks): (&str, &&str)| {
        let text = format!(
            "{INSTANCE_CONF}virtual_server 10.0.0.1 80 {{\n lb_kind DR\n protocol TCP\n \
             real_server 10.0.1.3 80 {{\n{checks}\n}}\n}}\n"
        );
        director_source(Some(name), name, &text)
    };
    let sources: Vec<Source> = ["a", "b"].into_iter().zip(checks_by_director).map(source).collect();
    import(&sources, &NoIncludes, None, &sample_settings(None))
}

fn tcp_check(port: u16, source: &str) -> String {
    format!("TCP_CHECK {{\n connect_port {port}\n bindto {source}\n}}\n")
}

fn source_networks(imported: &Import) -> Vec<String> {
    let checks = imported.document.pools[0].checks.iter();
    checks.filter_map(|check| check.source).map(|network| network.to_string()).collect()
}

#[test]
fn bindto_becomes_a_source_network_and_each_directors_own_addresses() {
    let imported = import_checks(&[
        &[tcp_check(81, "10.0.1.201"), tcp_check(82, "10.9.0.1")].concat(),
        &[tcp_check(81, "10.0.1.202"), tcp_check(82, "10.9.0.9")].concat(),
    ]);
    let report = imported.report.text();
    assert!(!imported.report.differs && !imported.report.has_loss(), "{report}");
    assert_eq!(source_networks(&imported), ["10.0.1.200/30", "10.9.0.0/28"]);
    let expected = [r#"["10.0.1.201", "10.9.0.1"]"#, r#"["10.0.1.202", "10.9.0.9"]"#];
    for ((_, file), addresses) in imported.agents.iter().zip(expected) {
        let text = file.text().unwrap();
        assert!(text.contains(&format!("[checks]\nsource_addresses = {addresses}")), "{text}");
    }
}

#[test]
fn bindto_that_the_fleet_cannot_reproduce_is_a_behaviour_difference() {
    let overlapping = import_checks(&[
        &[tcp_check(81, "10.0.1.11"), tcp_check(82, "10.0.1.13")].concat(),
        &[tcp_check(81, "10.0.1.12"), tcp_check(82, "10.0.1.14")].concat(),
    ]);
    let single_file = import_checks(&[&tcp_check(81, "10.0.1.11")]);
    for (imported, note) in [
        (overlapping, "probes come from 10.0.1.12 instead of 10.0.1.14"),
        (single_file, "only a director with the address 10.0.1.11"),
    ] {
        let report = imported.report.text();
        assert!(imported.report.differs && report.contains(note), "{report}");
    }
}

#[test]
fn unusable_bind_options_are_refused_and_leave_the_check_as_routed() {
    let assert_refused = |first: &str, second: &str, note: &str| {
        let imported = import_checks(&[first, second]);
        let report = imported.report.text();
        assert!(imported.report.has_loss() && report.contains(note), "{first}\n{report}");
        assert_eq!(imported.document.pools[0].checks.len(), 1, "{first}");
        assert!(source_networks(&imported).is_empty(), "{first}");
        assert!(imported.agents.iter().all(|(_, file)| file.checks.source_addresses.is_empty()));
    };
    for (check, note) in [
        ("TCP_CHECK {\n bindto 10.0.0.1\n}", "no replies at a VIP"),
        ("TCP_CHECK {\n bindto fd00::9\n}", "its IP version differs"),
        ("TCP_CHECK {\n bindto eth1\n}", "invalid address `eth1`"),
        ("TCP_CHECK {\n bind_if eth1\n}", "`bind_if`"),
        ("TCP_CHECK {\n bind_port 4000\n}", "`bind_port`"),
        ("TCP_CHECK {\n connect_ip 10.9.0.3\n bindto 10.9.0.1\n}", "belongs to a `connect_ip`"),
        ("PING_CHECK {\n bindto 10.0.1.11\n}", "pings come from"),
    ] {
        assert_refused(check, check, note);
    }
    assert_refused(&tcp_check(80, "10.0.1.11"), "TCP_CHECK {\n}", "another file has no usable");
}

#[test]
fn export_writes_the_directors_own_bindto() {
    use crate::export::keepalived::{ExportContext, export};
    let imported = import_checks(&[&tcp_check(81, "10.0.1.201"), &tcp_check(81, "10.0.1.202")]);
    let from_agent_file =
        ExportContext { agent: imported.agents[1].1.clone(), ..ExportContext::default() };
    let mut from_fleet = ExportContext::default();
    from_fleet.directors.insert("b".to_owned(), vec![[10, 0, 1, 202].into()]);
    for (context, is_known) in
        [(from_agent_file, true), (from_fleet, true), (ExportContext::default(), false)]
    {
        let text = export(&imported.document, Some("b"), &context).text;
        assert_eq!(text.contains("bindto 10.0.1.202\n"), is_known, "{text}");
        assert_eq!(text.contains("add `bindto`"), !is_known, "{text}");
    }
}

#[test]
fn bindto_of_an_smtp_host_is_imported_or_lost_with_that_host() {
    let check = "SMTP_CHECK {\n host {\n connect_ip 10.0.1.3\n bindto 10.0.1.11\n}\n \
                 host {\n connect_ip 10.9.0.3\n bindto 10.9.0.1\n}\n}";
    let imported = import_checks(&[check]);
    assert_eq!(source_networks(&imported), ["10.0.1.11/32"]);
    let lines = imported.report.lines.iter().filter(|line| line.words.starts_with("bindto"));
    let is_lost: Vec<bool> = lines.map(|line| line.fate.is_loss()).collect();
    assert_eq!(is_lost, [false, true], "{}", imported.report.text());
}

#[test]
fn bindto_in_a_file_without_vrrp_is_reported() {
    let addresses = vec![[10, 0, 0, 2].into()];
    let settings = ImportSettings { addresses, ..sample_settings(Some("eth0")) };
    for (source, network_count, note) in [
        ("10.0.0.11", 1, "only a director with the address 10.0.0.11"),
        ("10.0.0.1", 0, "no replies at a VIP"),
        ("10.0.0.2", 0, "no replies at a VIP"),
    ] {
        let file = director_source(None, "k.conf", &service_conf("", &tcp_check(25, source)));
        let imported = import(&[file], &NoIncludes, None, &settings);
        let report = imported.report.text();
        assert!(report.contains(note), "{report}");
        assert_eq!(source_networks(&imported).len(), network_count, "{report}");
    }
}
