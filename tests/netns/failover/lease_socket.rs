//! Sends on the lease socket that could fail, and those that do.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_kernel::bind_with_priority;
use lvsmesh_tests::document::{LVS_1, LVS_2};
use lvsmesh_tests::{Fleet, Lab, eventually};

#[test]
fn datagrams_to_dead_voters_do_not_block_those_to_a_live_one() {
    let lab = Lab::new(&[LVS_1, LVS_2]);
    let [sender, receiver] = [LVS_1, LVS_2].map(|(name, address)| {
        lab.node(name).namespace.run_inside(|| bind_with_priority((address, 7401).into())).unwrap()
    });
    sender.set_nonblocking(true).unwrap();
    for dead in (200..204).cycle().take(4000) {
        sender.send_to(&[0; 100], (Ipv4Addr::new(192, 168, 3, dead), 7401)).unwrap();
    }
    sender.send_to(b"hold", (LVS_2.1, 7401)).unwrap();
    receiver.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    assert_eq!(receiver.recv(&mut [0; 100]).unwrap(), 4);
}

#[test]
fn failed_sends_are_counted() {
    let fleet = Fleet::start();
    let is_zero = || fleet.metrics(LVS_2.0).contains("\nlvsmesh_lease_send_errors_total 0");
    assert!(is_zero());
    let chain = "chain out { type filter hook output priority 0; udp dport 7401 drop; }";
    fleet.lab.run_on(LVS_2.0, &format!("echo 'table ip lab {{ {chain}; }}' | nft -f -"));
    eventually("the counter rises", Duration::from_secs(20), || (!is_zero()).then_some(()));
}
