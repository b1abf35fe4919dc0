//! Tests for the roles of directors that are also real servers.

use super::*;

/// Imports one file for each element of `adverts`, with the real servers 10.0.0.11 and 10.0.0.3. Returns each
/// director's roles, and the report.
fn import_roles(adverts: &[&str], kind: &str) -> (Vec<String>, String) {
    let source = |(index, adverts): (usize, &&str)| {
        let text = format!(
            "vrrp_instance V {{\n interface eth0\n virtual_router_id 7\n {adverts}\n \
             virtual_ipaddress {{\n  10.0.0.1\n }}\n}}\n\
             virtual_server 10.0.0.1 80 {{\n lb_algo rr\n lb_kind {kind}\n protocol TCP\n \
             real_server 10.0.0.11 80 {{\n }}\n real_server 10.0.0.3 80 {{\n }}\n}}\n"
        );
        director_source(Some(&format!("lvs-{index}")), &format!("{index}.conf"), &text)
    };
    let sources: Vec<Source> = adverts.iter().enumerate().map(source).collect();
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    let roles = imported.agents.iter().map(|(_, file)| file.roles.join(",")).collect();
    (roles, imported.report.text())
}

const ADVICE: &str =
    "10.0.0.11 is a director and a real server: give its agent the roles `director,realserver`";
const SOURCES: [&str; 2] = ["unicast_src_ip 10.0.0.11", "unicast_src_ip 10.0.0.12"];
const PEERS: [&str; 2] = ["unicast_peer {\n 10.0.0.12\n }", "unicast_peer {\n 10.0.0.11\n }"];

#[test]
fn director_whose_address_is_in_a_pool_gets_the_real_server_role() {
    for (adverts, kind) in [(SOURCES, "DR"), (SOURCES, "TUN"), (PEERS, "DR")] {
        let (roles, report) = import_roles(&adverts, kind);
        assert_eq!(roles, ["director,realserver", "director"], "{adverts:?}, {kind}");
        assert!(report.contains(&format!("{ADVICE} (`--out` writes them)\n")), "{report}");
    }
}

#[test]
fn role_is_not_set_with_nat_or_without_known_addresses() {
    for (adverts, kind) in [(SOURCES, "NAT"), (["", ""], "DR")] {
        let (roles, report) = import_roles(&adverts, kind);
        assert_eq!(roles, ["director", "director"], "{adverts:?}, {kind}");
        assert!(!report.contains("realserver`"), "{report}");
    }
}

#[test]
fn report_names_the_role_of_a_peer_whose_file_is_not_imported() {
    let (roles, report) = import_roles(&PEERS[1..], "DR");
    assert_eq!(roles, ["director"]);
    assert!(report.contains(&format!("{ADVICE}\n")), "{report}");
}
