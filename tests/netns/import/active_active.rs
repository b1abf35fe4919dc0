//! Migration of an active/active keepalived pair under traffic, by the steps in `docs/migrate.md`.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use lvsmesh_tests::document::{CLIENT, FLEET, LVS_1, LVS_2, VIP};
use lvsmesh_tests::fleet::{Fleet, Options};
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::{ArpProber, Echo, Prober};
use lvsmesh_tests::{Lab, scaled, timing};

const A: &str = LVS_1.0;
const B: &str = LVS_2.0;
const GROUPS: [(&str, Ipv4Addr); 2] = [("web", VIP), ("db", Ipv4Addr::new(192, 168, 3, 110))];
const TIMEOUT: Duration = Duration::from_secs(30);

/// Starts keepalived on a director, with these priorities for `web` and `db`.
fn start_keepalived(fleet: &Fleet, director: &str, priorities: [u8; 2]) -> Keepalived {
    let instances = [0, 1].map(|index: usize| {
        let ((name, address), vrid) = (GROUPS[index], [51, 52][index]);
        let base = Instance::backup(2, "1", &[address.into()]);
        Instance { name, vrid, priority: priorities[index], ..base }
    });
    Keepalived::start(&fleet.lab, fleet.lab.node(director), &instances)
}

fn wait_for_states(keepalived: &Keepalived, states: [&str; 2]) {
    let reached = timing::poll_until(TIMEOUT, || {
        let last = GROUPS.map(|(name, _)| keepalived.state_history_of(name).pop());
        (last == states.map(|state| Some(state.to_owned()))).then_some(())
    });
    assert!(reached.is_some(), "keepalived does not enter {states:?}:\n{}", keepalived.output());
}

/// Waits until the client gets its answers for `web` and `db` from `expected`.
fn wait_until_answered_by(probers: &[Prober; 2], step: &str, expected: [&str; 2]) {
    let responders =
        || probers.each_ref().map(|it| it.current_responder(Duration::from_millis(200)));
    let reached = timing::poll_until(TIMEOUT, || {
        (responders() == expected.map(|name| Some(name.to_owned()))).then_some(())
    });
    assert!(reached.is_some(), "{step}: {:?} answer, not {expected:?}", responders());
}

fn wait_for_holders(fleet: &Fleet, expected: [&str; 2]) {
    fleet.wait_for_status(&format!("{expected:?} hold web and db"), TIMEOUT, |status| {
        status.vips.iter().map(|vip| vip.holder.as_str()).eq(expected)
    });
}

#[test]
fn active_active_pair_is_replaced_and_each_vip_ends_where_it_was() {
    let options =
        Options { dedicated_directors: true, without_witness: true, ..Options::default() };
    let fleet = Fleet::start_on(Lab::new(&[LVS_1, LVS_2, CLIENT]), &options);
    let first = start_keepalived(&fleet, A, [150, 100]);
    let second = start_keepalived(&fleet, B, [100, 150]);
    wait_for_states(&first, ["MASTER", "BACKUP"]);
    wait_for_states(&second, ["BACKUP", "MASTER"]);
    let _echoes = [A, B].map(|name| Echo::start(fleet.lab.node(name)));
    // The capture and the probers fail the test if two machines answer one request.
    let _capture = fleet.lab.start_capture();
    let probers = GROUPS.map(|(_, address)| Prober::start(fleet.client(), address));
    let _arp_probers = GROUPS
        .map(|(_, address)| ArpProber::start(fleet.client(), address, Duration::from_millis(10)));
    wait_until_answered_by(&probers, "under keepalived", [A, B]);
    let started_at = Instant::now();

    let [a, b] = [A, B].map(|name| {
        format!("{name}={}", fleet.lab.directory(name).join("keepalived.conf").display())
    });
    let import = ["import", "keepalived", "--fleet", FLEET, "--node", &a, "--node", &b];
    let document = fleet.ctl.run(&import).expect_success();
    assert!(document.contains("failover_set: db"), "{document}");

    second.stop();
    wait_for_states(&first, ["MASTER", "MASTER"]);
    let _applied = fleet.ctl.apply(&document, &["--wait", "ready"]).expect_success();
    // A named set has no holder while it yields.
    wait_for_holders(&fleet, [B, ""]);
    wait_until_answered_by(&probers, "while the fleet yields", [A, A]);

    for (name, _) in GROUPS {
        let _printed = fleet.ctl.run(&["vip", "take", name]).expect_success();
    }
    wait_for_states(&first, ["BACKUP", "BACKUP"]);
    wait_until_answered_by(&probers, "after `vip take`", [B, B]);

    first.stop();
    wait_for_holders(&fleet, [A, B]);
    wait_until_answered_by(&probers, "without keepalived", [A, B]);

    // One keepalived failover: three advert intervals plus the skew time of priority 100, and a margin.
    let max_outage = scaled(Duration::from_millis(3610 + 1000));
    for ((name, _), prober) in GROUPS.iter().zip(&probers) {
        let outage = prober.longest_outage(started_at).expect("there were answers");
        timing::log_line(&format!("{name}: longest outage {:?}", outage.duration));
        assert!(outage.duration <= max_outage, "{name}: {outage:?}");
    }
}
