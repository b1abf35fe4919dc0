//! The collection in `deploy/ansible`, with real Ansible and systemd.

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::process::Command;

use lvsmesh_tests::machine::package_path;
use lvsmesh_tests::site::Site;
use serde_json::json;

use super::{
    A, B, MACHINES, REPOSITORY_ROOT, Traffic, converged_command, guide_code_block, timing_config,
};

const FIRST_HOST: &str = "lvs-1.example.org";
const NO_MEMBER_ERROR: &str = "no reachable director is a member";

/// Writes the guide's files, and appends `extra_inventory` to its inventory.
fn write_guide_files(site: &Site, package: &Path, extra_inventory: &str) {
    let directory = site.lab.directory("ansible");
    fs::copy(package, directory.join("lvsmesh.deb")).expect("the package exists");
    for (name, text) in [
        ("inventory.yml", guide_code_block("automation", "yaml", 0) + extra_inventory),
        ("web.yaml", guide_code_block("automation", "yaml", 1)),
    ] {
        fs::write(directory.join(name), text).expect("the directory is writable");
    }
}

/// Runs the playbook by its path while the machine `down` is unreachable. Returns whether it succeeded, and its output.
fn run_playbook(site: &Site, down: &str, arguments: &[&str]) -> (bool, String) {
    let path = format!("{REPOSITORY_ROOT}/deploy/ansible/site.yml");
    run_on_control_node(site, down, &format!("ansible-playbook -i inventory.yml {path}"), arguments)
}

/// Runs a command line on the control node, which resolves `NAME.example.org`. The play's options are appended to it.
fn run_on_control_node(
    site: &Site,
    down: &str,
    command: &str,
    arguments: &[&str],
) -> (bool, String) {
    let hosts =
        site.lab.nodes().iter().map(|it| format!("{} {}.example.org\n", it.address, it.name));
    fs::write(site.lab.directory("ansible").join("hosts"), hosts.collect::<String>())
        .expect("the directory is writable");
    let machines = tempfile::tempdir().expect("/tmp is writable");
    for node in site.lab.nodes().iter().filter(|it| !["client", down].contains(&it.name.as_str())) {
        let init = site.machine(&node.name).init_pid().to_string();
        fs::write(machines.path().join(node.address.to_string()), init).expect("/tmp is writable");
    }
    let variables = json!({
        "lvsmesh_config": timing_config(), "ansible_become": false, "ansible_python_interpreter": "/usr/bin/python3",
    });
    let output = Command::new("unshare")
        .current_dir(site.lab.directory("ansible"))
        .args(["--mount", "sh", "-ec", &format!("mount --bind hosts /etc/hosts; {command} \"$@\"")])
        .args(["sh", "-vv", "-c", "machine"])
        .args(["-e", &variables.to_string()])
        .args(arguments)
        .envs([
            ("ANSIBLE_PIPELINING", "1"),
            ("ANSIBLE_COLLECTIONS_PATH", "collections"),
            // The playbook must override this strategy.
            ("ANSIBLE_STRATEGY", "free"),
            ("LC_ALL", "C.UTF-8"),
            ("PYTHONDONTWRITEBYTECODE", "1"),
        ])
        .env("ANSIBLE_CONNECTION_PLUGINS", format!("{REPOSITORY_ROOT}/tests/netns/deploy"))
        .env("MACHINES", machines.path())
        .output()
        .expect("Ansible is installed");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    lvsmesh_tests::timing::log_line(&text);
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '-');
    assert!(
        words.all(|word| lvsmesh_agent::pki::join_token::JoinToken::read(word).is_err()),
        "a token is logged"
    );
    assert!(!text.contains("DEPRECATION WARNING"));
    (output.status.success(), text)
}

/// Runs the playbook, asserts that it succeeds, and returns the number of unchanged hosts.
#[track_caller]
fn run_and_count_unchanged(site: &Site, arguments: &[&str]) -> usize {
    let (true, output) = run_playbook(site, "", arguments) else { panic!("the play failed") };
    output.matches("changed=0 ").count()
}

#[test]
fn the_role_passes_ansible_lint() {
    let mut lint = Command::new("ansible-lint");
    lint.args(["--offline", "--strict", "--project-dir", ".", "site.yml"]).env("LC_ALL", "C.UTF-8");
    let output = lint.current_dir(format!("{REPOSITORY_ROOT}/deploy/ansible")).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_pair_is_created_only_by_a_complete_run_and_upgraded_with_planned_failovers() {
    let site = Site::boot_nodes(&MACHINES[..2]);
    let previous_package = format!("{REPOSITORY_ROOT}/target/previous-package/lvsmesh.deb");
    let write_files = |package: &Path| write_guide_files(&site, package, "");
    write_files(previous_package.as_ref());
    assert_eq!(run_and_count_unchanged(&site, &["--check"]), 0);
    site.machine(A).run_ok("! command -v lvs-agent");
    assert_matches!(run_playbook(&site, "", &["--limit", FIRST_HOST]), (false, it) if it.contains(NO_MEMBER_ERROR));
    assert_matches!(run_playbook(&site, B, &[]), (false, it) if it.contains(NO_MEMBER_ERROR));
    site.machine(A).run_ok("! lvs-agent in-fleet");
    assert_eq!(run_and_count_unchanged(&site, &[]), 0);
    let traffic = Traffic::start(&site);
    traffic.wait_until_served_by("lvs");
    assert_eq!(run_and_count_unchanged(&site, &["--check"]), 2);

    write_files(&package_path());
    // The watchdog would restart the agent after 30 s, which a play can take on a busy machine.
    site.machine(B).run_ok("systemctl service-watchdogs no; pkill -STOP --exact lvs-agent");
    // Ansible upgrades the hosts in the order in which their workers finish. With one worker, lvs-1 is first.
    let arguments = ["--forks", "1", "-e", "lvsmesh_can_stop_retries=1"];
    let (succeeded, output) = run_playbook(&site, "", &arguments);
    assert!(!succeeded && output.contains(&format!("because {FIRST_HOST} failed")));
    site.machine(B).run_ok("pkill -CONT --exact lvs-agent");
    site.machine(A).retry_until_ok(&format!(
        "lvs-agent --version | grep -vF ' {} '; lvsctl status; {}",
        env!("CARGO_PKG_VERSION"),
        converged_command(2)
    ));
    traffic.wait_until_served_by("lvs");

    let before = traffic.client.requests().len();
    assert_eq!(run_and_count_unchanged(&site, &[]), 0);
    site.machine(A).retry_until_ok(&format!(
        "[ $(lvsctl node list | grep -c ' {} *converged') = 2 ]",
        env!("CARGO_PKG_VERSION")
    ));
    traffic.wait_until_served_by("lvs");
    // Each of the two handovers may break one in-flight request.
    let errors: Vec<String> =
        traffic.client.requests().drain(before..).filter_map(|it| it.result.err()).collect();
    assert!(errors.len() <= 2, "{errors:?}");
    assert_eq!(run_and_count_unchanged(&site, &[]), 2);
}

#[test]
fn five_nodes_are_built_from_scratch_and_a_reimaged_first_director_rejoins() {
    let mut site = Site::boot_nodes(&MACHINES);
    let [.., third, first, second] =
        MACHINES.map(|(name, address)| format!("    {name}: {{ ansible_host: {address} }}\n"));
    write_guide_files(
        &site,
        &package_path(),
        &format!("{third}lvsmesh_realservers:\n  hosts:\n{first}{second}"),
    );
    assert_eq!([run_and_count_unchanged(&site, &[]), run_and_count_unchanged(&site, &[])], [0, 5]);
    site.machine(A).retry_until_ok(&converged_command(5));
    site.reimage(A);
    assert_eq!(run_and_count_unchanged(&site, &["--limit", FIRST_HOST]), 0);
    site.machine(A).retry_until_ok(&converged_command(5));
    Traffic::start(&site).wait_until_served_by("lvs");
}

/// Installs the collection with the guide's command, from a git repository with this tree's copy.
fn install_collection(site: &Site) -> String {
    let commands = guide_code_block("automation", "sh", 0);
    let (install, playbook) = commands.trim().split_once('\n').expect("two commands");
    let script = format!(
        "mkdir -p repository/deploy; cp -r {REPOSITORY_ROOT}/deploy/ansible repository/deploy
         (cd repository; git init -q; git add .; git -c user.name=a -c user.email=a@example.org commit -qm a
          git tag v{}); {}; true",
        env!("CARGO_PKG_VERSION"),
        install.replace("URL", &format!("file://{}/repository", site.lab.directory("ansible").display())),
    );
    assert!(run_on_control_node(site, "", &script, &[]).0);
    playbook.to_owned()
}

#[test]
fn installed_collection_deploys_a_pair_by_hostname_and_fails_if_fleet_is_broken() {
    let site = Site::boot_nodes(&MACHINES[..2]);
    for name in [A, B] {
        // Debian's installer writes this entry.
        site.machine(name).run_ok(&format!("echo 127.0.1.1 {name}.example.org >>/etc/hosts"));
    }
    write_guide_files(&site, &package_path(), "");
    let playbook = install_collection(&site);
    let assert_play = |succeeds: bool, arguments: &[&str], parts: &[&str]| {
        let (succeeded, output) = run_on_control_node(&site, "", &playbook, arguments);
        assert_eq!(succeeded, succeeds);
        for part in parts {
            assert!(output.contains(part), "{part} is not in the output");
        }
    };
    assert_play(false, &["-e", "lvsmesh_address=client.example.org"], &["invalid lvsmesh_address"]);
    assert_play(true, &[], &[]);
    site.machine(B).run_ok("grep 'addresses = .\"192.168.3.102\"' /etc/lvsmesh/agent.toml");
    let traffic = Traffic::start(&site);
    traffic.wait_until_served_by("lvs");

    let edit_document = |from: &str, to: &str| {
        let text = guide_code_block("automation", "yaml", 1).replace(from, to);
        fs::write(site.lab.directory("ansible").join("web.yaml"), text).unwrap();
    };
    edit_document("eth0", "ens192");
    assert_play(
        true,
        &["--check"],
        &["\"vips/www: interface eth0 -> ens192\"", "have no interface `ens192`"],
    );
    assert_play(false, &[], &["would cause an outage; nothing was changed"]);
    let consent = ["-e", "lvsmesh_allow_harmful_change=true"];
    assert_play(false, &consent, &["was rolled back", "VIP group www is down"]);
    traffic.wait_until_served_by("lvs");
    // A new group has nothing to break, so the fleet does not roll it back early.
    edit_document(
        "vips:",
        "vips:\n  - { name: b, addresses: [192.168.3.99], interface: ens192, vrrp: { vrid: 9 } }",
    );
    assert_play(
        false,
        &["-e", "lvsmesh_verify_retries=5"],
        &["VIP group b is not served", "was rolled back; the fleet is at revision"],
    );
    site.machine(A).run_ok("! lvsctl get | grep 192.168.3.99");
    edit_document("vrid: 51", "vrid: 52");
    assert_play(true, &[], &[]);
    site.machine(A).run_ok("lvsctl get | grep 'vrid: 52'; ! lvsctl status | grep confirm");

    // Remove the first director, through which the others normally join.
    site.machine(B).fail_over_to("lvs-2");
    site.machine(B).retry_until_ok("lvsctl node remove lvs-1 --yes");
    assert_play(false, &[], &["lvs-1 is not a member, according to lvs-2"]);
    site.machine(A).run_ok("systemctl stop lvs-agent && lvs-agent leave --yes");
    assert_play(true, &[], &[]);
    site.machine(A).retry_until_ok(&converged_command(2));
}

#[test]
fn role_restarts_a_tracked_primary_only_when_allow_primary_restart_is_set() {
    let site = Site::boot_nodes(&MACHINES[..2]);
    write_guide_files(&site, &package_path(), "");
    site.machine(A).run_ok("touch /etc/primary");
    // The path is a setting that needs a restart.
    let run = |secrets: &str, consent: bool| {
        let item = "[track.script.primary]\ncommand = ['test', '-e', '/etc/primary']\n\
                    mandatory = true\nexclusive = true";
        let variables = json!({
            "lvsmesh_config": format!("secrets = '/etc/{secrets}'\n{}{item}", timing_config()),
            "lvsmesh_allow_primary_restart": consent, "lvsmesh_can_stop_retries": 5,
        });
        run_playbook(&site, "", &["-e", &variables.to_string()])
    };
    assert!(run("first", false).0);
    assert_matches!(run("second", false), (false, it) if it.contains("set lvsmesh_allow_primary_restart"));

    // The other checks still apply.
    site.machine(B).run_ok("systemctl service-watchdogs no; pkill -STOP --exact lvs-agent");
    assert!(!run("second", true).0);
    site.machine(B).run_ok("pkill -CONT --exact lvs-agent");
    site.machine(A).run_ok("grep /etc/first /etc/lvsmesh/agent.toml");
    site.machine(A).retry_until_ok("lvsctl status");

    assert!(run("second", true).0);
    for name in [A, B] {
        site.machine(name).run_ok("grep /etc/second /etc/lvsmesh/agent.toml");
    }
    Traffic::start(&site).wait_until_served_by(A);
}

#[test]
fn existing_pair_shows_its_diff_is_only_reloaded_and_refuses_another_role() {
    let site = Site::boot_nodes(&MACHINES[..2]);
    write_guide_files(&site, &package_path(), "");
    let play = |extra_config: &str, extra_addresses: &[&str], arguments: &[&str]| {
        let variables = json!({ "lvsmesh_config": timing_config() + extra_config, "lvsmesh_extra_addresses": extra_addresses });
        run_playbook(&site, "", &[&["-e", &variables.to_string()], arguments].concat())
    };
    let item = "[track.process.init]\nprocess = 'systemd'";
    assert!(play(item, &["127.0.0.2"], &[]).0);
    site.machine(A).retry_until_ok("lvsctl status -o json | grep 127.0.0.2");
    let processes =
        || [A, B].map(|it| site.machine(it).run_ok("systemctl show -p MainPID lvs-agent"));
    let before = processes();

    // A fleet that was installed by hand lacks this record.
    site.run_commands("rm /var/cache/lvsmesh/installed # on lvs-1 and lvs-2");
    let (succeeded, output) = play("", &["127.0.0.2"], &["--check", "--diff"]);
    assert!(
        succeeded && output.contains("\n-[track.process.init]") && output.contains("would reload")
    );
    site.machine(A).run_ok("lvsctl status | grep 'process init'");
    assert!(play("", &["127.0.0.2"], &[]).0);
    site.machine(A).run_ok("grep track.process.init /etc/lvsmesh/agent.toml.~2~");
    site.machine(A).retry_until_ok("! lvsctl status | grep 'process init'");

    let (succeeded, output) =
        play("", &["127.0.0.2"], &["-e", r#"{"lvsmesh_realservers": ["lvs-2.example.org"]}"#]);
    assert!(!succeeded && output.contains("lvs-2 has joined as director at"));
    assert_eq!(processes(), before);
}

#[test]
fn role_starts_a_trial_but_neither_ends_nor_restarts_it() {
    let site = Site::boot_nodes(&MACHINES[..2]);
    write_guide_files(&site, &package_path(), "");
    let play = |trial: bool| run_playbook(&site, "", &["-e", &format!("lvsmesh_trial={trial}")]);
    assert!(play(true).0);
    assert_eq!(run_and_count_unchanged(&site, &["-e", "lvsmesh_trial=true"]), 2);
    assert_matches!(play(false), (false, it) if it.contains("would end the trial"));

    site.machine(A).run_ok("lvsctl get | grep 'trial: true'");
    site.machine(A).run_ok("lvsctl vip set www trial=false --yes --wait ready");
    assert_matches!(play(true), (false, it) if it.contains("Set lvsmesh_trial to false"));
    assert_eq!(run_and_count_unchanged(&site, &[]), 2);
    Traffic::start(&site).wait_until_served_by("lvs");
}

/// Runs one task on this machine, with the role's variables and these.
fn run_task(task: &serde_json::Value, variables: &serde_json::Value) {
    let directory = tempfile::tempdir().expect("a directory");
    let files = [format!("{REPOSITORY_ROOT}/deploy/ansible/roles/lvsmesh/vars/main.yml")];
    let play = json!([{ "hosts": "localhost", "gather_facts": false, "vars_files": files, "tasks": [task] }]);
    fs::write(directory.path().join("play.yml"), play.to_string()).expect("the play is written");
    let mut ansible = Command::new("ansible-playbook");
    ansible.args(["play.yml", "-e", &variables.to_string()]).env("LC_ALL", "C.UTF-8");
    let output = ansible.current_dir(directory.path()).output().expect("ansible-playbook runs");
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_primary_is_recognized_beside_a_set_on_the_other_director() {
    let node = |name: &str, unready: &str| json!({ "name": name, "roles": ["director"], "reachable": true, "unready": unready });
    let status = json!({
        "quorum": true, "vips": [{ "holder": "a" }, { "holder": "b" }],
        "nodes": [node("a", ""), node("b", "the mandatory tracked script primary fails")],
    });
    for (name, that) in [("a", "lvsmesh_is_sole_primary"), ("b", "not lvsmesh_is_sole_primary")] {
        let variables = json!({ "lvsmesh_fleet_status": status, "lvsmesh_name": name });
        run_task(&json!({ "assert": { "that": that } }), &variables);
    }
}

/// Tests the role's final check with a mock status, because these states need IPVS or a router.
#[test]
fn final_check_accepts_intended_states_and_rejects_failing_services() {
    let service = |name: &str, verdict: &str, kind: &str, intended: bool| {
        json!({ "name": name, "total": 1, "verdict": verdict, "real_servers": [{ "intended": intended }],
            "reasons": [{ "kind": kind, "message": kind }] })
    };
    let yielded = json!({ "name": "yielded", "holder": "a", "verdict": "unknown", "silent": true,
        "external_priority": 100, "reasons": [{ "kind": "vip-silent", "message": "" }] });
    let status = json!({
        "quorum": true, "revision": 2,
        "vips": [yielded, { "name": "unannounced", "holder": "" }, { "name": "tried", "holder": "" }],
        "nodes": [{ "name": "a", "reachable": true, "converged": true, "revision": 2 }],
        "services": [
            service("drained", "down", "no-real-server", true),
            service("yielded", "unknown", "vip-silent", true),
            service("degraded", "degraded", "real-servers-down", false),
            service("dead", "down", "no-real-server", false),
            service("stuck", "unknown", "clients-fail", true),
            { "name": "tried", "total": 1, "verdict": "down", "pending_checks": 1,
                "real_servers": [{ "intended": false }], "reasons": [] },
        ],
    });
    let document = json!({
        "vips": [{ "name": "unannounced" }, { "name": "tried", "trial": true }],
        "services": [{ "name": "dead", "vip": "unannounced" }, { "name": "tried", "vip": "tried" }],
    });
    let variables = json!({
        "lvsmesh_fleet_status": status, "lvsmesh_fleet_document": document, "lvsmesh_node_name": "a",
    });
    let directory = tempfile::tempdir().unwrap();
    let template =
        format!("{REPOSITORY_ROOT}/deploy/ansible/roles/lvsmesh/templates/problems.yml.j2");
    let task =
        json!({ "template": { "src": template, "dest": directory.path().join("problems") } });
    run_task(&task, &variables);
    let text = fs::read_to_string(directory.path().join("problems")).unwrap();
    let problems: Vec<String> = serde_json::from_str(text.trim_start_matches("---")).unwrap();
    let expected = [
        "VIP group unannounced is not served: it has no holder",
        "service dead is not served: no-real-server",
        "service stuck is not served: clients-fail",
        "service tried has health checks without a result",
    ];
    assert_eq!(problems, expected);
}
