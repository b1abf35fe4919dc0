//! Connection synchronization on a busy director, and with UDP flows.

use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::{Fleet, Lab, eventually, timing};
use socket2::{Domain, Protocol, Socket, Type};

const TIMEOUT: Duration = Duration::from_secs(40);
const SYNC: &str = ", ipvs: { connections: keep, sync: { interface: eth0 } }";

fn start_pair(document: &Document, dedicated_directors: bool) -> Fleet {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    let options = Options { dedicated_directors, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    fleet.apply(document);
    fleet.wait_until_converged();
    fleet.wait_until_held_by(LVS_1.0);
    fleet
}

/// Sends a SYN and an ACK for each client, which is all that direct routing needs to see.
fn open_connections(fleet: &Fleet, clients: std::ops::Range<u32>) {
    let open = || Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(libc::IPPROTO_RAW)));
    let socket = fleet.client().namespace.run_inside(open).expect("root may open it");
    for client in clients {
        let source = Ipv4Addr::new(100, 64, 0, 0).to_bits() + client;
        for flags in [0x02, 0x10] {
            let ip_header = [
                &[0x45, 0, 0, 0, 0, 0, 0, 0, 64, 6, 0, 0][..],
                &source.to_be_bytes(),
                &VIP.octets(),
            ];
            let tcp_header = [&[9, 9, 0, 80][..], &[0; 8], &[0x50, flags, 9, 9, 0, 0, 0, 0]];
            let packet = [ip_header.concat(), tcp_header.concat()].concat();
            socket.send_to(&packet, &SocketAddr::from((VIP, 0)).into()).expect("it is sent");
        }
        // Lets the sync daemons keep up.
        if client % 500 == 0 {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

fn fail_back_with(count: u32) {
    let pools_and_services = format!(
        "pools: [{{ name: web, check: none, real_servers: [{{ address: {}, port: 80 }}] }}]
services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]",
        RS_1.1
    );
    let extra_fleet_keys = format!("{SYNC}, failback: delayed, failback_delay: 2s");
    let document = Document { pools_and_services, extra_fleet_keys, ..Document::vip_only() };
    let fleet = start_pair(&document, true);
    open_connections(&fleet, 0..count);
    let prefer_second = document.to_yaml().replace("[lvs-1, lvs-2]", "[lvs-2, lvs-1]");
    let _applied = fleet.ctl.apply(&prefer_second, &[]).expect_success();
    fleet.wait_until_held_by(LVS_2.0);

    fleet.lab.run_on(
        LVS_1.0,
        "nft 'table ip t { chain c { type filter hook input priority 0; udp dport 8848 drop; }; }'",
    );
    open_connections(&fleet, count..count + count / 8);
    fleet.apply(&document);
    let status = fleet.wait_for_status("the failback waits", TIMEOUT, |status| {
        status.vips[0].failback.as_ref().is_some_and(|it| it.reason.contains("needs 95 %"))
    });
    timing::log_line(&format!("{:?}", status.vips[0].failback));
    assert_eq!(status.vips[0].holder, LVS_2.0);
}

#[test]
fn failback_compares_the_counters_of_a_long_table() {
    fail_back_with(10_000);
}

#[test]
fn failback_completes_with_150000_connections() {
    fail_back_with(150_000);
}

/// The second director is also a real server, so as a standby it has no services and no counters.
fn fail_back_without_counters(count: u32) {
    let pools_and_services = format!(
        "pools: [{{ name: web, check: none, real_servers: [{{ address: {}, port: 80 }}, {{ address: {}, port: 80, weight: 0 }}] }}]
services: [{{ name: web, vip: web, port: 80, pool: web, probe: false }}]",
        RS_1.1, LVS_2.1
    );
    let extra_fleet_keys = format!("{SYNC}, failback: delayed, failback_delay: 2s");
    let document = Document { pools_and_services, extra_fleet_keys, ..Document::vip_only() };
    let fleet = start_pair(&document, false);
    let missing = count / 5;
    open_connections(&fleet, missing..count);
    fleet.lab.run_on(
        LVS_2.0,
        "nft 'table ip t { chain c { type filter hook input priority 0; udp dport 8848 drop; }; }'",
    );
    open_connections(&fleet, 0..missing);
    let prefer_second = document.to_yaml().replace("[lvs-1, lvs-2]", "[lvs-2, lvs-1]");
    let _applied = fleet.ctl.apply(&prefer_second, &[]).expect_success();
    let status = fleet.wait_for_status("the failback waits", TIMEOUT, |status| {
        status.vips[0].failback.as_ref().is_some_and(|it| it.reason.contains("1024 sampled"))
    });
    assert_eq!(status.vips[0].holder, LVS_1.0);
}

#[test]
fn failback_reads_a_long_table_of_a_standby_without_counters() {
    fail_back_without_counters(12_000);
}

#[test]
fn failback_reads_65536_entries_of_a_standby_without_counters() {
    // A fifth of them does not reach the standby.
    fail_back_without_counters(81_920);
}

/// Returns the name of the server that answers this flow.
fn responder(flow: &UdpSocket) -> Option<String> {
    flow.set_read_timeout(Some(Duration::from_millis(300))).ok()?;
    flow.send_to(b"?", (VIP, 9)).ok()?;
    let mut reply = [0; 64];
    let length = flow.recv(&mut reply).ok()?;
    Some(String::from_utf8_lossy(&reply[..length]).into_owned())
}

/// Removes a server while flows begin, and returns how many flows reach it after a failover.
fn flows_tied_to_a_removed_server(one_packet: bool) -> usize {
    let document = |servers: &[Ipv4Addr]| {
        let servers =
            Vec::from_iter(servers.iter().map(|it| format!("{{ address: {it}, port: 9 }}")));
        let pools_and_services = format!(
            "pools: [{{ name: dns, check: none, real_servers: [{}] }}]
services: [{{ name: dns, vip: web, port: 9, protocol: udp, scheduler: rr, pool: dns, one_packet: {one_packet} }}]",
            servers.join(", ")
        );
        Document { pools_and_services, extra_fleet_keys: SYNC.to_owned(), ..Document::vip_only() }
    };
    let fleet = start_pair(&document(&[RS_1.1, RS_2.1]), true);
    let _servers = [RS_1.0, RS_2.0].map(|name| {
        let hide = "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2";
        fleet.lab.run_on(name, &format!("{hide}; ip address add {VIP} dev lo"));
        Echo::start(fleet.lab.node(name))
    });
    let mut flows = Vec::new();
    std::thread::scope(|scope| {
        let removal = scope.spawn(|| {
            std::thread::sleep(Duration::from_millis(500));
            fleet.ctl.apply(&document(&[RS_1.1]).to_yaml(), &["--wait"]).expect_success()
        });
        while !removal.is_finished() && flows.len() < 500 {
            let flow = fleet.client().namespace.run_inside(|| UdpSocket::bind((CLIENT.1, 0)));
            let flow = flow.expect("a port is free");
            // The kernel does not synchronize a flow with its first packet.
            (0..3).for_each(|_| drop(responder(&flow)));
            flows.push(flow);
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    std::thread::sleep(Duration::from_secs(3));
    let _moved = fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    let responders = flows.iter().map(|flow| eventually("an answer", TIMEOUT, || responder(flow)));
    responders.filter(|name| name.contains(RS_2.0)).count()
}

#[test]
fn one_packet_keeps_udp_flows_from_returning_to_a_removed_server() {
    // The control needs a sync message that is sent after the removal, which is likely but not certain.
    assert!(
        (0..3).any(|_| flows_tied_to_a_removed_server(false) > 0),
        "the kernel's limit is gone"
    );
    assert_eq!(flows_tied_to_a_removed_server(true), 0);
}
