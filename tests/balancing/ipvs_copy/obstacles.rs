//! The sites in which a director cannot take part in the copy.

use lvsmesh_tests::document::RS_1;
use lvsmesh_tests::lab::ipv6_address;
use nix::sys::signal::Signal;

use lvsmesh_tests::copy_site::{A, B, Shape, Site};

#[test]
fn copy_makes_way_for_what_it_cannot_run_beside_and_returns() {
    let mut site = Site::start(Shape::default());
    site.connect();

    let pool = format!(
        ", {{ name: six, check: none, real_servers: [{{ address: '{}' }}] }}",
        ipv6_address(RS_1.1)
    );
    let service = "  - { name: mixed, vip: web, port: 90, forwarding: tunnel, pool: six }\n";
    site.apply(&site.shape.document(&pool, service));
    assert!(
        site.wait_for_copy(B, "unavailable")
            .contains("service mixed has a real server of the other")
    );
    assert!(site.shell(A, "ipvsadm -Ln").contains("fd00:3::3"));
    assert!(!site.fleet.agent(A).read_log().contains("a kernel operation failed"));
    site.assert_all_clients_keep_their_servers("the copy has stopped");
    site.apply(&site.shape.document("", ""));
    site.wait_for_copy(B, "complete");

    site.fleet.lab.run_on(B, "ipvsadm -A -t 192.0.2.9:25");
    assert!(site.wait_for_copy(B, "unavailable").contains("cannot use `backup_only`"));
    assert_eq!(site.shell(B, "cat /proc/sys/net/ipv4/vs/backup_only"), "0\n");
    site.assert_all_clients_keep_their_servers("another program has added a service");
    site.fleet.lab.run_on(B, "ipvsadm -D -t 192.0.2.9:25");
    site.wait_for_copy(B, "complete");

    site.fleet.agent_mut(B).stop_with(Signal::SIGTERM);
    site.fleet.lab.run_on(B, "ipvsadm --start-daemon backup --mcast-interface eth0 --syncid 9");
    let settings = "ipvsadm -L --daemon; cd /proc/sys/net/ipv4/vs; cat backup_only sync_*";
    let before = site.shell(B, settings);
    site.fleet.agent_mut(B).start();
    assert!(site.wait_for_copy(B, "unavailable").contains("another program's sync daemon"));
    site.fleet.wait_until_converged();
    assert_eq!(site.shell(B, settings), before);
    site.fleet.lab.run_on(B, "ipvsadm --stop-daemon backup");
    site.wait_for_copy(B, "complete");

    site.move_to(B);
    site.assert_all_clients_keep_their_servers("all that");
}
