//! `lvsctl doctor` on machines that forward: silent while all is well, and told by the kernel what it lacks.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, RS_1};
use lvsmesh_tests::{Fleet, Lab, pace};

/// How the kernel loads modules, until this is dropped.
struct Loader(String);

impl Loader {
    const FILE: &str = "/proc/sys/kernel/modprobe";

    /// From here on it loads none.
    fn off() -> Self {
        let loader = std::fs::read_to_string(Self::FILE).expect("a kernel with modules has it");
        std::fs::write(Self::FILE, "/bin/false").expect("root may write it");
        Self(loader)
    }
}

impl Drop for Loader {
    fn drop(&mut self) {
        std::fs::write(Self::FILE, &self.0).expect("root may write it");
    }
}

fn document(scheduler: &str) -> Document {
    let pools_and_services = format!(
        "pools:
  - {{ name: web, real_servers: [{{ address: {}, port: 80 }}] }}
services:
  - {{ name: web, vip: web, port: 80, scheduler: {scheduler}, forwarding: tunnel, pool: web }}
",
        RS_1.1
    );
    Document { pools_and_services, ..Document::vip_only() }
}

/// Waits until `lvsctl doctor --all` has printed all of this, and nothing of `absent`. The disk of an emulated machine may be slow.
fn says(fleet: &Fleet, parts: &[&str], absent: &[&str]) {
    let mut last = String::new();
    let said = pace::poll_until(Duration::from_secs(30), || {
        last = fleet.ctl.run(&["--timeout", "60s", "doctor", "--all"]).out;
        let said = parts.iter().all(|part| last.contains(part));
        (said && !absent.iter().any(|part| last.contains(part))).then_some(())
    });
    assert!(said.is_some(), "not {parts:?}, or one of {absent:?}:\n{last}");
}

#[test]
fn a_fleet_that_forwards_is_healthy_until_a_tunnel_is_too_narrow_or_a_scheduler_is_missing() {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    fleet.apply(&document("wlc"));
    fleet.wait_until_held_by(LVS_1.0);
    let _revision = fleet.wait_until_converged();
    says(&fleet, &["3 nodes: "], &["fault: ", "[mtu]", "[module]", "[gate]", "[rp-filter]"]);

    let route = |how: &str| {
        let words = format!("ip route {how}");
        let rs = &fleet.lab.node(RS_1.0).namespace;
        let output = rs.run_inside(|| Command::new("sh").args(["-c", &words]).output()).unwrap();
        assert!(output.status.success(), "{words}: {}", String::from_utf8_lossy(&output.stderr));
    };
    route("add default via 192.168.3.10");
    says(&fleet, &["warning: rs-1: client packets of 1500 bytes", "advmss 1440"], &[]);
    route("change default via 192.168.3.10 advmss 1440");
    says(&fleet, &["3 nodes: "], &["fault: ", "[mtu]"]);

    let unloaded = Command::new("modprobe").args(["-r", "ip_vs_sed"]).status();
    assert!(unloaded.is_ok() && !Path::new("/sys/module/ip_vs_sed").exists());
    let loader = Loader::off();
    fleet.apply(&document("sed"));
    says(&fleet, &["fault: lvs-1: cannot ", "sed", "ip_vs_SCHEDULER", "[kernel]"], &[]);
    drop(loader);
    says(&fleet, &["3 nodes: "], &["fault: "]);
}
