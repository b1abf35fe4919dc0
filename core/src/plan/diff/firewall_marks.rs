//! The nftables table of marks, as it is and as it should be, gives operations.

use crate::plan::action::{MarksAction, Op};
use crate::plan::firewall_marks::{Marks, Seen, TABLE};

/// What has to be done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[doc(hidden)]
pub struct MarksDiff {
    /// At most one.
    pub ops: Vec<Op>,
    /// Whether the table is ours before the operation.
    pub record: bool,
    /// Whether it is after it.
    pub settled: bool,
    /// What is wanted and cannot be, each with the reason.
    pub withheld: Vec<String>,
}

/// Lists what makes the table as wanted.
#[must_use]
#[doc(hidden)]
pub fn diff(seen: &Seen, wanted: &Marks, ours: bool, source: &str) -> MarksDiff {
    let kept = MarksDiff { record: ours, settled: ours, ..MarksDiff::default() };
    let set = |reason: String| MarksDiff {
        ops: vec![Op { action: MarksAction::Set(wanted.clone()).into(), reason }],
        record: true,
        settled: true,
        withheld: vec![],
    };
    match seen {
        Seen::Unasked => kept,
        Seen::Unable(_) if wanted.is_empty() => kept,
        Seen::Unable(why) => {
            MarksDiff { withheld: vec![format!("packets are not marked: {why}")], ..kept }
        }
        Seen::Absent if wanted.is_empty() => MarksDiff::default(),
        Seen::Absent => set(format!("missing, but required by {source}")),
        Seen::Present { .. } if wanted.is_empty() => {
            if !ours {
                return kept;
            }
            let reason = format!("created by lvsmesh, and no service of {source} needs it");
            let ops = vec![Op { action: MarksAction::Clear.into(), reason }];
            MarksDiff { ops, record: true, ..MarksDiff::default() }
        }
        Seen::Present { rules } if rules.as_ref() == Some(wanted) => {
            MarksDiff { record: true, settled: true, ..MarksDiff::default() }
        }
        Seen::Present { .. } if ours => set(format!("its rules differ from those of {source}")),
        Seen::Present { .. } => MarksDiff {
            withheld: vec![format!(
                "packets are not marked: the nftables table inet {TABLE} exists but was not created by lvsmesh (if it is unused: `nft delete table inet {TABLE}`)"
            )],
            ..kept
        },
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;
    use proptest::{collection, option};

    use super::*;
    use crate::model::{PortRange, Protocol};
    use crate::plan::action::Action;
    use crate::plan::firewall_marks::MarkRule;

    pub(in crate::plan) fn marks() -> impl Strategy<Value = Marks> {
        collection::btree_set((7..9_u32).prop_map(rule), 0..2)
    }

    pub(in crate::plan) fn seen() -> impl Strategy<Value = Seen> {
        prop_oneof![
            Just(Seen::Absent),
            option::of(marks()).prop_map(|rules| Seen::Present { rules }),
        ]
    }

    fn rule(mark: u32) -> MarkRule {
        MarkRule {
            mark,
            addresses: [[192, 0, 2, 1].into()].into(),
            protocol: Protocol::Tcp,
            ports: [PortRange { first: 80, last: 80 }, PortRange { first: 1000, last: 1999 }]
                .into(),
        }
    }

    fn actions(diff: &MarksDiff) -> Vec<&Action> {
        diff.ops.iter().map(|op| &op.action).collect()
    }

    #[test]
    fn the_table_is_made_mended_and_taken_away_if_it_is_ours() {
        let wanted = Marks::from([rule(7)]);
        let set = Action::Marks(MarksAction::Set(wanted.clone()));
        let other = Seen::Present { rules: Some([rule(8)].into()) };
        let odd = Seen::Present { rules: None };
        for (seen, ours) in
            [(&Seen::Absent, false), (&Seen::Absent, true), (&other, true), (&odd, true)]
        {
            let found = diff(seen, &wanted, ours, "revision 3");
            assert_eq!(actions(&found), [&set], "{seen:?}");
            assert!(found.record && found.settled && found.withheld.is_empty());
        }
        let gone = diff(&other, &Marks::new(), true, "revision 3");
        assert_eq!(actions(&gone), [&Action::Marks(MarksAction::Clear)]);
        assert_eq!((gone.record, gone.settled), (true, false));
    }

    #[test]
    fn what_is_right_is_adopted_and_what_is_anothers_is_left_alone() {
        let wanted = Marks::from([rule(7)]);
        let same = Seen::Present { rules: Some(wanted.clone()) };
        let found = diff(&same, &wanted, false, "revision 3");
        assert_eq!((found.ops.len(), found.record, found.settled), (0, true, true));
        for rules in [None, Some(Marks::from([rule(8)]))] {
            let found = diff(&Seen::Present { rules: rules.clone() }, &wanted, false, "revision 3");
            assert_eq!((found.ops.len(), found.record), (0, false));
            assert!(found.withheld[0].contains("nft delete table inet lvsmesh"), "{found:?}");
            let unneeded = diff(&Seen::Present { rules }, &Marks::new(), false, "revision 3");
            assert_eq!(unneeded, MarksDiff::default());
        }
    }

    #[test]
    fn a_machine_that_cannot_mark_says_so_only_if_it_should() {
        let unable = Seen::Unable("there is no nft".into());
        let found = diff(&unable, &[rule(7)].into(), false, "revision 3");
        assert_eq!(found.withheld, ["packets are not marked: there is no nft"]);
        assert_eq!(diff(&unable, &Marks::new(), false, "revision 3"), MarksDiff::default());
        // What was recorded stays so until somebody can look.
        assert!(diff(&unable, &Marks::new(), true, "revision 3").settled);
        assert!(diff(&Seen::Unasked, &Marks::new(), true, "revision 3").record);
    }

    #[test]
    fn a_rule_reads_as_one_line() {
        insta::assert_snapshot!(rule(7), @"mark 7 for tcp 80, 1000-1999 of 192.0.2.1");
    }
}
