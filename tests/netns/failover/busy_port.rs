//! Which packets make a holder wait longer for a silent gateway. Such a holder repeats its probes of the gateway.

use std::net::{Ipv4Addr, UdpSocket};
use std::time::{Duration, Instant};

use lvsmesh_core::packet::arp::{Operation, Packet};
use lvsmesh_kernel::interface::look_up;
use lvsmesh_kernel::raw::FrameListener;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::{Fleet, timing};

/// More than a busy director waits for.
const ROUNDS: usize = 14;
/// A busy director sends seven. The kernel's own ARP requests can add one or two.
const MIN_REPEATS: usize = 4;

/// Counts the holder's ARP requests for one machine.
struct Requests {
    listener: FrameListener,
    target: Ipv4Addr,
    count: usize,
}

impl Requests {
    fn open(fleet: &Fleet, (name, target): (&str, Ipv4Addr)) -> Self {
        let open =
            || FrameListener::arp_from(look_up("eth0").expect("it exists").index, &[LVS_1.1]);
        Self {
            listener: fleet.lab.node(name).namespace.run_inside(open).expect("root may open it"),
            target,
            count: 0,
        }
    }

    fn count(&mut self) -> usize {
        while let Some(frame) = self.listener.receive(&mut [0; 128]).expect("the link is up") {
            let packet = Packet::decode(frame).expect("it is ARP");
            let is_probe = packet.operation == Operation::Request && packet.target == self.target;
            self.count += usize::from(is_probe);
        }
        self.count
    }
}

/// Silences the gateway, and calls `send` every 10 ms. Returns how many more probes the gateway gets than the standby.
fn repeated_probes(fleet: &Fleet, send: impl Fn()) -> usize {
    let set_arp_ignore = |value: u8| {
        fleet
            .lab
            .run_on(CLIENT.0, &format!("echo {value} >/proc/sys/net/ipv4/conf/all/arp_ignore"));
    };
    let mut gateway = Requests::open(fleet, CLIENT);
    let mut standby = Requests::open(fleet, LVS_2);
    set_arp_ignore(8);
    let started_at = Instant::now();
    while standby.count() < ROUNDS {
        assert!(started_at.elapsed() < Duration::from_secs(120), "the holder sends no probes");
        send();
        std::thread::sleep(Duration::from_millis(10));
    }
    let repeated = gateway.count().saturating_sub(standby.count());
    set_arp_ignore(0);
    // The next silence must be a new one.
    timing::assert_no_fault_for("the holder stays", Duration::from_secs(2), || {
        (fleet.nodes_with_vip() != [LVS_1.0]).then(|| "the VIP has moved".to_owned())
    });
    repeated
}

#[test]
fn clients_and_bulk_traffic_make_a_holder_busy_but_the_fleets_own_packets_do_not() {
    let lab = reference_lab();
    for director in [LVS_1.0, LVS_2.0] {
        lab.run_on(director, &format!("ip route add default via {}", CLIENT.1));
    }
    // A long lease prevents a leader change on a busy machine.
    let options = Options { timing_profile: "wan".into(), ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    // The refusals of these checks alone are 300 packets a second.
    let servers = (1000..1030).map(|port| format!("{{ address: {}, port: {port} }}", RS_1.1));
    let pools_and_services = format!(
        "pools:
- name: web
  real_servers: [{}]
  check: {{ kind: tcp, interval: 100ms, timeout: 100ms, retries: 0 }}",
        Vec::from_iter(servers).join(", ")
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    fleet.wait_until_converged();
    let idle = repeated_probes(&fleet, || ());
    assert!(idle < MIN_REPEATS, "{idle} repeated probes without clients");

    let sender = &fleet.lab.node(RS_1.0).namespace;
    let socket = sender.run_inside(|| UdpSocket::bind((RS_1.1, 0))).unwrap();
    for (target, length) in [(VIP, 10), (LVS_1.1, 1400)] {
        let repeated = repeated_probes(&fleet, || {
            for _ in 0..5 {
                socket.send_to(&vec![0; length], (target, 9)).unwrap();
            }
        });
        assert!(repeated >= MIN_REPEATS, "{repeated} repeated probes with packets for {target}");
    }
}
