//! Measures the CPU time and the wake-ups of an idle holder and standby with one VIP, for each thread. Needs root and
//! keepalived.
//!
//! ```text
//! target/debug/idle                      # three voters, a pair, failover sets and a pool, for a minute each
//! target/debug/idle --seconds 20 pair    # only the pair
//! target/debug/idle sets                 # only the cost of a named failover set, in pairs with two VIPs
//! target/debug/idle pool --real-servers 1000 --connections 10000      # also a real server in a checked pool
//! target/debug/idle three --management --routes 100000     # with a second path, and a large routing table
//! ```
//!
//! The fleet has default timing. keepalived runs at the same time, with an advert interval that gives about the same
//! failover time. So does a second fleet, if `LVSMESH_BASELINE` names the directory of another `lvs-agent`.
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use lvsmesh_tests::Lab;
use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::cpu_usage::{CpuMeter, Usage};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options as FleetOptions};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::process::compared_releases;
use nix::sys::socket::{setsockopt, sockopt::TcpRepair};
use socket2::{Domain, Socket, Type};

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
const SECOND_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const TIMEOUT: Duration = Duration::from_secs(40);
/// Longer than the announcements after a claim.
const SETTLING_TIME: Duration = Duration::from_secs(10);

#[derive(Parser)]
struct Options {
    /// How long to measure each fleet.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// For `pool`: the number of real servers.
    #[arg(long, default_value_t = 1)]
    real_servers: u16,
    /// For `pool`: the number of established connections on the real server that has an agent.
    #[arg(long, default_value_t = 0)]
    connections: u16,
    /// Give the agents a management network, so that they have a second path.
    #[arg(long)]
    management: bool,
    /// Give this version's directors that many IPv4 routes, and a fifth as many IPv6 routes.
    #[arg(long, default_value_t = 0)]
    routes: u32,
    /// Measure only this kind of fleet.
    only: Option<Setup>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Setup {
    /// Two directors and a witness, with `no_quorum: strict` and `attach: responder`.
    Three,
    /// Two directors, with `no_quorum: auto` and `attach: address`.
    Pair,
    /// A pair whose second director holds a second VIP in a named set, beside a pair with both in the default set.
    Sets,
    /// Like `three`, with a real server that has no vote, in a pool with the default TCP check.
    Pool,
}

fn add_routes(lab: &Lab, name: &str, count: u32) {
    let ipv4 =
        (0..count).map(|it| format!("{} via {}", Ipv4Addr::from_bits(0x6440_0000 + it), RS_1.1));
    let ipv6 =
        (0..count / 5).map(|it| format!("2001:db8:{:x}:{:x}::/64 dev eth0", it >> 16, it & 0xffff));
    let batch: String = ipv4.chain(ipv6).map(|route| format!("route add {route}\n")).collect();
    let file = lab.directory(name).join("routes");
    std::fs::write(&file, batch).expect("the lab's directory is writable");
    let enable_ipv6 = "sysctl -qw net.ipv6.conf.all.disable_ipv6=0";
    lab.run_on(name, &format!("{enable_ipv6}; ip -batch {}", file.display()));
}

/// Starts a fleet whose directors have a default gateway, and waits until the first director holds the default set.
fn start_fleet(
    (setup, options): (Setup, &Options),
    release_directory: Option<PathBuf>,
    extra_vip_groups: String,
) -> Fleet {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let lab = if options.management { lab.with_management_network() } else { lab };
    for name in DIRECTORS {
        lab.run_on(name, &format!("ip route add default via {}", RS_1.1));
        if options.routes > 0 && release_directory.is_none() {
            add_routes(&lab, name, options.routes);
        }
    }
    let options = FleetOptions {
        timing_profile: "default".to_owned(),
        dedicated_directors: true,
        without_witness: matches!(setup, Setup::Pair | Setup::Sets),
        extra_real_servers: if setup == Setup::Pool { &[RS_2.0] } else { &[] },
        release_directory,
        ..FleetOptions::default()
    };
    let fleet = Fleet::start_on(lab, &options);
    let (policy, attach) = match setup {
        Setup::Three | Setup::Pool => ("strict", "responder"),
        Setup::Pair | Setup::Sets => ("auto", "address"),
    };
    let extra_fleet_keys = format!(", no_quorum: {policy}");
    fleet.apply(&Document { attach, extra_fleet_keys, extra_vip_groups, ..Document::vip_only() });
    fleet.wait_until_converged();
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    fleet
}

/// Starts the fleets to compare, and returns them with their labels.
fn start_fleets(setup: Setup, options: &Options) -> Vec<(&'static str, Fleet)> {
    if setup != Setup::Sets {
        let start =
            |(label, directory)| (label, start_fleet((setup, options), directory, String::new()));
        return compared_releases().into_iter().map(start).collect();
    }
    let [named, default] = ["db", "default"].map(|set| {
        let keys =
            format!("interface: eth0, attach: address, vrrp: {{ vrid: 52 }}, failover_set: {set}");
        start_fleet(
            (setup, options),
            None,
            format!("  - {{ name: db, addresses: [{SECOND_VIP}], {keys} }}\n"),
        )
    });
    named.ctl.fail_over(&["--vip", "db", "--to", LVS_2.0]);
    vec![("lvsmesh with a named set", named), ("lvsmesh with one set", default)]
}

/// Adds a pool whose addresses are all on `rs-2`, and opens the connections. Returns the listener, which accepts nothing.
fn add_pool(fleet: &Fleet, options: &Options) -> io::Result<Socket> {
    fleet.lab.run_on(
        RS_2.0,
        "echo 1000000 >/proc/sys/net/core/somaxconn; ip route add local 10.3.0.0/16 dev lo",
    );
    for name in DIRECTORS {
        fleet.lab.run_on(name, &format!("ip route add 10.3.0.0/16 via {}", RS_2.1));
    }
    let listener = fleet
        .lab
        .node(RS_2.0)
        .namespace
        .run_inside(|| Socket::new(Domain::IPV4, Type::STREAM, None))?;
    listener.bind(&SocketAddr::from((Ipv4Addr::UNSPECIFIED, 80)).into())?;
    listener.listen(1_000_000)?;
    // In repair mode a socket is closed silently, so the server's end stays established and needs no descriptor.
    let connect = |port: u16| -> io::Result<()> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        socket.bind(&SocketAddr::from((CLIENT.1, 1024 + port)).into())?;
        socket.connect(&SocketAddr::from((RS_2.1, 80)).into())?;
        Ok(setsockopt(&socket, TcpRepair, &1)?)
    };
    fleet.client().namespace.run_inside(|| (0..options.connections).try_for_each(connect))?;
    let others = (1..options.real_servers)
        .map(|number| Ipv4Addr::from_bits(0x0a03_0000 + u32::from(number)));
    let servers: Vec<String> =
        others.chain([RS_2.1]).map(|it| format!("{{ address: {it}, port: 80 }}")).collect();
    let pools_and_services = format!(
        "pools: [{{ name: web, check: {{ kind: tcp }}, real_servers: [{}] }}]",
        servers.join(", ")
    );
    let extra_fleet_keys = ", no_quorum: strict".to_owned();
    fleet.apply(&Document {
        attach: "responder",
        extra_fleet_keys,
        pools_and_services,
        ..Document::vip_only()
    });
    Ok(listener)
}

/// Returns the holder and the epoch of each VIP group.
fn tenure(fleet: &Fleet) -> Option<Vec<(String, u64)>> {
    Some(fleet.ctl.status()?.vips.into_iter().map(|vip| (vip.holder, vip.epoch)).collect())
}

fn print_row(label: &str, thread: &str, usage: Usage) {
    let Usage { percent_of_a_core, wake_ups_per_second } = usage;
    println!("| {label} | {thread} | {percent_of_a_core:.3} % | {wake_ups_per_second:.0} |");
}

fn measure(setup: Setup, options: &Options) {
    // A backup takes over after 3.1 advert intervals on average. The fleets need about 200 ms and 350 ms.
    let interval = if matches!(setup, Setup::Three | Setup::Pool) { "0.06" } else { "0.11" };
    let keepalived_lab = Lab::new(&[LVS_1, LVS_2]);
    let keepalived = [(LVS_1.0, 150), (LVS_2.0, 100)].map(|(name, priority)| {
        let backup = |vip: Ipv4Addr| Instance::backup(3, interval, &[vip.into()]);
        let mut instances = vec![Instance { priority, ..backup(VIP) }];
        if setup == Setup::Sets {
            instances.push(Instance {
                name: "db",
                vrid: 52,
                priority: 250 - priority,
                ..backup(SECOND_VIP)
            });
        }
        Keepalived::start(&keepalived_lab, keepalived_lab.node(name), &instances)
    });
    keepalived[0].wait_for_state("MASTER", TIMEOUT);
    let fleets = start_fleets(setup, options);
    let with_pool = fleets.iter().filter(|_| setup == Setup::Pool);
    let _listeners: Vec<Socket> = with_pool
        .map(|(_, fleet)| add_pool(fleet, options).expect("root may open sockets"))
        .collect();
    let tenures = || fleets.iter().map(|(_, fleet)| tenure(fleet)).collect::<Vec<_>>();
    let tenures_before = tenures();
    std::thread::sleep(SETTLING_TIME);

    let machines: &[&str] =
        if setup == Setup::Pool { &[LVS_1.0, LVS_2.0, RS_2.0] } else { &DIRECTORS };
    let start_meters = |lab: &Lab| {
        let nodes = lab.nodes().iter().filter(|node| machines.contains(&node.name.as_str()));
        nodes.map(|node| CpuMeter::start(&node.namespace)).collect()
    };
    let labs = fleets.iter().map(|(_, fleet)| &fleet.lab).chain([&keepalived_lab]);
    let meters: Vec<Vec<CpuMeter>> = labs.map(start_meters).collect();
    let written = || Vec::from_iter(fleets.iter().map(|(_, it)| it.agent(LVS_2.0).bytes_written()));
    let written_before = written();
    std::thread::sleep(Duration::from_secs(options.seconds));
    let readings: Vec<Vec<_>> =
        meters.iter().map(|lab| lab.iter().map(CpuMeter::read).collect()).collect();

    let keepalived_label = format!("keepalived with adverts of {interval} s");
    let labels: Vec<&str> =
        fleets.iter().map(|(label, _)| *label).chain([keepalived_label.as_str()]).collect();
    let roles: &[&str] =
        if setup == Setup::Sets { &DIRECTORS } else { &["holder", "standby", "real server"] };
    println!("\n{setup:?}\n\n| machine | thread | CPU | wake-ups/s |\n|---|---|---|---|");
    for (label, directors) in labels.iter().zip(&readings) {
        for (role, (total, threads)) in roles.iter().zip(directors) {
            print_row(&format!("{label}, {role}"), "all", *total);
            for (name, usage) in threads.iter().filter(|(_, it)| it.wake_ups_per_second >= 0.5) {
                print_row("", name, *usage);
            }
        }
    }
    println!();
    for (label, other) in labels.iter().zip(&readings).skip(1) {
        let ratio = |(role, (own, other)): (&&str, (&(Usage, _), &(Usage, _)))| {
            format!("{role} {:.2}", own.0.percent_of_a_core / other.0.percent_of_a_core)
        };
        let ratios: Vec<String> =
            roles.iter().zip(readings[0].iter().zip(other)).map(ratio).collect();
        println!("CPU time of {} / {label}: {}", labels[0], ratios.join(", "));
    }
    for ((label, before), after) in labels.iter().zip(written_before).zip(written()) {
        let megabytes_a_day = (after - before) * 86_400 / options.seconds / 1_000_000;
        println!("{label}: {} writes {megabytes_a_day} MB a day", LVS_2.0);
    }
    if tenures() != tenures_before {
        println!("A fleet had an election meanwhile, so its holder and standby may have swapped.");
    }
}

fn main() {
    let options = Options::parse();
    for setup in [Setup::Three, Setup::Pair, Setup::Sets, Setup::Pool] {
        if options.only.is_none_or(|only| only == setup) {
            measure(setup, &options);
        }
    }
}
