//! This version loads the stored data of every release without loss.
//!
//! `tests/upgrade/stored/COMMIT/` has the data directory of that release's agent, stopped cleanly after it applied the
//! documents in `deploy/examples/`. It also has the output of that release's lvsctl, and a snapshot.
//! `tests/upgrade/record` creates these files.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, LVS_1};
use lvsmesh_tests::{Lab, eventually, timing};
use serde_json::Value;

/// Whether `current` starts with the events of `recorded`, field by field. `text`, and `reason` for a few event kinds,
/// only have to be present, because their wording differs between releases.
pub(crate) fn events_are_kept(recorded: &[Value], current: &[Value]) -> bool {
    let is_kept = |(recorded, current): (&Value, &Value)| {
        let has_generated_reason = ["on-trial", "confirmed", "taken-back", "pool-short"]
            .iter()
            .any(|kind| recorded["kind"] == *kind);
        recorded.as_object().expect("an event is an object").iter().all(|(field, value)| {
            let is_generated = field == "text" || (field == "reason" && has_generated_reason);
            // After a downgrade, these two appear only as part of `reason`.
            let newer = ["author", "message"].contains(&field.as_str()) && current[field].is_null();
            if is_generated {
                current[field].is_string()
            } else {
                newer || current[field] == *value
            }
        })
    };
    recorded.len() <= current.len() && recorded.iter().zip(current).all(is_kept)
}

#[test]
fn data_and_snapshot_of_cc3fc36_load_without_loss() {
    assert_loads_without_loss("cc3fc36", 2);
}

#[test]
fn data_and_snapshot_of_501dff6_load_without_loss() {
    assert_loads_without_loss("501dff6", 3);
}

#[test]
fn data_and_snapshot_of_eed41bc_load_without_loss() {
    assert_loads_without_loss("eed41bc", 4);
}

#[test]
fn data_and_snapshot_of_a2eefaa_load_without_loss() {
    assert_loads_without_loss("a2eefaa", 5);
}

#[test]
fn data_and_snapshot_of_27f876d_load_without_loss() {
    assert_loads_without_loss("27f876d", 6);
}

#[test]
fn data_and_snapshot_of_dd03ea2_load_without_loss() {
    assert_loads_without_loss("dd03ea2", 7);
}

#[test]
fn data_and_snapshot_of_a1f3327_load_without_loss() {
    assert_loads_without_loss("a1f3327", 8);
}

#[test]
fn data_and_snapshot_of_42f0655_load_without_loss() {
    assert_loads_without_loss("42f0655", 8);
}

#[test]
fn data_and_snapshot_of_the_previous_release_load_without_loss() {
    assert_loads_without_loss(&include_str!("../../upgrade/previous")[..7], 9);
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("it is JSON")
}

fn assert_loads_without_loss(release: &str, cluster_version: u32) {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("upgrade/stored").join(release);
    let stored_path = |file: &str| directory.join(file);
    let text = |file: &str| std::fs::read_to_string(stored_path(file)).expect("it is in the tree");
    let lab = Lab::new(&[LVS_1, CLIENT]);
    let node = lab.node(LVS_1.0);
    let settings = Settings {
        roles: vec!["director"],
        tls: None,
        timing_profile: timing::profile().to_owned(),
        realtime: false,
        egress_filter: false,
        otlp_endpoint: None,
    };
    let mut agent = Agent::new(&lab, node, &settings);
    std::fs::create_dir_all(agent.data_directory()).expect("the lab's directory is writable");
    for file in ["identity.toml", "owned.json", "raft.redb"] {
        let copy = agent.data_directory().join(file);
        std::fs::copy(stored_path(file), &copy).expect("the lab's directory is writable");
        // Restore the agent's file mode, which a checkout does not preserve.
        std::fs::set_permissions(&copy, std::fs::Permissions::from_mode(0o600))
            .expect("the lab's directory is writable");
    }
    agent.start();
    let ctl = Lvsctl {
        namespace: lab.node(CLIENT.0).namespace.clone(),
        endpoints: vec![format!("{}:7400", LVS_1.1)],
        identity: None,
        directory: lab.directory(CLIENT.0),
        otlp_endpoint: None,
        release_directory: None,
    };
    // The comments in the output include the revision, the drains and the overrides.
    eventually("the agent has its state", Duration::from_secs(20), || {
        (ctl.run(&["get", "-o", "yaml"]).out == text("document.yaml")).then_some(())
    });
    let json =
        |command: &[&str]| parse(&ctl.run(&[command, &["-o", "json"]].concat()).expect_success());
    assert_eq!(json(&["history", "-n", "200"]), parse(&text("history.json")));
    if stored_path("events.json").exists() {
        let list = |events: Value| events.as_array().cloned().expect("a list of events");
        let (recorded, current) =
            (list(parse(&text("events.json"))), list(json(&["events", "-n", "1000"])));
        assert!(!recorded.is_empty() && events_are_kept(&recorded, &current), "{current:#?}");
    }
    assert_eq!(json(&["upgrade", "status"])["cluster_version"], cluster_version);

    // The release's document and snapshot are accepted, and equal the current state.
    let applied = parse(&ctl.apply(&text("document.yaml"), &["-o", "json"]).expect_success());
    let restored = json(&["snapshot", "restore", &stored_path("snapshot").to_string_lossy()]);
    assert_eq!([&applied["unchanged"], &restored["unchanged"]], [true, true]);
}
