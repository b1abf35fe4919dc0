//! What each release had on disk opens whole.
//!
//! `tests/upgrade/stored/COMMIT/` has the data directory of its agent, stopped cleanly after it had applied the documents of `deploy/examples/`; what its
//! lvsctl then printed; and a snapshot that it saved. `tests/upgrade/record` makes them.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, LVS_1};
use lvsmesh_tests::{Lab, eventually, pace};
use serde_json::Value;

/// Whether `now` starts with the events of `then`, with every field that they had. The agent composes `text`, and the `reason` of a few kinds, in
/// the wording of its own release; those only have to be present.
pub(crate) fn events_are_kept(then: &[Value], now: &[Value]) -> bool {
    let is_kept = |(then, now): (&Value, &Value)| {
        let composed = ["on-trial", "confirmed", "taken-back", "pool-short"]
            .iter()
            .any(|kind| then["kind"] == *kind);
        then.as_object().expect("an event is an object").iter().all(|(field, value)| {
            let worded = field == "text" || (field == "reason" && composed);
            // After a downgrade, these two appear only as part of `reason`.
            let newer = ["author", "message"].contains(&field.as_str()) && now[field].is_null();
            if worded { now[field].is_string() } else { newer || now[field] == *value }
        })
    };
    then.len() <= now.len() && then.iter().zip(now).all(is_kept)
}

#[test]
fn the_disk_and_snapshot_of_cc3fc36_open_whole() {
    opens_whole("cc3fc36", 2);
}

#[test]
fn the_disk_and_snapshot_of_501dff6_open_whole() {
    opens_whole("501dff6", 3);
}

#[test]
fn the_disk_and_snapshot_of_eed41bc_open_whole() {
    opens_whole("eed41bc", 4);
}

#[test]
fn the_disk_and_snapshot_of_the_previous_release_open_whole() {
    opens_whole(&include_str!("../../upgrade/previous")[..7], 5);
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("it is JSON")
}

fn opens_whole(release: &str, cluster_version: u32) {
    let directory = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("upgrade/stored").join(release);
    let stored = |file: &str| directory.join(file);
    let text = |file: &str| std::fs::read_to_string(stored(file)).expect("it is in the tree");
    let lab = Lab::new(&[LVS_1, CLIENT]);
    let node = lab.node(LVS_1.0);
    let settings = Settings {
        roles: vec!["director"],
        tls: None,
        profile: pace::profile().to_owned(),
        realtime: false,
        egress_filter: false,
        otlp_endpoint: None,
    };
    let mut agent = Agent::new(&lab, node, &settings);
    std::fs::create_dir_all(agent.data_directory()).expect("the lab's directory is writable");
    for file in ["identity.toml", "owned.json", "raft.redb"] {
        let copy = agent.data_directory().join(file);
        std::fs::copy(stored(file), &copy).expect("the lab's directory is writable");
        // As the agent had left them; a checkout may not keep who may read what.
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
    // Its comments have the revision, the drains and the overrides.
    eventually("the agent has its state", Duration::from_secs(20), || {
        (ctl.run(&["get", "-o", "yaml"]).out == text("document.yaml")).then_some(())
    });
    let json =
        |command: &[&str]| parse(&ctl.run(&[command, &["-o", "json"]].concat()).expect_success());
    assert_eq!(json(&["history", "-n", "200"]), parse(&text("history.json")));
    if stored("events.json").exists() {
        let list = |events: Value| events.as_array().cloned().expect("a list of events");
        let (then, now) =
            (list(parse(&text("events.json"))), list(json(&["events", "-n", "1000"])));
        assert!(!then.is_empty() && events_are_kept(&then, &now), "{now:#?}");
    }
    assert_eq!(json(&["upgrade", "status"])["cluster_version"], cluster_version);

    // What the release printed and saved is accepted, and equals what is in force.
    let applied = parse(&ctl.apply(&text("document.yaml"), &["-o", "json"]).expect_success());
    let restored = json(&["snapshot", "restore", &stored("snapshot").to_string_lossy()]);
    assert_eq!([&applied["unchanged"], &restored["unchanged"]], [true, true]);
}
