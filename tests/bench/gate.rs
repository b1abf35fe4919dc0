//! Measures the time that the eBPF egress filter adds to each forwarded packet.
//!
//! ```text
//! target/debug/gate      # as root
//! ```
//!
//! A datagram crosses veth pairs inside the sender's system call, so the sender's time covers the whole path. Four
//! paths alternate: the datagram is dropped, or the middle machine forwards it plainly, through the filter, or through
//! an empty tc hook. The differences within a round are the costs of forwarding and of the filter. IPVS adds to the
//! cost of forwarding, but not to that of the filter.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Instant;

use lvsmesh_kernel::egress_filter::EgressFilter;
use lvsmesh_kernel::vip_netlink_socket::RouteSocket;
use lvsmesh_tests::Lab;
use nix::net::if_::if_nametoindex;

const ROUNDS: usize = 5_001;
const PACKETS_PER_ROUND: u32 = 200;

fn main() -> anyhow::Result<()> {
    let lab = Lab::new(&[
        ("sender", Ipv4Addr::new(192, 168, 3, 1)),
        ("middle", Ipv4Addr::new(192, 168, 3, 2)),
        ("sink", Ipv4Addr::new(192, 168, 3, 3)),
    ]);
    // Use direct links, because the cost of a switch would be counted as forwarding.
    let sink = lab.node("sink").namespace.with_descriptor(|file| {
        format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(file))
    });
    for path in 2..=4 {
        lab.run_on("middle", &format!("echo 1 >/proc/sys/net/ipv4/ip_forward; ip link add out{path} up type veth peer name in{path} netns {sink}
             ip address add 10.1.{path}.1/24 dev out{path}; ip neighbour add 10.1.{path}.2 lladdr 02:00:00:00:00:02 dev out{path}
             ip route add 10.2.0.{path} via 10.1.{path}.2"));
        lab.run_on("sink", &format!("ip link set in{path} up"));
    }
    lab.run_on("middle", "tc qdisc add dev out4 clsact");
    // The sink immediately drops frames for another MAC address. The middle machine drops the frames for the
    // nonexistent neighbour.

    lab.run_on("sender", "ip route add 10.2.0.0/24 via 192.168.3.2; ip neighbour add 192.168.3.9 lladdr 02:00:00:00:00:09 dev eth0; ip route add 10.2.0.1 via 192.168.3.9");
    lab.run_on_switch("bridge fdb add 02:00:00:00:00:09 dev port1 master static");

    let egress_filter = EgressFilter::load()?;
    let (mut routes, index) = lab
        .node("middle")
        .namespace
        .run_inside(|| anyhow::Ok((RouteSocket::open()?, if_nametoindex("out3")?)))?;
    egress_filter.program().attach(&mut routes, index)?;
    let socket =
        lab.node("sender").namespace.run_inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    let ns_per_packet = |path_number: u8| -> std::io::Result<f64> {
        socket.connect((Ipv4Addr::new(10, 2, 0, path_number), 9))?;
        // Warm up the caches.
        (0..PACKETS_PER_ROUND / 5).try_for_each(|_| socket.send(&[0; 18]).map(drop))?;
        let started_at = Instant::now();
        (0..PACKETS_PER_ROUND).try_for_each(|_| socket.send(&[0; 18]).map(drop))?;
        Ok(started_at.elapsed().as_secs_f64() * 1e9 / f64::from(PACKETS_PER_ROUND))
    };
    let (mut forwarding, mut filter, mut hook) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (dropped, forwarded) = (ns_per_packet(1)?, ns_per_packet(2)?);
        filter.push(ns_per_packet(3)? - forwarded);
        hook.push(ns_per_packet(4)? - forwarded);
        forwarding.push(forwarded - dropped);
    }
    println!("| per packet | median | quartiles |\n|---|---|---|");
    for (label, mut times) in
        [("forwarding", forwarding), ("the filter", filter), ("an empty `clsact` hook", hook)]
    {
        times.sort_by(f64::total_cmp);
        println!(
            "| {label} | {:.0} ns | {:.0} to {:.0} ns |",
            times[ROUNDS / 2],
            times[ROUNDS / 4],
            times[ROUNDS * 3 / 4]
        );
    }
    Ok(())
}
