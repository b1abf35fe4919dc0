//! NAT behind a forward chain with the policy `drop`. `doctor` and `status` must agree with the client.

use std::time::Duration;

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{CLIENT, LVS_1, RS_1, VIP};
use lvsmesh_tests::fleet::Options;

use super::{apply, connect, dual_stack_lab, pool, serve_tcp, wait_for};

const STATEFUL: &str = "ct state established,related accept";
const WARNING: &str = "FORWARD chain drops NAT replies for http";

fn set_forward_rules(fleet: &Fleet, rules: &str) {
    let chain =
        format!("chain forward {{ type filter hook forward priority 0; policy drop; {rules}; }}");
    fleet.lab.run_on(LVS_1.0, &format!("nft 'flush ruleset; table ip own {{ {chain}; }}'"));
}

fn assert_served(fleet: &Fleet, rules: &str, expected: bool) {
    set_forward_rules(fleet, rules);
    wait_for(fleet, rules, || {
        let is_served = connect(fleet, (VIP, 80).into()).is_ok();
        let doctor = fleet.ctl.run(&["--timeout", "60s", "doctor", LVS_1.0]).out;
        let status = fleet.ctl.run(&["status"]).out;
        let seen = [is_served, !doctor.contains("[firewall]"), !status.contains(WARNING)];
        if seen == [expected; 3] { Ok(()) } else { Err(format!("{seen:?}\n{doctor}{status}")) }
    });
}

#[test]
fn forward_chain_is_reported_exactly_when_nat_clients_fail() {
    let lab = dual_stack_lab();
    lab.run_on(
        LVS_1.0,
        "cd /proc/sys/net/ipv4/conf; echo 0 | tee all/send_redirects >eth0/send_redirects",
    );
    lab.run_on(RS_1.0, &format!("ip route add {} via {}", CLIENT.1, LVS_1.1));
    serve_tcp(lab.node(RS_1.0), 80);
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(lab, &options);
    let services = format!(
        "pools:\n{}services:\n- {{ name: http, vip: web, port: 80, pool: web, forwarding: nat, probe: false }}\n",
        pool("web", &[RS_1.1], 80)
    );
    set_forward_rules(&fleet, STATEFUL);
    apply(&fleet, "", services.clone());
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    fleet.wait_for_status("it warns without a run of doctor", Duration::from_secs(60), |status| {
        status.all_warnings().contains(WARNING)
    });
    assert_served(&fleet, &format!("iifname eth0 ip saddr {} accept", RS_1.1), true);
    assert_served(&fleet, STATEFUL, false);

    apply(&fleet, ", ipvs: { sysctls: { values: [{ name: conntrack, value: 1 }] } }", services);
    assert_served(&fleet, STATEFUL, true);
}
