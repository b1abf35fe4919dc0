mod advert_links;
mod check_sources;
mod check_values;
mod escapes;
mod exact_tracking;
mod failover_sets;
mod floating_ip;
mod full_nat;
mod groups;
mod includes;
mod instance_corrections;
mod local_sorry_server;
mod losses;
mod mail;
mod merging;
mod newer_keywords;
mod omega;
mod options;
mod other_setups;
mod parser_rules;
mod prefixes;
mod review;
mod roles;
mod routing;
mod scripts;
mod sources_and_labels;
mod virtual_mac_devices;

use std::collections::BTreeSet;
use std::path::Path;

use lvsmesh_common::tree::Tree;
use lvsmesh_core::document::{encode, faults};
use proptest::prelude::*;

use super::*;

struct NoIncludes;

impl Files for NoIncludes {
    fn matching(&self, _: &Path, pattern: &str) -> Result<Vec<Text>, String> {
        Err(format!("`{pattern}` is not here"))
    }
}

fn director_source(name: Option<&str>, file: &str, text: &str) -> Source {
    let text = Text {
        name: file.to_owned(),
        path: file.into(),
        identity: file.into(),
        text: text.to_owned(),
        replaced: false,
    };
    Source { name: name.map(str::to_owned), text }
}

fn sample_settings(interface: Option<&str>) -> ImportSettings {
    ImportSettings {
        fleet: "reference".into(),
        interface: interface.map(str::to_owned),
        ..Default::default()
    }
}

fn import_conf(text: &str) -> Import {
    import(&[director_source(None, "k.conf", text)], &NoIncludes, None, &sample_settings(None))
}

/// Returns a TCP service on `10.0.0.1` with `settings`, and one real server, `10.0.0.3`, with `body`.
fn service_conf(settings: &str, body: &str) -> String {
    format!(
        "virtual_server 10.0.0.1 25 {{\n lb_kind DR\n protocol TCP\n{settings}\n \
         real_server 10.0.0.3 25 {{\n{body}\n }}\n}}\n"
    )
}

/// Returns `INSTANCE_CONF` with `settings` in place of `nopreempt`.
fn instance_with(settings: &str) -> String {
    INSTANCE_CONF.replace("nopreempt", settings)
}

/// Returns the instance `v{vrid}` on `eth0`, with these lines of `virtual_ipaddress` and further `settings`.
fn router_conf(vrid: u8, addresses: &str, settings: &str) -> String {
    format!(
        "vrrp_instance v{vrid} {{\ninterface eth0\nvirtual_router_id {vrid}\n\
         virtual_ipaddress {{\n{addresses}\n}}\n{settings}\n}}\n"
    )
}

fn block(keyword: &str, lines: &str) -> String {
    format!("{keyword} {{\n{lines}\n}}\n")
}

/// Asserts that the import passes, or else that it fails with a remark that contains `difference`.
#[track_caller]
fn assert_difference(import: &Import, difference: Option<&str>) {
    let report = import.report.text();
    assert!(!import.report.has_loss(), "{report}");
    assert_eq!(import.report.differs, difference.is_some(), "{report}");
    let mut differences =
        import.report.remarks.iter().filter(|it| it.starts_with("behaves differently"));
    assert!(difference.is_none_or(|words| differences.any(|it| it.contains(words))), "{report}");
}

fn import_two(first: &str, second: &str) -> Import {
    let sources = [director_source(Some("a"), "a", first), director_source(Some("b"), "b", second)];
    import(&sources, &NoIncludes, None, &sample_settings(None))
}

fn passes_strict(import: &Import) -> bool {
    !import.report.has_loss() && !import.report.differs
}

/// Asserts that `written` and `effective` give the same document and `agent.toml`. Returns the import of `written`.
fn assert_read_as(written: &str, effective: &str) -> Import {
    let (imported, expected) = (import_conf(written), import_conf(effective));
    let report = imported.report.text();
    assert!(!expected.report.has_loss(), "{}", expected.report.text());
    assert_eq!(document_yaml(&imported), document_yaml(&expected), "{report}");
    assert_eq!(imported.agents, expected.agents, "{report}");
    imported
}

fn document_yaml(import: &Import) -> String {
    lvsmesh_common::tree::yaml(&Tree(&encode(&import.document))).unwrap()
}

const MASTER_CONF: &str = include_str!("../../../../tests/data/keepalived-master.conf");
const BACKUP_CONF: &str = include_str!("../../../../tests/data/keepalived-backup.conf");

/// A VRRP instance with the VIPs `10.0.0.1` and `10.0.0.2`, for use by virtual servers.
const INSTANCE_CONF: &str = "vrrp_instance V {\n interface eth0\n virtual_router_id 7\n nopreempt\n \
                     virtual_ipaddress {\n  10.0.0.1\n  10.0.0.2\n }\n}\n";

#[test]
fn reference_master_and_backup_files_merge_into_one_document() {
    let sources = [
        director_source(Some("lvs-1"), "master.conf", MASTER_CONF),
        director_source(Some("lvs-2"), "backup.conf", BACKUP_CONF),
    ];
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    insta::assert_snapshot!("reference_document", document_yaml(&imported));
    insta::assert_snapshot!("reference_report", imported.report.text());
    assert_eq!(faults(&imported.document), []);
}

#[test]
fn preference_follows_priority_not_file_order() {
    let sources = [
        director_source(Some("lvs-2"), "backup.conf", BACKUP_CONF),
        director_source(Some("lvs-1"), "master.conf", MASTER_CONF),
    ];
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    let vip = &imported.document.vips[0];
    assert_eq!((vip.preference.join(" ").as_str(), vip.vrrp.priority), ("lvs-1 lvs-2", 100));
}

#[test]
fn unnamed_directors_are_named_after_unique_router_ids() {
    let conf = |id: &str, priority: u8| {
        format!(
            "global_defs {{\n router_id {id}\n}}\n{}",
            INSTANCE_CONF.replace("nopreempt", &format!("priority {priority}"))
        )
    };
    let sources = [
        director_source(None, "a", &conf("Dir_B", 90)),
        director_source(None, "b", &conf("dir_a", 110)),
    ];
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    assert_eq!(imported.document.vips[0].preference, ["dir-a", "dir-b"]);

    let sources = [
        director_source(None, "a", &conf("LVS", 90)),
        director_source(None, "b", &conf("LVS", 110)),
    ];
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    assert_eq!(imported.document.vips[0].preference, Vec::<String>::new());
    assert!(imported.report.text().contains("--node NAME=FILE"), "{}", imported.report.text());
}

#[test]
fn conflicting_virtual_servers_are_reported_and_first_file_wins() {
    let server = |scheduler: &str, extra: &str| {
        format!(
            "{INSTANCE_CONF}virtual_server 10.0.0.1 80 {{\n lb_algo {scheduler}\n lb_kind DR\n protocol TCP\n \
             real_server 10.0.0.3 80 {{\n }}\n{extra}}}\n"
        )
    };
    let extra_real_server = " real_server 10.0.0.4 80 {\n }\n";
    let sources = [
        director_source(Some("a"), "a.conf", &server("wlc", "")),
        director_source(Some("b"), "b.conf", &server("rr", extra_real_server)),
    ];
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    let text = imported.report.text();
    assert!(text.contains("a.conf:10 is used instead; this one differs:"), "{text}");
    assert!(text.contains("scheduler wlc -> rr") && text.contains("10.0.0.4:80"), "{text}");
    assert_eq!(imported.document.services.len(), 1);
}

#[test]
fn virtual_server_group_members_share_a_pool() {
    let imported = import_conf(&format!(
        "{INSTANCE_CONF}virtual_server_group G {{\n 10.0.0.1-2 80\n 10.0.0.1 81\n 10.0.0.2 81\n fwmark 9\n}}\n\
         virtual_server group G {{\n lb_kind NAT\n protocol UDP\n ops\n real_server 10.0.0.3 8080 {{\n  weight 2\n }}\n}}\n"
    ));
    insta::assert_snapshot!("group_document", document_yaml(&imported));
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
}

#[test]
fn vip_without_vrrp_instance_needs_the_interface_option() {
    let text = "virtual_server 10.0.0.9 80 {\n protocol TCP\n lb_kind DR\n real_server 10.0.0.3 80 {\n }\n}\n";
    let imported = import_conf(text);
    assert!(
        imported.document.services.is_empty() && imported.report.text().contains("--vip-interface")
    );
    let imported = import(
        &[director_source(None, "k", text)],
        &NoIncludes,
        None,
        &sample_settings(Some("eth1")),
    );
    let vip = &imported.document.vips[0];
    assert_eq!(
        (vip.interface.as_str(), vip.vrrp.vrid, imported.document.services.len()),
        ("eth1", 1, 1)
    );
    assert_eq!(faults(&imported.document), []);
}

#[test]
fn global_and_virtual_server_settings_import_as_in_the_snapshot() {
    let imported = import_conf(&format!(
        "global_defs {{\n lvs_timeouts tcp 600 udp 30\n lvs_sync_daemon eth1 inst V id 12 ttl 3\n}}\n{INSTANCE_CONF}\
         virtual_server_group BOTH {{\n 10.0.0.1-2\n}}\n\
         virtual_server group BOTH {{\n lvs_sched mh\n mh-port\n flag-1\n protocol tcp\n lvs_method TUN type gue port 6080 csum\n \
         persistence_timeout 60\n persistence_granularity 255.255.255.0\n delay_loop 2.5\n connect_timeout 4\n \
         real_server 10.0.0.3 {{\n  weight 3\n  uthreshold 100\n  lthreshold 50\n  TCP_CHECK {{\n   connect_port 22\n  }}\n }}\n \
         real_server 10.0.0.4 {{\n  lvs_method DR\n  retry 4\n  TCP_CHECK {{\n   connect_port 22\n   retry 1\n  }}\n }}\n}}\n"
    ));
    insta::assert_snapshot!("settings_document", document_yaml(&imported));
    insta::assert_snapshot!("settings_report", imported.report.text());
}

#[test]
fn unsupported_statements_are_reported_by_line() {
    let imported = import_conf(&format!(
        "{INSTANCE_CONF}vrrp_script chk {{\n script /bin/true\n interval 2\n}}\nfrobnicate on\nvrrp_instance W {{\n interface eth0\n \
         virtual_router_id 9\n track_script {{\n  chk weight 10\n }}\n blorb\n virtual_ipaddress {{\n  10.0.1.1/24 dev eth0 label x\n \
         fe80::1/64\n  10.0.2.1 dev eth5\n }}\n}}\nvirtual_server 10.0.0.1 80 {{\n protocol TCP\n lb_kind DR\n sorry_server 10.0.0.8 80\n \
         real_server 10.0.0.3 8080 {{\n  HTTP_GET {{\n   url {{\n    path /\n   }}\n   nb_get_retry 3\n  }}\n }}\n}}\n\
         virtual_server ten 80 {{\n real_server 10.0.0.3 80 {{\n  weight x\n }}\n}}\n"
    ));
    insta::assert_snapshot!("losses_report", imported.report.text());
    assert_eq!(faults(&imported.document), []);
}

/// Counts the lines of `text` that have a statement. The report must cover each of them.
fn count_statement_lines(text: &str) -> usize {
    let mut report = Report::default();
    let source = director_source(None, "k.conf", text);
    let (nodes, ..) = preprocess::Reader::new(&NoIncludes, None, 0, &mut report).read(&source.text);
    SourcePositions::from_trees(&[nodes])
        .0
        .values()
        .map(|place| place.line)
        .collect::<BTreeSet<_>>()
        .len()
}

fn count_reported_lines(import: &Import) -> usize {
    let lines: BTreeSet<_> = import.report.lines.iter().map(|line| line.place.line).collect();
    lines.len()
}

/// Generates random sequences of keywords, values and syntax characters.
fn random_config_text() -> impl Strategy<Value = String> {
    let words: Vec<&'static str> = Context::ALL
        .into_iter()
        .flat_map(|context| context.keyword_groups().iter().copied().flatten())
        .map(|word| word.name)
        .chain([
            "{",
            "}",
            "{ }",
            "\"",
            "'",
            "#",
            "!",
            "\\",
            "$A=",
            "$A",
            "${A}",
            "$A= \\",
            "@x",
            "@^x",
            "~SEQ(A,1,3)",
            "10.0.0.1",
            "10.0.0.1-9",
            "10.0.0.0/30",
            "::1",
            "80",
            "0",
            "-1",
            "4294967296",
            "0.0001",
            "group",
            "fwmark",
            "TUN",
            "DR",
            "NAT",
            "type",
            "gue",
            "port",
            "\n",
            "\n",
            "\n",
            "\n",
            "é",
            "\u{0}",
        ])
        .collect();
    proptest::collection::vec(proptest::sample::select(words), 0..120)
        .prop_map(|words| words.join(" "))
}

proptest! {
    #[test]
    fn arbitrary_bytes_import_as_a_valid_document(bytes in proptest::collection::vec(any::<u8>(), 0..600)) {
        let imported = import_conf(&String::from_utf8_lossy(&bytes));
        prop_assert_eq!(faults(&imported.document), []);
    }

    #[test]
    fn random_keywords_import_as_a_valid_document_with_every_line_reported(text in random_config_text()) {
        let imported = import_conf(&text);
        prop_assert_eq!(faults(&imported.document), []);
        prop_assert!(count_reported_lines(&imported) >= count_statement_lines(&text), "{}\n{}", text, imported.report.text());
    }

    /// Removes, duplicates or truncates one line of a valid file.
    #[test]
    fn damaged_config_imports_as_a_valid_document_with_every_line_reported(at in 0..MASTER_CONF.lines().count(), cut in 0usize..40, kind in 0..4u8) {
        let mut lines: Vec<String> = MASTER_CONF.lines().map(str::to_owned).collect();
        match kind {
            0 => { lines.remove(at); }
            1 => { let copy = lines[at].clone(); lines.insert(at, copy); }
            2 => lines[at] = lines[at].chars().skip(cut).collect(),
            _ => lines[at] = lines[at].chars().take(cut).collect(),
        }
        let text = lines.join("\n");
        let imported = import_conf(&text);
        prop_assert_eq!(faults(&imported.document), []);
        prop_assert!(count_reported_lines(&imported) >= count_statement_lines(&text), "{}\n{}", text, imported.report.text());
    }
}

#[test]
fn unicast_peers_and_garp_settings_of_a_pair_are_imported() {
    let file = |source: &str, peer: &str| {
        format!(
            "global_defs {{\n vrrp_garp_interval 0.05\n vrrp_gna_interval 2\n vrrp_garp_master_refresh 60\n}}\n\
             vrrp_instance v {{\n interface eth0\n virtual_router_id 7\n nopreempt\n advert_int 1\n unicast_src_ip {source}\n \
             unicast_peer {{\n  {peer}\n  10.0.0.9\n }}\n garp_master_repeat 3\n virtual_ipaddress {{\n  10.0.0.1\n }}\n \
             virtual_ipaddress_excluded {{\n  10.0.0.2\n  2001:db8::2/128 preferred_lft 0 nodad\n }}\n}}\n"
        )
    };
    let sources = [
        director_source(Some("lvs-1"), "a.conf", &file("10.0.0.101", "10.0.0.102")),
        director_source(Some("lvs-2"), "b.conf", &file("10.0.0.102", "10.0.0.101")),
    ];
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    let report = imported.report.text();
    assert!(!imported.report.has_loss(), "{report}");
    let vip = &imported.document.vips[0];
    assert_eq!(vip.addresses.len(), 3, "{report}");
    assert_eq!(vip.advertised(), ["10.0.0.1".parse::<std::net::IpAddr>().unwrap()]);
    let peers = [102, 9, 101].map(|last| [10, 0, 0, last].into()).into();
    assert_eq!(vip.vrrp.peers, lvsmesh_core::model::Peers::Unicast(peers));
    let millis = [vip.garp.refresh, vip.garp.interval].map(|duration| duration.as_millis());
    assert_eq!((vip.garp.repeat, millis), (6, [60_000, 1000]));
    assert!(report.contains("2s was changed to 1s"), "{report}");
}

#[test]
fn all_unicast_peers_are_kept_without_unicast_src_ip() {
    let imported = import_conf(
        "vrrp_instance v {\n interface eth0\n virtual_router_id 7\n garp_master_delay 0\n garp_master_repeat 4\n garp_master_refresh 0\n \
         unicast_peer {\n  10.0.0.9 min_ttl 250\n  10.0.0.8\n }\n virtual_ipaddress {\n  10.0.0.1\n }\n}\n",
    );
    let vip = &imported.document.vips[0];
    assert_eq!(vip.vrrp.peers.listed().len(), 2);
    assert_eq!((vip.garp.repeat, vip.garp.refresh.is_zero()), (4, true));
    assert!(imported.report.text().contains("this peer's TTL limits are ignored"));
}
