//! The commands of the README and of the floating IP guide, on machines that have no IPv4 address.

use std::io::{Read as _, Write as _};
use std::net::{Ipv6Addr, TcpListener, TcpStream};

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP_V6};
use lvsmesh_tests::lab::ipv6_address;
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::reference::http_timeout;
use lvsmesh_tests::{Lab, eventually, timing};
use nix::sys::signal::Signal;

use super::{TIMEOUT, output_of, wait_until_answered_by};

/// Every machine also has a temporary address, which the kernel prefers as a source, and another program's VIP.
fn ipv6_only_lab() -> Lab {
    let lab = Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]);
    for (number, node) in lab.nodes().iter().enumerate() {
        let own = ipv6_address(node.address);
        let script = format!(
            "ip -4 address flush dev eth0; echo 2 >/proc/sys/net/ipv6/conf/eth0/use_tempaddr
             ip address change {own}/64 dev eth0 mngtmpaddr; ip address add fd00:3::9:{number}/128 dev eth0"
        );
        lab.run_on(&node.name, &script);
        assert!(output_of(&lab, &node.name, "ip address").contains("temporary"));
    }
    lab
}

/// Returns an agent whose `agent.toml` has neither addresses nor listeners.
fn agent_without_address(lab: &Lab, name: &str, roles: &[&'static str]) -> Agent {
    let settings = Settings {
        roles: roles.to_vec(),
        tls: None,
        timing_profile: timing::profile().to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let agent = Agent::new(lab, lab.node(name), &settings).with_own_ca();
    let config = std::fs::read_to_string(agent.config_path()).expect("it was just written");
    let lines: Vec<&str> = config.lines().filter(|line| !line.starts_with("addresses")).collect();
    std::fs::write(agent.config_path(), lines.join("\n")).expect("it was just written");
    agent
}

/// Runs `init` on the first machine, and the printed `join` commands on the others.
fn form_fleet(
    lab: &Lab,
    init_options: &[&str],
    machines: &[(&str, &[&'static str])],
) -> Vec<Agent> {
    let mut agents: Vec<Agent> =
        machines.iter().map(|(name, roles)| agent_without_address(lab, name, roles)).collect();
    let output = agents[0].run_subcommand(&[&["init", "--fleet", FLEET], init_options].concat());
    assert!(output.status.success(), "{output:?}");
    agents[0].start();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let commands: Vec<&str> =
        printed.lines().filter_map(|it| Some(&it[it.find("join fd00")?..])).collect();
    for (agent, (_, roles)) in agents.iter_mut().zip(machines).skip(1) {
        let command = commands[usize::from(!roles.contains(&"director"))];
        agent.run_subcommand_ok(&command.split_whitespace().take(4).collect::<Vec<_>>());
        agent.start();
    }
    for agent in &agents {
        let config = std::fs::read_to_string(agent.config_path()).expect("the agent has one");
        let own = ipv6_address(lab.node(&agent.name).address);
        assert!(config.contains(&format!("addresses = [\"{own}\"]")), "{config}");
    }
    agents
}

fn local_ctl(lab: &Lab, agent: &Agent) -> Lvsctl {
    Lvsctl {
        namespace: lab.node(&agent.name).namespace.clone(),
        endpoints: vec![agent.socket_endpoint()],
        identity: None,
        directory: lab.directory(&agent.name),
        otlp_endpoint: None,
        release_directory: None,
    }
}

fn apply_and_wait_until_healthy(ctl: &Lvsctl, document: &str) {
    let _applied = ctl.apply(document, &["--wait", "ready", "--timeout", "120s"]).expect_success();
    let status = || ctl.run(&["status"]);
    let is_healthy = timing::poll_until(TIMEOUT, || (status().code == 0).then_some(()));
    assert!(is_healthy.is_some(), "{:?}", status());
    ctl.fail_over(&["--to", LVS_1.0]);
}

#[test]
fn floating_ip_of_a_pair_survives_the_loss_of_its_holder() {
    let lab = ipv6_only_lab();
    let _echoes = [LVS_1.0, LVS_2.0].map(|name| Echo::dual_stack(lab.node(name)));
    let agents =
        form_fleet(&lab, &["--pair"], &[(LVS_1.0, &["director"]), (LVS_2.0, &["director"])]);
    let document = format!(
        "fleet: {{ name: {FLEET}, no_quorum: auto }}
vips: [{{ name: web, addresses: ['{VIP_V6}'], interface: eth0, attach: address, vrrp: {{ vrid: 51, version: 3 }} }}]"
    );
    apply_and_wait_until_healthy(&local_ctl(&lab, &agents[1]), &document);
    wait_until_answered_by(&lab, VIP_V6, LVS_1.0);
    lab.unplug(LVS_1.0);
    wait_until_answered_by(&lab, VIP_V6, LVS_2.0);
}

/// Answers each request with the machine's name.
fn serve_pages(lab: &Lab, name: &'static str) {
    let listener =
        lab.node(name).namespace.run_inside(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, 80)));
    let listener = listener.expect("the port is free");
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let _request = stream.read(&mut [0; 1024]);
            let _sent = stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{name}").as_bytes());
        }
    });
}

fn wait_for_page_of(lab: &Lab, name: &str) {
    let get = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect_timeout(&(VIP_V6, 80).into(), http_timeout())?;
        stream.set_read_timeout(Some(http_timeout()))?;
        stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        std::io::read_to_string(stream)
    };
    eventually(&format!("the page of {name} is served"), TIMEOUT, || {
        lab.node(CLIENT.0).namespace.run_inside(get).ok().filter(|page| page.ends_with(name))
    });
}

#[test]
fn ipvs_serves_pages_before_and_after_a_failover() {
    Lab::require_ipvs();
    let lab = ipv6_only_lab();
    let servers = [RS_1, LVS_2];
    servers.iter().for_each(|(name, _)| serve_pages(&lab, name));
    let machines: [(&str, &[&str]); 3] = [
        (LVS_1.0, &["director"]),
        (LVS_2.0, &["director", "realserver"]),
        (RS_1.0, &["realserver"]),
    ];
    let mut agents = form_fleet(&lab, &[], &machines);
    let [first, second] = servers.map(|(_, address)| ipv6_address(address));
    let document = format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: ['{VIP_V6}'], interface: eth0, vrrp: {{ vrid: 51, version: 3 }} }}]
pools:
  - name: web
    real_servers: [{{ address: '{first}', port: 80 }}, {{ address: '{second}', port: 80 }}]
    check: {{ kind: http, path: / }}
services: [{{ name: http, vip: web, port: 80, pool: web, scheduler: rr }}]"
    );
    apply_and_wait_until_healthy(&local_ctl(&lab, &agents[1]), &document);
    servers.iter().for_each(|(name, _)| wait_for_page_of(&lab, name));
    lab.unplug(LVS_1.0);
    let _status = agents[0].stop_with(Signal::SIGKILL);
    servers.iter().for_each(|(name, _)| wait_for_page_of(&lab, name));
}
