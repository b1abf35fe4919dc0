//! Measures the downtime while the management network is congested or down, and while traffic spikes fill a fleet's
//! only network. Needs root.
//!
//! ```sh
//! cargo build --workspace --bins --features bench && target/debug/congestion [PROFILE]...
//! ```
//!
//! Two directors and a witness run with `no_quorum: strict`, without a timing key and with each given profile. Each
//! fault lasts ten seconds. A congested switch port has a full queue, which does not prefer marked packets: 100 ms for
//! every voter on the management network, or 200 ms for both directors in a spike. Prints a Markdown table with the
//! downtime for new clients, the moves of the VIPs, and the time until a change that starts with the fault is accepted.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, UdpSocket};
use std::thread::sleep;
use std::time::{Duration, Instant};

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::timing;

/// At 1 Mbit/s, a port sends 100 frames of 1250 bytes a second. It is offered 110.
const PAYLOAD: [u8; 1208] = [0; 1208];
const FRAME_LEN: u32 = 1250;
const FRAMES_PER_SECOND: u32 = 110;
const SECONDS: u32 = 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    ManagementCongestion,
    ManagementOutage,
    Spike,
}

/// Fills the queue of the switch port of each machine's agent.
fn congest(cluster: &Cluster, machines: &[&str], queued_frames: u32) -> io::Result<()> {
    let sender = &cluster.lab.node(RS_2.0).namespace;
    let socket = sender.run_inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    let on_each_port = |verb: &str, qdisc: &str| {
        for name in machines {
            let port = match cluster.has_single_network {
                true => format!(
                    "$(ip -o link | sed -n 's/^{}: \\([^@:]*\\).*/\\1/p')",
                    cluster.lab.node(name).switch_port_index
                ),
                false => format!("eth1-{name}"),
            };
            cluster.lab.run_on_switch(&format!("tc qdisc {verb} dev {port} root {qdisc}"));
        }
    };
    on_each_port("add", &format!("tbf rate 1mbit burst 3000 limit {}", queued_frames * FRAME_LEN));
    let started_at = Instant::now();
    for frame in 0..queued_frames + SECONDS * FRAMES_PER_SECOND {
        let due_at = started_at
            + Duration::from_secs(1) * frame.saturating_sub(queued_frames) / FRAMES_PER_SECOND;
        sleep(due_at.saturating_duration_since(Instant::now()));
        for name in machines {
            socket.send_to(&PAYLOAD, (cluster.agent_address(name), 9))?;
        }
    }
    on_each_port("del", "");
    Ok(())
}

fn inject(cluster: &Cluster, fault: Fault) -> io::Result<()> {
    match fault {
        Fault::ManagementCongestion => congest(cluster, &[LVS_1.0, LVS_2.0, RS_1.0], 10),
        Fault::Spike => congest(cluster, &DIRECTORS, 20),
        Fault::ManagementOutage => {
            let script =
                format!("ip link set br-eth1 down; sleep {SECONDS}; ip link set br-eth1 up");
            cluster.lab.run_on_switch(&script);
            Ok(())
        }
    }
}

/// Returns how often a director has become the holder.
fn count_claims(cluster: &Cluster) -> u64 {
    DIRECTORS.iter().filter_map(|name| cluster.metric(name, "lvsmesh_lease_claims_total")).sum()
}

/// Runs the faults one after another in one cluster, and returns a table cell for each.
fn measure(software: Software, profile: &str, faults: &[Fault]) -> io::Result<Vec<String>> {
    let mut cluster = Cluster::new(software, profile);
    cluster.has_single_network = faults.contains(&Fault::Spike);
    if cluster.has_single_network {
        // The second service network would be a spare.
        let drop_spare = "iifname eth2 meta l4proto { tcp, udp } th dport { 7400, 7401 }";
        DIRECTORS.iter().for_each(|name| cluster.drop_incoming(name, drop_spare));
    }
    cluster.boot(Topology::WithWitness);
    if !cluster.has_single_network {
        cluster.wait_for_spare_paths();
    }
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(LVS_1.0);
    let ctl = (software != Software::Keepalived).then(|| cluster.ctl(LVS_2.0));
    let measure_one = |fault: &Fault| {
        let (claims, started_at) = (count_claims(&cluster), Instant::now());
        let change = ctl.clone().map(|ctl| {
            std::thread::spawn(move || {
                sleep(Duration::from_millis(100));
                let create = || (ctl.run(&["token", "create"]).code == 0).then_some(());
                timing::poll_until(Duration::from_secs(30), create).map(|()| started_at.elapsed())
            })
        });
        inject(&cluster, *fault)?;
        sleep(Duration::from_secs(5));
        let downtime = format!("{:.1} s", clients.downtime(started_at).as_secs_f64());
        let Some(change) = change else { return Ok(downtime) };
        let accepted_after = change.join().ok().flatten().unwrap_or(Duration::MAX).as_secs_f64();
        let moves = count_claims(&cluster) - claims;
        Ok(format!("{downtime}, {moves} moves, a change in {accepted_after:.1} s"))
    };
    faults.iter().map(measure_one).collect()
}

fn main() -> io::Result<()> {
    let mut out = io::stdout();
    writeln!(out, "| | management congested | management down | first spike | second spike |")?;
    writeln!(out, "|---|---|---|---|---|")?;
    let profiles: Vec<String> = std::env::args().skip(1).collect();
    let strict = Software::Lvsmesh("strict");
    let rows = [("keepalived", Software::Keepalived, ""), ("lvsmesh", strict, "")].into_iter();
    for (label, software, profile) in
        rows.chain(profiles.iter().map(|it| (&it[..], strict, &it[..])))
    {
        let cells = [
            measure(software, profile, &[Fault::ManagementCongestion, Fault::ManagementOutage])?,
            measure(software, profile, &[Fault::Spike; 2])?,
        ];
        writeln!(out, "| {label} | {} |", cells.concat().join(" | "))?;
    }
    Ok(())
}
