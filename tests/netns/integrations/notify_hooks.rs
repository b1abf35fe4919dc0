//! `notify.command`: each director's notify hook gets the same calls as keepalived's would.

use std::fs::OpenOptions;
use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::document::{Document, LVS_1, LVS_2};
use lvsmesh_tests::timing;
use lvsmesh_tests::{Fleet, eventually};
use nix::libc::O_NONBLOCK;
use nix::sys::signal::Signal;

/// Restarts an agent with a slow notify hook that appends its arguments to a file. Returns the file's path.
fn install_notify_hook(fleet: &mut Fleet, name: &str, extra_config: &str) -> PathBuf {
    let calls_file = fleet.agent(name).directory().join("heard");
    let script = format!("sleep 0.2; echo \"$*\" >>'{}'", calls_file.display());
    fleet.agent_mut(name).stop_with(Signal::SIGTERM);
    let file = OpenOptions::new().append(true).open(fleet.agent(name).config_path());
    let section = format!(
        "\n[notify]\ncommand = [\"/bin/sh\", \"-c\", {script:?}, \"script\"]\n{extra_config}"
    );
    file.and_then(|mut file| file.write_all(section.as_bytes())).expect("the file can be written");
    fleet.agent_mut(name).start();
    calls_file
}

fn wait_for_instance_states(file: &Path, states: &[&str]) {
    let expected: Vec<String> =
        states.iter().map(|state| format!("INSTANCE web {state} 200")).collect();
    wait_for_lines(file, "INSTANCE", &expected);
}

/// Waits until the lines of `file` that start with `prefix` equal `expected`.
fn wait_for_lines(file: &Path, prefix: &str, expected: &[String]) {
    eventually(&format!("{expected:?}"), Duration::from_secs(20), || {
        let contents = std::fs::read_to_string(file).unwrap_or_default();
        let lines = contents.lines().filter(|line| line.starts_with(prefix));
        lines.eq(expected.iter().map(String::as_str)).then_some(())
    });
}

#[test]
fn notify_hook_receives_each_state_change_in_order() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let second = install_notify_hook(&mut fleet, LVS_2.0, "");
    wait_for_instance_states(&second, &["BACKUP"]);
    eventually("the standby can take over", Duration::from_secs(20), || {
        (fleet.ctl.run(&["node", "can-stop", LVS_1.0]).code == 0).then_some(())
    });
    let first = install_notify_hook(&mut fleet, LVS_1.0, "");
    wait_for_instance_states(&second, &["BACKUP", "MASTER"]);
    wait_for_instance_states(&first, &["BACKUP"]);
    let _moved = fleet.ctl.run(&["failover", "--to", LVS_1.0]).expect_success();
    wait_for_instance_states(&first, &["BACKUP", "MASTER"]);
    wait_for_instance_states(&second, &["BACKUP", "MASTER", "BACKUP"]);
    fleet.agent_mut(LVS_1.0).stop_with(Signal::SIGTERM);
    let calls = std::fs::read_to_string(&first).unwrap();
    assert_eq!(
        calls.lines().last(),
        Some("INSTANCE web STOP 200"),
        "before the agent ends:\n{calls}"
    );
}

/// Reads the buffered contents of a named pipe without blocking.
fn read_fifo(pipe: &Path) -> String {
    let mut options = OpenOptions::new();
    let mut pipe = options.read(true).custom_flags(O_NONBLOCK).open(pipe).expect("it is there");
    let mut text = [0; 65536];
    let length = pipe.read(&mut text).unwrap_or_default();
    String::from_utf8_lossy(&text[..length]).into_owned()
}

#[test]
fn hook_and_fifo_receive_pool_and_real_server_changes_when_enabled() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let fifo = fleet.agent(LVS_2.0).directory().join("fifo");
    let extra_config = format!("pools = true\nreal_servers = true\nfifo = {fifo:?}\n");
    let calls_file = install_notify_hook(&mut fleet, LVS_2.0, &extra_config);
    // Nothing listens on this real server's port.
    let document_with_check = |check: &str| {
        let pools_and_services = format!(
            "pools: [{{ name: web, real_servers: [{{ address: 192.168.3.10, port: 81 }}]{check} }}]\n\
             services: [{{ name: web, vip: web, port: 80, forwarding: nat, pool: web }}]\n"
        );
        Document { pools_and_services, ..Document::vip_only() }
    };
    // Check only `VS` lines. Without IPVS this director becomes ineligible, which calls the hook too.
    let wait_for_service_states = |states: &[&str]| {
        let lines = states.iter().map(|state| format!("VS [192.168.3.100]:tcp:80 {state}"));
        wait_for_lines(&calls_file, "VS", &lines.collect::<Vec<_>>());
    };
    fleet.apply(&document_with_check(", check: none"));
    wait_for_service_states(&["UP"]);
    fleet.apply(&document_with_check(", check: { kind: tcp, interval: 500ms, retries: 0 }"));
    wait_for_service_states(&["UP", "DOWN"]);
    let real_server =
        |keyword| format!("RS [192.168.3.10]:tcp:81 [192.168.3.100]:tcp:80 {keyword}");
    wait_for_lines(&calls_file, "RS", &["DOWN"].map(real_server));
    fleet.apply(&document_with_check(", check: none"));
    wait_for_service_states(&["UP", "DOWN", "UP"]);
    wait_for_lines(&calls_file, "RS", &["DOWN", "UP"].map(real_server));
    fleet.apply(&Document::vip_only());
    wait_for_service_states(&["UP", "DOWN", "UP", "DOWN"]);
    let mut lines = String::new();
    eventually("the pipe has the same", Duration::from_secs(20), || {
        lines += &read_fifo(&fifo);
        let lines_with = |keyword| lines.lines().filter(move |line| line.starts_with(keyword));
        let changes = lines_with("VS").map(|line| line.rsplit(' ').next().unwrap_or_default());
        let matches = changes.eq(["UP", "DOWN", "UP", "DOWN"]);
        (matches && lines_with("RS").eq(["DOWN", "UP"].map(real_server))).then_some(())
    });
    assert!(lines.starts_with("INSTANCE \"web\" "), "{lines}");
}

#[test]
fn stopping_agent_reports_only_the_services_in_down_at_stop_as_down() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let service = "[192.168.3.100]:tcp:80";
    let extra_config = format!("pools = true\nreal_servers = true\ndown_at_stop = [{service:?}]\n");
    let calls_file = install_notify_hook(&mut fleet, LVS_2.0, &extra_config);
    let pools_and_services =
        "pools: [{ name: web, check: none, real_servers: [{ address: 192.168.3.10, port: 81 }] }]\n\
         services: [{ name: web, vip: web, port: 80, forwarding: nat, pool: web }, \
         { name: other, vip: web, port: 81, forwarding: nat, pool: web }]\n"
            .to_owned();
    fleet.apply(&Document { pools_and_services, ..Document::vip_only() });
    let up = [80, 81].map(|port| format!("VS [192.168.3.100]:tcp:{port} UP"));
    wait_for_lines(&calls_file, "VS", &up);
    fleet.agent_mut(LVS_2.0).stop_with(Signal::SIGTERM);
    let calls = std::fs::read_to_string(&calls_file).unwrap();
    let down: Vec<&str> = calls.lines().filter(|line| line.ends_with("DOWN")).collect();
    let expected =
        [format!("VS {service} DOWN"), format!("RS [192.168.3.10]:tcp:81 {service} DOWN")];
    assert_eq!(down, expected, "{calls}");
}

#[test]
fn notify_hook_sees_vip_and_routes_only_as_master_across_restarts_and_a_partition() {
    let mut cluster =
        Cluster::allowing_double_answers(Software::Lvsmesh("auto"), timing::profile());
    cluster.boot(Topology::Pair);
    let routes = "\n    routes: [{ to: 198.18.0.0/24, via: 192.168.3.1 }]".to_owned();
    let document = Document { attach: "address", extra_vip_keys: routes, ..cluster.document() };
    let _applied = cluster.ctl(LVS_1.0).apply(&document.to_yaml(), &[]).expect_success();
    let calls = cluster.lab.directory(LVS_1.0).join("calls");
    let present = "$( (ip route; ip address) | grep -c -e 198.18.0 -e 192.168.3.100/)";
    let script = format!("echo $2 $3 {present} >>{}", calls.display());
    cluster.agents[LVS_1.0]
        .append_config(&format!("[notify]\ncommand = ['/bin/sh', '-c', {script:?}, 'script']\n"));
    let wait_for_calls = |count: usize| {
        wait_for_lines(
            &calls,
            "web",
            &["web BACKUP 0", "web MASTER 2", "web MASTER 2", "web BACKUP 0"].map(String::from)
                [..count],
        );
    };
    cluster.restart_with_prelude(LVS_1.0, "");
    wait_for_calls(1);
    cluster.converge_on_first_director();
    wait_for_calls(2);
    for _ in 0..3 {
        cluster.stop(LVS_2.0);
        cluster.wait_for_status(LVS_1.0, "the lease has expired", |status| {
            status.vips[0].authority == "sticky"
        });
        cluster.start(LVS_2.0);
        cluster.wait_for_status(LVS_1.0, "the lease is back", |status| {
            status.vips[0].authority == "lease"
        });
    }
    wait_for_calls(2);

    // Both directors reach the gateway, but not each other.
    let ports = format!(
        "{{ {}, {} }}",
        cluster.lab.node(LVS_1.0).switch_port_index,
        cluster.lab.node(LVS_2.0).switch_port_index
    );
    let chain = format!(
        "chain forward {{ type filter hook forward priority 0; iif {ports} oif {ports} drop; }}"
    );
    cluster.lab.run_on_switch(&format!(
        "ip link set br-eth1 down; echo 'table bridge split {{ {chain}; }}' | nft -f -"
    ));
    cluster.wait_for_status(LVS_2.0, "both hold", |status| status.vips[0].holder == LVS_2.0);
    cluster.lab.run_on_switch("nft delete table bridge split");
    wait_for_calls(3);
    cluster.lab.run_on_switch("ip link set br-eth1 up");
    cluster.ctl(LVS_1.0).fail_over(&["--to", "lvs-2"]);
    wait_for_calls(4);
}
