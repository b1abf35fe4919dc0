//! `lvs-agent init` on a virtual machine, and on a machine that is not ready for it.

use std::os::unix::fs::chown;
use std::process::Command;

use lvsmesh_tests::Lab;
use lvsmesh_tests::document::LVS_1;
use lvsmesh_tests::process::binary_path;

/// Runs `init` in a user namespace that maps only root, on an `agent.toml` of `group`. Returns its log.
fn init_in_user_namespace(group: u32, options: &[&str]) -> String {
    let lab = Lab::new(&[LVS_1]);
    let directory = lab.directory(LVS_1.0);
    let config = directory.join("agent.toml");
    std::fs::write(&config, format!("data_dir = '{}/data'\n", directory.display()))
        .expect("the directory is writable");
    chown(&config, None, Some(group)).expect("the test runs as root");
    let mut command = Command::new("unshare");
    command.arg("--map-root-user").arg(binary_path("lvs-agent"));
    command.args(["init", "--fleet", "web", "--name", LVS_1.0]).args(options);
    command.arg("--config").arg(&config);
    let output = lab.node(LVS_1.0).namespace.run_inside(|| command.output());
    let output = output.expect("`unshare` is installed");
    let log = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{log}");
    log
}

#[test]
fn config_with_an_unmapped_group_is_edited_with_a_warning() {
    let log = init_in_user_namespace(4321, &[]);
    assert!(log.contains("cannot keep the owner and group"), "{log}");
}

#[test]
fn tracked_process_that_is_not_running_causes_a_warning() {
    let log = init_in_user_namespace(0, &["--track-process", "proxyd.service"]);
    assert!(log.contains("`proxyd.service` is not running"), "{log}");
}

/// Runs `init` on a CPU with `flags`, and with a read-only `agent.toml`. Returns its output and `node.toml`.
fn init_with_cpu_flags(flags: &str) -> (String, String) {
    let lab = Lab::new(&[LVS_1]);
    let directory = lab.directory(LVS_1.0);
    let config = format!("data_dir = '{}/data'\n", directory.display());
    std::fs::write(directory.join("agent.toml"), config).expect("the directory is writable");
    std::fs::write(directory.join("cpuinfo"), format!("flags : {flags}\n")).expect("likewise");
    let script = "mount --bind cpuinfo /proc/cpuinfo; mount --bind -o ro agent.toml agent.toml
        $0 init --fleet web --name lvs-1 --config $PWD/agent.toml
        $0 check-config --config $PWD/agent.toml";
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-ec", script]).arg(binary_path("lvs-agent"));
    command.current_dir(&directory);
    let output = lab.node(LVS_1.0).namespace.run_inside(|| command.output());
    let output = output.expect("`unshare` is installed");
    assert!(output.status.success(), "{output:?}");
    let stored = std::fs::read_to_string(directory.join("data/node.toml"));
    (String::from_utf8_lossy(&output.stdout).into_owned(), stored.expect("it has the name"))
}

#[test]
fn timing_is_relaxed_only_under_a_hypervisor() {
    let (printed, stored) = init_with_cpu_flags("fpu hypervisor");
    assert!(
        printed.contains("`relaxed`") && printed.contains("profile = \"default\""),
        "{printed}"
    );
    assert!(stored.contains("[beat]\nprofile = \"relaxed\""), "{stored}");
    let (printed, stored) = init_with_cpu_flags("fpu vmx");
    assert!(!printed.contains("profile") && !stored.contains("profile"), "{printed}{stored}");
}
