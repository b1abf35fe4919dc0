//! Tests for a director that holds only some failover sets.

use lvsmesh_core::model::{NoQuorum, Service, Vip};

use super::*;

fn db() -> SetName {
    SetName::new("db")
}

/// Builds a document with `web` (.100) in the default set and `db` (.110) in its own. `lvs-2` is a real server of both.
fn two_sets() -> Document {
    let mut document = reference_document();
    document.fleet.no_quorum = NoQuorum::Auto;
    document.vips.push(Vip { failover_set: db(), ..Vip::new("db", "eth0", 52, vec![ip(110)]) });
    document.services.push(Service::new("db", "db", 80, "web"));
    document
}

fn service_count(fixture: &LoopFixture) -> usize {
    fixture.kernel.state().table.as_ref().unwrap().len()
}

#[tokio::test]
async fn move_of_one_set_changes_only_its_own_services() {
    let mut machine = Machine::new(LVS_2);
    machine.fleet = TestFleet::with_document(two_sets());
    machine.run_round(HOLDING).await;
    machine.take_executed_actions();

    let both = Holdings::all_sets(&two_sets());
    let (applied, links) = (machine.fleet.applied(), reference_links());
    machine.runner.run_round(&applied, &both, &links, ReadDepth::SkipTable).await;
    let actions = machine.take_executed_actions();
    assert!(
        actions.len() == 3 && actions.iter().all(|it| it.contains("192.168.3.110:80")),
        "{actions:?}"
    );

    let report = machine.run_round(HOLDING).await;
    assert_eq!(
        machine.take_executed_actions(),
        [
            "set net/ipv4/vs/expire_nodest_conn to 0",
            "remove service tcp 192.168.3.110:80",
            "set net/ipv4/vs/expire_nodest_conn to 1",
        ]
    );
    assert!(report.converged && report.drift_repaired == 0, "{report:?}");
}

#[tokio::test]
async fn named_set_is_ready_after_its_table_and_is_cleared_on_shutdown() {
    let mut fixture = LoopFixture::start_with_document(LVS_2, two_sets());
    fixture.wait_for_report("the first round", |report| report.converged).await;
    fixture.set_tenures.send_replace([(db(), Tenure::Preparing { epoch: 4 })].into());
    let is_ready = |command: &LeaseCommand| {
        let LeaseCommand::SetTableReady { set, epoch } = command else { return false };
        (set, *epoch) == (&db(), 4)
    };
    fixture.wait_for_lease_command(is_ready).await;
    assert_eq!(service_count(&fixture), 1, "only the service of `db`");

    fixture.set_tenures.send_replace(BTreeMap::new());
    fixture.shutdown.cancel();
    (&mut fixture.task).await.unwrap().unwrap();
    assert_eq!(service_count(&fixture), 0);
}

#[tokio::test]
async fn named_set_is_not_ready_before_the_reconciler_has_its_document() {
    let mut fixture = LoopFixture::start(LVS_2);
    fixture.set_tenures.send_replace([(db(), Tenure::Preparing { epoch: 4 })].into());
    fixture
        .lease_status
        .send_modify(|status| status.faults.push(NodeFault::unclassified("marker")));
    fixture
        .wait_for_report("a round with the tenure", |report| {
            sentences(&report.warnings) == ["marker"]
        })
        .await;
    assert!(fixture.lease_commands.try_recv().is_err());

    fixture.applied.send_replace(TestFleet::with_document(two_sets()).applied());
    fixture
        .wait_for_lease_command(|command| matches!(command, LeaseCommand::SetTableReady { .. }))
        .await;
    assert_eq!(service_count(&fixture), 1);
}

#[tokio::test]
async fn missing_interface_counts_only_on_directors_of_the_set() {
    let mut document = two_sets();
    (document.vips[1].interface, document.vips[1].directors) =
        ("eth9".into(), vec!["lvs-2".into()]);
    for (node_id, expected) in [(LVS_1, vec![]), (LVS_2, vec!["db"])] {
        let mut fixture = LoopFixture::start_with_document(node_id, document.clone());
        fixture.lease_status.send_modify(|status| {
            status.groups.entry("db".into()).or_default().unclaimable =
                Some(NodeFault::unclassified("no interface eth9"));
            status.faults.push(NodeFault::unclassified("marker"));
        });
        fixture
            .wait_for_report("a round", |report| sentences(&report.warnings) == ["marker"])
            .await;
        let report = fixture.report.borrow().clone();
        assert!(report.converged && report.ineligible.is_none(), "{report:?}");
        let unclaimable: Vec<&str> = report.unclaimable.keys().map(String::as_str).collect();
        assert_eq!(unclaimable, expected, "{node_id}");
    }
}
