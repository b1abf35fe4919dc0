//! A setup with a source address for health checks, down scripts at shutdown, and a sorry server on the director.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::time::Duration;

use lvsmesh_tests::Lab;
use lvsmesh_tests::differential::Event::{Call, On};
use lvsmesh_tests::differential::{RS_2, Scenario, Testbed};
use lvsmesh_tests::document::{CLIENT, VIP};
use lvsmesh_tests::pages::{WebServer, fetch_server_name};
use lvsmesh_tests::timing::{poll_until, request_timeout};

use super::{A, B};

/// Each director's second address. It ends in the director's priority, which the configuration can refer to.
const PROBE_SOURCES: [(&str, Ipv4Addr); 2] =
    [(A, Ipv4Addr::new(192, 168, 3, 202)), (B, Ipv4Addr::new(192, 168, 3, 201))];

/// Stops the daemon and waits for both down scripts, which can outlive it.
const STOP_AND_AWAIT_SCRIPTS: &str = "systemctl stop DAEMON
    timeout 60 sh -c 'until grep -q service /run/calls && grep -q server /run/calls; do sleep 0.1; done' ||
        { cat /run/calls; false; }";

const SETUP: Scenario = Scenario {
    config: r#"
vrrp_instance WEB {
    interface eth0
    virtual_router_id 51
    priority PRIORITY
    virtual_ipaddress {
        192.168.3.100
    }
}
virtual_server 192.168.3.100 80 {
    delay_loop 2
    lb_algo rr
    lb_kind DR
    protocol TCP
    omega
    quorum_down "/usr/local/bin/log-down service"
    sorry_server 127.0.0.1 80
    real_server 192.168.3.4 80 {
        notify_down "/usr/local/bin/log-down server"
        HTTP_GET {
            url {
                path /
                status_code 200
            }
            connect_port 8080
            connect_timeout 3
            delay_before_retry 1
            bindto 192.168.3.PRIORITY
        }
    }
}"#,
    priorities: &[202, 201],
    setup_script: r"printf '#!/bin/sh\necho $1 down >>/run/calls\n' >/usr/local/bin/log-down
        chmod 755 /usr/local/bin/log-down",
    initial_real_server_count: 1,
    events: &[
        (Call("the real server fails", |bench| fail_real_server(bench, &[A, B])), A, 1),
        (Call("the real server recovers", |bench| restore_real_server(bench, &[A, B])), A, 1),
        (On(A, STOP_AND_AWAIT_SCRIPTS), B, 1),
        (Call("the real server fails again", |bench| fail_real_server(bench, &[B])), B, 1),
        (Call("the real server recovers again", |bench| restore_real_server(bench, &[B])), B, 1),
    ],
    expected_difference: None,
};

/// Disconnects the real server, and waits until the holder, which is the first of `directors`, serves the client.
fn fail_real_server(bench: &Testbed, directors: &[&str]) {
    wait_until_served_by(bench, RS_2.0);
    bench.lab.unplug(RS_2.0);
    wait_until_served_by(bench, directors[0]);
    for name in directors {
        bench.machines[*name].retry_until_ok("grep service /run/calls; grep server /run/calls");
    }
}

/// Reconnects the real server, and waits until it has passed the health check of each of `directors`.
fn restore_real_server(bench: &Testbed, directors: &[&str]) {
    bench.lab.plug(RS_2.0);
    wait_until_served_by(bench, RS_2.0);
    for name in directors {
        bench.machines[*name].retry_until_ok("ipvsadm -Sn | grep -F 192.168.3.4:80");
    }
}

fn wait_until_served_by(bench: &Testbed, name: &str) {
    let (client, timeout) = (bench.lab.node(CLIENT.0), request_timeout(Duration::from_secs(1)));
    let fetch = || client.namespace.run_inside(|| fetch_server_name((VIP, 80).into(), timeout));
    if poll_until(Duration::from_secs(40), || fetch().ok().filter(|it| it == name)).is_none() {
        let show_state = "ipvsadm -Sn; cat /run/calls; lvsctl status 2>&1 || true";
        let states = [A, B].map(|director| bench.machines[director].run_ok(show_state));
        panic!("expected the page of {name}, got {:?}\n{}", fetch(), states.join("\n"));
    }
}

/// Answers health checks on port 8080 of the real server: with 200 for [`PROBE_SOURCES`], and otherwise with 403.
fn start_health_endpoint(lab: &Lab) {
    let node = lab.node(RS_2.0);
    let listener = node.namespace.run_inside(|| TcpListener::bind((node.address, 8080)));
    let listener = listener.expect("the port is free");
    std::thread::spawn(move || {
        while let Ok((mut stream, peer)) = listener.accept() {
            std::thread::spawn(move || {
                let is_allowed = PROBE_SOURCES.iter().any(|(_, it)| IpAddr::V4(*it) == peer.ip());
                let status = if is_allowed { "200 OK" } else { "403 Forbidden" };
                let has_request =
                    BufReader::new(&stream).lines().map_while(Result::ok).any(|it| it.is_empty());
                if has_request {
                    let response = format!("HTTP/1.0 {status}\r\nContent-Length: 3\r\n\r\nok\n");
                    drop(stream.write_all(response.as_bytes()));
                }
            });
        }
    });
}

#[test]
fn bindto_omega_and_local_sorry_server_behave_as_under_keepalived() {
    Lab::require_ipvs();
    let bench = Testbed::boot(2);
    for (name, address) in PROBE_SOURCES {
        bench.lab.run_on(name, &format!("ip address add {address}/24 dev eth0"));
    }
    let ignore_arp = "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce";
    bench.lab.run_on(RS_2.0, &format!("{ignore_arp}; ip address add {VIP}/32 dev lo"));
    let _pages = [A, B, RS_2.0].map(|name| WebServer::start(bench.lab.node(name), 80));
    start_health_endpoint(&bench.lab);
    bench.compare_with_keepalived(&SETUP);
}
