//! `lvsctl doctor` on forwarding machines: it reports nothing on a healthy fleet, and reports what the kernel lacks.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, RS_1};
use lvsmesh_tests::{Fleet, Lab, timing};

/// Disables automatic loading of kernel modules. Stores the previous `modprobe` path and restores it on drop.
struct ModuleLoadingGuard(String);

impl ModuleLoadingGuard {
    const MODPROBE_SYSCTL: &str = "/proc/sys/kernel/modprobe";

    fn disable() -> Self {
        let previous =
            std::fs::read_to_string(Self::MODPROBE_SYSCTL).expect("a kernel with modules has it");
        std::fs::write(Self::MODPROBE_SYSCTL, "/bin/false").expect("root may write it");
        Self(previous)
    }
}

impl Drop for ModuleLoadingGuard {
    fn drop(&mut self) {
        std::fs::write(Self::MODPROBE_SYSCTL, &self.0).expect("root may write it");
    }
}

fn tunnel_document(scheduler: &str) -> Document {
    let pools_and_services = format!(
        "pools:
  - {{ name: web, check: none, real_servers: [{{ address: {}, port: 80 }}] }}
services:
  - {{ name: web, vip: web, port: 80, scheduler: {scheduler}, forwarding: tunnel, pool: web }}
",
        RS_1.1
    );
    Document { pools_and_services, ..Document::vip_only() }
}

/// Waits until `lvsctl doctor --all` prints all of `expected` and none of `absent`. The timeouts are long because an
/// emulated machine's disk can be slow.
fn wait_for_doctor_output(fleet: &Fleet, expected: &[&str], absent: &[&str]) {
    let mut output = String::new();
    let matched = timing::poll_until(Duration::from_secs(30), || {
        output = fleet.ctl.run(&["--timeout", "60s", "doctor", "--all"]).out;
        let matched = expected.iter().all(|part| output.contains(part));
        (matched && !absent.iter().any(|part| output.contains(part))).then_some(())
    });
    assert!(matched.is_some(), "not {expected:?}, or one of {absent:?}:\n{output}");
}

#[test]
fn doctor_reports_small_tunnel_mtu_and_missing_scheduler_module() {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    fleet.apply(&tunnel_document("wlc"));
    fleet.wait_until_held_by(LVS_1.0);
    let _revision = fleet.wait_until_converged();
    wait_for_doctor_output(
        &fleet,
        &["3 nodes: "],
        &["fault: ", "[mtu]", "[module]", "[gate]", "[rp-filter]"],
    );

    let run_ip_route = |arguments: &str| {
        let command = format!("ip route {arguments}");
        let rs = &fleet.lab.node(RS_1.0).namespace;
        let output = rs.run_inside(|| Command::new("sh").args(["-c", &command]).output()).unwrap();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    };
    run_ip_route("add default via 192.168.3.10");
    wait_for_doctor_output(
        &fleet,
        &["warning: rs-1: client packets of 1500 bytes", "advmss 1440"],
        &[],
    );
    run_ip_route("change default via 192.168.3.10 advmss 1440");
    wait_for_doctor_output(&fleet, &["3 nodes: "], &["fault: ", "[mtu]"]);

    let unloaded = Command::new("modprobe").args(["-r", "ip_vs_sed"]).status();
    assert!(unloaded.is_ok() && !Path::new("/sys/module/ip_vs_sed").exists());
    let loading_guard = ModuleLoadingGuard::disable();
    fleet.apply(&tunnel_document("sed"));
    wait_for_doctor_output(
        &fleet,
        &["fault: lvs-1: cannot ", "sed", "ip_vs_SCHEDULER", "[kernel]"],
        &[],
    );
    drop(loading_guard);
    wait_for_doctor_output(&fleet, &["3 nodes: "], &["fault: "]);
}

#[test]
fn doctor_reports_large_receive_offload_only_where_services_arrive() {
    Lab::require_ipvs();
    let fleet = Fleet::start();
    // Of the virtual devices, only a bond can have the feature on. Without ports, it stands for a network card.
    let director = &fleet.lab.node(LVS_1.0).namespace;
    let script = "ip link add card type bond; ip link set card up";
    let output = director.run_inside(|| Command::new("sh").args(["-ec", script]).output()).unwrap();
    assert!(output.status.success(), "{output:?}");
    fleet.apply(&tunnel_document("wlc"));
    let _added = fleet
        .ctl
        .run(&["vip", "add", "other", "10.9.0.100", "interface=card", "vrrp.vrid=52", "--yes"])
        .expect_success();
    wait_for_doctor_output(&fleet, &["3 nodes: ", "card"], &["[offload]"]);

    let _moved = fleet.ctl.run(&["service", "set", "web", "vip=other", "--yes"]).expect_success();
    wait_for_doctor_output(&fleet, &["lvs-1: card has large receive offload on", "[offload]"], &[]);

    let script = "ip link add port type veth peer name peer; ip link set port master card; ip link set peer up";
    let output = director.run_inside(|| Command::new("sh").args(["-ec", script]).output()).unwrap();
    assert!(output.status.success(), "{output:?}");
    wait_for_doctor_output(&fleet, &["note: lvs-1: card has LRO on"], &["large receive offload"]);
}
