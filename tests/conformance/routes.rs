//! Default gateways and lvsmesh's own routes, also beside a large routing table.

use std::io::Write as _;
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use lvsmesh_core::kernel_diff::forwarding::Route;
use lvsmesh_core::model::VipRoute;
use lvsmesh_kernel::RouteEvents;
use lvsmesh_kernel::address::Addresses;
use lvsmesh_kernel::gateway::gateways;
use lvsmesh_kernel::{Kernel as _, Linux, Scope, routing};

use crate::namespace;

const TWO_LINKS: &str = "link add name a up type veth peer name b
link set dev b up
address add 192.0.2.2/24 dev a
address add 198.51.100.2/24 dev b
address add 2001:db8:a::2/64 dev a nodad
address add 2001:db8:b::2/64 dev b nodad
";

fn run_ip(commands: &str) {
    let mut ip = Command::new("ip").args(["-batch", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    ip.stdin.take().unwrap().write_all(commands.as_bytes()).unwrap();
    assert!(ip.wait().unwrap().success());
}

/// Asserts the gateways of the links `a` and `b` after adding `routes`.
fn assert_gateways(routes: &'static str, expected: [&'static str; 2]) {
    namespace::run(move || async move {
        run_ip(&format!("{TWO_LINKS}{routes}\n"));
        for (link, expected) in ["a", "b"].into_iter().zip(expected) {
            let mut found = gateways(link);
            found.sort();
            let expected: Vec<IpAddr> =
                expected.split_whitespace().map(|it| it.parse().unwrap()).collect();
            assert_eq!(found, expected, "{link}");
        }
    });
}

#[test]
fn linux_backup_default_routes_count_for_their_interfaces() {
    assert_gateways(
        "route add default via 192.0.2.1
        route add default via 192.0.2.254 metric 100
        route add default via 198.51.100.1 metric 200
        route add default via 2001:db8:a::1 metric 100
        route add default via 2001:db8:b::1 metric 200",
        ["192.0.2.1 192.0.2.254 2001:db8:a::1", "198.51.100.1 2001:db8:b::1"],
    );
}

#[test]
fn linux_every_next_hop_of_a_default_route_counts_for_its_interface() {
    assert_gateways(
        "route add default nexthop via 192.0.2.1 nexthop via 192.0.2.254 nexthop via 198.51.100.1
        route add ::/0 nexthop via 2001:db8:a::1 nexthop via 2001:db8:b::1 nexthop via 2001:db8:b::fe",
        ["192.0.2.1 192.0.2.254 2001:db8:a::1", "198.51.100.1 2001:db8:b::1 2001:db8:b::fe"],
    );
}

#[test]
fn linux_blackholes_for_reserved_addresses_do_not_hide_a_gateway() {
    assert_gateways(
        "route add default via 192.0.2.1
        route add default via 2001:db8:a::1
        route add blackhole 240.0.0.0/4
        route add blackhole 4000::/3
        route add 203.0.113.0/24 via 198.51.100.1
        route add 2001:db8:c::/48 via 2001:db8:b::1",
        ["192.0.2.1 2001:db8:a::1", ""],
    );
}

#[test]
fn linux_onlink_route_is_installed_once_and_replaced_when_the_flag_changes() {
    namespace::run(|| async {
        run_ip(TWO_LINKS);
        let kernel = Addresses::open().unwrap();
        for (family, to, outside, inside) in [
            ("-4", "0.0.0.0/0", "203.0.113.1", "192.0.2.1"),
            ("-6", "::/0", "2001:db8:c::1", "2001:db8:a::1"),
        ] {
            let sync = async |via: &str, onlink| {
                let (via, interface) = (via.parse().ok(), Some("a".to_owned()));
                let route =
                    VipRoute { via, interface, onlink, ..VipRoute::new(to.parse().unwrap()) };
                routing::sync(&kernel, &[route], &[]).await.unwrap()
            };
            let listed = || {
                let output =
                    Command::new("ip").args([family, "route", "show", "proto", "77"]).output();
                String::from_utf8(output.unwrap().stdout).unwrap()
            };
            assert_eq!(sync(outside, false).await.len(), 1, "the gateway is unreachable");
            for (via, onlink) in [(outside, true), (inside, true), (inside, false), (inside, true)]
            {
                assert_eq!(sync(via, onlink).await, [""; 0]);
                let routes = listed();
                assert!(routes.lines().count() == 1 && routes.contains(via), "{routes}");
                assert_eq!(routes.contains("onlink"), onlink, "{routes}");

                let mut events = RouteEvents::subscribe().unwrap();
                assert_eq!(sync(via, onlink).await, [""; 0]);
                let removal = tokio::time::timeout(Duration::from_millis(100), events.changed());
                assert!(removal.await.is_err(), "an unchanged route was replaced");
            }
            assert_eq!(routing::withdraw().await, [""; 0]);
            assert_eq!(listed(), "");
        }
    });
}

/// Returns how many bytes this thread has read from files.
fn bytes_read() -> u64 {
    let counters = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
}

#[test]
fn linux_gateways_are_found_without_reading_the_routing_table() {
    namespace::run(|| async {
        let route = |number: u16| {
            let [high, low] = number.to_be_bytes();
            format!(
                "route add 10.0.{high}.{low} via 192.0.2.9\nroute add 2001:db8:1:{number:x}::/64 dev a\n"
            )
        };
        let routes: String = (0..2000).map(route).collect();
        run_ip(&format!("{TWO_LINKS}route add default via 192.0.2.1\n{routes}"));
        let before = bytes_read();
        assert_eq!(gateways("a"), [IpAddr::from([192, 0, 2, 1])]);
        let read = bytes_read() - before;
        assert!(read < 20_000, "it has read {read} bytes of the tables' 500,000");
    });
}

#[test]
fn linux_return_routes_are_read_only_from_the_requested_tables() {
    namespace::run(|| async {
        let add = |table| format!("route add default via 192.0.2.1 table {table}\n");
        run_ip(&format!("{TWO_LINKS}{}{}", add(7400), add(7401)));
        let route_tables = Some([7401, 7402].into());
        let scope = Scope { paths: true, route_tables, ..Scope::default() };
        let routes = Linux::open().unwrap().observe(&scope).await.unwrap().paths.routes;
        let expected = Route { table: 7401, gateway: [192, 0, 2, 1].into() };
        assert_eq!(routes, [(expected, false)].into());
    });
}

#[test]
fn linux_route_events_report_only_what_concerns_lvsmeshs_routes_and_rules() {
    namespace::run(|| async {
        run_ip(TWO_LINKS);
        let mut events = RouteEvents::subscribe().unwrap();
        for (command, is_reported) in [
            ("route add 203.0.113.0/24 via 192.0.2.1 proto bird", false),
            ("route del 203.0.113.0/24", false),
            ("route add 203.0.113.0/24 dev a proto 77", false),
            ("route del 203.0.113.0/24", true),
            ("route add default via 192.0.2.1 table 7400 proto 76", false),
            ("route del default table 7400", true),
            ("route add 2001:db8:c::/64 via 2001:db8:a::1 proto 77", false),
            ("route del 2001:db8:c::/64", true),
            ("rule add from 203.0.113.0/24 table 100", false),
            ("rule del from 203.0.113.0/24", true),
            ("rule add from 2001:db8:c::/64 table 100", false),
            ("rule del from 2001:db8:c::/64", true),
            // The holder renews its VIPs twice a second.
            ("address replace 192.0.2.100/32 dev a", false),
            ("address del 198.51.100.2/24 dev b", false),
            ("address add 198.51.100.2/24 dev b", true),
        ] {
            let family = if command.contains("2001:") { "-6" } else { "-4" };
            assert!(
                Command::new("ip").arg(family).args(command.split(' ')).status().unwrap().success()
            );
            // The kernel has queued the notification before `ip` exits.
            let timeout = Duration::from_millis(if is_reported { 10_000 } else { 100 });
            let changed = tokio::time::timeout(timeout, events.changed()).await;
            assert_eq!(changed.map(Result::unwrap).is_ok(), is_reported, "{command}");
        }
    });
}
