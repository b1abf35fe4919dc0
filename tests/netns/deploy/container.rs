//! The image under podman, with the options of its guide.

use lvsmesh_tests::machine::package;
use lvsmesh_tests::site::Site;

use super::{A, B, FIVE, Traffic, block, first_token, timing};

/// What podman needs because the machines are containers themselves.
const NESTED: &str = r#"
mkdir -p /var/lib/containers; mount -t tmpfs t /var/lib/containers
printf '%s\n' [containers] 'cgroups="disabled"' keyring=false 'log_driver="k8s-file"' \
  'default_ulimits=["nofile=4096:4096","nproc=4096:4096"]' \
  [engine] 'cgroup_manager="cgroupfs"' 'events_logger="none"' 'runtime="crun"' >/etc/containers/containers.conf
printf '#!/bin/sh\nexec podman exec -i lvsmesh lvsctl "$@"\n' >/usr/local/bin/lvsctl; chmod +x /usr/local/bin/lvsctl
mount -t cgroup2 none /sys/fs/cgroup || true
mkdir /etc/lvsmesh
"#;

/// The script hangs, with a child process, while that file exists.
const KEEPALIVED: &str = r#"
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
    let site = Site::of(&FIVE[..2]);
    let (a, b) = (site.machine(A), site.machine(B));
    for machine in [a, b] {
        std::fs::copy(package().with_extension("oci.tar"), machine.file("/root/lvsmesh_0.oci.tar"))
            .unwrap();
        let config = block("automation", "toml", 0) + &timing();
        machine.succeed(&format!(
            "{NESTED}echo '{config}' >/etc/lvsmesh/agent.toml\n{}",
            block("containers", "sh", 0)
        ));
    }
    b.succeed(&format!(
        "echo {} >/etc/lvsmesh/join-token",
        first_token(&a.succeed(&block("containers", "sh", 1)))
    ));
    for machine in [a, b] {
        machine.eventually("podman exec lvsmesh curl -f 127.0.0.1:7402/readyz");
        std::fs::write(machine.file("/etc/lvsmesh/keepalived.conf"), KEEPALIVED).unwrap();
        machine.succeed(
            "lvsctl import keepalived --node $(hostname)=/etc/lvsmesh/keepalived.conf --fleet web \
               --out /var/lib/lvsmesh/i
             sed -n '/^\\[/,$p' /var/lib/lvsmesh/i/*/agent.toml >>/etc/lvsmesh/agent.toml
             podman kill -s HUP lvsmesh",
        );
    }
    a.succeed("lvsctl apply -f /var/lib/lvsmesh/i/*.yaml; lvsctl fleet set no_quorum=auto");
    // It fails the test if two machines answer one request.
    let _capture = site.lab.capture();
    let traffic = Traffic::start(&site);
    let restore = || {
        b.eventually("lvsctl failover --to lvs-1; lvsctl node can-stop lvs-1");
        traffic.served_by(A);
        a.eventually("ip route | grep 203.0.113");
    };
    restore();
    a.eventually(
        "lvsctl doctor --all -o json >found; cat found; ! grep '\"name\"' found | grep -v fsync",
    );
    for (fault, repair) in [
        ("touch /etc/lvsmesh/hang", "rm -f /etc/lvsmesh/hang; ! pgrep --runstates Z sleep"),
        ("podman stop lvsmesh", "[ $(podman wait lvsmesh) = 0 ]; podman start lvsmesh"),
        ("podman kill lvsmesh", "podman start lvsmesh"),
        // The guard kills it, and podman starts it again.
        ("pkill -STOP -f '^lvs-agent run'", "! ip route | grep 203.0.113"),
    ] {
        a.succeed(fault);
        traffic.served_by(B);
        b.succeed("curl -f 127.0.0.1:7402/healthz");
        a.eventually(repair);
        restore();
    }
}
