//! `lvsctl doctor` finds each injected fault, and reports nothing on a healthy fleet.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::net::{IpAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::ctl::CtlOutput;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::netns::Namespace;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::{Lab, eventually, link};
use nix::sys::signal::Signal;
use serde::Deserialize;

const PEER: (&str, std::net::Ipv4Addr) = ("peer", std::net::Ipv4Addr::new(192, 168, 3, 104));

#[derive(Debug, Deserialize)]
struct DoctorReport {
    nodes: Vec<Node>,
}

#[derive(Debug, Deserialize)]
struct Node {
    node: String,
    findings: Vec<Finding>,
}

#[derive(Debug, Deserialize)]
struct Finding {
    name: String,
    /// Description of the problem.
    what: String,
    remedy: String,
}

/// Returns `NODE NAME` for each finding, except `fsync`, which a busy disk on the test host can trigger.
fn parse_findings(run: &CtlOutput) -> BTreeSet<String> {
    let report: DoctorReport = serde_json::from_str(&run.out)
        .unwrap_or_else(|error| panic!("{error}: {}{}", run.out, run.err));
    let mut names = BTreeSet::new();
    for Node { node, findings } in report.nodes {
        for Finding { name, what, remedy } in findings {
            assert!(!what.is_empty() && !remedy.is_empty(), "{name}: {what}; {remedy}");
            if name != "fsync" {
                names.insert(format!("{node} {name}"));
            }
        }
    }
    names
}

fn to_set(lines: &[String]) -> BTreeSet<String> {
    lines.iter().cloned().collect()
}

/// Waits until `doctor --all` reports exactly the `expected` findings.
fn wait_for_findings(fleet: &Fleet, description: &str, expected: &BTreeSet<String>) {
    let mut last = BTreeSet::new();
    let matched = lvsmesh_tests::timing::poll_until(Duration::from_secs(30), || {
        last = parse_findings(&fleet.ctl.run(&["doctor", "--all", "-o", "json"]));
        (last == *expected).then_some(())
    });
    assert!(matched.is_some(), "{description}: expected {expected:#?}, found {last:#?}");
}

fn run_shell(namespace: &Namespace, script: &str) {
    let output = namespace.run_inside(|| Command::new("sh").args(["-euc", script]).output());
    let output = output.expect("there is a shell");
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn doctor_finds_each_injected_fault_in_a_fleet() {
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, CLIENT, PEER]);
    let mut fleet = Fleet::start_on(lab, &Options::default());
    fleet.apply(&Document::vip_only());
    fleet.wait_until_held_by(LVS_1.0);
    let _revision = fleet.wait_until_converged();
    wait_for_findings(&fleet, "a healthy fleet", &BTreeSet::new());
    let unknown = fleet.ctl.run(&["doctor", "lvs-9"]);
    assert_eq!(unknown.code, 4, "{}", unknown.err);

    // Conflicts: a foreign copy of the VIP, another VRRP daemon on a director, and a neighbour with the same VRID.
    let (director, real_server) = (fleet.lab.node(LVS_2.0), fleet.lab.node(RS_1.0));
    link::add_address(&director.namespace, "eth0", VIP);
    let other_vip: IpAddr = [192, 168, 3, 200].into();
    let local_instance = Instance { vrid: 60, ..Instance::backup(2, "1", &[other_vip]) };
    let local_keepalived = Keepalived::start(&fleet.lab, director, &[local_instance]);
    // Advertise faster than the fleet. keepalived restarts its advert timer at each advert that it rejects, so at the
    // same interval it would never send.
    let neighbour_instance = Instance::backup(3, "0.6", &[other_vip]);
    let neighbour = Keepalived::start(&fleet.lab, fleet.lab.node(PEER.0), &[neighbour_instance]);
    // A certificate that was not renewed.
    let _expiring = fleet.ca.issue_node_with_lifetime(
        &fleet.lab.directory(RS_1.0),
        RS_1.0,
        Duration::from_hours(25),
    );
    fleet.agent(RS_1.0).process().signal(Signal::SIGHUP);
    let mut expected = to_set(&[
        format!("{} vip", LVS_2.0),
        format!("{} vrrp", LVS_2.0),
        format!("{} vrid", LVS_2.0),
        format!("{} vrid", LVS_1.0),
        format!("{} redundancy", LVS_1.0),
        format!("{} certificate", RS_1.0),
    ]);
    wait_for_findings(&fleet, "others that are in the way", &expected);
    let single_node =
        eventually("one node's findings are counted", Duration::from_secs(30), || {
            Some(fleet.ctl.run(&["doctor", LVS_2.0]))
                .filter(|single_node| single_node.out.ends_with("lvs-2: 1 fault, 2 warnings\n"))
        });
    assert_eq!(single_node.code, 3, "{}", single_node.err);
    let message = format!("another program on this machine has {VIP} on eth0");
    assert!(
        single_node.out.contains(&message) && single_node.out.contains("keepalived (process"),
        "{}",
        single_node.out
    );
    drop((local_keepalived, neighbour));
    link::delete_address(&director.namespace, "eth0", VIP);

    // Faults that matter with a service: missing IPVS, the return route to clients, and a script that changes sysctls.
    fleet.apply(&Document::reference("0s"));
    run_shell(
        &real_server.namespace,
        "ip link add out type veth peer name end; ip link set out up; ip link set end up; ip address add 10.9.0.2/24 dev out; ip route add default via 10.9.0.1
         echo 1 >/proc/sys/net/ipv4/conf/eth0/rp_filter",
    );
    eventually("the real server is set up", Duration::from_secs(20), || {
        link::has_address(&real_server.namespace, "lo", VIP).then_some(())
    });
    run_shell(&real_server.namespace, "sleep 1.5; echo 0 >/proc/sys/net/ipv4/conf/all/arp_ignore");
    expected = to_set(&[
        format!("{} rp-filter", RS_1.0),
        format!("{} drift", RS_1.0),
        format!("{} certificate", RS_1.0),
    ]);
    if !Lab::has_ipvs() {
        expected.extend([LVS_1, LVS_2].map(|(name, _)| format!("{name} module")));
    }
    wait_for_findings(&fleet, "what a service needs", &expected);

    fleet.agent_mut(RS_1.0).stop_with(Signal::SIGTERM);
    expected.retain(|line| !line.starts_with(RS_1.0));
    expected.insert(format!("{} unreachable", RS_1.0));
    expected.extend(Lab::has_ipvs().then(|| format!("{} redundancy", LVS_1.0)));
    wait_for_findings(&fleet, "a node that is silent is a line like the others", &expected);
}

/// Runs `script` in a private mount namespace, with `$LVSCTL` and `$CONFIG` set.
fn run_local_script(namespace: &Namespace, config: &Path, script: &str) -> CtlOutput {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-euc", script]);
    command.env("CONFIG", config).env("LVSCTL", binary_path("lvsctl"));
    let output = namespace.run_inside(|| command.output()).expect("util-linux is there");
    CtlOutput {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

#[test]
fn local_doctor_works_without_an_agent_or_a_fleet() {
    const DOCTOR_COMMAND: &str = "exec $LVSCTL doctor --local --config $CONFIG -o json";

    let lab = Lab::new(&[RS_1]);
    let node = lab.node(RS_1.0);
    let settings = Settings {
        roles: vec!["realserver"],
        tls: None,
        timing_profile: "default".to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let agent = Agent::new(&lab, node, &settings);
    let config = agent.config_path();
    let name = |check: &str| format!("{} {check}", RS_1.0);
    let healthy = run_local_script(&node.namespace, &config, DOCTOR_COMMAND);
    assert_eq!(parse_findings(&healthy), BTreeSet::new(), "{}", healthy.err);

    let port_blocker = node.namespace.run_inside(|| TcpListener::bind("0.0.0.0:7400")).unwrap();
    let broken = format!(
        "mkdir -p {data}; mount -t tmpfs -o size=16m tmpfs {data}
         mount -t tmpfs tmpfs /etc/sysctl.d
         echo 'net.ipv4.conf.all.arp_ignore = 0' >/etc/sysctl.d/60-other.conf
         ulimit -n 512
         exec setpriv --bounding-set -net_admin,-sys_nice $LVSCTL doctor --local --config $CONFIG",
        data = agent.data_directory().display()
    );
    let run = run_local_script(&node.namespace, &config, &format!("{broken} -o json"));
    let checks = ["capabilities", "port", "sysctl", "space", "open-files", "priority"];
    assert_eq!((parse_findings(&run), run.code), (checks.map(name).into(), 3), "{}", run.err);
    let run = run_local_script(&node.namespace, &config, &broken);
    let process = format!("(process {})", std::process::id());
    for part in [&process, "/etc/sysctl.d/60-other.conf:1 sets", "rs-1: 3 faults, 3 warnings\n"] {
        assert!(run.out.contains(part), "{part}: {}{}", run.out, run.err);
    }
    drop(port_blocker);

    // `doctor` gives the same hint as the agent when it refuses to start.
    let text = std::fs::read_to_string(&config).unwrap();
    std::fs::write(&config, text.replace("[beat]", "[beet]")).unwrap();
    let run = run_local_script(&node.namespace, &config, DOCTOR_COMMAND);
    assert!(parse_findings(&run).contains("this configuration"), "{}", run.out);
    let refused = String::from_utf8(agent.run_subcommand(&["run"]).stderr).unwrap();
    let hint = refused.split("hint: ").nth(1).unwrap_or_default().trim().to_owned();
    assert!(!hint.is_empty() && run.out.contains(&hint), "{refused}\n{}", run.out);

    // A future director, which has no configuration file yet. The default directories may belong to a real node.
    let director =
        "for it in /var/lib/lvsmesh /run/lvsmesh; do [ ! -d $it ] || mount -t tmpfs tmpfs $it; done
         exec $LVSCTL doctor --local --config $CONFIG.none --roles director -o json";
    let run = run_local_script(&node.namespace, &config, director);
    let module = parse_findings(&run).iter().any(|line| line.ends_with(" module"));
    assert_eq!(module, !Lab::has_ipvs(), "{}{}", run.out, run.err);
}

/// These faults need programs that no other test uses, or a fault on only one of the directors.
#[test]
fn doctor_finds_clock_skew_slow_disk_and_missing_capabilities() {
    const LOCAL: &str = "$LVSCTL doctor --local --config $CONFIG || true";
    let mut fleet = Fleet::start();
    // Without a document directors are expected to have IPVS.
    fleet.apply(&Document::vip_only());
    // Run the agent ten minutes ahead, and without the capabilities to load the egress filter.
    let directory = fleet.lab.directory("ahead");
    let wrapper = directory.join("lvs-agent");
    let script = format!(
        "#!/bin/sh\nexport LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketimeMT.so.1) FAKETIME=+600 FAKETIME_DONT_FAKE_MONOTONIC=1\n\
         exec setpriv --bounding-set -bpf,-sys_admin {} \"$@\"\n",
        binary_path("lvs-agent").display()
    );
    std::fs::write(&wrapper, script).unwrap();
    std::fs::set_permissions(&wrapper, Permissions::from_mode(0o755)).unwrap();
    let agent = fleet.agent_mut(LVS_2.0);
    agent.stop_with(Signal::SIGTERM);
    agent.set_release(Some(&directory));
    agent.start();
    let ahead = ["clock", "gate"].map(|check| format!("{} {check}", LVS_2.0));
    wait_for_findings(&fleet, "a clock that is ahead, and no gate", &to_set(&ahead));

    let namespaces = [LVS_1, LVS_2].map(|(name, _)| fleet.lab.node(name).namespace.clone());
    for (namespace, host) in namespaces.iter().zip(11..) {
        let link = "ip link add spare type veth peer name other; ip link set spare up; ip link set other up";
        run_shell(namespace, &format!("{link}; ip address add 10.8.0.{host}/24 dev spare"));
    }
    let vips = "  - { name: more, addresses: [10.8.0.1], interface: spare, vrrp: { vrid: 77 } }\n";
    fleet.apply(&Document { extra_vip_groups: vips.to_owned(), ..Document::vip_only() });
    let _moved = fleet.ctl.run(&["failover", "--to", LVS_2.0]).expect_success();
    run_shell(&namespaces[0], "ip link set other down");
    let expected = [(LVS_1, "interface"), (LVS_2, "clock"), (LVS_2, "gate"), (LVS_2, "redundancy")]
        .map(|((name, _), check)| format!("{name} {check}"));
    wait_for_findings(&fleet, "a link without a carrier", &to_set(&expected));

    let config = fleet.agent(LVS_1.0).config_path();
    let slow = "strace -f -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_enter=300000";
    let run = run_local_script(&namespaces[0], &config, &format!("{slow} {LOCAL}"));
    let line = run.out.lines().find(|line| line.contains("[fsync]"));
    let ms =
        line.and_then(|line| line.split_once(" takes ")?.1.split(' ').next()?.parse::<u32>().ok());
    assert!(ms >= Some(300), "{}{}", run.out, run.err);
    let other_config = config.with_extension("elsewhere");
    let text = std::fs::read_to_string(&config).unwrap();
    let text = text.replace("run_dir = ", "run_dir = \"/usr/share\" # ");
    std::fs::write(&other_config, text).unwrap();
    let run = run_local_script(&namespaces[0], &other_config, LOCAL);
    assert!(run.out.contains("[run-dir]"), "{}{}", run.out, run.err);
}

#[test]
fn doctor_has_a_finding_where_the_status_names_it() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let file = ctl.directory.join("targets.json");
    std::fs::write(&file, r#"[{"targets": ["10.0.0.1:80"], "colour": "red"}]"#).unwrap();
    let source = format!("discovery.file.path={}", file.display());
    let _added = ctl.run(&["pool", "add", "api", "check=none", &source]).expect_success();
    cluster.wait_for_output(LVS_1.0, "status", 3, "lvsctl doctor lvs-");
    cluster.wait_for_output(LVS_1.0, "doctor --all", 3, "ignored in the discovery result");
}

#[test]
fn renaming_a_group_is_not_drift_but_removing_its_address_is() {
    let cluster = Cluster::start_fleet("strict", Topology::Pair);
    let ctl = cluster.ctl(LVS_1.0);
    let _set = ctl
        .run(&["vip", "set", "web", "attach=address", "--yes", "--wait", "ready"])
        .expect_success();
    let file = ctl.run(&["get"]).expect_success();
    for name in ["a", "b", "c", "d"] {
        let renamed = file.replace("name: web", &format!("name: {name}"));
        let _applied = ctl.apply(&renamed, &["--wait", "ready"]).expect_success();
    }
    let status = ctl.run(&["status"]).out;
    assert!(!status.contains("was removed from eth0"), "{status}");

    for (name, _) in [LVS_1, LVS_2] {
        run_shell(
            &cluster.lab.node(name).namespace,
            &format!("ip address flush dev eth0 to {VIP}/32"),
        );
    }
    cluster.wait_for_output(LVS_1.0, "doctor --all", 3, "was removed from eth0");
}
