//! Diffs the services and destinations of the IPVS table.

use std::collections::{BTreeMap, BTreeSet};

use crate::kernel_diff::action::{Op, TableAction};
use crate::kernel_diff::ipvs_table::{
    Destination, Extent, ServiceKey, ServiceSpec, Table, VirtualService,
};
use crate::model::SchedulerFlag;

/// Operations and ownership changes for the IPVS table.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TableDiff {
    /// Operations that add or change services.
    pub services: Vec<Op>,
    /// Operations that add real servers or update them with a non-zero weight.
    pub additions: Vec<Op>,
    /// Operations that set real servers to weight 0 or remove them.
    pub reductions: Vec<Op>,
    /// Operations that remove whole services.
    pub removals: Vec<Op>,
    /// Services to record as owned before the first operation.
    pub record: BTreeSet<ServiceKey>,
    /// Services owned after the last operation.
    pub settled: BTreeSet<ServiceKey>,
    /// Services that are neither planned nor owned.
    pub foreign: BTreeSet<ServiceKey>,
}

/// Lists the operations that make the services match `desired` and remove owned services that it lacks.
///
/// If a service has a real server with non-zero weight before and after, it has one at every step. `source` names the
/// origin of the desired state in reason texts. If `observed` is `None`, returns no operations and keeps the ownership
/// record.
///
/// Services outside `extent` are skipped: they keep their ownership and are not reported as foreign.
#[must_use]
pub(crate) fn diff(
    extent: &Extent,
    observed: Option<&Table>,
    desired: &Table,
    owned: &BTreeSet<ServiceKey>,
    source: &str,
) -> TableDiff {
    let Some(observed) = observed else {
        return TableDiff { record: owned.clone(), settled: owned.clone(), ..TableDiff::default() };
    };

    let mut out = TableDiff::default();
    let diff_one = |key: ServiceKey, out: &mut TableDiff| match desired.get(&key) {
        Some(desired_service) => {
            let is_owned = owned.contains(&key);
            diff_service(key, observed.get(&key), desired_service, is_owned, source, out);
            out.record.insert(key);
            out.settled.insert(key);
        }
        None if !observed.contains_key(&key) => {
            out.record.remove(&key);
            out.settled.remove(&key);
        }
        None if owned.contains(&key) => {
            out.record.insert(key);
            out.settled.remove(&key);
            let reason = format!("created by lvsmesh, and not in the table of {source}");
            out.removals.push(Op::new(TableAction::RemoveService(key), reason));
        }
        None => {
            out.foreign.insert(key);
        }
    };
    match extent {
        Extent::All => {
            let unwanted = observed.keys().filter(|key| !desired.contains_key(key));
            for key in desired.keys().chain(unwanted) {
                diff_one(*key, &mut out);
            }
        }
        Extent::Only(keys) => {
            (out.record, out.settled) = (owned.clone(), owned.clone());
            for key in keys {
                diff_one(*key, &mut out);
            }
        }
    }
    out
}

fn diff_service(
    key: ServiceKey,
    observed: Option<&VirtualService>,
    desired: &VirtualService,
    is_owned: bool,
    source: &str,
    out: &mut TableDiff,
) {
    let empty = BTreeMap::new();
    let observed_destinations = observed.map_or(&empty, |service| &service.destinations);

    match observed {
        None => out.services.push(Op {
            action: TableAction::AddService(key, desired.spec.clone()).into(),
            reason: if is_owned {
                "created by lvsmesh, but missing from the kernel".into()
            } else {
                format!("in the table of {source}")
            },
        }),
        Some(observed) if observed.spec != desired.spec => {
            let ops = if only_disables_fallback(&observed.spec, &desired.spec) {
                &mut out.removals
            } else {
                &mut out.services
            };
            let reason = describe_spec_difference(&observed.spec, &desired.spec);
            ops.push(Op::new(TableAction::SetService(key, desired.spec.clone()), reason));
        }
        Some(_) => {}
    }

    for (&address, &destination) in &desired.destinations {
        match observed_destinations.get(&address) {
            None => out.additions.push(Op {
                action: TableAction::AddDestination(key, address, destination).into(),
                reason: format!("in the table of {source}"),
            }),
            Some(&observed) if observed != destination => {
                // Non-zero weights are set first, so that a real server is not drained before its replacement is
                // active.
                let ops =
                    if destination.weight > 0 { &mut out.additions } else { &mut out.reductions };
                let reason = describe_destination_difference(observed, destination);
                ops.push(Op::new(TableAction::SetDestination(key, address, destination), reason));
            }
            Some(_) => {}
        }
    }
    for &address in observed_destinations.keys().filter(|at| !desired.destinations.contains_key(at))
    {
        let reason = format!("not in the table of {source}");
        out.reductions.push(Op::new(TableAction::RemoveDestination(key, address), reason));
    }
}

/// Whether the only change disables a hash scheduler's fallback flag. That change must wait until no real server has
/// weight 0.
fn only_disables_fallback(observed: &ServiceSpec, desired: &ServiceSpec) -> bool {
    let flags = observed.flags & !SchedulerFlag::ShFallback.bit();
    ["sh", "mh"].contains(&desired.scheduler.as_str())
        && ServiceSpec { flags, ..observed.clone() } == *desired
}

fn describe_spec_difference(observed: &ServiceSpec, desired: &ServiceSpec) -> String {
    let fields = |spec: &ServiceSpec| {
        [
            ("scheduler", spec.scheduler.clone()),
            ("flags", format!("{:#x}", spec.flags)),
            ("timeout", format!("{} s", spec.timeout)),
            ("netmask", format!("{:#x}", spec.netmask)),
            ("engine", spec.engine.as_deref().unwrap_or("none").to_owned()),
        ]
    };
    describe_differences(&fields(observed), &fields(desired))
}

fn describe_destination_difference(observed: Destination, desired: Destination) -> String {
    let fields = |destination: Destination| {
        [
            ("weight", destination.weight.to_string()),
            ("method", destination.method.to_string()),
            ("upper threshold", destination.upper.to_string()),
            ("lower threshold", destination.lower.to_string()),
        ]
    };
    describe_differences(&fields(observed), &fields(desired))
}

/// Compares two lists of the same fields, each with its name and its value.
fn describe_differences(observed: &[(&str, String)], desired: &[(&str, String)]) -> String {
    let mut differences = Vec::new();
    for ((field, observed), (_, desired)) in observed.iter().zip(desired) {
        if observed != desired {
            differences.push(format!("{field} is {observed}, should be {desired}"));
        }
    }
    differences.join("; ")
}
