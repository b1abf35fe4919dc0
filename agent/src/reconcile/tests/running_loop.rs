//! Tests of the running loop: its inputs, its reports and its shutdown.

use super::*;

#[tokio::test]
async fn dual_role_holder_applies_new_revision_and_clears_ipvs_table_on_shutdown() {
    let mut fixture = LoopFixture::start(LVS_2);
    fixture.wait_for_report("the first round", |report| report.converged).await;
    fixture.tenure.send_replace(Tenure::Preparing { epoch: 9 });
    fixture
        .wait_for_lease_command(|order| {
            matches!(order, LeaseCommand::Input(Input::TableReady { epoch: 9 }))
        })
        .await;
    assert_eq!(fixture.kernel.state().table.as_ref().unwrap().len(), 1, "the table came first");
    fixture.tenure.send_replace(Tenure::Holding { epoch: 9 });

    let mut fleet = TestFleet::new();
    let mut changed = reference_document();
    changed.services[0].scheduler = Scheduler::Rr;
    fleet.apply_document(changed);
    fixture.applied.send_replace(fleet.applied());
    fixture
        .wait_for_report("the second revision", |report| report.converged && report.revision == 2)
        .await;

    // The lease thread ends first.
    fixture.tenure.send_replace(Tenure::None);
    fixture.shutdown.cancel();
    fixture.task.await.unwrap().unwrap();
    assert_eq!(fixture.kernel.state().table.as_ref().unwrap().len(), 0);
}

#[tokio::test]
async fn node_is_not_converged_while_kernel_is_stalled() {
    let mut fixture = LoopFixture::start(LVS_1);
    fixture.wait_for_report("the first round", |report| report.converged).await;
    fixture.kernel.state().stalled = true;
    let (mut fleet, mut changed) = (TestFleet::new(), reference_document());
    changed.services[0].scheduler = Scheduler::Rr;
    fleet.apply_document(changed);
    fixture.applied.send_replace(fleet.applied());
    fixture.wait_for_report("the round is overdue", |report| !report.converged).await;

    fixture.kernel.state().stalled = false;
    fixture
        .wait_for_report("the round ends", |report| report.converged && report.revision == 2)
        .await;
}

#[tokio::test]
async fn node_is_not_converged_after_kernel_timeout() {
    let mut director = Machine::new(LVS_1);
    director.kernel.state().dies_after = Some(2);
    assert!(!director.run_round(Tenure::None).await.converged);
}

#[tokio::test]
async fn director_only_node_keeps_ipvs_table_on_shutdown() {
    let mut fixture = LoopFixture::start(LVS_1);
    fixture.wait_for_report("the first round", |report| report.converged).await;
    fixture.shutdown.cancel();
    fixture.task.await.unwrap().unwrap();
    assert_eq!(fixture.kernel.state().table.as_ref().unwrap().len(), 1);
}

/// A director in responder mode is eligible only with its VIPs on `lo` and ARP suppressed.
#[tokio::test]
async fn responder_mode_director_is_eligible_once_vips_are_on_lo() {
    let mut responder = reference_document();
    responder.vips[0].attach = Attach::Responder;
    let mut fixture = LoopFixture::start_with_document(LVS_1, responder);
    fixture.wait_for_report("the first round", |report| report.converged).await;
    assert_eq!(fixture.report.borrow().ineligible, None);
    let on_lo = |fixture: &LoopFixture| {
        let state = fixture.kernel.state();
        state
            .addresses
            .iter()
            .any(|existing| existing.interface == "lo" && existing.address == ip(100))
    };
    assert!(on_lo(&fixture));
    assert!(fixture.report.borrow().vips_attached.is_empty(), "it does not hold");

    fixture.lease_status.send_modify(|status| {
        status.answering.insert(ip(100));
    });
    fixture
        .wait_for_report("it is said who answers", |report| report.vips_attached == [ip(100)])
        .await;

    // Removal from `eth0` is not drift, because lvsmesh did not add the VIP there. Removal from `lo` is.
    let address_removed =
        |interface: &str| Event::AddressGone { interface: interface.into(), address: ip(100) };
    fixture.kernel_events.send(address_removed("eth0")).await.unwrap();
    fixture.kernel.state().addresses.retain(|existing| existing.address != ip(100));
    fixture.kernel_events.send(address_removed("lo")).await.unwrap();
    fixture.wait_for_report("it is put back", |report| report.drift_repaired == 1).await;
    assert!(on_lo(&fixture));

    let name = Sysctl("net/ipv4/conf/all/arp_ignore".into());
    fixture.kernel.state().sysctls.remove(&name);
    fixture.wait_for_report("it may no longer hold", |report| report.ineligible.is_some()).await;
    let reason = fixture.report.borrow().ineligible.clone().unwrap();
    assert_eq!(reason.sentence, "net/ipv4/conf/all/arp_ignore cannot be read");
}

#[tokio::test]
async fn new_address_makes_the_lease_thread_retry_a_group_that_it_cannot_claim() {
    let mut fixture = LoopFixture::start(LVS_1);
    fixture.wait_for_report("the first round", |report| report.converged).await;
    fixture.lease_status.send_modify(|status| {
        status.groups.entry("web".into()).or_default().unclaimable =
            Some(NodeFault::unclassified("interface eth0 has no IPv4 address"));
    });
    let address_added = Event::Address { interface: "eth0".into(), address: ip(101) };
    fixture.kernel_events.send(address_added).await.unwrap();
    fixture.wait_for_lease_command(|order| matches!(order, LeaseCommand::AddressAdded)).await;
}

#[tokio::test]
async fn holder_counts_drift_and_refreshes_vips_when_vip_is_removed_externally() {
    let mut fixture = LoopFixture::start(LVS_1);
    fixture.wait_for_report("the first round", |report| report.converged).await;
    let address_removed = Event::AddressGone { interface: "eth0".into(), address: ip(100) };

    fixture.lease_status.send_modify(|status| {
        status.attached.insert(ip(100));
    });
    fixture.kernel_events.send(address_removed.clone()).await.unwrap();
    fixture.wait_for_lease_command(|order| matches!(order, LeaseCommand::Refresh)).await;
    fixture.wait_for_report("the drift", |report| report.drift_repaired == 1).await;
    let last = fixture.report.borrow().last_drift.clone();
    assert!(last.starts_with("VIP 192.168.3.100 was removed from eth0 at 20"), "{last}");

    // Before removing a VIP itself, the lease thread drops it from `attached`.
    fixture.lease_status.send_modify(|status| status.attached.clear());
    fixture.kernel_events.send(address_removed).await.unwrap();
    let events_consumed = async {
        while fixture.kernel_events.capacity() < KERNEL_EVENT_CAPACITY {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(20), events_consumed).await.expect("the news is read");
    fixture
        .lease_status
        .send_modify(|status| status.faults.push(NodeFault::unclassified("marker")));
    fixture
        .wait_for_report("a round after it", |report| sentences(&report.warnings) == ["marker"])
        .await;
    assert_eq!(fixture.report.borrow().drift_repaired, 1);
}
