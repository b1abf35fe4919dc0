//! A segment without a gateway on which the holder no longer reaches the other members.

use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use lvsmesh_kernel::FrameWatch;
use lvsmesh_kernel::interface::look_up;
use lvsmesh_tests::cluster::{Cluster, DIRECTORS, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::lab::{Direction, Lab, ipv6_address};
use lvsmesh_tests::timing::{self, assert_no_fault_for, eventually};

const HOLDER: &str = LVS_1.0;
const STANDBY: &str = LVS_2.0;
const SILENCE: &str = "no other member answers on its interface";

fn start() -> Cluster {
    start_with(|_| ())
}

fn start_with(prepare: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), timing::profile());
    DIRECTORS.iter().for_each(|name| cluster.lab.run_on(name, "ip route del default"));
    prepare(&mut cluster);
    cluster.boot(Topology::WithWitness);
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");
    cluster
}

fn start_clients(cluster: &Cluster) -> NewClients {
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    clients.wait_until_served_by(HOLDER);
    clients
}

fn assert_holder_stays(clients: &NewClients) {
    assert_no_fault_for("the holder serves", Duration::from_secs(4), || {
        clients.last_responder().is_none().then(|| "nobody answers".to_owned())
    });
}

#[test]
fn holder_stays_with_its_clients_and_leaves_if_it_gets_only_broadcasts() {
    let cluster = start();
    let clients = start_clients(&cluster);
    cluster.lab.split_off(&[STANDBY, RS_1.0]);
    cluster.wait_for_output(HOLDER, "status", 3, SILENCE);
    assert_holder_stays(&clients);
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 3, "web");
    cluster.lab.clear_switch_filter();
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");

    let _broadcasts = NewClients::start(cluster.lab.node(RS_2.0), [192, 168, 3, 77].into());
    cluster.lab.split_off(&[HOLDER, RS_2.0]);
    clients.wait_until_served_by(STANDBY);
}

#[test]
fn operator_brings_an_idle_vip_back_to_the_side_of_its_clients() {
    let cluster = start();
    cluster.lab.split_off(&[STANDBY, RS_1.0]);
    let remedy = "failover --vip web --to lvs-1 --force";
    cluster.wait_for_output(STANDBY, "status", 3, "lvs-2 serves");
    cluster.wait_for_output(STANDBY, "status", 3, remedy);
    let refusal = cluster.ctl(STANDBY).run(&["failover", "--to", HOLDER]);
    assert!(refusal.err.contains(SILENCE), "{refusal:?}");
    cluster.wait_for_output(STANDBY, remedy, 0, "to `lvs-1`");
    // No client's packet helps to keep it there.
    std::thread::sleep(Duration::from_secs(5));
    let clients = start_clients(&cluster);

    cluster.lab.clear_switch_filter();
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");
    cluster.lab.cut_off(HOLDER);
    clients.wait_until_served_by(STANDBY);
}

#[test]
fn holder_that_receives_but_cannot_send_hands_over() {
    let cluster = start();
    let clients = start_clients(&cluster);
    cluster.lab.cut_one_way(HOLDER, Direction::Outbound);
    clients.wait_until_served_by(STANDBY);
}

#[test]
fn holder_that_cannot_send_hands_over_although_the_standby_has_never_replied() {
    let set_arp_ignore = |cluster: &Cluster, value: u8| {
        cluster.lab.run_on(STANDBY, &format!("sysctl -qw net.ipv4.conf.eth0.arp_ignore={value}"));
    };
    let cluster = start_with(|cluster| set_arp_ignore(cluster, 8));
    let clients = start_clients(&cluster);
    cluster.lab.cut_one_way(HOLDER, Direction::Outbound);
    set_arp_ignore(&cluster, 0);
    clients.wait_until_served_by(STANDBY);
}

#[test]
fn holder_that_cannot_send_hands_over_although_its_ipv6_standby_has_never_replied() {
    let cluster = start_with(|cluster| {
        cluster.use_ipv6_between_agents();
        DIRECTORS.iter().for_each(|name| cluster.lab.run_on(name, "ip -4 address flush dev eth0"));
        let probes = "iifname eth0 ip6 saddr fe80::/10 icmpv6 type nd-neighbor-solicit";
        cluster.drop_incoming(STANDBY, probes);
    });
    let service: SocketAddr = "[2001:db8::77]:80".parse().unwrap();
    let document = Document {
        addresses: format!("'{}'", service.ip()),
        vrrp_version: 3,
        ..cluster.document()
    };
    let _applied = cluster.ctl(HOLDER).apply(&document.to_yaml(), &[]).expect_success();
    let listen = || TcpListener::bind((Ipv6Addr::UNSPECIFIED, service.port())).unwrap();
    let _listeners = DIRECTORS.map(|name| cluster.lab.node(name).namespace.run_inside(listen));
    let wait_until_served = |by: &str| {
        let connect = || TcpStream::connect_timeout(&service, Duration::from_millis(200)).ok();
        eventually(&format!("{by} accepts a connection"), Duration::from_secs(40), || {
            cluster.lab.node(CLIENT.0).namespace.run_inside(connect)
        })
    };
    wait_until_served(HOLDER);
    cluster.wait_for_output(HOLDER, "node can-stop lvs-1", 0, "");
    cluster.lab.cut_one_way(HOLDER, Direction::Outbound);
    wait_until_served(STANDBY);
}

#[test]
fn packets_and_requests_of_both_families_count_only_for_their_own_address() {
    let lab = Lab::dual_stack(&[LVS_1, CLIENT]);
    let watch = |node: &str, addresses: &[IpAddr]| {
        let open = || FrameWatch::for_addresses(look_up("eth0").unwrap().index, addresses);
        lab.node(node).namespace.run_inside(open).unwrap()
    };
    let bind = || UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0));
    let client = lab.node(CLIENT.0).namespace.run_inside(bind).unwrap();
    // More than one filter holds.
    let others: Vec<IpAddr> = (0..=255).map(|last| [10, 9, 9, last].into()).collect();
    for (last, is_cached) in [(77, false), (78, true)] {
        let address = [192, 168, 3, last].into();
        for vip in [IpAddr::V4(address), ipv6_address(address).into()] {
            if is_cached {
                lab.pin_neighbour(CLIENT.0, vip, HOLDER);
            }
            let (unrelated, outgoing) = (watch(HOLDER, &others), watch(CLIENT.0, &[vip]));
            let wanted = watch(HOLDER, &[&others[..], &[vip]].concat());
            eventually(&format!("a frame for {vip} arrives"), Duration::from_secs(10), || {
                client.send_to(b"?", (vip, 9)).unwrap();
                wanted.take_arrival().then_some(())
            });
            assert!(!unrelated.take_arrival() && !outgoing.take_arrival(), "{vip}");
        }
    }
}
