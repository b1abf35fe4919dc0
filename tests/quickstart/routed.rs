//! `deploy/quickstart --routed`: a router, three directors, and connections that outlive one of them.

use lvsmesh_tests::routed::{Daemon, Network, ROUTER, RoutedFleet, VIP, document};

use super::print::{explain_timing, heading, say, typed};

const CONNECTIONS: usize = 100;

pub(crate) fn show() {
    heading("A BGP router, three directors with BIRD, four real servers and a client");
    explain_timing();
    let mut fleet = RoutedFleet::start(Network::start(&[Daemon::Bird; 3], 4), "");
    let document = document("", "", "", (1..=4).map(|number| (number, 1)));
    typed("lvsctl apply -f routed.yaml");
    say(document.trim_end());
    fleet.apply(&document);
    fleet.all_ready();
    let mut connections = fleet.network.connect(CONNECTIONS);
    let servers = connections.ask();
    let mut look = |fleet: &RoutedFleet| {
        typed(&format!("ip route show {VIP}    # on the router"));
        say(fleet.network.output(ROUTER.0, &format!("ip route show {VIP}")).trim_end());
        let survivors = connections.survivors(&servers);
        typed("lvsctl vip status");
        say(fleet.ctl.run(&["vip", "status"]).out.trim_end());
        say(&format!("\n{survivors} of {CONNECTIONS} open connections reach their real server."));
        assert_eq!(survivors, CONNECTIONS, "connections were lost");
    };
    look(&fleet);

    heading("lvs-3 loses power. BFD notices, and the router moves its connections to the others");
    fleet.power_off(3);
    fleet.network.routes_to(&[1, 2]);
    look(&fleet);

    heading("lvs-3 boots with an empty kernel, and hashes like the others before it announces");
    fleet.power_on(3);
    fleet.all_ready();
    look(&fleet);
    say("\nTo set this up on real machines, read docs/guides/routed.md.");
}
