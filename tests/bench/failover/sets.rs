//! Measures one VIP of an active/active pair: a named failover set, beside one of two keepalived instances.

use std::net::Ipv4Addr;
use std::time::Duration;

use lvsmesh_core::model::Attach;
use lvsmesh_tests::document::{CLIENT, Document, LVS_1, LVS_2};
use lvsmesh_tests::fleet::Fleet;
use lvsmesh_tests::peers::{Instance, Keepalived};
use lvsmesh_tests::probe::Echo;
use lvsmesh_tests::watcher::Watcher;
use lvsmesh_tests::{Lab, eventually};

use crate::results::{Comparison, Measurement, Row};
use crate::{
    Case, Event, KEEPALIVED_1, KEEPALIVED_2, KEEPALIVED_VIP, Options, WAIT_TIMEOUT, fleet_options,
    measure_event, phase_offset, start_fleet,
};

/// The measured VIPs, which start on the second machine of each pair. The first machine holds the other VIP.
const SET_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 110);
const INSTANCE_VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 210);

const PROFILE: &str = "default";
const CASES: [Case; 2] = [(Event::Silent, "1", Some(0.15)), (Event::Moved, "1", None)];

/// Returns one machine's instances, with these priorities for `web` and for the measured instance `db`.
fn instances(interval: &'static str, [web, db]: [u8; 2]) -> [Instance; 2] {
    let backup = |vip: Ipv4Addr| Instance::backup(2, interval, &[vip.into()]);
    [
        Instance { vrid: 52, priority: web, ..backup(KEEPALIVED_VIP) },
        Instance { name: "db", vrid: 54, priority: db, ..backup(INSTANCE_VIP) },
    ]
}

/// Measures the time until `to` answers for `vip` instead of `from`.
fn measure_move(
    lab: &Lab,
    vip: Ipv4Addr,
    [from, to]: [&str; 2],
    delay: Duration,
    trigger: impl FnOnce(),
) -> Measurement {
    let watcher = Watcher::start(lab, lab.node(CLIENT.0), vip);
    measure_event(&watcher, from, delay, trigger, |watcher, mark| {
        watcher.answered_by(mark).is_some_and(|by| by == to)
    })
}

/// keepalived has no command that moves an instance, so a planned move is a reload with a lower priority.
fn measure_keepalived(lab: &Lab, (event, interval, _): Case, delay: Duration) -> Measurement {
    let start = |name: &str, priorities: [u8; 2]| {
        Keepalived::start(lab, lab.node(name), &instances(interval, priorities))
    };
    let pair = [start(KEEPALIVED_1.0, [150, 100]), start(KEEPALIVED_2.0, [100, 150])];
    eventually("each keepalived is the master of one instance", WAIT_TIMEOUT, || {
        let states = pair.each_ref().map(|keepalived| {
            ["web", "db"].map(|name| keepalived.state_history_of(name).pop().unwrap_or_default())
        });
        (states == [["MASTER", "BACKUP"], ["BACKUP", "MASTER"]]).then_some(())
    });
    let machines = [KEEPALIVED_2.0, KEEPALIVED_1.0];
    let measurement = measure_move(lab, INSTANCE_VIP, machines, delay, || {
        if event == Event::Moved {
            pair[1].reload_instances(&instances(interval, [100, 50]));
        } else {
            lab.cut_off(KEEPALIVED_2.0);
        }
    });
    // A clean stop removes the addresses.
    for keepalived in pair {
        keepalived.stop();
    }
    lab.reconnect(KEEPALIVED_2.0);
    measurement
}

fn measure_fleet(fleet: &Fleet, event: Event, delay: Duration) -> Measurement {
    fleet.ctl.fail_over(&["--to", LVS_1.0]);
    fleet.ctl.fail_over(&["--vip", "db", "--to", LVS_2.0]);
    let succeeds = |command: &[&str]| fleet.ctl.run(command).code == 0;
    eventually("each director can replace the other", WAIT_TIMEOUT, || {
        let is_ready = succeeds(&["status"]) && succeeds(&["node", "can-stop", LVS_2.0]);
        is_ready.then_some(())
    });
    // A standby takes over early only after the holder has answered two test probes.
    std::thread::sleep(Duration::from_secs(3));
    let measurement = measure_move(&fleet.lab, SET_VIP, [LVS_2.0, LVS_1.0], delay, || {
        if event == Event::Moved {
            let _moved = fleet.ctl.run(&["failover", "--vip", "db"]).expect_success();
        } else {
            fleet.lab.cut_off(LVS_2.0);
        }
    });
    fleet.lab.reconnect(LVS_2.0);
    measurement
}

/// Measures the cases that `options` select. In each round, keepalived and this build take turns.
pub(crate) fn run(options: &Options) -> Vec<Comparison> {
    let cases: Vec<Case> =
        CASES.into_iter().filter(|(event, ..)| options.selects(*event, PROFILE)).collect();
    if cases.is_empty() || options.rounds == 0 {
        return Vec::new();
    }
    let fleet = start_fleet(&fleet_options(PROFILE, false, true), Attach::Responder);
    fleet.apply(&Document {
        attach: "responder",
        extra_fleet_keys: ", no_quorum: auto".to_owned(),
        extra_vip_groups: format!(
            "  - {{ name: db, addresses: [{SET_VIP}], interface: eth0, attach: responder,
      vrrp: {{ vrid: 53 }}, failover_set: db }}\n"
        ),
        ..Document::vip_only()
    });
    let servers = fleet.lab.nodes().iter().filter(|node| node.name != CLIENT.0);
    let _echoes: Vec<Echo> = servers.map(Echo::start).collect();
    let empty_rows = |&(event, interval, max_ratio): &Case| Comparison {
        event,
        max_ratio,
        keepalived: Row::new(format!(
            "{event:?}, one of keepalived's two instances, adverts of {interval} s"
        )),
        releases: vec![Row::new(format!("{event:?}, lvsmesh's named set at {PROFILE}"))],
    };
    let mut comparisons: Vec<Comparison> = cases.iter().map(empty_rows).collect();
    for round in 1..=options.rounds {
        println!("failover sets, round {round}");
        let delay = phase_offset(round);
        for (&case, comparison) in cases.iter().zip(&mut comparisons) {
            comparison.keepalived.add_round(measure_keepalived(&fleet.lab, case, delay));
            let measurement = measure_fleet(&fleet, comparison.event, delay);
            comparison.releases[0].add_round(measurement);
        }
    }
    comparisons
}
