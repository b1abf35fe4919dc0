//! NAT connections through planned moves, behind each firewall of the manual. Conntrack entries are not copied.

use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use lvsmesh_tests::cluster::DIRECTORS;
use lvsmesh_tests::document::{CLIENT, FLEET, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::{Fleet, eventually};

use super::firewalls::{NEW_ONLY_FIREWALL, TESTS_DIRECTORY, enable_ufw};
use super::{TABLE, dual_stack_lab, shell, wait_for};

const GATEWAY: &str = "192.168.3.200";
const PATIENCE: Duration = Duration::from_secs(30);

fn apply(fleet: &Fleet, ipvs_keys: &str) {
    let document = format!(
        "fleet: {{ name: {FLEET}, ipvs: {{ {ipvs_keys} }} }}
vips:
  - {{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }} }}
  - {{ name: inside, addresses: [{GATEWAY}], interface: eth0, vrrp: {{ vrid: 52 }} }}
pools: [{{ name: web, check: none, real_servers: [{{ address: {} }}] }}]
services: [{{ name: http, vip: web, port: 80, pool: web, forwarding: nat, gateway: inside, probe: false }}]\n",
        RS_1.1
    );
    let _applied =
        fleet.ctl.apply(&document, &["--timeout", "60s", "--wait", "ready"]).expect_success();
}

/// Both ends of a connection.
struct Connection {
    client: TcpStream,
    server: TcpStream,
}

type Use = fn(&Connection) -> io::Result<()>;

fn send(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    to.set_read_timeout(Some(PATIENCE))?;
    from.write_all(b"?")?;
    to.read_exact(&mut [0])
}

impl Connection {
    fn open(fleet: &Fleet, listener: &TcpListener) -> io::Result<Self> {
        let connect = || TcpStream::connect_timeout(&(VIP, 80).into(), PATIENCE);
        let client = fleet.client().namespace.run_inside(connect)?;
        let connection = Self { client, server: listener.accept()?.0 };
        connection.ask().map(|()| connection)
    }

    /// The client sends first.
    fn ask(&self) -> io::Result<()> {
        send(&self.client, &self.server).and_then(|()| send(&self.server, &self.client))
    }

    /// The server sends first, as in a download.
    fn push(&self) -> io::Result<()> {
        send(&self.server, &self.client).and_then(|()| self.ask())
    }
}

/// Moves the VIP to the standby, under one connection for each of the `uses`. Each must work before and afterwards.
fn assert_move_keeps(fleet: &Fleet, listener: &TcpListener, firewall: &str, uses: &[Use]) {
    let successor = eventually("the standby has the connections", PATIENCE, || {
        let status = fleet.ctl.status()?;
        DIRECTORS.into_iter().find(|name| {
            let copy = status.node(name).and_then(|it| it.connections.as_ref());
            copy.is_some_and(|it| it.state == "complete")
        })
    });
    let open =
        |_| Connection::open(fleet, listener).unwrap_or_else(|error| panic!("{firewall}: {error}"));
    let connections = Vec::from_iter(uses.iter().map(open));
    fleet.ctl.fail_over(&["--to", successor]);
    for (number, (connection, exchange)) in connections.iter().zip(uses).enumerate() {
        exchange(connection).unwrap_or_else(|error| panic!("{firewall}, use {number}: {error}"));
    }
}

fn run_on_directors(fleet: &Fleet, script: &str) {
    DIRECTORS.iter().for_each(|name| fleet.lab.run_on(name, script));
}

fn wait_for_notrack(fleet: &Fleet) {
    for name in DIRECTORS {
        wait_for(fleet, "the agent has restored its table", || {
            let tables = shell(fleet, name, "nft list tables");
            if tables.contains(TABLE) { Ok(()) } else { Err(tables) }
        });
    }
}

/// Returns the command for a firewall that has only a forward chain, with the policy `drop`.
fn forward_only(rule: &str) -> String {
    let chain =
        format!("chain forward {{ type filter hook forward priority 0; policy drop; {rule}; }}");
    format!("nft 'flush ruleset; table ip own {{ {chain}; }}'")
}

#[test]
fn connections_survive_and_a_server_may_send_first_if_its_packets_are_accepted() {
    let lab = dual_stack_lab();
    lab.run_on(RS_1.0, &format!("ip route add {} via {GATEWAY}", CLIENT.1));
    let listener =
        lab.node(RS_1.0).namespace.run_inside(|| TcpListener::bind((RS_1.1, 80))).unwrap();
    for name in DIRECTORS {
        enable_ufw(&lab, name);
    }
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    apply(&fleet, "notrack: true, sysctls: { values: [{ name: conntrack, value: 1 }] }");
    let both: [Use; 2] = [Connection::push, Connection::ask];
    let accept_server = format!("ip saddr {} accept", RS_1.1);
    assert_move_keeps(&fleet, &listener, "ufw", &[Connection::ask]);
    // What `ufw route allow from` adds.
    run_on_directors(&fleet, &format!("iptables -A ufw-user-forward -s {} -j ACCEPT", RS_1.1));
    assert_move_keeps(&fleet, &listener, "ufw with the rule", &both);

    let firewalld = format!(
        "(echo flush ruleset; cat {TESTS_DIRECTORY}/data/firewalld-1.3.3.nft) | nft -f -
         nft insert rule inet firewalld filter_FORWARD_ZONES {accept_server}"
    );
    let new_only = format!(
        "echo '{NEW_ONLY_FIREWALL}' | nft -f -; nft insert rule inet filter input iif lo accept"
    );
    let stateful =
        forward_only(&format!("ct state established,related accept; ct state new {accept_server}"));
    for firewall in [firewalld, new_only, stateful] {
        run_on_directors(&fleet, &firewall);
        wait_for_notrack(&fleet);
        assert_move_keeps(&fleet, &listener, &firewall, &both);
    }

    apply(&fleet, "");
    run_on_directors(&fleet, &forward_only(&accept_server));
    assert_move_keeps(&fleet, &listener, "Docker's policy", &both);
}
