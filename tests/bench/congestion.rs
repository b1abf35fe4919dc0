//! Measures the downtime of each timing profile while other traffic fills the management network. Needs root.
//!
//! ```sh
//! cargo build --workspace --bins --features bench && target/debug/congestion
//! ```
//!
//! Two directors and a witness run with `no_quorum: strict`. For ten seconds, the switch port of each has a full queue
//! of 100 ms, which does not prefer marked packets. Prints a Markdown table with the downtime for new clients.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, UdpSocket};
use std::thread::sleep;
use std::time::{Duration, Instant};

use lvsmesh_tests::cluster::{Cluster, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};

const VOTERS: [(&str, Ipv4Addr); 3] = [LVS_1, LVS_2, RS_1];
/// At 1 Mbit/s, a port sends 100 frames of 1250 bytes a second, and queues ten. It is offered 110.
const PAYLOAD: [u8; 1208] = [0; 1208];
const QUEUED_FRAMES: u32 = 10;
const FRAMES_PER_SECOND: u32 = 110;
const SECONDS: u32 = 10;

fn measure(software: Software, profile: &str) -> io::Result<Duration> {
    let mut cluster = Cluster::new(software, profile);
    cluster.boot(Topology::WithWitness);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(LVS_1.0);
    let socket = cluster
        .lab
        .node(RS_2.0)
        .namespace
        .run_inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    let on_each_port = |verb: &str, qdisc: &str| {
        for (name, _) in VOTERS {
            cluster.lab.run_on_switch(&format!("tc qdisc {verb} dev eth1-{name} root {qdisc}"));
        }
    };
    on_each_port("add", "tbf rate 1mbit burst 3000 limit 12500");
    let started_at = Instant::now();
    for frame in 0..QUEUED_FRAMES + SECONDS * FRAMES_PER_SECOND {
        let due_at = started_at
            + Duration::from_secs(1) * frame.saturating_sub(QUEUED_FRAMES) / FRAMES_PER_SECOND;
        sleep(due_at.saturating_duration_since(Instant::now()));
        for (_, address) in VOTERS {
            socket.send_to(&PAYLOAD, (Ipv4Addr::new(10, 0, 0, address.octets()[3]), 9))?;
        }
    }
    on_each_port("del", "");
    sleep(Duration::from_secs(5));
    Ok(clients.downtime(started_at))
}

fn main() -> io::Result<()> {
    let mut out = io::stdout();
    writeln!(out, "| profile | downtime |\n|---|---|")?;
    writeln!(
        out,
        "| keepalived | {:.1} s |",
        measure(Software::Keepalived, "default")?.as_secs_f64()
    )?;
    for profile in ["default", "relaxed", "adaptive", "wan"] {
        writeln!(
            out,
            "| `{profile}` | {:.1} s |",
            measure(Software::Lvsmesh("strict"), profile)?.as_secs_f64()
        )?;
    }
    Ok(())
}
