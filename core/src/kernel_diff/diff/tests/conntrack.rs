//! The nftables table for `notrack` and source NAT, and its order relative to the other operations.

use super::*;
use crate::kernel_diff::{CONNTRACK_SYSCTL, Selector, SourceNatRule};

const SERVICE: ServiceKey = ServiceKey::Mark { ipv6: false, mark: 7 };

fn source_nat_plan() -> NodePlan {
    let rule = SourceNatRule { address: ip(100), selector: Selector::Mark(7), service: SERVICE };
    let mut plan = NodePlan::default();
    plan.director.conntrack =
        ConntrackRules { notrack: [ip(100)].into(), source_nat: [rule].into() };
    plan.director.sysctls.insert(Sysctl(CONNTRACK_SYSCTL.into()), Want::Exactly(1));
    plan
}

fn kernel_with(conntrack: ObservedConntrack) -> Observed {
    let sysctls = [(Sysctl(CONNTRACK_SYSCTL.into()), 0)].into();
    Observed { conntrack, sysctls, ..Observed::default() }
}

/// Applies the operations, and returns the kind of each and whether it changes the nftables table.
fn execute(kernel: &mut Observed, work: &Plan) -> Vec<(&'static str, bool)> {
    work.ops.iter().for_each(|op| apply_action(kernel, &op.action).unwrap());
    work.ops
        .iter()
        .map(|op| (op.action.kind(), matches!(op.action, Action::Conntrack(_))))
        .collect()
}

#[test]
fn table_is_written_first_repaired_and_deleted_last() {
    let (plan, untouched) = (source_nat_plan(), kernel_with(ObservedConntrack::Absent));
    let mut kernel = untouched.clone();
    let creation = diff(&kernel, &plan, &Owned::default());
    assert_eq!(execute(&mut kernel, &creation), [("set", true), ("set", false)]);
    assert!(creation.record.conntrack);
    assert!(blocks(&creation.ops[0].action, &creation.ops[1].action));
    let owned = creation.settled;
    assert_eq!(diff(&kernel, &plan, &owned).ops, []);

    for drift in [ObservedConntrack::Absent, ObservedConntrack::Present { digest: None }] {
        kernel.conntrack = drift;
        assert_eq!(plan.director.conntrack.broken_services(&kernel.conntrack), [SERVICE]);
        let repair = diff(&kernel, &plan, &owned);
        assert_eq!(execute(&mut kernel, &repair), [("set", true)]);
        assert_eq!(plan.director.conntrack.broken_services(&kernel.conntrack), []);
    }

    for removal in [diff(&kernel, &NodePlan::default(), &owned), teardown(&kernel, &owned)] {
        let mut cleaned = kernel.clone();
        assert_eq!(execute(&mut cleaned, &removal), [("set", false), ("remove", true)]);
        assert_eq!((&cleaned, &removal.settled), (&untouched, &Owned::default()));
    }
}

#[test]
fn connections_are_not_tracked_if_the_table_cannot_be_written() {
    let kernel = kernel_with(ObservedConntrack::Unable("no nft".into()));
    let work = diff(&kernel, &source_nat_plan(), &Owned::default());
    assert_eq!(work.ops, []);
    assert_eq!(work.withheld, ["source NAT does not work: no nft"]);
}

#[test]
fn notrack_alone_only_warns_if_the_table_cannot_be_written() {
    let mut plan = NodePlan::default();
    plan.director.conntrack.notrack.insert(ip(100));
    let kernel = kernel_with(ObservedConntrack::Unable("no nft".into()));
    let work = diff(&kernel, &plan, &Owned::default());
    assert!(work.ops.is_empty() && work.withheld.is_empty(), "{work:?}");
    assert_eq!(work.warnings, ["`notrack` has no effect: no nft"]);
}
