//! The copy under a flood, over a slow link, and of a large table that changes while it is read.

use std::time::Duration;

use lvsmesh_tests::copy_site::{A, ACK, B, SYN, Shape, Site, TIMEOUT, WLC_PORT};
use lvsmesh_tests::document::{LVS_1, RS_1, VIP};
use lvsmesh_tests::eventually;

#[test]
fn rebooted_standby_gets_100000_idle_connections_while_others_expire() {
    Site::start(Shape::default()).measure_first_copy(100_000);
}

fn wait_until_standby_has_the_holders_clients(site: &Site, holder: &str, standby: &str) -> usize {
    site.wait_for_copy(standby, "complete");
    let expected = site.servers_of_clients(holder);
    eventually("the standby has the holder's connections", TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        (site.servers_of_clients(standby) == expected).then_some(expected.len())
    })
}

#[test]
fn flood_of_new_connections_disturbs_no_lease_and_no_command() {
    const FLOOD: u32 = 15_000;
    let mut site = Site::start(Shape::default());
    site.connect();
    let tenure = |site: &Site| site.fleet.ctl.status().map(|it| it.vips[0].epoch);
    let tenure_before = tenure(&site);
    std::thread::scope(|scope| {
        let flood = scope.spawn(|| site.send_segments((VIP, WLC_PORT), 0..FLOOD, &[SYN, ACK]));
        site.lvsctl(&format!("drain {} --service hashed", RS_1.0));
        assert!(!flood.is_finished(), "the command has waited for the flood");
    });
    assert_eq!(tenure(&site), tenure_before);
    assert!(wait_until_standby_has_the_holders_clients(&site, A, B) > FLOOD as usize / 2);
    site.move_to(B);
    site.assert_all_clients_keep_their_servers("a flood");
}

#[test]
fn standby_behind_a_slow_link_is_not_complete_and_catches_up() {
    let mut site = Site::start(Shape::default());
    let rule = format!(
        "ip saddr {} tcp dport 7400 meta length > 1000 limit rate over 1/second drop",
        LVS_1.1
    );
    let chain = format!("chain c {{ type filter hook input priority 0; {rule}; }}");
    site.fleet.lab.run_on(B, &format!("nft 'table ip slow {{ {chain}; }}'"));
    site.open_connections(0..4000);
    site.connect();
    site.wait_for_copy(B, "incomplete");
    assert!(site.established_clients(B).len() < 4000, "the link is not slow");

    site.fleet.lab.run_on(B, "nft delete table ip slow");
    assert_eq!(wait_until_standby_has_the_holders_clients(&site, A, B), 4000);
    site.move_to(B);
    site.assert_all_clients_keep_their_servers("the link has recovered");
}
