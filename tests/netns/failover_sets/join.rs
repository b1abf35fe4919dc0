//! A join that would make the document's failover sets invalid.

use lvsmesh_tests::agent::{Agent, Settings};
use lvsmesh_tests::document::{FLEET, LVS_1, RS_1, VIP};
use lvsmesh_tests::fleet::{Fleet, Options, reference_lab};
use lvsmesh_tests::timing;

#[test]
fn real_server_of_a_group_on_trial_cannot_join_as_a_director_with_sync() {
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(reference_lab(), &options);
    let (name, address) = RS_1;
    let document = format!(
        "\
fleet: {{ name: {FLEET}, no_quorum: auto, ipvs: {{ sync: {{ interface: eth0 }} }} }}
vips:
  - {{ name: web, addresses: [{VIP}], interface: eth0, vrrp: {{ vrid: 51 }}, failover_set: web, trial: true }}
pools:
  - {{ name: web, real_servers: [{{ address: {address}, port: 80 }}], check: none }}
services:
  - {{ name: http, vip: web, port: 80, pool: web }}
"
    );
    let _applied = fleet.ctl.apply(&document, &[]).expect_success();

    // A node that has its own certificate joins without a token.
    let tls = fleet.ca.issue_node(&fleet.lab.directory(name), name);
    let join_as = |role| {
        let settings = Settings {
            roles: vec![role],
            tls: Some(tls.clone()),
            timing_profile: timing::profile().to_owned(),
            realtime: false,
            egress_filter: true,
            otlp_endpoint: None,
        };
        let agent = Agent::new(&fleet.lab, fleet.lab.node(name), &settings);
        agent.run_subcommand(&["join", &format!("{}:7400", LVS_1.1)])
    };

    let refused = join_as("director");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{error}");
    assert!(error.contains("the director rs-1 cannot also be a real server"), "{error}");

    let admitted = join_as("realserver");
    assert!(admitted.status.success(), "{}", String::from_utf8_lossy(&admitted.stderr));
}
