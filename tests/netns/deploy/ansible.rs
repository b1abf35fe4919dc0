//! The role of `deploy/ansible`, with real Ansible and systemd.

use std::fs;
use std::path::Path;
use std::process::Command;

use lvsmesh_tests::machine::package;
use lvsmesh_tests::site::Site;
use serde_json::json;

use super::{A, B, FIVE, Traffic, block, converged, timing};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const REFUSED: &str = "no reachable director is a member";

/// Writes the files of the guide. `more` continues its inventory.
fn prepare(site: &Site, package: &Path, more: &str) {
    let directory = site.lab.directory("ansible");
    fs::copy(package, directory.join("lvsmesh.deb")).expect("the package exists");
    for (name, text) in [
        ("inventory.yml", block("automation", "yaml", 0) + more),
        ("web.yaml", block("automation", "yaml", 1)),
    ] {
        fs::write(directory.join(name), text).expect("the directory is writable");
    }
}

/// Runs the play while the machine `down` is unreachable. Returns whether it succeeded, and its output.
fn play(site: &Site, down: &str, arguments: &[&str]) -> (bool, String) {
    let machines = tempfile::tempdir().expect("/tmp is writable");
    for node in site.lab.nodes().iter().filter(|it| !["client", down].contains(&it.name.as_str())) {
        let init = site.machine(&node.name).init().to_string();
        fs::write(machines.path().join(node.address.to_string()), init).expect("/tmp is writable");
    }
    let variables = json!({
        "lvsmesh_config": timing(), "ansible_become": false, "ansible_python_interpreter": "/usr/bin/python3",
    });
    let output = Command::new("ansible-playbook")
        .current_dir(site.lab.directory("ansible"))
        .args([
            "-vv",
            "-c",
            "machine",
            "-i",
            "inventory.yml",
            &format!("{ROOT}/deploy/ansible/site.yml"),
        ])
        .args(["-e", &variables.to_string()])
        .args(arguments)
        .envs([
            ("ANSIBLE_PIPELINING", "1"),
            ("LC_ALL", "C.UTF-8"),
            ("PYTHONDONTWRITEBYTECODE", "1"),
        ])
        .env("ANSIBLE_CONNECTION_PLUGINS", format!("{ROOT}/tests/netns/deploy"))
        .env("MACHINES", machines.path())
        .output()
        .expect("Ansible is installed");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    lvsmesh_tests::pace::note(&text);
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
    assert!(
        words.all(|word| lvsmesh_agent::pki::join_token::JoinToken::read(word).is_err()),
        "a token is logged"
    );
    (output.status.success(), text)
}

/// How many hosts a successful play leaves unchanged.
#[track_caller]
fn unchanged(site: &Site, arguments: &[&str]) -> usize {
    let (true, output) = play(site, "", arguments) else { panic!("the play failed") };
    output.matches("changed=0 ").count()
}

#[test]
fn the_role_passes_ansible_lint() {
    let mut lint = Command::new("ansible-lint");
    lint.args(["--offline", "--strict", "--project-dir", ".", "site.yml"]).env("LC_ALL", "C.UTF-8");
    let output = lint.current_dir(format!("{ROOT}/deploy/ansible")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_pair_is_created_only_by_a_complete_run_and_upgraded_with_planned_failovers() {
    let site = Site::of(&FIVE[..2]);
    prepare(&site, format!("{ROOT}/target/previous/lvsmesh.deb").as_ref(), "");
    assert_eq!(unchanged(&site, &["--check"]), 0);
    site.machine(A).succeed("! command -v lvs-agent");
    assert!(matches!(play(&site, "", &["--limit", A]), (false, it) if it.contains(REFUSED)));
    assert!(matches!(play(&site, B, &[]), (false, it) if it.contains(REFUSED)));
    site.machine(A).succeed("! lvs-agent in-fleet");
    assert_eq!(unchanged(&site, &[]), 0);
    let traffic = Traffic::start(&site);
    traffic.served_by("lvs");
    assert_eq!(unchanged(&site, &["--check"]), 2);

    prepare(&site, &package(), "");
    // The watchdog would restart the agent after 30 s, which a play can take on a busy machine.
    site.machine(B).succeed("systemctl service-watchdogs no; pkill -STOP --exact lvs-agent");
    let (succeeded, output) = play(&site, "", &["-e", "lvsmesh_can_stop_retries=1"]);
    assert!(!succeeded && output.contains("because lvs-1 failed"));
    site.machine(B).succeed("pkill -CONT --exact lvs-agent");
    site.machine(A)
        .eventually(&format!("lvs-agent --version | grep 0.3.0; lvsctl status; {}", converged(2)));
    traffic.served_by("lvs");

    let before = traffic.client.requests().len();
    assert_eq!(unchanged(&site, &[]), 0);
    site.machine(A).eventually(&format!(
        "[ $(lvsctl status | grep -c ' {} *converged') = 2 ]",
        env!("CARGO_PKG_VERSION")
    ));
    traffic.served_by("lvs");
    // Each of the two handovers may break the one request that is under way.
    let errors: Vec<String> =
        traffic.client.requests().drain(before..).filter_map(|it| it.answer.err()).collect();
    assert!(errors.len() <= 2, "{errors:?}");
    assert_eq!(unchanged(&site, &[]), 2);
}

#[test]
fn five_nodes_are_built_from_nothing_and_a_reimaged_first_director_rejoins() {
    let mut site = Site::of(&FIVE);
    let [.., third, first, second] =
        FIVE.map(|(name, address)| format!("    {name}: {{ ansible_host: {address} }}\n"));
    prepare(&site, &package(), &format!("{third}lvsmesh_realservers:\n  hosts:\n{first}{second}"));
    assert_eq!([unchanged(&site, &[]), unchanged(&site, &[])], [0, 5]);
    site.machine(A).eventually(&converged(5));
    site.reimage(A);
    assert_eq!(unchanged(&site, &["--limit", A]), 0);
    site.machine(A).eventually(&converged(5));
    Traffic::start(&site).served_by("lvs");
}
