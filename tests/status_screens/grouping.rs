//! The status groups faults by their kind and subjects, and not by their words.

use lvsmesh_core::model::NodeId;
use lvsmesh_core::node_fault::{FaultId, FaultKind, NodeFault};
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1::StatusResponse;
use lvsmesh_tests::pair_status::{all_combinations, all_combinations_after, fault_on_both};

/// Returns everything about the causes and concerns but their words.
fn grouping(status: StatusResponse) -> impl PartialEq + std::fmt::Debug {
    let causes = status.summary.unwrap().causes.into_iter();
    let causes = causes.map(|it| (it.kind, it.weight, it.nodes, it.command, it.consequences.len()));
    let concerns = status.concerns.into_iter().map(|it| (it.weight, it.command));
    (Vec::from_iter(causes), Vec::from_iter(concerns))
}

#[test]
fn rewording_every_fault_keeps_the_grouping() {
    // A fault even gets other words on each node, and for each of its effects.
    let reword = |node: NodeId, message: &mut SelfResponse| {
        for (number, fault) in message.faults.iter_mut().enumerate() {
            fault.sentence = format!("sentence {number} of node {node}");
        }
    };
    let mut reworded_count = 0;
    for (original, reworded) in all_combinations().zip(all_combinations_after(reword)) {
        reworded_count += usize::from(original != reworded);
        let warnings = original.warnings.clone();
        assert_eq!(grouping(original), grouping(reworded), "{warnings:#?}");
    }
    assert!(reworded_count > 900, "{reworded_count}");
}

#[test]
fn only_the_kind_and_the_subjects_of_a_fault_decide_its_cause() {
    for kind in FaultKind::ALL.into_iter().filter(|kind| *kind != FaultKind::Unclassified) {
        let count_causes = |sentence_of: fn(u8) -> String, subject_of: fn(u8) -> String| {
            let mut mention = 0;
            let status = fault_on_both(|| {
                mention += 1;
                let id = FaultId { kind, subjects: vec![subject_of(mention)] };
                NodeFault { sentence: sentence_of(mention), id }
            });
            let causes = status.summary.unwrap().causes;
            causes.iter().filter(|cause| cause.kind == "node-fault").count()
        };
        let same = |_| "same".to_owned();
        let different = |mention| format!("number {mention}");
        assert_eq!(count_causes(different, same), 1, "{kind:?}");
        // 0.10.0 reports this kind without its subjects, so equal sentences identify it too.
        if kind != FaultKind::Uncommitted {
            assert_eq!(count_causes(same, different), 3, "{kind:?}");
        }
    }
}

#[test]
fn status_is_the_same_with_directors_of_the_previous_release() {
    for older in [&[1][..], &[2], &[1, 2]] {
        let without_faults = |node: NodeId, message: &mut SelfResponse| {
            message.faults.retain(|_| !older.contains(&node.0));
        };
        for (current, mixed) in all_combinations().zip(all_combinations_after(without_faults)) {
            assert_eq!(current, mixed, "{older:?}");
        }
    }
}
