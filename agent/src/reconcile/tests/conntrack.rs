//! Tests for the nftables table of `notrack`: when it is read, and what its failures affect.

use lvsmesh_core::doctor::Severity;
use lvsmesh_core::kernel_diff::ObservedConntrack;

use super::*;

fn director_with_notrack(node_id: NodeId) -> Machine {
    let mut document = reference_document();
    document.fleet.ipvs.notrack = true;
    let mut machine = Machine::new(node_id);
    machine.fleet = TestFleet::with_document(document);
    machine
}

fn has_table(machine: &Machine) -> bool {
    matches!(machine.kernel.state().conntrack, ObservedConntrack::Present { .. })
}

#[tokio::test]
async fn table_is_read_after_its_own_change_but_not_during_a_takeover() {
    let mut machine = director_with_notrack(LVS_2);
    machine.run_round(Tenure::None).await;
    assert!(has_table(&machine));
    machine.take_executed_actions();
    machine.run_round(Tenure::None).await;
    assert_eq!(machine.take_executed_actions(), [""; 0], "the new table was read back");

    // A round that read the table would restore it, or try again in the next round.
    machine.kernel.state().conntrack = ObservedConntrack::Absent;
    for tenure in [Tenure::Preparing { epoch: 7 }, HOLDING] {
        machine.run_round_with_depth(tenure, ReadDepth::SkipTable).await;
    }
    assert!(!machine.take_executed_actions().is_empty(), "the takeover adds the services");
    assert!(!has_table(&machine));

    let report = machine.run_round_with_depth(HOLDING, ReadDepth::FullTable).await;
    assert!(has_table(&machine) && report.drift_repaired == 1, "{report:?}");
}

#[tokio::test]
async fn unreadable_table_only_warns_and_one_failed_read_is_ignored() {
    let mut machine = director_with_notrack(LVS_1);
    machine.run_round(Tenure::None).await;
    machine.kernel.state().conntrack = ObservedConntrack::Unable("no nft".into());
    let report = machine.run_round_with_depth(Tenure::None, ReadDepth::FullTable).await;
    assert_eq!(report.warnings, []);

    let report = machine.run_round_with_depth(Tenure::None, ReadDepth::FullTable).await;
    assert!(report.converged && report.ineligible.is_none(), "{report:?}");
    assert_eq!(sentences(&report.warnings), ["`notrack` has no effect: no nft"]);
    let severities: Vec<_> = report.obstacles.iter().map(|it| it.severity).collect();
    assert_eq!(severities, [Severity::Warning]);
}

#[tokio::test]
async fn director_converges_if_the_kernel_rejects_only_the_notrack_rules() {
    let mut machine = director_with_notrack(LVS_1);
    machine.kernel.fail(1, Errno::ENOENT);
    let report = machine.run_round(Tenure::None).await;
    assert!(!has_table(&machine) && report.converged && !report.warnings.is_empty(), "{report:?}");

    let report = machine.run_round(Tenure::None).await;
    assert!(has_table(&machine) && report.drift_repaired == 0, "{report:?}");
}

#[tokio::test]
async fn flows_are_reset_once_and_only_after_the_kernel_has_accepted_the_rules() {
    let mut machine = director_with_notrack(LVS_1);
    machine.kernel.fail(1, Errno::ENOENT);
    machine.run_round(Tenure::None).await;
    assert!(!has_table(&machine));
    assert_eq!(machine.kernel.state().flow_resets, 0);

    for _ in 0..2 {
        machine.run_round(Tenure::None).await;
        assert_eq!(machine.kernel.state().flow_resets, 1);
    }
}
