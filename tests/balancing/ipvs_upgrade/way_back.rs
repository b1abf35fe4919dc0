//! A fleet that has not finalized its upgrade can go back, whatever it has done with this release's commands.

use std::net::SocketAddr;
use std::path::Path;

use lvsmesh_core::version::OLDEST;
use lvsmesh_tests::agent::previous_release;
use lvsmesh_tests::cluster::RS_2;
use lvsmesh_tests::connections::{Connections, start_tcp_echo};
use lvsmesh_tests::ctl::Lvsctl;
use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::pki::CertificateFiles;
use lvsmesh_tests::shared_fleet::{SharedFleet, join};
use lvsmesh_tests::{Lab, eventually};
use nix::sys::signal::Signal;

use super::TIMEOUT;

const KEEPALIVED_CONF: &str = "vrrp_instance mail {
    interface eth0
    virtual_router_id 61
    virtual_ipaddress {
        192.168.3.110
    }
}
virtual_server 192.168.3.110 80 {
    lb_algo mh
    lb_kind DR
    protocol TCP
    real_server 192.168.3.3 80 {
    }
}
";

/// The commands whose output must be the same in both releases.
const LISTINGS: [&str; 4] =
    ["get", "history -n 200", "token list -o json", "operator list -o json"];

fn document() -> String {
    let servers = format!("[{{ address: {} }}, {{ address: {} }}]", RS_1.1, RS_2.1);
    format!(
        "fleet: {{ name: {FLEET} }}
vips: [{{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }} }}]
pools: [{{ name: web, check: {{ kind: tcp, port: 80 }}, real_servers: {servers} }}]
services:
  - {{ name: http, vip: web, port: 80, pool: web }}
  - {{ name: sticky, vip: web, port: 81, persistence: 600s, pool: web }}
"
    )
}

/// Runs each line as a command that must succeed, and returns the last one's output.
fn run(ctl: &Lvsctl, lines: &str) -> String {
    let run_line = |line: &str| {
        let arguments = ["--timeout", "60s"].into_iter().chain(line.split_whitespace());
        let output = ctl.run(&Vec::from_iter(arguments));
        assert_eq!(output.code, 0, "{line}: {output:?}");
        output.out
    };
    lines.lines().map(run_line).collect::<Vec<_>>().pop().expect("there is a command")
}

fn save(ctl: &Lvsctl, name: &str, text: &str) -> String {
    let file = ctl.directory.join(name);
    std::fs::write(&file, text).expect("the lab's directory is writable");
    file.display().to_string()
}

fn wait_until_voters_are_ready(fleet: &SharedFleet) {
    fleet.wait_for_status("every voter is ready", |status| {
        let voters = status.nodes.iter().filter(|it| it.raft != "learner");
        status.quorum && voters.filter(|it| it.reachable && it.converged).count() == 3
    });
}

fn install(fleet: &mut SharedFleet, release: Option<&Path>) {
    for index in (0..fleet.voters.len()).rev() {
        fleet.voters[index].set_release(release);
        fleet.voters[index].restart();
        wait_until_voters_are_ready(fleet);
    }
    fleet.root.release_directory = release.map(Path::to_owned);
}

fn go_on_alone_and_rejoin(fleet: &mut SharedFleet) {
    for agent in &mut fleet.voters {
        agent.stop_with(Signal::SIGTERM);
    }
    let recover = ["recover", "force-new-fleet", "--fleet", FLEET, "--survivor", LVS_1.0];
    fleet.voters[0].run_subcommand_ok(&recover);
    fleet.voters[0].start();
    fleet.wait_for_status("the survivor leads", |status| status.quorum);
    for (index, role) in [(1, "director"), (2, "realserver")] {
        let token = fleet.create_token(&format!("--roles {role}"));
        join(&fleet.voters[index], &token, &["--replace"]).expect("it rejoins");
        fleet.voters[index].start();
    }
    wait_until_voters_are_ready(fleet);
}

fn log_in_second_admin(root: &Lvsctl) -> Lvsctl {
    let pem = root.directory.join("ada");
    run(root, &format!("operator create ada --role admin --pem {}", pem.display()));
    let [ca, cert, key] = ["ca.pem", "cert.pem", "key.pem"].map(|name| pem.join(name));
    Lvsctl {
        endpoints: vec![format!("{}:7400", LVS_2.1)],
        identity: Some(CertificateFiles { ca, cert, key }),
        ..root.clone()
    }
}

fn import_and_restore(root: &Lvsctl) {
    let snapshot = root.directory.join("snapshot").display().to_string();
    let configuration = save(root, "keepalived.conf", KEEPALIVED_CONF);
    let imported =
        run(root, &format!("import keepalived {configuration} --fleet {FLEET} --no-strict"));
    run(
        root,
        &format!(
            "snapshot save {snapshot}
             apply -f {} --yes
             snapshot restore {snapshot} --yes",
            save(root, "imported.yaml", &imported)
        ),
    );
}

fn edit_objects(root: &Lvsctl) {
    let services = "services: [{ name: api, vip: api, port: 80, pool: web }]";
    run(
        root,
        &format!(
            "plan -f {document} --try
             apply -f {document} --wait ready
             vip add api 192.168.3.120 vrrp.vrid=52
             service set -f {services}
             pool add spare check.kind=tcp check.port=80
             realserver add {first} --pool spare --wait ready
             service set api pool=spare port=8080 --drain 0 --yes
             realserver remove {second} --pool web
             realserver remove {second} --pool web --drain 0
             rollback
             events --service http
             events --pool web",
            document = save(root, "document.yaml", &document()),
            services = save(root, "services.yaml", services),
            first = RS_1.1,
            second = RS_2.1,
        ),
    );
}

/// Leaves a drain, an override, a removed server that drains, and a pending change of two authors.
fn work_beside_each_other(root: &Lvsctl, ada: &Lvsctl) {
    let second = RS_2.1;
    run(root, &format!("drain {second} -m root"));
    run(ada, &format!("drain {second} -m ada\nundrain {second}"));
    run(root, &format!("drain {second} --service sticky"));
    run(ada, &format!("undrain {second} --yes\ndrain {second} --service sticky"));
    run(root, "override rs-1 --weight 5");

    let revision =
        run(root, "pool set web slow_start=30s --confirm-within 1h -o jsonpath={.revision}");
    run(root, &format!("rollback --pending {revision}"));
    run(root, &format!("realserver add {second} --pool spare --confirm-within 1h --yes"));
    run(ada, &format!("realserver remove {second} --pool web --confirm-within 1h --yes"));
}

fn assert_each_director_serves(fleet: &SharedFleet) {
    for name in [LVS_2.0, LVS_1.0] {
        fleet.root.fail_over(&["--to", name]);
        let address = SocketAddr::from((VIP, 80));
        let servers =
            Connections::open(fleet.lab.node(CLIENT.0), address, 10, TIMEOUT).probe_servers();
        assert_eq!(servers, [Some(RS_1.1.octets()[3]); 10], "through {name}");
    }
}

#[test]
fn fleet_that_has_used_every_changed_command_goes_back() {
    Lab::require_ipvs();
    let lab = Lab::new(&[LVS_1, LVS_2, RS_1, RS_2, CLIENT]);
    for (name, _) in [RS_1, RS_2] {
        start_tcp_echo(lab.node(name), 80);
    }
    let previous = previous_release();
    let mut fleet = SharedFleet::start_release(lab, Some(&previous));
    let _applied = fleet.root.apply(&document(), &[]).expect_success();
    install(&mut fleet, None);

    go_on_alone_and_rejoin(&mut fleet);
    let mut newcomer = fleet.new_real_server(RS_2.0, RS_2.0);
    join(&newcomer, &fleet.create_token("--roles realserver"), &[]).expect("it joins");
    newcomer.start();
    for command in [
        "token create --roles realserver --ephemeral",
        "operator create team --role operator --pools web -f -",
    ] {
        let refused = fleet.lvsctl(command);
        assert!(refused.code != 0 && refused.err.contains("finalize"), "{command}: {refused:?}");
    }
    import_and_restore(&fleet.root);
    edit_objects(&fleet.root);
    work_beside_each_other(&fleet.root, &log_in_second_admin(&fleet.root));
    eventually("the holder can be stopped", TIMEOUT, || {
        let holder = fleet.root.status()?.leader;
        (fleet.lvsctl(&format!("node can-stop {holder}")).code == 0).then_some(())
    });
    assert_each_director_serves(&fleet);
    let version = run(&fleet.root, "upgrade status -o jsonpath={.cluster_version}");
    assert_eq!(version.trim(), OLDEST.to_string());

    let previous_ctl = Lvsctl { release_directory: Some(previous.clone()), ..fleet.root.clone() };
    let before = LISTINGS.map(|command| run(&previous_ctl, command));
    newcomer.set_release(Some(&previous));
    newcomer.restart();
    install(&mut fleet, Some(&previous));
    assert_eq!(LISTINGS.map(|command| run(&fleet.root, command)), before);
    assert_each_director_serves(&fleet);
    run(
        &fleet.root,
        &format!("rollback\nundrain {}\npool set web slow_start=5s --yes --wait ready", RS_2.1),
    );
}
