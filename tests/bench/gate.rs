//! What the eBPF egress filter adds to each forwarded packet.
//!
//! ```text
//! target/debug/gate      # as root
//! ```
//!
//! A datagram crosses veth pairs inside the sender's system call, so the sender's time covers its whole path. Four paths take turns: the middle machine
//! drops the datagram, or forwards it plainly, through the filter, or through an empty tc hook.
//! The differences within one round are the costs of forwarding and of the filter.
//! IPVS adds to the cost of forwarding, and nothing to the filter's.

#![expect(clippy::print_stdout, reason = "a benchmark reports")]

use std::net::{Ipv4Addr, UdpSocket};
use std::time::Instant;

use lvsmesh_kernel::egress_filter::EgressFilter;
use lvsmesh_kernel::vip_netlink_socket::RouteSocket;
use lvsmesh_tests::Lab;
use nix::net::if_::if_nametoindex;

const ROUNDS: usize = 5_001;
const PACKETS: u32 = 200;

fn main() -> anyhow::Result<()> {
    let lab = Lab::new(&[
        ("sender", Ipv4Addr::new(192, 168, 3, 1)),
        ("middle", Ipv4Addr::new(192, 168, 3, 2)),
        ("sink", Ipv4Addr::new(192, 168, 3, 3)),
    ]);
    // Straight links: a switch would count as forwarding.
    let sink = lab.node("sink").namespace.with_descriptor(|file| {
        format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(file))
    });
    for path in 2..=4 {
        lab.on("middle", &format!("echo 1 >/proc/sys/net/ipv4/ip_forward; ip link add out{path} up type veth peer name in{path} netns {sink}
             ip address add 10.1.{path}.1/24 dev out{path}; ip neighbour add 10.1.{path}.2 lladdr 02:00:00:00:00:02 dev out{path}
             ip route add 10.2.0.{path} via 10.1.{path}.2"));
        lab.on("sink", &format!("ip link set in{path} up"));
    }
    lab.on("middle", "tc qdisc add dev out4 clsact");
    // The sink drops frames for another MAC address at once, and the middle machine those for the neighbour that does not exist.

    lab.on("sender", "ip route add 10.2.0.0/24 via 192.168.3.2; ip neighbour add 192.168.3.9 lladdr 02:00:00:00:00:09 dev eth0; ip route add 10.2.0.1 via 192.168.3.9");
    lab.at_switch("bridge fdb add 02:00:00:00:00:09 dev port1 master static");

    let gate = EgressFilter::load()?;
    let (mut routes, index) = lab
        .node("middle")
        .namespace
        .inside(|| anyhow::Ok((RouteSocket::open()?, if_nametoindex("out3")?)))?;
    gate.program().attach(&mut routes, index)?;
    let socket =
        lab.node("sender").namespace.inside(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
    let time = |last: u8| -> std::io::Result<f64> {
        socket.connect((Ipv4Addr::new(10, 2, 0, last), 9))?;
        // To warm the caches.
        (0..PACKETS / 5).try_for_each(|_| socket.send(&[0; 18]).map(drop))?;
        let began = Instant::now();
        (0..PACKETS).try_for_each(|_| socket.send(&[0; 18]).map(drop))?;
        Ok(began.elapsed().as_secs_f64() * 1e9 / f64::from(PACKETS))
    };
    let (mut forwarding, mut filter, mut hook) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (dropped, forwarded) = (time(1)?, time(2)?);
        filter.push(time(3)? - forwarded);
        hook.push(time(4)? - forwarded);
        forwarding.push(forwarded - dropped);
    }
    println!("| per packet | median | quartiles |\n|---|---|---|");
    for (what, mut times) in
        [("forwarding", forwarding), ("the filter", filter), ("an empty `clsact` hook", hook)]
    {
        times.sort_by(f64::total_cmp);
        println!(
            "| {what} | {:.0} ns | {:.0} to {:.0} ns |",
            times[ROUNDS / 2],
            times[ROUNDS / 4],
            times[ROUNDS * 3 / 4]
        );
    }
    Ok(())
}
