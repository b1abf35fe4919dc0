//! The copy through a cut stream, a split, a dead server, a killed agent, a firewall reload and a local user's forgery.

use std::collections::BTreeSet;
use std::thread::sleep;

use lvsmesh_core::connection_copy::{Record, Row, encode_messages};
use lvsmesh_core::kernel_diff::ipvs_settings::{COPY_BACKUP_PORT, COPY_GROUP, COPY_MASTER_PORT};
use lvsmesh_core::kernel_target::HANDOVER_TIME;
use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::document::{CLIENT, LVS_1, RS_1, VIP};
use lvsmesh_tests::eventually;

use lvsmesh_tests::copy_site::{A, ACK, B, RST, SYN, Shape, Site, TIMEOUT, UDP_PORT, WLC_PORT};

fn wait_for_entries(site: &Site, director: &str, clients: std::ops::Range<u32>) {
    let expected = BTreeSet::from_iter(clients);
    eventually(&format!("{director} has exactly the clients {expected:?}"), TIMEOUT, || {
        (site.established_clients(director) == expected).then_some(())
    });
}

#[test]
fn standby_catches_up_with_what_was_opened_and_closed_while_it_got_nothing() {
    let mut site = Site::start(Shape::default());
    let service = (VIP, WLC_PORT);
    site.send_segments(service, 0..10, &[SYN, ACK]);
    wait_for_entries(&site, B, 0..10);

    let cut = format!(
        "nft 'table ip cut {{ chain c {{ type filter hook input priority 0; ip saddr {} tcp dport 7400 drop; }}; }}'",
        LVS_1.1
    );
    site.fleet.lab.run_on(B, &cut);
    site.send_segments(service, 0..5, &[RST]);
    site.send_segments(service, 10..15, &[SYN, ACK]);
    site.fleet.agent(A).wait_for_log("the holder cannot reach the agent of lvs-2");
    site.fleet.lab.run_on(B, "nft delete table ip cut");
    wait_for_entries(&site, B, 5..15);

    site.fleet.kill(B);
    site.send_segments(service, 5..10, &[RST]);
    site.send_segments(service, 15..20, &[SYN, ACK]);
    site.fleet.agent_mut(B).start();
    wait_for_entries(&site, B, 10..20);
    site.wait_for_copy(B, "complete");
}

#[test]
fn loser_of_a_split_does_not_overwrite_the_winners_connections() {
    let fleet_keys = ", no_quorum: vrrp-fallback";
    let site = Site::start(Shape { fleet_keys, has_dual_role: false, ..Shape::default() });
    let service = (VIP, WLC_PORT);
    site.send_segments(service, 0..10, &[SYN, ACK]);
    wait_for_entries(&site, B, 0..10);
    let on_rs_1 = |director: &str| {
        let servers = site.servers_of_clients(director).into_iter();
        Vec::from_iter(servers.filter(|(_, server)| *server == RS_1.1).map(|(client, _)| client))
    };
    let before = on_rs_1(A);
    assert_eq!(before.len(), 5);

    site.fleet.lab.split_off(&[B, RS_2.0, CLIENT.0]);
    let reconnect = || site.send_segments(service, 0..10, &[SYN, ACK]);
    eventually("the other side has given all clients to its own server", TIMEOUT, || {
        reconnect();
        on_rs_1(B).is_empty().then_some(())
    });
    sleep(HANDOVER_TIME);
    // These records are still in the loser's kernel when the split heals.
    site.send_segments(service, 0..10, &[RST]);
    reconnect();
    site.fleet.lab.clear_switch_filter();
    eventually("the loser has the winner's connections", TIMEOUT, || {
        assert_eq!(on_rs_1(A), before);
        (on_rs_1(B) == before).then_some(())
    });
    sleep(HANDOVER_TIME);
    assert_eq!(on_rs_1(A), before);
}

#[test]
fn udp_flows_leave_a_dead_server_also_after_a_failover() {
    let mut site = Site::start(Shape::default());
    site.connect();
    site.move_to(B);
    site.connect();
    site.fleet.lab.cut_off(RS_2.0);
    eventually("the holder has removed the server", TIMEOUT, || {
        let service = site.shell(B, &format!("ipvsadm -Ln -u {VIP}:{UDP_PORT}"));
        (!service.contains(&format!("{}:", RS_2.1))).then_some(())
    });
    site.move_to(A);
    let dead = RS_2.1.octets()[3];
    let servers = site.servers_of_flows_from(dead);
    assert!(!servers.is_empty() && servers.iter().all(Result::is_ok), "{servers:?}");
    site.assert_all_clients_keep_their_servers("another server has failed");
}

/// Sends the record of this client to a sync daemon's `port` on `director`, as the given user.
fn forge(site: &Site, director: &str, port: u16, user: u32, client: u8) {
    let row = Row {
        protocol: "TCP",
        client: ([100, 64, 0, client], 9).into(),
        virtual_address: (VIP, WLC_PORT).into(),
        real_server: (RS_1.1, WLC_PORT).into(),
        state: "ESTABLISHED",
        expires: 900,
        engine: None,
    };
    let message = encode_messages(&[Record::from_row(row).unwrap()]).next().unwrap();
    let script = format!(
        "/usr/bin/python3 -c 'import os, socket
os.setuid({user})
sender = socket.socket(type=socket.SOCK_DGRAM)
sender.setsockopt(socket.IPPROTO_IP, socket.IP_MULTICAST_IF, socket.inet_aton(\"127.0.0.1\"))
try: sender.sendto(bytes({message:?}), (\"{COPY_GROUP}\", {port}))
except PermissionError: pass'"
    );
    site.fleet.lab.run_on(director, &script);
}

#[test]
fn local_user_cannot_add_an_entry_even_after_a_firewall_reload() {
    const NOBODY: u32 = 65_534;
    let site = Site::start(Shape::default());
    for director in [A, B] {
        site.fleet.lab.run_on(director, "nft flush ruleset");
        eventually("the guard is back", TIMEOUT, || {
            site.shell(director, "nft list tables").contains("lvsmesh_copy").then_some(())
        });
    }
    forge(&site, B, COPY_BACKUP_PORT, NOBODY, 3);
    forge(&site, A, COPY_MASTER_PORT, NOBODY, 4);
    // The same messages work for the agent's own user, and arrive after the others.
    forge(&site, B, COPY_BACKUP_PORT, 0, 1);
    forge(&site, A, COPY_MASTER_PORT, 0, 2);
    wait_for_entries(&site, B, 1..3);
}

#[test]
fn firewall_that_filters_the_loopback_interface_is_reported_and_blocks_no_maintenance() {
    let mut site = Site::start(Shape::default());
    let filter = "nft 'table ip f { chain c { type filter hook input priority 0; iif lo ip protocol udp drop; }; }'";
    site.fleet.lab.run_on(B, filter);
    site.reboot(B);
    site.connect();
    let status = site.fleet.wait_for_status("the status warns", TIMEOUT, |status| {
        status.all_warnings().contains("lvs-2 lacks connections of lvs-1")
    });
    assert!(status.all_warnings().contains("its firewall must accept UDP on `lo`"), "{status:?}");
    let can_stop = site.fleet.ctl.run(&["node", "can-stop", A]);
    assert_eq!(can_stop.code, 0, "{}", can_stop.out);
    for harm in [
        "3 open connections of service plain",
        "3 persistent clients",
        "3 UDP flows",
        "hashing keeps only",
    ] {
        assert!(can_stop.err.contains(harm), "{harm}: {}", can_stop.err);
    }

    site.fleet.lab.run_on(B, "nft delete table ip f");
    site.wait_for_copy(B, "complete");
    site.move_to(B);
    site.assert_all_clients_keep_their_servers("the repair");
}
