//! Several nodes rejoin at once.

use lvsmesh_tests::cluster::{Cluster, RS_2, Topology};
use lvsmesh_tests::document::RS_1;

#[test]
fn fleet_keeps_its_quorum_when_the_witness_and_a_learner_stop_and_rejoin_together() {
    let mut cluster = Cluster::start_fleet("strict", Topology::WithWitness);
    cluster.join(RS_2.0);
    cluster.converge_on_first_director();
    let servers = [RS_1.0, RS_2.0].map(|name| (name, cluster.create_join_token("realserver")));
    servers.iter().for_each(|(name, _)| cluster.kill(name));
    for (name, token) in &servers {
        let join = ["join", "10.0.0.101", "--replace", "--token", token];
        cluster.agents[*name].run_subcommand_ok(&join);
    }
    let _needs_a_quorum = cluster.create_join_token("realserver");
    servers.iter().for_each(|(name, _)| cluster.start(name));
    cluster.converge_on_first_director();
}
