//! Conversions for the snapshot state that is used to detect conflicts in journal merges.

use lvsmesh_core::state::{ChangeTarget, LastChange, RecentChanges};

use super::common_types::{EXPECTED_ADDRESS, parse_field};
use super::error::DecodeError;
use crate::internal::v1 as internal;
use crate::internal::v1::recent_changes::{Merged, Target};

pub(super) fn encode(recent: &RecentChanges) -> Option<internal::RecentChanges> {
    let target = |(target, last): (&ChangeTarget, &LastChange)| Target {
        address: target.address.to_string(),
        overrides: target.overrides,
        index: last.index,
        journal: last.journal,
    };
    (*recent != RecentChanges::default()).then(|| internal::RecentChanges {
        targets: recent.targets.iter().map(target).collect(),
        evicted: recent.evicted,
        merged: recent.merged.iter().map(|&(journal, number)| Merged { journal, number }).collect(),
    })
}

pub(super) fn decode(wire: internal::RecentChanges) -> Result<RecentChanges, DecodeError> {
    let target = |Target { address, overrides, index, journal }| {
        let address = parse_field("recent_changes.address", &address, EXPECTED_ADDRESS)?;
        Ok((ChangeTarget { address, overrides }, LastChange { index, journal }))
    };
    Ok(RecentChanges {
        targets: wire.targets.into_iter().map(target).collect::<Result<_, DecodeError>>()?,
        evicted: wire.evicted,
        merged: wire.merged.iter().map(|it| (it.journal, it.number)).collect(),
    })
}
