//! The gateway address `fe80::1` in VIP groups on two networks.

use std::net::{Ipv6Addr, SocketAddrV6, UdpSocket};
use std::time::Duration;

use lvsmesh_tests::ctl::VipStatus;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::probe::{Echo, PORT};
use lvsmesh_tests::{Fleet, Lab, eventually};
use nix::net::if_::if_nametoindex;

use super::{TIMEOUT, output_of};

const GATEWAY: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 1);

/// The first network has the gateway beside an IPv4 address, and the second alone, in a failover set of its own.
fn start_fleet(attach: &str) -> Fleet {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    lab.add_network("eth1", [192, 168, 4]);
    let fleet = Fleet::start_on(lab, &Options::default());
    let document = format!(
        "fleet: {{ name: {FLEET}, no_quorum: auto }}
vips:
  - {{ name: office, addresses: [{VIP}], excluded: ['{GATEWAY}'], interface: eth0, attach: {attach},
      preference: [lvs-1], vrrp: {{ vrid: 51 }} }}
  - {{ name: guests, addresses: ['{GATEWAY}'], interface: eth1, attach: {attach}, failover_set: guests,
      preference: [lvs-2], vrrp: {{ vrid: 52, version: 3 }} }}"
    );
    let _applied = fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
    fleet
}

/// Sends a datagram to the gateway, and returns the name of the machine that answers.
fn ask_gateway(fleet: &Fleet, interface: &str) -> Option<String> {
    let exchange = || -> std::io::Result<String> {
        let socket = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0))?;
        socket.set_read_timeout(Some(Duration::from_millis(200)))?;
        socket.send_to(b"?", SocketAddrV6::new(GATEWAY, PORT, 0, if_nametoindex(interface)?))?;
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer)?;
        Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    fleet.client().namespace.run_inside(exchange).ok()
}

/// `is_held_by` tells from the client's side whether a director has the gateway on an interface.
fn assert_gateways_move_separately(fleet: &mut Fleet, is_held_by: fn(&Fleet, &str, &str) -> bool) {
    let wait_for_holders = |fleet: &Fleet, holders: [&str; 2]| {
        for (interface, name) in ["eth0", "eth1"].into_iter().zip(holders) {
            eventually(&format!("{name} is the gateway on {interface}"), TIMEOUT, || {
                is_held_by(fleet, interface, name).then_some(())
            });
        }
    };
    for holders in [[LVS_1.0, LVS_1.0], [LVS_2.0, LVS_1.0], [LVS_1.0, LVS_2.0]] {
        fleet.ctl.fail_over(&["--vip", "office", "--to", holders[0]]);
        fleet.ctl.fail_over(&["--vip", "guests", "--to", holders[1]]);
        wait_for_holders(fleet, holders);
        fleet.wait_for_status("each group is only on its holder", TIMEOUT, |status| {
            let is_right =
                |(vip, holder): (&VipStatus, &str)| vip.holder == holder && vip.also_on.is_empty();
            status.vips.iter().zip(holders).all(is_right)
        });
    }
    eventually("the fleet is healthy", TIMEOUT, || {
        (fleet.ctl.run(&["status"]).code == 0).then_some(())
    });
    let _killed_at = fleet.kill(LVS_1.0);
    wait_for_holders(fleet, [LVS_2.0, LVS_2.0]);
}

#[test]
fn programs_on_each_holder_are_reached_at_the_gateway_address() {
    let mut fleet = start_fleet("address");
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::dual_stack(fleet.lab.node(name)));
    assert_gateways_move_separately(&mut fleet, |fleet, interface, name| {
        ask_gateway(fleet, interface).is_some_and(|it| it == name)
    });
}

#[test]
fn responder_resolves_the_gateway_to_each_holder() {
    let mut fleet = start_fleet("responder");
    assert_gateways_move_separately(&mut fleet, |fleet, interface, name| {
        let _unanswered = ask_gateway(fleet, interface);
        let script = format!("ip -6 neighbour show {GATEWAY} dev {interface}");
        let entry = output_of(&fleet.lab, CLIENT.0, &script);
        let link = output_of(&fleet.lab, name, &format!("ip link show {interface}"));
        entry.split_whitespace().any(|word| word.len() == 17 && link.contains(word))
    });
}
