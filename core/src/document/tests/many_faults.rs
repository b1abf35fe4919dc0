//! Documents that repeat one mistake many times. With quadratic validation, these tests take hours.

use super::*;

const COUNT: usize = 50_000;

fn numbered(count: usize, item: impl Fn(usize) -> Value) -> Value {
    Value::List((0..count).map(item).collect())
}

fn named(name: String, mut object: Value) -> Value {
    set_path(&mut object, "name", Some(name.into()));
    object
}

fn service(number: usize, pool: &str) -> Value {
    let mut service = named(format!("service-{number}"), tree!({ vip: "web" }));
    set_path(&mut service, "port", Some(u32::try_from(number + 1).unwrap().into()));
    set_path(&mut service, "pool", Some(pool.into()));
    service
}

fn real_server(number: usize, suffix: &str) -> Value {
    let address = std::net::Ipv4Addr::from_bits(0x0a00_0001 + u32::try_from(number).unwrap());
    let mut server = tree!({ port: 65535 });
    set_path(&mut server, "address", Some(format!("{address}{suffix}").into()));
    server
}

#[test]
fn every_unparsable_address_is_reported_and_no_violation_of_its_placeholder() {
    let mut tree = minimal_tree();
    set_path(&mut tree, "services", None);
    set_path(&mut tree, "pools.0.real_servers", Some(numbered(COUNT, |it| real_server(it, ":80"))));
    let faults = decode(&tree).unwrap_err();
    assert_eq!(faults.len(), COUNT);
    assert!(faults.iter().all(|fault| fault.message.ends_with("is not an IP address")));
}

#[test]
fn every_wrong_reference_is_reported_and_the_first_get_a_suggestion() {
    let mut tree = minimal_tree();
    let pool = |number| named(format!("pool-{number}"), tree!({ real_servers: [] }));
    set_path(&mut tree, "pools", Some(numbered(COUNT, pool)));
    set_path(&mut tree, "services", Some(numbered(COUNT, |it| service(it, &format!("pool_{it}")))));
    let faults = decode(&tree).unwrap_err();
    assert_eq!(faults.len(), COUNT);
    assert_eq!(faults[0].hint.as_deref(), Some("did you mean \"pool-0\"?"));
    assert_eq!(faults[COUNT - 1].hint.as_deref(), Some("use a name from `pools`"));
}

#[test]
fn overlong_reference_is_not_compared_with_an_overlong_name() {
    let name = "x".repeat(1 << 20);
    let changes = [
        ("pools.0.name", format!("a{name}").into()),
        ("services.0.pool", format!("b{name}").into()),
    ];
    assert!(faults_after(&changes).ends_with("use a name from `pools`"));
}

#[test]
fn first_faults_and_their_count_agree_with_the_complete_list() {
    let mut tree = minimal_tree();
    let server = |number| real_server(number, if number < 3 { ":80" } else { "" });
    set_path(&mut tree, "pools.0.real_servers", Some(numbered(30, server)));
    set_path(&mut tree, "services", Some(numbered(20, |it| service(it, "web"))));
    let all = decode(&tree).unwrap_err();
    assert_eq!(all.len(), 3 + 20 * 30, "each service has another port than each real server");
    for kept in [0, 2, 100] {
        let expected = FirstFaults { faults: all[..kept].to_vec(), count: all.len() };
        assert_eq!(decode_keeping_first_faults(&tree, kept), Err(expected));
    }
}
