//! Diffs the nftables table of firewall mark rules.

use super::nft_table::{Found, NftTable, NftTableDiff};
use crate::kernel_diff::action::{Action, MarksAction};
use crate::kernel_diff::firewall_marks::{Marks, ObservedMarks, TABLE};

/// Returns the operation, if any, that makes the nftables table match `desired`.
#[must_use]
pub(crate) fn diff(
    observed: &ObservedMarks,
    desired: &Marks,
    is_owned: bool,
    source: &str,
) -> NftTableDiff {
    let found = match observed {
        ObservedMarks::Unasked => Found::Unasked,
        ObservedMarks::Unable(cause) => Found::Unable(cause),
        ObservedMarks::Absent => Found::Absent,
        ObservedMarks::Present { rules } => {
            Found::Present { matches: rules.as_ref() == Some(desired) }
        }
    };
    let table = NftTable {
        name: TABLE,
        consequence: "packets are not marked",
        set: (!desired.is_empty()).then_some(|| Action::from(MarksAction::Set(desired.clone()))),
        clear: MarksAction::Clear.into(),
    };
    table.diff(found, is_owned, source)
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use proptest::{collection, option};

    use super::*;
    use crate::kernel_diff::firewall_marks::MarkRule;
    use crate::model::{PortRange, Protocol};

    pub(in crate::kernel_diff) fn arb_marks() -> impl Strategy<Value = Marks> {
        collection::btree_set((7..9_u32).prop_map(mark_rule), 0..2)
    }

    pub(in crate::kernel_diff) fn arb_observed_marks() -> impl Strategy<Value = ObservedMarks> {
        prop_oneof![
            Just(ObservedMarks::Absent),
            option::of(arb_marks()).prop_map(|rules| ObservedMarks::Present { rules }),
        ]
    }

    fn mark_rule(mark: u32) -> MarkRule {
        MarkRule {
            mark,
            addresses: [[192, 0, 2, 1].into()].into(),
            protocol: Protocol::Tcp,
            ports: [PortRange { first: 80, last: 80 }, PortRange { first: 1000, last: 1999 }]
                .into(),
        }
    }

    fn actions(diff: &NftTableDiff) -> Vec<&Action> {
        diff.ops.iter().map(|op| &op.action).collect()
    }

    #[test]
    fn owned_table_is_created_repaired_and_removed() {
        let desired = Marks::from([mark_rule(7)]);
        let set = Action::Marks(MarksAction::Set(desired.clone()));
        let other = ObservedMarks::Present { rules: Some([mark_rule(8)].into()) };
        let unrecognized = ObservedMarks::Present { rules: None };
        for (observed, is_owned) in [
            (&ObservedMarks::Absent, false),
            (&ObservedMarks::Absent, true),
            (&other, true),
            (&unrecognized, true),
        ] {
            let result = diff(observed, &desired, is_owned, "revision 3");
            assert_eq!(actions(&result), [&set], "{observed:?}");
            assert!(result.record && result.settled && result.withheld.is_empty());
        }
        let removal = diff(&other, &Marks::new(), true, "revision 3");
        assert_eq!(actions(&removal), [&Action::Marks(MarksAction::Clear)]);
        assert_eq!((removal.record, removal.settled), (true, false));
    }

    #[test]
    fn matching_table_is_adopted_and_foreign_table_is_left_alone() {
        let desired = Marks::from([mark_rule(7)]);
        let matching = ObservedMarks::Present { rules: Some(desired.clone()) };
        let result = diff(&matching, &desired, false, "revision 3");
        assert_eq!((result.ops.len(), result.record, result.settled), (0, true, true));
        for rules in [None, Some(Marks::from([mark_rule(8)]))] {
            let result = diff(
                &ObservedMarks::Present { rules: rules.clone() },
                &desired,
                false,
                "revision 3",
            );
            assert_eq!((result.ops.len(), result.record), (0, false));
            assert!(result.withheld[0].contains("nft delete table inet lvsmesh"), "{result:?}");
            let unneeded =
                diff(&ObservedMarks::Present { rules }, &Marks::new(), false, "revision 3");
            assert_eq!(unneeded, NftTableDiff::default());
        }
    }

    #[test]
    fn missing_nft_is_reported_only_if_marks_are_needed() {
        let unable = ObservedMarks::Unable("there is no nft".into());
        let result = diff(&unable, &[mark_rule(7)].into(), false, "revision 3");
        assert_eq!(result.withheld, ["packets are not marked: there is no nft"]);
        assert_eq!(diff(&unable, &Marks::new(), false, "revision 3"), NftTableDiff::default());
        // The ownership record is kept until the table can be observed.
        assert!(diff(&unable, &Marks::new(), true, "revision 3").settled);
        assert!(diff(&ObservedMarks::Unasked, &Marks::new(), true, "revision 3").record);
    }

    #[test]
    fn mark_rule_displays_on_one_line() {
        insta::assert_snapshot!(mark_rule(7), @"mark 7 for tcp 80, 1000-1999 of 192.0.2.1");
    }
}
