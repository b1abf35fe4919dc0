//! `lvs-agent init` on a machine that is not ready for it.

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
