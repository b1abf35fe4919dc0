//! The image under podman and Docker, with the commands of its guide.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, VIP};
use lvsmesh_tests::machine::package_path;
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::site::Site;

use super::{
    A, B, MACHINES, REPOSITORY_ROOT, Traffic, first_token, guide_code_block, timing_config,
};

/// Starts the container guide's two directors, with HAProxy on the hosts but no VIP. `engine` is `podman` or `docker`.
/// `setup` is a call of a shell function from the file `nested`.
fn start_pair(engine: &str, setup: &str) -> Site {
    let site = Site::boot_nodes(&MACHINES[..2]);
    let start = guide_code_block("containers", "sh", usize::from(engine == "docker"));
    for name in [A, B] {
        let machine = site.machine(name);
        std::fs::copy(
            package_path().with_extension("oci.tar"),
            machine.host_path("/root/lvsmesh_0.oci.tar"),
        )
        .expect("the image was built");
        // Copy the files, because a machine cannot see this tree if it is under /tmp.
        let mut copy = Command::new("cp");
        copy.arg("-aH").arg(format!("{REPOSITORY_ROOT}/tests/netns/deploy/nested"));
        copy.args((engine == "docker").then(|| format!("{REPOSITORY_ROOT}/target/peers/docker")));
        assert!(copy.arg(machine.host_path("/root")).status().expect("cp starts").success());
        let config = guide_code_block("containers", "toml", 0) + &timing_config();
        machine.run_ok(&format!(
            r#". ./nested; {setup}
            printf '#!/bin/sh\nexec {engine} exec -i lvsmesh lvsctl "$@"\n' | install /dev/stdin /usr/local/bin/lvsctl
            printf 'listen web\n mode http\n bind :80\n http-request return content-type a/b string {name}\n' \
              >/etc/haproxy/haproxy.cfg
            systemctl enable --now haproxy
            mkdir /etc/lvsmesh; echo '{config}' >/etc/lvsmesh/agent.toml
            {start}"#
        ));
    }
    let tokens =
        site.machine(A).run_ok(&guide_code_block("containers", "sh", 2).replace("podman", engine));
    site.machine(B).run_ok(&format!("echo {} >/etc/lvsmesh/join-token", first_token(&tokens)));
    for name in [A, B] {
        site.machine(name).retry_until_ok("curl -f 127.0.0.1:7402/readyz");
    }
    site
}

fn assert_tracks_haproxy_and_survives_reboot(engine: &str, setup: &str, runtime: &str) {
    let mut site = start_pair(engine, setup);
    let a = site.machine(A);
    let field = if engine == "docker" { "HostConfig.Runtime" } else { "OCIRuntime" };
    a.run_ok(&format!("{engine} inspect -f '{{{{.{field}}}}}' lvsmesh | grep -x {runtime}"));
    a.run_ok(&guide_code_block("containers", "sh", 3).replace("podman", engine));
    // The capture fails the test if two machines answer one request.
    let _capture = site.lab.start_capture();
    let traffic = Traffic::start_client_only(&site, 80);
    let move_back = |site: &Site| {
        site.machine(B).fail_over_to("lvs-1");
        site.machine(B).retry_until_ok("lvsctl node can-stop lvs-1");
        traffic.wait_until_served_by(A);
    };
    move_back(&site);
    a.retry_until_ok(DOCTOR_IS_CLEAN);
    a.run_ok("systemctl stop haproxy");
    traffic.wait_until_served_by(B);
    a.run_ok("systemctl start haproxy");
    move_back(&site);

    let before = traffic.client.requests().len();
    site.reboot(A, |_| traffic.wait_until_served_by(B));
    let errors: Vec<String> =
        traffic.client.requests().drain(before..).filter_map(|it| it.result.err()).collect();
    // The one in-flight request cannot follow the VIP.
    assert!(errors.len() <= 1 && !errors.concat().contains("refused"), "{errors:?}");
    move_back(&site);
    site.machine(A).run_ok("journalctl -b -1 -u lvsmesh-handover | grep Stopped");
}

#[test]
fn container_guide_works_with_podman_and_crun() {
    assert_tracks_haproxy_and_survives_reboot("podman", "use_podman crun", "crun");
}

#[test]
fn container_guide_works_with_podman_and_runc() {
    assert_tracks_haproxy_and_survives_reboot("podman", "use_podman runc", "runc");
}

#[test]
fn container_guide_works_with_docker() {
    assert_tracks_haproxy_and_survives_reboot("docker", "use_docker docker", "runc");
}

#[test]
fn apparmor_lets_the_units_container_write_sysctls() {
    let mut boot = Command::new(format!("{REPOSITORY_ROOT}/tests/vm/boot"));
    let output = boot
        .args(["--virtual-time", "tests/netns/deploy/apparmor"])
        .current_dir(REPOSITORY_ROOT)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
    );
}

const DOCTOR_IS_CLEAN: &str =
    "lvsctl doctor --all -o json >found; cat found; ! grep '\"name\"' found | grep -v fsync";

/// The tracked script hangs, with a child process, while `/etc/lvsmesh/hang` exists.
const KEEPALIVED_CONFIG: &str = r#"
vrrp_script app {
  script "/bin/sh -c '[ ! -e /etc/lvsmesh/hang ] || sleep 60'"
  interval 1
}
vrrp_instance www {
  interface eth0
  virtual_router_id 51
  nopreempt
  virtual_ipaddress {
    192.168.3.100
  }
  virtual_routes {
    203.0.113.0/24 dev eth0
  }
  track_script {
    app
  }
}
"#;

#[test]
fn a_pair_fails_over_when_a_container_is_stopped_killed_or_hung() {
    let site = start_pair("podman", "use_podman runc");
    let (a, b) = (site.machine(A), site.machine(B));
    for machine in [a, b] {
        std::fs::write(machine.host_path("/etc/lvsmesh/keepalived.conf"), KEEPALIVED_CONFIG)
            .unwrap();
        machine.run_ok(
            "lvsctl import keepalived --node $(hostname)=/etc/lvsmesh/keepalived.conf --fleet web \
               --no-strict --out /var/lib/lvsmesh/i
             sed -n '/^\\[/,$p' /var/lib/lvsmesh/i/*/agent.toml >>/etc/lvsmesh/agent.toml
             systemctl reload lvsmesh",
        );
    }
    a.run_ok("lvsctl apply -f /var/lib/lvsmesh/i/*.yaml; lvsctl fleet set no_quorum=auto");
    // The capture fails the test if two machines answer one request.
    let _capture = site.lab.start_capture();
    let traffic = Traffic::start(&site);
    let _prober = ArpProber::start(site.lab.node(CLIENT.0), VIP, Duration::from_millis(20));
    let restore = || {
        b.fail_over_to("lvs-1");
        b.retry_until_ok("lvsctl node can-stop lvs-1");
        traffic.wait_until_served_by(A);
        a.retry_until_ok("ip route | grep 203.0.113");
    };
    restore();
    a.retry_until_ok(DOCTOR_IS_CLEAN);
    for (fault, repair) in [
        ("touch /etc/lvsmesh/hang", "rm -f /etc/lvsmesh/hang; ! pgrep --runstates Z sleep"),
        (
            "systemctl stop lvsmesh",
            "! systemctl is-failed lvsmesh || exit 1; systemctl start lvsmesh",
        ),
        // systemd restarts the container.
        ("podman kill lvsmesh", "curl -f 127.0.0.1:7402/healthz"),
        // As after an OOM kill, nothing cleans up, and only the egress filter silences the address.
        (
            "pkill -STOP -f '^[^ ]*lvs-agent (run|guard)'; podman kill lvsmesh
             ip address | grep 192.168.3.100; tc filter show dev eth0 egress | grep lvsmesh_gate",
            "curl -f 127.0.0.1:7402/healthz; ! ip address | grep 192.168.3.100",
        ),
        // The guard kills the agent first.
        ("pkill -STOP -f '^lvs-agent run'", "! ip route | grep 203.0.113"),
    ] {
        a.run_ok(fault);
        traffic.wait_until_served_by(B);
        b.run_ok("curl -f 127.0.0.1:7402/healthz");
        a.retry_until_ok(repair);
        restore();
    }
}
