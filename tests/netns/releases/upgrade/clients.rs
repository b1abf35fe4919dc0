//! Released clients against a new fleet.

use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::backup;
use lvsmesh_tests::Fleet;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{Document, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};

use super::{URL_FILE_KEY_PATH, document, document_with_url_file, release_dir, run_json};

fn lvsctl_of_release(fleet: &Fleet, name: &str) -> Lvsctl {
    // Use a node that is not the leader, so that the call is forwarded.
    let endpoints = vec![format!("{}:7400", RS_1.1)];
    Lvsctl { release_directory: Some(release_dir(name)), endpoints, ..fleet.ctl.clone() }
}

#[test]
fn newer_document_key_survives_get_and_apply_by_an_older_client() {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    let old = lvsctl_of_release(&fleet, "level3");
    fleet.apply(&document_with_url_file(""));
    let webhooks = || run_json(&fleet.ctl, &["get"])["fleet"]["notifications"]["webhooks"].clone();
    let before = webhooks();
    assert_eq!(before[1]["url_file"], "/etc/lvsmesh/secrets/chat");

    let old_output = old.run(&["get"]).expect_success();
    assert!(old_output.contains(&format!("# {URL_FILE_KEY_PATH} is omitted")), "{old_output}");
    assert!(old.apply(&old_output, &[]).expect_success().contains("nothing changed"));
    let changed = old.apply(&old_output.replace("weight: 1", "weight: 2"), &[]).expect_success();
    assert!(changed.contains("1 change") && changed.contains(URL_FILE_KEY_PATH), "{changed}");
    let commands: [&[&str]; 4] = [
        &["realserver", "set", RS_1.0, "--weight", "3", "--confirm-within", "1h"],
        &["vip", "take", "web"],
        &["rollback", "1"],
        &["history"],
    ];
    for command in commands {
        let _done = old.run(command).expect_success();
        assert_eq!(webhooks(), before, "{command:?}");
    }

    // A client that supports the key can remove it.
    fleet.apply(&document("", ""));
    assert!(webhooks().is_null());
    let partial = old.run(&["rollback", "1"]);
    assert!(partial.code != 0 && partial.err.contains("too old to roll back"), "{partial:?}");
}

fn document_with_level_5_keys() -> Document {
    let extra_vip_groups =
        "  - { name: hook, addresses: [], interface: eth0, vrrp: { vrid: 52 } }\n".to_owned();
    Document {
        extra_vip_keys: "\n    probe: false".to_owned(),
        extra_vip_groups,
        ..document("", "")
    }
}

#[test]
fn level3_client_rolls_back_only_if_it_supports_every_document_key() {
    assert_only_the_newer_client_rolls_back("level3", "previous");
}

#[test]
fn level4_client_rolls_back_only_if_it_supports_every_document_key() {
    assert_only_the_newer_client_rolls_back("level4", "level5");
}

fn assert_only_the_newer_client_rolls_back(older: &str, newer: &str) {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    fleet.apply(&document_with_level_5_keys());
    let first = run_json(&fleet.ctl, &["get"]);
    // Test without any other change, and with a change that the old clients can see.
    for pool in ["", ", slow_start: 30s"] {
        fleet.apply(&document("", pool));
        let before = run_json(&fleet.ctl, &["get"]);
        let run = lvsctl_of_release(&fleet, older).run(&["rollback", "1"]);
        assert!(run.code != 0 && run.err.contains("too old to roll back"), "{run:?}");
        assert_eq!(run_json(&fleet.ctl, &["get"]), before);
    }
    let _done = lvsctl_of_release(&fleet, newer).run(&["rollback", "1"]).expect_success();
    assert_eq!(run_json(&fleet.ctl, &["get"]), first);
}

#[test]
fn oldest_level3_and_previous_clients_save_snapshots_that_restore_without_loss() {
    assert_snapshots_restore_without_loss(&["oldest", "level3", "previous"]);
}

#[test]
fn level4_and_level5_clients_save_snapshots_that_restore_without_loss() {
    assert_snapshots_restore_without_loss(&["level4", "level5"]);
}

/// `releases` are in the order of their age.
fn assert_snapshots_restore_without_loss(releases: &[&str]) {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    let file = fleet.ctl.directory.join("saved");
    let path = file.to_string_lossy();
    let read_snapshot =
        || backup::decode(&std::fs::read(&file).expect("it was saved")).expect("it is whole");
    // The oldest client cannot decode these sources, or this health check. Nothing listens on that port.
    let sources = [
        "push: {}",
        "http: { url: 'http://127.0.0.1:9/' }, hold_back: 1m",
        "consul: { service: web, url: 'http://127.0.0.1:9' }",
        "etcd: { prefix: /web/, endpoints: ['http://127.0.0.1:9'] }",
        "kubernetes: { service: web, url: 'https://127.0.0.1:9' }",
        "nacos: { service: web, url: 'http://127.0.0.1:9' }",
    ];
    let pool = |(number, source)| format!("{{ name: p{number}, discovery: {{ {source} }} }}");
    let pools: Vec<String> = sources.into_iter().enumerate().map(pool).collect();
    let documents = [
        document("", ""),
        Document {
            pools_and_services: format!("pools: [{}]", pools.join(", ")),
            ..document("", "")
        },
        document("", ", check: { kind: https }, slow_start: 30s"),
        // Keys of level 5, which the next revision leaves only in the history.
        document_with_level_5_keys(),
        document_with_url_file(", check: [{ kind: http }, { kind: tcp }]"),
    ];
    for yaml in documents.iter().map(Document::to_yaml) {
        let _applied = fleet.ctl.apply(&yaml, &[]).expect_success();
        let _saved = fleet.ctl.run(&["snapshot", "save", &path]).expect_success();
        let full_state = read_snapshot().state;
        for &name in releases {
            let response = run_json(&lvsctl_of_release(&fleet, name), &["snapshot", "save", &path]);
            assert_eq!(response["revision"], full_state.revision(), "{name}");
            let state = read_snapshot().state;
            assert_eq!(state.history(), full_state.history(), "{name}");
            assert!(
                state.members().eq(full_state.members()) && state.cluster_version() == LEVEL,
                "{name}"
            );
            if name != "oldest" {
                let restored =
                    run_json(&lvsctl_of_release(&fleet, name), &["snapshot", "restore", &path]);
                assert_eq!(restored["unchanged"], true, "{name} restores all it knows: {yaml}");
            }
        }
    }

    let expected = run_json(&fleet.ctl, &["get"]);
    let _saved =
        lvsctl_of_release(&fleet, releases[0]).run(&["snapshot", "save", &path]).expect_success();
    fleet.apply(&document("", ""));
    let _restored = fleet.ctl.run(&["snapshot", "restore", &path, "--yes"]).expect_success();
    assert_eq!(run_json(&fleet.ctl, &["get"]), expected);
}
