//! Secrets in documents, change lines, messages and faults.

use super::every_key::{find, first_item, tree_for_each_key};
use super::*;
use crate::document::secrets::{
    SENSITIVE_KEYS, Sensitivity, has_secrets, placeholder_faults, redact_change, redact_document,
    redact_revision_message, redact_urls, sensitivity, with_secrets_of,
};
use crate::events::{Event, Kind as EventKind};

/// The keys that hold no secrets. Review each new key, and add it here or to `SENSITIVE_KEYS`.
const PUBLIC_KEYS: &str = "
    RealServer: address port weight upper_threshold lower_threshold forwarding tunnel
    DnsSource: name record port weight servers interval
    ConsulSource: service datacenter tags token_file verify ca_file cert_file key_file
    EtcdSource: prefix password_file verify ca_file cert_file key_file
    KubernetesSource: service namespace port token_file ca_file verify cert_file key_file
    NacosSource: service group namespace clusters password_file verify ca_file cert_file key_file interval
    Pool: name real_servers discovery check min_healthy sorry quorum hysteresis on_failure new_servers slow_start
    Pool: suspect
    Vip: name addresses excluded interface attach preference garp vrrp arbiters unnumbered probe routes rules routed
    Vip: labels failover_set directors trial keep_prefix
    AddressLabel: address label
    VipRoute: to via interface source metric table blackhole onlink
    VipRule: priority from to fwmark interface table
    Garp: repeat refresh interval
    Vrrp: vrid version advert_interval priority auth checksum coexist peers unicast_peers virtual_mac sources interface
    Auth:
    Notifications: mail webhooks
    Mail: server tls verify password_file helo timeout
    Webhook: token_file verify ca_file cert_file key_file format url_file
    Fleet: name no_quorum failback ipvs failback_delay notifications publish
    Publication: consul dns etcd services ttl
    ConsulAgent: tags token_file verify ca_file cert_file key_file
    DnsZone: zone server key_file
    Discovery: file dns http consul etcd kubernetes nacos push hold_back drain
    FileSource: path interval
    HttpSource: token_file verify ca_file cert_file key_file interval
    Ipvs: timeouts sync sysctls connections notrack ip_forward
    IpvsTimeouts: tcp tcp_fin udp
    IpvsSync: interface id group port ttl maxlen
    IpvsSysctls: profile values
    IpvsSysctl: name value
    Tunnel: kind port checksum
    Header: name value_file
    Check: kind port only through by source fwmark interval timeout retries delay_before_retry rise host verify method
    Check: http2 headers status command dynamic file name record helo service
    Routed: directors unserved warm_up
    Document: fleet vips pools services
    Service: name vip addresses port protocol fwmark ports scheduler flags one_packet forwarding tunnel gateway
    Service: source_nat persistence persistence_netmask persistence_prefix persistence_engine pool probe passive_check
";

#[test]
fn every_document_key_is_classified_as_secret_or_public() {
    for object in objects() {
        let lines = PUBLIC_KEYS.lines().filter_map(|line| line.trim().split_once(':'));
        let public_keys: Vec<&str> = lines
            .filter(|(map, _)| *map == object.name)
            .flat_map(|(_, keys)| keys.split(' '))
            .collect();
        for key in object.names() {
            let is_public = public_keys.contains(&key);
            let is_sensitive = sensitivity(object.name, key).is_some();
            assert_ne!(is_public, is_sensitive, "{}.{key}: may it have a secret?", object.name);
        }
    }
}

#[test]
fn each_secret_key_is_redacted_in_documents_and_changes_but_stored_whole() {
    let mut trees = tree_for_each_key();
    for (map, key, sensitivity) in SENSITIVE_KEYS {
        let start = match sensitivity {
            Sensitivity::Secret => "",
            Sensitivity::SecretQuery => "/up?",
            Sensitivity::SecretPath => "https://planted.example.org/",
            Sensitivity::Private => continue,
        };
        let name = format!("{map}.{key}");
        let (_, mut tree) = trees.remove(&name).unwrap();
        let [old, new] = ["qxqxqx1", "qxqxqx2"].map(|secret| {
            *first_item(find(&DOCUMENT, &mut tree, &name).unwrap()) =
                format!("{start}{secret}").into();
            decode_committed(&tree).unwrap()
        });
        let lines = changes(&old, &new);
        assert!(lines.len() == 1 && !lines[0].contains("qxqx"), "{name}: {lines:?}");
        let is_never_stored = ["Auth.pass", "Header.value"].contains(&name.as_str());
        assert_ne!(stored_changes(&old, &new)[0].contains("qxqxqx2"), is_never_stored, "{name}");

        let redacted = redact_document(&old);
        assert!(!format!("{:?}", encode(&redacted)).contains("qxqx"), "{name}");
        assert_eq!(placeholder_faults(&old), [], "{name}");
        assert!(placeholder_faults(&redacted).iter().any(|it| it.path.ends_with(key)), "{name}");
        assert_eq!(with_secrets_of(&new, &old), old, "{name}: a wrong guess is no change");
    }
}

#[test]
fn document_with_only_defaults_has_no_secrets() {
    let pools = tree!([
        { name: "web", real_servers: [], check: [{ kind: "http", path: "/up" }, { kind: "udp", reply: "" }] },
        { name: "found", discovery: { nacos: { service: "a" } } },
    ]);
    let mut tree = minimal_tree();
    set_path(&mut tree, "pools", Some(pools));
    assert!(!has_secrets(&decode_committed(&tree).unwrap()));
}

#[test]
fn items_that_differ_only_in_secrets_stay_distinct() {
    let mut tree = minimal_tree();
    let webhooks =
        tree!([{ url: "https://a/one" }, { url: "https://a?two" }, { url: "https://b/three" }]);
    set_path(&mut tree, "fleet.notifications.webhooks", Some(webhooks));
    let redacted = redact_document(&decode(&tree).unwrap());
    let urls: Vec<&str> =
        redacted.fleet.notifications.webhooks.iter().map(|it| it.url.as_str()).collect();
    assert_eq!(urls, ["https://a/(secret)", "https://a/(secret-2)", "https://b/(secret)"]);
    assert_eq!(placeholder_faults(&redacted).len(), 3);
}

#[test]
fn secret_at_a_new_place_is_not_compared_with_the_current_ones() {
    let with_group = |name: &str, pass: &str| {
        let mut tree = minimal_tree();
        set_path(&mut tree, "vips.0.name", Some(name.into()));
        set_path(&mut tree, "vips.0.vrrp.auth.pass", Some(pass.into()));
        decode_committed(&tree).unwrap()
    };
    let current = with_group("web", "right");
    for guess in ["right", "wrong"] {
        assert_eq!(
            with_secrets_of(&with_group("new", guess), &current),
            with_group("new", "(secret)")
        );
    }
}

#[test]
fn stored_change_lines_keep_their_public_details() {
    #[rustfmt::skip]
    let cases = [
        ("pools/a: check.body a; b -> c; x d -> e; min_healthy 0 -> 1",
         "pools/a: check.body changed; min_healthy 0 -> 1"),
        ("pools/a: check[1].payload a; check.rise b -> c; check[1].reply none -> \"d; e\"",
         "pools/a: check[1].payload changed; check[1].reply added"),
        ("pools/a: check.path /a?b; -> /c?d; check.body e -> none; check.headers F added",
         "pools/a: check.path /a?(secret) -> /c?(secret); check.body removed; check.headers F added"),
        ("pools/a: check.path /a -> /b", "pools/a: check.path /a -> /b"),
        ("pools/a: source etcd /a at [http://b/c, http://[::1]:9] as d; e with the password in /f",
         "pools/a: source etcd /a at [http://b/(secret), http://[::1]:9] as (secret) with the password in /f"),
        ("fleet: notifications.mail.user a -> b; notifications.webhooks https://c/d;e for slack added",
         "fleet: notifications.mail.user changed; notifications.webhooks https://c/(secret) for slack added"),
        ("pools/check: added", "pools/check: added"),
    ];
    for (stored, shown) in cases {
        assert_eq!(redact_change(stored), shown);
        assert_eq!(redact_change(shown), shown, "each agent on the way redacts");
    }
}

#[test]
fn default_message_of_set_is_redacted() {
    #[rustfmt::skip]
    let cases = [
        ("set vrrp.auth.pass=a b vrrp.vrid=2 of VIP group web", "set vrrp.auth.pass=(secret) of VIP group web"),
        ("set check.headers=[{\"value\": b}] of pool p",        "set check.headers=[{\"value\":(secret) of pool p"),
        ("set check.path=/up?a=b of pool p",                    "set check.path=/up?(secret) of pool p"),
        ("set check.body=cut of at 200 charac",                 "set check.body=(secret)"),
        ("set discovery.http.url=https://a/b of pool p",        "set discovery.http.url=https://a/(secret) of pool p"),
        ("set check.path=/up check.rise=2 of pool p",           "set check.path=/up check.rise=2 of pool p"),
        ("see https://tickets.example.org/?id=7",               "see https://tickets.example.org/?id=7"),
    ];
    for (stored, shown) in cases {
        assert_eq!(redact_revision_message(stored), shown);
        assert_eq!(redact_revision_message(shown), shown);
    }
}

#[test]
fn errors_and_stored_events_name_only_the_host_of_a_registry() {
    assert_eq!(redact_urls("at https://a:b@c:9/d?e: refused"), "at https://c:9/(secret): refused");
    assert_eq!(redact_urls("http://a/(secret):3:7: bad"), "http://a/(secret):3:7: bad");
    let reason = "http://a/b: HTTP 500".to_owned();
    let event = Event { pool: "p".to_owned(), reason, ..Event::new(EventKind::SourceFailed) };
    assert_eq!(event.to_string(), "discovery for pool p is failing: http://a/(secret): HTTP 500");
}

#[test]
fn faults_never_contain_a_secret() {
    for (path, value) in [
        ("vips.0.vrrp.auth", tree!("qxqx")),
        ("pools.0.check", tree!({ kind: "http", path: "up?qxqx" })),
        ("pools.0.check", tree!({ kind: "http", body: "(qxqx" })),
        ("pools.0.check", tree!({ kind: "http", headers: ["Authorization: qxqx"] })),
        (
            "pools.0.check",
            tree!({ kind: "http", headers: [{ name: "Authorization: qxqx", value: "" }] }),
        ),
        ("pools.0.check", tree!({ kind: "http", headers: [{ name: "Key", value: 918_273 }] })),
        ("pools.0.check", tree!({ kind: "udp", payload: "0xqxqx", reply: "0xqxqx" })),
        ("fleet.notifications.webhooks", tree!("https://a/qxqx")),
        ("fleet.notifications.webhooks", tree!(["https://a/qxqx"])),
        (
            "fleet.publish",
            tree!([{ consul: { url: "http://a/qxqx" } }, { consul: { url: "http://a/qxqx" } }]),
        ),
        (
            "fleet.publish",
            tree!([{ etcd: { prefix: "/a", endpoints: ["http://a/qxqx", "http://a/qxqx"] } }]),
        ),
        ("fleet.publish", tree!([{ etcd: { prefix: "/a", user: "qxqx\n", password_file: "/a" } }])),
    ] {
        let text = faults_after(&[(path, value)]);
        assert!(
            text.contains(": ") && !text.contains("qxqx") && !text.contains("918"),
            "{path}: {text}"
        );
    }
}

proptest! {
    #[test]
    fn redacted_document_is_valid_and_plans_as_unchanged(document in arbitrary::document()) {
        let redacted = redact_document(&document);
        prop_assert_eq!(faults(&redacted), vec![]);
        prop_assert_eq!(placeholder_faults(&redacted).is_empty(), redacted == document);
        prop_assert_eq!(&redact_document(&redacted), &redacted);
        prop_assert_eq!(with_secrets_of(&redacted, &document), document);
    }
}
