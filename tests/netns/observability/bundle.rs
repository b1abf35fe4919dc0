//! `lvsctl debug bundle` redacts secrets from every place that can contain one.

use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::{Fleet, eventually};
use nix::sys::signal::Signal;

/// A substring of every secret below.
const SECRET_MARKER: &str = "pl4nt";

/// Returns the document for revision 1, which remains only in the history, or for revision 2.
fn document_with_secrets(revision: u8) -> Document {
    let extra_fleet_keys = format!(
        ", notifications: {{ mail: {{ to: [pl4nt-{revision}@example.org], from: pl4nt@example.org, server: 192.168.3.10, tls: starttls, user: pl4nt-user, password_file: SECRETS/mail }}, \
         webhooks: [{{ url: 'http://192.168.3.10:81/services/pl4nt-{revision}?key=pl4nt' }}] }}"
    );
    let pools_and_services = format!(
        "pools:\n\
         - {{ name: web, real_servers: [{{ address: {rs}, port: 80 }}], check: {{ kind: http, path: '/up?key=pl4nt-{revision}', interval: 500ms, retries: 0, headers: [{{ name: X-Key, value: pl4nt-header-{revision} }}] }} }}\n\
         - {{ name: dns, real_servers: [{{ address: {rs}, port: 53 }}], check: {{ kind: udp, interval: 500ms, payload: 'pl4nt-{revision}', reply: 'pl4nt-answer' }} }}\n\
         - {{ name: found, discovery: {{ http: {{ url: 'http://192.168.3.10:81/list/pl4nt-{revision}?key=pl4nt' }} }} }}\n",
        rs = RS_1.1
    );
    Document { extra_fleet_keys, pools_and_services, ..Document::vip_only() }
}

#[test]
fn debug_bundle_contains_no_secrets() {
    let mut fleet = Fleet::start();
    let secrets = fleet.lab.directory("secrets");
    std::fs::write(secrets.join("mail"), "pl4nt-password\n").expect("the lab is writable");
    let agent = fleet.agent_mut(LVS_1.0);
    let config = std::fs::read_to_string(agent.config_path()).expect("it has a configuration");
    let commands = "\n[notify]\ncommand = [\"/bin/false\", \"--password=pl4nt-notify\"]\npools = true\n\n\
         [checks.commands]\nprobe = [\"/bin/false\", \"--token\", \"pl4nt-check\"]\n";
    std::fs::write(agent.config_path(), config + commands).expect("the lab is writable");
    agent.stop_with(Signal::SIGTERM);
    agent.start();

    for revision in [1, 2] {
        let text = document_with_secrets(revision)
            .to_yaml()
            .replace("SECRETS", &secrets.display().to_string());
        let text = text.replace("\"1111\"", &format!("pl4nt-v{revision}"));
        let reason = format!("because pl4nt-{revision}");
        let _applied = fleet.ctl.apply(&text, &["-m", &reason]).expect_success();
    }
    let pending = document_with_secrets(3).to_yaml();
    let pending = pending.replace("SECRETS", &secrets.display().to_string());
    let _pending = fleet.ctl.apply(&pending, &["--confirm-within", "10m"]).expect_success();
    for arguments in [
        &["rollback", "--pending", "3", "-m", "pl4nt"][..],
        &["drain", "--director", LVS_2.0, "-m", "pl4nt"],
    ] {
        let _done = fleet.ctl.run(arguments).expect_success();
    }
    let drain = ["drain", RS_1.0, "-m", "they \"pay\" for pl4nt"];
    let _drained = fleet.ctl.run(&drain).expect_success();
    let override_args = ["override", RS_1.0, "--down", "-m", "pl4nt\nand more pl4nt"];
    let _overridden = fleet.ctl.run(&override_args).expect_success();
    // Wait for failures, because their error messages quote the request.
    eventually("sources and checks have failed", Duration::from_secs(30), || {
        let status = fleet.ctl.status()?;
        status.pools.iter().any(|pool| !pool.reason.is_empty()).then_some(())
    });
    fleet.kill(RS_1.0);
    fleet.wait_for_status("the node is missed", Duration::from_secs(30), |status| {
        status.node(RS_1.0).is_some_and(|node| !node.reachable)
    });

    let file = fleet.ctl.directory.join("bundle.tar.gz");
    let name = file.to_str().expect("its name is text");
    let bundled = fleet.ctl.run(&["debug", "bundle", "-f", name]);
    assert_eq!(bundled.code, 0, "{}{}", bundled.out, bundled.err);
    assert!(
        bundled.err.contains(&format!("missing: {}: its agent is unreachable", RS_1.0)),
        "{}",
        bundled.err
    );
    let mode = std::fs::metadata(&file).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    let unpacked = fleet.lab.directory("unpacked");
    let tar = Command::new("tar").arg("-xzf").arg(&file).arg("-C").arg(&unpacked).status();
    assert!(tar.expect("tar is installed").success());
    let contents =
        Command::new("grep").args(["-r", ""]).arg(&unpacked).output().expect("grep is there");
    let contents = String::from_utf8_lossy(&contents.stdout);
    let leaks: Vec<&str> = contents.lines().filter(|line| line.contains(SECRET_MARKER)).collect();
    assert!(leaks.is_empty(), "{leaks:#?}");
    for expected in [
        "/MANIFEST.txt:",
        "/document.yaml:",
        "/history.txt:revision 2",
        "/events.txt:",
        "director lvs-2 is drained by operator/ops: ***",
        "requested it: ***",
        "/kernels.txt:",
        "/nodes/lvs-1/metrics.txt:lvsmesh_",
        "/nodes/lvs-2/log.txt:",
        "document applied",
        "/nodes/rs-1/doctor.txt:fault",
    ] {
        assert!(contents.contains(expected), "{expected} is not in the bundle");
    }
}
