//! What `--wait` waits for.

use std::process::Command;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{FLEET, VIP};

/// The most that a VIP group may have. Adding them takes longer than a request for the status.
const ROUTE_COUNT: usize = 1000;

fn document(vrid: u8, table: Option<u32>) -> String {
    let route = |table: u32, index: usize| {
        format!(
            "{{ to: 10.{}.{}.0/24, blackhole: true, table: {table} }}",
            index / 256,
            index % 256
        )
    };
    let routes = table.iter().flat_map(|table| (0..ROUTE_COUNT).map(|index| route(*table, index)));
    format!(
        "fleet: {{ name: {FLEET} }}
vips:
  - {{ name: web{vrid}, addresses: [{VIP}], interface: eth0, attach: address, vrrp: {{ vrid: {vrid} }},
      routes: [{}] }}\n",
        Vec::from_iter(routes).join(", ")
    )
}

fn count_routes(fleet: &Fleet, name: &str) -> usize {
    let list = || Command::new("ip").args(["route", "show", "table", "all"]).output();
    let output = fleet.lab.node(name).namespace.run_inside(list).expect("iproute2 is installed");
    String::from_utf8_lossy(&output.stdout).lines().filter(|it| it.starts_with("blackhole")).count()
}

#[test]
fn wait_returns_only_when_the_holder_has_the_routes_of_the_revision() {
    let fleet = Fleet::start();
    let _applied = fleet.ctl.apply(&document(51, None), &["--wait", "ready"]).expect_success();
    let holder = fleet.wait_for_holder();
    for (vrid, table, wait) in [
        (51, Some(9), "applied"),
        (51, None, "applied"),
        // A new group gets its routes only once it is claimed.
        (52, Some(9), "ready"),
    ] {
        let _applied = fleet.ctl.apply(&document(vrid, table), &["--wait", wait]).expect_success();
        assert_eq!(
            count_routes(&fleet, &holder),
            table.map_or(0, |_| ROUTE_COUNT),
            "{vrid} {wait}"
        );
    }
}
