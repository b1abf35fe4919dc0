//! Health checks: the keys and values that each kind accepts.

use super::*;
use crate::model::{CheckKind, Method};

fn faults_with_health_check(check: Value) -> String {
    faults_after(&[("pools.0.check", check)])
}

#[test]
fn check_keys_are_validated_for_each_kind() {
    let valid = [
        tree!({ kind: "tls", host: "www.example.org", verify: false }),
        tree!({ kind: "http", host: "10.0.0.3", path: "/up?x=1", status: [200, "301-302"], rise: 2 }),
        tree!({ kind: "https", verify: true, method: "head" }),
        tree!({ kind: "command", command: "mysql", port: 3307 }),
        tree!({ kind: "smtp", through: "vip" }),
        tree!({ kind: "http", headers: [{ name: "X-Probe", value: "" }, { name: "Authorization", value_file: "/etc/lvsmesh/secrets/probe" }] }),
        tree!({ kind: "dns" }),
        tree!({ kind: "ping" }),
        tree!({ kind: "grpc", host: "shop.example.org", service: "shop.v1.Orders" }),
        tree!({ kind: "grpcs", verify: false }),
        tree!({ kind: "command", command: "replication", by: "agent" }),
        tree!({ kind: "http", through: "vip", by: "both" }),
        tree!({ kind: "file", file: "/run/out", by: "agent" }),
        tree!({ kind: "dns", source: "10.1.0.0/16", fwmark: 7 }),
        tree!({ kind: "tcp", source: "2001:db8::7" }),
        tree!({ kind: "udp" }),
        tree!({ kind: "udp", payload: "0x0a1B", reply: "" }),
        tree!({ kind: "udp", payload: "ping\n", reply: "0xXXX1 00" }),
        tree!({ kind: "smtp", helo: "lvs.example.org" }),
        tree!({ kind: "dns", name: ".", record: "ns" }),
        tree!({ kind: "dns", name: "_web._tcp.lab.test.", record: "aaaa" }),
        tree!({ kind: "http", body: "(?i)all (is )?well", digest: "9B3a0c85a887a256d6939da88aabd8cd" }),
    ];
    for check in valid {
        assert_eq!(faults_with_health_check(check.clone()), "", "{check:?}");
    }
    #[rustfmt::skip]
    let cases = [
        (tree!({ kind: "tcp", path: "/" }),         "path: only valid for checks of kind `http` and `https`; remove it"),
        (tree!({ kind: "tcp", host: "a" }),         "host: only valid for checks of kind `tls`, `http`, `https`, `grpc` and `grpcs`; remove it"),
        (tree!({ kind: "http", verify: false }),    "verify: only valid for checks of kind `tls`, `https` and `grpcs`; remove it"),
        (tree!({ kind: "http", host: "a b" }),      "host: invalid host name \"a b\"; use only the name, such as `www.example.org`; `port` and `path` are separate keys"),
        (tree!({ kind: "http", path: "up" }),       "path: invalid path; it must start with `/`; encode spaces as `%20`"),
        (tree!({ kind: "http", status: [] }),       "status: is empty; omit it to accept 200 to 299"),
        (tree!({ kind: "http", status: ["2xx"] }),  "status[0]: invalid status or range of statuses \"2xx\"; use `200`, or `200-299` with the lower one first; statuses are 100 to 599"),
        (tree!({ kind: "http", digest: "abc" }),    "digest: invalid MD5 sum \"abc\"; expected 32 hexadecimal digits, as `md5sum` and `genhash` print them"),
        (tree!({ kind: "http", method: "head", body: "x" }), "method: a response to `head` has no body to match; use `get`, or remove `body` and `digest`"),
        (tree!({ kind: "tcp", command: "a" }),      "command: only valid for checks of kind `command`; remove it"),
        (tree!({ kind: "command" }),                "command: is missing"),
        (tree!({ kind: "tcp", name: "a" }),         "name: only valid for checks of kind `dns`; remove it"),
        (tree!({ kind: "dns", name: "a b" }),       "name: \"a b\" is not a DNS name; expected dot-separated labels of 1 to 63 letters, digits, `-` and `_`"),
        (tree!({ kind: "smtp", helo: "a b" }),      "helo: invalid host name \"a b\"; use a name such as `lvs.example.org`; the default is the director's address"),
        (tree!({ kind: "udp", payload: "" }),       "payload: is empty: expected 1 to 2000 characters"),
        (tree!({ kind: "udp", payload: "0x0aXX" }), "payload: invalid payload; use pairs of hex digits after `0x`, such as `0x0a1b`, or text that does not start with `0x`"),
        (tree!({ kind: "udp", reply: "0x0" }),      "reply: invalid reply pattern; use pairs of hex digits after `0x`, such as `0x0a1b`, or text that does not start with `0x`; `X` is any digit"),
        (tree!({ kind: "grpc", service: "a b" }),   "service: invalid gRPC service name \"a b\"; use the full name, such as `shop.v1.Orders`"),
        (tree!({ kind: "ping", port: 7 }),          "port: only valid for checks of kind `tcp`, `tls`, `http`, `https`, `command`, `dns`, `smtp`, `udp`, `grpc` and `grpcs`; remove it"),
        (tree!({ kind: "tcp", headers: [] }),       "headers: only valid for checks of kind `http` and `https`; remove it"),
        (tree!({ kind: "http", headers: [{ name: "a b", value: "" }] }), "headers[0].name: invalid header name \"a b\"; omit the colon, as in `X-Probe`"),
        (tree!({ kind: "http", headers: [{ name: "TE", value: "a" }] }), "headers[0].name: the header `TE` is set by the HTTP client and cannot be overridden; remove it"),
        (tree!({ kind: "http", http2: true, headers: [{ name: "Host", value: "a" }] }), "headers: HTTP/2 has no `Host` header; use `check.host`"),
        (tree!({ kind: "http", headers: [{ name: "a", value: "b\nc" }] }), "headers[0].value: contains characters that are not valid in a header; use printable ASCII"),
        (tree!({ kind: "http", headers: [{ name: "a" }] }), "headers[0].value: is missing; set `value` or `value_file`"),
        (tree!({ kind: "udp", through: "vip" }),    "through: only valid for checks of kind `tcp`, `tls`, `http`, `https`, `smtp`, `grpc` and `grpcs`; remove it"),
        (tree!({ kind: "ping", by: "agent" }),      "by: only valid for checks of kind `tcp`, `tls`, `http`, `https`, `command`, `file`, `dns`, `smtp`, `udp`, `grpc` and `grpcs`; remove it"),
        (tree!({ kind: "tcp", by: "agent", through: "vip" }), "through: cannot be combined with `by: agent`: the real server's agent always probes locally; remove it: the agent checks locally that its machine has the VIP"),
        (tree!({ kind: "file" }),                   "file: is missing"),
        (tree!({ kind: "file", file: "out" }),      "file: \"out\" is not an absolute path"),
        (tree!({ kind: "tcp", source: "eth1" }),    "source: invalid network \"eth1\"; use CIDR notation, such as `10.1.0.0/16`"),
        (tree!({ kind: "tcp", fwmark: 0 }),         "fwmark: 0 is outside 1 to 4294967295"),
        (tree!({ kind: "tcp", fwmark: 1, through: "vip" }), "fwmark: not valid with `through: vip`, which sends probes along the path of client packets; remove it"),
        (tree!({ kind: "http", rise: 0 }),          "rise: 0 is outside 1 to 100"),
    ];
    for (check, expected) in cases {
        assert_eq!(faults_with_health_check(check), format!("pools[0].check.{expected}"));
    }
    let regex_fault = faults_with_health_check(tree!({ kind: "http", body: "(up" }));
    assert!(regex_fault.starts_with("pools[0].check.body: invalid regular expression: "));
}

#[test]
fn http_discovery_requires_valid_url_without_credentials() {
    let http_faults = |http: Value| {
        let mut tree = minimal_tree();
        set_path(&mut tree, "pools.0.real_servers", None);
        set_path(&mut tree, "pools.0.discovery", Some(Value::Map(vec![("http".to_owned(), http)])));
        fault_lines(&tree)
    };
    assert_eq!(
        http_faults(tree!({ url: "https://web.example:8443/pools?x=1", verify: false })),
        ""
    );
    assert_eq!(http_faults(tree!({ url: "http://10.0.0.9/", token_file: "/etc/token" })), "");
    for invalid_url in
        ["web.example/pools", "ftp://web.example/", "http:///pools", "http://a:b@web.example/"]
    {
        let http_faults = http_faults(Value::Map(vec![("url".to_owned(), invalid_url.into())]));
        assert!(
            http_faults.starts_with("pools[0].discovery.http.url: invalid URL"),
            "{http_faults}"
        );
    }
    let http_faults = http_faults(tree!({ url: "http://web.example/", verify: false }));
    assert_eq!(http_faults, "pools[0].discovery.http.verify: only valid with `https` URLs");
}

#[test]
fn check_through_vip_is_rejected_with_nat() {
    let check = tree!({ kind: "tcp", through: "vip" });
    assert_eq!(faults_with_health_check(check.clone()), "");
    let nat = ("services.0.forwarding", "nat".into());
    let output = faults_after(&[("pools.0.check", check), nat]);
    assert!(output.starts_with("pools[0].check.through: service `web` has real servers with `forwarding: nat`, which do not have the VIP; "), "{output}");
}

#[test]
fn https_check_gets_its_defaults() {
    let mut tree = minimal_tree();
    set_path(&mut tree, "pools.0.check", Some(tree!({ kind: "https" })));
    let check = decode(&tree).unwrap().pools.remove(0).checks.remove(0);
    assert_eq!((check.kind, check.verify, check.rise), (CheckKind::Https, true, 1));
    let page = check.page.unwrap();
    assert_eq!((page.path.as_str(), page.method), ("/", Method::Get));
    assert_eq!(page.status[0].to_string(), "200-299");
}

#[test]
fn name_that_tls_does_not_allow_is_refused_unless_it_is_already_stored() {
    let document_with = |kind: &str, host: &str| {
        let mut tree = minimal_tree();
        set_path(&mut tree, "pools.0.check", Some(tree!({ kind: "tcp" })));
        set_path(&mut tree, "pools.0.check.kind", Some(kind.into()));
        set_path(&mut tree, "pools.0.check.host", Some(host.into()));
        decode(&tree).unwrap()
    };
    let empty = Document::default();
    for host in ["web.1", "a..example", "-a.example", "a-.example", "."] {
        let stored = document_with("https", host);
        let paths = Vec::from_iter(added_violations(&stored, &empty).into_iter().map(|it| it.path));
        assert_eq!(paths, ["pools[0].check.host"], "{host}");
        assert_eq!(added_violations(&stored, &stored), [], "{host}");
        assert_eq!(added_violations(&document_with("http", host), &empty), [], "{host}");
    }
    for host in ["web1", "_a.1.example.", "192.0.2.1", "2001:db8::1"] {
        assert_eq!(added_violations(&document_with("tls", host), &empty), [], "{host}");
    }
}
