//! Compares the service verdict and `lvsctl probe` with what clients get, with and without classic LVS
//! misconfigurations.

mod probes;
mod scene;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{LVS_1, LVS_2, RS_1};
use lvsmesh_tests::{eventually, timing};
use scene::{Case, PathTestbed, case};

const MINUTE: Duration = Duration::from_secs(60);
const TUNNEL: &str = "forwarding: tunnel";
const NAT: &str = "forwarding: nat";

/// Misconfigurations as (case, hop expected to fail, repair script). The scripts use the shell functions of [`scene`].
/// Substrings of a case's name select its setup; see [`Case`].
#[rustfmt::skip]
const MISCONFIGURATIONS: [(Case, &str, &str); 18] = [
    (case("no-vip", "", ""), "real-server", "vip"),
    (case("no-vip-v6", "", ""), "real-server", "vip"),
    (case("firewall", "", "vip; drop input ip daddr $VIP"), "real-server", "allow"),
    (case("firewall-mark", "", "vip; drop input ip daddr $VIP"), "real-server", "allow"),
    (case("rp-filter", "", "vip; filter 1; ip link add m0 up type dummy; ip route add $CLIENT dev m0"),
        "real-server", "ip link del m0"),
    (case("far", "", "vip"), "real-server", "lvs-1: ip route add $SERVER dev eth0"),
    (case("bound", "", "vip"), "real-server", ""),
    (case("bound-agent", "", ""), "real-server", ""),
    (case("subnet-only", "", "vip; drop input ip saddr $CLIENT"), "real-server", "allow"),
    (case("input", "", "vip\nlvs-1: drop input ip daddr $VIP tcp dport $PORT"), "director", "lvs-1: allow"),
    (case("tunnel-filter", TUNNEL, "tunnel; filter 1"), "real-server", "filter 0"),
    (case("tunnel-far", TUNNEL, "tunnel\nrouter: drop forward ip saddr $VIP tcp sport $PORT"),
        "reply", "router: allow"),
    (case("tunnel-missing", TUNNEL, "vip"), "real-server", "tunnel"),
    // Handshakes complete, so only `doctor` finds these.
    (case("mtu", TUNNEL, "tunnel"), "", ""),
    (case("mtu-far", TUNNEL, "tunnel"), "", ""),
    (case("nat", NAT, ""), "reply", "gateway"),
    (case("nat-far", NAT, ""), "reply", "gateway"),
    (case("nat-neighbor", NAT, "gateway"), "reply", "ip route add 192.168.3.200/29 via $VIP"),
];

#[test]
fn misconfigurations_are_reported_with_the_failing_hop_until_repaired() {
    let scene = PathTestbed::start(&MISCONFIGURATIONS.map(|(case, ..)| case));
    let broken: BTreeSet<String> = MISCONFIGURATIONS
        .iter()
        .filter(|(_, hop, _)| !hop.is_empty())
        .map(|(case, ..)| case.name.to_owned())
        .collect();
    let started_at = Instant::now();
    while scene.services_not_serving() != broken {
        assert_eq!(scene.unreachable_services(), broken);
        assert!(started_at.elapsed() < MINUTE, "{}", scene.lvsctl("status").out);
    }
    timing::log_line(&format!(
        "all reported after {:?}\n{}",
        started_at.elapsed(),
        scene.lvsctl("probe no-vip").out
    ));
    assert_eq!(scene.lvsctl("status").code, 3);
    for (Case { name, .. }, hop, _) in MISCONFIGURATIONS {
        assert_eq!(scene.unreachable_services(), broken);
        let run = scene.lvsctl(&format!("probe {name} -o json"));
        let expected = if hop.is_empty() { 0 } else { 3 };
        assert!(
            run.code == expected && run.out.contains(&format!(r#""failed_hop": "{hop}""#)),
            "{name}: {run:?}"
        );
    }
    let (explain, doctor) = (scene.lvsctl("explain no-vip").out, scene.lvsctl("doctor lvs-1").out);
    timing::log_line(&(explain.clone() + &doctor));
    assert!(
        explain.contains("unknown: via lvs-1")
            && explain.contains("ip address add 192.168.3.100 dev lo")
    );
    assert!(doctor.contains("is behind the gateway") && doctor.contains("advmss 1440"));
    assert!(
        scene.fleet.metrics(LVS_1.0).contains(r#"lvsmesh_service_path_failing{service="input"} 1"#)
    );
    let status = scene.fleet.ctl.status().unwrap();
    assert!(
        status.services.iter().all(|it| it.ready == 1) && status.vips[0].holder == LVS_1.0,
        "nothing acts on it"
    );

    let wait_for_recovery_except = |still_failing: &[&str]| {
        let started_at = Instant::now();
        while scene.unreachable_services().iter().ne(still_failing)
            || scene.services_not_serving().iter().ne(still_failing)
        {
            assert!(
                started_at.elapsed() < MINUTE,
                "{:?}\n{}",
                scene.unreachable_services(),
                scene.lvsctl("status").out
            );
        }
    };
    let (director, others): (Vec<_>, Vec<_>) =
        MISCONFIGURATIONS.into_iter().partition(|(_, hop, _)| *hop == "director");
    others.iter().for_each(|(case, _, repair)| scene.repair(*case, repair));
    wait_for_recovery_except(&["input"]);
    let (status, wait) =
        (scene.lvsctl("status"), scene.lvsctl("service set nat scheduler=rr --yes --wait ready"));
    assert!(status.code == 3 && status.out.contains("probes fail"), "{status:?}");
    assert!(wait.code == 0 && wait.err.contains("warning: service input"), "{wait:?}");
    director.iter().for_each(|(case, _, repair)| scene.repair(*case, repair));
    wait_for_recovery_except(&[]);
    eventually("each fault has its two events", Duration::from_secs(10), || {
        let events = scene.lvsctl("events -n 0 -o json").out;
        (["path-failed", "path-recovered"].map(|kind| events.matches(kind).count()) == [16; 2])
            .then_some(())
    });
}

#[test]
fn firewalled_service_is_reported_despite_thousands_of_old_ipvs_connections() {
    let case = case("busy", "", "vip");
    let scene = PathTestbed::start(&[case]);
    let _established = scene.connect(case, 6000);
    scene.fleet.lab.run_on(LVS_1.0, "test $(wc -l </proc/net/ip_vs_conn) -gt 4200");
    scene.repair(case, "lvs-1: drop input ip daddr $VIP tcp dport $PORT");
    let started_at = Instant::now();
    while scene.services_not_serving().is_empty() {
        assert!(scene.unreachable_services().contains(case.name));
        assert!(started_at.elapsed() < MINUTE, "{}", scene.lvsctl("status").out);
    }
    assert!(scene.lvsctl("status").out.contains("probes fail"));
}

#[test]
fn status_reports_failing_client_connections_when_quorum_is_lost() {
    let case = case("web", "", "vip");
    let mut scene = PathTestbed::start(&[case]);
    let _set = scene.lvsctl("fleet set no_quorum=sticky --yes --wait").expect_success();
    for name in [LVS_2.0, RS_1.0] {
        scene.fleet.kill(name);
    }
    for (script, fails) in [("drop input ip daddr $VIP", true), ("allow", false)] {
        scene.repair(case, script);
        let started_at = Instant::now();
        loop {
            let (clients, status) = (scene.unreachable_services(), scene.lvsctl("status"));
            if [clients.contains(case.name), status.out.contains("new connections do not complete")]
                == [fails; 2]
            {
                break;
            }
            assert!(started_at.elapsed() < MINUTE, "{clients:?} {status:?}");
        }
    }
}

#[test]
fn healthy_services_raise_no_alarm_through_failovers_and_drains() {
    let scene = PathTestbed::start(&[
        case("dr", "", "vip"),
        case("dr-v6", "", "vip"),
        case("dr-mark", "", "vip"),
        case("dr-director", "", ""),
        case("nat", NAT, "gateway"),
        case("tunnel", TUNNEL, "tunnel"),
        case("persistent", "persistence: 10m", "vip"),
        case("guarded", "", "vip; drop input ip daddr $VIP ip saddr != $CLIENT"),
        case(
            "fenced",
            "",
            "vip\nlvs-1: drop input ip daddr $VIP tcp dport $PORT ip saddr != $CLIENT",
        ),
        case("idle-agent", "persistence: 10m", ""),
        case("idle-mark-agent", "persistence: 10m", ""),
        case("idle-unprobed", "probe: false", ""),
    ]);
    for next in [LVS_2.0, LVS_1.0] {
        timing::assert_no_fault_for("all are served", Duration::from_secs(40), || {
            let failing = [scene.unreachable_services(), scene.services_not_serving()];
            failing
                .iter()
                .any(|it| !it.is_empty())
                .then(|| format!("{failing:?}\n{}", scene.lvsctl("status").out))
        });
        for name in ["guarded", "fenced", "idle-agent", "dr-director"] {
            scene.unreachable_services();
            let table = scene.lvsctl(&format!("probe {name}")).expect_success();
            assert!(!table.contains("unknown"), "{table}");
        }
        // Only probes have persistence templates on that real server.
        let _drained =
            scene.lvsctl(&format!("drain {} --yes --wait --deadline 20s", RS_1.0)).expect_success();
        let _undrained = scene.lvsctl(&format!("undrain {}", RS_1.0)).expect_success();
        let _moved = scene.lvsctl(&format!("failover --to {next}")).expect_success();
        assert!(
            (0..5).any(|_| scene.unreachable_services().is_empty()),
            "{:?}",
            scene.unreachable_services()
        );
    }
    let events = scene.lvsctl("events -n 0 -o json").expect_success();
    assert!(!events.contains("path-failed"), "{events}");
}
