//! Third-party gRPC clients, which use only reflection and the proto files.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::peers::{Grpcurl, ResponseStream, call_with_python};
use lvsmesh_tests::{Fleet, eventually};
use serde_json::{Value, json};

use crate::releases::readme::markdown::{fenced_blocks, section};

fn call_control_rpc(client: &Grpcurl, method: &str, message: &Value) -> Result<Value, String> {
    client.call(&format!("lvsmesh.v1.Control/{method}"), message)
}

/// Applies `document` on top of revision `expected`, asserts that this creates the next revision, and returns the
/// response.
fn apply_document(client: &Grpcurl, document: &Value, expected: u64) -> Value {
    let message =
        json!({ "document": document, "expectedRevision": expected, "message": "by hand" });
    let response =
        call_control_rpc(client, "Apply", &message).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(response["revision"], (expected + 1).to_string(), "{response}");
    response
}

fn sample_document() -> Value {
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

/// Waits for a `Watch` response that satisfies `predicate`.
fn wait_for_response(
    responses: &ResponseStream,
    description: &str,
    predicate: impl Fn(&Value) -> bool,
) -> Value {
    let found = || responses.received_responses().into_iter().rev().find(&predicate);
    eventually(&format!("Watch says: {description}"), Duration::from_secs(30), found)
}

fn server_state_and_weight(status: &Value, address: &str) -> (String, u64) {
    let real_servers = status["services"][0]["realServers"].as_array().into_iter().flatten();
    let mut found = real_servers.filter(|it| it["address"] == address);
    let real_server = found.next().cloned().unwrap_or_default();
    (
        real_server["state"].as_str().unwrap_or_default().to_owned(),
        real_server["weight"].as_u64().unwrap_or(0),
    )
}

#[test]
fn grpcurl_can_apply_watch_drain_and_roll_back() {
    let fleet = Fleet::start();
    let directory = fleet.lab.directory("grpcurl");
    let operator_certificate = fleet.ca.issue_operator(&directory, "deployer");
    let namespace = fleet.client().namespace.clone();
    // Connect to an agent that is not the leader.
    let client =
        Grpcurl { namespace, operator_certificate, agent_endpoint: format!("{}:7400", RS_1.1) };

    let services = client.run(&[], &["list"]).unwrap_or_else(|error| panic!("{error}"));
    let services: BTreeSet<&str> = services.lines().collect();
    let expected = [
        "grpc.health.v1.Health",
        "grpc.reflection.v1.ServerReflection",
        "grpc.reflection.v1alpha.ServerReflection",
        "lvsmesh.v1.Control",
    ];
    assert_eq!(services, expected.into());
    let output = client.run(&[], &["describe", "lvsmesh.v1.Vip"]).unwrap_or_default();
    assert!(
        output.contains("// The interface on each director. Required, unless the group is routed.\n  string interface = 3;"),
        "{output}"
    );
    let hidden = client.run(&[], &["describe", "lvsmesh.internal.v1.Peer"]);
    assert!(hidden.is_err(), "{hidden:?}");
    let health = client.call("grpc.health.v1.Health/Check", &json!({}));
    assert_eq!(health, Ok(json!({ "status": "SERVING" })));

    let mut invalid = sample_document();
    invalid["vips"][0]["vrrp"]["vrid"] = json!(256);
    let refusal = call_control_rpc(&client, "Apply", &json!({ "document": invalid })).unwrap_err();
    for part in
        ["InvalidArgument", "INVALID_DOCUMENT", "vips[0].vrrp.vrid", "google.rpc.BadRequest"]
    {
        assert!(refusal.contains(part), "no {part} in {refusal}");
    }

    let _first = apply_document(&client, &sample_document(), 0);
    let log = directory.join("watch.json");
    let watch = client.watch("lvsmesh.v1.Control/Watch", &json!({ "after": 0 }), &log);
    let ready = wait_for_response(&watch, "both real servers are ready", |status| {
        status["services"][0]["ready"] == 2
    });
    assert_eq!(ready["revision"], "1");

    let drained =
        call_control_rpc(&client, "Drain", &json!({ "what": RS_1.0, "message": "new disk" }));
    let address = format!("{}:80", RS_1.1);
    assert_eq!(drained.map(|response| response["realServers"].clone()), Ok(json!([address])));
    let _drains = wait_for_response(&watch, "one drains", |status| {
        server_state_and_weight(status, &address).0 == "drains"
    });
    let undrain = json!({ "what": RS_1.0, "undo": true });
    let _served =
        call_control_rpc(&client, "Drain", &undrain).unwrap_or_else(|error| panic!("{error}"));

    // `Apply` accepts the document that `Get` returns.
    let get = |revision: u64| {
        let response = call_control_rpc(&client, "Get", &json!({ "revision": revision }));
        response.unwrap_or_else(|error| panic!("{error}"))["document"].clone()
    };
    let mut heavier = get(0);
    heavier["pools"][0]["realServers"][0]["weight"] = json!(5);
    let changed = apply_document(&client, &heavier, 1);
    assert_eq!(
        changed["changes"],
        json!([format!("pools/web: real server {address} weight 1 -> 5")])
    );
    let _heavier = wait_for_response(&watch, "the new weight", |status| {
        server_state_and_weight(status, &address) == ("serves".to_owned(), 5)
    });
    // Change the weight, because reapplying the current document would not be a conflict.
    heavier["pools"][0]["realServers"][0]["weight"] = json!(6);
    let stale_request = json!({ "document": heavier, "expectedRevision": 1 });
    let refusal = call_control_rpc(&client, "Apply", &stale_request).unwrap_err();
    assert!(refusal.contains("REVISION_CHANGED"), "{refusal}");

    let _rolled_back = apply_document(&client, &get(1), 2);
    let _as_before = wait_for_response(&watch, "the old weight", |status| {
        status["revision"] == "3" && server_state_and_weight(status, &address).1 == 1
    });
    let mut empty = sample_document();
    for kind in ["pools", "services", "vips"] {
        empty[kind] = json!([]);
    }
    let _deleted = apply_document(&client, &empty, 3);
    let _gone = wait_for_response(&watch, "no service any more", |status| {
        status["revision"] == "4" && status["services"] == json!([])
    });

    let output = watch.received_responses();
    let revisions = output.iter().filter_map(|status| status["revisions"].as_array()).flatten();
    let seen: Vec<_> =
        revisions.map(|it| (it["revision"].as_str(), it["author"].as_str())).collect();
    let author = Some("operator/deployer");
    assert_eq!(
        seen,
        [(Some("1"), author), (Some("2"), author), (Some("3"), author), (Some("4"), author)]
    );
}

#[test]
fn the_manuals_grpcurl_alias_gets_the_whole_document() {
    let fleet = Fleet::start();
    let extra_vip_keys = "\n    failover_set: front".to_owned();
    let extra_fleet_keys = ", no_quorum: auto".to_owned();
    fleet.apply(&Document { extra_vip_keys, extra_fleet_keys, ..Document::vip_only() });
    let directory = fleet.lab.directory(CLIENT.0);
    let credentials = directory.join("credentials");
    fleet.ca.issue_operator(&directory, "reader").copy_to(&credentials);
    let page = include_str!("../../../docs/reference/grpc.md");
    let commands = fenced_blocks(section(page, "## Explore with grpcurl").unwrap(), Some("sh"));
    let script = format!("grpcurl() {{ \"$0\" \"$@\"; }}\n{}", commands.concat());
    let mut shell = Command::new("bash");
    shell.args(["-O", "expand_aliases", "-ec", &script]).arg(Grpcurl::program());
    shell.current_dir(credentials);
    let output = fleet.client().namespace.run_inside(|| shell.output()).unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("message Service"), "{output:?}");
    assert!(printed.contains("\"front\""), "{printed}");
}

/// gRPC's C core rejects responses with long headers.
#[test]
fn python_client_gets_error_details_for_document_with_hundreds_of_errors() {
    let fleet = Fleet::start();
    let directory = fleet.lab.directory(CLIENT.0);
    let operator = fleet.ca.issue_operator(&directory, "program");
    let pools: Vec<Value> =
        (0..300).map(|n| json!({ "name": format!("pool {n}"), "sorry": "nobody" })).collect();
    let message = json!({ "document": { "fleet": { "name": "lab" }, "pools": pools } });
    let agent = format!("{}:7400", LVS_2.1);
    let response = call_with_python(fleet.client(), &operator, &agent, "Apply", &message);
    assert_eq!(response["code"], "INVALID_ARGUMENT", "{response}");
    assert_eq!(response["reason"], "INVALID_DOCUMENT", "{response}");
    assert_eq!(response["fields"][0], "pools[0].name", "{response}");
    let version = call_with_python(fleet.client(), &operator, &agent, "Version", &json!({}));
    assert_eq!(version["answer"]["node"], LVS_2.0, "{version}");
}
