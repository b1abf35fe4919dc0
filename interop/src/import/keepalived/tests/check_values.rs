//! Unusual values of health checks, and what else changes the real servers that clients get.

use lvsmesh_core::model::{Check, CheckKind, HeaderValue};

use super::*;

fn import_service(settings: &str, body: &str) -> Import {
    import_conf(&(INSTANCE_CONF.to_owned() + &service_conf(settings, body)))
}

fn only_check(imported: &Import) -> &Check {
    assert_eq!(faults(&imported.document), []);
    let [check] = &imported.document.pools[0].checks[..] else {
        panic!("{}", imported.report.text())
    };
    check
}

fn import_page(keyword: &str, settings: &str, url: &str) -> Import {
    import_service("", &block(keyword, &format!("{settings}\n{}", block("url", url))))
}

#[test]
fn virtualhost_is_the_host_header_and_only_with_enable_sni_the_server_name() {
    #[rustfmt::skip]
    let cases = [
        // keyword   settings            virtualhost         host                header  difference
        ("HTTP_GET", "connect_port 80",  "a.example",        Some("a.example"),  false,  None),
        ("HTTP_GET", "",                 "a.example",        Some("a.example"),  true,   None),
        ("HTTP_GET", "connect_port 80",  "a.example:8080",   Some("a.example"),  true,   None),
        ("HTTP_GET", "",                 "[fd00::1]:80",     Some("fd00::1"),    true,   None),
        ("HTTP_GET", "",                 "*.example",        None,               true,   None),
        ("HTTP_GET", "",                 "bücher.example",   None,               false,  Some("runs without it")),
        ("SSL_GET",  "connect_port 443", "a.example",        None,               true,   None),
        ("SSL_GET",  "enable_sni",       "a.example:8443",   Some("a.example"),  true,   None),
        ("SSL_GET",  "enable_sni",       "web.1",            None,               true,   Some("no SNI")),
    ];
    for (keyword, settings, name, host, has_header, difference) in cases {
        let imported = import_page(keyword, settings, &format!("path /\nvirtualhost {name}"));
        let check = only_check(&imported);
        assert_eq!(check.host.as_deref(), host, "{name}");
        let header = has_header.then(|| HeaderValue::Text(name.to_owned()));
        assert_eq!(check.host_header().map(|it| &it.value), header.as_ref(), "{name}");
        assert_difference(&imported, difference);
    }
}

#[test]
fn path_is_imported_in_a_form_that_can_be_sent() {
    for (written, path, difference) in [
        ("/state?want=lag<5", "/state?want=lag%3C5", None),
        ("\"/é a\"", "/%C3%A9%20a", None),
        ("http://a.example?b", "/?b", None),
        ("health", "/health", Some("without a leading slash")),
    ] {
        let imported = import_page("HTTP_GET", "", &format!("path {written}"));
        assert_eq!(only_check(&imported).page.as_ref().unwrap().path, path);
        assert_difference(&imported, difference);
    }
}

#[test]
fn regex_options_become_flags() {
    for (statements, body, difference) in [
        ("regex a\nregex_options caseless ungreedy\nregex_options dotall", "(?is)a", None),
        ("regex a\nregex_options caseless firstline", "(?i)a", Some("`firstline`")),
        ("regex \"{a{2}}\"", r"\{a{2}}", None),
    ] {
        let imported = import_page("HTTP_GET", "", &format!("path /\n{statements}"));
        assert_eq!(only_check(&imported).page.as_ref().unwrap().body.as_deref(), Some(body));
        assert_difference(&imported, difference);
    }
}

#[test]
fn value_that_the_document_cannot_have_weakens_the_check_and_fails_the_import() {
    let (long, page) = ("x".repeat(2001), |url: String| block("HTTP_GET", &block("url", &url)));
    for (checker, kind, difference) in [
        (block("SMTP_CHECK", "helo_name <me>"), CheckKind::Smtp, "runs without it"),
        (page(format!("path /\nregex {long}")), CheckKind::Http, "runs without it"),
        (page(format!("path /{long}")), CheckKind::Tcp, "only tests the port"),
        (block("DNS_CHECK", "name www.*.example"), CheckKind::Udp, "only tests the port"),
        (block("UDP_CHECK", "payload ping"), CheckKind::Udp, "only tests the port"),
    ] {
        let imported = import_service("", &checker);
        assert_eq!(only_check(&imported).kind, kind);
        assert_difference(&imported, Some(difference));
    }
    let imported = import_page("HTTP_GET", "", "path /${_ENV PAGE}");
    assert_eq!((only_check(&imported).kind, imported.report.has_loss()), (CheckKind::Tcp, true));
}

#[test]
fn statements_of_checks_that_keepalived_skips_do_not_fail_the_import() {
    let page = |url: &str| block("HTTP_GET", &block("url", url));
    let script = |more: &str| block("MISC_CHECK", &format!("misc_path /bin/true\n{more}"));
    for (written, effective) in [
        (page("path /\ndigest 1234"), page("path /")),
        (page("path /\nstatus_code 200,301"), page("path /")),
        (page("path /\nstatus_code 200 3xx\nstatus_code 401"), page("path /\nstatus_code 200 401")),
        (page("path /\nregex_no_match"), page("path /")),
        (page("status_code 200"), String::new()),
        (block("DNS_CHECK", "name a.example"), block("DNS_CHECK", "")),
        (script("connect_port 81\nfwmark 3"), script("")),
    ] {
        let conf = |body: &str| INSTANCE_CONF.to_owned() + &service_conf("", body);
        let imported = assert_read_as(&conf(&written), &conf(&effective));
        assert!(passes_strict(&imported), "{}", imported.report.text());
    }
}

#[test]
fn digest_of_a_page_that_may_be_chunked_fails_the_import() {
    let url = format!("path /\ndigest {}", "0".repeat(32));
    assert_difference(&import_page("HTTP_GET", "http_protocol 1.0", &url), None);
    assert_difference(&import_page("HTTP_GET", "http_protocol 1.1", &url), Some("chunk sizes"));
}

#[test]
fn inhibit_on_failure_fails_the_import_where_clients_leave_a_failed_server() {
    for (settings, difference) in [
        ("", None),
        ("persistence_timeout 300", Some("persistent clients")),
        ("protocol UDP", Some("UDP flows")),
        ("protocol UDP\nops", None),
        ("lb_algo dh", Some("`dh`")),
    ] {
        let settings = format!("inhibit_on_failure\n{settings}");
        assert_difference(&import_service(&settings, &block("TCP_CHECK", "")), difference);
    }
}

#[test]
fn script_that_changes_the_table_fails_the_import() {
    for (command, changes_table) in [
        ("/usr/sbin/ipvsadm -a -t 10.0.0.1:25 -r 10.0.0.4 -g", true),
        ("/usr/bin/sudo ipvsadm --clear", true),
        ("/sbin/ipvsadm-restore", true),
        ("/usr/sbin/ipvsadm -Ln", false),
        ("/usr/sbin/ipvsadm --start-daemon master", false),
    ] {
        let body = format!("notify_up \"{command}\"\n{}", block("TCP_CHECK", ""));
        assert_difference(&import_service("", &body), changes_table.then_some("ipvsadm"));
    }
}
