//! Discovery in a pair with one machine down.

use std::time::Duration;

use lvsmesh_tests::document::{Document, LVS_1, LVS_2};
use lvsmesh_tests::fleet::{Options, reference_lab};
use lvsmesh_tests::{Fleet, eventually};

use super::registries::{EtcdSource, Registry};

const TIMEOUT: Duration = Duration::from_secs(30);
const OLD: &str = "10.0.0.1:80";
const NEW: &str = "10.0.0.2:80";

/// Waits until `lvsctl pool list` on `node` has a line that starts with each of `rows`, and returns its output.
pub(super) fn wait_for_rows(fleet: &Fleet, node: &str, rows: &[&str]) -> String {
    eventually(&format!("{node} lists {rows:?}"), TIMEOUT, || {
        let out = fleet.ctl_via(node).run(&["pool", "list"]).out;
        let lines: Vec<_> =
            out.lines().map(|it| Vec::from_iter(it.split_whitespace()).join(" ")).collect();
        rows.iter().all(|row| lines.iter().any(|it| it.starts_with(row))).then_some(out)
    })
}

/// Replaces the only server while the standby is down. The source then fails, so that only the holder knows of that.
fn replace_server_without_the_standby() -> Fleet {
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let mut fleet = Fleet::start_on(reference_lab(), &options);
    let mut etcd = EtcdSource::start(&fleet);
    etcd.publish(&[(OLD, 1)]);
    // The check gives each server a metric, which shows what that node serves.
    let pools_and_services = format!(
        "pools:
  - {{ name: web, check: {{ kind: tcp, retries: 9, delay_before_retry: 1m }}, discovery: {{ drain: 5s, {} }} }}
  - {{ name: pushed, discovery: {{ push: {{}} }} }}", etcd.source());
    let extra_fleet_keys = ", no_quorum: auto".to_owned();
    fleet.apply(&Document { extra_fleet_keys, pools_and_services, ..Document::vip_only() });
    fleet.wait_until_held_by(LVS_1.0);
    wait_for_rows(&fleet, LVS_2.0, &[&format!("web {OLD} 1 up")]);
    fleet.kill(LVS_2.0);
    wait_for_rows(&fleet, LVS_1.0, &["pushed push 0 paused"]);
    eventually("only `push` is paused in the metrics", TIMEOUT, || {
        let metrics = fleet.metrics(LVS_1.0);
        let expected = [r#"paused{pool="pushed"} 1"#, r#"paused{pool="web"} 0"#];
        expected.iter().all(|it| metrics.contains(it)).then_some(())
    });
    etcd.publish(&[(NEW, 1)]);
    wait_for_rows(&fleet, LVS_1.0, &["web etcd 1 + 1 draining", &format!("web {OLD} 0 draining")]);
    wait_for_rows(&fleet, LVS_1.0, &["web etcd 1 synced", &format!("web {NEW} 1 up")]);
    etcd.publish(&[]);
    wait_for_rows(&fleet, LVS_1.0, &["web etcd 1 stale", &format!("web {NEW} 1 up")]);
    fleet
}

/// Waits until `leader` has committed the new server, and asserts that no holder has the old one meanwhile.
fn assert_old_server_stays_away(fleet: &Fleet, leader: &str) {
    eventually("the returned machine serves its metrics", TIMEOUT, || {
        fleet.ctl_via(LVS_2.0).status()
    });
    fleet.wait_for_status("the new server is committed", TIMEOUT, |status| {
        let metrics = [LVS_1.0, LVS_2.0].map(|node| fleet.metrics(node));
        assert!(!metrics.iter().any(|it| it.contains("\nlvsmesh_holding 1") && it.contains(OLD)));
        status.quorum
            && status.leader == leader
            && status.vips[0].authority == "lease"
            && metrics.iter().all(|it| it.contains(NEW))
    });
    for node in [LVS_1.0, LVS_2.0] {
        assert!(!wait_for_rows(fleet, node, &[&format!("web {NEW} 1 up")]).contains(OLD));
    }
}

#[test]
fn holder_follows_its_source_and_commits_the_result_when_its_peer_returns() {
    let mut fleet = replace_server_without_the_standby();
    fleet.agent_mut(LVS_2.0).start();
    assert_old_server_stays_away(&fleet, LVS_1.0);
}

#[test]
fn peer_that_returns_as_the_leader_starts_from_the_holders_result() {
    let mut fleet = replace_server_without_the_standby();
    // The holder answers calls, but its Raft messages do not arrive, so it can commit nothing.
    let chain =
        "chain out { type filter hook output priority 0; tcp dport 7400 reject with tcp reset; }";
    fleet.lab.run_on(LVS_1.0, &format!("echo 'table ip lab {{ {chain}; }}' | nft -f -"));
    fleet.agent_mut(LVS_2.0).start();
    wait_for_rows(&fleet, LVS_2.0, &["web etcd"]);
    eventually("the peer has the result", TIMEOUT, || {
        fleet.metrics(LVS_2.0).contains(NEW).then_some(())
    });
    fleet.kill(LVS_1.0);
    eventually("the peer holds", TIMEOUT, || (fleet.nodes_with_vip() == [LVS_2.0]).then_some(()));
    fleet.lab.run_on(LVS_1.0, "nft delete table ip lab");
    fleet.agent_mut(LVS_1.0).start();
    wait_for_rows(&fleet, LVS_1.0, &["web etcd"]);
    fleet.ctl.fail_over(&["--to", LVS_2.0]);
    assert_old_server_stays_away(&fleet, LVS_2.0);
}
