//! A fleet in which only a hint can take traffic from a real server, because its health check takes an hour to fail.

use std::net::Ipv4Addr;
use std::time::Duration;

use crate::cluster::RS_2;
use crate::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use crate::fleet::{Fleet, Options};
use crate::lab::Lab;

/// Starts two directors and two real servers, of which `rs-2` has no vote. A notify script records every change of a
/// real server or a pool.
#[must_use]
pub fn start_fleet() -> Fleet {
    let script = "echo \"$*\" >>{directory}/notify-calls";
    let options = Options {
        dedicated_directors: true,
        extra_real_servers: &[RS_2.0],
        extra_config: format!(
            "[notify]\ncommand = ['/bin/sh', '-c', '{script}', 'sh']\npools = true\nreal_servers = true\n"
        ),
        ..Options::default()
    };
    Fleet::start_on(
        Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]).with_management_network(),
        &options,
    )
}

/// Returns the YAML of a pool with port 80 of two real servers.
#[must_use]
pub fn pool_of(first: Ipv4Addr, second: Ipv4Addr) -> String {
    format!(
        "pools:
  - name: web
    real_servers: [{{ address: {first}, port: 80 }}, {{ address: {second}, port: 80 }}]
    check: {{ kind: tcp, interval: 1h, timeout: 30s, retries: 3, delay_before_retry: 20m }}
"
    )
}

/// Applies a service for both real servers, and waits until they are ready.
pub fn apply_service(fleet: &Fleet) {
    let service =
        "services: [{ name: web, vip: web, port: 80, scheduler: rr, forwarding: dr, pool: web }]";
    let pools_and_services = pool_of(RS_1.1, RS_2.1) + service;
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    wait_for_weights(fleet, [1, 1]);
}

/// Waits until `status` shows these weights for `rs-1` and `rs-2`, with both in the table.
pub fn wait_for_weights(fleet: &Fleet, weights: [u32; 2]) {
    fleet.wait_for_status(
        &format!("the weights are {weights:?}"),
        Duration::from_secs(40),
        |status| {
            let servers = status.services.iter().flat_map(|service| &service.real_servers);
            servers.filter(|it| it.serving).map(|it| it.weight).eq(weights)
        },
    );
}

/// Returns the directors' notify calls that report something as down.
#[must_use]
pub fn down_calls(fleet: &Fleet) -> Vec<String> {
    let calls = [LVS_1.0, LVS_2.0].into_iter().flat_map(|name| fleet.notify_calls(name));
    calls.filter(|call| call.contains("DOWN")).collect()
}
