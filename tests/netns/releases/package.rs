//! Installing, upgrading and removing the packages, on machines that boot their own systemd.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::eventually;
use lvsmesh_tests::machine::{Machine, package_path};
use lvsmesh_tests::probe::{Echo, Prober};
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::site::Site;

use super::readme::markdown::link_targets;

const INSTALL_COMMAND: &str = "apt install ./lvsmesh_*.deb";

fn repository_root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the tests are in the tree")
}

/// Prints the kernel state that lvsmesh changes without IPVS. It omits the empty `clsact` qdisc, which stays because it
/// has no effect and other programs may use it.
const DUMP_KERNEL_STATE: &str = "ip -o address; sysctl -a 2>/dev/null | grep -E 'arp_(ignore|announce)'; nft list ruleset; tc qdisc show | grep -v clsact; tc filter show dev eth0 egress";

/// Creates a fleet on the first machine, and joins the second as a director and the third as a real server.
fn create_fleet(site: &Site) {
    let first = site.machine(LVS_1.0);
    let output = first.run_ok("lvs-agent init --fleet web && systemctl enable --now lvs-agent");
    let join_commands: Vec<&str> =
        output.lines().filter(|line| line.starts_with("lvs-agent join")).collect();
    for (name, join) in [(LVS_2.0, join_commands[0]), (RS_1.0, join_commands[1])] {
        site.machine(name).run_ok(&format!("{join} && systemctl enable --now lvs-agent"));
    }
}

fn apply(machine: &Machine, document: &str) {
    machine.run_ok(&format!("lvsctl apply --yes -f - <<'END'\n{document}\nEND"));
}

fn wait_for_success(machine: &Machine, description: &str, command: &str) {
    eventually(description, Duration::from_secs(30), || {
        machine.run(command).status.success().then_some(())
    });
}

const VIP_ONLY_DOCUMENT: &str = "\
fleet: { name: web }
vips:
  - { name: web, addresses: [192.168.3.100], interface: eth0, preference: [lvs-1, lvs-2], vrrp: { vrid: 51 } }";

const POOL_AND_SERVICE_YAML: &str = "
pools:
  - { name: web, check: none, real_servers: [{ address: 192.168.3.3, port: 80 }] }
services:
  - { name: web, vip: web, port: 80, pool: web }";

#[test]
fn package_install_keeps_a_manual_agent_running_and_reinstall_hands_over_the_vip() {
    let site = Site::boot(Path::new("/"));
    let first = site.machine(LVS_1.0);
    for name in ["lvs-agent", "lvsctl"] {
        std::fs::copy(binary_path(name), first.host_path("/usr/bin").join(name))
            .expect("there is room");
    }
    let unit = "/etc/systemd/system/lvs-agent.service";
    std::fs::copy(
        repository_root().join("deploy/systemd/lvs-agent.service"),
        first.host_path(unit),
    )
    .expect("there is room");
    first.run_ok(
        "systemctl daemon-reload; mkdir /etc/lvsmesh; printf '# mine\n[beat]\nprofile = \"wan\"\n' >/etc/lvsmesh/agent.toml",
    );
    for name in [LVS_2.0, RS_1.0] {
        site.machine(name).run_ok(INSTALL_COMMAND);
        site.machine(name)
            .run_ok("grep -x 'options ip_vs conn_tab_bits=18' /usr/lib/modprobe.d/00-lvsmesh.conf");
        // Use long leases, so that a busy machine causes no failover.
        site.machine(name).run_ok(
            "sed -i 's/^#profile = .*/[beat]\\nprofile = \"wan\"/' /etc/lvsmesh/agent.toml",
        );
        let start = site
            .machine(name)
            .run_ok("systemctl start lvs-agent; systemctl is-active lvs-agent || true");
        assert_eq!(start.trim(), "inactive", "a machine that is in no fleet has nothing to run");
    }
    create_fleet(&site);
    apply(first, VIP_ONLY_DOCUMENT);
    let _echoes = [LVS_1, LVS_2].map(|(name, _)| Echo::start(site.lab.node(name)));
    let prober = Prober::start(site.lab.node(CLIENT.0), VIP);
    let max_age = Duration::from_secs(1);
    let wait_for_holder = |name: &str| {
        eventually(&format!("{name} has the VIP"), Duration::from_secs(20), || {
            (prober.current_responder(max_age)? == name).then_some(())
        });
    };
    wait_for_holder(LVS_1.0);

    let state = "systemctl show --property MainPID lvs-agent; cat /etc/lvsmesh/agent.toml /etc/systemd/system/lvs-agent.service";
    let before = first.run_ok(state);
    assert!(before.contains("# mine"), "{before}");
    first.run_ok(INSTALL_COMMAND);
    assert_eq!(first.run_ok(state), before, "nothing of it is touched");
    assert_eq!(prober.current_responder(max_age).as_deref(), Some(LVS_1.0));

    let started_at = Instant::now();
    first.run_ok("apt install --reinstall ./lvsmesh_*.deb");
    assert_ne!(first.run_ok(state), before, "the new version runs");
    wait_for_holder(LVS_2.0);
    first.retry_until_ok("journalctl --unit lvs-agent | grep 'lease lost: it was handed over'");
    let silence = prober.longest_outage(started_at).expect("there were answers");
    lvsmesh_tests::timing::log_line(&format!(
        "an upgrade: the VIP was silent for {:?}",
        silence.duration
    ));
}

#[test]
fn restarting_the_script_runner_reports_no_failed_notify_script() {
    let site = Site::boot_nodes(&[LVS_1]);
    let machine = site.machine(LVS_1.0);
    machine.run_ok(INSTALL_COMMAND);
    machine.run_ok(
        r#"cat >>/etc/lvsmesh/agent.toml <<'END'
[notify.script.role]
vip = "web"
on = ["master"]
user = "root"
command = ["sh", "-c", "cd /root; touch started; until [ -e go ]; do sleep 0.1; done; echo a; echo b >&2; touch ended"]
END
lvs-agent init --fleet web; systemctl enable --now lvs-agent"#,
    );
    apply(machine, &VIP_ONLY_DOCUMENT.replace(", lvs-2", ""));
    machine.retry_until_ok("rm started");
    machine.run_ok("systemctl restart lvs-scripts; touch go");
    machine
        .retry_until_ok("rm ended; journalctl --unit lvs-agent | grep 'notify script is unknown'");
    machine.run_ok("curl -s 127.0.0.1:7402/metrics | grep -x 'lvsmesh_notify_scripts_failing 0.0'");

    machine.run_ok("apt install --reinstall ./lvsmesh_*.deb");
    let start_time = |unit: &str| -> u64 {
        let show = format!("systemctl show --value -p ExecMainStartTimestampMonotonic {unit}");
        machine.run_ok(&show).trim().parse().expect("a number")
    };
    assert!(start_time("lvs-scripts") < start_time("lvs-agent"), "the runner is restarted first");
}

#[test]
fn removing_the_package_restores_the_kernel_state() {
    let site = Site::boot(Path::new("/"));
    let [first, real_server] = [LVS_1.0, RS_1.0].map(|name| site.machine(name));
    let before = [first, real_server].map(|machine| machine.run_ok(DUMP_KERNEL_STATE));
    for name in [LVS_1.0, LVS_2.0, RS_1.0] {
        site.machine(name).run_ok(INSTALL_COMMAND);
    }
    create_fleet(&site);
    apply(first, &format!("{VIP_ONLY_DOCUMENT}{POOL_AND_SERVICE_YAML}"));
    let has_vip = "ip -o address show dev lo | grep -q 192.168.3.100";
    wait_for_success(real_server, "the real server has the VIP", has_vip);
    assert_ne!(real_server.run_ok(DUMP_KERNEL_STATE), before[1]);

    real_server.run_ok("apt remove -y lvsmesh");
    assert_eq!(real_server.run_ok(DUMP_KERNEL_STATE), before[1]);
    wait_for_success(
        first,
        "the fleet knows",
        "lvsctl status | grep -q 'it was taken out of service with `lvs-agent withdraw`'",
    );

    // After a reinstall the machine is still the same node.
    real_server.run_ok(&format!("{INSTALL_COMMAND} && systemctl start lvs-agent"));
    wait_for_success(real_server, "the real server has the VIP again", has_vip);
    wait_for_success(
        first,
        "it is ready",
        "! lvsctl status | grep -q 'it was taken out of service with `lvs-agent withdraw`'",
    );

    apply(first, VIP_ONLY_DOCUMENT);
    first.fail_over_to("lvs-1");
    for (machine, before) in [first, real_server].into_iter().zip(before) {
        machine.run_ok("apt purge -y lvsmesh");
        assert_eq!(machine.run_ok(DUMP_KERNEL_STATE), before);
        let leftovers = "find /etc /run /usr /var/lib -xdev -name '*lvsmesh*' -o -name 'lvs-agent*' -o -name 'lvsctl*' | grep -v /dpkg/";
        let leftovers = machine.run(leftovers).stdout;
        assert_eq!(String::from_utf8_lossy(&leftovers), "");
    }
}

/// firewalld rejects its whole configuration if a rule names a missing service.
fn assert_removal_keeps_a_named_firewalld_service(machine: &Machine, install: &str, remove: &str) {
    let copy = "/etc/firewalld/services/lvsmesh.xml";
    let write_zone = |file: &str| {
        let zone = r#"<zone><rule><service name="lvsmesh"/><accept/></rule></zone>"#;
        format!("mkdir -p /etc/firewalld/zones; echo '{zone}' >/etc/firewalld/zones/{file}")
    };
    // firewalld ignores the backup that it makes of a changed zone.
    machine.run_ok(&write_zone("public.xml.old"));
    machine.run_ok(&format!("{install}; {remove}; test ! -e {copy}"));

    machine.run_ok(&write_zone("public.xml"));
    // The second installation is an upgrade.
    machine.run_ok(&format!("{install}; {install}; test ! -e {copy}"));
    let packaged = machine.run_ok("cat /usr/lib/firewalld/services/lvsmesh.xml");
    machine.run_ok(remove);
    assert_eq!(machine.run_ok(&format!("cat {copy}")), packaged);

    machine.run_ok(&format!("echo mine >{copy}; {install}; {remove}; grep -x mine {copy}"));
}

#[test]
fn purging_the_package_keeps_the_firewalld_service_if_a_zone_names_it() {
    let site = Site::boot_nodes(&[LVS_1]);
    assert_removal_keeps_a_named_firewalld_service(
        site.machine(LVS_1.0),
        "apt install --reinstall ./lvsmesh_*.deb",
        "apt purge -y lvsmesh",
    );
}

#[test]
fn real_server_is_drained_on_reboot_but_not_on_restart_or_upgrade() {
    let mut site = Site::boot(Path::new("/"));
    for name in [LVS_1.0, LVS_2.0, RS_1.0] {
        site.machine(name).run_ok(INSTALL_COMMAND);
    }
    create_fleet(&site);
    apply(site.machine(LVS_1.0), &format!("{VIP_ONLY_DOCUMENT}{POOL_AND_SERVICE_YAML}"));
    let real_server = site.machine(RS_1.0);
    wait_for_success(real_server, "it is ready", "lvsctl status | grep -q '1/1 ready'");
    // The application's unit stops after the drain, and records the audit log at that moment.
    let app_unit = "[Unit]\nAfter=lvs-agent.service\n[Service]\nExecStart=sleep infinity\nExecStop=sh -c 'lvsctl history --acts >/root/known'\n[Install]\nWantedBy=multi-user.target";
    real_server.run_ok(&format!("printf {app_unit:?} >/etc/systemd/system/page.service"));
    real_server.run_ok("systemctl enable --now lvs-drain page");

    let restarts = "systemctl restart lvs-agent; systemctl stop lvs-agent; systemctl start lvs-agent; systemctl restart lvs-drain";
    real_server.run_ok(restarts);
    real_server.run_ok("apt install --reinstall ./lvsmesh_*.deb");
    let drains = "lvsctl history --acts | grep -c drain || true";
    wait_for_success(site.machine(LVS_1.0), "the fleet answers", "lvsctl history");
    assert_eq!(site.machine(LVS_1.0).run_ok(drains).trim(), "0");

    let status = |site: &Site| site.machine(LVS_1.0).run_ok("lvsctl status || true");
    let is_drained = |site: &Site, reason: &str| status(site).contains(reason);
    let shutdown_reason = "drained and closed by local/rs-1: the machine is shutting down";
    site.reboot(RS_1.0, |site| assert!(is_drained(site, shutdown_reason), "{}", status(site)));
    let audit_log = site.machine(RS_1.0).run_ok("cat /root/known");
    assert!(audit_log.contains("drain rs-1: the machine is shutting down"), "{audit_log}");
    eventually("it is taken back", Duration::from_secs(60), || {
        (!is_drained(&site, shutdown_reason)).then_some(())
    });

    // A reboot does not undo an operator's drain.
    site.machine(LVS_1.0).run_ok("lvsctl drain rs-1 --yes -m 'bad disk'");
    site.reboot(RS_1.0, |_| ());
    let done = "systemctl show --property SubState lvs-drain | grep -q exited";
    wait_for_success(site.machine(RS_1.0), "it is up and ready", done);
    assert!(is_drained(&site, "drained and closed by local/lvs-1: bad disk"));

    // The machine still shuts down when no director is reachable to record the drain.
    for name in [LVS_1.0, LVS_2.0] {
        site.machine(name).run_ok("systemctl stop lvs-agent");
    }
    site.reboot(RS_1.0, |_| ());
}

/// Returns a minimal Debian root with systemd, which is built once and cached in the target directory.
fn fresh_debian() -> PathBuf {
    let target = package_path()
        .parent()
        .and_then(Path::parent)
        .expect("it is in the target directory")
        .to_owned();
    let root = target.join("debian-root");
    if !root.exists() {
        let unfinished = target.join("debian-root.new");
        drop(std::fs::remove_dir_all(&unfinished));
        // Use the host's release, because a package runs on the Debian release that built it and on later ones.
        let release = "sed -n 's/^VERSION_CODENAME=//p' /etc/os-release";
        let release = Command::new("sh").args(["-c", release]).output().expect("there is a shell");
        let release = String::from_utf8_lossy(&release.stdout).trim().to_owned();
        let bootstrap = Command::new("mmdebstrap")
            .args(["--quiet", "--variant=minbase", "--include=systemd-sysv,iproute2,kmod,nftables"])
            .arg(release)
            .arg(&unfinished)
            .output()
            .expect("mmdebstrap is there: tests/install fresh");
        assert!(bootstrap.status.success(), "{}", String::from_utf8_lossy(&bootstrap.stderr));
        std::fs::rename(&unfinished, &root).expect("it is in the same directory");
    }
    root
}

#[test]
fn a_fresh_debian_runs_the_programs_and_lintian_has_no_complaint() {
    let site = Site::boot(&fresh_debian());
    for name in [LVS_1.0, LVS_2.0, RS_1.0] {
        site.machine(name).run_ok(INSTALL_COMMAND);
    }
    create_fleet(&site);
    let first = site.machine(LVS_1.0);
    apply(first, VIP_ONLY_DOCUMENT);
    wait_for_success(first, "the fleet has no complaint", "lvsctl status");

    let lintian = Command::new("lintian").arg(package_path()).output();
    let lintian = lintian.expect("lintian is there: tests/install fresh");
    let output = String::from_utf8_lossy(&lintian.stdout);
    let faults: Vec<&str> = output.lines().filter(|line| line.starts_with(['E', 'W'])).collect();
    assert_eq!(faults, [""; 0]);
    assert!(lintian.status.success(), "{output}{}", String::from_utf8_lossy(&lintian.stderr));
}

#[test]
fn the_package_has_the_proto_files_and_the_licence_notices() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let unpacked = Command::new("dpkg").arg("-x").arg(package_path()).arg(root.path()).status();
    assert!(unpacked.expect("dpkg starts").success());
    let read = |directory: &Path, file: &str| {
        std::fs::read_to_string(directory.join(file))
            .unwrap_or_else(|error| panic!("{file}: {error}"))
    };
    let docs = root.path().join("usr/share/doc/lvsmesh");
    for file in ["proto/lvsmesh/v1/control.proto", "proto/lvsmesh/v1/desired.proto"] {
        assert!(read(&docs, file) == read(repository_root(), file), "{file} differs");
    }
    let notices = read(&docs, "THIRD-PARTY-LICENSES");
    for text in [
        "\n  raft 0.",
        "\n  aws-lc-sys 0.",
        "\n  qrcodegen 1.",
        "(c) Tokio Contributors",
        "NOTICE of moka",
    ] {
        assert!(notices.contains(text), "{text} is missing");
    }
}

#[test]
fn the_packaged_manual_has_no_dead_link() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let listing = Command::new("dpkg").arg("-X").arg(package_path()).arg(root.path()).output();
    let listing = String::from_utf8(listing.expect("dpkg starts").stdout).expect("it is text");
    let pages =
        listing.lines().filter(|file| file.contains("/doc/")).map(|it| root.path().join(it));
    let mut targets: Vec<PathBuf> = Vec::new();
    for page in pages.filter(|file| file.extension().is_some_and(|it| it == "md")) {
        let links = link_targets(&std::fs::read_to_string(&page).expect("it was unpacked"));
        let files =
            links.iter().filter(|it| !it.contains("://")).filter_map(|it| it.split('#').next());
        targets.extend(files.map(|file| page.with_file_name(file)));
    }
    assert!(targets.len() > 100, "only {} links were found", targets.len());
    targets.retain(|target| !target.exists());
    assert!(targets.is_empty(), "{targets:#?}");
}

#[test]
fn the_rpm_installs_upgrades_and_is_removed() {
    let site = Site::boot(Path::new("/"));
    let machine = site.machine(LVS_1.0);
    let deb = package_path();
    let version = deb
        .file_name()
        .and_then(|name| name.to_str()?.split('_').nth(1))
        .expect("it has a version");
    let rpm = deb.with_file_name(format!("lvsmesh-{version}-1.{}.rpm", std::env::consts::ARCH));
    std::fs::copy(rpm, machine.host_path("/root/lvsmesh.rpm"))
        .expect("`deploy/package --formats all` has made it");
    let before = machine.run_ok(DUMP_KERNEL_STATE);
    // Use `--nodeps`, because Debian's RPM database has no entry for the C library.
    machine.run_ok(
        "rpm -i --nodeps lvsmesh.rpm; lvs-agent init --fleet web; systemctl enable --now lvs-agent",
    );
    machine.run_ok("rpm -q --licensefiles lvsmesh | grep -q THIRD-PARTY-LICENSES");
    apply(machine, VIP_ONLY_DOCUMENT);
    wait_for_success(machine, "it holds", "ip address | grep -q 192.168.3.100");
    let state = "systemctl show --value --property MainPID lvs-agent";
    let running = machine.run_ok(state);
    machine.run_ok("rpm --reinstall --nodeps lvsmesh.rpm; systemctl is-active lvs-agent");
    assert_ne!(machine.run_ok(state), running);
    wait_for_success(machine, "it has its document", "lvsctl get | grep -q 192.168.3.100");
    machine.run_ok("rpm -e lvsmesh; test ! -e /usr/bin/lvs-agent -a -s /etc/lvsmesh/agent.toml");
    assert_eq!(machine.run_ok(DUMP_KERNEL_STATE), before);
    assert_removal_keeps_a_named_firewalld_service(
        machine,
        "rpm --reinstall --nodeps lvsmesh.rpm",
        "rpm -e lvsmesh",
    );
}
