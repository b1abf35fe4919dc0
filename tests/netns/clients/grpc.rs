//! Clients that know only reflection and the protos.

use std::collections::BTreeSet;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::peers::{Grpcurl, ResponseStream, call_with_python};
use lvsmesh_tests::{Fleet, eventually};
use serde_json::{Value, json};

fn control(client: &Grpcurl, call: &str, message: &Value) -> Result<Value, String> {
    client.call(&format!("lvsmesh.v1.Control/{call}"), message)
}

/// What a program takes from one answer to the next call.
fn applied(client: &Grpcurl, document: &Value, expected: u64) -> Value {
    let message =
        json!({ "document": document, "expectedRevision": expected, "message": "by hand" });
    let answer = control(client, "Apply", &message).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(answer["revision"], (expected + 1).to_string(), "{answer}");
    answer
}

fn document() -> Value {
    json!({
        "fleet": { "name": "lab" },
        "vips": [{
            "name": "web", "addresses": [VIP], "interface": "eth0", "preference": [LVS_1.0, LVS_2.0], "vrrp": { "vrid": 51 },
        }],
        "pools": [{
            "name": "web",
            "realServers": [{ "address": RS_1.1, "port": 80 }, { "address": LVS_2.1, "port": 80 }],
        }],
        "services": [{
            "name": "web", "vip": "web", "port": 80, "scheduler": "SCHEDULER_RR", "pool": "web",
        }],
    })
}

/// Waits for an answer of which something holds.
fn sees(answers: &ResponseStream, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let found = || answers.received().into_iter().rev().find(&holds);
    eventually(&format!("Watch says: {what}"), Duration::from_secs(30), found)
}

/// State and weight of a real server.
fn server(status: &Value, address: &str) -> (String, u64) {
    let all = status["services"][0]["realServers"].as_array().into_iter().flatten();
    let mut found = all.filter(|it| it["address"] == address);
    let one = found.next().cloned().unwrap_or_default();
    (one["state"].as_str().unwrap_or_default().to_owned(), one["weight"].as_u64().unwrap_or(0))
}

#[test]
fn grpcurl_takes_a_fleet_through_a_whole_deployment() {
    let fleet = Fleet::start();
    let directory = fleet.lab.directory("grpcurl");
    let operator = fleet.ca.issue_operator(&directory, "deployer");
    let namespace = fleet.client().namespace.clone();
    // An agent that does not lead.
    let client = Grpcurl { namespace, operator, agent: format!("{}:7400", RS_1.1) };

    let services = client.run(&[], &["list"]).unwrap_or_else(|error| panic!("{error}"));
    let services: BTreeSet<&str> = services.lines().collect();
    let expected = [
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
        "lvsmesh.v1.Control",
    ];
    assert_eq!(services, expected.into());
    let told = client.run(&[], &["describe", "lvsmesh.v1.Vip"]).unwrap_or_default();
    assert!(
        told.contains("// The interface on each director. Required, unless the group is routed.\n  string interface = 3;"),
        "{told}"
    );
    let hidden = client.run(&[], &["describe", "lvsmesh.internal.v1.Peer"]);
    assert!(hidden.is_err(), "{hidden:?}");
    let health = client.call("grpc.health.v1.Health/Check", &json!({}));
    assert_eq!(health, Ok(json!({ "status": "SERVING" })));

    let mut wrong = document();
    wrong["vips"][0]["vrrp"]["vrid"] = json!(256);
    let refusal = control(&client, "Apply", &json!({ "document": wrong })).unwrap_err();
    for said in
        ["InvalidArgument", "INVALID_DOCUMENT", "vips[0].vrrp.vrid", "google.rpc.BadRequest"]
    {
        assert!(refusal.contains(said), "no {said} in {refusal}");
    }

    let _first = applied(&client, &document(), 0);
    let log = directory.join("watch.json");
    let watch = client.watch("lvsmesh.v1.Control/Watch", &json!({ "after": 0 }), &log);
    let ready =
        sees(&watch, "both real servers are ready", |status| status["services"][0]["ready"] == 2);
    assert_eq!(ready["revision"], "1");

    let drained = control(&client, "Drain", &json!({ "what": RS_1.0, "message": "new disk" }));
    let address = format!("{}:80", RS_1.1);
    assert_eq!(drained.map(|answer| answer["realServers"].clone()), Ok(json!([address])));
    let _drains = sees(&watch, "one drains", |status| server(status, &address).0 == "drains");
    let back = json!({ "what": RS_1.0, "undo": true });
    let _served = control(&client, "Drain", &back).unwrap_or_else(|error| panic!("{error}"));

    // What Get answers, Apply takes.
    let get = |revision: u64| {
        let answer = control(&client, "Get", &json!({ "revision": revision }));
        answer.unwrap_or_else(|error| panic!("{error}"))["document"].clone()
    };
    let mut heavier = get(0);
    heavier["pools"][0]["realServers"][0]["weight"] = json!(5);
    let changed = applied(&client, &heavier, 1);
    assert_eq!(
        changed["changes"],
        json!([format!("pools/web: real server {address} weight 1 -> 5")])
    );
    let _heavier = sees(&watch, "the new weight", |status| {
        server(status, &address) == ("serves".to_owned(), 5)
    });
    // The same document again is no conflict: it is there already.
    heavier["pools"][0]["realServers"][0]["weight"] = json!(6);
    let late = json!({ "document": heavier, "expectedRevision": 1 });
    let refusal = control(&client, "Apply", &late).unwrap_err();
    assert!(refusal.contains("REVISION_CHANGED"), "{refusal}");

    let _rolled_back = applied(&client, &get(1), 2);
    let _as_before = sees(&watch, "the old weight", |status| {
        status["revision"] == "3" && server(status, &address).1 == 1
    });
    let mut nothing = document();
    for kind in ["pools", "services", "vips"] {
        nothing[kind] = json!([]);
    }
    let _deleted = applied(&client, &nothing, 3);
    let _gone = sees(&watch, "no service any more", |status| {
        status["revision"] == "4" && status["services"] == json!([])
    });

    let told = watch.received();
    let revisions = told.iter().filter_map(|status| status["revisions"].as_array()).flatten();
    let seen: Vec<_> =
        revisions.map(|it| (it["revision"].as_str(), it["author"].as_str())).collect();
    let by = Some("operator/deployer");
    assert_eq!(seen, [(Some("1"), by), (Some("2"), by), (Some("3"), by), (Some("4"), by)]);
}

/// gRPC's C core refuses answers whose headers are long.
#[test]
fn python_learns_what_is_wrong_with_a_document_that_has_hundreds_of_faults() {
    let fleet = Fleet::start();
    let directory = fleet.lab.directory(CLIENT.0);
    let operator = fleet.ca.issue_operator(&directory, "program");
    let pools: Vec<Value> =
        (0..300).map(|n| json!({ "name": format!("pool {n}"), "sorry": "nobody" })).collect();
    let message = json!({ "document": { "fleet": { "name": "lab" }, "pools": pools } });
    let agent = format!("{}:7400", LVS_2.1);
    let answer = call_with_python(fleet.client(), &operator, &agent, "Apply", &message);
    assert_eq!(answer["code"], "INVALID_ARGUMENT", "{answer}");
    assert_eq!(answer["reason"], "INVALID_DOCUMENT", "{answer}");
    assert_eq!(answer["fields"][0], "pools[0].name", "{answer}");
    let version = call_with_python(fleet.client(), &operator, &agent, "Version", &json!({}));
    assert_eq!(version["answer"]["node"], LVS_2.0, "{version}");
}
