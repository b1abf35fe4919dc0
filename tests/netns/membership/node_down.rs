//! `lvsctl node down` on the survivor of a pair, on both sides of a split, and in a fleet with a quorum.

use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, NewClients, RS_2, Software, Topology};
use lvsmesh_tests::document::{CLIENT, LVS_1, LVS_2, RS_1, VIP};
use lvsmesh_tests::{eventually, timing};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;
const NO_QUORUM: i32 = 6;

fn declare_down(cluster: &Cluster, survivor: &str, partner: &str) {
    let answer = cluster.ctl(survivor).run(&["node", "down", partner, "--yes"]).expect_success();
    assert!(answer.contains("accepts changes alone"), "{answer}");
}

fn assert_refused(cluster: &Cluster, node: &str, partner: &str, reason: &str) {
    let refusal = cluster.ctl(node).run(&["node", "down", partner, "--yes"]);
    assert!(refusal.code == 1 && refusal.err.contains(reason), "{refusal:?}");
}

fn change(cluster: &Cluster, node: &str, repeat: u8) {
    let setting = format!("garp.repeat={repeat}");
    let _changed = cluster.ctl(node).run(&["vip", "set", "web", &setting]).expect_success();
}

fn has_change(cluster: &Cluster, node: &str, repeat: u8) -> bool {
    cluster.ctl(node).run(&["get"]).expect_success().contains(&format!("repeat: {repeat}"))
}

fn reboot(cluster: &mut Cluster, node: &str) {
    cluster.kill(node);
    std::fs::remove_file(cluster.lab.run_directory(node).join("sole-voter")).expect("it led alone");
    cluster.start(node);
}

#[test]
fn survivor_accepts_changes_and_its_partner_returns_as_the_standby() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    assert_refused(&cluster, B, A, "its agent is running");
    cluster.power_off(A);
    clients.wait_until_served_by(B);
    cluster.wait_for_output(B, "vip set web garp.repeat=7", NO_QUORUM, "lvsctl node down lvs-1");
    declare_down(&cluster, B, A);
    change(&cluster, B, 7);
    cluster.wait_for_output(B, "history", 0, "node down lvs-1");

    reboot(&mut cluster, B);
    cluster.wait_for_output(B, "vip set web garp.repeat=8", NO_QUORUM, "lvsctl node down lvs-1");
    declare_down(&cluster, B, A);
    change(&cluster, B, 8);

    cluster.power_on(A);
    cluster.start(A);
    cluster.wait_for_output(B, "node can-stop lvs-2", 0, "can be stopped");
    cluster.power_off(B);
    clients.wait_until_served_by(A);
    // The first declaration is over, so the roles can be swapped.
    declare_down(&cluster, A, B);
    assert!(has_change(&cluster, A, 8));
    change(&cluster, A, 6);
    cluster.power_on(B);
    cluster.start(B);
    cluster.wait_for_output(A, "node can-stop lvs-1", 0, "can be stopped");
    assert!(has_change(&cluster, B, 6));
}

/// Declares `lvs-2` down, and joins `rs-2` as a director. Returns what the join has printed.
fn join_director_after_node_down(cluster: &mut Cluster) -> String {
    cluster.power_off(B);
    cluster.wait_for_output(A, "node down lvs-2 --yes", 0, "accepts changes alone");
    let printed = cluster.run_join_command_as(RS_2.0, "director");
    cluster.start(RS_2.0);
    printed
}

#[test]
fn director_that_joins_after_the_command_is_named_with_the_remedy() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    let warning =
        "rs-2 cannot take over until lvs-2 returns, or until you run `lvsctl node remove lvs-2`";
    let printed = join_director_after_node_down(&mut cluster);
    assert!(printed.contains(warning), "{printed}");
    for node in [A, RS_2.0] {
        cluster.wait_for_output(node, "status", 3, warning);
        cluster.wait_for_output(node, "status", 3, "gone for good, run lvsctl node remove lvs-2");
    }
    cluster.wait_for_output(A, "node remove lvs-2 --yes", 0, "");
    cluster.wait_for_output(A, "node can-stop lvs-1", 0, "can be stopped");
}

#[test]
fn rebooted_survivor_with_a_new_director_recovers_by_the_command_that_status_names() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    join_director_after_node_down(&mut cluster);
    let remedy = "after a reboot lvs-1 needs `lvsctl node down lvs-2`";
    cluster.wait_for_output(A, "status -o json", 3, remedy);
    cluster.stop(RS_2.0);
    reboot(&mut cluster, A);
    cluster.wait_for_output(A, "node down lvs-2 --yes", 1, "needs the consent of rs-2");
    cluster.start(RS_2.0);
    cluster.wait_for_output(A, "vip set web garp.repeat=7", NO_QUORUM, "lvsctl node down lvs-2");
    cluster.wait_for_output(A, "status", 6, "`lvsctl node down lvs-2` on lvs-1");
    cluster.wait_for_output(A, "node down lvs-2 --yes", 0, "accepts changes alone");
    change(&cluster, A, 7);

    reboot(&mut cluster, A);
    cluster.wait_for_output(A, "node remove lvs-2 --force --yes", 0, "");
    cluster.wait_for_output(A, "node can-stop lvs-1", 0, "can be stopped");
}

#[test]
fn lease_datagrams_or_adverts_of_the_partner_refuse_the_command() {
    let mut cluster = Cluster::start_fleet("auto", Topology::Pair);
    for (ports, sign) in [("tcp dport 7400", "lease datagrams"), ("udp dport 7401", "VRRP adverts")]
    {
        for node in [A, B] {
            cluster.drop_incoming(node, &format!("iifname != lo {ports}"));
        }
        cluster.wait_for_status(B, "the partner is unreachable", |status| !status.quorum);
        assert_refused(&cluster, B, A, &format!("it still sends {sign}"));
    }
    // An agent that has just started has not heard anything yet.
    cluster.drop_incoming(B, "iifname != lo ip protocol 112 numgen inc mod 2 == 0");
    cluster.lab.run_on(B, "ip route add unreachable 10.0.0.101");
    cluster.kill(B);
    cluster.start(B);
    assert_refused(&cluster, B, A, "cannot be declared down");
}

#[test]
fn director_that_gave_up_its_vote_is_refused() {
    let mut cluster = Cluster::start_fleet("strict", Topology::Pair);
    cluster.stop(A);
    cluster.wait_for_output(B, "node down lvs-1 --yes", 0, "already accepts changes");
    change(&cluster, B, 7);
    cluster.power_off(B);
    cluster.start(A);
    cluster.wait_for_output(A, "node down lvs-2 --yes", 1, "cannot be declared down");
}

fn assert_fork_ends_with_one_holder(policy: &'static str) {
    let software = Software::Lvsmesh(policy);
    let mut cluster = Cluster::allowing_double_answers(software, timing::profile());
    cluster.boot(Topology::Pair);
    let clients = NewClients::start(cluster.lab.node(CLIENT.0), VIP);
    let partition = "iifname != lo meta l4proto { tcp, udp, 112 }";
    for node in [A, B] {
        cluster.drop_incoming(node, &format!("ip saddr != {} {partition}", CLIENT.1));
    }
    for (node, partner, repeat) in [(A, B, 7), (B, A, 6), (B, A, 8)] {
        cluster.wait_for_output(node, &format!("node down {partner} --yes"), 0, "accepts changes");
        change(&cluster, node, repeat);
    }
    for node in [A, B] {
        cluster.lab.run_on(node, "nft delete table inet lab");
    }
    for node in [A, B] {
        eventually("status names the fork", Duration::from_secs(40), || {
            let status = cluster.ctl(node).run(&["status", "-o", "json"]);
            (status.code != 0 && status.out.contains("then rejoin lvs-2")).then_some(())
        });
        timing::log_line(&cluster.ctl(node).run(&["status"]).out);
    }
    cluster.wait_for_status(A, "one director holds", |status| {
        status.vips.iter().all(|vip| vip.holder == A && vip.also_on.is_empty())
    });
    clients.wait_until_served_by(A);
    timing::assert_no_fault_for("one director serves", Duration::from_secs(6), || {
        clients.last_responder().filter(|name| name != A)
    });
    assert!(has_change(&cluster, A, 7) && has_change(&cluster, B, 8));
    cluster.kill(A);
    cluster.start(A);
    cluster.wait_for_status(A, "the winner leads again", |it| it.quorum && it.leader == A);

    cluster.stop(B);
    let token = cluster.create_join_token("director");
    cluster.agents[B].run_subcommand_ok(&["join", "10.0.0.101", "--replace", "--token", &token]);
    cluster.start(B);
    cluster.wait_for_output(A, "node can-stop lvs-1", 0, "can be stopped");
    assert!(has_change(&cluster, B, 7));
    assert!(!cluster.ctl(A).run(&["status"]).out.contains("forked"));
}

#[test]
fn command_on_both_sides_ends_with_one_holder_and_a_rejoin_under_strict() {
    assert_fork_ends_with_one_holder("strict");
}

#[test]
fn command_on_both_sides_ends_with_one_holder_and_a_rejoin_under_auto() {
    assert_fork_ends_with_one_holder("auto");
}

#[test]
fn real_server_votes_until_the_director_returns() {
    let mut cluster = Cluster::start_fleet("adaptive", Topology::WithWitness);
    cluster.join(RS_2.0);
    cluster.wait_for_output(A, "status", 0, "policy    strict");
    cluster.power_off(B);
    cluster.wait_for_output(A, "status", 3, "lvsctl node down lvs-2");
    let answer = cluster.ctl(A).run(&["node", "down", B, "--yes"]).expect_success();
    assert!(answer.contains("the voters are now lvs-1, rs-1, rs-2"), "{answer}");

    cluster.kill(RS_1.0);
    change(&cluster, A, 7);
    cluster.start(RS_1.0);
    cluster.power_off(A);
    cluster.power_on(B);
    cluster.start(B);
    NewClients::start(cluster.lab.node(CLIENT.0), VIP).wait_until_served_by(B);
    cluster.wait_for_output(B, "status", 3, "policy    strict");
}
