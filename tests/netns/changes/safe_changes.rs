//! Safeguards for risky changes: outage warnings, confirmation and automatic rollback.

use std::net::TcpListener;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, Topology};
use lvsmesh_tests::document::LVS_1;
use lvsmesh_tests::eventually;

#[test]
fn plan_starts_with_outage_warning() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let ctl = cluster.ctl(LVS_1.0);
    let file = cluster.lab.root_directory().join("next.yaml");
    std::fs::write(&file, cluster.document().to_yaml().replace("eth2", "eth9"))
        .expect("the lab's directory is writable");
    let plan = ctl.run(&["plan", "-f", &file.display().to_string()]).out;
    assert!(plan.starts_with("OUTAGE after this change: VIP group second ("), "{plan}");
}

#[test]
fn unhealthy_server_stays_down_when_its_cli_created_pool_is_renamed() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let ctl = cluster.ctl(LVS_1.0);
    let run = |line: &str| ctl.run(&line.split('|').collect::<Vec<_>>()).expect_success();
    let _listener =
        cluster.lab.node(LVS_1.0).namespace.run_inside(|| TcpListener::bind((LVS_1.1, 8080)));
    let check = "check={kind: tcp,interval: 500ms,delay_before_retry: 3s,fall: 3}";
    run(&format!("pool|add|api|{check}|real_servers=[{{address: {},port: 8080}}]", LVS_1.1));
    let added = run("realserver|add|192.168.3.4|--pool|api");
    assert!(added.contains("192.168.3.4:8080"), "{added}");
    assert!(run("get|pools|api").contains("retries: 2"));

    let wait_for_down_event = |pool: &str| {
        let event = format!("192.168.3.4:8080 of pool {pool} is down");
        eventually(&event, Duration::from_secs(30), || {
            run("events").lines().find(|line| line.contains(&event)).map(str::to_owned)
        })
    };
    wait_for_down_event("api");
    let renamed = run("get").replace("name: api", "name: renamed");
    let _applied = ctl.apply(&renamed, &[]).expect_success();
    wait_for_down_event("renamed");
    let probes =
        cluster.agents[LVS_1.0].read_log().matches("real server is down pool=renamed").count();
    assert_eq!(probes, 0, "it did not have to fail its probes again");
    run("pool|remove|renamed|--yes");
    let hint = ctl.run(&["service", "list"]).err;
    assert!(hint.contains("use `lvsctl get services`"), "{hint}");
}

#[test]
fn ca_rotation_keeps_the_callers_login_and_lists_the_invalidated_logins() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let (root, home) = (cluster.ctl(LVS_1.0), cluster.lab.directory("home"));
    let login_path = |name: &str| home.join(format!("{name}.login")).display().to_string();
    for name in ["ann", "bob"] {
        let _made = root
            .run(&["operator", "create", name, "--role", "admin", "-f", &login_path(name)])
            .expect_success();
    }
    let run = |arguments: &[&str]| {
        let mut command = std::process::Command::new(lvsmesh_tests::process::binary_path("lvsctl"));
        command.args(arguments).env("HOME", &home);
        let output =
            cluster.lab.node(LVS_1.0).namespace.run_inside(|| command.output()).expect("it runs");
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{arguments:?}: {printed}");
        printed
    };
    run(&["login", &login_path("ann")]);
    let rotated = run(&["ca", "rotate", "--yes", "--wait"]);
    assert!(rotated.contains("logins will stop working") && rotated.contains("bob"), "{rotated}");
    let operators = run(&["operator", "list"]);
    assert!(operators.contains("ann") && !operators.contains("bob"), "{operators}");
}

#[test]
fn unconfirmed_ip_rule_is_rolled_back_when_it_cuts_the_holder_off() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let ctl = cluster.ctl(LVS_1.0);
    let routes = "routes=[{to: 0.0.0.0/0, via: 10.0.0.2, table: 10}]";
    let rules = "rules=[{priority: 100, from: 10.0.0.0/24, table: 10}]";
    let unconfirmed = ctl.run(&["vip", "set", "web", routes, rules, "--confirm-within", "10s"]);
    assert!(
        unconfirmed.code == 0 && format!("{unconfirmed:?}").contains("can cut the holder off"),
        "{unconfirmed:?}"
    );
    cluster.wait_for_status(LVS_1.0, "it is cut off", |status| !status.quorum);
    cluster.wait_for_status(LVS_1.0, "the log rolls back", |status| {
        status.nodes.iter().all(|node| node.revision == 3)
    });
    assert!(!ctl.run(&["get"]).expect_success().contains("rules"));
    cluster.lab.run_on(LVS_1.0, "! ip rule | grep -q 'lookup 10'");
}
