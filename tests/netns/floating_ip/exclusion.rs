//! A director that a mandatory tracked item excludes does not serve clients that still have its MAC address.

use std::net::IpAddr;
use std::time::Duration;

use lvsmesh_tests::cluster::{Cluster, DIRECTORS, Software, Topology};
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2, RS_1, VIP, VIP_V6};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::probe::{Echo, Prober, probe_once};
use lvsmesh_tests::{Lab, eventually, timing};

use super::{A, B};

const FAILING: &str = "a mandatory tracked file fails";

/// Starts three voters. Both directors have a mandatory item that passes, and the first holds the VIPs.
fn start_cluster() -> Cluster {
    let mut cluster = Cluster::new(Software::Lvsmesh("strict"), timing::profile());
    DIRECTORS.iter().for_each(|name| cluster.set_tracked_app_health(name, true));
    cluster.boot(Topology::WithWitness);
    for name in DIRECTORS {
        cluster.agents[name].append_config("mandatory = true\n");
        cluster.agents[name].run_subcommand_ok(&["reload"]);
    }
    cluster
}

#[track_caller]
fn wait_for_responder(lab: &Lab, vip: impl Into<IpAddr>, expected: Option<&str>) {
    let vip: IpAddr = vip.into();
    eventually(&format!("{expected:?} answers for {vip}"), Duration::from_secs(30), || {
        (probe_once(lab.node(CLIENT.0), vip).as_deref() == expected).then_some(())
    });
}

#[test]
fn excluded_director_serves_only_local_clients_until_its_item_passes() {
    let fleet =
        Fleet::start_on(Lab::dual_stack(&[LVS_1, LVS_2, RS_1, CLIENT]), &Options::default());
    let _echo = Echo::dual_stack(fleet.lab.node(A));
    let vips = [IpAddr::from(VIP), IpAddr::from(VIP_V6)];
    let addresses = format!("{VIP}, '{VIP_V6}'");
    fleet.apply(&Document { addresses, attach: "responder", ..Document::vip_only() });
    let wait_for_holder = |name: &str| {
        fleet.wait_for_status("the holder changes", Duration::from_secs(30), |status| {
            status.vips.iter().any(|vip| vip.holder == name)
        });
    };
    wait_for_holder(A);
    for vip in vips {
        fleet.lab.pin_neighbour(CLIENT.0, vip, A);
        wait_for_responder(&fleet.lab, vip, Some(A));
    }

    fleet.set_mandatory_item(B, false);
    fleet.set_mandatory_item(A, false);
    wait_for_holder("");
    for vip in vips {
        wait_for_responder(&fleet.lab, vip, None);
        timing::assert_no_fault_for("nobody serves", Duration::from_secs(2), || {
            probe_once(fleet.client(), vip)
        });
        assert_eq!(probe_once(fleet.lab.node(A), vip).as_deref(), Some(A), "a local client");
    }
    assert_eq!(probe_once(fleet.client(), LVS_1.1).as_deref(), Some(A), "its own address");

    // As when a firewall is reloaded.
    fleet.lab.run_on(A, "nft flush ruleset");
    wait_for_responder(&fleet.lab, VIP, None);

    fleet.set_mandatory_item(A, true);
    wait_for_holder(A);
    for vip in vips {
        assert_eq!(probe_once(fleet.client(), vip).as_deref(), Some(A));
    }
}

#[test]
fn excluded_holder_serves_until_its_successor_has_the_vip() {
    let cluster = start_cluster();
    let prober = Prober::start(cluster.lab.node(CLIENT.0), VIP);
    let wait_until_served_by = |name: &str| {
        eventually(&format!("{name} serves"), Duration::from_secs(30), || {
            prober.current_responder(Duration::from_millis(200)).filter(|by| by == name)
        });
    };
    wait_until_served_by(A);
    cluster.set_tracked_app_health(A, false);
    wait_until_served_by(B);
    let (sent, unanswered) = prober.finish();
    assert_eq!(unanswered, 0, "of {sent} datagrams");

    cluster.lab.pin_neighbour(CLIENT.0, VIP, A);
    wait_for_responder(&cluster.lab, VIP, None);
}

#[test]
fn rules_are_removed_by_a_stop_and_after_a_crash() {
    let mut cluster = start_cluster();
    let wait_until_blocked = |cluster: &Cluster| {
        cluster.lab.run_on(B, "timeout 30 sh -c 'until nft list tables | grep -q lvsmesh_exclusion; do sleep 0.1; done'");
        assert_eq!(probe_once(cluster.lab.node(CLIENT.0), VIP), None);
    };
    let has_no_rules = "rules=$(nft list ruleset); test -z \"$rules\"";
    cluster.lab.pin_neighbour(CLIENT.0, VIP, B);
    wait_for_responder(&cluster.lab, VIP, Some(B));
    cluster.lab.run_on(B, has_no_rules);

    cluster.set_tracked_app_health(B, false);
    wait_until_blocked(&cluster);
    cluster.stop(B);
    cluster.lab.run_on(B, has_no_rules);

    cluster.start(B);
    wait_until_blocked(&cluster);
    cluster.kill(B);
    cluster.agents[B].run_subcommand_ok(&["withdraw"]);
    cluster.lab.run_on(B, has_no_rules);

    cluster.start(B);
    wait_until_blocked(&cluster);
    cluster.kill(B);
    let path = cluster.agents[B].config_path();
    let config = std::fs::read_to_string(&path).unwrap().replace("mandatory = true", "");
    std::fs::write(&path, config).unwrap();
    cluster.start(B);
    wait_for_responder(&cluster.lab, VIP, Some(B));
}

#[test]
fn rules_that_a_saved_firewall_restores_are_removed() {
    let cluster = start_cluster();
    let saved = cluster.agents[B].data_directory().join("nftables.conf");
    cluster.lab.pin_neighbour(CLIENT.0, VIP, B);
    cluster.set_tracked_app_health(B, false);
    let saved = saved.display();
    let save = format!("nft list ruleset >{saved}; grep -q lvsmesh_exclusion {saved}");
    cluster.lab.run_on(B, &format!("timeout 30 sh -c 'until {save}; do sleep 0.1; done'"));
    cluster.set_tracked_app_health(B, true);
    wait_for_responder(&cluster.lab, VIP, Some(B));

    cluster.lab.run_on(B, &format!("nft -f {saved}"));
    wait_for_responder(&cluster.lab, VIP, Some(B));
}

#[test]
fn rules_return_after_a_firewall_reload_without_waiting_for_the_periodic_check() {
    let cluster = start_cluster();
    cluster.set_tracked_app_health(B, false);
    let wait = "sh -c 'until nft list tables | grep -q lvsmesh_exclusion; do sleep 0.1; done'";
    cluster.lab.run_on(B, &format!("timeout 30 {wait}"));
    // Each flush follows a write of the table, so the periodic check is 5 s away.
    for _ in 0..3 {
        cluster.lab.run_on(B, &format!("nft flush ruleset; timeout 4 {wait}"));
    }
}

#[test]
fn director_without_nft_warns_and_is_eligible_again_when_its_item_passes() {
    let mut cluster = start_cluster();
    cluster.set_tracked_app_health(B, false);
    cluster.restart_with_prelude(B, "PATH=/nonexistent");
    cluster.wait_for_status(A, "it warns, and has converged", |status| {
        let warnings = status.all_warnings();
        warnings.contains(FAILING)
            && warnings.contains("`nft` not found")
            && status.node(B).is_some_and(|node| node.converged)
    });

    cluster.set_tracked_app_health(B, true);
    cluster.ctl(A).fail_over(&["--to", "lvs-2"]);
    cluster.wait_for_status(A, "the warning ends", |status| {
        !status.all_warnings().contains("`nft` not found")
    });
    let log = cluster.agents[B].wait_for_log("cannot update the nftables rules");
    assert_eq!(log.matches("cannot update the nftables rules").count(), 1, "{log}");
}
