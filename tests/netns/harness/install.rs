//! `tests/install` with a real daemon's package, on a machine that boots with systemd.

use std::path::Path;
use std::process::Command;

use lvsmesh_tests::Lab;
use lvsmesh_tests::document::LVS_1;
use lvsmesh_tests::machine::Machine;

/// Removes BIRD, and leaves apt with only a local repository that contains BIRD.
const PREPARE_REPOSITORY: &str = "
    dpkg --purge bird2
    (cd /srv && dpkg-scanpackages . >Packages)
    rm -f /etc/apt/sources.list.d/*
    echo 'deb [trusted=yes] file:/srv ./' >/etc/apt/sources.list";

/// Holds each of apt's locks until the installer reports that it waits.
const INSTALL_WHILE_LOCKED: &str = r#"python3 - <<'END'
import fcntl, subprocess
locks = [open(path, "w") for path in ["/var/lib/dpkg/lock-frontend", "/var/lib/apt/lists/lock"]]
for lock in locks:
    fcntl.lockf(lock, fcntl.LOCK_EX)
installer = subprocess.Popen(["/srv/install", "routing"], stdout=subprocess.PIPE, text=True)
for line in installer.stdout:
    if "waiting" in line:
        locks.pop(0).close()
assert installer.wait() == 0 and not locks
END"#;

#[test]
fn the_installer_waits_for_apt_and_leaves_no_service_enabled() {
    let lab = Lab::new(&[LVS_1]);
    let machine = Machine::boot(&lab, LVS_1.0, Path::new("/"));
    let download = tempfile::tempdir().expect("a temporary directory");
    let mut fetch = Command::new("sh");
    fetch.args(["-ec", r#"apt-get download bird2; cp *.deb "$0/install" "$0/steps" "$1""#]);
    fetch
        .arg(env!("CARGO_MANIFEST_DIR"))
        .arg(machine.host_path("/srv"))
        .current_dir(download.path());
    let fetched = fetch.output().expect("the shell starts");
    assert!(fetched.status.success(), "{fetched:?}");
    machine.run_ok(PREPARE_REPOSITORY);

    let refused = machine.run("setpriv --reuid nobody /srv/install routing");
    assert_eq!(refused.status.code(), Some(3), "{refused:?}");
    assert_eq!(String::from_utf8_lossy(&refused.stderr), "root is needed to install bird2\n");

    machine.run_ok(INSTALL_WHILE_LOCKED);
    let state =
        machine.run_ok("systemctl is-enabled bird || true; systemctl is-active bird || true");
    assert_eq!(state, "disabled\ninactive\n");
    assert!(!machine.host_path("/usr/sbin/policy-rc.d").exists());
}
