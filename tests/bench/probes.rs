//! Measures the cost of probes and the passive check with 1,000 services and a connection table larger than the sample.
//!
//! ```text
//! LVSMESH_PROGRAMS=target/release target/debug/probes    # as root, with IPVS
//! ```

use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use lvsmesh_tests::document::{FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::process::cpu_time;
use lvsmesh_tests::{Fleet, Lab};

const MEASUREMENT_TIME: Duration = Duration::from_secs(40);

fn main() {
    Lab::require_ipvs();
    let fleet = Fleet::start_on(
        reference_lab().with_management_network(),
        &Options { dedicated_directors: true, without_witness: true, ..Options::default() },
    );
    let arp = "sysctl -q net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2";
    fleet.lab.run_on(
        RS_1.0,
        &format!("{arp}; ip address add {VIP} dev lo; prlimit -n4096 -p {}", std::process::id()),
    );
    let listen =
        |port: u16| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).expect("the port is free");
    let _listeners: Vec<_> =
        fleet.lab.node(RS_1.0).namespace.run_inside(|| (1000..2000).map(listen).collect());
    println!(
        "| checks | holder's CPU | standby's CPU | packets/s to the real server |\n|---|---|---|---|"
    );
    for enabled in [false, true] {
        let _applied = fleet
            .ctl
            .apply(&document_with_probes(enabled), &["--timeout", "120s"])
            .expect_success();
        fleet.wait_until_converged();
        let _moved = fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
        std::thread::sleep(Duration::from_secs(15));
        let connect = |port: u16| drop(TcpStream::connect((VIP, port)).expect("the service works"));
        fleet.client().namespace.run_inside(|| (1000..2000).cycle().take(5000).for_each(connect));
        let before = read_cpu_and_packet_counters(&fleet);
        std::thread::sleep(MEASUREMENT_TIME);
        let after = read_cpu_and_packet_counters(&fleet);
        let [holder, standby, packets] = std::array::from_fn(|index| {
            (after[index] - before[index]) / MEASUREMENT_TIME.as_secs_f64()
        });
        println!(
            "| {} | {holder:.2} % | {standby:.2} % | {packets:.0} |",
            if enabled { "on" } else { "off" }
        );
    }
}

fn document_with_probes(probes_enabled: bool) -> String {
    let keys = format!(
        "vip: web, scheduler: wlc, probe: {probes_enabled}, passive_check: {probes_enabled}"
    );
    let entries = (1000..2000).map(|port: u16| {
        (
            format!(
                "- {{ name: p{port}, check: none, real_servers: [{{ address: {}, port: {port} }}] }}\n",
                RS_1.1
            ),
            format!("- {{ name: s{port}, port: {port}, pool: p{port}, {keys} }}\n"),
        )
    });
    let (pools, services): (String, String) = entries.unzip();
    let group =
        format!("{{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }} }}");
    format!("fleet: {{ name: {FLEET} }}\nvips: [{group}]\npools:\n{pools}services:\n{services}")
}

/// Returns each director's CPU time in hundredths of a second, and the real server's received packet count.
fn read_cpu_and_packet_counters(fleet: &Fleet) -> [f64; 3] {
    let cpu = |name: &str| {
        fleet
            .lab
            .node(name)
            .namespace
            .processes()
            .into_iter()
            .map(cpu_time)
            .sum::<Duration>()
            .as_secs_f64()
            * 100.0
    };
    let packets =
        fleet.lab.node(RS_1.0).namespace.run_inside(lvsmesh_kernel::interface::received_packets);
    let packets =
        u32::try_from(packets.expect("/proc is readable")["eth0"]).expect("the run is short");
    [cpu(LVS_1.0), cpu(LVS_2.0), packets.into()]
}
