//! Keeps this director's [`SetAuthority`] up to date while the fleet has named failover sets.
//!
//! The Raft status cannot tell a follower that its leader has lost the quorum. The holder of a named set therefore
//! sends the same heartbeat as a director of a routed group, whose response proves that the leader can commit.

use std::time::Duration;

use lvsmesh_core::model::{Member, SetName};
use lvsmesh_core::time::Mono;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::RouteReports;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::fleet::calls::director_heartbeat::send_to_leader;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::local_service_health::FailoverState;
use crate::fleet::sets::set_authority::SetAuthority;

/// Time without a leader after which holders act by themselves. An election normally ends sooner.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// Minimum wait for the response to a heartbeat.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until Raft exits.
pub(crate) async fn run(fleet: FleetHandle, failover_state: watch::Receiver<FailoverState>) {
    let mut applied = fleet.raft.state.clone();
    loop {
        let has_named_sets =
            applied.wait_for(|it| it.state.document().named_sets().next().is_some()).await.is_ok();
        if !has_named_sets {
            return;
        }
        follow_leader(&fleet, &failover_state).await;
        fleet.serving.set_authority(SetAuthority::default());
    }
}

/// Updates the authority until the last named set is removed.
async fn follow_leader(fleet: &FleetHandle, failover_state: &watch::Receiver<FailoverState>) {
    let (mut ticks, mut contact_at) = (interval(HEARTBEAT_INTERVAL), raw_now());
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        contact_at = last_leader_contact(fleet, contact_at).await;
        let state = fleet.applied_state();
        if state.document().named_sets().next().is_none() {
            return;
        }
        let has_leader = raw_now().since(contact_at) < LEADER_TIMEOUT;
        let mut authority = SetAuthority::default();
        if !has_leader {
            let held_by_others = failover_state.borrow().sets_held_by_others();
            authority = SetAuthority::without_leader(
                state.document(),
                fleet.held_sets(),
                &held_by_others,
                fleet.serving.is_leader_or_holder(),
            );
        }
        authority.hears_majority = has_leader || failover_state.borrow().hears_majority();
        let heard = fleet.raft.status.borrow().heard.clone();
        authority.heard_directors = heard
            .into_iter()
            .filter(|id| state.member(*id).is_some_and(Member::is_director))
            .collect();
        fleet.serving.set_authority(authority);
    }
}

/// Returns when this node last had a leader whose entries it can apply, which is `previous` or later.
async fn last_leader_contact(fleet: &FleetHandle, previous: Mono) -> Mono {
    if fleet.serving.can_commit() {
        return raw_now();
    }
    if fleet.raft.fault().is_some() {
        return previous;
    }
    // A standby needs no proof, only the time from which to count if it takes over.
    if fleet.held_sets().iter().all(SetName::is_default) {
        return previous.max(Mono(fleet.raft.leader_seen_at()));
    }
    let request = RouteReports { node: fleet.identity.id.0, reports: Vec::new() };
    let limit = previous.after(LEADER_TIMEOUT).remaining(raw_now()).max(RESPONSE_TIMEOUT);
    let response = timeout(limit, send_to_leader(fleet, request)).await;
    if matches!(response, Ok(Some(_))) { raw_now() } else { previous }
}
