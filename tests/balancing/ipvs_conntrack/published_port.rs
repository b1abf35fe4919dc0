//! A container's published port on a director, with the rules that Docker writes.

use lvsmesh_tests::Fleet;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::Options;

use super::{apply, connect, dual_stack_lab, pool, serve_tcp, shell, wait_for};

#[test]
fn rule_that_takes_a_services_clients_is_named_by_status_doctor_and_probe() {
    let lab = dual_stack_lab();
    serve_tcp(lab.node(RS_1.0), 80);
    serve_tcp(lab.node(LVS_1.0), 8080);
    lab.run_on(
        LVS_1.0,
        &format!(
            "iptables -t nat -N DOCKER
             iptables -t nat -A PREROUTING -m addrtype --dst-type LOCAL -j DOCKER
             iptables -t nat -A DOCKER ! -i docker0 -p tcp --dport 80 -j DNAT --to-destination {}:8080",
            LVS_1.1
        ),
    );
    let fleet = Fleet::start_on(lab, &Options { without_witness: true, ..Options::default() });
    let output = |line: &str| fleet.ctl.run(&line.split(' ').collect::<Vec<_>>()).out;
    apply(&fleet, "", String::new());
    assert!(!output("--timeout 60s doctor lvs-1").contains("DNAT"), "a floating IP is fine");

    let service = "services: [{ name: http, vip: web, port: 80, pool: http }]";
    apply(&fleet, "", format!("pools:\n{}{service}", pool("http", &[RS_1.1], 80)));
    for command in ["status", "--timeout 60s doctor lvs-1", "--timeout 60s probe http"] {
        wait_for(&fleet, command, || {
            let text = output(command);
            if text.contains("a DNAT rule") { Ok(()) } else { Err(text) }
        });
    }
    assert!(connect(&fleet, (VIP, 80).into()).unwrap().0.starts_with(LVS_1.0));
}

#[test]
fn rule_takes_a_marked_port_from_ipvs_only_if_its_target_is_not_local() {
    let lab = dual_stack_lab();
    serve_tcp(lab.node(RS_1.0), 80);
    // This machine stands for the container.
    serve_tcp(lab.node(LVS_2.0), 8443);
    lab.run_on(
        LVS_1.0,
        &format!(
            "sysctl -qw net.ipv4.ip_forward=1
             nft add table ip docker
             nft add chain ip docker out '{{ type nat hook postrouting priority 100; }}'
             nft add rule ip docker out tcp dport 8443 masquerade
             iptables -t nat -A PREROUTING -p tcp -d {VIP} --dport 80 -j DNAT --to-destination {}:80",
            LVS_1.1
        ),
    );
    let fleet = Fleet::start_on(lab, &Options { without_witness: true, ..Options::default() });
    let service = "services: [{ name: web, vip: web, fwmark: 1, ports: [80, 443], pool: web }]";
    let pool =
        format!("{{ name: web, check: none, real_servers: [{{ address: {}, port: 0 }}] }}", RS_1.1);
    apply(&fleet, "", format!("pools: [{pool}]\n{service}"));
    let doctor = || fleet.ctl.run(&["--timeout", "60s", "doctor", "lvs-1"]).out;
    assert!(!doctor().contains("DNAT"));
    wait_for(&fleet, "IPVS gets the locally translated port", || {
        let _attempt = connect(&fleet, (VIP, 80).into());
        let connections = shell(&fleet, LVS_1.0, "ipvsadm -Lnc");
        if connections.contains(&format!("{}:80", LVS_1.1)) { Ok(()) } else { Err(connections) }
    });

    let publish = "iptables -t nat -A PREROUTING -p tcp --dport 443 -j DNAT --to-destination";
    fleet.lab.run_on(LVS_1.0, &format!("{publish} {}:8443", LVS_2.1));
    assert!(connect(&fleet, (VIP, 443).into()).unwrap().0.starts_with(LVS_2.0));
    assert!(doctor().contains("a DNAT rule"));
}
