//! An address that is added to a held VIP group is probed like the addresses of a new group.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_tests::capture::{Capture, Frame};
use lvsmesh_tests::cluster::NewClients;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::monitor::{Event, Monitor};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::{Lab, eventually, link};

const HOLDER: &str = LVS_1.0;
const OTHER_HOST: (&str, Ipv4Addr) = ("other", Ipv4Addr::new(192, 168, 3, 104));
/// A second address of [`OTHER_HOST`].
const TAKEN: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 150);
const FREE: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 151);

const TIMEOUT: Duration = Duration::from_secs(30);

fn wait_until_served_by(fleet: &Fleet, address: Ipv4Addr, name: &str) {
    NewClients::start(fleet.client(), address).wait_until_served_by(name);
}

fn wait_until_status_succeeds(fleet: &Fleet) {
    eventually("status exits with 0", TIMEOUT, || {
        (fleet.ctl.run(&["status"]).code == 0).then_some(())
    });
}

/// Asserts that the holder probes [`TAKEN`], reports the conflict, and leaves the address to its owner.
fn assert_taken_address_is_left_alone(fleet: &Fleet, capture: &Capture) {
    let conflict = format!("answers ARP or NDP for {TAKEN}");
    eventually("status fails and names the address", TIMEOUT, || {
        let run = fleet.ctl.run(&["status"]);
        (run.code != 0 && (run.out.contains(&conflict) || run.err.contains(&conflict)))
            .then_some(())
    });
    wait_until_served_by(fleet, TAKEN, OTHER_HOST.0);
    assert_eq!(fleet.nodes_with_address(TAKEN), Vec::<String>::new());
    eventually("the holder's probe is captured", TIMEOUT, || {
        let mut frames = capture.frames().into_iter();
        frames.find(|seen| seen.sender == HOLDER && seen.frame.is_request_for(TAKEN.into()))
    });
    let claim = capture.frames().into_iter().find(|seen| {
        seen.sender != OTHER_HOST.0 && matches!(seen.frame, Frame::Arp { sender: TAKEN, .. })
    });
    assert_eq!(claim, None, "only its owner answers for the address or announces it");
}

fn assert_added_addresses_are_probed(attach: &'static str) {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, OTHER_HOST]);
    link::add_address(&lab.node(OTHER_HOST.0).namespace, "eth0", TAKEN);
    // A long lease prevents a failover on a busy machine. A new holder would probe all addresses.
    let options = Options { timing_profile: "wan".to_owned(), ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    let _echoes = [HOLDER, LVS_2.0, OTHER_HOST.0].map(|name| Echo::start(fleet.lab.node(name)));
    let original = Document { attach, ..Document::vip_only() };
    let extended = Document { addresses: format!("{VIP}, {TAKEN}, {FREE}"), ..original.clone() };
    fleet.apply(&original);
    let original_revision = fleet.wait_until_converged().to_string();
    wait_until_served_by(&fleet, VIP, HOLDER);
    let capture = fleet.lab.start_capture();
    let monitor = Monitor::start(&fleet.lab.node(HOLDER).namespace);

    fleet.apply(&extended);
    assert_taken_address_is_left_alone(&fleet, &capture);
    wait_until_served_by(&fleet, VIP, HOLDER);
    wait_until_served_by(&fleet, FREE, HOLDER);

    let _rolled_back = fleet.ctl.run(&["rollback", &original_revision, "--yes"]).expect_success();
    fleet.wait_until_converged();
    wait_until_status_succeeds(&fleet);
    wait_until_served_by(&fleet, VIP, HOLDER);

    fleet.apply(&extended);
    assert_taken_address_is_left_alone(&fleet, &capture);
    link::delete_address(&fleet.lab.node(OTHER_HOST.0).namespace, "eth0", TAKEN);
    wait_until_served_by(&fleet, TAKEN, HOLDER);
    wait_until_status_succeeds(&fleet);
    assert!(!monitor.events().contains(&Event::Removed(VIP)), "the first address stays throughout");
}

#[test]
fn added_address_is_configured_only_when_no_other_host_uses_it() {
    assert_added_addresses_are_probed("address");
}

#[test]
fn added_address_is_answered_for_only_when_no_other_host_uses_it() {
    assert_added_addresses_are_probed("responder");
}
