//! Released clients against a new fleet.

use lvsmesh_core::version::LEVEL;
use lvsmesh_proto::backup;
use lvsmesh_tests::Fleet;
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{Document, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};

use super::{URL_FILE, document, json, release, with_url_file};

fn released(fleet: &Fleet, name: &str) -> Lvsctl {
    // A node that does not lead, so that the call is forwarded.
    let endpoints = vec![format!("{}:7400", RS_1.1)];
    Lvsctl { release_directory: Some(release(name)), endpoints, ..fleet.ctl.clone() }
}

#[test]
fn a_new_key_survives_get_and_apply_by_a_client_of_level_3() {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    let old = released(&fleet, "level3");
    fleet.apply(&with_url_file(""));
    let webhooks = || json(&fleet.ctl, &["get"])["fleet"]["notifications"]["webhooks"].clone();
    let before = webhooks();
    assert_eq!(before[1]["url_file"], "/etc/lvsmesh/secrets/chat");

    let seen = old.run(&["get"]).expect_success();
    assert!(seen.contains(&format!("# {URL_FILE} is omitted")), "{seen}");
    assert!(old.apply(&seen, &[]).expect_success().contains("nothing changed"));
    let changed = old.apply(&seen.replace("weight: 1", "weight: 2"), &[]).expect_success();
    assert!(changed.contains("1 change") && changed.contains(URL_FILE), "{changed}");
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

    // A client that knows the key removes it.
    fleet.apply(&document("", ""));
    assert!(webhooks().is_null());
    let partial = old.run(&["rollback", "1"]);
    assert!(partial.code != 0 && partial.err.contains("too old to roll back"), "{partial:?}");
}

fn with_level_5_keys() -> Document {
    let extra_vip_groups =
        "  - { name: hook, addresses: [], interface: eth0, vrrp: { vrid: 52 } }\n".to_owned();
    Document {
        extra_vip_keys: "\n    probe: false".to_owned(),
        extra_vip_groups,
        ..document("", "")
    }
}

#[test]
fn released_clients_roll_back_every_key_or_refuse() {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    fleet.apply(&with_level_5_keys());
    let first = json(&fleet.ctl, &["get"]);
    // Without any other change, and with one that those clients can see.
    for pool in ["", ", slow_start: 30s"] {
        fleet.apply(&document("", pool));
        let before = json(&fleet.ctl, &["get"]);
        for name in ["level3", "level4"] {
            let run = released(&fleet, name).run(&["rollback", "1"]);
            assert!(run.code != 0 && run.err.contains("too old to roll back"), "{name}: {run:?}");
        }
        assert_eq!(json(&fleet.ctl, &["get"]), before);
    }
    let _done = released(&fleet, "previous").run(&["rollback", "1"]).expect_success();
    assert_eq!(json(&fleet.ctl, &["get"]), first);
}

#[test]
fn released_clients_save_snapshots_that_are_restored_whole() {
    let fleet = Fleet::start_on(reference_lab(), &Options::default());
    let file = fleet.ctl.directory.join("saved");
    let path = file.to_string_lossy();
    let saved =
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
        with_level_5_keys(),
        with_url_file(", check: [{ kind: http }, { kind: tcp }]"),
    ];
    for yaml in documents.iter().map(Document::to_yaml) {
        let _applied = fleet.ctl.apply(&yaml, &[]).expect_success();
        let _saved = fleet.ctl.run(&["snapshot", "save", &path]).expect_success();
        let whole = saved().state;
        for name in ["oldest", "level3", "level4", "previous"] {
            let answer = json(&released(&fleet, name), &["snapshot", "save", &path]);
            assert_eq!(answer["revision"], whole.revision(), "{name}");
            let state = saved().state;
            assert_eq!(state.history(), whole.history(), "{name}");
            assert!(
                state.members().eq(whole.members()) && state.cluster_version() == LEVEL,
                "{name}"
            );
            if name != "oldest" {
                let restored = json(&released(&fleet, name), &["snapshot", "restore", &path]);
                assert_eq!(restored["unchanged"], true, "{name} restores all it knows: {yaml}");
            }
        }
    }

    let expected = json(&fleet.ctl, &["get"]);
    let _saved = released(&fleet, "oldest").run(&["snapshot", "save", &path]).expect_success();
    fleet.apply(&document("", ""));
    let _restored = fleet.ctl.run(&["snapshot", "restore", &path, "--yes"]).expect_success();
    assert_eq!(json(&fleet.ctl, &["get"]), expected);
}
