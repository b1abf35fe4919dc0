//! The lease and the state of the VIP groups, as this node's status reports them.

use std::time::Duration;

use lvsmesh_core::lease::{Profile, Span};
use lvsmesh_proto::internal::v1::SelfResponse;
use lvsmesh_proto::v1;

use super::{LocalNode, Snapshot, millis};
use crate::lease::{LeaseStatus, Tenure, Unleased};

impl LocalNode {
    pub(super) fn fill_lease(&self, snapshot: &Snapshot, response: &mut SelfResponse) {
        let lease = &snapshot.lease;
        match snapshot.tenure {
            Tenure::None => {}
            Tenure::Preparing { epoch } => response.epoch = epoch,
            Tenure::Holding { epoch } => {
                response.holding = true;
                response.epoch = epoch;
                response.unleased =
                    lease.unleased.map(Unleased::name).unwrap_or_default().to_owned();
                response.lease_remaining_ms = millis(self.lease.remaining());
                response.notes.extend(lease.lengthened_promise.clone());
            }
        }
        response.promise_ms = millis(self.lease.counters.promise.get());
        response.timing_profile = self.startup_config.beat.profile_name();
        response.is_waiting_to_vote = lease.is_waiting_to_vote;
        response.gated = lease.gated.iter().cloned().collect();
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
            sufficient_profile: profile.map(Profile::name).unwrap_or_default().to_owned(),
        }
    }
}

/// Reports which VIP groups this node has claimed, and what it sees of other machines on their segments.
pub(super) fn fill_vip_groups(snapshot: &Snapshot, response: &mut SelfResponse) {
    let lease = &snapshot.lease;
    response.claimed_groups = lease.claimed_groups().cloned().collect();
    response.blocked_groups = lease.blocked.clone().into_iter().collect();
    response.unserved_addresses = lease.unserved_addresses.clone().into_iter().collect();
    response.address_conflicts = lease.address_conflicts.clone().into_iter().collect();
    response.unadvertised = lease.unadvertised.iter().cloned().collect();
    response.awaiting_first_advert = lease.awaiting_first_advert.iter().cloned().collect();
    response.learning = lease.learning.iter().cloned().collect();
    response.yielding = lease.yielding;
    response.hears_member = lease.hears_member;
    let priorities = lease.foreign.iter().map(|it| (it.vip.clone(), u32::from(it.priority)));
    response.external_priorities.extend(priorities);
    response.advert_rejections.extend(lease.advert_rejections.clone());
    response.local_conflicts.extend(lease.local_conflicts.iter().cloned());
}

fn ungated_reason(lease: &LeaseStatus) -> String {
    let mut faults = lease.gate_faults.clone();
    faults.extend(lease.filter_load_fault.clone());
    let reasons: Vec<String> = faults.iter().map(ToString::to_string).collect();
    reasons.join("; ")
}
