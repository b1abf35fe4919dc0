//! Machines with a full connection tracking table, or with many interfaces.

use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use lvsmesh_kernel::conntrack;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::pages::WebServer;
use lvsmesh_tests::process::memory_kib;
use lvsmesh_tests::{Fleet, eventually, timing};
use netlink_packet_core::{NLA_F_NESTED, NLM_F_CREATE, NLM_F_REQUEST};
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, send, socket};

const TIMEOUT: Duration = Duration::from_secs(30);

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let length = u16::try_from(4 + value.len()).expect("it is short");
    let mut bytes = [&length.to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

/// Returns the ctnetlink request for an assured UDP flow, which the kernel does not evict.
fn new_flow_request(number: u32) -> Vec<u8> {
    let nested = |kind: u16, parts: &[Vec<u8>]| attribute(kind | NLA_F_NESTED, &parts.concat());
    let tuple = |kind: u16, from: u32, to: u32| {
        let addresses = [attribute(1, &from.to_be_bytes()), attribute(2, &to.to_be_bytes())];
        let protocol = [attribute(1, &[17]), attribute(2, &[0, 9]), attribute(3, &[0, 9])];
        nested(kind, &[nested(1, &addresses), nested(2, &protocol)])
    };
    let client = Ipv4Addr::new(100, 64, 0, 0).to_bits() + number;
    let server = LVS_1.1.to_bits();
    let status = attribute(3, &0b1110_u32.to_be_bytes());
    let timeout = attribute(7, &300_u32.to_be_bytes());
    let body =
        [vec![2, 0, 0, 0], tuple(1, client, server), tuple(2, server, client), status, timeout]
            .concat();
    let length = u32::try_from(16 + body.len()).expect("it is short");
    let flags = NLM_F_REQUEST | NLM_F_CREATE;
    [&length.to_ne_bytes()[..], &0x100_u16.to_ne_bytes(), &flags.to_ne_bytes(), &[0; 8], &body]
        .concat()
}

/// Fills the table of the calling thread's namespace, and evicts the entries that are not assured.
fn fill_conntrack_table(next_flow: &mut u32) {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkNetFilter,
    );
    let socket = socket.expect("the kernel has ctnetlink");
    for _ in 0..conntrack::capacity().saturating_sub(conntrack::entries()) + 4 {
        *next_flow += 1;
        send(socket.as_raw_fd(), &new_flow_request(*next_flow), MsgFlags::empty())
            .expect("it is sent");
    }
}

#[test]
fn full_conntrack_table_is_named_and_only_its_own_timeouts_are_unknown() {
    let lab = reference_lab();
    // The probes of port 81 and the agents' own packets need no entry.
    lab.run_on(
        LVS_1.0,
        "for hook in prerouting output; do nft \"table ip t { chain $hook { type filter hook $hook priority raw;
           th dport 80 accept; th sport 80 accept; notrack; ct state new counter; }; }\"; done",
    );
    let listen =
        |port| lab.node(CLIENT.0).namespace.run_inside(|| TcpListener::bind((CLIENT.1, port)));
    let [_healthy, refusing] = [80, 81].map(|port| listen(port).unwrap());
    let options = Options { voters: &[(LVS_1.0, &["director"])], ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    let pools_and_services = format!(
        "pools:
- name: web
  real_servers: [{{ address: {0}, port: 80 }}, {{ address: {0}, port: 81 }}]
  check: {{ kind: tcp, interval: 1s, timeout: 500ms, retries: 0 }}",
        CLIENT.1
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let is_shown = |port: u16, state: &str| {
        let text = fleet.ctl.run(&["pool", "list", "web"]).out;
        text.lines().any(|it| it.contains(&format!(":{port} ")) && it.contains(state)).then_some(())
    };
    let is_named = || fleet.ctl.run(&["status"]).out.contains("nf_conntrack_max");
    fleet.lab.run_on(
        CLIENT.0,
        "nft 'table ip t { chain c { type filter hook input priority 0; tcp dport 80 drop; }; }'",
    );
    eventually("a silent server is down", TIMEOUT, || is_shown(80, " down"));
    fleet.lab.run_on(CLIENT.0, "nft flush ruleset");
    eventually("it recovers", TIMEOUT, || is_shown(80, " up"));
    assert!(!is_named());

    let director = &fleet.lab.node(LVS_1.0).namespace;
    let mut next_flow = 0;
    let mut refill = || director.run_inside(|| fill_conntrack_table(&mut next_flow));
    eventually("the table drops a probe", TIMEOUT, || {
        refill();
        director.run_inside(conntrack::query_drops).filter(|drops| *drops > 0 && is_named())
    });
    assert!(fleet.metrics(LVS_1.0).contains("lvsmesh_conntrack_full 1"));
    timing::assert_no_fault_for("the healthy server stays", Duration::from_secs(5), || {
        refill();
        is_shown(80, " down").map(|()| "it is down".to_owned())
    });
    drop(refusing);
    eventually("a refusal still counts", TIMEOUT, || is_shown(81, " down"));
}

#[test]
fn real_server_whose_own_conntrack_table_is_full_fails_the_check_of_its_agent() {
    let lab = reference_lab();
    // The agents' own packets need no entry.
    lab.run_on(
        RS_1.0,
        "for hook in prerouting output; do nft \"table ip t { chain $hook { type filter hook $hook priority raw;
           th dport 80 accept; th sport 80 accept; notrack; ct state new counter; }; }\"; done",
    );
    let application = WebServer::start(lab.node(RS_1.0), 80);
    let fleet = Fleet::start_on(lab, &Options::default());
    let pools_and_services = format!(
        "pools:
- name: web
  real_servers: [{{ address: {}, port: 80 }}]
  check: {{ kind: tcp, by: agent, interval: 1s, timeout: 1s, retries: 0 }}",
        RS_1.1
    );
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let is_shown = |text: &str| fleet.ctl.run(&["pool", "list", "web"]).out.contains(text);
    eventually("it is up", TIMEOUT, || is_shown(" up").then_some(()));

    let server = &fleet.lab.node(RS_1.0).namespace;
    let mut next_flow = 0;
    eventually("it is down", TIMEOUT, || {
        server.run_inside(|| fill_conntrack_table(&mut next_flow));
        (is_shown(" down") && is_shown("its agent: connecting to")).then_some(())
    });
    // The server stops at a last connection, which needs the lab, and a way past the full table.
    fleet.lab.run_on(RS_1.0, "nft flush ruleset");
    drop(application);
}

#[test]
fn thousand_interfaces_cost_little_memory() {
    let lab = reference_lab();
    lab.run_on(LVS_1.0, "seq 500 | sed 's/.*/link add v& type veth peer name w&/' | ip -batch -");
    let fleet = Fleet::start_on(lab, &Options::default());
    fleet.apply(&Document::vip_only());
    let memory = |name: &str| memory_kib(fleet.agent(name).process().pid(), "RssAnon") >> 10;
    timing::assert_no_fault_for("the memory stays low", Duration::from_secs(15), || {
        let extra = memory(LVS_1.0).saturating_sub(memory(LVS_2.0));
        (extra > 15).then(|| format!("{extra} MiB more than the other director"))
    });
}
