//! Source NAT to a real server with another gateway, and to a director that is also a real server.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::lab::Node;
use lvsmesh_tests::reference::http_timeout;

use super::{
    TABLE, apply, both_families, connect, dual_stack_lab, greeting, pool, serve_tcp, shell,
    wait_for, wait_for_success,
};

const SERVER_PORT: u16 = 8080;
const FTP_DATA_PORT: u16 = 40000;

/// Prints what source NAT changes on a director.
const KERNEL_STATE: &str = "nft list ruleset; cd /proc/sys/net; \
                            cat ipv4/vs/conntrack ipv4/ip_forward ipv6/conf/all/forwarding \
                            ipv?/conf/eth0/*forwarding";

fn serve_udp(node: &Node) {
    let socket =
        node.namespace.run_inside(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, SERVER_PORT)));
    let (socket, name) = (socket.expect("the port is free"), node.name.clone());
    std::thread::spawn(move || {
        while let Ok((_, peer)) = socket.recv_from(&mut [0; 1]) {
            let _sent = socket.send_to(greeting(&name, peer.ip()).as_bytes(), peer);
        }
    });
}

fn ask_udp(fleet: &Fleet, to: SocketAddr) -> Result<String, String> {
    let exchange = || -> io::Result<String> {
        let socket = UdpSocket::bind(if to.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" })?;
        socket.connect(to)?;
        socket.set_read_timeout(Some(http_timeout()))?;
        socket.send(b"?")?;
        let mut buffer = [0; 64];
        let length = socket.recv(&mut buffer)?;
        Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    fleet.client().namespace.run_inside(exchange).map_err(|error| format!("udp {to}: {error}"))
}

fn services() -> String {
    let keys = "vip: web, scheduler: rr, forwarding: nat, source_nat: true";
    format!(
        "pools:\n{}{}services:\n\
         - {{ name: tcp, port: 80, pool: web, {keys} }}\n\
         - {{ name: udp, port: 80, protocol: udp, pool: web, {keys} }}\n\
         - {{ name: ftp, port: 21, persistence: 60s, pool: ftp, {keys} }}\n",
        pool("web", &[RS_1.1, LVS_2.1], SERVER_PORT),
        pool("ftp", &[RS_1.1], 21)
    )
}

/// Waits until both real servers answer with each protocol and family, and see the holder's address. A holder's own
/// server sees the client's.
fn wait_until_served_through(fleet: &Fleet, holder: Ipv4Addr) {
    let seen_by_director = if holder == LVS_2.1 { CLIENT.1 } else { holder };
    for (family, vip) in both_families(VIP).into_iter().enumerate() {
        let from_server = greeting(RS_1.0, both_families(holder)[family]);
        let from_director = greeting(LVS_2.0, both_families(seen_by_director)[family]);
        let expected = BTreeSet::from([from_server.clone(), from_director]);
        let ask_tcp = |port: u16| connect(fleet, (vip, port).into()).map(|(line, _)| line);
        for is_udp in [false, true] {
            wait_for(fleet, &format!("{vip} through {holder}, UDP: {is_udp}"), || {
                let ask = |_| if is_udp { ask_udp(fleet, (vip, 80).into()) } else { ask_tcp(80) };
                let answers = (0..4).map(ask).collect::<Result<BTreeSet<_>, _>>()?;
                if answers == expected { Ok(()) } else { Err(format!("{answers:?}")) }
            });
        }
        // Passive FTP: the data connection goes to a port that no service lists.
        for port in [21, FTP_DATA_PORT] {
            assert_eq!(ask_tcp(port).as_ref(), Ok(&from_server), "port {port} of {vip}");
        }
    }
}

#[test]
fn source_nat_serves_across_a_failover_and_a_flush_and_leaves_nothing_behind() {
    let lab = dual_stack_lab();
    lab.run_on(
        RS_1.0,
        "ip route add default via 192.168.3.254; ip route add default via fd00:3::fe",
    );
    for name in [RS_1.0, LVS_2.0] {
        serve_tcp(lab.node(name), SERVER_PORT);
        serve_udp(lab.node(name));
    }
    for port in [21, FTP_DATA_PORT] {
        serve_tcp(lab.node(RS_1.0), port);
    }
    let fleet = Fleet::start_on(lab, &Options { without_witness: true, ..Options::default() });
    let kernel_state = || [LVS_1.0, LVS_2.0].map(|name| shell(&fleet, name, KERNEL_STATE));
    let before = kernel_state();

    apply(&fleet, "", services());
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_until_served_through(&fleet, LVS_1.1);
    wait_for_success(&fleet, &["probe", "tcp"]);
    wait_for(&fleet, "the verdict is `serving`", || {
        let text = fleet.ctl.run(&["explain", "tcp"]).out;
        if text.contains("\nserving\nsource NAT") { Ok(()) } else { Err(text) }
    });

    fleet.lab.run_on(LVS_1.0, "nft flush ruleset");
    wait_until_served_through(&fleet, LVS_1.1);

    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    wait_until_served_through(&fleet, LVS_2.1);

    apply(&fleet, "", String::new());
    wait_for(&fleet, "the directors are as before", || {
        let after = kernel_state();
        if after == before { Ok(()) } else { Err(format!("{after:?}, expected {before:?}")) }
    });
}

/// Sends a datagram from a socket that keeps its port, and returns the reply.
fn ask_again(socket: &UdpSocket) -> Result<(), String> {
    // An earlier datagram's ICMP error fails one call.
    socket.send(b"?").and_then(|_| socket.recv(&mut [0; 64])).map(drop).map_err(|it| it.to_string())
}

#[test]
fn udp_client_that_was_already_sending_gets_replies_and_a_flush_is_undone_at_once() {
    let lab = dual_stack_lab();
    // The real server has no route to the client's second address, so only a translated datagram gets a reply.
    lab.run_on(CLIENT.0, "ip address add 203.0.113.9/32 dev eth0");
    for name in [LVS_1.0, LVS_2.0] {
        lab.run_on(name, &format!("ip route add 203.0.113.9 via {}", CLIENT.1));
    }
    serve_tcp(lab.node(RS_1.0), SERVER_PORT);
    serve_udp(lab.node(RS_1.0));
    let fleet = Fleet::start_on(lab, &Options { without_witness: true, ..Options::default() });
    let keys = "port: 80, vip: web, pool: web, forwarding: nat, source_nat: true";
    let tcp_only = format!(
        "pools:\n{}services:\n- {{ name: tcp, {keys} }}\n",
        pool("web", &[RS_1.1], SERVER_PORT)
    );
    apply(&fleet, "", tcp_only.clone());
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_for(&fleet, "TCP is served", || connect(&fleet, (VIP, 80).into()).map(drop));

    let socket = fleet.client().namespace.run_inside(|| UdpSocket::bind("203.0.113.9:0")).unwrap();
    socket.connect((VIP, 80)).unwrap();
    socket.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    std::thread::scope(|scope| {
        let changer = scope.spawn(|| {
            apply(&fleet, "", format!("{tcp_only}- {{ name: udp, protocol: udp, {keys} }}\n"));
        });
        while !changer.is_finished() {
            let _refused = ask_again(&socket);
            std::thread::sleep(Duration::from_millis(50));
        }
    });
    wait_for(&fleet, "the early client gets replies", || ask_again(&socket));

    // Each flush follows a read of the table, so the periodic check is 5 s away.
    let flush_and_wait = "nft flush ruleset; timeout 4 sh -c 'until nft list tables | grep lvsmesh; do sleep 0.1; done'";
    for _ in 0..3 {
        assert!(shell(&fleet, LVS_1.0, flush_and_wait).contains(TABLE));
    }
    wait_for(&fleet, "the client still gets replies", || ask_again(&socket));
}
