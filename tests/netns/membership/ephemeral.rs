//! Real servers that disappear, and new ones at their addresses.

use std::net::Ipv4Addr;
use std::process::Command;

use lvsmesh_tests::Lab;
use lvsmesh_tests::agent::Agent;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::process::memory_kib;
use lvsmesh_tests::shared_fleet::{SharedFleet, join, terminate};

/// The address that one machine after the other gets.
const SLOT: (&str, Ipv4Addr) = ("slot", Ipv4Addr::new(192, 168, 3, 20));

fn start_fleet() -> (SharedFleet, String) {
    let fleet = SharedFleet::start(Lab::new(&[LVS_1, LVS_2, RS_1, SLOT]));
    let token = fleet.create_token("--roles realserver --ephemeral");
    (fleet, token)
}

fn boot(fleet: &SharedFleet, name: &str, token: &str) -> Agent {
    let mut agent = fleet.new_real_server(SLOT.0, name);
    join(&agent, token, &[]).unwrap();
    agent.start();
    fleet.wait_until_healthy_with(&[name]);
    agent
}

#[test]
fn terminated_node_degrades_nothing_and_only_an_admins_token_replaces_a_permanent_one() {
    let (fleet, ephemeral) = start_fleet();
    terminate(&fleet.lab, &mut boot(&fleet, "auto-1", &ephemeral));
    fleet.wait_until_healthy_with(&[]);
    let document = "fleet: { name: lab }\npools: [{ name: idle, real_servers: [{ address: 192.0.2.1, port: 80 }] }]";
    let _applied = fleet.root.apply(document, &["--wait", "applied"]).expect_success();

    let permanent = fleet.create_token("--roles realserver --uses 2");
    terminate(&fleet.lab, &mut boot(&fleet, "web-1", &permanent));
    let refusal = join(&fleet.new_real_server(SLOT.0, "web-1"), &ephemeral, &["--replace"]);
    assert!(refusal.unwrap_err().contains("is ephemeral, and cannot replace node `web-1`"));
    let _successor = boot(&fleet, "web-2", &permanent);

    let events = fleet.lvsctl("events").expect_success();
    assert!(events.contains("auto-1 was forgotten: web-1 has joined from its address"), "{events}");
    assert!(events.contains("node web-1 was replaced"), "{events}");
    assert!(!events.contains("auto-1 is unreachable"), "{events}");
}

#[test]
fn forgotten_machine_joins_again_unless_an_admin_has_removed_it() {
    let (fleet, token) = start_fleet();
    let mut first = boot(&fleet, "auto-1", &token);
    terminate(&fleet.lab, &mut first);
    let (disk, saved) = (fleet.lab.directory(SLOT.0), fleet.lab.directory("saved"));
    let copy = |from, to| {
        assert!(Command::new("cp").arg("-aT").args([from, to]).status().unwrap().success());
    };
    copy(&disk, &saved);

    let mut second = boot(&fleet, "auto-2", &token);
    terminate(&fleet.lab, &mut second);
    second.wipe_disk();
    copy(&saved, &disk);
    first.start();
    first.wait_for_log("it has joined again");
    fleet.wait_until_healthy_with(&["auto-1"]);

    terminate(&fleet.lab, &mut first);
    let _removed = fleet.lvsctl("node remove auto-1 --yes").expect_success();
    first.start();
    first.wait_for_log("cannot join again");
    assert!(fleet.root.status().unwrap().node("auto-1").is_none());
}

#[test]
fn machine_at_the_address_of_a_dead_witness_replaces_it_once_it_has_its_vote() {
    let (mut fleet, _) = start_fleet();
    terminate(&fleet.lab, &mut fleet.voters[2]);
    let mut successor = fleet.new_real_server(RS_1.0, "web-2");
    join(&successor, &fleet.create_token("--roles realserver"), &[]).unwrap();
    assert!(fleet.root.status().unwrap().node(RS_1.0).is_some(), "it still votes");
    successor.start();
    fleet.voters[2] = successor;
    fleet.wait_until_healthy_with(&[]);
}

#[test]
fn two_thousand_joins_leave_nothing_behind() {
    let (fleet, token) = start_fleet();
    let join_machines = |numbers: std::ops::Range<u32>| {
        for number in numbers {
            join(&fleet.new_real_server(SLOT.0, &format!("auto-{number:04}")), &token, &[])
                .unwrap();
        }
        let file = fleet.lab.directory(LVS_1.0).join("snapshot");
        let _absent = std::fs::remove_file(&file);
        let _saved = fleet.lvsctl(&format!("snapshot save {}", file.display())).expect_success();
        let memory = fleet.voters.iter().map(|it| memory_kib(it.process().pid(), "RssAnon"));
        let sizes = [
            u64::from(memory.max().unwrap()),
            file.metadata().unwrap().len(),
            fleet.lvsctl("status -o json").out.len() as u64,
        ];
        println!("memory in KiB, and the snapshot and status in bytes: {sizes:?}");
        sizes
    };
    // The logs of events and acts are bounded, and full by then.
    let before = join_machines(0..1100);
    let after = join_machines(1100..3100);
    let is_flat = before.iter().zip(after).all(|(before, after)| after <= before + before / 4);
    assert!(is_flat, "{before:?} grew to {after:?}");
}
