use super::*;
use crate::model::TlsFiles;
use crate::model::WebhookFormat;
use crate::model::{Attach, Vip, VipRoute};
use crate::model::{By, Check, CheckKind, NewServers, OnFailure, Pool, Service, Sorry, Through};
use crate::version::{LEVEL, UNDECLARED};

#[test]
fn keys_newer_than_oldest_release_are_listed_with_their_feature_level() {
    let mut document = Document::default();
    document.fleet.notifications.webhooks.push(Webhook {
        url: WebhookUrl::Inline("http://a".into()),
        token_file: None,
        verify: true,
        format: WebhookFormat::Json,
        tls: TlsFiles::default(),
    });
    assert_eq!((needs(&document)[0].path.as_str(), level(&document)), ("fleet.notifications", 3));
    document = Document::default();
    document.fleet.publish.push(Publication {
        registry: Registry::Consul(ConsulAgent::default()),
        services: vec![],
        ttl: Publication::TTL,
    });
    assert_eq!((needs(&document)[0].word.as_str(), level(&document)), ("consul", 3));
    document = Document::default();
    document.services.push(Service::new("web", "web", 80, "web"));
    assert_eq!(level(&document), OLDEST);
    document.services[0].addresses.push([192, 0, 2, 10].into());
    let need = Need { path: "services[0].addresses".into(), word: "192.0.2.10".into(), level: 3 };
    assert_eq!(needs(&document), [need]);
    let mut pool = Pool::new("web", vec![]);
    pool.checks.push(Check { rise: 2, ..Check::new(CheckKind::Http) });
    pool.checks.push(Check { through: Through::Vip, ..Check::new(CheckKind::Tcp) });
    pool.checks.push(Check { by: By::Agent, ..Check::new(CheckKind::Tcp) });
    pool.sorry = Some(Sorry::new("spare"));
    (pool.on_failure, pool.new_servers) = (OnFailure::Drain, NewServers::Down);
    pool.slow_start = Some(std::time::Duration::from_secs(30));
    document = Document { pools: vec![pool], ..Document::default() };
    let values: Vec<String> = needs(&document).into_iter().map(|need| need.word).collect();
    assert_eq!(
        (values.join(" "), level(&document)),
        ("spare drain down 30s a list http 2 vip agent".to_owned(), 3)
    );
    assert!(level(&document) <= LEVEL, "this version knows its own words");
}

/// Builds a document with webhooks. An entry that starts with `/` is a `url_file`, any other a `url`.
fn document_with_webhooks(webhooks: &[&str]) -> Document {
    let webhook = |text: &&str| {
        let url = if text.starts_with('/') { WebhookUrl::File } else { WebhookUrl::Inline };
        Webhook {
            url: url((*text).to_owned()),
            token_file: None,
            verify: true,
            format: WebhookFormat::Json,
            tls: TlsFiles::default(),
        }
    };
    let mut document = Document::default();
    document.fleet.notifications.webhooks = webhooks.iter().map(webhook).collect();
    document
}

#[test]
fn highest_level_unsupported_key_is_reported() {
    let document = document_with_webhooks(&["http://a", "/b", "/c"]);
    for reader in [OLDEST, UNDECLARED] {
        let need = newest_unsupported_key(&document, reader).unwrap();
        assert_eq!((&*need.path, need.level), ("fleet.notifications.webhooks[1].url_file", 4));
    }
    assert_eq!(newest_unsupported_key(&document, 4), None);
}

#[test]
fn older_client_changes_only_visible_webhooks() {
    let current = document_with_webhooks(&["http://a", "/b", "http://c"]);
    #[rustfmt::skip]
    let cases: [(u32, &[&str], &[&str]); 5] = [
        // client   sends                       result
        (3,         &["http://a", "http://d"],  &["http://a", "/b", "http://d"]),
        (3,         &[],                        &["/b"]),
        // A gRPC client that supports the key but declares no level.
        (3,         &["/b", "/e"],              &["/b", "/e"]),
        (4,         &["http://a"],              &["http://a"]),
        (4,         &[],                        &[]),
    ];
    for (client, sends, result) in cases {
        let mut sent = document_with_webhooks(sends);
        let kept = keep_hidden(&mut sent, &current, client);
        assert_eq!(sent, document_with_webhooks(result), "{client}: {sends:?}");
        assert_eq!(kept.len(), result.len() - sends.len());
    }
}

#[test]
fn webhook_tls_and_format_survive_round_trip_through_older_client() {
    let mut current = document_with_webhooks(&["https://a/b"]);
    let hook = &mut current.fleet.notifications.webhooks[0];
    (hook.format, hook.tls.ca_file) = (WebhookFormat::Slack, Some("/ca".into()));
    assert_eq!(level(&current), 4);
    let mut sent = for_client(&current, 3);
    assert_eq!(sent, document_with_webhooks(&["https://a/b"]));
    let kept = ["ca_file", "format"].map(|key| format!("fleet.notifications.webhooks[0].{key}"));
    assert_eq!(keep_hidden(&mut sent, &current, 3), kept);
    assert_eq!(sent, current);
}

#[test]
fn newer_vip_keys_and_health_checks_survive_round_trip_through_older_client() {
    let address = "192.0.2.1".parse().unwrap();
    let mut vip = Vip::new("web", "eth0", 1, vec![address]);
    vip.prefixes.insert(address, 24);
    vip.routes.push(VipRoute { blackhole: true, ..VipRoute::new("10.0.0.0/8".parse().unwrap()) });
    vip.vrrp.virtual_mac = true;
    let scoped_check =
        Check { only: vec!["192.0.2.3:80".parse().unwrap()], ..Check::new(CheckKind::Tcp) };
    let pool = Pool {
        checks: vec![scoped_check, Check::new(CheckKind::Ping)],
        ..Pool::new("web", Vec::new())
    };
    let current = Document { vips: vec![vip], pools: vec![pool], ..Document::default() };
    assert_eq!(level(&current), 4);

    let mut sent = for_client(&current, 3);
    assert_eq!((level(&sent), sent.pools[0].checks.len()), (3, 1));
    let kept = keep_hidden(&mut sent, &current, 3);
    assert_eq!(
        kept,
        ["vips[0].addresses", "vips[0].vrrp.virtual_mac", "vips[0].routes", "pools[0].check[0]"]
    );
    assert_eq!(sent, current);
}

#[test]
fn sysctls_of_newer_kernels_survive_round_trip_through_older_client() {
    let mut document = Document::default();
    document.fleet.ipvs.sysctls.profile = SysctlProfile::Recommended;
    document.fleet.ipvs.sysctls.values = [("conntrack", 1), ("est_nice", -5)].into();
    let mut visible = for_client(&document, 5);
    assert_eq!(visible.fleet.ipvs.sysctls.values, [("conntrack", 1)].into());
    assert_eq!((level(&document), needs(&visible).len()), (6, 0));
    assert_eq!(keep_hidden(&mut visible, &document, 5), ["fleet.ipvs.sysctls.values[1]"]);
    assert_eq!([visible, for_client(&document, 6)], [document.clone(), document]);
}

#[test]
fn ipv6_loopback_real_server_needs_level_6_and_survives_round_trip_through_older_client() {
    let document_with = |addresses: &[&str]| {
        let server = |it: &&str| crate::model::RealServer::new(it.parse().unwrap(), 80, 1);
        let pool = Pool::new("page", addresses.iter().map(server).collect());
        Document { pools: vec![pool], ..Document::default() }
    };
    let current = document_with(&["::1", "127.0.0.1"]);
    assert_eq!((level(&current), for_client(&current, 6)), (6, current.clone()));
    let mut sent = for_client(&current, 5);
    assert_eq!((level(&sent), &sent), (OLDEST, &document_with(&["127.0.0.1"])));
    assert!(keep_hidden(&mut sent, &current, 6).is_empty(), "a current client can remove it");
    assert_eq!(keep_hidden(&mut sent, &current, 5), ["pools[0].real_servers[0]"]);
    assert!(keep_hidden(&mut sent, &current, 5).is_empty(), "it is not added twice");
    assert_eq!(sent, current);
}

#[test]
fn vip_probe_key_and_addressless_groups_survive_round_trip_through_older_client() {
    let plain = Vip::new("web", "eth0", 1, vec![[192, 0, 2, 1].into()]);
    let mut document = Document { vips: vec![plain.clone(), plain.clone()], ..Document::default() };
    (document.vips[0].name, document.vips[0].addresses, document.vips[1].probe) =
        ("role".into(), vec![], false);
    assert_eq!((needs(&document).len(), level(&document)), (2, 5));
    let mut visible = for_client(&document, 4);
    assert_eq!(visible.vips, [plain]);
    assert_eq!(keep_hidden(&mut visible, &document, 4), ["vips[0]", "vips[1].probe"]);
    assert_eq!(visible, document);
}

#[test]
fn older_client_does_not_reenable_service_probes() {
    let mut document = Document::default();
    document.services.push(Service::new("web", "web", 80, "web"));
    (document.services[0].probe, document.services[0].passive_check) = (false, false);
    let mut visible = for_client(&document, 4);
    assert_eq!([needs(&document).len(), needs(&visible).len()], [2, 0]);
    assert_eq!(
        keep_hidden(&mut visible, &document, 4),
        ["services[0].probe", "services[0].passive_check"]
    );
    assert_eq!(visible, document);
}

/// Asserts that `vip` needs level 10 only for the key at `path`, and that an older client preserves it.
fn assert_level_10_key_survives_round_trip(vip: Vip, path: &str) -> Document {
    let current = Document { vips: vec![vip], ..Document::default() };
    let need = newest_unsupported_key(&current, 9).unwrap();
    assert_eq!((need.path.as_str(), need.level), (path, 10));
    assert_eq!(for_client(&current, 10), current);
    let mut sent = for_client(&current, 9);
    assert!(level(&sent) < 10);
    assert!(keep_hidden(&mut sent, &current, 10).is_empty(), "a current client can remove it");
    assert_eq!(keep_hidden(&mut sent, &current, 9), [path]);
    assert_eq!(sent, current);
    current
}

#[test]
fn older_client_preserves_keep_prefix_while_the_group_has_attach_address() {
    let plain = Vip::new("web", "eth0", 1, vec![[192, 0, 2, 1].into()]);
    let vip = Vip { attach: Attach::Address, keep_prefix: true, ..plain.clone() };
    let current = assert_level_10_key_survives_round_trip(vip, "vips[0].keep_prefix");
    let mut sent = Document { vips: vec![plain], ..Document::default() };
    assert!(keep_hidden(&mut sent, &current, 9).is_empty());
}

#[test]
fn older_client_preserves_onlink_while_the_route_has_its_next_hop() {
    let plain = VipRoute {
        via: Some([198, 51, 100, 1].into()),
        interface: Some("eth0".into()),
        ..VipRoute::new("10.0.0.0/8".parse().unwrap())
    };
    let onlink = VipRoute { to: "0.0.0.0/0".parse().unwrap(), onlink: true, ..plain.clone() };
    let vip = Vip {
        routes: vec![plain, onlink],
        ..Vip::new("web", "eth0", 1, vec![[192, 0, 2, 1].into()])
    };
    let current = assert_level_10_key_survives_round_trip(vip, "vips[0].routes[1].onlink");
    let is_kept_after = |edit: fn(&mut VipRoute)| {
        let mut sent = for_client(&current, 9);
        edit(&mut sent.vips[0].routes[1]);
        keep_hidden(&mut sent, &current, 9);
        sent.vips[0].routes[1].onlink
    };
    assert!(is_kept_after(|route| route.metric = 5));
    assert!(!is_kept_after(|route| route.interface = None));
}

#[test]
fn older_client_preserves_the_advert_interface() {
    let mut vip = Vip::new("web", "eth0", 1, vec![[192, 0, 2, 1].into()]);
    vip.vrrp.interface = Some("eth1".into());
    assert_level_10_key_survives_round_trip(vip, "vips[0].vrrp.interface");
}

#[test]
fn group_without_probes_needs_level_10_only_where_a_standby_takes_over_without_a_lease() {
    use crate::model::Vip;

    let level_under = |policy: NoQuorum| {
        let group = Vip::new("web", "eth0", 51, vec![[192, 0, 2, 1].into()]);
        let mut document =
            Document { vips: vec![Vip { probe: false, ..group }], ..Document::default() };
        document.fleet.no_quorum = policy;
        level(&document)
    };
    let policies = [NoQuorum::Strict, NoQuorum::Sticky, NoQuorum::Auto, NoQuorum::VrrpFallback];
    assert_eq!(policies.map(level_under), [5, 5, 10, 10]);
}
