//! Adverts on the private link `eth1`, for a VIP on the public link `eth0`. A capture sees only the public link.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::capture::{Capture, Frame};
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::Keepalived;
use lvsmesh_tests::probe::ArpProber;
use lvsmesh_tests::{Lab, eventually, link, timing};
use nix::sys::signal::Signal;

const PEER: (&str, Ipv4Addr) = ("peer", Ipv4Addr::new(192, 168, 3, 104));
const INSIDE_VIP: Ipv4Addr = Ipv4Addr::new(10, 4, 0, 100);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Longer than a backup waits for adverts that are sent once a second.
const MASTER_DOWN: Duration = Duration::from_secs(5);

/// Starts two directors. Their `agent.toml` maps the document's interface `private` to `eth1`.
fn start_pair() -> Fleet {
    let lab = Lab::new(&[LVS_1, LVS_2, CLIENT, PEER]);
    lab.add_network("eth1", [10, 4, 0]);
    let options = Options {
        without_witness: true,
        dedicated_directors: true,
        extra_config: "[interfaces]\nprivate = 'eth1'\n".to_owned(),
        ..Options::default()
    };
    Fleet::start_on(lab, &options)
}

const PUBLIC_GROUP: (&str, Ipv4Addr, &str) = ("web", VIP, "eth0");
const INSIDE_GROUP: (&str, Ipv4Addr, &str) = ("inside", INSIDE_VIP, "private");

/// Applies a virtual router. Each group has a name, an address and an interface, and all get the further keys.
fn apply_router(fleet: &Fleet, groups: &[(&str, Ipv4Addr, &str)], keys: &str, vrrp_keys: &str) {
    let groups = groups.iter().map(|(name, address, interface)| {
        format!(
            "- {{ name: {name}, addresses: [{address}], interface: {interface}, attach: address{keys},
    preference: [lvs-1, lvs-2], vrrp: {{ vrid: 51, interface: private, auth: {{ pass: '1111' }}{vrrp_keys} }} }}\n"
        )
    });
    let document = format!(
        "fleet: {{ name: {FLEET}, no_quorum: auto }}\nvips:\n{}",
        String::from_iter(groups)
    );
    let _printed = fleet.ctl.apply(&document, &[]).expect_success();
}

fn start_keepalived(fleet: &Fleet, keywords: &str) -> Keepalived {
    let config = format!(
        "vrrp_instance web {{
  state BACKUP
  nopreempt
  interface eth1
  virtual_router_id 51
  priority 100
  {keywords}
  authentication {{
    auth_type PASS
    auth_pass 1111
  }}
  virtual_ipaddress {{
    {VIP} dev eth0
    {INSIDE_VIP}
  }}
}}\n"
    );
    Keepalived::start_with_config(&fleet.lab, fleet.lab.node(PEER.0), &config)
}

/// Returns the machines that have the public VIP, and those that have the inside one.
fn holders(fleet: &Fleet) -> [Vec<&'static str>; 2] {
    [("eth0", VIP), ("eth1", INSIDE_VIP)].map(|(interface, address)| {
        let has_address =
            |name: &&str| link::has_address(&fleet.lab.node(name).namespace, interface, address);
        [LVS_1.0, LVS_2.0, PEER.0].into_iter().filter(has_address).collect()
    })
}

fn wait_until_both_are_on(fleet: &Fleet, name: &str) {
    eventually(&format!("{name} alone has both VIPs"), TIMEOUT, || {
        (holders(fleet) == [[name]; 2]).then_some(())
    });
}

fn assert_public_vip_stays_on(fleet: &Fleet, name: &str, duration: Duration) {
    timing::assert_no_fault_for("the public VIP stays", duration, || {
        let nodes = fleet.nodes_with_vip();
        (nodes != [name]).then(|| format!("it is on {nodes:?}"))
    });
}

fn assert_no_public_advert(capture: &Capture) {
    let mut frames = capture.frames();
    assert!(!frames.is_empty(), "the capture sees ARP");
    frames.retain(|it| matches!(it.frame, Frame::Advert { .. }));
    assert_eq!(frames, []);
}

#[test]
fn router_on_trial_is_taken_from_keepalived_and_handed_back_over_the_private_link() {
    let fleet = start_pair();
    let capture = fleet.lab.start_capture();
    let keepalived = start_keepalived(&fleet, "advert_int 1");
    wait_until_both_are_on(&fleet, PEER.0);
    let _prober = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
    apply_router(&fleet, &[PUBLIC_GROUP, INSIDE_GROUP], ", trial: true", "");
    eventually("both groups are served by the advertising master", TIMEOUT, || {
        let status = fleet.ctl.run(&["vip", "status"]).out;
        (status.lines().filter(|line| line.contains("10.4.0.104")).count() == 2).then_some(())
    });

    let _printed = fleet.ctl.run(&["vip", "take", "web"]).expect_success();
    let holder = fleet.wait_for_holder();
    assert_eq!(holders(&fleet), [[holder.as_str()]; 2]);
    // keepalived drops adverts that lack one of its addresses.
    timing::assert_no_fault_for("keepalived stays BACKUP", MASTER_DOWN, || {
        (keepalived.state_history() != ["BACKUP", "MASTER", "BACKUP"]).then(|| keepalived.output())
    });
    fleet.wait_for_status("the egress filter protects both groups", TIMEOUT, |status| {
        status.vips.iter().all(|vip| vip.gated)
    });

    // This priority alone would not make the holder release the VIPs.
    let _printed = fleet.ctl.run(&["vip", "yield", "inside", "--priority", "50"]).expect_success();
    wait_until_both_are_on(&fleet, PEER.0);
    assert_no_public_advert(&capture);
}

#[test]
fn guard_sends_the_routers_priority_zero_advert_on_the_private_link() {
    let mut fleet = start_pair();
    let capture = fleet.lab.start_capture();
    // Without that advert, keepalived would wait for 12 minutes.
    let keepalived =
        start_keepalived(&fleet, "advert_int 240\nunicast_peer {\n10.4.0.101\n10.4.0.102\n}");
    keepalived.wait_for_state("BACKUP", TIMEOUT);
    let vrrp_keys = ", advert_interval: 240s, peers: unicast, unicast_peers: [10.4.0.104]";
    apply_router(&fleet, &[PUBLIC_GROUP, INSIDE_GROUP], "", vrrp_keys);
    wait_until_both_are_on(&fleet, LVS_1.0);

    fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
    fleet.kill(LVS_1.0);
    wait_until_both_are_on(&fleet, PEER.0);
    assert_no_public_advert(&capture);
}

fn assert_faults_leave_one_holder(keys: &str) {
    let mut fleet = start_pair();
    let capture = fleet.lab.start_capture();
    apply_router(&fleet, &[PUBLIC_GROUP], keys, "");
    fleet.wait_until_held_by(LVS_1.0);
    fleet.wait_until_converged();
    let _prober = ArpProber::start(fleet.client(), VIP, Duration::from_millis(10));
    let set_isolation = |fleet: &Fleet, state: &str| {
        fleet.lab.run_on_switch(&format!(
            "for it in port0 port1; do bridge link set dev $it isolated {state}; done"
        ));
    };

    // The agents use the public link. With isolated ports, only the adverts remain.
    set_isolation(&fleet, "on");
    assert_public_vip_stays_on(&fleet, LVS_1.0, MASTER_DOWN);

    // Only the probes remain.
    fleet.lab.cut_control_plane(LVS_1.0, CLIENT.1);
    set_isolation(&fleet, "off");
    fleet.lab.run_on_switch("ip link set br-eth1 down");
    assert_public_vip_stays_on(&fleet, LVS_1.0, MASTER_DOWN);

    // A network manager removes the address of a link without carrier.
    for name in [LVS_1.0, LVS_2.0] {
        fleet.lab.run_on_switch(&format!("ip link set eth1-{name} down"));
        fleet.lab.run_on(name, "ip address flush dev eth1");
    }
    eventually("the holder warns", TIMEOUT, || {
        let warnings = fleet.ctl_via(LVS_1.0).status()?.all_warnings();
        warnings.contains("eth1 has no IPv4 address of its own, so it sends").then_some(())
    });
    assert_public_vip_stays_on(&fleet, LVS_1.0, MASTER_DOWN);

    fleet.kill(LVS_1.0);
    fleet.wait_until_held_by(LVS_2.0);
    assert_no_public_advert(&capture);
}

#[test]
fn isolated_ports_or_a_cut_advert_link_leave_one_holder() {
    assert_faults_leave_one_holder("");
}

#[test]
fn isolated_ports_or_a_cut_advert_link_leave_one_holder_of_a_named_set() {
    assert_faults_leave_one_holder(", failover_set: edge");
}
