use std::net::IpAddr;

use insta::assert_snapshot;
use proptest::prelude::*;

use super::*;
use crate::model;

#[path = "arbitrary.rs"]
pub(crate) mod arbitrary;

/// Builds a `Value` from YAML-like flow syntax.
macro_rules! tree {
    ({ $($key:ident: $value:tt),* $(,)? }) => {
        Value::Map(vec![$((stringify!($key).to_owned(), tree!($value))),*])
    };
    ([ $($value:tt),* $(,)? ]) => { Value::List(vec![$(tree!($value)),*]) };
    (null) => { Value::Null };
    (true) => { Value::Bool(true) };
    (false) => { Value::Bool(false) };
    ($value:literal) => { Literal::from($value).0 };
}

// Declared after `tree!` so that they can use the macro.
mod declarations;
mod draft;
mod every_key;
mod routers;
mod secrets;
mod service;
mod vrrp;

struct Literal(Value);

impl From<&str> for Literal {
    fn from(text: &str) -> Self {
        Self(text.into())
    }
}

impl From<i64> for Literal {
    fn from(number: i64) -> Self {
        Self(Value::Integer(number.into()))
    }
}

impl From<f64> for Literal {
    fn from(number: f64) -> Self {
        Self(Value::Float(number))
    }
}

mod check;
mod failover_sets;
mod ipv6;
mod many_faults;
mod member_addresses;
mod notifications;
mod pool;
mod publishing;
mod routed;
mod server_ports;
mod sorry;
mod source_nat;
mod sources_and_labels;

/// Returns the smallest document that has a service.
fn minimal_tree() -> Value {
    tree!({
        fleet: { name: "blue" },
        vips: [{ name: "web", addresses: ["192.0.2.100"], interface: "eth0", vrrp: { vrid: 51 } }],
        pools: [{ name: "web", real_servers: [{ address: "10.0.0.3", port: 80 }] }],
        services: [{ name: "web", vip: "web", port: 80, pool: "web" }],
    })
}

/// Sets the value at `path` (`services.0.port`), or removes it if `value` is `None`.
fn set_path(tree: &mut Value, path: &str, value: Option<Value>) {
    let (segment, rest) =
        path.split_once('.').map_or((path, None), |(segment, rest)| (segment, Some(rest)));
    match (tree, rest) {
        (Value::Map(entries), None) => {
            let position = entries.iter().position(|(key, _)| key == segment);
            match (position, value) {
                (Some(position), Some(value)) => entries[position].1 = value,
                (Some(position), None) => drop(entries.remove(position)),
                (None, Some(value)) => entries.push((segment.to_owned(), value)),
                (None, None) => panic!("no {segment} to remove"),
            }
        }
        (Value::Map(entries), Some(rest)) => {
            if !entries.iter().any(|(key, _)| key == segment) {
                entries.push((segment.to_owned(), Value::Map(Vec::new())));
            }
            let (_, inner) = entries.iter_mut().find(|(key, _)| key == segment).unwrap();
            set_path(inner, rest, value);
        }
        (Value::List(values), rest) => {
            let index: usize = segment.parse().unwrap();
            match (rest, value) {
                (Some(rest), value) => set_path(&mut values[index], rest, value),
                (None, Some(value)) if index == values.len() => values.push(value),
                (None, Some(value)) => values[index] = value,
                (None, None) => drop(values.remove(index)),
            }
        }
        (other, _) => panic!("{segment}: {other:?} has nothing inside"),
    }
}

/// Returns the faults of [`minimal_tree`] after applying `changes`, one per line.
fn faults_after(changes: &[(&str, Value)]) -> String {
    let mut tree = minimal_tree();
    for (path, value) in changes {
        set_path(&mut tree, path, Some(value.clone()));
    }
    fault_lines(&tree)
}

fn fault_lines(tree: &Value) -> String {
    let faults = decode(tree).err().unwrap_or_default();
    faults.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn omitted_keys_get_their_defaults() {
    let document = decode(&minimal_tree()).unwrap();
    let service = &document.services[0];
    assert_eq!(service.scheduler, model::Scheduler::Wlc);
    assert_eq!(service.forwarding, model::Forwarding::Dr);
    let tcp = model::Listen::Port { protocol: model::Protocol::Tcp, port: 80 };
    assert_eq!(service.listen, tcp);
    assert_eq!(service.persistence, model::Persistence::default());
    let vip = &document.vips[0];
    assert_eq!((vip.vrrp.priority, vip.vrrp.advert_interval.as_secs()), (200, 1));
    assert_eq!((vip.vrrp.version, &vip.vrrp.auth), (model::VrrpVersion::V2, &None));
    let pool = &document.pools[0];
    assert_eq!((pool.checks.len(), pool.min_healthy), (0, 0));
    let listed = model::RealServer::new(IpAddr::from([10, 0, 0, 3]), 80, 1);
    assert_eq!(pool.source, model::PoolSource::Listed(vec![listed]));

    let check = {
        let mut tree = minimal_tree();
        set_path(&mut tree, "pools.0.check", Some(tree!({ kind: "tcp" })));
        decode(&tree).unwrap().pools.remove(0).checks.remove(0)
    };
    let durations = [check.interval, check.timeout, check.delay_before_retry];
    assert_eq!(durations.map(|duration| duration.as_millis()), [6000, 3000, 3000]);
    assert_eq!((check.retries, check.port), (3, None));
}

#[test]
fn document_with_only_a_fleet_is_valid() {
    let document = decode(&tree!({ fleet: { name: "blue" } })).unwrap();
    assert_eq!(document.fleet.name, "blue");
    assert!(document.vips.is_empty() && document.pools.is_empty() && document.services.is_empty());
}

#[test]
fn every_fault_is_reported_at_once() {
    assert_snapshot!(faults_after(&[
        ("fleet.name", tree!("Blue Fleet")),
        ("fleet.no_quorum", tree!("stiky")),
        ("vips.0.addresses.0", tree!("192.0.2.100/33")),
        ("vips.0.vrrp.priority", tree!(255)),
        ("pools.0.real_servers.0.weight", tree!(3000000000)),
        ("services.0.scheduler", tree!("wlcc")),
        ("services.0.prot", tree!("tcp")),
        ("services.0.persistence", tree!(50)),
        ("services.0.pool", tree!("wbe")),
    ]), @r#"
    fleet.no_quorum: invalid no-quorum policy "stiky"; did you mean "sticky"?
    vips[0].addresses[0]: "192.0.2.100/33" has an invalid prefix length: expected 1 to 32
    services[0].prot: unknown key; did you mean "protocol"?
    services[0].scheduler: invalid scheduler "wlcc"; did you mean "wlc"?
    services[0].persistence: 50 has no unit; use an integer and a unit (ms, s, m, h), such as `6s` or `500ms`
    fleet.name: invalid name "Blue Fleet"; use only a-z, 0-9 and `-`
    vips[0].vrrp.priority: 255 is outside 1 to 254; in VRRP, priority 0 tells backups to take over, and 255 is reserved for the address owner
    pools[0].real_servers[0].weight: 3000000000 is outside 0 to 2147483647
    services[0].pool: no pool is named "wbe"; did you mean "web"?
    "#);
}

#[test]
fn unimplemented_key_is_rejected_as_unsupported() {
    let text = faults_after(&[("vips.0.vrrp.auth", tree!({ pass: "1111", hmac: {} }))]);
    assert_snapshot!(text, @r"vips[0].vrrp.auth.hmac: `hmac` is not supported yet; remove it");
}

#[test]
fn invalid_priority_and_arbiters_for_no_quorum_fallback_are_rejected() {
    let low_priority = [("fleet.no_quorum", tree!("auto")), ("vips.0.vrrp.priority", tree!(1))];
    let arbiters = tree!(["192.0.2.1", "192.0.2.1", "192.0.2.100", "127.0.0.1"]);
    assert_snapshot!(faults_after(&low_priority) + "\n" + &faults_after(&[("vips.0.arbiters", arbiters)]), @r#"
    vips[0].vrrp.priority: 1 is outside 2 to 254 under `no_quorum: auto`; without a quorum, a holder advertises a priority below this one, so it must be at least 2 unless `no_quorum` is `strict`
    vips[0].arbiters[1]: 192.0.2.1 is listed twice
    vips[0].arbiters[2]: 192.0.2.100 is an address of VIP group `web`; use a router or another host outside the fleet
    "#);
}

#[test]
fn failback_delay_requires_delayed_failback() {
    let decode_failback = |policy: &str, delay: Option<&str>| {
        let mut tree = minimal_tree();
        set_path(&mut tree, "fleet.failback", Some(policy.into()));
        if let Some(delay) = delay {
            set_path(&mut tree, "fleet.failback_delay", Some(delay.into()));
        }
        decode(&tree).map(|document| document.fleet.failback)
    };
    let delayed = |secs| Ok(model::Failback::Delayed(std::time::Duration::from_secs(secs)));
    assert_eq!(decode_failback("delayed", None), delayed(60));
    assert_eq!(decode_failback("delayed", Some("90s")), delayed(90));
    assert_eq!(decode_failback("immediate", None), Ok(model::Failback::Immediate));
    let mut text = String::new();
    for values in [
        [("fleet.failback", tree!("never")), ("fleet.failback_delay", tree!("60s"))],
        [("fleet.failback", tree!("immediate")), ("fleet.failback_delay", tree!("60s"))],
        [("fleet.failback", tree!("delayed")), ("fleet.failback_delay", tree!("500ms"))],
        [("fleet.failback", tree!("delayed")), ("fleet.failback_delay", tree!(60))],
        [("fleet.failback", tree!("delay")), ("fleet.failback_delay", tree!("60s"))],
    ] {
        text += &faults_after(&values);
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    fleet.failback_delay: only valid with `failback: delayed`; set `failback: delayed`, or remove it
    fleet.failback_delay: only valid with `failback: delayed`; set `failback: delayed`, or remove it
    fleet.failback_delay: 500ms is outside 1s to 24h
    fleet.failback_delay: 60 has no unit; use an integer and a unit (ms, s, m, h), such as `6s` or `500ms`
    fleet.failback: invalid failback policy "delay"; did you mean "delayed"?
    "#);
}

#[test]
fn values_of_the_wrong_type_are_rejected_without_coercion() {
    let mut text = String::new();
    for (path, value) in [
        ("fleet", tree!("blue")),
        ("fleet.name", tree!(7)),
        ("fleet.name", tree!(null)),
        ("vips", tree!({})),
        ("vips.0", tree!("web")),
        ("vips.0.addresses", tree!("192.0.2.100")),
        ("vips.0.addresses.0", tree!("192.0.2.100:80")),
        ("vips.0.addresses.0", tree!("vip.example")),
        ("vips.0.vrrp", tree!(null)),
        ("vips.0.vrrp.version", tree!(4)),
        ("vips.0.vrrp.version", tree!("2")),
        ("vips.0.vrrp.auth", tree!({ pass: 1111 })),
        ("vips.0.vrrp.advert_interval", tree!(1)),
        ("vips.0.vrrp.advert_interval", tree!("1 sec")),
        ("pools.0.min_healthy", tree!(1.5)),
        ("pools.0.min_healthy", tree!(-1)),
        ("services.0.port", tree!("80")),
        ("services.0.port", tree!("080")),
        ("services.0.port", tree!(80.0)),
        ("services.0.port", tree!(true)),
        ("services.0.scheduler", tree!("roundrobin")),
        ("services.0.scheduler", tree!("WLC")),
        ("services.0.protocol", tree!(6)),
    ] {
        text += &faults_after(&[(path, value)]);
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    fleet: expected a map, found the string "blue"
    fleet.name: expected a string, found the number 7; put it in quotes
    fleet.name: expected text, found nothing; remove the key, or give it a value
    vips: expected a list, found a map
    vips[0]: expected a map, found the string "web"
    vips[0].addresses: expected a list, found the string "192.0.2.100"; put it in [ ]
    vips[0].addresses[0]: "192.0.2.100:80" is not an IP address; remove the port: this key takes only an IP address
    vips[0].addresses[0]: "vip.example" is not an IP address
    vips[0].vrrp: expected a map, found nothing; remove the key, or give it a value
    vips[0].vrrp.version: 4 is outside 2 to 3
    vips[0].vrrp.version: expected an integer, found the string "2"; remove the quotes
    vips[0].vrrp.auth.pass: expected a string, found a number; put it in quotes
    vips[0].vrrp.advert_interval: 1 has no unit; use an integer and a unit (ms, s, m, h), such as `6s` or `500ms`
    vips[0].vrrp.advert_interval: "1 sec" is not a duration; use an integer and a unit (ms, s, m, h), such as `6s` or `500ms`
    pools[0].min_healthy: expected an integer, found the number 1.5
    pools[0].min_healthy: -1 is outside 0 to 65535
    services[0].port: expected an integer, found the string "80"; remove the quotes
    services[0].port: 080 has a leading zero; write 80
    services[0].port: 80.0 has a decimal point; write 80
    services[0].port: expected an integer, found true
    services[0].scheduler: invalid scheduler "roundrobin"; expected one of `rr`, `wrr`, `lc`, `wlc`, `lblc`, `lblcr`, `dh`, `sh`, `mh`, `sed`, `nq`, `fo`, `ovf`
    services[0].scheduler: invalid scheduler "WLC"; did you mean "wlc"?
    services[0].protocol: expected a protocol, found the number 6
    "#);
    assert_snapshot!(fault_lines(&tree!("text")), @r#"expected a map, found the string "text""#);
}

#[test]
fn out_of_range_faults_include_value_and_range() {
    let mut text = String::new();
    for (path, value) in [
        ("fleet.name", tree!("")),
        ("fleet.name", Value::Text("a".repeat(64))),
        ("vips.0.name", tree!("web_1")),
        ("vips.0.addresses", tree!([])),
        ("vips.0.addresses.0", tree!("127.0.0.1")),
        ("vips.0.addresses.0", tree!("224.0.0.18")),
        ("vips.0.interface", tree!("")),
        ("vips.0.interface", tree!("a-very-long-interface")),
        ("vips.0.interface", tree!("eth0:1")),
        ("vips.0.preference", tree!(["lvs-1", "LVS-2", "lvs-1"])),
        ("vips.0.vrrp.vrid", tree!(0)),
        ("vips.0.vrrp.vrid", tree!(256)),
        ("vips.0.vrrp.priority", tree!(0)),
        ("vips.0.vrrp.advert_interval", tree!("1500ms")),
        ("vips.0.vrrp.advert_interval", tree!("256s")),
        ("vips.0.vrrp.auth", tree!({ pass: "" })),
        ("vips.0.vrrp.auth", tree!({ pass: "secret-of-ours" })),
        ("vips.0.vrrp.checksum", tree!("plain")),
        ("vips.0.vrrp", tree!({ vrid: 1, version: 3, auth: { pass: "1111" } })),
        ("vips.0.vrrp", tree!({ vrid: 1, version: 3, advert_interval: "15ms" })),
        ("vips.0.vrrp", tree!({ vrid: 1, version: 3, advert_interval: "41s" })),
        ("pools.0.real_servers.0.port", tree!(70000)),
        ("pools.0.real_servers.0.weight", tree!(2147483648)),
        ("pools.0.min_healthy", tree!(65536)),
        (
            "pools.0.check",
            tree!({ kind: "tcp", port: 0, interval: "50ms", timeout: "61s", retries: 101, delay_before_retry: "0s" }),
        ),
        ("services.0.persistence", tree!("1500ms")),
        ("services.0.persistence", tree!("745h")),
    ] {
        text += &faults_after(&[(path, value)]);
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    fleet.name: is empty: expected 1 to 63 characters
    fleet.name: is 64 characters long: expected 1 to 63 characters
    vips[0].name: invalid name "web_1"; use only a-z, 0-9 and `-`
    services[0].vip: no VIP group is named "web"; did you mean "web_1"?
    services[0].vip: VIP group `web` has no address to listen on
    vips[0].addresses[0]: 127.0.0.1 is a loopback address, which other machines cannot reach
    vips[0].addresses[0]: 224.0.0.18 is not a unicast address
    vips[0].interface: is empty: expected 1 to 15 bytes
    vips[0].interface: is 21 bytes long: expected 1 to 15 bytes
    vips[0].interface: invalid interface name "eth0:1"
    vips[0].preference[1]: invalid name "LVS-2"; use only a-z, 0-9 and `-`
    vips[0].preference[2]: `lvs-1` is listed twice
    vips[0].vrrp.vrid: 0 is outside 1 to 255
    vips[0].vrrp.vrid: 256 is outside 1 to 255
    vips[0].vrrp.priority: 0 is outside 1 to 254; in VRRP, priority 0 tells backups to take over, and 255 is reserved for the address owner
    vips[0].vrrp.advert_interval: 1500ms is not valid in VRRP version 2: expected 1s to 255s in steps of 1s
    vips[0].vrrp.advert_interval: 256s is not valid in VRRP version 2: expected 1s to 255s in steps of 1s
    vips[0].vrrp.auth.pass: is empty: expected 1 to 8 bytes
    vips[0].vrrp.auth.pass: is 14 bytes long: expected 1 to 8 bytes
    vips[0].vrrp.checksum: VRRP version 2 has only one checksum format; remove it, or set `version: 3`
    vips[0].vrrp.auth: VRRP version 3 has no authentication; remove it, or set `version: 2`
    vips[0].vrrp.advert_interval: 15ms is not valid in VRRP version 3: expected 10ms to 40950ms in steps of 10ms
    vips[0].vrrp.advert_interval: 41s is not valid in VRRP version 3: expected 10ms to 40950ms in steps of 10ms
    pools[0].real_servers[0].port: 70000 is outside 0 to 65535
    pools[0].real_servers[0].weight: 2147483648 is outside 0 to 2147483647
    pools[0].min_healthy: 65536 is outside 0 to 65535
    pools[0].check.port: 0 is outside 1 to 65535
    pools[0].check.interval: 50ms is outside 100ms to 1h
    pools[0].check.timeout: 61s is outside 10ms to 1m
    pools[0].check.retries: 101 is outside 0 to 100
    pools[0].check.delay_before_retry: 0s is outside 10ms to 1h
    services[0].persistence: 1500ms is not in whole seconds; round it: the kernel stores this timeout in whole seconds
    services[0].persistence: 745h is outside 0s to 744h
    "#);
}

#[test]
fn invalid_discovery_sources_are_rejected() {
    let mut text = String::new();
    for discovery in [
        tree!({}),
        tree!({ file: { path: "/etc/web.json" }, dns: { name: "web.example", record: "srv" } }),
        tree!({ file: {} }),
        tree!({ file: { path: "web.json", interval: "2h" } }),
        tree!({ dns: { name: "web.example" } }),
        tree!({ dns: { name: "web.example", record: "srv", port: 80, weight: 2 } }),
        tree!({ dns: { name: "web.example", record: "a" } }),
        tree!({ dns: { name: "web.example", record: "a", port: 81 } }),
        tree!({ dns: { name: "web.example", record: "aaaa", port: 80 } }),
        tree!({ dns: { name: "web.example", record: "mx" } }),
        tree!({ dns: { name: "web..example", record: "srv" } }),
        tree!({ dns: { name: "", record: "srv", servers: ["one", "192.0.2.53:0", "192.0.2.53:53", "192.0.2.53"] } }),
        tree!({ consul: {} }),
        tree!({ consul: { service: "web", url: "web", tags: ["a", "a"], verify: false } }),
        tree!({ etcd: {} }),
        tree!({ etcd: { prefix: "/", endpoints: [], user: "root", verify: false } }),
        tree!({ kubernetes: {} }),
        tree!({ kubernetes: { service: "web", namespace: "a..b", url: "http://a", ca_file: "/c", verify: false } }),
        tree!({ kubernetes: { service: "web", ca_file: "c", verify: false } }),
        tree!({ nacos: {} }),
        tree!({ file: { path: "/etc/web.json" }, hold_back: "2h" }),
    ] {
        let mut tree = minimal_tree();
        set_path(&mut tree, "pools.0.real_servers", None);
        set_path(&mut tree, "pools.0.discovery", Some(discovery));
        text += &fault_lines(&tree);
        text.push('\n');
    }
    assert_snapshot!(text, @r#"
    pools[0].discovery: expected exactly one discovery source; use `file`, `dns`, `http`, `consul`, `etcd`, `kubernetes`, `nacos` or `push`
    pools[0].discovery: expected exactly one discovery source; use `file`, `dns`, `http`, `consul`, `etcd`, `kubernetes`, `nacos` or `push`
    pools[0].discovery.file.path: is missing
    pools[0].discovery.file.path: "web.json" is not an absolute path
    pools[0].discovery.file.interval: 2h is outside 100ms to 1h
    pools[0].discovery.dns.record: is missing
    pools[0].discovery.dns.port: SRV records carry their own port; remove it
    pools[0].discovery.dns.weight: SRV records carry their own weight; remove it
    pools[0].discovery.dns.port: is missing: A records carry no port
    pools[0].discovery.dns.port: 81 is not the port of service `web` (80); only `forwarding: nat` translates ports

    pools[0].discovery.dns.record: invalid DNS record type "mx"; expected one of `srv`, `a`, `aaaa`
    pools[0].discovery.dns.name: "web..example" is not a DNS name; expected dot-separated labels of 1 to 63 letters, digits, `-` and `_`
    pools[0].discovery.dns.servers[0]: "one" is not a DNS server's address; use `192.0.2.53` or `192.0.2.53:5353`
    pools[0].discovery.dns.name: is empty: expected 1 to 253 bytes
    pools[0].discovery.dns.servers[1]: invalid DNS server address 192.0.2.53:0
    pools[0].discovery.dns.servers[3]: 192.0.2.53:53 is listed twice
    pools[0].discovery.consul.service: is missing
    pools[0].discovery.consul.tags[1]: "a" is listed twice
    pools[0].discovery.consul.url: invalid URL; use `http://HOST/PATH` or `https://HOST:PORT/PATH`; put credentials in the file named by `token_file`
    pools[0].discovery.consul.verify: only valid with `https` URLs
    pools[0].discovery.etcd.prefix: is missing
    pools[0].discovery.etcd.endpoints: 0 endpoints: expected 1 to 9
    pools[0].discovery.etcd.password_file: is missing; `user` requires it
    pools[0].discovery.etcd.verify: only valid with `https` URLs
    pools[0].discovery.kubernetes.service: is missing
    pools[0].discovery.kubernetes.namespace: "a..b" is not a DNS name; expected dot-separated labels of 1 to 63 letters, digits, `-` and `_`
    pools[0].discovery.kubernetes.verify: only valid with `https` URLs
    pools[0].discovery.kubernetes.ca_file: only valid with `https` URLs
    pools[0].discovery.kubernetes.ca_file: "c" is not an absolute path
    pools[0].discovery.kubernetes.ca_file: has no effect with `verify: false`
    pools[0].discovery.nacos.service: is missing
    pools[0].discovery.hold_back: 2h is outside 0s to 1h
    "#);
}

#[test]
fn conflicts_and_dangling_references_are_rejected() {
    let mut text = String::new();
    let other_vip = |address: &str, interface: &str, vrid: i64| {
        let mut vip = tree!({ name: "two" });
        set_path(&mut vip, "addresses", Some(Value::List(vec![address.into()])));
        set_path(&mut vip, "interface", Some(interface.into()));
        set_path(&mut vip, "vrrp.vrid", Some(Value::Integer(vrid.into())));
        vip
    };
    for (path, value) in [
        ("vips.1", other_vip("192.0.2.100", "eth0", 52)),
        ("vips.1", other_vip("192.0.2.101", "eth0", 51)),
        ("vips.1", other_vip("192.0.2.101", "eth1", 51)),
        ("vips.0.addresses", tree!(["192.0.2.100", "192.0.2.100"])),
        ("pools.1", tree!({ name: "web", real_servers: [] })),
        ("pools.0.real_servers.1", tree!({ address: "10.0.0.3", port: 80, weight: 3 })),
        ("pools.0.real_servers.1", tree!({ address: "10.0.0.4", port: 8080 })),
        ("pools.0.real_servers.1", tree!({ address: "192.0.2.100", port: 80 })),
        ("pools.0.discovery", tree!({ file: { path: "/etc/web.json" } })),
        ("services.1", tree!({ name: "two", vip: "web", port: 80, pool: "web" })),
        ("services.1", tree!({ name: "two", vip: "web", port: 80, protocol: "udp", pool: "web" })),
        ("services.1", tree!({ name: "web", vip: "mail", port: 80, pool: "wep" })),
    ] {
        text += &format!("# {path}\n{}\n", faults_after(&[(path, value)]));
    }
    assert_snapshot!(text, @r#"
    # vips.1
    vips[1].addresses[0]: 192.0.2.100 is already listed as vips[0].addresses[0]
    # vips.1
    vips[1].vrrp.vrid: VRID 51 on eth0 is already used by vips[0]; give each VIP group of an interface its own VRID
    # vips.1

    # vips.0.addresses
    vips[0].addresses[1]: 192.0.2.100 is already listed as vips[0].addresses[0]
    # pools.1
    pools[1].name: `web` is already the name of pools[0]
    # pools.0.real_servers.1
    pools[0].real_servers[1]: 10.0.0.3:80 is already listed as pools[0].real_servers[0]
    # pools.0.real_servers.1
    pools[0].real_servers[1].port: 8080 is not the port of service `web` (80); omit it to use the service's, because only `forwarding: nat` translates ports
    # pools.0.real_servers.1
    pools[0].real_servers[1].address: 192.0.2.100 is an address of VIP group `web`; use the real server's own address
    # pools.0.discovery
    pools[0].discovery: cannot be combined with `real_servers`; remove `discovery` or `real_servers`
    # services.1
    services[1]: services[0] already uses tcp port 80 of VIP group `web`
    # services.1

    # services.1
    services[1].name: `web` is already the name of services[0]
    services[1].vip: no VIP group is named "mail"; use a name from `vips`
    services[1].pool: no pool is named "wep"; did you mean "web"?
    "#);
}

#[test]
fn missing_and_duplicate_keys_are_reported() {
    let mut text = String::new();
    for path in [
        "fleet",
        "fleet.name",
        "vips.0.name",
        "vips.0.addresses",
        "vips.0.interface",
        "vips.0.vrrp",
        "vips.0.vrrp.vrid",
        "pools.0.name",
        "pools.0.real_servers",
        "pools.0.real_servers.0.address",
        "services.0.name",
        "services.0.vip",
        "services.0.port",
        "services.0.pool",
    ] {
        let mut tree = minimal_tree();
        set_path(&mut tree, path, None);
        text += &fault_lines(&tree);
        text.push('\n');
    }
    let mut with_duplicate = minimal_tree();
    let Value::Map(entries) = &mut with_duplicate else { panic!("no map") };
    entries.push(("pools".to_owned(), tree!([])));
    text += &fault_lines(&with_duplicate);
    assert_snapshot!(text, @r#"
    fleet: is missing
    fleet.name: is missing
    vips[0].name: is missing
    vips[0].addresses: is missing
    vips[0].interface: is missing
    vips[0].vrrp: is missing
    vips[0].vrrp.vrid: is missing
    pools[0].name: is missing
    pools[0].real_servers: is missing; set `real_servers` or `discovery`; an empty pool is `real_servers: []`
    pools[0].real_servers[0].address: is missing
    services[0].name: is missing
    services[0].vip: is missing
    services[0].port: is missing; set `port` or `fwmark`
    services[0].pool: is missing
    pools: duplicate key
    "#);
}

#[test]
fn faults_never_contain_the_password() {
    for pass in [tree!("secret-of-ours"), tree!(918_273_645), tree!(["918273645"])] {
        let text =
            faults_after(&[("vips.0.vrrp.auth", Value::Map(vec![("pass".to_owned(), pass)]))]);
        assert!(text.starts_with("vips[0].vrrp.auth.pass: "), "{text}");
        assert!(!text.contains("secret") && !text.contains("918"), "{text}");
    }
}

#[test]
fn committed_document_is_checked_for_parse_errors_but_not_validation_rules() {
    let mut tree = minimal_tree();
    set_path(&mut tree, "services.0.pool", Some(tree!("gone")));
    assert!(decode(&tree).is_err());
    assert_eq!(decode_committed(&tree).unwrap().services[0].pool, "gone");
    set_path(&mut tree, "services.0.scheduler", Some(tree!("wlcc")));
    assert!(decode_committed(&tree).is_err());
}

proptest! {

    #[test]
    fn document_round_trips_through_encode_and_decode(document in arbitrary::document()) {
        prop_assert_eq!(faults(&document), vec![]);
        let tree = encode(&document);
        prop_assert_eq!(decode(&tree), Ok(document.clone()));
        prop_assert_eq!(decode_committed(&tree), Ok(document));
    }

    #[test]
    fn decoding_any_tree_terminates_and_faults_have_messages(tree in mutated_tree()) {
        if let Err(faults) = decode(&tree) {
            prop_assert!(!faults.is_empty());
            for fault in faults {
                prop_assert!(!fault.message.is_empty());
            }
        }
    }
}

/// Generates a valid document's tree with one leaf replaced by an arbitrary value.
fn mutated_tree() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::Bool),
        any::<i128>().prop_map(Value::Integer),
        any::<f64>().prop_map(Value::Float),
        ".{0,12}".prop_map(Value::Text),
        Just(Value::List(vec![])),
        Just(Value::Map(vec![])),
    ];
    (arbitrary::document(), leaf, any::<prop::sample::Index>()).prop_map(
        |(document, leaf, selector)| {
            let mut tree = encode(&document);
            let count = visit_leaves(&mut tree, &mut |_| ());
            let (chosen, mut visited) = (selector.index(count), 0);
            visit_leaves(&mut tree, &mut |value| {
                if visited == chosen {
                    *value = leaf.clone();
                }
                visited += 1;
            });
            tree
        },
    )
}

/// Calls `visit` on every scalar and empty container, and returns their count.
fn visit_leaves(tree: &mut Value, visit: &mut impl FnMut(&mut Value)) -> usize {
    match tree {
        Value::List(values) if !values.is_empty() => {
            values.iter_mut().map(|value| visit_leaves(value, visit)).sum()
        }
        Value::Map(entries) if !entries.is_empty() => {
            entries.iter_mut().map(|(_, value)| visit_leaves(value, visit)).sum()
        }
        Value::Null
        | Value::Bool(_)
        | Value::Integer(_)
        | Value::Float(_)
        | Value::Text(_)
        | Value::List(_)
        | Value::Map(_) => {
            visit(tree);
            1
        }
    }
}
