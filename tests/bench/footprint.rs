//! Compares the memory use and idle CPU of lvsmesh and keepalived, running side by side.
//!
//! ```text
//! target/debug/footprint                   # as root: one VIP
//! tests/vm/boot target/debug/footprint     # with IPVS also 1,000 services with 10,000 real servers
//! ```
//!
//! Figures are sums over all processes of a machine: the agent and its guard, or keepalived and its children. Resident
//! memory counts the binary's pages once per process. The proportional set size (PSS) counts them once per machine,
//! because each machine runs its own copy of the binary. Anonymous memory cannot be shared or dropped.

use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::process::{binary_path, cpu_time, memory_kib};
use lvsmesh_tests::{Fleet, Lab, eventually};

const IDLE_PERIOD: Duration = Duration::from_secs(30);
const RS_2: (&str, Ipv4Addr) = ("rs-2", Ipv4Addr::new(192, 168, 3, 4));
const KEEPALIVED: (&str, Ipv4Addr) = ("keepalived", Ipv4Addr::new(192, 168, 3, 5));

const VRRP_INSTANCE: &str = "vrrp_instance web {\n  interface eth0\n  virtual_router_id 52\n  priority 100\n  virtual_ipaddress {\n    192.168.3.99\n  }\n}\n";
const VIP_GROUP: &str =
    "vips: [{ name: web, addresses: [192.168.3.100], interface: eth0, attach: responder,
  preference: [lvs-1], vrrp: { vrid: 51 } }]\n";

fn main() {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, KEEPALIVED, CLIENT]);
    let mut fleet = Fleet::start_on(
        lab,
        &Options { dedicated_directors: true, extra_real_servers: &[RS_2.0], ..Options::default() },
    );
    for name in fleet.node_names() {
        let directory = fleet.lab.directory(&name);
        std::fs::copy(binary_path("lvs-agent"), directory.join("lvs-agent"))
            .expect("there is room");
        fleet.agent_mut(&name).set_release(Some(&directory));
        fleet.agent_mut(&name).restart();
    }
    let group = format!("fleet: {{ name: {FLEET} }}\n{VIP_GROUP}");
    let apply = |document: &str| {
        let _printed = fleet.ctl.apply(document, &["--timeout", "120s"]).expect_success();
        fleet.wait_until_converged();
    };
    let node = fleet.lab.node(KEEPALIVED.0);
    let keepalived = Keepalived::start_with_config(&fleet.lab, node, VRRP_INSTANCE);
    apply(&group);
    println!(
        "| machine | resident: largest process | all processes | PSS | anonymous | idle CPU |\n|---|---|---|---|---|---|"
    );
    print_footprint(
        &fleet,
        &[
            (KEEPALIVED.0, "keepalived, master"),
            (LVS_1.0, "lvsmesh, holder"),
            (LVS_2.0, "lvsmesh, standby"),
            (RS_2.0, "lvsmesh, real server"),
        ],
    );
    if !Lab::has_ipvs() {
        return;
    }
    let (mut pools, mut services, mut config) =
        (String::new(), String::new(), VRRP_INSTANCE.to_owned());
    for port in 1000..2000_u16 {
        let [high, low] = port.to_be_bytes();
        let addresses = || (1..=10).map(move |last| Ipv4Addr::new(10, high, low, last));
        let pool_entries: Vec<String> =
            addresses().map(|it| format!("{{ address: {it}, port: {port} }}")).collect();
        let real_server_blocks: String = addresses()
            .map(|it| format!("  real_server {it} {port} {{\n    weight 1\n  }}\n"))
            .collect();
        let _infallible = writeln!(pools, "- {{ name: p{port}, check: none, real_servers: [{}] }}", pool_entries.join(", "))
            .and(writeln!(services, "- {{ name: s{port}, vip: web, port: {port}, scheduler: wlc, pool: p{port} }}"))
            .and(writeln!(config, "virtual_server 192.168.3.99 {port} {{\n  lvs_sched wlc\n  lvs_method DR\n  protocol TCP\n{real_server_blocks}}}"));
    }
    keepalived.stop();
    let _keepalived = Keepalived::start_with_config(&fleet.lab, node, &config);
    eventually("keepalived has its table", Duration::from_secs(60), || {
        let table = node
            .namespace
            .run_inside(|| std::fs::read_to_string("/proc/thread-self/net/ip_vs"))
            .ok()?;
        (table.lines().count() > 11_000).then_some(())
    });
    apply(&format!("{group}pools:\n{pools}services:\n{services}"));
    print_footprint(
        &fleet,
        &[
            (KEEPALIVED.0, "keepalived, 10,000 real servers"),
            (LVS_1.0, "lvsmesh, 10,000 real servers"),
        ],
    );
}

fn print_footprint(fleet: &Fleet, machines: &[(&str, &str)]) {
    let processes = |name: &str| fleet.lab.node(name).namespace.processes();
    let cpu_times = || {
        machines
            .iter()
            .map(|(name, _)| processes(name).into_iter().map(cpu_time).sum())
            .collect::<Vec<Duration>>()
    };
    std::thread::sleep(IDLE_PERIOD);
    let before = cpu_times();
    std::thread::sleep(IDLE_PERIOD);
    for ((name, label), (before, after)) in machines.iter().zip(before.into_iter().zip(cpu_times()))
    {
        let mebibytes = |field| {
            processes(name).into_iter().map(move |pid| f64::from(memory_kib(pid, field)) / 1024.0)
        };
        println!(
            "| {label} | {:.1} MiB | {:.1} MiB | {:.1} MiB | {:.1} MiB | {:.2} % |",
            mebibytes("VmRSS").fold(0.0, f64::max),
            mebibytes("VmRSS").sum::<f64>(),
            mebibytes("Pss").sum::<f64>(),
            mebibytes("RssAnon").sum::<f64>(),
            after.saturating_sub(before).as_secs_f64() / IDLE_PERIOD.as_secs_f64() * 100.0
        );
    }
}
