//! `deploy/quickstart --routed`: shows that connections through a router survive the loss of one of three directors.

use lvsmesh_tests::routed::{Daemon, Network, ROUTER, RoutedFleet, VIP, document};

use super::print::{explain_timing, print_command, print_heading, print_line};

const CONNECTION_COUNT: usize = 100;

pub(crate) fn run_demo() {
    print_heading("A BGP router, three directors with BIRD, four real servers and a client");
    explain_timing();
    let mut fleet = RoutedFleet::start(Network::start(&[Daemon::Bird; 3], 4), "");
    let document = document("", "", "", (1..=4).map(|number| (number, 1)));
    print_command("lvsctl apply -f routed.yaml");
    print_line(document.trim_end());
    fleet.apply(&document);
    fleet.wait_until_ready();
    let mut connections = fleet.network.open_connections(CONNECTION_COUNT);
    let servers = connections.probe_servers();
    let mut print_state = |fleet: &RoutedFleet| {
        print_command(&format!("ip route show {VIP}    # on the router"));
        print_line(
            fleet.network.shell_output(ROUTER.0, &format!("ip route show {VIP}")).trim_end(),
        );
        let survivors = connections.count_survivors(&servers);
        print_command("lvsctl vip status");
        print_line(fleet.ctl.run(&["vip", "status"]).out.trim_end());
        print_line(&format!(
            "\n{survivors} of {CONNECTION_COUNT} open connections reach their real server."
        ));
        assert_eq!(survivors, CONNECTION_COUNT, "connections were lost");
    };
    print_state(&fleet);

    print_heading(
        "lvs-3 loses power. BFD notices, and the router moves its connections to the others",
    );
    fleet.power_off(3);
    fleet.network.wait_for_next_hops(&[1, 2]);
    print_state(&fleet);

    print_heading(
        "lvs-3 boots with an empty kernel, and hashes like the others before it announces",
    );
    fleet.power_on(3);
    fleet.wait_until_ready();
    print_state(&fleet);
    print_line("\nTo set this up on real machines, read docs/guides/routed.md.");
}
