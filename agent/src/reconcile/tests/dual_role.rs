//! Tests for a director that is also a real server.

use lvsmesh_core::kernel_target::HANDOVER_TIME;
use lvsmesh_core::model::{Connections, Pool, RealServer, SchedulerFlag, Service, Vip};
use lvsmesh_core::vrrp::Master;

use super::*;

/// `lvs-2` has the real server role. `lvs-1` is only listed in the pool.
#[tokio::test]
async fn dual_role_node_has_ipvs_services_only_as_holder() {
    for node_id in [LVS_1, LVS_2] {
        let mut document = reference_document();
        let real_servers = [101, 102].map(|last| RealServer::new(ip(last), 80, 1));
        document.pools = vec![Pool::new("web", real_servers.to_vec())];
        let mut machine = Machine::new(node_id);
        machine.fleet = TestFleet::with_document(document);
        machine.run_round(Tenure::None).await;
        assert_eq!(machine.kernel.state().table.as_ref().unwrap().len(), 0);
        assert!(!machine.runner.is_table_ready(&machine.fleet.applied(), &holdings(HOLDING)));

        machine.run_round(Tenure::Preparing { epoch: 7 }).await;
        assert!(machine.runner.is_table_ready(&machine.fleet.applied(), &holdings(HOLDING)));
        assert_eq!(machine.kernel.state().table.as_ref().unwrap().len(), 1);
        assert!(!machine.runner.must_remove_holder_services(&holdings(HOLDING)));
        assert!(machine.runner.must_remove_holder_services(&holdings(Tenure::None)));

        machine.take_executed_actions();
        let report = machine.run_round(Tenure::None).await;
        assert_eq!(
            machine.take_executed_actions(),
            [
                "set net/ipv4/vs/expire_nodest_conn to 0",
                "remove service tcp 192.168.3.100:80",
                "set net/ipv4/vs/expire_nodest_conn to 1",
            ],
            "the kernel must keep the connections"
        );
        let is_vip_on_lo = |it: &Address| it.interface == "lo" && it.address == ip(100);
        assert!(machine.kernel.state().addresses.iter().any(is_vip_on_lo));
        assert!(report.converged && report.drift_repaired == 0, "{report:?}");
        assert!(!machine.runner.must_remove_holder_services(&holdings(Tenure::None)));
    }
}

/// The old holder still forwards to this node, and an empty service would refuse those connections.
#[tokio::test]
async fn successor_adds_each_service_together_with_its_real_servers() {
    let mut document = reference_document();
    document.vips.push(Vip::new("shop", "eth0", 52, vec![ip(110)]));
    document.services.push(Service::new("shop", "shop", 80, "web"));
    let mut machine = Machine::new(LVS_2);
    machine.fleet = TestFleet::with_document(document);
    machine.run_round(Tenure::Preparing { epoch: 7 }).await;
    let actions = machine.take_executed_actions();
    let table_actions = actions.iter().filter(|action| action.contains(":80"));
    let objects: Vec<&str> = table_actions.filter_map(|action| action.split(' ').nth(1)).collect();
    assert_eq!(objects, ["service", "real", "real"].repeat(2), "{actions:#?}");
}

fn hashed_document(last_octets: &[u8]) -> Document {
    let mut document = reference_document();
    document.fleet.ipvs.connections = Connections::Auto;
    let real_servers = last_octets.iter().map(|last| RealServer::new(ip(*last), 80, 1));
    document.pools = vec![Pool::new("web", real_servers.collect())];
    document.services = vec![Service {
        scheduler: Scheduler::Mh,
        flags: [SchedulerFlag::MhPort].into(),
        ..Service::new("web", "web", 80, "web")
    }];
    document
}

#[tokio::test]
async fn successor_builds_a_hashed_service_in_the_holders_order_and_unseen_by_its_own_connections()
{
    let mut machine = Machine::new(LVS_2);
    machine.fleet = TestFleet::with_document(hashed_document(&[7, 8, 9, 102]));
    // Only a standby without the copy builds its table when it takes over.
    machine.kernel.state().refuses_copy_guard = true;
    machine.runner.set_masters([("web".to_owned(), Master::Router)].into());
    machine.run_round(Tenure::None).await;
    machine.runner.set_masters([("web".to_owned(), Master::ThisAgent)].into());
    let order = [8, 102, 9].map(|last| (ip(last), 80).into()).to_vec();
    machine.runner.remember_order(&ReorderRequest {
        service: web_service_key(),
        order,
        real_servers: vec![],
    });
    machine.take_executed_actions();
    machine.run_round(Tenure::Preparing { epoch: 7 }).await;
    let actions = machine.take_executed_actions();
    let expected =
        ["sloppy_tcp to 0", "add service", ".9:80", ".102:80", ".8:80", ".7:80", "sloppy_tcp to 1"];
    assert_eq!(actions.len(), expected.len(), "{actions:#?}");
    assert!(
        actions.iter().zip(expected).all(|(action, part)| action.contains(part)),
        "{actions:#?}"
    );
}

#[tokio::test]
async fn hashed_service_outlasts_the_tenure_by_the_handover_time_even_if_the_agent_stops() {
    for stops in [false, true] {
        let mut fixture = LoopFixture::start_with_document(LVS_2, hashed_document(&[3, 102]));
        // With the copy, a running agent keeps the service behind `backup_only`.
        fixture.kernel.state().refuses_copy_guard = !stops;
        fixture.tenure.send_replace(HOLDING);
        fixture.wait_for_report("it has the service", |it| !it.hashed.is_empty()).await;
        let released_at = Instant::now();
        fixture.tenure.send_replace(Tenure::None);
        if stops {
            fixture.shutdown.cancel();
        }
        let removed = async {
            while !fixture.kernel.state().table.as_ref().unwrap().is_empty() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(30), removed).await.unwrap();
        assert!(released_at.elapsed() >= HANDOVER_TIME, "stops: {stops}");
    }
}

#[tokio::test]
async fn dual_role_standby_keeps_its_entries_when_another_service_loses_a_real_server() {
    let document_with = |last_octets: &[u8]| {
        let mut document = reference_document();
        let real_servers = last_octets.iter().map(|last| RealServer::new(ip(*last), 25, 1));
        document.vips.push(Vip::new("mail", "eth0", 52, vec![ip(110)]));
        document.pools.push(Pool::new("mail", real_servers.collect()));
        document.services.push(Service::new("mail", "mail", 25, "mail"));
        document
    };
    let removal = "remove real server 192.168.3.9:25 from tcp 192.168.3.110:25";
    let paused = vec![
        "set net/ipv4/vs/expire_nodest_conn to 0",
        removal,
        "set net/ipv4/vs/expire_nodest_conn to 1",
    ];
    let cases = [
        (LVS_2, Tenure::None, paused),
        (LVS_2, HOLDING, vec![removal]),
        (LVS_1, Tenure::None, vec![removal]),
    ];
    for (node_id, tenure, expected) in cases {
        let mut machine = Machine::new(node_id);
        machine.fleet = TestFleet::with_document(document_with(&[8, 9]));
        machine.run_round(tenure).await;
        machine.take_executed_actions();
        machine.fleet.apply_document(document_with(&[8]));
        machine.run_round(tenure).await;
        assert_eq!(machine.take_executed_actions(), expected, "{node_id:?}, {tenure:?}");
    }
}

#[tokio::test]
async fn standby_reports_a_fault_if_a_pool_has_an_address_that_it_did_not_declare() {
    let mut machine = Machine::new(LVS_1);
    let in_pool = Address { interface: "eth0".into(), address: ip(3), prefix: 24, marked: false };
    machine.kernel.state().addresses.insert(in_pool);
    let faults = machine.run_round(Tenure::None).await.faults;
    let [fault] = faults.as_slice() else { panic!("{faults:?}") };
    assert!(fault.sentence.starts_with("real server 192.168.3.3 is this director"), "{fault}");
    assert_eq!(machine.run_round(HOLDING).await.faults, []);
}
