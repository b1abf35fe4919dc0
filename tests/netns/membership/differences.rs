//! A director that joins with other options than the first is named.

use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::document::{LVS_1, LVS_2};

#[test]
fn replacement_without_the_tracked_item_and_profile_is_noted_with_exit_code_0() {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), "relaxed");
    cluster.track_process();
    cluster.boot(Topology::WithWitness);
    let status = |cluster: &Cluster| cluster.ctl(LVS_1.0).run(&["status"]).out;
    assert!(!status(&cluster).contains("nothing is tracked"), "a witness need not track");

    cluster.stop(LVS_2.0);
    let agent = &cluster.agents[LVS_2.0];
    agent.wipe_disk();
    let token =
        cluster.ctl(LVS_1.0).run(&["token", "create", "--roles", "director", "--uses", "2"]);
    assert!(token.err.contains("[track]"), "{token:?}");
    let join = |options: &str| {
        let arguments = token.out.split_whitespace().skip(1).chain(options.split(' '));
        agent.run_subcommand(&arguments.collect::<Vec<_>>())
    };
    assert!(!join("--name lvs-1").status.success());
    let joined = join("--profile wan --track-process /usr/sbin/proxyd");
    let log = String::from_utf8_lossy(&joined.stderr);
    assert!(log.contains("`/usr/sbin/proxyd` is not running"), "{log}");
    assert_eq!(log.matches("is not running").count(), 1, "{log}");

    let config = std::fs::read_to_string(agent.config_path()).unwrap();
    std::fs::write(agent.config_path(), config.split_once("[track").unwrap().0).unwrap();
    cluster.start(LVS_2.0);
    for command in ["status", "doctor lvs-2"] {
        cluster.wait_for_output(LVS_1.0, command, 0, "nothing is tracked on lvs-2");
        cluster.wait_for_output(LVS_1.0, command, 0, "relaxed on lvs-1; wan on lvs-2");
    }
    assert!(!status(&cluster).contains("node remove lvs-1"));
}
