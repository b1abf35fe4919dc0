//! A floating IP that a mock cloud provider's API routes to its last caller.

use std::io::Write as _;
use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, GATEWAY, NewClients, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2};
use lvsmesh_tests::process::Process;
use lvsmesh_tests::{eventually, timing};

use super::{A, B, append_config_and_reload};

const FLOATING_IP: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 9);

const ASSIGN_SCRIPT: &str = "[notify.script.assign]
vip = 'web'
on = ['master']
ensure = '2s'
timeout = '1h'
command = ['bash', '-c', 'read answer </dev/tcp/API/8080; echo $answer; test $answer = 200']
";

#[derive(Default)]
struct MockProvider {
    is_failing: AtomicBool,
    /// If set, the next call gets no response, and its source address is stored in `delayed_caller`.
    delay_next_call: AtomicBool,
    delayed_caller: OnceLock<IpAddr>,
    assignment_count: AtomicU32,
}

/// Routes the floating IP to `director`. Must run in the client's namespace.
fn route_to(director: IpAddr) {
    let line = format!("route replace {FLOATING_IP} via {director}");
    assert!(Command::new("ip").args(line.split(' ')).status().is_ok_and(|status| status.success()));
}

fn floating_ip_document(vip_keys: &str) -> String {
    Document {
        addresses: FLOATING_IP.to_string(),
        extra_vip_keys: format!("\n    {vip_keys}"),
        ..Document::vip_only()
    }
    .to_yaml()
}

fn start_provider(cluster: &Cluster) -> (Arc<MockProvider>, [Process; 2]) {
    let (provider, client) =
        (Arc::new(MockProvider::default()), &cluster.lab.node(CLIENT.0).namespace);
    let (api, listener) =
        (Arc::clone(&provider), client.run_inside(|| TcpListener::bind((CLIENT.1, 8080))));
    client.spawn_thread(move || {
        let mut unanswered = Vec::new();
        for (mut call, from) in (0..1000).map_while(|_| listener.as_ref().ok()?.accept().ok()) {
            if api.delay_next_call.swap(false, SeqCst) {
                api.delayed_caller.get_or_init(|| from.ip());
                unanswered.push(call);
            } else if api.is_failing.load(SeqCst) {
                drop(call.write_all(b"503\n"));
            } else {
                route_to(from.ip());
                api.assignment_count.fetch_add(1, SeqCst);
                drop(call.write_all(b"200\n"));
            }
        }
    });
    (
        provider,
        append_config_and_reload(cluster, &ASSIGN_SCRIPT.replace("API", &CLIENT.1.to_string())),
    )
}

#[test]
fn floating_ip_is_reassigned_when_old_holders_late_api_call_misroutes_it() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.lab.run_on(GATEWAY.0, &format!("ip address add {FLOATING_IP}/32 dev lo"));
    let _removed = cluster.ctl(A).run(&["vip", "remove", "web", "--yes"]).expect_success();
    let (provider, [runner, _other]) = start_provider(&cluster);
    let blocked = cluster.ctl(A).apply(&floating_ip_document(""), &["--wait", "ready"]);
    assert!(
        blocked.code != 0 && blocked.err.contains("answers ARP or NDP for 203.0.113.9"),
        "{blocked:?}"
    );
    assert_eq!(provider.assignment_count.load(SeqCst), 0, "no MASTER without the VIP");
    let _ready = cluster
        .ctl(A)
        .apply(&floating_ip_document("probe: false"), &["--wait", "ready"])
        .expect_success();
    assert_ne!(provider.assignment_count.load(SeqCst), 0);
    cluster.wait_for_output(A, "fleet set no_quorum=auto --dry-run", 3, "can give it two holders");
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), FLOATING_IP);
    clients.wait_until_served_by(A);

    provider.delay_next_call.store(true, SeqCst);
    let stray = eventually("a call hangs", Duration::from_secs(20), || {
        provider.delayed_caller.get().copied()
    });
    cluster.ctl(A).fail_over(&["--to", "lvs-2"]);
    clients.wait_until_served_by(B);
    eventually("the old holder's script is killed", Duration::from_secs(20), || {
        std::fs::read(format!("/proc/{0}/task/{0}/children", runner.pid()))
            .ok()
            .filter(Vec::is_empty)
    });
    cluster.lab.node(CLIENT.0).namespace.run_inside(|| route_to(stray));
    let calls = provider.assignment_count.load(SeqCst);
    eventually("the next run", Duration::from_secs(6), || {
        (provider.assignment_count.load(SeqCst) > calls).then_some(())
    });
    eventually("clients are served", Duration::from_secs(20), || {
        clients.recent_clients_served().then_some(())
    });
}

#[test]
fn cloud_api_outage_is_reported_and_causes_only_one_handover() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let _applied = cluster.ctl(A).apply(&floating_ip_document(""), &[]).expect_success();
    let (provider, _runners) = start_provider(&cluster);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), FLOATING_IP);
    clients.wait_until_served_by(A);
    provider.is_failing.store(true, SeqCst);
    cluster.wait_for_output(
        B,
        "status",
        3,
        "may be down: on the holder, notify.script.assign failed",
    );
    let epoch =
        cluster.wait_for_status(A, "the VIP moves", |status| status.vips[0].holder == B).vips[0]
            .epoch;
    cluster.wait_for_output(A, "status -o json", 3, "vip-unclaimed");
    let ask = || Some((cluster.ctl(A).run(&["status"]), cluster.ctl(A).status()?));
    timing::assert_no_faulty_answer_for(
        "it stays, and status fails",
        Duration::from_secs(15),
        ask,
        |(run, status)| (run.code != 3 || status.vips[0].epoch != epoch).then_some(run.out),
    );
    cluster.wait_for_output(A, "events", 0, "the scripts of lvs-2 are failing");
    provider.is_failing.store(false, SeqCst);
    clients.wait_until_served_by(B);
    // The other director's script counts as failing for five minutes.
    cluster.wait_for_output(A, "status", 3, "DEGRADED: lvs-2 serves web");
}

#[test]
fn pair_serves_and_fails_over_on_a_network_that_answers_every_arp_request() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    cluster.lab.run_on(GATEWAY.0, &format!("ip address add {FLOATING_IP}/32 dev lo"));
    // Such a network hides every machine behind one MAC address. Here, only the ARP cache says so.
    let gateway_mac = format!("$(ip neighbour show {} | cut -d' ' -f5)", GATEWAY.1);
    let hide = format!("ip neighbour replace {} dev eth0 lladdr {gateway_mac}", LVS_2.1);
    let _removed = cluster.ctl(A).run(&["vip", "remove", "web", "--yes"]).expect_success();
    let document = Document {
        addresses: FLOATING_IP.to_string(),
        extra_fleet_keys: ", no_quorum: auto".to_owned(),
        ..Document::vip_only()
    };
    let _applied = cluster.ctl(A).apply(&document.to_yaml(), &[]).expect_success();
    cluster.wait_for_output(A, "status -o json", 3, "answers ARP or NDP for 203.0.113.9");
    assert!(!cluster.ctl(A).run(&["status"]).out.contains("probe=false"));
    cluster.lab.run_on(A, &format!("ping -c1 {} && {hide}", GATEWAY.1));
    cluster.wait_for_output(A, "status -o json", 3, "lvsctl vip set web probe=false");
    cluster.lab.run_on(A, &format!("ip neighbour delete {} dev eth0", LVS_2.1));

    cluster.wait_for_output(
        A,
        "vip set web probe=false --wait ready",
        0,
        "can give it two holders",
    );
    let route_to = |director: Ipv4Addr| {
        cluster.lab.run_on(CLIENT.0, &format!("ip route replace {FLOATING_IP} via {director}"));
    };
    route_to(LVS_1.1);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), FLOATING_IP);
    clients.wait_until_served_by(A);
    route_to(LVS_2.1);
    cluster.power_off(A);
    clients.wait_until_served_by(B);
}
