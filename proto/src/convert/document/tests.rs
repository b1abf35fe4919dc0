use std::collections::BTreeSet;

use lvsmesh_core::model::{self, Listen, PoolSource, Protocol, Scheduler};
use proptest::prelude::*;
use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorProto, FileDescriptorSet};

use super::*;
use crate::convert::arbitrary;

proptest! {
    #[test]
    fn document_round_trips_through_protobuf(document in arbitrary::document()) {
        let bytes = v1::Document::from(&document).encode_to_vec();
        let wire = v1::Document::decode(&*bytes).unwrap();
        prop_assert_eq!(decode_committed_document(&wire), Ok(document.clone()));
        prop_assert_eq!(Document::try_from(wire), Ok(document));
    }
}

/// Builds the smallest document with a working service, leaving every optional field unset.
fn minimal_document() -> v1::Document {
    v1::Document {
        fleet: Some(v1::Fleet { name: "blue".into(), ..Default::default() }),
        vips: vec![v1::Vip {
            name: "web".into(),
            addresses: vec!["192.0.2.100".into()],
            interface: "eth0".into(),
            vrrp: Some(v1::Vrrp { vrid: 51, ..Default::default() }),
            ..Default::default()
        }],
        pools: vec![v1::Pool {
            name: "web".into(),
            real_servers: vec![v1::RealServer {
                address: "10.0.0.3".into(),
                port: Some(80),
                ..Default::default()
            }],
            check: Some(v1::Check { kind: v1::CheckKind::Tcp.into(), ..Default::default() }),
            ..Default::default()
        }],
        services: vec![v1::Service {
            name: "web".into(),
            vip: "web".into(),
            port: Some(80),
            pool: "web".into(),
            ..Default::default()
        }],
    }
}

#[test]
fn unset_fields_decode_to_documented_defaults() {
    let document = Document::try_from(minimal_document()).unwrap();
    let (vip, service) = (&document.vips[0], &document.services[0]);
    assert_eq!((vip.vrrp.priority, vip.vrrp.advert_interval.as_secs()), (200, 1));
    assert_eq!(vip.vrrp.version, model::VrrpVersion::V2);
    let tcp = Listen::Port { protocol: Protocol::Tcp, port: 80 };
    assert_eq!((service.scheduler, &service.listen), (Scheduler::Wlc, &tcp));
    let check = &document.pools[0].checks[0];
    assert_eq!((check.interval.as_secs(), check.timeout.as_secs(), check.retries), (6, 3, 3));
    let PoolSource::Listed(listed) = &document.pools[0].source else { panic!("not listed") };
    assert_eq!(listed[0].weight, 1);
}

#[test]
fn advert_sources_and_address_labels_round_trip() {
    let mut document = Document::try_from(minimal_document()).unwrap();
    let vip = &mut document.vips[0];
    vip.attach = model::Attach::Address;
    vip.labels.push((vip.addresses[0], "eth0:1".into()));
    vip.vrrp.sources = vec![[192, 0, 2, 12].into(), [192, 0, 2, 11].into()];
    assert_eq!(Document::try_from(v1::Document::from(&document)), Ok(document));
}

#[test]
fn validation_errors_have_document_paths() {
    let mut wire = minimal_document();
    wire.vips[0].vrrp.as_mut().unwrap().vrid = 300;
    wire.pools[0].real_servers[0].port = Some(70_000);
    wire.pools[0].check.as_mut().unwrap().kind = 0;
    wire.pools.push(v1::Pool {
        name: "found".into(),
        discovery: Some(v1::Discovery::default()),
        ..Default::default()
    });
    wire.services[0].scheduler = 99;
    wire.services[0].persistence_ms = 1500;
    let Refused(faults) = Document::try_from(wire).unwrap_err();
    let faults: Vec<_> = faults.iter().map(ToString::to_string).collect();
    assert_eq!(
        faults,
        [
            "vips[0].vrrp.vrid: 300 is outside 1 to 255",
            "pools[0].real_servers[0].port: 70000 is outside 0 to 65535",
            "pools[0].check.kind: is missing",
            "pools[1].discovery: expected exactly one discovery source; use `file`, `dns`, `http`, `consul`, `etcd`, `kubernetes`, `nacos` or `push`",
            "services[0].scheduler: expected a scheduler, found the number 99",
            "services[0].persistence: 1500ms is not in whole seconds; round it: the kernel stores this timeout in whole seconds",
        ]
    );
}

#[test]
fn empty_document_is_rejected() {
    let Refused(faults) = Document::try_from(v1::Document::default()).unwrap_err();
    assert_eq!(faults[0].to_string(), "fleet: is missing");
}

fn desired_proto_descriptor() -> FileDescriptorProto {
    let set = FileDescriptorSet::decode(crate::DESCRIPTORS).unwrap();
    set.file.into_iter().find(|file| file.name() == "lvsmesh/v1/desired.proto").unwrap()
}

#[test]
fn document_keys_match_protobuf_fields() {
    let file = desired_proto_descriptor();
    let messages: BTreeSet<_> = file.message_type.iter().map(DescriptorProto::name).collect();
    let objects: BTreeSet<_> = document::objects().map(|object| object.name).collect();
    assert_eq!(objects, messages);

    for object in document::objects() {
        let message = file.message_type.iter().find(|message| message.name() == object.name);
        let strip_unit = |name: &str| name.trim_suffix("_ms").to_owned();
        let fields: Vec<_> =
            message.unwrap().field.iter().map(|field| strip_unit(field.name())).collect();
        // In the document, `more_checks` is part of the `check` list.
        let fields: Vec<_> = fields.into_iter().filter(|name| name != "more_checks").collect();
        assert_eq!(object.names().collect::<Vec<_>>(), fields, "{}", object.name);
        assert!(object.planned.iter().all(|planned| object.names().all(|key| key != *planned)));
    }
}

#[test]
fn every_enum_value_round_trips_or_is_rejected_as_unsupported() {
    type SetEnumField = fn(&mut v1::Document, i32);
    fn make_routed(wire: &mut v1::Document, unserved: i32) {
        let v1::Vip { name, addresses, .. } = wire.vips[0].clone();
        let routed = Some(v1::Routed { unserved, ..Default::default() });
        wire.vips[0] = v1::Vip {
            name,
            addresses,
            attach: v1::Attach::Routed.into(),
            routed,
            ..Default::default()
        };
        wire.services[0].scheduler = v1::Scheduler::Mh.into();
    }
    fn set_dns_source(wire: &mut v1::Document, source: v1::DnsSource) {
        let source = Some(v1::discovery::Source::Dns(source));
        wire.pools[0].real_servers.clear();
        wire.pools[0].discovery = Some(v1::Discovery { source, ..Default::default() });
    }
    #[rustfmt::skip]
    let fields: [(&str, SetEnumField); 27] = [
        ("NoQuorum",   |d, n| d.fleet.as_mut().unwrap().no_quorum = n),
        ("Failback",   |d, n| d.fleet.as_mut().unwrap().failback = n),
        ("WebhookFormat", |d, n| {
            let hook = v1::Webhook { url: "http://a".into(), format: n, ..Default::default() };
            d.fleet.as_mut().unwrap().notifications = Some(v1::Notifications { mail: None, webhooks: vec![hook] });
        }),
        ("MailTls",    |d, n| {
            let mail = v1::Mail { to: vec!["a@b".into()], from: "c@d".into(), server: "e".into(), tls: n, ..Default::default() };
            d.fleet.as_mut().unwrap().notifications = Some(v1::Notifications { mail: Some(mail), webhooks: vec![] });
        }),
        ("Attach",     |d, n| if n == 3 { make_routed(d, 0) } else { d.vips[0].attach = n }),
        ("Unserved",   make_routed),
        ("Checksum",   |d, n| { let v = d.vips[0].vrrp.as_mut().unwrap(); v.version = 3; v.checksum = n; }),
        ("Coexist",    |d, n| d.vips[0].vrrp.as_mut().unwrap().coexist = n),
        ("Peers",      |d, n| d.vips[0].vrrp.as_mut().unwrap().peers = n),
        ("DnsRecord",  |d, n| set_dns_source(d, v1::DnsSource {
                                  name: "web.example".into(), record: n, port: if n == 1 { 0 } else { 80 }, ..Default::default() })),
        ("CheckKind",  |d, n| { let c = d.pools[0].check.as_mut().unwrap(); c.kind = n; if n == 5 { c.command = "own".into(); } else if n == 12 { c.file = "/out".into(); } }),
        ("CheckBy",    |d, n| d.pools[0].check.as_mut().unwrap().by = n),
        ("CheckThrough", |d, n| d.pools[0].check.as_mut().unwrap().through = n),
        ("HttpMethod", |d, n| { let c = d.pools[0].check.as_mut().unwrap(); c.kind = 3; c.method = n; }),
        ("OnFailure",  |d, n| d.pools[0].on_failure = n),
        ("NewServers", |d, n| d.pools[0].new_servers = n),
        ("RecordType", |d, n| { let c = d.pools[0].check.as_mut().unwrap(); c.kind = 6; c.record = n; }),
        ("Protocol",   |d, n| d.services[0].protocol = n),
        ("Scheduler",  |d, n| d.services[0].scheduler = n),
        ("Forwarding", |d, n| d.services[0].forwarding = n),
        ("Connections",       |d, n| d.fleet.as_mut().unwrap().ipvs.get_or_insert_default().connections = n),
        ("IpForward",         |d, n| d.fleet.as_mut().unwrap().ipvs.get_or_insert_default().ip_forward = n),
        ("SysctlProfile",     |d, n| d.fleet.as_mut().unwrap().ipvs.get_or_insert_default().sysctls.get_or_insert_default().profile = n),
        ("SchedulerFlag",     |d, n| {
            d.services[0].scheduler = if n < 3 { 8 } else if n < 5 { 9 } else { 1 };
            d.services[0].flags = vec![n];
        }),
        ("PersistenceEngine", |d, n| {
            d.services[0].protocol = 2;
            d.services[0].persistence_ms = 1000;
            d.services[0].persistence_engine = n;
        }),
        ("TunnelKind",        |d, n| {
            d.services[0].forwarding = 3;
            d.services[0].tunnel = Some(v1::Tunnel { kind: n, port: if n == 2 { 6080 } else { 0 }, checksum: 0 });
        }),
        ("TunnelChecksum",    |d, n| {
            d.services[0].forwarding = 3;
            d.services[0].tunnel = Some(v1::Tunnel { kind: 2, port: 6080, checksum: n });
        }),
    ];
    let file = desired_proto_descriptor();
    let enums: BTreeSet<_> = file.enum_type.iter().map(|kind| kind.name().to_owned()).collect();
    assert_eq!(enums, fields.iter().map(|(name, _)| (*name).to_owned()).collect());

    for (name, set_field) in fields {
        let kind = file.enum_type.iter().find(|kind| kind.name() == name).unwrap();
        let mut accepted = Vec::new();
        for value in kind.value.iter().filter(|value| value.number() != 0) {
            let mut wire = minimal_document();
            set_field(&mut wire, value.number());
            match Document::try_from(&wire) {
                Ok(document) => {
                    assert_eq!(
                        Document::try_from(v1::Document::from(&document)),
                        Ok(document.clone())
                    );
                    assert!(!accepted.contains(&document), "{} is read as another", value.name());
                    accepted.push(document);
                }
                Err(Refused(faults)) => {
                    let [fault] = &faults[..] else { panic!("{}: {faults:?}", value.name()) };
                    assert!(fault.message.contains("is not supported yet"), "{fault}");
                }
            }
        }
        assert!(!accepted.is_empty(), "{name}: every word is refused");
    }
}
