//! Tests for the import of health checks and sorry servers, and for remarks on differences from keepalived.

use std::time::Duration;

use lvsmesh_core::model::{
    Check, CheckKind, Exchange, Forwarding, HttpCheck, Lookup, NewServers, NoQuorum, OnFailure,
    Pool, RealServer, RecordType, Sorry,
};

use super::*;

/// Returns a `vrrp_instance` block with the VIP `198.51.100.<vrid>`.
fn instance_conf(name: &str, vrid: u8, priority: u8, extra_lines: &str) -> String {
    format!(
        "vrrp_instance {name} {{\n interface bond0\n virtual_router_id {vrid}\n priority {priority}\n{extra_lines} virtual_ipaddress {{\n  \
         198.51.100.{vrid}\n }}\n}}\n"
    )
}

fn virtual_server_with_check(check: &str) -> String {
    format!(
        "virtual_server 198.51.100.9 8443 {{\n delay_loop 7\n protocol TCP\n lb_kind DR\n real_server 198.51.100.20 8443 {{\n{check} }}\n}}\n"
    )
}

fn import_directors(texts: &[&str]) -> Import {
    let texts_with_names = texts.iter().zip(["east", "west", "north"]);
    let sources: Vec<Source> = texts_with_names
        .map(|(text, name)| director_source(Some(name), &format!("{name}.conf"), text))
        .collect();
    import(&sources, &NoIncludes, None, &sample_settings(None))
}

fn remarks_text(import: &Import) -> String {
    import.report.remarks.join("\n")
}

#[test]
fn no_quorum_policy_depends_on_the_number_of_directors() {
    let text = instance_conf("a", 9, 1, "");
    let pair = import_directors(&[&text, &text]);
    assert_eq!(pair.document.fleet.no_quorum, NoQuorum::Auto);
    assert!(pair.report.text().starts_with("note: two directors"), "{}", pair.report.text());
    assert_eq!(faults(&pair.document), []);
    assert_eq!(pair.document.vips.len(), 1);
    assert_eq!(
        import_directors(&[text.as_str(); 3]).document.fleet.no_quorum,
        NoQuorum::VrrpFallback
    );
    let single = import_directors(&[&text]);
    assert_eq!(single.document.fleet.no_quorum, NoQuorum::Auto);
    assert!(
        remarks_text(&single).starts_with("a single file does not describe the other directors")
    );
}

#[test]
fn sync_group_with_different_masters_is_reported() {
    let group = "vrrp_sync_group g {\n group {\n a\n b\n }\n}\n";
    let [east, west] = [(200, 150), (150, 200)]
        .map(|(a, b)| instance_conf("a", 9, a, "") + &instance_conf("b", 10, b, "") + group);
    let remarks = remarks_text(&import_directors(&[&east, &west]));
    assert!(
        remarks.starts_with("behaves differently")
            && remarks.contains("`east` is preferred by a, `west` by b"),
        "{remarks}"
    );
}

#[test]
fn shared_file_with_conditional_lines_is_evaluated_per_director() {
    let text = instance_conf("a", 9, 100, " @east priority 180\n @west priority 90\n");
    let sources = ["east", "west"].map(|name| director_source(Some(name), "both.conf", &text));
    let imported = import(&sources, &NoIncludes, None, &sample_settings(None));
    let vip = &imported.document.vips[0];
    assert_eq!((vip.vrrp.priority, vip.preference.join(" ").as_str()), (180, "east west"));
    assert!(!imported.report.text().contains("@east"), "{}", imported.report.text());
}

#[test]
fn router_id_names_a_director_only_with_several_files() {
    let text =
        "global_defs {\n router_id GATEWAY\n}\n".to_owned() + &instance_conf("a", 9, 100, "");
    let imported = import_conf(&text);
    assert_eq!(imported.document.vips[0].preference, [""; 0]);
    assert!(imported.report.text().contains("--node NAME=FILE"), "{}", imported.report.text());
    let other = text.replace("GATEWAY", "SPARE");
    let sources = [director_source(None, "a", &text), director_source(None, "b", &other)];
    let remarks = remarks_text(&import(&sources, &NoIncludes, None, &sample_settings(None)));
    assert!(remarks.contains("names from router_id: gateway, spare"), "{remarks}");
}

#[test]
fn undefined_tracked_script_is_reported_as_skipped() {
    let text = instance_conf("a", 9, 100, " track_script {\n  disk_free weight -20\n }\n");
    let remarks = remarks_text(&import_conf(&text));
    assert!(
        remarks.starts_with("skipped or corrected as in keepalived, see below: `disk_free`"),
        "{remarks}"
    );
}

#[test]
fn tracked_scripts_are_written_to_agent_toml() {
    let scripts =
        "vrrp_script chk_proxy {\n script \"killall -0 haproxy\"\n interval 2\n fall 3\n}\n"
            .to_owned()
            + "vrrp_script disk {\n script \"/etc/k/free.sh /var\"\n}\nvrrp_script idle {\n script /bin/true\n}\n";
    let imported = import_conf(
        &(scripts + &instance_conf("a", 9, 100, " track_script {\n  chk_proxy\n  disk\n }\n")),
    );
    assert!(imported.report.text().contains("vrrp_script idle  # no vrrp_instance tracks it"));
    insta::assert_snapshot!(imported.agents[0].1.text().unwrap(), @r#"
    # Written by lvsctl import keepalived. Install it as /etc/lvsmesh/agent.toml; `lvs-agent init` or `join` adds what is missing.

    roles = ["director"]

    [track.script.chk-proxy]
    command = ["killall", "-0", "haproxy"]
    user = ["keepalived_script", "root"]
    interval = "2s"
    timeout = "2s"
    fall = 3
    rise = 1
    mandatory = true

    [track.script.disk]
    command = ["/etc/k/free.sh", "/var"]
    user = ["keepalived_script", "root"]
    interval = "1s"
    timeout = "1s"
    fall = 1
    rise = 1
    mandatory = true
    "#);
}

#[test]
fn smtp_check_is_imported_with_helo_name_and_timing() {
    let check = "  SMTP_CHECK {\n   helo_name x\n   retry 4\n   connect_timeout 2\n  }\n";
    let imported =
        import_conf(&(instance_conf("a", 9, 100, "") + &virtual_server_with_check(check)));
    let probe = &imported.document.pools[0].checks[0];
    assert_eq!((probe.kind, probe.helo.as_deref()), (CheckKind::Smtp, Some("x")));
    let [interval, timeout] = [7, 2].map(Duration::from_secs);
    assert_eq!((probe.interval, probe.timeout, probe.retries), (interval, timeout, 4));
    assert!(!imported.report.has_loss(), "{}", imported.report.text());
    assert!(imported.report.text().contains("taken          S"), "{}", imported.report.text());
}

#[test]
fn misc_check_becomes_command_check_with_script_in_agent_toml() {
    let import_misc_check = |text: &str| {
        let result = import_conf(
            &(instance_conf("a", 9, 100, "")
                + &virtual_server_with_check(&format!("  MISC_CHECK {{\n{text}  }}\n"))),
        );
        let check = result.document.pools[0].checks.first().cloned();
        (check, result.agents[0].1.clone())
    };
    for (text, name) in [
        ("   misc_path /bin/up\n", "up"),
        ("   misc_path \"/etc/k/my_db.sh -H 198.51.100.20\"\n   misc_timeout 4\n", "my-db"),
        ("   misc_path \"/etc/k/db 198.51.100.20 8443\"\n   misc_dynamic\n", "db"),
    ] {
        let (check, file) = import_misc_check(text);
        let check = check.expect("it is carried");
        assert_eq!((check.kind, check.command.as_deref()), (CheckKind::Command, Some(name)));
        assert_eq!(check.dynamic, text.contains("misc_dynamic"));
        let timeout = if text.contains("misc_timeout") { 4 } else { 7 };
        assert_eq!((check.timeout, check.retries), (Duration::from_secs(timeout), 0), "{text}");
        assert!(file.checks.script.contains_key(name));
    }
    assert_eq!(import_misc_check("   misc_timeout 4\n").0, None);
}

#[test]
fn unsupported_bfd_check_leaves_pool_unchecked_and_is_reported() {
    let imported = import_conf(
        &(instance_conf("a", 9, 100, "")
            + &virtual_server_with_check("  BFD_CHECK {\n   name x\n  }\n")),
    );
    assert_eq!(imported.document.pools[0].checks, []);
    assert!(
        remarks_text(&imported).contains("pool a-8443 has no `check`"),
        "{}",
        remarks_text(&imported)
    );
    assert!(
        imported.report.text().contains("not needed     delay_loop 7"),
        "{}",
        imported.report.text()
    );
}

#[test]
fn lvs_sync_daemon_interface_applies_unless_lvs_sync_daemon_is_set() {
    let legacy_statement = " lvs_sync_daemon_interface bond2\n";
    let sync = |text: &str| {
        let sync = import_conf(text).document.fleet.ipvs.sync.expect("a daemon");
        (sync.interface, sync.id)
    };
    let text = instance_conf("a", 9, 100, "") + &instance_conf("b", 10, 100, legacy_statement);
    assert_eq!(sync(&text), ("bond2".to_owned(), 0));
    let both = "global_defs {\n lvs_sync_daemon bond3 id 5\n}\n".to_owned() + &text;
    assert_eq!(sync(&both), ("bond3".to_owned(), 5));
}

#[test]
fn invalid_utf8_is_an_error_in_values_but_not_in_comments() {
    let import_report = |extra_lines: &str| {
        let mut source = director_source(None, "k.conf", &instance_conf("a", 9, 100, extra_lines));
        source.text.replaced = true;
        import(&[source], &NoIncludes, None, &sample_settings(None)).report
    };
    assert!(!import_report(" # \u{fffd}\u{fffd}\n").has_loss());
    let report = import_report(" notify /bin/\u{fffd}\n");
    assert!(report.text().contains("k.conf:5  wrong"), "{}", report.text());
}

#[test]
fn virtual_server_without_vip_group_is_reported_in_one_line() {
    let imported = import_conf(&virtual_server_with_check("  TCP_CHECK {\n  }\n"));
    assert_eq!((imported.document.vips.len(), imported.document.services.len()), (0, 0));
    let text = imported.report.text();
    assert_eq!(text.lines().count(), 3, "{text}");
    assert!(text.contains("not supported") && text.contains("(with 5 lines inside)"), "{text}");
    assert!(imported.report.reason().unwrap().contains("--vip-interface"), "{text}");
}

#[test]
fn http_and_ssl_get_checks_are_imported_with_url_options() {
    let import_check = |check: &str| {
        let imported =
            import_conf(&(instance_conf("a", 9, 100, "") + &virtual_server_with_check(check)));
        assert_eq!(faults(&imported.document), [], "{check}");
        (imported.document.pools[0].checks.clone(), imported.report)
    };
    let (mut checks, report) = import_check(
        "  SSL_GET {\n   enable_sni\n   virtualhost other.example\n   url {\n    path /up?x=1\n    status_code 200 301-302\n    \
         virtualhost www.example\n    digest 9B3A0C85A887A256D6939DA88AABD8CD\n    regex \"all (is )?well\"\n   }\n   nb_get_retry 4\n  }\n",
    );
    assert!(!report.has_loss(), "{}", report.text());
    let [check] = &mut checks[..] else { panic!("one check: {checks:?}") };
    let page = check.page.take().expect("a page");
    assert_eq!((check.kind, check.verify, check.retries), (CheckKind::Https, false, 4));
    assert_eq!((check.host.as_deref(), page.path.as_str()), (Some("www.example"), "/up?x=1"));
    let status: Vec<String> = page.status.iter().map(ToString::to_string).collect();
    assert_eq!(status, ["200", "301-302"]);
    assert_eq!(page.digest.as_deref(), Some("9b3a0c85a887a256d6939da88aabd8cd"));
    assert_eq!(page.body.as_deref(), Some("all (is )?well"));

    let (checks, report) = import_check(
        "  HTTP_GET {\n   url {\n    path /\n    regex down\n    regex_no_match\n   }\n   url {\n    path /two\n   }\n  }\n",
    );
    let second_page = HttpCheck { path: "/two".into(), ..HttpCheck::default() };
    let pages: Vec<_> = checks.into_iter().map(|check| (check.kind, check.page)).collect();
    assert_eq!(
        pages,
        [HttpCheck::default(), second_page].map(|page| (CheckKind::Http, Some(page)))
    );
    assert!(report.text().contains("negated matches are not supported"), "{}", report.text());
}

#[test]
fn dns_check_is_imported_with_keepalived_defaults() {
    let import_dns_check = |body: &str| {
        let check = format!("  DNS_CHECK {{\n{body}  }}\n");
        let imported =
            import_conf(&(instance_conf("a", 9, 100, "") + &virtual_server_with_check(&check)));
        assert_eq!(faults(&imported.document), [], "{body}");
        (imported.document.pools[0].checks.first().cloned().expect("a check"), imported.report)
    };
    let (check, report) = import_dns_check("");
    assert!(!report.has_loss(), "{}", report.text());
    let defaults = (check.kind, check.retries, check.delay_before_retry);
    assert_eq!(defaults, (CheckKind::Dns, 3, Duration::from_secs(7)), "as the manual page says");
    assert_eq!(check.lookup, Some(Lookup::default()));

    let (check, _) =
        import_dns_check("   type aaaa\n   name www.lab.test\n   connect_port 5353\n   retry 2\n");
    let lookup = Lookup { name: "www.lab.test".into(), record: RecordType::Aaaa };
    assert_eq!((check.lookup, check.port, check.retries), (Some(lookup), Some(5353), 2));
    let (_, report) = import_dns_check("   type LOC\n");
    assert!(report.text().contains("unknown record type `LOC`: using SOA"), "{}", report.text());
}

#[test]
fn udp_check_payload_and_reply_are_imported() {
    let import_udp_check = |body: &str| {
        let check = format!("  UDP_CHECK {{\n{body}  }}\n");
        let imported =
            import_conf(&(instance_conf("a", 9, 100, "") + &virtual_server_with_check(&check)));
        assert!(!imported.report.has_loss(), "{}", imported.report.text());
        imported.document.pools[0]
            .checks
            .first()
            .cloned()
            .and_then(|check| check.exchange)
            .expect("an exchange")
    };
    assert_eq!(import_udp_check(""), Exchange::default());
    let exchange = |payload: &str, reply: Option<&str>| Exchange {
        payload: payload.into(),
        reply: reply.map(Into::into),
    };
    #[rustfmt::skip]
    let cases = [
        ("   payload Ab12f 3 456\n",                             exchange("0xAb120f034506", None)),
        ("   payload 00\n   require_reply\n",                    exchange("0x00", Some(""))),
        ("   payload 00\n   require_reply 1xX 2\n",              exchange("0x00", Some("0x1x0X02"))),
        ("   payload 00\n   min_reply_length 2\n   require_reply 01\n", exchange("0x00", Some("0x01XX"))),
        ("   payload 00\n   min_reply_length 2\n   require_reply\n", exchange("0x00", Some("0xXXXX"))),
    ];
    for (body, expected) in cases {
        assert_eq!(import_udp_check(body), expected, "{body}");
    }
}

#[test]
fn ping_check_ignores_connect_port() {
    let imported = import_conf(
        &(instance_conf("a", 9, 100, "")
            + &virtual_server_with_check("  PING_CHECK {\n   connect_port 7\n  }\n")),
    );
    let check = imported.document.pools[0].checks.first().cloned().expect("a check");
    assert_eq!((check.kind, check.port, check.retries), (CheckKind::Ping, None, 1));
    assert!(
        imported.report.text().contains("not needed     connect_port 7"),
        "{}",
        imported.report.text()
    );
}

#[test]
fn a_sorry_server_becomes_a_pool_of_its_own() {
    let import_with = |lines: &str| {
        import_conf(&format!(
            "{}virtual_server 198.51.100.9 80 {{\n lvs_method DR\n protocol TCP\n{lines}\n \
             real_server 10.0.0.3 80 {{\n  weight 2\n }}\n real_server 10.0.0.4 80 {{\n  weight 1\n }}\n}}\n",
            instance_conf("a", 9, 100, "")
        ))
    };
    let sorry = |lines: &str| -> (Option<(Pool, u32, u32)>, String) {
        let imported = import_with(lines);
        let actual = imported.document.pools[0].sorry.clone().and_then(|sorry| {
            let pool = imported.document.pool(&sorry.pool?).expect("the rules want it");
            Some((pool.clone(), sorry.quorum, sorry.hysteresis))
        });
        (actual, imported.report.text())
    };
    let sorry_pool = |port, forwarding| {
        let real_server = RealServer::new([10, 0, 0, 9].into(), port, 1);
        Pool::new("a-80-sorry", vec![RealServer { forwarding, ..real_server }])
    };
    let nat = Some(Forwarding::Nat);
    #[rustfmt::skip]
    let cases = [
        // (configuration lines, (sorry pool, quorum, hysteresis))
        (" sorry_server 10.0.0.9 80",                                 (sorry_pool(80, None),   1, 0)),
        (" sorry_server 10.0.0.9",                                    (sorry_pool(80, None),   1, 0)),
        (" quorum 3\n hysteresis 2\n sorry_server 10.0.0.9",          (sorry_pool(80, None),   3, 2)),
        (" sorry_server 10.0.0.9 81\n sorry_server_lvs_method NAT",   (sorry_pool(81, nat),    1, 0)),
        // The quorum and hysteresis are clamped, as in keepalived.
        (" quorum 9\n hysteresis 5\n sorry_server 10.0.0.9",          (sorry_pool(80, None),   3, 2)),
    ];
    for (lines, expected) in cases {
        let (actual, report) = sorry(lines);
        assert_eq!(actual, Some(expected), "{lines}\n{report}");
        assert_eq!(
            report.contains("was limited to 3, as in keepalived"),
            lines.contains('5'),
            "{report}"
        );
        assert!(!report.contains("not supported"), "{report}");
    }
    #[rustfmt::skip]
    let cases = [
        (" sorry_server fd00::9 80",           "not supported  sorry_server fd00::9 80  # its IP version differs"),
        (" sorry_server 198.51.100.9 80",         "not supported  sorry_server 198.51.100.9 80  # real server skipped"),
        (" sorry_server_lvs_method NAT",       "wrong          sorry_server_lvs_method NAT  # no sorry_server"),
    ];
    for (lines, line) in cases {
        let (actual, report) = sorry(lines);
        assert_eq!(actual, None, "{lines}");
        assert!(report.contains(line), "{lines}\n{report}");
    }
    let quorum_only = Some(Sorry { pool: None, quorum: 2, hysteresis: 1 });
    assert_eq!(import_with(" quorum 2\n hysteresis 1").document.pools[0].sorry, quorum_only);
    let with_sorry_server = import_with(" sorry_server 10.0.0.9 80");
    assert!(
        !remarks_text(&with_sorry_server).contains("sorry"),
        "{}",
        remarks_text(&with_sorry_server)
    );
}

#[test]
fn all_checks_of_a_real_server_are_imported_without_duplicates() {
    let import_checks = |checks: &str| {
        let imported =
            import_conf(&(instance_conf("a", 9, 100, "") + &virtual_server_with_check(checks)));
        assert_eq!(faults(&imported.document), [], "{checks}");
        let summary = |check: &Check| {
            let path = check.page.as_ref().map_or_default(|page| page.path.as_str());
            format!("{}{path} {}", check.kind.name(), check.retries)
        };
        let summary: Vec<String> = imported.document.pools[0].checks.iter().map(summary).collect();
        (summary.join(", "), imported.report.text())
    };
    let (summary, report) = import_checks(
        "  TCP_CHECK {\n   retry 2\n  }\n  HTTP_GET {\n   url {\n    path /a\n   }\n   url {\n    path /b\n   }\n  }\n",
    );
    assert_eq!(summary, "tcp 2, http/a 1, http/b 1", "{report}");
    assert!(!report.contains("not supported"), "{report}");
    let (summary, report) = import_checks("  TCP_CHECK {\n  }\n  TCP_CHECK {\n  }\n");
    assert_eq!(summary, "tcp 1");
    assert!(report.contains("# duplicate of another health check"), "{report}");
}

#[test]
fn alpha_and_inhibit_on_failure_apply_to_the_whole_pool() {
    let import_pool = |virtual_server_lines: &str, real_server_lines: &str, check: &str| {
        let imported = import_conf(&format!(
            "{}virtual_server 198.51.100.9 80 {{\n lvs_method DR\n protocol TCP\n{virtual_server_lines}\n \
             real_server 10.0.0.3 80 {{\n{real_server_lines}\n{check} }}\n real_server 10.0.0.4 80 {{\n{check} }}\n}}\n",
            instance_conf("a", 9, 100, "")
        ));
        let pool = &imported.document.pools[0];
        ((pool.on_failure, pool.new_servers), imported.report.text())
    };
    let tcp = "  TCP_CHECK {\n  }\n";
    let (drain, down) = (OnFailure::Drain, NewServers::Down);
    let (remove, up) = Default::default();
    #[rustfmt::skip]
    let cases = [
        // virtual server                   one real server             check  pool             in the report
        ("",                                "",                         tcp,   (remove, up),    ""),
        (" inhibit_on_failure\n alpha",     "",                         tcp,   (drain, down),   "taken"),
        ("",                                "  inhibit_on_failure",     tcp,   (drain, up),     "changed        inhibit_on_failure"),
        (" alpha",                          "  alpha off",              tcp,   (remove, down),  "changed        alpha"),
        (" alpha",                          "",                         "",    (remove, up),    "not needed     alpha"),
    ];
    for (virtual_server_lines, real_server_lines, check, expected, line) in cases {
        let (actual, report) = import_pool(virtual_server_lines, real_server_lines, check);
        assert_eq!(actual, expected, "{virtual_server_lines}{real_server_lines}\n{report}");
        assert!(report.contains(line), "{virtual_server_lines}{real_server_lines}\n{report}");
    }
}

#[test]
fn misspelled_keyword_in_skipped_block_gets_a_suggestion() {
    let text = instance_conf("web", 9, 1, "").replace("interface", "interfce");
    let report = import_directors(&[&text]).report.text();
    assert!(report.contains("did you mean `interface`?"), "{report}");
    assert!(report.contains("no interface, and no default_interface"), "{report}");
}
