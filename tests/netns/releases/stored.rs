//! This version loads the stored data of every release without loss.
//!
//! `tests/upgrade/stored/COMMIT/` has the data directory of that release's agent, stopped cleanly after it applied the
//! documents in `deploy/examples/`. It also has the output of that release's lvsctl, and a snapshot.
//! `tests/upgrade/record` creates these files. `fleet-N/` has three nodes with the built-in CA at cluster version N,
//! from `tests/upgrade/record-fleet`.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use lvsmesh_agent::raft::storage::{LogStore as _, RedbStore};
use lvsmesh_common::text::{self, Text};
use lvsmesh_core::version::OLDEST;
use lvsmesh_proto::backup;
use lvsmesh_proto::convert::decode_snapshot;
use lvsmesh_tests::agent::{Agent, Settings, stored_directory};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::reference_lab;
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::{Lab, eventually, timing};
use nix::sys::signal::Signal;
use serde_json::Value;

use super::upgrade::{assert_replicas_agree, run_json};

/// Whether `current` starts with the events of `recorded`, field by field. `text`, and `reason` for a few event kinds,
/// only have to be present, because their wording differs between releases.
pub(crate) fn events_are_kept(recorded: &[Value], current: &[Value]) -> bool {
    let is_kept = |(recorded, current): (&Value, &Value)| {
        let has_generated_reason = ["on-trial", "confirmed", "taken-back", "pool-short"]
            .iter()
            .any(|kind| recorded["kind"] == *kind);
        recorded.as_object().expect("an event is an object").iter().all(|(field, value)| {
            let is_generated = field == "text" || (field == "reason" && has_generated_reason);
            if is_generated { current[field].is_string() } else { current[field] == *value }
        })
    };
    recorded.len() <= current.len() && recorded.iter().zip(current).all(is_kept)
}

#[test]
fn data_and_snapshot_of_cc3fc36_load_without_loss() {
    assert_loads_without_loss("cc3fc36");
}

#[test]
fn data_and_snapshot_of_501dff6_load_without_loss() {
    assert_loads_without_loss("501dff6");
}

#[test]
fn data_and_snapshot_of_eed41bc_load_without_loss() {
    assert_loads_without_loss("eed41bc");
}

#[test]
fn data_and_snapshot_of_a2eefaa_load_without_loss() {
    assert_loads_without_loss("a2eefaa");
}

#[test]
fn data_and_snapshot_of_27f876d_load_without_loss() {
    assert_loads_without_loss("27f876d");
}

#[test]
fn data_and_snapshot_of_dd03ea2_load_without_loss() {
    assert_loads_without_loss("dd03ea2");
}

#[test]
fn data_and_snapshot_of_a1f3327_load_without_loss() {
    assert_loads_without_loss("a1f3327");
}

#[test]
fn data_and_snapshot_of_42f0655_load_without_loss() {
    assert_loads_without_loss("42f0655");
}

#[test]
fn data_and_snapshot_of_031156e_load_without_loss() {
    assert_loads_without_loss("031156e");
}

#[test]
fn data_and_snapshot_of_a70289e_load_without_loss() {
    assert_loads_without_loss("a70289e");
}

#[test]
fn data_and_snapshot_of_the_previous_release_load_without_loss() {
    assert_loads_without_loss(&include_str!("../../upgrade/previous")[..7]);
}

#[test]
fn stopped_fleet_with_tls_starts_without_loss() {
    assert_fleet_starts_without_loss("fleet-11");
}

#[test]
fn stopped_fleet_with_tls_at_version_10_starts_without_loss() {
    assert_fleet_starts_without_loss("fleet-10");
}

#[test]
fn stopped_fleet_with_tls_that_is_not_finalized_starts_without_loss() {
    assert_fleet_starts_without_loss("fleet-9");
}

/// Kills the agent at each sync of its Raft log in turn, until one run has finished the migration.
#[test]
fn crash_at_any_write_of_the_migration_loses_nothing() {
    let release = "501dff6";
    for sync in 1.. {
        let lab = Lab::new(&[LVS_1, CLIENT]);
        let mut agent = create_agent(&lab, LVS_1.0, &["director"]);
        agent.copy_stored_data(release);
        let wrapper = agent.directory().join("lvs-agent");
        let script = format!(
            "#!/bin/sh\nexec strace -f -o /dev/null -P {} -e trace=fdatasync \
             -e inject=fdatasync:signal=KILL:when={sync} timeout 10 {} \"$@\"\n",
            agent.data_directory().join("raft.redb").display(),
            binary_path("lvs-agent").display()
        );
        std::fs::write(&wrapper, script).unwrap();
        std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).unwrap();
        agent.set_release(wrapper.parent());
        let has_crashed = agent.run_subcommand(&["run"]).status.code() != Some(TIMED_OUT);
        let is_migrated = stored_snapshot_version(&agent) == OLDEST;

        agent.set_release(None);
        agent.start();
        assert_prints_what_was_recorded(&insecure_ctl(&lab), release);
        agent.stop_with(Signal::SIGTERM);
        assert_eq!(stored_snapshot_version(&agent), OLDEST, "after a crash at sync {sync}");
        if is_migrated || !has_crashed {
            assert!(is_migrated && sync > 3, "the migration took {sync} syncs");
            break;
        }
    }
}

/// The exit code of `timeout` if the command was still running.
const TIMED_OUT: i32 = 124;

/// Reads a copy, because opening the log would repair it after a crash.
fn stored_snapshot_version(agent: &Agent) -> u32 {
    let copy = agent.directory().join("copy.redb");
    std::fs::copy(agent.data_directory().join("raft.redb"), &copy).expect("there is room");
    let store = RedbStore::open(&copy).expect("the log is whole");
    let snapshot = store.stored_snapshot().expect("the log is whole").expect("it has a snapshot");
    decode_snapshot(&snapshot.data).expect("the snapshot is whole").cluster_version()
}

fn parse(text: &str) -> Value {
    serde_json::from_str(text).expect("it is JSON")
}

fn read_recorded(name: &str, file: &str) -> String {
    std::fs::read_to_string(stored_directory(name).join(file)).expect("it is in the tree")
}

fn create_agent(lab: &Lab, name: &str, roles: &[&'static str]) -> Agent {
    let settings = Settings {
        roles: roles.to_vec(),
        tls: None,
        timing_profile: timing::profile().to_owned(),
        realtime: false,
        egress_filter: false,
        otlp_endpoint: None,
    };
    Agent::new(lab, lab.node(name), &settings)
}

fn insecure_ctl(lab: &Lab) -> Lvsctl {
    Lvsctl {
        namespace: lab.node(CLIENT.0).namespace.clone(),
        endpoints: vec![format!("{}:7400", LVS_1.1)],
        identity: None,
        directory: lab.directory(CLIENT.0),
        otlp_endpoint: None,
        release_directory: None,
    }
}

/// Parses the history of a stored fleet. The releases up to 0.9.0 print the path of its webhook.
pub(super) fn redact_webhook(history: &str) -> Value {
    parse(&history.replace("alerts.example.org/lvsmesh", "alerts.example.org/(secret)"))
}

/// Reads the output of `lvsctl get` as a stored document, because releases print different keys at their defaults. The
/// comments have the revision, the drains and the overrides.
fn comments_and_document(printed: &str) -> (String, lvsmesh_core::model::Document) {
    let comments = printed.split_inclusive('\n').filter(|line| line.starts_with('#')).collect();
    let tree = text::yaml(&Text::decode(printed.into()).expect("it is text")).expect("it is YAML");
    (comments, lvsmesh_core::document::decode(&tree).expect("it is a document"))
}

/// Waits until the fleet has raised its cluster version, and compares its state with the recording `name`.
fn assert_prints_what_was_recorded(ctl: &Lvsctl, name: &str) {
    eventually("the cluster version is raised", Duration::from_secs(30), || {
        let status = ctl.run(&["upgrade", "status", "-o", "json"]);
        (status.code == 0 && parse(&status.out)["cluster_version"] == OLDEST).then_some(())
    });
    let recorded = comments_and_document(&read_recorded(name, "document.yaml"));
    eventually("the agent has its state", Duration::from_secs(20), || {
        let printed = ctl.run(&["get", "-o", "yaml"]);
        (printed.code == 0 && comments_and_document(&printed.out) == recorded).then_some(())
    });
    let history = redact_webhook(&read_recorded(name, "history.json"));
    assert_eq!(run_json(ctl, &["history", "-n", "200"]), history);
    if stored_directory(name).join("events.json").exists() {
        let list = |events: Value| events.as_array().cloned().expect("a list of events");
        let recorded = list(parse(&read_recorded(name, "events.json")));
        let current = list(run_json(ctl, &["events", "-n", "1000"]));
        assert!(!recorded.is_empty() && events_are_kept(&recorded, &current), "{current:#?}");
    }
}

fn assert_loads_without_loss(release: &str) {
    let lab = Lab::new(&[LVS_1, CLIENT]);
    let mut agent = create_agent(&lab, LVS_1.0, &["director"]);
    agent.copy_stored_data(release);
    agent.start();
    let ctl = insecure_ctl(&lab);
    assert_prints_what_was_recorded(&ctl, release);

    // The printed document and the release's snapshot are accepted, and equal the current state.
    let document = ctl.run(&["get"]).expect_success();
    let applied = parse(&ctl.apply(&document, &["-o", "json"]).expect_success());
    let snapshot = stored_directory(release).join("snapshot");
    let restored = run_json(&ctl, &["snapshot", "restore", &snapshot.to_string_lossy()]);
    assert_eq!([&applied["unchanged"], &restored["unchanged"]], [true, true]);

    // The next start reads the migrated directory.
    agent.stop_with(Signal::SIGTERM);
    assert_eq!(stored_snapshot_version(&agent), OLDEST);
    agent.start();
    assert_prints_what_was_recorded(&ctl, release);
}

/// The nodes' certificates have expired, so this also covers their renewal with the stored keys.
fn assert_fleet_starts_without_loss(name: &str) {
    let lab = reference_lab();
    let nodes: [(_, &[_]); 3] = [
        (LVS_1.0, &["director"]),
        (LVS_2.0, &["director", "realserver"]),
        (RS_1.0, &["realserver"]),
    ];
    let agents = nodes.map(|(node, roles)| {
        let mut agent = create_agent(&lab, node, roles).with_own_ca();
        agent.copy_stored_data(&format!("{name}/{node}"));
        agent.start();
        agent
    });
    let ctl_on =
        |agent: &Agent| Lvsctl { endpoints: vec![agent.socket_endpoint()], ..insecure_ctl(&lab) };
    eventually("the fleet is healthy", Duration::from_secs(60), || {
        (ctl_on(&agents[0]).run(&["status"]).code == 0).then_some(())
    });
    for agent in &agents {
        assert_prints_what_was_recorded(&ctl_on(agent), name);
    }
    let directors = [&agents[0], &agents[1]].map(ctl_on);
    let file = lab.directory(CLIENT.0).join("snapshot");
    let _saved = directors[0].run(&["snapshot", "save", &file.to_string_lossy()]).expect_success();
    let state =
        backup::decode(&std::fs::read(file).expect("it was saved")).expect("it is whole").state;
    let operators = Vec::from_iter(state.operators().all().map(|it| it.name.as_str()));
    assert_eq!(operators, [&parse(&read_recorded(name, "operators.json"))[0]["name"]]);
    assert_replicas_agree(&directors);
}
