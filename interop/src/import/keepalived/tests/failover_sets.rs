//! Tests for instances that keepalived moves independently, imported and exported.

use lvsmesh_core::model::{Failback, NoQuorum, Vip};

use super::*;
use crate::agent_config::{AgentFile, Entry};
use crate::export::keepalived::{ExportContext, export};

/// Returns an instance with the VIP `10.0.<vrid>.1`. The priority `HIGH` makes `a` its master, and `LOW` makes `b`.
fn instance(name: &str, vrid: u8, priority: &str, body: &str) -> String {
    format!(
        "vrrp_instance {name} {{\n interface eth0\n virtual_router_id {vrid}\n priority {priority}\n{body}\n \
         virtual_ipaddress {{\n 10.0.{vrid}.1\n }}\n}}\n"
    )
}

fn active_active() -> String {
    instance("web", 1, "HIGH", "") + &instance("db", 2, "LOW", "")
}

fn sync_group(name: &str, instances: &str) -> String {
    format!("vrrp_sync_group {name} {{\n group {{\n {instances}\n }}\n}}\n")
}

fn script(name: &str) -> String {
    format!("vrrp_script {name} {{\n script /opt/{name}\n}}\n")
}

fn tracks(lines: &str) -> String {
    format!("track_script {{\n {lines}\n }}")
}

fn virtual_server(listen: &str, kind: &str, real_server: &str) -> String {
    format!(
        "virtual_server {listen} {{\n protocol TCP\n lb_kind {kind}\n real_server {real_server} 80 {{\n }}\n}}\n"
    )
}

/// Imports the files of the directors `a`, `b` and `c`, and asserts that the document is valid and complete.
fn import_files(texts: &[&str], are_named: bool) -> Import {
    let directors = [("a", "150", "100"), ("b", "100", "150"), ("c", "50", "50")];
    let source = |(text, (name, high, low)): (&&str, (&str, &str, &str))| {
        let text = text.replace("HIGH", high).replace("LOW", low);
        director_source(are_named.then_some(name), name, &text)
    };
    let sources: Vec<Source> = texts.iter().zip(directors).map(source).collect();
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    assert_eq!(faults(&imported.document), [], "{}", imported.report.text());
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    imported
}

fn import_pair(text: &str) -> Import {
    import_files(&[text, text], true)
}

/// Describes each group, such as `db in db prefers b a`.
fn placements(imported: &Import) -> Vec<String> {
    let describe = |vip: &Vip| {
        let mut text = format!("{} in {}", vip.name, vip.failover_set);
        for (label, names) in [("prefers", &vip.preference), ("only", &vip.directors)] {
            if !names.is_empty() {
                text += &format!(" {label} {}", names.join(" "));
            }
        }
        text
    };
    imported.document.vips.iter().map(describe).collect()
}

fn assert_passes_strict(imported: &Import) {
    assert!(!imported.report.differs, "{}", imported.report.text());
}

/// Asserts that all groups are in the default set, and that the report gives `reason` for that.
fn assert_merged(imported: &Import, reason: &str) {
    let report = imported.report.text();
    assert_eq!(imported.document.named_sets().count(), 0, "{report}");
    assert!(imported.report.differs && report.contains(reason), "{report}");
}

#[test]
fn instances_with_different_masters_get_their_own_sets() {
    let imported = import_pair(&(active_active() + &instance("mail", 3, "LOW", "")));
    assert_passes_strict(&imported);
    assert_eq!(
        placements(&imported),
        ["web in default prefers a b", "db in db prefers b a", "mail in db prefers b a"]
    );
    let fleet = &imported.document.fleet;
    assert_eq!((fleet.no_quorum, fleet.failback), (NoQuorum::Auto, Failback::Immediate));
    let report = imported.report.text();
    assert!(report.contains("two holders") && !report.contains("`strict`"), "{report}");
    assert!(imported.agents.iter().all(|(_, file)| !file.is_needed()));
}

#[test]
fn instances_with_the_same_master_and_tracking_stay_in_the_default_set() {
    let body = tracks("chk");
    let imported = import_pair(
        &(script("chk") + &instance("web", 1, "HIGH", &body) + &instance("db", 2, "HIGH", &body)),
    );
    assert_passes_strict(&imported);
    assert_eq!(placements(&imported), ["web in default prefers a b", "db in default prefers a b"]);
    assert_eq!(imported.agents[0].1.track.script["chk"].sets, None);
}

#[test]
fn state_decides_between_equal_priorities() {
    let file = |web: &str, db: &str| instance("web", 1, "100", web) + &instance("db", 2, "100", db);
    let imported = import_files(&[&file("state MASTER", ""), &file("", "state MASTER")], true);
    assert_eq!(placements(&imported), ["web in default prefers a b", "db in db prefers b a"]);
}

#[test]
fn sync_group_names_its_set_and_keeps_groups_of_other_interfaces() {
    let inside =
        instance("inside", 3, "LOW", "").replace("10.0.3.1", "10.0.3.1\n 10.0.4.1 dev eth2");
    for (name, set) in [("Back_End", "back-end"), ("default", "default-2")] {
        let imported = import_pair(&(sync_group(name, "db\n inside") + &active_active() + &inside));
        assert_difference(&imported, None);
        let sets: Vec<String> =
            imported.document.vips.iter().map(|vip| vip.failover_set.to_string()).collect();
        assert_eq!(sets, ["default", set, set, set]);
        let link = &imported.agents[0].1.track.interface["eth2"];
        assert_eq!((link.mandatory, link.sets.clone()), (Some(true), Some(vec![set.to_owned()])));
    }
}

/// Two instances with one shared script, one script each, and one script that they weigh differently.
fn tracking_conf() -> String {
    ["both", "load", "mysql", "nginx"].map(script).concat()
        + &instance("web", 1, "HIGH", &tracks("both\n nginx\n load weight -60"))
        + &instance("db", 2, "LOW", &tracks("both\n mysql\n load weight -5"))
}

#[test]
fn tracked_items_and_priorities_go_to_their_sets() {
    let imported = import_pair(&tracking_conf());
    assert_passes_strict(&imported);
    let file = &imported.agents[1].1;
    let describe = |(name, entry): (&String, &Entry)| {
        format!("{name} {:?} {:?} {:?}", entry.sets, entry.weight, entry.mandatory)
    };
    assert_eq!(
        file.track.script.iter().map(describe).collect::<Vec<_>>(),
        [
            "both None None Some(true)",
            r#"load Some(["default"]) Some(-60) None"#,
            r#"load-2 Some(["db"]) Some(-5) None"#,
            r#"mysql Some(["db"]) None Some(true)"#,
            r#"nginx Some(["default"]) None Some(true)"#,
        ]
    );
    let text = file.text().unwrap();
    assert!(text.contains("[track.priority]\ndb = 150\ndefault = 100\n"), "{text}");
    assert_eq!(&toml::from_str::<AgentFile>(&text).unwrap(), file);
    let report = imported.report.text();
    assert!(report.contains("can never move failover set db"), "{report}");
    assert!(!report.contains("can never move failover set default"), "{report}");
}

#[test]
fn local_real_server_is_tracked_by_the_set_of_its_vip() {
    let [a, b] = ["10.9.0.1", "10.9.0.2"]
        .map(|own| active_active() + &virtual_server("10.0.2.1 80", "DR", own))
        .map(|text| text.replace("80 {\n }", "80 {\n TCP_CHECK {\n }\n }"));
    let imported = import_files(&[&a, &b], true);
    assert_eq!(imported.agents[0].1.track.port["server-80"].sets, Some(vec!["db".to_owned()]));
}

#[test]
fn instance_that_some_files_lack_is_limited_to_the_others() {
    let (all, only_web) = (active_active(), instance("web", 1, "HIGH", ""));
    let imported = import_files(&[&all, &all, &only_web], true);
    assert_passes_strict(&imported);
    assert_eq!(placements(&imported)[1], "db in db prefers b a only a b");
    assert_eq!(imported.document.fleet.no_quorum, NoQuorum::VrrpFallback);

    let unnamed = import_files(&[&all, &all, &only_web], false);
    assert_eq!(placements(&unnamed)[1], "db in db");
    assert!(unnamed.report.text().contains("`vips[].directors` needs names"));
}

#[test]
fn sync_groups_that_differ_between_files_leave_their_set_a_director() {
    let [x, y, z] =
        [("x", 1), ("y", 2), ("z", 3)].map(|(name, vrid)| instance(name, vrid, "HIGH", ""));
    let (a, b) = (sync_group("g", "x\n y") + &x + &y, sync_group("g", "y\n z") + &y + &z);
    let imported = import_files(&[&a, &b], true);
    assert_merged(&imported, "directors whose files lack z may hold it too");
    assert!(imported.document.vips.iter().all(|vip| vip.directors.is_empty()));
}

#[test]
fn single_file_is_split_only_if_a_backup_has_a_lower_priority_than_a_master() {
    let (together, apart) = (
        ["web in default prefers a", "db in default prefers a"],
        ["web in default prefers a", "db in db"],
    );
    #[rustfmt::skip]
    let cases = [
        (("150", "state MASTER"), ("100", "state BACKUP\n nopreempt"), apart),
        (("100", ""),             ("150", "state MASTER"),             ["web in default", "db in db prefers a"]),
        (("101", "state BACKUP"), ("100", "state BACKUP"),             together),
        (("100", "state MASTER"), ("100", ""),                         together),
        (("100", "state MASTER"), ("150", "state BACKUP"),             together),
        (("150", "state MASTER"), ("100", "state MASTER"),             together),
        (("100", "state BACKUP"), ("100", "state BACKUP"),             together),
    ];
    for (web, db, expected) in cases {
        let text = instance("web", 1, web.0, web.1) + &instance("db", 2, db.0, db.1);
        let imported = import_files(&[&text], true);
        assert_passes_strict(&imported);
        assert_eq!(placements(&imported), expected, "{text}");
        let fleet = &imported.document.fleet;
        assert_eq!(
            (fleet.no_quorum, fleet.failback),
            (NoQuorum::Auto, Failback::Immediate),
            "{text}"
        );
        let report = imported.report.text();
        for remark in ["guessed", "`fleet.no_quorum: auto`, which the import has set"] {
            assert_eq!(report.contains(remark), expected != together, "{report}");
        }
        let is_doubtful = expected == together && web != db;
        assert_eq!(report.contains("if they have different masters"), is_doubtful, "{report}");
    }
}

#[test]
fn tracking_separates_instances_only_if_the_directors_are_named() {
    let text = script("chk")
        + &instance("web", 1, "HIGH", &tracks("chk"))
        + &instance("db", 2, "HIGH", "");
    assert_eq!(
        placements(&import_pair(&text)),
        ["web in default prefers a b", "db in db prefers a b"]
    );
    assert_merged(&import_files(&[&text, &text], false), "they need the files of all directors");
    let [a, b] = ["a", "b"].map(|id| format!("global_defs {{\n router_id {id}\n}}\n{text}"));
    assert_merged(&import_files(&[&a, &b], false), "they need the files of all directors");
}

#[test]
fn nopreempt_is_a_difference_only_on_some_masters() {
    let import_with = |web: &str, db: &str| {
        import_pair(&(instance("web", 1, "HIGH", web) + &instance("db", 2, "LOW", db)))
    };
    let on_all = import_with("nopreempt", "nopreempt");
    assert_passes_strict(&on_all);
    assert_eq!(on_all.document.fleet.failback, Failback::Never);
    let report = import_with("", "nopreempt").report;
    assert!(report.differs && report.text().contains("differ in preemption"), "{}", report.text());
}

#[test]
fn nat_service_moves_with_the_gateway_of_its_real_servers() {
    let inside = |name: &str, vrid: u8, priority: &str| {
        instance(name, vrid, priority, "")
            .replace("eth0", "eth1")
            .replace(&format!("10.0.{vrid}.1"), &format!("10.8.0.{vrid}/16"))
    };
    let router = instance("web", 1, "HIGH", "") + &inside("gate", 3, "HIGH");
    let [nat, direct] = ["NAT", "DR"].map(|kind| virtual_server("10.0.1.1 80", kind, "10.8.7.7"));
    assert_merged(&import_pair(&(router.clone() + &nat)), "gate seems to be the gateway");
    assert_eq!(import_pair(&(router.clone() + &direct)).document.named_sets().count(), 1);

    // Each master has its own gateway to the same real server.
    let second = instance("db", 2, "LOW", "") + &inside("gate2", 4, "LOW");
    let services = nat + &virtual_server("10.0.2.1 80", "NAT", "10.8.7.7");
    let groups = sync_group("one", "web\n gate") + &sync_group("two", "db\n gate2");
    let imported = import_pair(&(groups + &router + &second + &services));
    assert_passes_strict(&imported);
    assert_eq!(placements(&imported)[2..], ["db in two prefers b a", "gate2 in two prefers b a"]);
}

#[test]
fn active_passive_nat_pair_keeps_its_gateway_in_the_default_set() {
    let outside = instance("web", 1, "HIGH", "");
    for (listen, gateway, real_server) in [
        ("fwmark 7", "10.8.0.1/24", "10.8.0.7"),
        ("10.0.1.1 80", "10.8.0.1/32", "10.8.0.7"),
        ("10.0.1.1 80", "10.8.0.1/24", "10.9.0.7"),
    ] {
        let inside =
            instance("gate", 3, "HIGH", "").replace("eth0", "eth1").replace("10.0.3.1", gateway);
        let service = virtual_server(listen, "NAT", real_server);
        for text in [format!("{outside}{inside}{service}"), format!("{inside}{outside}{service}")] {
            assert_merged(&import_pair(&text), "the gateway of NAT real servers");
        }
    }
}

#[test]
fn route_moves_with_its_source_address() {
    let route = "virtual_routes {\n src 10.0.1.1 to 172.16.0.0/16 via 10.0.2.9\n }";
    let text = instance("web", 1, "HIGH", "") + &instance("db", 2, "LOW", route);
    assert_merged(&import_pair(&text), "10.0.1.1 is the source address of a route");
}

#[test]
fn sync_daemon_on_directors_that_are_real_servers_allows_only_one_set() {
    let import_with = |real_server: &str| {
        let peers = "unicast_peer {\n 10.9.0.1\n 10.9.0.2\n }";
        let text = "global_defs {\n lvs_sync_daemon eth0\n}\n".to_owned()
            + &instance("web", 1, "HIGH", peers)
            + &instance("db", 2, "LOW", peers)
            + &virtual_server("10.0.1.1 80", "DR", real_server);
        import_pair(&text)
    };
    assert_merged(&import_with("10.9.0.1"), "allows only one failover set");
    assert_passes_strict(&import_with("10.9.0.3"));
}

#[test]
fn sets_beyond_the_limit_are_merged() {
    let own_interface = |vrid: u8| {
        let priority = if vrid.is_multiple_of(2) { "LOW" } else { "HIGH" };
        instance(&format!("v{vrid}"), vrid, priority, "").replace("eth0", &format!("vlan{vrid}"))
    };
    let imported = import_pair(&(1..=66).map(own_interface).collect::<String>());
    assert_eq!(imported.document.failover_sets().len(), 64);
    assert_eq!(
        placements(&imported)[64..],
        ["v65 in default prefers a b", "v66 in v2 prefers b a"]
    );
    assert!(imported.report.text().contains("at most 64 failover sets"));
}

#[test]
fn fwmark_service_that_could_belong_to_several_sets_is_a_difference() {
    let report =
        import_pair(&(active_active() + &virtual_server("fwmark 7", "DR", "10.9.0.3"))).report;
    assert!(report.differs && report.text().contains("a separate mark"), "{}", report.text());
}

/// Exports the configuration of each imported director.
fn export_all(imported: &Import) -> Vec<String> {
    let export_one = |(name, file): &(String, AgentFile)| {
        let context = ExportContext { agent: file.clone(), ..ExportContext::default() };
        export(&imported.document, Some(name.as_str()), &context).text
    };
    imported.agents.iter().map(export_one).collect()
}

#[test]
fn sets_survive_an_export() {
    let inside = instance("inside", 3, "LOW", "").replace("eth0", "eth1");
    let weighted =
        sync_group("back", "db\n inside").replace(" group {", " global_tracking\n group {");
    let service = virtual_server("10.0.2.1 80", "DR", "10.9.0.3");
    let (all, only_web) = (active_active() + &service, instance("web", 1, "HIGH", ""));
    for imported in [
        // An export names each script's user.
        import_pair(&format!(
            "global_defs {{\n script_user root\n}}\n{}{inside}{weighted}",
            tracking_conf()
        )),
        import_files(&[&all, &all, &only_web], true),
    ] {
        let texts = export_all(&imported);
        let reimported = import_files(&texts.iter().map(String::as_str).collect::<Vec<_>>(), true);
        assert_passes_strict(&reimported);
        assert_eq!(document_yaml(&reimported), document_yaml(&imported), "{}", texts[0]);
        assert_eq!(reimported.agents, imported.agents, "{}", texts[0]);
    }
}

#[test]
fn export_omits_what_the_director_may_not_hold() {
    let all = active_active() + &virtual_server("10.0.2.1 80", "DR", "10.9.0.3");
    let texts = export_all(&import_files(&[&all, &all, &instance("web", 1, "HIGH", "")], true));
    assert!(texts[1].contains("virtual_server 10.0.2.1 80"), "{}", texts[1]);
    assert!(!texts[2].contains("10.0.2.1"), "{}", texts[2]);
    assert!(texts[2].contains("# VIP group db: omitted"), "{}", texts[2]);
}

#[test]
fn export_keeps_the_order_of_each_set_and_an_item_with_an_unknown_set() {
    let agent = "[track]\npriority = 120\nfile.off = { path = \"/run/off\", sets = [\"renamed\"] }";
    let context = ExportContext { agent: toml::from_str(agent).unwrap(), ..Default::default() };
    assert_eq!(context.agent.track.priority, Some(120));
    let text = export(&import_pair(&active_active()).document, Some("a"), &context).text;
    let priorities: Vec<&str> =
        text.lines().filter_map(|line| line.trim().strip_prefix("priority ")).collect();
    assert_eq!(priorities, ["150", "149"], "{text}");
    assert_eq!(text.matches("off weight 0").count(), 2, "{text}");
    assert!(text.contains("# track.priority: one number"), "{text}");
}

#[test]
fn more_than_five_directors_behave_differently() {
    let differs = |count: u8| {
        let source = |number: u8| {
            let text = format!(
                "vrrp_instance web {{\n interface eth0\n virtual_router_id 51\n priority {}\n \
                 virtual_ipaddress {{\n 192.0.2.100\n }}\n}}\n",
                100 + number
            );
            director_source(Some(&format!("d{number}")), &format!("d{number}.conf"), &text)
        };
        let sources: Vec<Source> = (1..=count).map(source).collect();
        import(&sources, &NoIncludes, None, &sample_settings(None)).report.differs
    };
    assert_eq!([5, 6].map(differs), [false, true]);
}
