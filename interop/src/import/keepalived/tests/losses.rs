//! Tests for what an import leaves out: ignored statements have no effect, and a lost service is an error.

use super::*;

/// A valid configuration with one statement or closing brace on each line, and one block of most kinds.
const BASE_CONF: &str = "\
global_defs {
notification_email {
ops@example.org
}
smtp_server 192.0.2.25
}
vrrp_script chk {
script /bin/true
}
vrrp_instance V {
interface eth0
virtual_router_id 7
authentication {
auth_type PASS
auth_pass secret
}
virtual_ipaddress {
10.0.0.1
}
track_script {
chk
}
}
virtual_server_group G {
10.0.0.1 80
}
virtual_server group G {
protocol TCP
real_server 10.0.0.3 80 {
MISC_CHECK {
misc_path /bin/true
}
HTTP_GET {
url {
path /
}
}
}
real_server 10.0.0.4 80 {
SMTP_CHECK {
host {
connect_port 587
}
}
}
}";

/// Statements that have an effect in some block, or that are invalid in ways that only a later stage notices.
const STATEMENTS: [&str; 26] = [
    "nb_get_retry 3",
    "misc_timeout 9",
    "connect_port 81",
    "connect_ip 10.0.0.9",
    "fwmark 3",
    "alpha",
    "garp_interval 0.5",
    "vrrp_garp_master_repeat 2",
    "weight x",
    "chk weight x",
    "lb_algo rr",
    "lb_algo warp",
    "state MASTER",
    "nopreempt",
    "auth_type AH",
    "regex_no_match",
    "regex up",
    "priority ${_ENV PRIORITY}",
    "127.0.0.1",
    "10.0.0.1-2 81",
    "10.0.0.9 dev an-overlong-interface",
    "real_server 255.255.255.255 80 {\n}",
    "real_server 10.0.0.3 80 {\n}",
    "real_server 10.0.0.5 80",
    "sorry_server 255.255.255.255 80",
    "sorry_server 10.0.0.8 80 {\nweight 5\n}",
];

fn all_keywords() -> impl Iterator<Item = &'static keywords::Keyword> {
    Context::ALL.into_iter().flat_map(|context| context.keyword_groups().iter().copied().flatten())
}

/// Generates one of `STATEMENTS`, or any keyword with any value.
fn random_statement() -> impl Strategy<Value = String> {
    let keywords: Vec<keywords::Keyword> = all_keywords().copied().collect();
    let values = vec!["", "0", "3", "x", "10.0.0.9", "/bin/false"];
    let any_keyword = (proptest::sample::select(keywords), proptest::sample::select(values));
    prop_oneof![
        proptest::sample::select(STATEMENTS.to_vec()).prop_map(str::to_owned),
        any_keyword.prop_map(|(keyword, value)| {
            let block = if keyword.block_content == BlockContent::NoBlock { "" } else { " {\n}" };
            format!("{} {value}{block}", keyword.name)
        }),
    ]
}

/// Generates `BASE_CONF` with statements inserted anywhere.
fn config_with_random_statements() -> impl Strategy<Value = String> {
    let insertion = (0..=BASE_CONF.lines().count(), random_statement());
    proptest::collection::vec(insertion, 1..16).prop_map(|insertions| {
        let mut lines: Vec<String> = BASE_CONF.lines().map(str::to_owned).collect();
        for (index, statement) in insertions {
            lines.insert(index, statement);
        }
        lines.join("\n")
    })
}

/// Deletes the lines that the report calls not imported, and the keywords that are never needed, with their blocks.
fn without_ignored_lines(text: &str, report: &Report) -> String {
    let is_never_needed = |note: &str| {
        all_keywords().any(|it| it.default_outcome == Outcome::Idle && it.note == note)
    };
    let ignored = report
        .lines
        .iter()
        .filter(|it| it.fate.is_loss() || (it.fate == Outcome::Idle && is_never_needed(&it.note)));
    let ignored: BTreeSet<usize> = ignored.map(|line| line.place.line).collect();
    let mut kept = Vec::new();
    // For each open block, whether it is deleted.
    let mut blocks: Vec<bool> = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let is_deleted = ignored.contains(&number) || blocks.last() == Some(&true);
        if line.ends_with('{') {
            blocks.push(is_deleted);
        } else if line == "}" {
            blocks.pop();
        }
        if !is_deleted {
            kept.push(line);
        }
    }
    kept.join("\n")
}

/// Imports `text` for two directors. Asserts that the report shows no difference between the files, that both lose the
/// same lines, and that the services are those of a single file.
fn assert_copies_agree(text: &str, settings: &ImportSettings) {
    let sources = ["a", "b"].map(|name| director_source(Some(name), name, text));
    let single = import(&sources[..1], &NoIncludes, None, settings).document;
    let Import { document, report, .. } = import(&sources, &NoIncludes, None, settings);
    let context = format!("{text}\n{}", report.text());
    for difference in [
        "is used instead",
        "from that at",
        "from those at",
        "using the latter",
        "the same vrrp_instance",
        "defined in only",
        "another file has no",
    ] {
        assert!(!context.contains(difference), "{context}");
    }
    let lost_lines = |file: &str| -> Vec<usize> {
        let lost = report.lines.iter().filter(|it| it.fate.is_loss() && &*it.place.file == file);
        lost.map(|it| it.place.line).collect()
    };
    assert_eq!(lost_lines("a"), lost_lines("b"), "{context}");
    assert_eq!((document.pools, document.services), (single.pools, single.services), "{context}");
}

#[test]
fn equal_statements_of_two_files_are_lost_together() {
    let conf = |settings: &str| INSTANCE_CONF.to_owned() + &service_conf(settings, "");
    let group = "virtual_server_group G {\n 10.0.0.9 25\n 10.0.0.1 25\n fwmark 7\n}\n";
    for text in [
        conf("real_server 10.0.0.3 26 {\n}"),
        conf("sorry_server 255.255.255.255 25"),
        conf("real_server 10.0.0.3 25 {\n}").replace("10.0.0.1 25", "fwmark 7"),
        conf("").replace("10.0.0.1 25", "group G") + group,
        conf("").replace("10.0.0.2", "10.0.0.2\n 10.0.0.2 dev eth1"),
    ] {
        assert!(import_conf(&text).report.lines.iter().any(|it| it.fate.is_loss()), "{text}");
        assert_copies_agree(&text, &sample_settings(None));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn statements_reported_as_not_imported_do_not_change_the_document(
        text in config_with_random_statements(),
        has_interface in any::<bool>(),
    ) {
        let settings = sample_settings(has_interface.then_some("eth1"));
        let run = |text: &str| import(&[director_source(None, "k.conf", text)], &NoIncludes, None, &settings);
        let whole = run(&text);
        let reduced = run(&without_ignored_lines(&text, &whole.report));
        let report = whole.report.text();
        prop_assert_eq!(document_yaml(&reduced), document_yaml(&whole), "{}\n{}", text, report);
        prop_assert_eq!(&reduced.agents, &whole.agents, "{}\n{}", text, report);
        prop_assert!(!reduced.report.has_loss(), "{}\n{}\n{}", text, report, reduced.report.text());
    }

    #[test]
    fn two_copies_of_a_file_do_not_differ(
        text in config_with_random_statements(),
        has_interface in any::<bool>(),
    ) {
        assert_copies_agree(&text, &sample_settings(has_interface.then_some("eth1")));
    }
}

#[test]
fn base_of_the_property_test_is_imported_whole() {
    let imported = import_conf(BASE_CONF);
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    assert_eq!(imported.document.pools[0].checks.len(), 3);
}

fn import_service(settings: &str, body: &str) -> Import {
    import_conf(&(INSTANCE_CONF.to_owned() + &service_conf(settings, body)))
}

#[test]
fn keywords_that_a_misc_check_does_not_have_are_ignored() {
    let imported = import_service(
        "",
        "MISC_CHECK {\n misc_path /bin/true\n nb_get_retry 3\n connect_port 81\n}",
    );
    let check = &imported.document.pools[0].checks[0];
    assert_eq!((check.retries, check.port), (0, None));
    let report = imported.report.text();
    assert!(report.contains("unknown        nb_get_retry 3"), "{report}");
    assert_eq!(imported.report.errors, [""; 0]);
}

#[test]
fn skipped_script_is_reported_where_it_is_used_and_its_cause_stays_visible() {
    let text = "vrrp_script chk {\n script bin/chk\n}\n".to_owned()
        + &INSTANCE_CONF.replace("nopreempt", "track_script {\n chk\n }");
    let report = import_conf(&text).report.text();
    assert!(report.contains("script bin/chk  # relative path"), "{report}");
    assert!(report.contains("chk  # no valid definition of `chk`"), "{report}");
}

#[test]
fn skipped_url_or_address_leaves_no_empty_block_in_effect() {
    let imported = import_service("", "HTTP_GET {\n url {\n digest x\n }\n}");
    assert_eq!(imported.document.pools[0].checks, [], "{}", imported.report.text());
    let imported = import_conf(&INSTANCE_CONF.replace("10.0.0.", "127.0.0."));
    assert_eq!(imported.document.vips, [], "{}", imported.report.text());
}

#[test]
fn preemption_settings_of_an_initial_master_are_reported_as_ignored() {
    let text = INSTANCE_CONF.replace("nopreempt", "state MASTER\n nopreempt");
    let report = import_conf(&text).report.text();
    assert!(report.contains("not needed     nopreempt  # keepalived ignores it"), "{report}");
    assert!(report.contains("changed        state MASTER"), "{report}");
}

#[test]
fn line_with_an_unterminated_quote_is_skipped() {
    let imported = import_service("", "weight \"7");
    assert!(imported.report.text().contains("unterminated quote"), "{}", imported.report.text());
    assert_eq!(imported.document, import_service("", "").document);
}

#[test]
fn lost_service_is_an_error_that_names_its_cause() {
    let service = service_conf("", "");
    let conf = INSTANCE_CONF.to_owned() + &service;
    #[rustfmt::skip]
    let cases = [
        (conf.replace("10.0.0.1 25 {", "10.0.0.1 25"), "k.conf:10: virtual_server 10.0.0.1 25: missing `{`"),
        (conf.replace("}\nvirtual_server", "virtual_server"), "missing `}`: it is inside the block of `vrrp_instance`"),
        (conf.replace("10.0.0.3", "mail"), "a service needs at least one (k.conf:14: invalid address `mail`)"),
        (conf.replace("10.0.0.1 25", "10.0.0.9 25"), "no VIP group has 10.0.0.9"),
        (conf.replace("virtual_server", "~SEQ(N, 1) virtual_server"), "are not expanded"),
    ];
    for (text, expected) in cases {
        let Import { document, report, .. } = import_conf(&text);
        assert_eq!(document.services, [], "{text}");
        let is_reported = matches!(&report.errors[..], [error] if error.contains(expected));
        assert!(is_reported, "{text}\n{:?}", report.errors);
    }
    assert_eq!(import_conf(&conf).report.errors, [""; 0]);
}

#[test]
fn lost_member_of_a_group_is_an_error_and_the_others_are_imported() {
    for (members, expected) in [
        ("10.0.0.1 25\n 10.0.0.9 25", "10.0.0.9 25: skipped: no VIP group has 10.0.0.9"),
        ("10.0.0.2-3 25", "10.0.0.2-3 25: partly imported: skipped: no VIP group has 10.0.0.3"),
    ] {
        let service = service_conf("", "").replace("10.0.0.1 25", "group G").replace(".3 ", ".4 ");
        let Import { document, report, .. } = import_conf(&format!(
            "{INSTANCE_CONF}virtual_server_group G {{\n {members}\n}}\n{service}"
        ));
        assert_eq!(document.services.len(), 1, "{}", report.text());
        assert!(report.errors.iter().any(|it| it.contains(expected)), "{:?}", report.errors);
        assert!(report.has_loss() || report.differs, "{}", report.text());
    }
}

#[test]
fn repetitions_of_an_invalid_service_take_a_limited_number_of_passes() {
    // Equal definitions would be lost in a single pass.
    let services: Vec<String> =
        (1..=100).map(|weight| service_conf("", &format!("weight {weight}"))).collect();
    let errors = import_conf(&services.concat()).report.errors;
    assert!(errors[0].starts_with("too many errors") && errors.len() < 100, "{errors:?}");
}

#[test]
fn scheduler_twos_is_reported_as_unsupported() {
    let report =
        import_conf(&(INSTANCE_CONF.to_owned() + &service_conf("lb_algo twos", ""))).report;
    let line = report.lines.iter().find(|line| line.words == "lb_algo twos").unwrap();
    assert_eq!(line.fate, Outcome::Unsupported);
}
