//! Tests of the operator's commands in a fleet with named failover sets.

use lvsmesh_proto::v1;
use tonic::Status;

use crate::fleet::{Fleet, pair_status};
use crate::{run_lvsctl, write_temp_file};

const DOCUMENT: &str = "\
fleet: {name: blue, no_quorum: auto}
vips:
- {name: web, addresses: [192.0.2.99], interface: eth0, preference: [lvs-1], vrrp: {vrid: 50}}
- name: www
  addresses: [192.0.2.100]
  interface: eth0
  vrrp: {vrid: 51}
  failover_set: db
  directors: [lvs-1, lvs-2]
  preference: [lvs-1]
";

#[tokio::test(flavor = "multi_thread")]
async fn failover_of_a_routed_group_is_a_usage_error() {
    let (fleet, mut routed) = (Fleet::start().await, pair_status());
    routed.vips[0].routed = Some(v1::RoutedStatus::default());
    for (status, code) in [(routed, 2), (pair_status(), 1)] {
        fleet.agent.script.fail::<v1::FailoverResponse>(Status::invalid_argument("no holder"));
        fleet.agent.script.respond(status);
        let output = fleet.run("failover --vip www").await;
        assert_eq!(output.code, code, "{}", output.stderr);
        assert_eq!(output.stderr.contains("drain --director"), code == 2, "{}", output.stderr);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn failover_with_an_empty_group_does_not_move_the_default_set() {
    let fleet = Fleet::start().await;
    let output = fleet.run("failover --vip=").await;
    let call_count = fleet.agent.recorded.lock().unwrap().call_count;
    assert_eq!((output.code, call_count), (2, 0), "{}", output.stderr);
}

#[tokio::test(flavor = "multi_thread")]
async fn explain_ignores_the_faults_of_other_sets() {
    let (fleet, mut status) = (Fleet::with_document(DOCUMENT).await, pair_status());
    status.vips[0].failover_set = "db".into();
    status.nodes.push(v1::NodeStatus { name: "lvs-3".into(), ..status.nodes[0].clone() });
    status.nodes[0].state = "not ready".into();
    status.nodes[0].unready = "haproxy is not running".into();
    status.nodes[1].failure_outage = "in failover set default, the standby is not ready".into();
    let set = v1::SimulatedSet { name: "db".into(), holder: "lvs-1".into(), ..Default::default() };
    let simulation = Some(v1::Simulation { sets: vec![set], ..Default::default() });
    fleet.agent.script.fail::<v1::ExplainResponse>(Status::not_found("no such service"));
    fleet.agent.script.respond(status);
    fleet.agent.script.respond(v1::PlanResponse { simulation, ..Default::default() });
    let output = fleet.run("explain www").await;
    assert_eq!(output.code, 0, "{}", output.stderr);
    insta::assert_snapshot!(output.stdout, @r"
    VIP group www  192.0.2.100, 2001:db8::1  serving
      in failover set db

    lvs-2  holder
      it was elected on the segment; a named set needs no lease
      lvs-1 is first in `preference`, but `failback` is `never`; `lvsctl failover --vip www --to lvs-1` moves the VIPs
    lvs-1  standby
    lvs-3  excluded
      it is not in the `directors` of VIP group www

    if lvs-2 fails: lvs-1 takes over
    ");
}

#[tokio::test(flavor = "multi_thread")]
async fn simulate_shows_the_holder_and_outage_of_each_set() {
    let (_directory, path) = write_temp_file(DOCUMENT);
    let simulate = async |rest: &str| {
        let nodes = "--node lvs-1=192.0.2.1,director --node lvs-2=192.0.2.2,director";
        let line = format!("simulate -f {path} {nodes} {rest}");
        let arguments: Vec<&str> = line.split(' ').collect();
        let output = run_lvsctl(&arguments).await;
        assert_eq!(output.code, 0, "{}", output.stderr);
        output.stdout
    };
    let one_dead = simulate("--kill lvs-1").await;
    insta::assert_snapshot!(one_dead, @r"
    holder  lvs-2, without a lease (failover set default)
    holder  lvs-2 (failover set db)
    voters  1 of 2 alive
    ");
    let both_dead = simulate("--kill lvs-1 lvs-2").await;
    assert_eq!(both_dead.matches("outage  in failover set").count(), 2, "{both_dead}");
    assert_eq!(simulate("-o jsonpath={.sets[*].holder}").await, "lvs-1 lvs-1\n");
}
