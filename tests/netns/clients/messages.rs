//! Errors and warnings name their cause, and nothing raises a false alarm.

use std::process::Command;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, RS_2, Topology};
use lvsmesh_tests::document::{Document, LVS_1, RS_1};
use lvsmesh_tests::process::binary_path;
use lvsmesh_tests::timing;

const DH_SERVICE: &str = "
pools: [{ name: web, check: none, real_servers: [{ address: 192.168.3.7, port: 80 }, { address: 192.168.3.8, port: 80 }] }]
services: [{ name: web, vip: web, port: 80, scheduler: dh, pool: web }]";

const CONSUL_SERVICE: &str = "
pools: [{ name: web, discovery: { consul: { service: web } } }]
services: [{ name: web, vip: web, port: 80, pool: web }]";

#[test]
fn errors_and_warnings_name_their_cause() {
    let cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    let (ctl, home) = (cluster.ctl(LVS_1.0), cluster.lab.directory("home"));
    let write = |name: &str, bytes: &[u8]| {
        std::fs::write(home.join(name), bytes).unwrap();
        home.join(name).display().to_string()
    };
    let assert_prints = |arguments: &[&str], expected: &str| {
        let run = ctl.run(arguments);
        assert!(format!("{}{}", run.out, run.err).contains(expected), "{arguments:?}: {run:?}");
    };
    let document = |rest: &str| Document { pools_and_services: rest.into(), ..cluster.document() };

    assert_prints(&["operator", "create", "ann", "--role", "admin", "--for", "367d"], "--for");
    let hashed = write("hashed.yaml", document(DH_SERVICE).to_yaml().as_bytes());
    assert_prints(&["apply", "-f", &hashed, "--confirm-within", "169h"], "--confirm-within");
    let discovered = Document {
        extra_fleet_keys: ", publish: [{ consul: {} }]".into(),
        ..document(CONSUL_SERVICE)
    };
    assert_prints(
        &["lint", "-f", &write("found.yaml", discovered.to_yaml().as_bytes())],
        "bypass the director",
    );
    let header = format!("{{ name: a, value: {} }},", "x".repeat(1000)).repeat(16);
    let pool = |n| {
        format!(
            "  - {{ name: p{n}, real_servers: [{{ address: 192.168.3.7, port: 80 }}], check: {{ kind: http, headers: {} }} }}\n",
            if n == 0 { format!("&h [{header}]") } else { "*h".into() }
        )
    };
    let large = document(&format!("pools:\n{}", (0..530).map(pool).collect::<String>()));
    assert_prints(
        &["lint", "-f", &write("large.yaml", large.to_yaml().as_bytes())],
        "agents accept up to 8 MiB",
    );

    let run = |name: &str, arguments: &[&str]| {
        let mut command = Command::new(binary_path(name));
        command.args(arguments).env("HOME", &home);
        let output = cluster.lab.node(LVS_1.0).namespace.run_inside(|| command.output()).unwrap();
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let empty = write("empty.pem", b"");
    let printed = run(
        "lvsctl",
        &[
            "status",
            "--endpoint",
            "10.0.0.101:7400",
            "--ca",
            &empty,
            "--cert",
            &empty,
            "--key",
            &empty,
        ],
    );
    assert!(printed.contains("empty.pem"), "{printed}");

    // A real server's agent does not forward changes.
    let login = home.join("ann").display().to_string();
    let _made =
        ctl.run(&["operator", "create", "ann", "--role", "admin", "-f", &login]).expect_success();
    run("lvsctl", &["login", &login]);
    for (agent, answer) in [("10.0.0.101:7400", "yes"), ("10.0.0.3:7400", "no")] {
        let printed = run("lvsctl", &["auth", "can-i", "apply", "--endpoint", agent]);
        assert!(printed.starts_with(answer), "{agent} of {}: {printed}", RS_1.0);
    }

    let latin1_config = write(
        "agent.toml",
        &[b"# M\xfcnchen\n", format!("data_dir = '{}/data'\n", home.display()).as_bytes()].concat(),
    );
    let printed = run(
        "lvs-agent",
        &[
            "init",
            "--fleet",
            "other",
            "--name",
            "a",
            "--address",
            "10.0.0.101",
            "--config",
            &latin1_config,
        ],
    );
    assert!(printed.contains("fleet created"), "{printed}");

    let _applied = ctl.run(&["apply", "-f", &hashed]);
    assert_prints(&["drain", "192.168.3.7"], "dh scheduler refuses new clients");
}

#[test]
fn node_that_has_not_started_yet_raises_no_unreachable_event() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.run_join_command(RS_2.0);
    timing::assert_no_fault_for("no event", Duration::from_secs(6), || {
        Some(cluster.ctl(LVS_1.0).run(&["events"]).out)
            .filter(|all| all.contains("rs-2 is unreachable"))
    });
}
