//! Mutual TLS authentication of operators and nodes.

use std::time::Duration;

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::document::{CLIENT, Document, FLEET, LVS_1};
use lvsmesh_tests::pki::CertificateAuthority;
use lvsmesh_tests::{Fleet, Lab};

#[test]
fn client_with_certificate_from_another_ca_is_rejected() {
    let mut fleet = Fleet::start();
    fleet.apply(&Document::vip_only());
    let directory = fleet.lab.directory("stranger");
    let trusted = fleet.ctl.identity.clone().expect("the fleet runs with certificates");
    let mut foreign = CertificateAuthority::new(FLEET).issue_operator(&directory, "ops");

    fleet.ctl.identity = Some(foreign.clone());
    let run = fleet.ctl.run(&["status"]);
    assert_ne!(
        run.code, 0,
        "lvsctl must not believe an agent whose authority it does not know\n{}",
        run.out
    );

    // Trust the fleet's CA, but still present the foreign certificate.
    foreign.ca.clone_from(&trusted.ca);
    fleet.ctl.identity = Some(foreign);
    let run = fleet.ctl.apply(&Document::reference("50s").to_yaml(), &[]);
    assert_ne!(
        run.code, 0,
        "an agent must not serve a certificate of another authority\n{}",
        run.out
    );

    fleet.ctl.identity = None;
    assert_ne!(fleet.ctl.run(&["status"]).code, 0, "nor one without any");

    fleet.ctl.identity = Some(trusted);
    let status = fleet.wait_for_status("the operator is served", Duration::from_secs(10), |_| true);
    assert!(status.services.is_empty(), "nothing of the stranger's was applied");
}

#[test]
fn operator_certificate_cannot_join_as_a_node() {
    let fleet = Fleet::start();
    let lab = &fleet.lab;
    let settings = Settings {
        roles: vec!["director"],
        tls: fleet.ctl.identity.clone(),
        timing_profile: "default".to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let agent = Agent::new(lab, lab.node(CLIENT.0), &settings);
    let output = agent.run_subcommand(&["join", &format!("{}:7400", LVS_1.1)]);
    assert!(!output.status.success(), "the certificate names an operator");
    let status = fleet.wait_for_status("the members", Duration::from_secs(10), |_| true);
    assert_eq!(status.nodes.len(), 3);
}

#[test]
fn join_without_token_or_certificates_requires_the_insecure_flag() {
    let lab = Lab::new(&[LVS_1]);
    let settings = Settings {
        roles: vec!["director"],
        tls: None,
        timing_profile: "default".to_owned(),
        realtime: false,
        egress_filter: true,
        otlp_endpoint: None,
    };
    let agent = Agent::new(&lab, lab.node(LVS_1.0), &settings);
    let output = lab
        .node(LVS_1.0)
        .namespace
        .run_inside(|| {
            std::process::Command::new(lvsmesh_tests::process::binary_path("lvs-agent"))
                .args(["join", "127.0.0.1", "--config"])
                .arg(agent.config_path())
                .output()
        })
        .expect("the agent's program can be started");
    assert!(!output.status.success());
    assert!(
        String::from_utf8_lossy(&output.stderr).contains("--insecure"),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    agent.init(FLEET);
}
