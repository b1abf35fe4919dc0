use lvsmesh_core::model::{Attach, Check, CheckKind, Pool, PoolSource, RealServer, Service, Vip};

use lvsmesh_core::version::LEVEL;

use super::*;

fn sample_document() -> Document {
    let address = |last| [192, 0, 2, last].into();
    let mut document = Document {
        vips: vec![Vip::new("web", "eth0", 51, vec![address(100)])],
        pools: vec![Pool::new("web", vec![RealServer::new(address(3), 80, 1)])],
        services: vec![Service::new("web", "web", 80, "web")],
        ..Document::default()
    };
    document.fleet.name = "blue".into();
    document
}

fn parse_settings(arguments: &[&str]) -> Vec<Setting> {
    arguments.iter().map(|arguments| parse_setting(arguments).unwrap()).collect()
}

#[test]
fn add_set_and_remove_edit_the_named_object_or_reject_invalid_input() {
    let before = sample_document();
    let keys = parse_settings(&["vip=web", "port=81", "protocol=tcp", "pool=other"]);
    let missing = add_object(&before, LEVEL, SERVICE, "more", &keys).unwrap_err();
    assert!(missing.details[0].contains("other"), "{:?}", missing.details);
    let keys = parse_settings(&["vip=web", "protocol=tcp", "pool=web", "port=80"]);
    assert!(add_object(&before, LEVEL, SERVICE, "web", &keys).is_err(), "it is there");

    let set_keys = parse_settings(&["scheduler=rr", "persistence=50s"]);
    let after = set_object_fields(&before, LEVEL, SERVICE, "web", &set_keys).unwrap();
    let changes = document::changes(&before, &after);
    assert_eq!(changes.len(), 1);
    assert!(changes[0].contains("scheduler wlc -> rr"), "{changes:?}");
    let reverted = set_object_fields(
        &after,
        LEVEL,
        SERVICE,
        "web",
        &parse_settings(&["scheduler=", "persistence="]),
    );
    assert_eq!(reverted.unwrap(), before);

    assert!(remove_object(&before, LEVEL, SERVICE, "web").unwrap().services.is_empty());
    assert!(remove_object(&before, LEVEL, VIP, "web").is_err(), "a service needs it");
    let unknown = remove_object(&before, LEVEL, VIP, "wbe").unwrap_err();
    assert_eq!(unknown.exit_code, Exit::NotFound);
    let keys = parse_settings(&["addresses=[192.0.2.101]", "interface=eth1", "vrrp.vrid=52"]);
    assert_eq!(add_object(&before, LEVEL, VIP, "mail", &keys).unwrap().vips[1].vrrp.vrid, 52);
    for invalid in ["scheduler", "=rr", "a..b=1"] {
        assert!(parse_setting(invalid).is_err(), "{invalid}");
    }
    assert!(
        set_object_fields(&before, LEVEL, SERVICE, "web", &parse_settings(&["name=other"]))
            .is_err()
    );
}

#[test]
fn real_servers_with_the_default_port_follow_an_edit_that_makes_it_invalid() {
    let before = sample_document();
    let port = |edited: Result<Document, Failure>| -> Result<u16, String> {
        let edited = edited.map_err(|it| it.details.concat())?;
        let PoolSource::Listed(listed) = &edited.pools[0].source else { panic!("not listed") };
        Ok(listed[0].port)
    };
    let add = |before: &Document, more: &[&str]| {
        let keys = parse_settings(&[&["vip=web", "port=443", "pool=web"], more].concat());
        port(add_object(before, LEVEL, SERVICE, "https", &keys))
    };
    let set = |kind, setting| {
        port(set_object_fields(&before, LEVEL, kind, "web", &parse_settings(&[setting])))
    };
    assert_eq!(add(&before, &[]), Ok(0));
    assert_eq!(add(&before, &["forwarding=nat"]), Ok(80));
    assert_eq!(set(SERVICE, "port=8080"), Ok(8080));
    let file = parse_setting("file={services: [{name: https, vip: web, port: 443, pool: web}]}");
    assert_eq!(port(merge_objects(&before, LEVEL, file.unwrap().value().unwrap(), "")), Ok(0));

    // These ports were not omitted.
    let refusal = set(POOL, "real_servers=[{address: 192.0.2.3, port: 81}]").unwrap_err();
    assert!(refusal.contains("81 is not the port"), "{refusal}");
    let mut unused = before.clone();
    unused.services.clear();
    assert!(add(&unused, &[]).unwrap_err().contains("80 is not the port"));

    // As in a file, the check needs a port of its own.
    let mut checked = before.clone();
    checked.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
    assert!(add(&checked, &[]).unwrap_err().contains("check.port: is missing"));
    checked.pools[0].checks[0].port = Some(80);
    assert_eq!(add(&checked, &[]), Ok(0));
}

#[test]
fn vip_set_changes_failover_set_and_directors() {
    let mut before = sample_document();
    before.fleet.no_quorum = lvsmesh_core::model::NoQuorum::Auto;
    before.vips.push(Vip::new_routed("wide", vec![[198, 51, 100, 1].into()]));
    before.vips[1].routed.directors = vec!["a".into()];
    let set = |name: &str, arguments: &[&str]| {
        let after =
            set_object_fields(&before, LEVEL, VIP, name, &parse_settings(arguments)).unwrap();
        document::changes(&before, &after).concat()
    };
    assert_eq!(
        set("web", &["failover_set=db", "directors=[a, b]"]),
        "vips/web: failover_set default -> db; directors all -> [a, b]"
    );
    assert_eq!(set("wide", &["directors=[b]"]), "vips/wide: routed.directors [a] -> [b]");
    assert_eq!(set("wide", &["directors="]), "vips/wide: routed.directors [a] -> all");
}

#[test]
fn fleet_set_turns_a_delayed_failback_off() {
    let set = |document: &Document, arguments: &[&str]| {
        set_fleet_fields(document, LEVEL, &parse_settings(arguments))
    };
    let delayed = set(&sample_document(), &["failback=delayed", "failback_delay=5m"]).unwrap();
    assert_eq!(set(&delayed, &["failback=never"]).unwrap(), sample_document());
    assert_eq!(set(&delayed, &["failback="]).unwrap(), sample_document());
    assert_eq!(set(&delayed, &["failback=delayed"]).unwrap(), delayed);
    assert!(set(&delayed, &["failback=never", "failback_delay=5m"]).is_err());
}

#[test]
fn merged_file_may_contain_only_services_and_the_objects_they_use() {
    let before = sample_document();
    let merge_yaml = |text: &str| {
        let tree = text::yaml(&Text::decode(text.into()).unwrap()).unwrap();
        merge_objects(&before, LEVEL, &tree, "mail.yaml")
    };
    let after = merge_yaml(
        "pools: [{name: mail, real_servers: [{address: 192.0.2.4, port: 25}], check: none}]\n\
         services: [{name: mail, vip: web, port: 25, protocol: tcp, pool: mail}]\n",
    )
    .unwrap();
    assert_eq!(document::changes(&before, &after), ["pools/mail: added", "services/mail: added"]);
    let unrelated_pool =
        "pools: [{name: web, real_servers: [{address: 192.0.2.4, port: 80}], check: none}]";
    let failure = merge_yaml(unrelated_pool).unwrap_err();
    assert_eq!(failure.message, "mail.yaml: no service in this file uses pools/web");
    let failure = merge_yaml("fleet: {name: blue}").unwrap_err();
    assert!(failure.message.starts_with("mail.yaml: `fleet` is not allowed here"));
}

#[test]
fn defaults_apply_only_to_new_objects_and_cleared_keys() {
    let mut before = sample_document();
    before.pools[0].checks = vec![Check::new(CheckKind::Tcp)];
    let changes = |kind, name: &str, arguments: &[&str]| {
        let after = set_object_fields(&before, LEVEL, kind, name, &parse_settings(arguments));
        document::changes(&before, &after.unwrap()).concat()
    };
    assert_eq!(changes(POOL, "web", &["min_healthy=1"]), "pools/web: min_healthy 0 -> 1");
    assert_eq!(changes(POOL, "web", &["new_servers="]), "pools/web: new_servers up -> auto");
    assert!(changes(POOL, "web", &["check=none"]).starts_with("pools/web: check"));
    let with_prefix = ["attach=address", "addresses=[192.0.2.100/24]"];
    assert!(!changes(VIP, "web", &with_prefix).contains("keep_prefix"));
    let cleared = changes(VIP, "web", &[&with_prefix[..], &["keep_prefix="]].concat());
    assert!(cleared.ends_with("keep_prefix false -> true"), "{cleared}");

    let keys = parse_settings(&["addresses=[192.0.2.101]", "interface=eth1", "vrrp.vrid=52"]);
    let added = add_object(&before, LEVEL, VIP, "mail", &keys).unwrap();
    assert_eq!(added.vips[1].attach, Attach::Address);
    assert_eq!(document::changes(&before, &added), ["vips/mail: added"]);
}

#[test]
fn defaults_of_a_new_group_do_not_block_a_later_edit() {
    let keys = parse_settings(&["addresses=[203.0.113.5/29]", "interface=eth1", "vrrp.vrid=52"]);
    let added = add_object(&sample_document(), LEVEL, VIP, "mail", &keys).unwrap();
    assert!(added.vips[1].keep_prefix);
    for argument in ["attach=responder", "vrrp.virtual_mac=true"] {
        let edited = set_object_fields(&added, LEVEL, VIP, "mail", &parse_settings(&[argument]));
        assert_eq!(edited.unwrap().vips[1].attach, Attach::Responder, "{argument}");
    }
}

#[test]
fn new_pool_needs_a_check_or_none() {
    let add = |argument| {
        add_object(&sample_document(), LEVEL, POOL, "mail", &parse_settings(&[argument]))
    };
    assert!(add("min_healthy=1").unwrap_err().render().contains("check=none"));
    for argument in ["check=none", "check.kind=tcp", "discovery.consul.service=mail"] {
        assert!(add(argument).is_ok(), "{argument}");
    }
    let (checked, clear) = (add("check.kind=tcp").unwrap(), parse_settings(&["check="]));
    assert!(set_object_fields(&checked, LEVEL, POOL, "mail", &clear).is_err());
}
