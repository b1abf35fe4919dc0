//! Checks that the examples in `deploy/` are valid documents, and that the reference example has the expected contents.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_core::document::{Value, decode, encode};
use lvsmesh_core::model::{
    Auth, Check, CheckKind, Document, Fleet, Persistence, Pool, RealServer, Service, Vip, Vrrp,
};
use lvsmesh_proto::v1;

const REFERENCE: &str = include_str!("../../deploy/examples/reference.yaml");

#[test]
fn reference_example_decodes_to_expected_document() {
    let parsed: serde_json::Value = serde_saphyr::from_str(REFERENCE).unwrap();
    let document = decode(&to_value(&parsed));
    assert_eq!(document, Ok(expected_reference_document()));

    let document = document.unwrap();
    assert_eq!(Document::try_from(v1::Document::from(&document)), Ok(document.clone()));
    assert_eq!(decode(&encode(&document)), Ok(document));
}

#[test]
fn every_example_is_a_valid_document() {
    let directory = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples");
    let mut example_count = 0;
    for entry in std::fs::read_dir(&directory).unwrap() {
        let path = entry.unwrap().path();
        let parsed: serde_json::Value =
            serde_saphyr::from_str(&std::fs::read_to_string(&path).unwrap()).unwrap();
        let document = decode(&to_value(&parsed));
        let document = document.unwrap_or_else(|faults| panic!("{}: {faults:?}", path.display()));
        assert_eq!(Document::try_from(v1::Document::from(&document)), Ok(document));
        example_count += 1;
    }
    assert!(example_count >= 4, "{example_count} in {}", directory.display());
}

fn expected_reference_document() -> Document {
    let server = |last| RealServer::new(IpAddr::from([192, 168, 3, last]), 80, 3);
    let timeout = Duration::from_secs(50);
    Document {
        fleet: Fleet { name: "reference".into(), ..Fleet::default() },
        vips: vec![Vip {
            preference: vec!["lvs-1".into(), "lvs-2".into()],
            vrrp: Vrrp { priority: 100, auth: Some(Auth::Pass("1111".into())), ..Vrrp::new(51) },
            ..Vip::new("web", "eth0", 51, vec![IpAddr::from([192, 168, 3, 100])])
        }],
        pools: vec![Pool {
            checks: vec![Check::new(CheckKind::Tcp)],
            ..Pool::new("web", vec![server(3), server(102)])
        }],
        services: vec![Service {
            persistence: Persistence { timeout, ..Persistence::default() },
            ..Service::new("web", "web", 80, "web")
        }],
    }
}

/// Converts a parsed file to the value tree that `lvsmesh_core` decodes.
fn to_value(parsed: &serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match parsed {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => {
            let integer = number.as_i64().expect("the example has whole numbers only");
            Value::Integer(integer.into())
        }
        Json::String(text) => text.as_str().into(),
        Json::Array(values) => Value::List(values.iter().map(to_value).collect()),
        Json::Object(entries) => {
            Value::Map(entries.iter().map(|(key, value)| (key.clone(), to_value(value))).collect())
        }
    }
}
