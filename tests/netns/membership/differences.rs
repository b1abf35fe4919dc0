//! A director that joins with other options than the first is named, and needs consent to track nothing.

use lvsmesh_tests::cluster::{Cluster, Software, Topology};
use lvsmesh_tests::ctl::join_arguments;
use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};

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
        let arguments = join_arguments(&token.out).into_iter().chain(options.split(' '));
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
        cluster.wait_for_output(LVS_1.0, command, 0, "relaxed on lvs-1, rs-1; wan on lvs-2");
    }
    assert!(!status(&cluster).contains("node remove lvs-1"));
}

#[test]
fn director_that_would_track_nothing_needs_consent_and_keeps_its_token() {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), "relaxed");
    cluster.track_process();
    cluster.boot(Topology::WithWitness);
    cluster.stop(LVS_2.0);
    let agent = &cluster.agents[LVS_2.0];
    agent.wipe_disk();
    let read_config = || std::fs::read_to_string(agent.config_path()).unwrap();
    let untracked = read_config().split_once("[track").unwrap().0.to_owned();
    std::fs::write(agent.config_path(), &untracked).unwrap();

    let ctl = cluster.ctl(LVS_1.0);
    let printed = ctl.run(&["token", "create", "--roles", "director"]).expect_success();
    let (command, process) = printed.split_once(" --track-process ").expect(&printed);
    assert!(process.starts_with("app"), "{printed}");
    let for_real_server = ctl.run(&["token", "create"]).expect_success();
    assert!(!for_real_server.contains("--track-process"), "{for_real_server}");

    let join: Vec<&str> = command.split(' ').skip(1).chain(["--profile", "wan"]).collect();
    let refused = agent.run_subcommand(&join);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(1), "{error}");
    assert!(error.contains("track nothing, unlike lvs-1") && error.contains("--yes"), "{error}");
    assert_eq!(read_config(), untracked);
    assert!(!agent.data_directory().exists());

    // The token admits one machine.
    agent.run_subcommand_ok(&[join.as_slice(), &["--yes"]].concat());
    cluster.start(LVS_2.0);
    cluster.wait_for_output(LVS_1.0, "status", 0, "nothing is tracked on lvs-2");
}

#[test]
fn replacement_takes_the_fleets_timing_and_the_replaced_nodes_roles() {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), "relaxed");
    cluster.boot(Topology::WithWitness);
    cluster.stop(RS_1.0);
    let agent = &cluster.agents[RS_1.0];
    agent.wipe_disk();
    let read_config = || std::fs::read_to_string(agent.config_path()).unwrap();
    let is_kept = |line: &&str| !line.starts_with("roles") && !line.starts_with("profile");
    let bare = read_config().lines().filter(is_kept).collect::<Vec<_>>().join("\n");
    std::fs::write(agent.config_path(), bare + "\n").unwrap();

    let token = cluster.ctl(LVS_1.0).run(&["token", "create", "--roles", "director"]);
    let join: Vec<&str> = [join_arguments(&token.out), vec!["--replace"]].concat();
    agent.run_subcommand_ok(&join);
    let config = read_config();
    assert!(config.contains(r#"roles = ["realserver"]"#), "{config}");
    assert!(!config.contains("profile"), "{config}");
    let stored = std::fs::read_to_string(agent.data_directory().join("node.toml")).unwrap();
    assert!(stored.contains(r#"profile = "relaxed""#), "{stored}");
}
