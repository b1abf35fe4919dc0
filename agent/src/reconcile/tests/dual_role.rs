//! Tests for a director that is also a real server.

use lvsmesh_core::model::{Pool, RealServer, Service, Vip};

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
    assert!(fault.starts_with("real server 192.168.3.3 is this director"), "{fault}");
    assert_eq!(machine.run_round(HOLDING).await.faults, [""; 0]);
}
