//! Tests that rounds read little kernel state and that a stale cache is soon corrected.

use lvsmesh_core::model::{Document, Pool, PoolSource, RealServer, Service};
use lvsmesh_kernel::fake::Reads;

use super::*;

/// Builds a document with `count` services, each with its own pool of two unmanaged real servers.
pub(super) fn document_with_services(count: u16) -> Document {
    let mut document = reference_document();
    document.pools.clear();
    document.services.clear();
    for index in 0..count {
        let port = 1000 + index;
        let real_server = |last| RealServer::new(IpAddr::from([10, 0, 0, last]), port, 1);
        let name = format!("s{index}");
        document.pools.push(Pool::new(&name, vec![real_server(1), real_server(2)]));
        document.services.push(Service::new(&name, "web", port, &name));
    }
    document
}

fn service_key(index: u16) -> ServiceKey {
    ServiceKey::Address { protocol: Protocol::Tcp, address: ip(100), port: 1000 + index }
}

pub(super) fn with_second_server_weight(
    mut document: Document,
    pool_index: usize,
    weight: u32,
) -> Document {
    if let PoolSource::Listed(listed) = &mut document.pools[pool_index].source {
        listed[1].weight = weight;
    }
    document
}

async fn converged_director(count: u16) -> Machine {
    let mut machine = Machine::new(LVS_1);
    machine.fleet = TestFleet::with_document(document_with_services(count));
    assert!(machine.run_round(Tenure::None).await.converged);
    machine.take_executed_actions();
    machine.kernel.state().reads = Reads::default();
    machine
}

impl Machine {
    fn take_kernel_reads(&self) -> Reads {
        std::mem::take(&mut self.kernel.state().reads)
    }
}

#[tokio::test]
async fn weight_change_runs_one_op_and_reads_back_one_service() {
    let mut machine = converged_director(100).await;
    machine.fleet.apply_document(with_second_server_weight(document_with_services(100), 70, 9));
    let report = machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await;
    assert!(report.converged, "{report:?}");
    let operation =
        "set real server 10.0.0.2:1070 of tcp 192.168.3.100:1070 to weight 9, route".to_owned();
    assert_eq!(machine.take_executed_actions(), [operation]);
    assert_eq!(
        machine.take_kernel_reads(),
        Reads { services: vec![service_key(70)], ..Reads::default() }
    );
}

#[tokio::test]
async fn kernel_is_not_read_before_update_when_only_ipvs_table_changes() {
    let mut machine = converged_director(100).await;
    for (weight, depth, host_reads) in
        [(9, ReadDepth::CacheOnly, 1), (8, ReadDepth::SkipTable, 2), (7, ReadDepth::CacheOnly, 1)]
    {
        machine.kernel.state().host_reads = 0;
        machine.fleet.apply_document(with_second_server_weight(
            document_with_services(100),
            70,
            weight,
        ));
        assert!(machine.run_round_with_depth(Tenure::None, depth).await.converged);
        assert_eq!(machine.take_executed_actions().len(), 1);
        assert_eq!(machine.kernel.state().host_reads, host_reads, "{depth:?}");
    }
    // Non-table state is read first if the plan changes any of it.
    machine.kernel.state().host_reads = 0;
    let mut other = document_with_services(100);
    other.fleet.ipvs.timeouts.tcp = Some(Duration::from_secs(77));
    machine.fleet.apply_document(other);
    assert!(machine.run_round_with_depth(Tenure::None, ReadDepth::CacheOnly).await.converged);
    assert_eq!(machine.kernel.state().globals.timeouts.tcp, 77);
    assert_eq!(machine.kernel.state().host_reads, 2);
}

#[tokio::test]
async fn periodic_drift_checks_cover_all_services_without_full_table_read() {
    let mut machine = converged_director(100).await;
    let mut read = BTreeSet::new();
    for _ in 0..100_u16.div_ceil(32) {
        assert!(
            machine.run_round_with_depth(Tenure::None, ReadDepth::PartialTable).await.converged
        );
        let reads = machine.take_kernel_reads();
        assert_eq!((reads.whole, reads.lists), (0, 1));
        assert!(reads.services.len() >= 32, "{}", reads.services.len());
        read.extend(reads.services);
    }
    assert_eq!(read, (0..100).map(service_key).collect(), "each had its turn");
    assert_eq!(machine.take_executed_actions(), [""; 0]);
}

#[tokio::test]
async fn every_kind_of_table_drift_is_detected_and_repaired() {
    let tampered: [(&str, ExternalChange); 6] = [
        ("cleared", |kernel| kernel.table.as_mut().unwrap().clear()),
        ("a service gone", |kernel| {
            kernel.table.as_mut().unwrap().remove(&service_key(70));
        }),
        ("a service changed", |kernel| {
            kernel.table.as_mut().unwrap().get_mut(&service_key(70)).unwrap().spec.scheduler =
                "rr".into();
        }),
        ("a real server gone", |kernel| {
            let table = kernel.table.as_mut().unwrap();
            table.get_mut(&service_key(70)).unwrap().destinations.pop_first();
        }),
        ("a weight changed", |kernel| {
            let table = kernel.table.as_mut().unwrap();
            for destination in table.get_mut(&service_key(70)).unwrap().destinations.values_mut() {
                destination.weight = 0;
            }
        }),
        ("a service made anew without real servers", |kernel| {
            kernel.table.as_mut().unwrap().get_mut(&service_key(70)).unwrap().destinations.clear();
        }),
    ];
    for (case, tamper) in tampered {
        for depth in [ReadDepth::PartialTable, ReadDepth::FullTable] {
            let mut machine = converged_director(100).await;
            let before = machine.kernel.state().table.clone();
            tamper(&mut machine.kernel.state());
            for _ in 0..4 {
                machine.run_round_with_depth(Tenure::None, depth).await;
            }
            assert_eq!(machine.kernel.state().table, before, "{case}, {depth:?}");
            assert!(machine.runner.report().drift_repaired > 0, "{case}, {depth:?}");
        }
    }
}

#[tokio::test]
async fn whole_table_is_reread_when_update_fails_on_stale_cache() {
    let mut machine = converged_director(100).await;
    machine.kernel.state().table.as_mut().unwrap().clear();
    machine.fleet.apply_document(with_second_server_weight(document_with_services(100), 70, 9));
    let report = machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await;
    assert!(report.converged, "{report:?}");
    assert_eq!(report.warnings, [], "the surprise is no failure any more");
    let table = machine.kernel.state().table.clone().unwrap();
    assert_eq!(table.len(), 100);
    assert_eq!(
        table[&service_key(70)].destinations.values().map(|d| d.weight).collect::<Vec<_>>(),
        [1, 9]
    );
    assert_eq!(machine.take_kernel_reads().whole, 2, "before and after");
}

#[tokio::test]
async fn persistent_failure_is_retried_without_repeated_full_reads() {
    let mut machine = converged_director(100).await;
    let mut with_missing_scheduler = document_with_services(100);
    with_missing_scheduler.services[70].scheduler = Scheduler::Mh;
    machine.fleet.apply_document(with_missing_scheduler);
    machine.kernel.state().missing_schedulers.insert("mh".into());
    for round in 0..3 {
        let report = machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await;
        assert!(!report.converged);
        assert_eq!(report.warnings.len(), 1, "{:?}", report.warnings);
        assert!(report.warnings[0].sentence.contains("set service"), "{:?}", report.warnings);
        // Only the first round with this failure reads the whole table, retries and reads back.
        assert_eq!(machine.take_kernel_reads().whole, usize::from(round == 0), "round {round}");
    }
    machine.kernel.state().missing_schedulers.clear();
    assert!(machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await.converged);
}

#[tokio::test]
async fn table_is_reread_and_ops_are_not_repeated_when_kernel_replies_are_lost() {
    let mut machine = converged_director(100).await;
    let mut changed = document_with_services(100);
    for index in [3, 50, 97] {
        changed = with_second_server_weight(changed, index, 9);
    }
    machine.fleet.apply_document(changed);
    machine.kernel.state().lose_answers = 2;
    let report = machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await;
    assert!(report.converged, "{report:?}");
    assert_eq!(machine.take_executed_actions().len(), 3, "each once");
    assert!(machine.take_kernel_reads().whole > 0);
}

#[tokio::test]
async fn failed_read_invalidates_table_cache() {
    let mut machine = converged_director(100).await;
    machine.kernel.state().fail_observation = Some(Errno::ENOBUFS);
    assert!(!machine.run_round_with_depth(Tenure::None, ReadDepth::PartialTable).await.converged);
    machine.kernel.state().table.as_mut().unwrap().clear();
    assert!(machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await.converged);
    assert_eq!(machine.kernel.state().table.as_ref().unwrap().len(), 100);
}

#[tokio::test]
async fn long_failure_list_is_truncated_in_report() {
    let mut machine = Machine::new(LVS_1);
    let mut unknown = document_with_services(100);
    for service in &mut unknown.services {
        service.scheduler = Scheduler::Mh;
    }
    machine.fleet = TestFleet::with_document(unknown);
    machine.kernel.state().missing_schedulers.insert("mh".into());
    let report = machine.run_round(Tenure::None).await;
    assert!(!report.converged);
    assert_eq!(report.warnings.len(), 17, "{:?}", report.warnings);
    // Each service causes three failures: the service itself and its two skipped real servers.
    assert_eq!(report.warnings[16].sentence, "and 284 more");
}
