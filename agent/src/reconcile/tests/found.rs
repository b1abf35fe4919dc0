//! Kernel objects that keepalived or a real server's script created before the agent needed them.

use lvsmesh_core::kernel_diff::ipvs_settings::SyncRole;
use lvsmesh_core::kernel_diff::{Address, Destination, Method, Sysctl, Table};
use lvsmesh_core::model::{Coexist, Document, Pool, RealServer, Sync};
use lvsmesh_core::vrrp::Master;

use super::*;

/// keepalived's table: it has another scheduler and weight than the document, and one more server.
fn keepalived_table() -> Table {
    let (_, mut service) = foreign_service();
    let destination = Destination { weight: 9, method: Method::Route, upper: 0, lower: 0 };
    service.destinations = [3, 77].map(|last| ((ip(last), 80).into(), destination)).into();
    [(web_service_key(), service)].into()
}

impl Machine {
    fn beside_keepalived(node_id: NodeId) -> Self {
        let mut document = reference_document();
        document.vips[0].attach = Attach::Responder;
        document.fleet.ipvs.notrack = true;
        document.fleet.ipvs.timeouts.tcp = Some(Duration::from_secs(60));
        let servers = [3, 102].map(|last| RealServer::new(ip(last), 80, 3));
        document.pools = vec![Pool::new("web", servers.to_vec())];
        let machine = Self { fleet: TestFleet::with_document(document), ..Self::new(node_id) };
        machine.start_keepalived();
        machine
    }

    fn start_keepalived(&self) {
        self.kernel.state().has_other_vrrp_daemon = true;
        self.kernel.state().table = Some(keepalived_table());
    }

    fn stop_keepalived(&self) {
        self.kernel.state().has_other_vrrp_daemon = false;
        self.kernel.state().table = Some(Table::new());
    }

    async fn run_under(&mut self, master: Master, tenure: Tenure) -> NodeReport {
        self.runner.set_masters([("web".to_owned(), master)].into());
        self.run_round(tenure).await
    }

    async fn withdraw(&mut self) {
        let record = OwnerRecord::in_data_dir(self.directory.path());
        assert_eq!(teardown(&mut self.kernel, &record).await.unwrap(), [""; 0]);
    }

    fn weights(&self) -> Vec<u32> {
        let table = self.kernel.state().table.clone().unwrap();
        table.values().flat_map(|it| it.destinations.values()).map(|it| it.weight).collect()
    }
}

#[tokio::test]
async fn nothing_changes_until_the_takeover_nor_when_the_trial_is_abandoned() {
    for master in [Master::Unknown, Master::Router, Master::LocalProgram, Master::Member] {
        let mut machine = Machine::beside_keepalived(LVS_1);
        let report = machine.run_under(master, HOLDING).await;
        assert!(report.converged && report.ineligible.is_none() && report.foreign.is_empty());
        let changes = report.found[0].changes.join("\n");
        assert!(changes.starts_with("would remove 192.168.3.77:80: not in"), "{changes}");
        assert!(changes.contains("192.168.3.3:80: weight is 9, should be 3"), "{changes}");

        machine.fleet.apply_document(Document { services: vec![], ..reference_document() });
        machine.run_round(HOLDING).await;
        machine.withdraw().await;
        assert_eq!(machine.take_executed_actions(), [""; 0]);
    }
}

#[tokio::test]
async fn mark_outlasts_a_reboot_and_ends_when_the_daemon_is_gone_and_the_fleet_holds() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    machine.run_under(Master::Router, Tenure::None).await;
    machine.stop_keepalived();
    machine.restart();
    for master in [Master::Unknown, Master::Router] {
        machine.run_under(master, HOLDING).await;
        assert_eq!(machine.take_executed_actions(), [""; 0]);
    }
    let report = machine.run_under(Master::Member, Tenure::None).await;
    assert_eq!((machine.weights(), report.drift_repaired), (vec![3, 3], 0));
    machine.withdraw().await;
    assert_eq!(machine.weights(), [0; 0]);
}

#[tokio::test]
async fn contest_prepares_the_table_only_where_the_daemon_is_gone() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    let mut document = Document::clone(machine.fleet.applied().state.document());
    document.vips[0].vrrp.coexist = Coexist::Contest;
    machine.fleet.apply_document(document);
    machine.run_under(Master::Router, HOLDING).await;
    assert_eq!(machine.weights(), [9, 9]);
    machine.stop_keepalived();
    machine.run_round(HOLDING).await;
    assert_eq!(machine.weights(), [3, 3]);
}

#[tokio::test]
async fn takeover_keeps_common_servers_and_restores_what_the_stopping_daemon_deletes() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    machine.run_under(Master::Router, HOLDING).await;
    assert_eq!(machine.runner.found_groups().len(), 1);
    machine.run_under(Master::ThisAgent, HOLDING).await;
    assert!(machine.runner.found_groups().is_empty());
    let mut removals = machine.take_executed_actions();
    removals.retain(|it| it.starts_with("remove"));
    assert!(removals.len() == 1 && removals[0].contains(".77:80"), "{removals:?}");

    assert!(machine.runner.expects_deletions() && !machine.runner.has_lost_services().await);
    machine.stop_keepalived();
    assert!(machine.runner.has_lost_services().await);
    machine.run_round(HOLDING).await;
    assert_eq!(machine.weights(), [3, 3]);
}

#[tokio::test]
async fn real_server_director_hands_its_table_back_to_the_daemon_but_not_to_a_member() {
    for (successor, weights) in [(Master::Router, vec![3, 3]), (Master::Member, vec![])] {
        let mut machine = Machine::beside_keepalived(LVS_2);
        machine.run_under(Master::ThisAgent, HOLDING).await;
        machine.run_under(successor, Tenure::None).await;
        assert_eq!(machine.weights(), weights);
        machine.withdraw().await;
        assert_eq!(machine.weights(), weights);
    }
}

#[tokio::test]
async fn table_of_a_script_or_a_lost_record_is_adopted_without_a_daemon() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    machine.kernel.state().has_other_vrrp_daemon = false;
    machine.run_under(Master::Unknown, Tenure::None).await;
    assert_eq!(machine.weights(), [3, 3]);
}

#[tokio::test]
async fn daemon_without_services_or_with_unrelated_ones_restricts_nothing() {
    let mut alone = Machine::beside_keepalived(LVS_1);
    alone.stop_keepalived();
    alone.run_round(Tenure::None).await;
    let expected = alone.take_executed_actions();
    for table in [Table::new(), [foreign_service()].into()] {
        let mut machine = Machine::beside_keepalived(LVS_1);
        machine.kernel.state().table = Some(table);
        machine.run_under(Master::LocalProgram, Tenure::None).await;
        assert_eq!(machine.run_round(Tenure::None).await.found, []);
        assert_eq!(machine.take_executed_actions(), expected);
    }
}

#[tokio::test]
async fn service_of_a_routed_group_is_never_left_to_a_daemon() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    let mut document = Document::clone(machine.fleet.applied().state.document());
    document.vips[0] = lvsmesh_core::model::Vip::new_routed("web", vec![ip(100)]);
    document.services[0].scheduler = Scheduler::Mh;
    document.services[0].persistence = Default::default();
    document.pools = vec![Pool::new("web", vec![RealServer::new(ip(3), 80, 3)])];
    machine.fleet = TestFleet::with_document(document);
    machine.run_round(Tenure::None).await;
    assert_eq!(machine.weights(), [3]);
}

#[tokio::test]
async fn vip_of_a_real_servers_script_stays_hidden_even_if_the_agent_starts_first() {
    let arp_ignore = Sysctl("net/ipv4/conf/all/arp_ignore".to_owned());
    for reboots in [false, true] {
        let mut machine = Machine::new(WEB_1);
        let vip = Address { interface: "lo".into(), address: ip(100), prefix: 32, marked: false };
        machine.kernel.state().addresses.insert(vip);
        machine.kernel.state().sysctls.insert(arp_ignore.clone(), 1);
        machine.kernel.state().sysctls.insert(Sysctl("net/ipv4/conf/all/arp_announce".into()), 2);
        let before = machine.kernel.state().sysctls.clone();
        machine.run_round(Tenure::None).await;
        if reboots {
            machine.kernel = FakeKernel::new(&["eth0"]);
            machine.restart();
        }
        assert_eq!(machine.run_round(Tenure::None).await.real_server_fault, None);
        machine.withdraw().await;
        let kernel = machine.kernel.state();
        assert!(kernel.addresses.iter().any(|it| it.address == ip(100)));
        assert_eq!(kernel.sysctls[&arp_ignore], 1);
        assert!(reboots || kernel.sysctls == before);
    }
}

#[tokio::test]
async fn service_that_is_newer_than_the_cached_table_is_found_too() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    let document = Document::clone(machine.fleet.applied().state.document());
    machine.stop_keepalived();
    machine.fleet.apply_document(Document { services: vec![], ..document.clone() });
    machine.run_under(Master::Router, Tenure::None).await;
    machine.start_keepalived();
    machine.fleet.apply_document(document);
    machine.run_round_with_depth(Tenure::None, ReadDepth::SkipTable).await;
    assert_eq!(machine.weights(), [9, 9]);
}

#[tokio::test]
async fn connections_are_received_from_the_stop_of_the_local_keepalived_until_it_starts_again() {
    let mut machine = Machine::beside_keepalived(LVS_1);
    let mut document = Document::clone(machine.fleet.state.document());
    document.fleet.ipvs.sync = Some(Sync {
        interface: "eth0".to_owned(),
        id: 51,
        maxlen: None,
        group: Sync::GROUP,
        port: Sync::PORT,
        ttl: 1,
    });
    machine.fleet = TestFleet::with_document(document);
    let roles = |machine: &Machine| -> Vec<SyncRole> {
        machine.kernel.state().globals.daemons.iter().map(|daemon| daemon.role).collect()
    };
    machine.run_under(Master::Router, HOLDING).await;
    assert_eq!(roles(&machine), []);

    machine.stop_keepalived();
    machine.run_under(Master::Router, HOLDING).await;
    assert_eq!(roles(&machine), [SyncRole::Backup], "although this node has the lease");

    machine.start_keepalived();
    machine.run_under(Master::Router, HOLDING).await;
    machine.withdraw().await;
    assert_eq!(roles(&machine), [SyncRole::Backup], "it is now keepalived's");
}

#[tokio::test]
async fn arp_settings_stay_for_a_vip_that_a_script_has_put_on_another_device() {
    let arp_ignore = Sysctl("net/ipv4/conf/all/arp_ignore".to_owned());
    for (device, has_subnet, expected) in [("dummy0", false, 1), ("eth1", true, 0)] {
        let mut machine = Machine::beside_keepalived(LVS_2);
        machine.run_under(Master::Router, Tenure::None).await;
        let address = |address, prefix| Address {
            interface: device.to_owned(),
            address,
            prefix,
            marked: false,
        };
        machine.kernel.state().addresses.insert(address(ip(100), 32));
        machine.kernel.state().addresses.extend(has_subnet.then(|| address(ip(9), 24)));
        for _ in 0..2 {
            machine.withdraw().await;
            assert_eq!(machine.kernel.state().sysctls[&arp_ignore], expected, "{device}");
        }
    }
}

#[tokio::test]
async fn withdraw_leaves_a_service_that_was_taken_from_a_daemon_only_while_that_runs() {
    for is_running in [true, false] {
        let mut machine = Machine::beside_keepalived(LVS_1);
        machine.run_under(Master::Router, HOLDING).await;
        machine.run_under(Master::ThisAgent, HOLDING).await;
        machine.kernel.state().has_other_vrrp_daemon = is_running;
        machine.withdraw().await;
        assert_eq!(machine.kernel.state().table.as_ref().unwrap().len(), usize::from(is_running));
    }
}
