//! Tests that after a crash between any two operations, the restarted agent completes the change and leaves foreign
//! objects alone.

use lvsmesh_core::model::Document;

use super::scale::{document_with_services, with_second_server_weight};
use super::*;

/// Builds two documents whose diff has operations of every kind: settings, real servers and services are added, changed
/// and removed. On a dual-role node, the VIP on `lo` changes too.
fn documents_before_and_after() -> (Document, Document) {
    let mut before = document_with_services(6);
    before.pools.extend(reference_document().pools);
    before.services.extend(reference_document().services);
    let mut after =
        with_second_server_weight(with_second_server_weight(document_with_services(8), 1, 0), 2, 9);
    after.services[3].scheduler = Scheduler::Rr;
    after.services.remove(0);
    after.pools.remove(0);
    (before, after)
}

async fn crash_and_recover(node_id: NodeId, operations: usize) -> (Machine, usize) {
    let (before, after) = documents_before_and_after();
    let mut machine = Machine::new(node_id);
    let (key, service) = foreign_service();
    machine.kernel.state().table.as_mut().unwrap().insert(key, service);
    machine.fleet = TestFleet::with_document(before);
    assert!(machine.run_round(HOLDING).await.converged);
    machine.take_executed_actions();

    machine.fleet.apply_document(after);
    machine.kernel.state().dies_after = Some(operations);
    machine.run_round_with_depth(HOLDING, ReadDepth::SkipTable).await;
    let performed = machine.take_executed_actions().len();
    machine.kernel.state().dies_after = None;
    machine.restart();
    assert!(machine.run_round(HOLDING).await.converged, "after {operations} operations");
    (machine, performed)
}

#[tokio::test]
async fn restart_completes_plan_after_crash_at_any_operation() {
    for node_id in [LVS_1, LVS_2] {
        let (uninterrupted, count) = crash_and_recover(node_id, usize::MAX).await;
        assert!(count > 10, "{count} operations are few");
        let (table, addresses, sysctls) = {
            let kernel = uninterrupted.kernel.state();
            (kernel.table.clone(), kernel.addresses.clone(), kernel.sysctls.clone())
        };
        for operations in 0..=count {
            let (machine, performed) = crash_and_recover(node_id, operations).await;
            assert_eq!(performed, operations, "it died when it should");
            let kernel = machine.kernel.state();
            assert_eq!(kernel.table, table, "{node_id}, after {operations} operations");
            assert_eq!(kernel.addresses, addresses, "{node_id}, after {operations} operations");
            assert_eq!(kernel.sysctls, sysctls, "{node_id}, after {operations} operations");
            let (key, service) = foreign_service();
            assert_eq!(
                kernel.table.as_ref().unwrap()[&key],
                service,
                "the foreign one is as it was"
            );
            assert_eq!(
                machine.load_ownership_record().services,
                machine.planned_service_keys(HOLDING)
            );
        }
    }
}

impl Machine {
    fn planned_service_keys(&self, tenure: Tenure) -> BTreeSet<ServiceKey> {
        let is_holder = tenure != Tenure::None;
        let plan =
            lvsmesh_core::kernel_target::plan_node(&self.fleet.state, self.node_id, is_holder);
        plan.table.into_keys().collect()
    }
}
