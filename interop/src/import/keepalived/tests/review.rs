//! What keepalived did and the fleet will not is said, and first.

use std::time::Duration;

use lvsmesh_core::model::{
    Check, CheckKind, Exchange, Forwarding, HttpCheck, Lookup, NewServers, NoQuorum, OnFailure,
    Pool, RealServer, RecordType, Sorry,
};

use super::*;

/// An instance with this VRID, priority and more lines.
fn instance(name: &str, vrid: u8, priority: u8, more: &str) -> String {
    format!(
        "vrrp_instance {name} {{\n interface bond0\n virtual_router_id {vrid}\n priority {priority}\n{more} virtual_ipaddress {{\n  \
         198.51.100.{vrid}\n }}\n}}\n"
    )
}

/// A virtual server whose real server has this check.
fn checked(check: &str) -> String {
    format!(
        "virtual_server 198.51.100.9 8443 {{\n delay_loop 7\n protocol TCP\n lb_kind DR\n real_server 198.51.100.20 8443 {{\n{check} }}\n}}\n"
    )
}

fn directors(texts: &[&str]) -> Import {
    let named = texts.iter().zip(["east", "west", "north"]);
    let sources: Vec<Source> =
        named.map(|(text, name)| source(Some(name), &format!("{name}.conf"), text)).collect();
    import(&sources, &Alone, None, &names(None))
}

fn remarks(import: &Import) -> String {
    import.report.remarks.join("\n")
}

#[test]
fn either_of_two_directors_goes_on_alone_as_before() {
    let text = instance("a", 9, 1, "");
    let pair = directors(&[&text, &text]);
    assert_eq!(pair.document.fleet.no_quorum, NoQuorum::Auto);
    assert!(pair.report.text().starts_with("note: two directors"), "{}", pair.report.text());
    assert_eq!(faults(&pair.document), []);
    assert_eq!(pair.document.vips.len(), 1);
    assert_eq!(directors(&[text.as_str(); 3]).document.fleet.no_quorum, NoQuorum::VrrpFallback);
    let alone = directors(&[&text]);
    assert_eq!(alone.document.fleet.no_quorum, NoQuorum::Strict);
    assert!(remarks(&alone).starts_with("a single file does not describe the other directors"));
}

#[test]
fn groups_that_were_on_two_directors_are_named() {
    let [east, west] =
        [(200, 150), (150, 200)].map(|(a, b)| instance("a", 9, a, "") + &instance("b", 10, b, ""));
    let said = remarks(&directors(&[&east, &west]));
    assert!(
        said.starts_with("behaves differently")
            && said.contains("`east` is preferred by a, `west` by b"),
        "{said}"
    );
}

#[test]
fn one_file_for_both_directors_is_read_for_each() {
    let text = instance("a", 9, 100, " @east priority 180\n @west priority 90\n");
    let sources = ["east", "west"].map(|name| source(Some(name), "both.conf", &text));
    let made = import(&sources, &Alone, None, &names(None));
    let vip = &made.document.vips[0];
    assert_eq!((vip.vrrp.priority, vip.preference.join(" ").as_str()), (180, "east west"));
    assert!(!made.report.text().contains("@east"), "{}", made.report.text());
}

#[test]
fn a_router_id_names_no_director_where_there_is_one_file() {
    let text = "global_defs {\n router_id GATEWAY\n}\n".to_owned() + &instance("a", 9, 100, "");
    let made = one(&text);
    assert_eq!(made.document.vips[0].preference, [""; 0]);
    assert!(made.report.text().contains("--node NAME=FILE"), "{}", made.report.text());
    let other = text.replace("GATEWAY", "SPARE");
    let sources = [source(None, "a", &text), source(None, "b", &other)];
    let said = remarks(&import(&sources, &Alone, None, &names(None)));
    assert!(said.contains("names from router_id: gateway, spare"), "{said}");
}

#[test]
fn what_moved_a_vip_and_no_longer_does_is_named() {
    let text = instance("a", 9, 100, " track_script {\n  disk_free weight -20\n }\n");
    let said = remarks(&one(&text));
    assert!(said.starts_with("not imported, see below: `disk_free`"), "{said}");
}

#[test]
fn a_tracked_script_becomes_lines_for_the_agents_configuration() {
    let scripts =
        "vrrp_script chk_proxy {\n script \"killall -0 haproxy\"\n interval 2\n fall 3\n}\n"
            .to_owned()
            + "vrrp_script disk {\n script \"/etc/k/free.sh /var\"\n}\nvrrp_script idle {\n script /bin/true\n}\n";
    let made =
        one(&(scripts + &instance("a", 9, 100, " track_script {\n  chk_proxy\n  disk\n }\n")));
    assert!(made.report.text().contains("vrrp_script idle  # no vrrp_instance tracks it"));
    insta::assert_snapshot!(made.agents[0].1.text().unwrap(), @r#"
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
fn adverts_on_another_link_than_the_vips_are_named() {
    let text = instance("a", 9, 100, "").replace("198.51.100.9", "198.51.100.9 dev bond1");
    let made = one(&text);
    assert_eq!(made.document.vips[0].interface, "bond1");
    assert!(remarks(&made).contains("stop keepalived before"), "{}", remarks(&made));
}

#[test]
fn a_mail_server_is_greeted_as_keepalived_did() {
    let check = "  SMTP_CHECK {\n   helo_name x\n   retry 4\n   connect_timeout 2\n  }\n";
    let made = one(&(instance("a", 9, 100, "") + &checked(check)));
    let probe = &made.document.pools[0].checks[0];
    assert_eq!((probe.kind, probe.helo.as_deref()), (CheckKind::Smtp, Some("x")));
    let [interval, timeout] = [7, 2].map(Duration::from_secs);
    assert_eq!((probe.interval, probe.timeout, probe.retries), (interval, timeout, 4));
    assert!(!made.report.has_loss(), "{}", made.report.text());
    assert!(made.report.text().contains("taken          S"), "{}", made.report.text());
}

#[test]
fn a_program_that_checks_becomes_a_name_that_machines_have_to_know() {
    let imported = |text: &str| {
        let made =
            one(&(instance("a", 9, 100, "") + &checked(&format!("  MISC_CHECK {{\n{text}  }}\n"))));
        let check = made.document.pools[0].checks.first().cloned();
        (check, made.agents[0].1.clone())
    };
    for (text, name) in [
        ("   misc_path /bin/up\n", "up"),
        ("   misc_path \"/etc/k/my_db.sh -H 198.51.100.20\"\n   misc_timeout 4\n", "my-db"),
        ("   misc_path \"/etc/k/db 198.51.100.20 8443\"\n   misc_dynamic\n", "db"),
    ] {
        let (check, file) = imported(text);
        let check = check.expect("it is carried");
        assert_eq!((check.kind, check.command.as_deref()), (CheckKind::Command, Some(name)));
        assert_eq!(check.dynamic, text.contains("misc_dynamic"));
        let timeout = if text.contains("misc_timeout") { 4 } else { 7 };
        assert_eq!((check.timeout, check.retries), (Duration::from_secs(timeout), 0), "{text}");
        assert!(file.checks.script.contains_key(name));
    }
    assert_eq!(imported("   misc_timeout 4\n").0, None);
}

#[test]
fn a_check_that_nobody_has_here_is_missed() {
    let made = one(&(instance("a", 9, 100, "") + &checked("  BFD_CHECK {\n   name x\n  }\n")));
    assert_eq!(made.document.pools[0].checks, []);
    assert!(remarks(&made).contains("pool a-8443 has no `check`"), "{}", remarks(&made));
    assert!(made.report.text().contains("not needed     delay_loop 7"), "{}", made.report.text());
}

#[test]
fn an_instances_own_word_for_the_sync_daemon_counts() {
    let word = " lvs_sync_daemon_interface bond2\n";
    let sync = |text: &str| {
        let sync = one(text).document.fleet.ipvs.sync.expect("a daemon");
        (sync.interface, sync.id)
    };
    let text = instance("a", 9, 100, "") + &instance("b", 10, 100, word);
    assert_eq!(sync(&text), ("bond2".to_owned(), 10));
    let both = "global_defs {\n lvs_sync_daemon bond3 id 5\n}\n".to_owned() + &text;
    assert_eq!(sync(&both), ("bond3".to_owned(), 5));
}

#[test]
fn bytes_that_are_no_text_are_a_loss_in_values_only() {
    let read = |more: &str| {
        let mut source = source(None, "k.conf", &instance("a", 9, 100, more));
        source.text.replaced = true;
        import(&[source], &Alone, None, &names(None)).report
    };
    assert!(!read(" # \u{fffd}\u{fffd}\n").has_loss());
    let report = read(" notify /bin/\u{fffd}\n");
    assert!(report.text().contains("k.conf:5  wrong"), "{}", report.text());
}

#[test]
fn a_service_without_a_group_is_one_line_and_a_reason() {
    let made = one(&checked("  TCP_CHECK {\n  }\n"));
    assert_eq!((made.document.vips.len(), made.document.services.len()), (0, 0));
    let text = made.report.text();
    assert_eq!(text.lines().count(), 3, "{text}");
    assert!(text.contains("not supported") && text.contains("(with 5 lines inside)"), "{text}");
    assert!(made.report.reason().unwrap().contains("--vip-interface"), "{text}");
}

#[test]
fn a_page_is_asked_for_as_keepalived_did() {
    let asked = |check: &str| {
        let made = one(&(instance("a", 9, 100, "") + &checked(check)));
        assert_eq!(faults(&made.document), [], "{check}");
        (made.document.pools[0].checks.clone(), made.report)
    };
    let (mut checks, report) = asked(
        "  SSL_GET {\n   virtualhost other.example\n   url {\n    path /up?x=1\n    status_code 200 301-302\n    \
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

    let (checks, report) = asked(
        "  HTTP_GET {\n   url {\n    regex down\n    regex_no_match\n   }\n   url {\n    path /two\n   }\n  }\n",
    );
    let two = HttpCheck { path: "/two".into(), ..HttpCheck::default() };
    let pages: Vec<_> = checks.into_iter().map(|check| (check.kind, check.page)).collect();
    assert_eq!(pages, [HttpCheck::default(), two].map(|page| (CheckKind::Http, Some(page))));
    assert!(report.text().contains("negated matches are not supported"), "{}", report.text());
}

#[test]
fn a_name_server_is_asked_as_keepalived_did() {
    let asked = |words: &str| {
        let check = format!("  DNS_CHECK {{\n{words}  }}\n");
        let made = one(&(instance("a", 9, 100, "") + &checked(&check)));
        assert_eq!(faults(&made.document), [], "{words}");
        (made.document.pools[0].checks.first().cloned().expect("a check"), made.report)
    };
    let (check, report) = asked("");
    assert!(!report.has_loss(), "{}", report.text());
    let defaults = (check.kind, check.retries, check.delay_before_retry);
    assert_eq!(defaults, (CheckKind::Dns, 3, Duration::from_secs(7)), "as the manual page says");
    assert_eq!(check.lookup, Some(Lookup::default()));

    let (check, _) =
        asked("   type aaaa\n   name www.lab.test\n   connect_port 5353\n   retry 2\n");
    let lookup = Lookup { name: "www.lab.test".into(), record: RecordType::Aaaa };
    assert_eq!((check.lookup, check.port, check.retries), (Some(lookup), Some(5353), 2));
    let (_, report) = asked("   type LOC\n");
    assert!(report.text().contains("unknown record type `LOC`: using SOA"), "{}", report.text());
}

#[test]
fn a_datagram_is_sent_as_keepalived_did() {
    let asked = |words: &str| {
        let check = format!("  UDP_CHECK {{\n{words}  }}\n");
        let made = one(&(instance("a", 9, 100, "") + &checked(&check)));
        assert!(!made.report.has_loss(), "{}", made.report.text());
        made.document.pools[0]
            .checks
            .first()
            .cloned()
            .and_then(|check| check.exchange)
            .expect("an exchange")
    };
    assert_eq!(asked(""), Exchange::default());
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
    for (words, expected) in cases {
        assert_eq!(asked(words), expected, "{words}");
    }
}

#[test]
fn a_machine_is_pinged_without_a_port() {
    let made =
        one(&(instance("a", 9, 100, "") + &checked("  PING_CHECK {\n   connect_port 7\n  }\n")));
    let check = made.document.pools[0].checks.first().cloned().expect("a check");
    assert_eq!((check.kind, check.port, check.retries), (CheckKind::Ping, None, 1));
    assert!(made.report.text().contains("not needed     connect_port 7"), "{}", made.report.text());
}

#[test]
fn a_check_that_no_document_can_have_is_left_out() {
    let check = "  DNS_CHECK {\n   name *.lab.test\n  }\n";
    let made = one(&(instance("a", 9, 100, "") + &checked(check)));
    assert_eq!((faults(&made.document), made.document.pools[0].checks.len()), (vec![], 0));
    let text = made.report.text();
    assert!(text.contains("skipped: `name`: \"*.lab.test\" is not a DNS name"), "{text}");
}

#[test]
fn a_sorry_server_becomes_a_pool_of_its_own() {
    let import = |words: &str| {
        one(&format!(
            "{}virtual_server 198.51.100.9 80 {{\n lvs_method DR\n protocol TCP\n{words}\n \
             real_server 10.0.0.3 80 {{\n  weight 2\n }}\n real_server 10.0.0.4 80 {{\n  weight 1\n }}\n}}\n",
            instance("a", 9, 100, "")
        ))
    };
    let sorry = |words: &str| -> (Option<(Pool, u32, u32)>, String) {
        let made = import(words);
        let found = made.document.pools[0].sorry.clone().and_then(|sorry| {
            let pool = made.document.pool(&sorry.pool?).expect("the rules want it");
            Some((pool.clone(), sorry.quorum, sorry.hysteresis))
        });
        (found, made.report.text())
    };
    let page = |port, forwarding| {
        let real_server = RealServer::new([10, 0, 0, 9].into(), port, 1);
        Pool::new("a-80-sorry", vec![RealServer { forwarding, ..real_server }])
    };
    let nat = Some(Forwarding::Nat);
    #[rustfmt::skip]
    let cases = [
        // words                                                      the pool           quorum, hysteresis
        (" sorry_server 10.0.0.9 80",                                 (page(80, None),   1, 0)),
        (" sorry_server 10.0.0.9",                                    (page(80, None),   1, 0)),
        (" quorum 3\n hysteresis 2\n sorry_server 10.0.0.9",          (page(80, None),   3, 2)),
        (" sorry_server 10.0.0.9 81\n sorry_server_lvs_method NAT",   (page(81, nat),    1, 0)),
        // As keepalived reduces them.
        (" quorum 9\n hysteresis 5\n sorry_server 10.0.0.9",          (page(80, None),   3, 2)),
    ];
    for (words, expected) in cases {
        let (found, report) = sorry(words);
        assert_eq!(found, Some(expected), "{words}\n{report}");
        assert_eq!(
            report.contains("was limited to 3, as in keepalived"),
            words.contains('5'),
            "{report}"
        );
        assert!(!report.contains("not supported"), "{report}");
    }
    #[rustfmt::skip]
    let cases = [
        (" sorry_server 127.0.0.1 80",         "not supported  sorry_server 127.0.0.1 80  # a loopback address refers to a different machine on each director"),
        (" sorry_server fd00::9 80",           "not supported  sorry_server fd00::9 80  # its IP version differs"),
        (" sorry_server 198.51.100.9 80",         "not supported  sorry_server 198.51.100.9 80  # real server skipped"),
        (" sorry_server_lvs_method NAT",       "wrong          sorry_server_lvs_method NAT  # no sorry_server"),
    ];
    for (words, line) in cases {
        let (found, report) = sorry(words);
        assert_eq!(found, None, "{words}");
        assert!(report.contains(line), "{words}\n{report}");
    }
    let alone = Some(Sorry { pool: None, quorum: 2, hysteresis: 1 });
    assert_eq!(import(" quorum 2\n hysteresis 1").document.pools[0].sorry, alone);
    let probed = import(" sorry_server 10.0.0.9 80");
    assert!(!remarks(&probed).contains("sorry"), "{}", remarks(&probed));
}

#[test]
fn every_check_of_a_real_server_is_taken() {
    let import = |checks: &str| {
        let made = one(&(instance("a", 9, 100, "") + &checked(checks)));
        assert_eq!(faults(&made.document), [], "{checks}");
        let told = |check: &Check| {
            let path = check.page.as_ref().map(|page| page.path.as_str()).unwrap_or_default();
            format!("{}{path} {}", check.kind.name(), check.retries)
        };
        let told: Vec<String> = made.document.pools[0].checks.iter().map(told).collect();
        (told.join(", "), made.report.text())
    };
    let (told, report) = import(
        "  TCP_CHECK {\n   retry 2\n  }\n  HTTP_GET {\n   url {\n    path /a\n   }\n   url {\n    path /b\n   }\n  }\n",
    );
    assert_eq!(told, "tcp 2, http/a 1, http/b 1", "{report}");
    assert!(!report.contains("not supported"), "{report}");
    let (told, report) = import("  TCP_CHECK {\n  }\n  TCP_CHECK {\n  }\n");
    assert_eq!(told, "tcp 1");
    assert!(report.contains("# duplicate of another health check"), "{report}");
}

#[test]
fn a_pool_takes_what_its_real_servers_want_when_they_fail_and_begin() {
    let import = |above: &str, one_real: &str, check: &str| {
        let made = one(&format!(
            "{}virtual_server 198.51.100.9 80 {{\n lvs_method DR\n protocol TCP\n{above}\n \
             real_server 10.0.0.3 80 {{\n{one_real}\n{check} }}\n real_server 10.0.0.4 80 {{\n{check} }}\n}}\n",
            instance("a", 9, 100, "")
        ));
        let pool = &made.document.pools[0];
        ((pool.on_failure, pool.new_servers), made.report.text())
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
    for (above, one_real, check, expected, line) in cases {
        let (found, report) = import(above, one_real, check);
        assert_eq!(found, expected, "{above}{one_real}\n{report}");
        assert!(report.contains(line), "{above}{one_real}\n{report}");
    }
}

#[test]
fn a_word_that_cost_a_whole_block_is_named() {
    let text = instance("web", 9, 1, "").replace("interface", "interfce");
    let report = directors(&[&text]).report.text();
    assert!(report.contains("did you mean `interface`?"), "{report}");
    assert!(report.contains("no interface, and no default_interface"), "{report}");
}
