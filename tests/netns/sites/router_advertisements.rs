//! A director that has its default route from router advertisements keeps it when IPv6 NAT turns on all forwarding.

use std::net::{Ipv6Addr, SocketAddrV6};

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP_V6};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::{Fleet, Lab, eventually};
use nix::net::if_::if_nametoindex;
use socket2::{Domain, Protocol, Socket, Type};

use super::{TIMEOUT, output_of};

const DIRECTORS: [&str; 2] = [LVS_1.0, LVS_2.0];
const SETTINGS: &str = "/proc/sys/net/ipv6/conf";

/// Sends a router advertisement with a lifetime of 1800 s from the client's machine. The kernel adds the checksum.
fn advertise(lab: &Lab) {
    let send = || -> std::io::Result<usize> {
        let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
        socket.set_multicast_hops_v6(255)?;
        let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
        let destination = SocketAddrV6::new(all_nodes, 0, 0, if_nametoindex("eth0")?);
        socket.send_to(&[134, 0, 0, 0, 64, 0, 7, 8, 0, 0, 0, 0, 0, 0, 0, 0], &destination.into())
    };
    lab.node(CLIENT.0).namespace.run_inside(send).expect("root may send ICMPv6");
}

fn has_default_route(lab: &Lab, name: &str) -> bool {
    output_of(lab, name, "ip -6 route show default").contains("proto ra")
}

fn wait_for_default_route(lab: &Lab, name: &str) {
    eventually(&format!("{name} accepts an advertisement"), TIMEOUT, || {
        advertise(lab);
        has_default_route(lab, name).then_some(())
    });
}

fn wait_for_settings(lab: &Lab, name: &str, forwarding: u8, accept_ra: u8) {
    let script = format!("cat {SETTINGS}/all/forwarding {SETTINGS}/eth0/accept_ra");
    eventually(
        &format!("{name} has forwarding {forwarding} and accept_ra {accept_ra}"),
        TIMEOUT,
        || (output_of(lab, name, &script) == format!("{forwarding}\n{accept_ra}\n")).then_some(()),
    );
}

fn vip_only() -> Document {
    Document { addresses: format!("'{VIP_V6}'"), vrrp_version: 3, ..Document::vip_only() }
}

fn with_nat_service() -> Document {
    let pools_and_services =
        "pools: [{ name: web, check: none, real_servers: [{ address: 'fd00:3::77', port: 80 }] }]
services: [{ name: http, vip: web, port: 80, pool: web, forwarding: nat }]"
            .to_owned();
    let extra_fleet_keys = ", ipvs: { ip_forward: all }".to_owned();
    Document { extra_fleet_keys, pools_and_services, ..vip_only() }
}

#[test]
fn default_route_survives_a_nat_service_a_reboot_and_the_removal() {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    // A neighbour that does not forward says so in its replies, and loses its route.
    lab.run_on(CLIENT.0, &format!("echo 1 >{SETTINGS}/all/forwarding"));
    let kernel_defaults =
        format!("echo 0 >{SETTINGS}/all/forwarding; echo 1 >{SETTINGS}/eth0/accept_ra");
    for name in DIRECTORS {
        lab.run_on(name, &kernel_defaults);
        wait_for_default_route(&lab, name);
    }
    let mut fleet = Fleet::start_on(lab, &Options::default());
    let _applied = fleet.ctl.apply(&with_nat_service().to_yaml(), &[]).expect_success();
    for name in DIRECTORS {
        wait_for_settings(&fleet.lab, name, 1, 2);
        assert!(has_default_route(&fleet.lab, name), "{name}");
    }

    // After a reboot, the agent enables forwarding before the first advertisement arrives.
    let _killed_at = fleet.kill(LVS_2.0);
    fleet.lab.run_on(LVS_2.0, &format!("{kernel_defaults}; ip -6 route del default"));
    fleet.agent_mut(LVS_2.0).start();
    wait_for_settings(&fleet.lab, LVS_2.0, 1, 2);
    wait_for_default_route(&fleet.lab, LVS_2.0);

    let _applied = fleet.ctl.apply(&vip_only().to_yaml(), &[]).expect_success();
    for name in DIRECTORS {
        wait_for_settings(&fleet.lab, name, 0, 1);
        assert!(has_default_route(&fleet.lab, name), "{name}");
    }
}

#[test]
fn static_default_route_leaves_advertisements_off_on_the_other_interfaces() {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    lab.run_on(
        LVS_1.0,
        &format!(
            "ip link add inside up type veth peer name learned; ip link set learned up
             cd {SETTINGS}; echo 0 >all/forwarding
             for name in default eth0 inside learned; do echo 1 >$name/accept_ra; done
             ip -6 route add default via fd00:3::254; ip -6 route add fd00:9::/64 dev learned proto ra"
        ),
    );
    let fleet = Fleet::start_on(lab, &Options::default());
    let _applied = fleet.ctl.apply(&with_nat_service().to_yaml(), &[]).expect_success();
    wait_for_settings(&fleet.lab, LVS_1.0, 1, 2);
    let script = format!("cd {SETTINGS}; cat learned/accept_ra inside/accept_ra default/accept_ra");
    assert_eq!(output_of(&fleet.lab, LVS_1.0, &script), "2\n1\n1\n");
}
