//! A yielding group: other forwarding methods, restarts, and the setups in which lvsmesh must program IPVS beside
//! another program.

use lvsmesh_tests::Fleet;
use lvsmesh_tests::connections::start_tcp_echo;
use lvsmesh_tests::fleet::Options;
use lvsmesh_tests::peers::Keepalived;
use nix::sys::signal::Signal;

use super::*;

const OTHER_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 200);

fn instance(vip: Ipv4Addr, priority: u8) -> String {
    let vrid = vip.octets()[3];
    format!(
        "vrrp_instance web {{\n interface eth0\n virtual_router_id {vrid}\n priority {priority}\n \
         virtual_ipaddress {{\n {vip}\n }}\n}}\n"
    )
}

fn virtual_server(vip: Ipv4Addr, method: &str, weight: u8) -> String {
    format!(
        "virtual_server {vip} 80 {{\n lb_algo wrr\n lb_kind {method}\n protocol TCP\n \
         real_server {} 80 {{\n weight {weight}\n }}\n}}\n",
        RS_1.1
    )
}

/// A document whose weights differ from keepalived's, so that a table shows who has written it.
fn document(forwarding: &str, check_port: u16) -> String {
    format!(
        "fleet:
  name: lab
  no_quorum: strict
  ipvs: {{ connections: drop, notrack: true, timeouts: {{ tcp: 77s }}, sync: {{ interface: eth0, id: 7 }} }}
vips: [{{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 100, version: 2, priority: 150 }} }}]
pools:
  - name: web
    check: {{ kind: tcp, port: {check_port}, retries: 0 }}
    real_servers: [{{ address: {}, port: 80, weight: 7 }}]
services: [{{ name: web, vip: web, port: 80, scheduler: wrr, pool: web, forwarding: {forwarding} }}]\n",
        RS_1.1
    )
}

/// Starts a fleet without a document, on machines that are set up for keepalived's forwarding `method`.
fn start_fleet(method: &str) -> Fleet {
    let lab = new_lab();
    start_tcp_echo(lab.node(RS_1.0), 80);
    match method {
        "NAT" => {
            lab.run_on(RS_1.0, &format!("ip route add 192.168.3.8/29 via {VIP}"));
            for name in [LVS_1.0, LVS_2.0] {
                lab.run_on(
                    name,
                    "cd /proc/sys/net/ipv4; echo 1 >ip_forward; for it in conf/*/send_redirects; do echo 0 >$it; done",
                );
            }
        }
        "TUN" => {
            lab.run_on(RS_1.0, "modprobe ipip; ip link set tunl0 up");
            add_hidden_vip(&lab, RS_1.0, "tunl0");
        }
        _ => add_hidden_vip(&lab, RS_1.0, "lo"),
    }
    Fleet::start_on(lab, &Options::default())
}

fn start_keepalived(fleet: &Fleet, name: &str, config: &str) -> Keepalived {
    Keepalived::start_with_config(&fleet.lab, fleet.lab.node(name), config)
}

fn start_half(fleet: &Fleet, name: &str, method: &str) -> Keepalived {
    let priority = if name == LVS_1.0 { 150 } else { 100 };
    let config = instance(VIP, priority) + &virtual_server(VIP, method, 3);
    let keepalived = start_keepalived(fleet, name, &config);
    wait_for_weight(fleet, name, 3);
    wait_until_served(&fleet.lab);
    keepalived
}

fn start_pair(fleet: &Fleet, method: &str) -> [Keepalived; 2] {
    [LVS_1.0, LVS_2.0].map(|name| start_half(fleet, name, method))
}

fn wait_for_weight(fleet: &Fleet, name: &str, weight: u8) {
    eventually(&format!("{name} has weight {weight}"), TIMEOUT, || {
        table(&fleet.lab, name).contains(&format!("-w {weight}")).then_some(())
    });
}

fn apply(fleet: &Fleet, document: &str) {
    let _applied = fleet.ctl.apply(document, &["--wait", "ready"]).expect_success();
}

fn wait_for_warning(fleet: &Fleet, text: &str) {
    fleet.wait_for_status(text, TIMEOUT, |status| status.all_warnings().contains(text));
}

pub(super) fn withdraw(fleet: &Fleet, name: &str) {
    fleet.agent(name).process().signal(Signal::SIGTERM);
    eventually("the agent has stopped", TIMEOUT, || {
        fleet.agent(name).run_subcommand(&["withdraw"]).status.success().then_some(())
    });
}

fn assert_abandoned_trial_changes_nothing(method: &str, forwarding: &str) {
    let fleet = start_fleet(method);
    let _pair = start_pair(&fleet, method);
    let before = kernel_state(&fleet.lab, &MEMBERS);
    let failures = failures_during(&fleet.lab, || {
        apply(&fleet, &document(forwarding, 80));
        wait_for_warning(&fleet, "weight is 3, should be 7");
        assert_unchanged(&fleet.lab, &MEMBERS[..2], &before);
        MEMBERS.iter().rev().for_each(|name| withdraw(&fleet, name));
    });
    assert_eq!(failures, [""; 0]);
    assert_unchanged(&fleet.lab, &MEMBERS, &before);
}

#[test]
fn trial_with_nat_changes_nothing() {
    assert_abandoned_trial_changes_nothing("NAT", "nat");
}

#[test]
fn trial_with_a_tunnel_changes_nothing() {
    assert_abandoned_trial_changes_nothing("TUN", "tunnel");
}

#[test]
fn trial_changes_nothing_across_a_reload_and_reboots_in_either_order() {
    let mut fleet = start_fleet("DR");
    let [mut master, _backup] = start_pair(&fleet, "DR");
    let before = kernel_state(&fleet.lab, &MEMBERS);
    apply(&fleet, &document("dr", 80));
    let failures = failures_during(&fleet.lab, || {
        master.reload(&(instance(VIP, 150) + &virtual_server(VIP, "DR", 4)));
        wait_for_warning(&fleet, "weight is 4, should be 7");
    });
    assert_eq!(failures, [""; 0]);

    for agent_starts_first in [true, false] {
        // Neither program leaves anything in the kernel, so only the disk remembers.
        fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
        master.stop();
        fleet.wait_until_held_by(LVS_2.0);
        if agent_starts_first {
            fleet.agent_mut(LVS_1.0).start();
            fleet.wait_until_converged();
        }
        assert_eq!(table(&fleet.lab, LVS_1.0), "");
        master = start_half(&fleet, LVS_1.0, "DR");
        if !agent_starts_first {
            fleet.agent_mut(LVS_1.0).start();
        }
        wait_for_warning(&fleet, "192.168.3.101 with priority 150; yielding to it");
        fleet.wait_until_converged();
        assert_unchanged(&fleet.lab, &MEMBERS, &before);
    }
    let withdraw_all = || MEMBERS.iter().rev().for_each(|name| withdraw(&fleet, name));
    assert_eq!(failures_during(&fleet.lab, withdraw_all), [""; 0]);
    assert_unchanged(&fleet.lab, &MEMBERS, &before);
}

#[test]
fn take_refuses_failing_checks_and_yield_undoes_a_forced_takeover() {
    let fleet = start_fleet("DR");
    let [master, backup] = start_pair(&fleet, "DR");
    wait_for_warning(&fleet, "lvs-2: IPVS service");
    backup.stop();
    // `lvs-2` is a real server too, with a weight that gets no clients.
    let second = format!("weight: 7 }}, {{ address: {}, port: 80, weight: 0 }}", LVS_2.1);
    let failing = document("dr", 81).replace("weight: 7 }", &second);
    let failures = failures_during(&fleet.lab, || {
        let _applied = fleet.ctl.apply(&failing, &[]).expect_success();
        let take = fleet.ctl.run(&["vip", "take", "web"]);
        assert!(take.code == 1 && take.err.contains("no healthy real server"), "{take:?}");
        wait_for_warning(&fleet, "a takeover would remove 192.168.3.3:80: ");
    });
    assert_eq!((failures, fleet.wait_until_converged()), (vec![], 1));

    let _taken = fleet.ctl.run(&["vip", "take", "web", "--force"]).expect_success();
    assert!(request(&fleet.lab, CLIENT.0).is_err());
    let _yielded = fleet.ctl.run(&["vip", "yield", "web"]).expect_success();
    wait_until_served(&fleet.lab);
    let config = instance(VIP, 100) + &virtual_server(VIP, "DR", 3);
    let _backup = start_keepalived(&fleet, LVS_2.0, &config);
    wait_for_warning(&fleet, "lvs-2: found IPVS services");
    withdraw(&fleet, LVS_2.0);
    withdraw(&fleet, LVS_1.0);
    master.stop();
    fleet.wait_until_held_by(LVS_2.0);
    wait_until_served(&fleet.lab);
}

#[test]
fn agent_programs_ipvs_for_a_keepalived_that_does_only_vrrp() {
    let fleet = start_fleet("DR");
    let _master = start_keepalived(&fleet, LVS_1.0, &instance(VIP, 150));
    fleet.wait_until_held_by(LVS_1.0);
    apply(&fleet, &document("dr", 80));
    wait_until_served(&fleet.lab);
    let drain = fleet.ctl.run(&["drain", RS_1.0, "--yes"]);
    assert!(drain.code == 0 && !drain.err.contains("no effect"), "{drain:?}");
    wait_for_weight(&fleet, LVS_1.0, 0);
}

#[test]
fn fleet_serves_beside_a_keepalived_for_other_vips_even_after_losing_its_record() {
    let mut fleet = start_fleet("DR");
    let config = instance(OTHER_VIP, 150) + &virtual_server(OTHER_VIP, "DR", 3);
    let _master = start_keepalived(&fleet, LVS_1.0, &config);
    wait_for_weight(&fleet, LVS_1.0, 3);
    let unrelated = table(&fleet.lab, LVS_1.0);
    apply(&fleet, &document("dr", 80));
    wait_for_weight(&fleet, LVS_1.0, 7);
    wait_until_served(&fleet.lab);

    restart_without_record(&mut fleet);
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    wait_for_weight(&fleet, LVS_1.0, 8);
    wait_until_served(&fleet.lab);
    withdraw(&fleet, LVS_1.0);
    assert_eq!(table(&fleet.lab, LVS_1.0), unrelated);
}

/// Restarts `lvs-1` without its ownership record, and then sets the weight to 8.
fn restart_without_record(fleet: &mut Fleet) {
    let agent = fleet.agent_mut(LVS_1.0);
    agent.stop_with(Signal::SIGTERM);
    std::fs::remove_file(agent.data_directory().join("owned.json")).expect("it has a record");
    agent.start();
    apply(fleet, &document("dr", 80).replace("weight: 7", "weight: 8"));
}

#[test]
fn table_of_a_script_or_of_a_lost_record_is_adopted() {
    let mut fleet = start_fleet("DR");
    let script = format!("ipvsadm -A -t {VIP}:80 -s rr; ipvsadm -a -t {VIP}:80 -r {}:80", RS_1.1);
    fleet.lab.run_on(LVS_2.0, &script);
    apply(&fleet, &document("dr", 80));
    wait_for_weight(&fleet, LVS_2.0, 7);
    restart_without_record(&mut fleet);
    wait_for_weight(&fleet, LVS_1.0, 8);
    wait_until_served(&fleet.lab);
}
