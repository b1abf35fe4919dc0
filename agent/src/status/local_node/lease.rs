//! The lease and the state of the VIP groups, as this node's status reports them.

use std::time::Duration;

use lvsmesh_core::lease::{Profile, Span};
use lvsmesh_core::model::SetName;
use lvsmesh_proto::v1;

use super::{LocalNode, Snapshot, millis};
use crate::fleet::reports::member_report::GroupRecord;
use crate::fleet::reports::member_report::MemberReport;
use crate::lease::{LeaseStatus, Tenure};

impl LocalNode {
    pub(super) fn fill_lease(&self, snapshot: &Snapshot, response: &mut MemberReport) {
        let lease = &snapshot.lease;
        match snapshot.tenure {
            Tenure::None => {}
            Tenure::Preparing { epoch } => response.epoch = epoch,
            Tenure::Holding { epoch } => {
                response.set_mut(&SetName::DEFAULT).state.is_holding = true;
                response.epoch = epoch;
                response.unleased = lease.unleased;
                response.lease_remaining_ms = millis(self.lease.remaining());
                response.notes.extend(lease.lengthened_promise.clone());
            }
        }
        response.promise_ms = millis(self.lease.counters.promise.get());
        response.timing_profile = self.startup_config.beat.profile_name();
        response.is_waiting_to_vote = lease.is_waiting_to_vote;
        response.ungated_reason = ungated_reason(lease);
    }

    /// Compares the lease thread's longest recent stall with the durations that this node requests as the holder.
    pub(super) fn longest_stall(&self) -> v1::Stall {
        let (timing, counters) = (&self.startup_config.beat.timing, &self.lease.counters);
        let promise = counters.promise.get();
        let is_adapted = promise != timing.span.promise && !promise.is_zero();
        let span = if is_adapted { Span::from_promise(promise) } else { timing.span };
        let longest_ms = millis(counters.lag.in_last_hour());
        let profile = Profile::tolerating(Duration::from_millis(longest_ms));
        v1::Stall {
            longest_ms,
            tolerance_ms: millis(span.stall_tolerance()),
            sufficient_profile: profile.map_or_default(Profile::name).to_owned(),
        }
    }
}

/// Reports which VIP groups this node has claimed, and what it sees of other machines on their segments.
/// Creates the groups' records, so it precedes the other functions that fill them.
pub(super) fn fill_vip_groups(snapshot: &Snapshot, response: &mut MemberReport) {
    let lease = &snapshot.lease;
    response.set_mut(&SetName::DEFAULT).state.is_partial = lease.yielding;
    response.hears_member = lease.hears_member;
    for (name, group) in &lease.groups {
        response.groups[name] = GroupRecord {
            view: group.view,
            is_claimed: group.is_claimed(),
            is_gated: group.is_gated,
            blocked: group.blocked.clone(),
            unserved_address: group.unserved_address.clone(),
            address_conflict: group.address_conflict.clone(),
            has_local_conflict: group.has_local_conflict,
            external_priority: group.foreign.as_ref().map(|master| master.priority.into()),
            advert_rejection: group.advert_rejection.clone(),
            ..GroupRecord::default()
        };
    }
}

fn ungated_reason(lease: &LeaseStatus) -> String {
    let mut faults = lease.gate_faults.clone();
    faults.extend(lease.filter_load_fault.clone());
    let reasons: Vec<String> = faults.iter().map(ToString::to_string).collect();
    reasons.join("; ")
}
