//! Tests for the sync daemons of the copy, and their guard.

use lvsmesh_core::kernel_target::copy_roles::Obstacle;
use lvsmesh_core::model::{Connections, Encapsulation, Forwarding, Pool, RealServer, Service};

use super::*;
use crate::connection_copy::ConnectionCopy;

fn copying_document() -> Document {
    let mut document = reference_document();
    document.fleet.ipvs.connections = Connections::Auto;
    document.services[0].scheduler = Scheduler::Mh;
    document
}

fn copying_machine(node_id: NodeId) -> (Machine, ConnectionCopy) {
    let (mut machine, copy) = (Machine::new(node_id), ConnectionCopy::default());
    machine.fleet = TestFleet::with_document(copying_document());
    machine.runner = machine.runner.with_connection_copy(copy.clone());
    (machine, copy)
}

async fn settle(machine: &mut Machine, tenure: Tenure) {
    for _ in 0..3 {
        machine.run_round(tenure).await;
    }
    machine.take_executed_actions();
}

/// Returns the number of sync daemons, and whether they are guarded.
fn daemons(machine: &Machine) -> (usize, bool) {
    let kernel = machine.kernel.state();
    (kernel.globals.daemons.len(), kernel.has_copy_guard)
}

#[tokio::test]
async fn daemons_run_only_behind_their_guard_and_end_with_the_agent() {
    let (mut machine, copy) = copying_machine(LVS_1);
    machine.kernel.state().refuses_copy_guard = true;
    let report = machine.run_round(Tenure::None).await;
    assert!(report.converged, "{report:?}");
    assert_eq!(daemons(&machine), (0, false));
    assert!(matches!(copy.roles.borrow().obstacle, Some(Obstacle::Unguarded(_))));

    machine.kernel.state().refuses_copy_guard = false;
    machine.restart();
    machine.run_round(Tenure::None).await;
    assert_eq!(daemons(&machine), (2, true));

    assert!(machine.runner.stop_copy());
    machine.run_round(Tenure::None).await;
    assert_eq!(daemons(&machine), (0, false));
}

#[tokio::test]
async fn restart_after_a_crash_leaves_the_daemons_running() {
    let (mut machine, _) = copying_machine(LVS_1);
    settle(&mut machine, Tenure::None).await;
    machine.restart();
    machine.run_round(Tenure::None).await;
    assert_eq!(machine.take_executed_actions(), [""; 0]);
}

#[tokio::test]
async fn takeover_and_release_of_a_real_server_are_one_write_each() {
    let (mut machine, copy) = copying_machine(LVS_2);
    settle(&mut machine, Tenure::None).await;
    assert_eq!(copy.roles.borrow().receiving_obstacle, None);
    assert!(!machine.runner.is_table_ready(&machine.fleet.applied(), &holdings(HOLDING)));
    for (tenure, value) in [(HOLDING, 0), (Tenure::None, 1)] {
        machine.run_round(tenure).await;
        let mut actions = machine.take_executed_actions();
        actions.retain(|it| !it.contains("sloppy_tcp") && !it.contains("schedule_icmp"));
        assert_eq!(actions, [format!("set net/ipv4/vs/backup_only to {value}")]);
    }
}

#[tokio::test]
async fn switching_sloppy_tcp_does_not_touch_the_disk() {
    let (mut machine, _) = copying_machine(LVS_1);
    settle(&mut machine, Tenure::None).await;
    let stored = machine.load_ownership_record();
    for (tenure, value) in [(HOLDING, 0), (Tenure::None, 1)] {
        machine.run_round(tenure).await;
        assert!(
            machine
                .take_executed_actions()
                .contains(&format!("set net/ipv4/vs/sloppy_tcp to {value}"))
        );
        assert_eq!(machine.load_ownership_record(), stored);
    }
}

#[tokio::test]
async fn daemons_stop_before_a_real_server_of_the_other_family_is_added() {
    let (mut machine, copy) = copying_machine(LVS_1);
    settle(&mut machine, HOLDING).await;
    let mut document = copying_document();
    document
        .pools
        .push(Pool::new("six", vec![RealServer::new("2001:db8::3".parse().unwrap(), 81, 1)]));
    let forwarding = Forwarding::Tunnel(Encapsulation::Ipip);
    document.services.push(Service { forwarding, ..Service::new("mixed", "web", 81, "six") });
    machine.fleet = TestFleet::with_document(document);
    let report = machine.run_round(HOLDING).await;
    assert!(report.converged && report.warnings.is_empty(), "{report:?}");
    let actions = machine.take_executed_actions();
    let last_stop = actions.iter().rposition(|it| it.contains("sync daemon")).unwrap();
    assert!(
        actions.iter().position(|it| it.contains("2001:db8::3")) > Some(last_stop),
        "{actions:#?}"
    );
    assert_eq!(copy.roles.borrow().obstacle, Some(Obstacle::MixedFamilies("mixed".into())));
}
