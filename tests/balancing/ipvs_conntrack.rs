//! IPVS together with connection tracking: behind a director's firewall, and with source NAT. Each fleet has two
//! agents, and `rs-1` has none.

mod firewalls;
mod forward_chain;
mod nat_failover;
mod published_port;
mod source_nat;

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::lab::{Node, ipv6_address};
use lvsmesh_tests::reference::http_timeout;
use lvsmesh_tests::{Fleet, Lab, timing};

/// Longer than the 5 s between an agent's checks of its nftables table.
const TIMEOUT: Duration = Duration::from_secs(10);
const TABLE: &str = "table inet lvsmesh_conntrack";

fn dual_stack_lab() -> Lab {
    Lab::require_ipvs();
    Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT])
}

fn both_families(address: Ipv4Addr) -> [IpAddr; 2] {
    [address.into(), ipv6_address(address).into()]
}

/// Returns a pool of these machines' IPv4 and IPv6 addresses, as a YAML list item.
fn pool(name: &str, servers: &[Ipv4Addr], port: u16) -> String {
    let addresses = servers.iter().copied().flat_map(both_families);
    let servers: Vec<String> =
        addresses.map(|it| format!("{{ address: '{it}', port: {port} }}")).collect();
    format!(
        "- {{ name: {name}, check: {{ kind: tcp }}, real_servers: [{}] }}\n",
        servers.join(", ")
    )
}

fn apply(fleet: &Fleet, extra_fleet_keys: &str, pools_and_services: String) {
    let document = Document {
        addresses: format!("{VIP}, '{}'", ipv6_address(VIP)),
        vrrp_version: 3,
        attach: "responder",
        extra_fleet_keys: extra_fleet_keys.to_owned(),
        pools_and_services,
        ..Document::vip_only()
    };
    let _applied = fleet.ctl.apply(&document.to_yaml(), &[]).expect_success();
    let _revision = fleet.wait_until_converged();
}

/// Retries an `lvsctl` command until it succeeds.
fn wait_for_success(fleet: &Fleet, arguments: &[&str]) {
    wait_for(fleet, &arguments.join(" "), || {
        let output = fleet.ctl.run(arguments);
        if output.code == 0 { Ok(()) } else { Err(output.out + &output.err) }
    });
}

/// Polls `check` until it succeeds. Panics with its last error and the directors' state.
fn wait_for(fleet: &Fleet, description: &str, mut check: impl FnMut() -> Result<(), String>) {
    let mut error = String::new();
    if timing::poll_until(TIMEOUT, || check().map_err(|it| error = it).ok()).is_none() {
        let state = [LVS_1.0, LVS_2.0]
            .map(|name| shell(fleet, name, "ipvsadm -Ln; ipvsadm -Lnc; nft list ruleset"));
        panic!("{description}: {error}\n{}", state.join("\n"));
    }
}

/// Returns the standard output of a script.
fn shell(fleet: &Fleet, node: &str, script: &str) -> String {
    let run = || Command::new("sh").args(["-c", script]).output();
    let output = fleet.lab.node(node).namespace.run_inside(run).expect("the shell starts");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the line with which a server answers: its name, and the address that it sees as the client's.
fn greeting(server: &str, peer: IpAddr) -> String {
    format!("{server} sees {}\n", peer.to_canonical())
}

/// Starts a server that sends its [`greeting`], and closes each connection after the client.
fn serve_tcp(node: &Node, port: u16) {
    let listener = node.namespace.run_inside(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)));
    let (listener, name) = (listener.expect("the port is free"), node.name.clone());
    std::thread::spawn(move || {
        while let Ok((mut stream, peer)) = listener.accept() {
            let line = greeting(&name, peer.ip());
            std::thread::spawn(move || {
                stream.write_all(line.as_bytes())?;
                io::copy(&mut stream, &mut io::sink())
            });
        }
    });
}

/// Connects from the client, and returns the server's greeting with the open connection.
fn connect(fleet: &Fleet, to: SocketAddr) -> Result<(String, TcpStream), String> {
    let exchange = || -> io::Result<(String, TcpStream)> {
        let stream = TcpStream::connect_timeout(&to, http_timeout())?;
        stream.set_read_timeout(Some(http_timeout()))?;
        let mut line = String::new();
        BufReader::new(&stream).read_line(&mut line)?;
        Ok((line, stream))
    };
    fleet.client().namespace.run_inside(exchange).map_err(|error| format!("tcp {to}: {error}"))
}
