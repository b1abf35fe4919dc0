//! Moves the VIPs to another director: for an operator, for a failback, or because the holder's agent stops.
//!
//! The caller names the target or lets this module choose one. Runs on the leader, which is also the holder if there is
//! one. Only [`before_stop`] also moves named failover sets.

mod named_sets;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::command::Command;
use lvsmesh_core::events::Fact;
use lvsmesh_core::failover::director_ranking::Criterion;
use lvsmesh_core::failover::{self, FleetView, Move, Progress, Route, Step};
use lvsmesh_core::lease::Input;
use lvsmesh_core::membership::missing_vote_reason;
use lvsmesh_core::model::{Member, NodeId, SetName};
use lvsmesh_core::state::State;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::SyncLogRequest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::Instrument as _;

use crate::config::Config;
use crate::controllers::cluster_event_recorder::last_reason;
use crate::fleet::calls::call_error::CallError;
use crate::fleet::calls::leader_forwarding::CallContext;
use crate::fleet::handle::FleetHandle;
use crate::fleet::local::failback_handle::FailbackHandle;
use crate::fleet::local::failover_readiness::FailoverReadiness;
use crate::fleet::local::local_service_health::Observer;
use crate::fleet::reports::fleet_view;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::{NodeError, NodeResponses, successful_responses};
use crate::fleet::sets::failover_traces::handover_span;
use crate::health::track::results::TrackedResults;
use crate::lease::{Tenure, format_vips};
use crate::reconcile::NodeReport;

/// Maximum time for which a repaired link between voters is still reported as broken.
const LINK_RETEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for the lease thread to release the lease. It normally does so within milliseconds.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which a voter is called again, so that a change of its path does not fail a handover.
const PATH_CHANGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval between status queries to the target.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum part of the caller's timeout that is reserved for finding out who holds the VIPs after a failed handover.
/// The `wan` profile may need four times as long, but most of the timeout must remain for the handover.
const HOLDER_QUERY_RESERVE: Duration = Duration::from_millis(1500);
/// The part of [`HOLDER_QUERY_RESERVE`] that is left for the response to reach the caller.
const RESPONSE_MARGIN: Duration = Duration::from_millis(250);

/// Dependencies of a planned failover.
#[derive(Clone, Debug)]
pub(crate) struct Handover {
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) fleet: FleetHandle,
    pub(crate) node_report: watch::Receiver<NodeReport>,
    pub(crate) tracked_results: watch::Sender<TrackedResults>,
    pub(crate) failback: FailbackHandle,
    pub(crate) observer: Observer,
    pub(crate) readiness: watch::Sender<FailoverReadiness>,
}

/// Result of a successful handover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    /// Name of the previous holder, or empty if there was none.
    pub from: String,
    /// Name of the new holder.
    pub to: String,
    /// The number that identifies the new holder's tenure.
    pub epoch: u64,
    /// Whether the new holder had all connections.
    pub connections_copied: bool,
}

/// The cause of a handover.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Trigger<'a> {
    /// An operator's request, which is recorded in the audit log. The target is notified, and does not fail back
    /// automatically.
    Operator(&'a CallContext),
    /// The `fleet.failback` policy.
    Failback,
    /// The holder cannot reach real servers that the target can. The VIPs do not fail back automatically afterwards.
    Reach,
    /// The holder ranks below the target for the given reason. `fleet.failback` determines whether the VIPs move back.
    Ranking(&'a str),
}

impl Trigger<'_> {
    /// Returns the one-line reason for the handover event.
    pub(super) fn reason(self, target: &str) -> String {
        match self {
            Self::Operator(context) => format!("requested by {}", context.author),
            Self::Failback => format!("failback to {target}, as set by `fleet.failback`"),
            Self::Reach => {
                format!("{target} reaches most real servers, and the previous holder did not")
            }
            Self::Ranking(reason) => reason.to_owned(),
        }
    }
}

/// Moves the VIPs to the named director. An empty name selects the most preferred eligible standby.
///
/// # Errors
///
/// If this node is not the leader, the target does not exist or is not eligible (nothing was changed then), or the
/// target does not hold the VIPs in time.
pub(crate) async fn move_vips(
    handover: &Handover,
    name: &str,
    deadline: Instant,
    trigger: Trigger<'_>,
) -> Result<Moved, CallError> {
    let fleet = &handover.fleet;
    if !fleet.raft.status.borrow().leading {
        return Err(CallError::NotLeader);
    }
    let started_at = Instant::now();
    let from = match *fleet.lease.tenure.borrow() {
        Tenure::Holding { .. } | Tenure::Preparing { .. } => fleet.identity.name.clone(),
        Tenure::None => String::new(),
    };
    let target = match name {
        "" => validate_target(fleet, &select_best_target(fleet).await?.name).await?,
        name => validate_target(fleet, name).await?,
    };
    if let Trigger::Operator(context) = trigger {
        fleet.record_audit_entry(context, format!("failover --to {}", target.name)).await?;
    }
    let mut connections_copied = false;
    if target.id == fleet.identity.id {
        // This node is the leader, so it gets the lease and the VIPs automatically if it does not have them yet.
        suppress_failback(handover, &target, trigger).await;
    } else {
        let machine = new_handover_state_machine(fleet, target.id, Route::Direct);
        let machine = if from.is_empty() { machine.without_disk_test() } else { machine };
        let timeout_error = |_| CallError::Unfit {
            name: target.name.clone(),
            reason: "it did not become ready in time".to_owned(),
        };
        let next_leader = timeout_at(deadline, prepare_handover(fleet, machine, &target, trigger))
            .await
            .unwrap_or_else(|elapsed| Err(timeout_error(elapsed)))
            .inspect_err(|_| withdraw_handover_reason(fleet))?;
        suppress_failback(handover, &target, trigger).await;
        connections_copied = fleet.hand_over_connections(&SetName::DEFAULT, target.id).await;
        step_down(fleet, next_leader).await;
    }
    let epoch = wait_for_new_holder(fleet, &target, started_at, deadline)
        .await
        .inspect_err(|_| withdraw_handover_reason(fleet))?;
    Ok(Moved { from, to: target.name, epoch, connections_copied })
}

/// Performs a handover that the failover controller has planned. The target need not be reachable from this node.
pub(super) async fn execute_planned_move(
    handover: &Handover,
    target: &Member,
    planned: &Move,
) -> Result<(), CallError> {
    let fleet = &handover.fleet;
    let reason = format!("on {} {}", fleet.identity.name, planned.deficit.reason);
    let trigger = if planned.deficit.criterion == Criterion::RealServers {
        Trigger::Reach
    } else {
        Trigger::Ranking(&reason)
    };
    let machine = new_handover_state_machine(fleet, target.id, planned.route);
    let next_leader = prepare_handover(fleet, machine, target, trigger)
        .await
        .inspect_err(|_| withdraw_handover_reason(fleet))?;
    suppress_failback(handover, target, trigger).await;
    if planned.deficit.criterion == Criterion::Drained {
        fleet.hand_over_connections(&SetName::DEFAULT, target.id).await;
    }
    step_down(fleet, next_leader).await;
    Ok(())
}

fn new_handover_state_machine(fleet: &FleetHandle, to: NodeId, route: Route) -> failover::Handover {
    failover::Handover::new(raw_now(), to, route, fleet.raft.status.borrow().voters.len())
}

/// Prepares a handover within its span, until this node may step down. Returns the next leader.
async fn prepare_handover(
    fleet: &FleetHandle,
    machine: failover::Handover,
    target: &Member,
    trigger: Trigger<'_>,
) -> Result<NodeId, CallError> {
    if !fleet.serving.is_holder() {
        return drive_handover(fleet, machine, target, trigger).await;
    }
    let span = handover_span(&SetName::DEFAULT, &target.name, &trigger.reason(&target.name));
    span.in_scope(|| fleet.record_set_handover(&SetName::DEFAULT, target.id, String::new()));
    drive_handover(fleet, machine, target, trigger).instrument(span).await
}

async fn drive_handover(
    fleet: &FleetHandle,
    mut machine: failover::Handover,
    target: &Member,
    trigger: Trigger<'_>,
) -> Result<NodeId, CallError> {
    let (mut statuses, mut progress) = (fleet.raft.status.clone(), Progress::default());
    let mut event_recorded = pin!(record_handover_reason(fleet, trigger.reason(&target.name)));
    let mut writes = FuturesUnordered::new();
    loop {
        let status = statuses.borrow_and_update().clone();
        (progress.commit, progress.matched) = (status.commit, status.matched);
        progress.log_failed = fleet.raft.fault().is_some();
        match machine.step(raw_now(), &progress) {
            Step::Abdicate(next_leader) => return Ok(next_leader),
            Step::Refuse(reason) => {
                return Err(CallError::Unfit {
                    name: target.name.clone(),
                    reason: reason.to_string(),
                });
            }
            Step::SyncLogs => {
                for voter in status.voters {
                    writes.push(probe_voter_log_write(fleet, voter));
                }
            }
            Step::Wait(until) => tokio::select! {
                () = &mut event_recorded, if !progress.explained => progress.explained = true,
                Some((voter, written)) = writes.next() => match written {
                    Some(written) => drop(progress.synced.insert(voter, written)),
                    None => drop(progress.unreachable.insert(voter)),
                },
                changed = statuses.changed() => changed.map_err(|_| CallError::Stopping)?,
                () = sleep(until.remaining(raw_now())) => {}
            },
        }
    }
}

/// Hands over leadership, the lease and all named failover sets before this agent stops. Gives up at `deadline`,
/// because the process exits in any case and the other directors then take over.
pub(crate) async fn before_stop(handover: &Handover, deadline: Instant) {
    let reason = format!("the agent of {} was stopped", handover.fleet.identity.name);
    tokio::join!(
        hand_over_leadership(handover, &reason, deadline),
        named_sets::hand_over_all(&handover.fleet, &handover.observer, &reason, deadline),
    );
    handover.fleet.connections.send_last_records().await;
}

async fn hand_over_leadership(handover: &Handover, reason: &str, deadline: Instant) {
    let fleet = &handover.fleet;
    if !fleet.raft.status.borrow().leading {
        return;
    }
    let successor = match timeout_at(deadline, select_best_target(fleet)).await {
        Ok(Ok(member)) => Some(member),
        // No other director can hold the VIPs, but another voter can still lead.
        Ok(Err(_)) | Err(_) => most_up_to_date_voter(fleet),
    };
    let Some(successor) = successor else { return };
    tracing::info!(to = successor.name, "handing over leadership before stopping");
    let held_vips = fleet.lease.status.borrow().claims_default_group;
    let machine =
        new_handover_state_machine(fleet, successor.id, Route::Direct).without_disk_test();
    let handover = async {
        if prepare_handover(fleet, machine, &successor, Trigger::Ranking(reason)).await.is_ok() {
            fleet.hand_over_connections(&SetName::DEFAULT, successor.id).await;
            step_down(fleet, successor.id).await;
            let mut status = fleet.raft.status.clone();
            // An error indicates that the Raft thread has exited, so this node is no longer the leader either.
            drop(status.wait_for(|status| !status.leading).await);
            let voters = status.borrow().voters.clone();
            let is_strict = failover::policy(&fleet.applied_state(), &voters) == Policy::Strict;
            if (voters.len() == 2 || !is_strict) && held_vips && successor.is_director() {
                wait_for_successor_claim(fleet, &successor).await;
            }
        }
    };
    if timeout_at(deadline, handover).await.is_err() {
        tracing::warn!(to = successor.name, "the successor did not take over in time");
    }
}

/// Waits until `successor` has claimed the VIPs or is ineligible, because it may need this node's promise for its first
/// lease. After the claim, `no_quorum` lets it continue alone. Before the claim, it would have to wait for one promise
/// period and its probes.
async fn wait_for_successor_claim(fleet: &FleetHandle, successor: &Member) {
    loop {
        let responses = fleet.query_nodes([successor.clone()]).await;
        if successful_responses(&responses).all(|(_, it)| {
            !it.is_eligible()
                || (it.holds_default_set()
                    && (!it.served.is_empty() || it.claimed_groups().next().is_some()))
        }) {
            return;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Logs why this node is about to hand over the VIPs, and records it for the event log.
async fn record_handover_reason(fleet: &FleetHandle, reason: String) {
    let is_holder = *fleet.lease.tenure.borrow() != Tenure::None;
    let state = fleet.applied_state();
    if is_holder {
        let vips = format_vips(state.document().groups_in(&SetName::DEFAULT));
        tracing::info!(vips, reason, "preparing to hand over the VIPs");
        let holder = (!state.document().is_all_routed()).then_some(fleet.identity.id);
        let _committed =
            fleet.raft.propose(Command::Observed(handover_facts(&state, holder, reason))).await;
    }
}

/// Returns the facts that announce a handover. Only a change of the recorded holder consumes the reason, so the
/// outgoing `holder` is recorded first: otherwise, a move back to the last recorded holder would not count as one.
fn handover_facts(state: &State, holder: Option<NodeId>, reason: String) -> Vec<Fact> {
    let holds =
        holder.map(|node| Fact::Holds { node, why: last_reason(state, &SetName::DEFAULT, node) });
    holds.into_iter().chain([Fact::Yields { why: reason }]).collect()
}

/// Replaces the reason of a failed handover with an expired one, so that a later takeover does not report it. Does not
/// wait for the commit.
fn withdraw_handover_reason(fleet: &FleetHandle) {
    fleet.withdraw_set_handover(&SetName::DEFAULT);
    let is_leader = fleet.raft.status.borrow().leading;
    if is_leader {
        let raft = fleet.raft.clone();
        tokio::spawn(async move {
            let command = Command::Observed(vec![Fact::Yields { why: String::new() }]);
            let _committed = raft.propose_at(0, command).await;
        });
    }
}

/// Returns whether the voter's test write succeeded, or `None` if it is unreachable.
async fn probe_voter_log_write(fleet: &FleetHandle, voter: NodeId) -> (NodeId, Option<bool>) {
    let written = match fleet.applied_state().member(voter) {
        _ if voter == fleet.identity.id => Some(fleet.raft.sync().await),
        Some(member) => request_log_write(fleet, member).await,
        None => None,
    };
    (voter, written)
}

async fn request_log_write(fleet: &FleetHandle, member: &Member) -> Option<bool> {
    let mut first_failure = None;
    loop {
        if let Ok(response) = fleet.channels.peer_client(member).sync_log(SyncLogRequest {}).await {
            return Some(response.into_inner().written);
        }
        if first_failure.get_or_insert_with(Instant::now).elapsed() >= PATH_CHANGE_TIMEOUT {
            return None;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Releases the lease, and transfers Raft leadership to `successor`. The lease thread does both in this order: it stops
/// emitting, sends RELINQUISH, and starts the transfer, which only the current leader can do.
pub(crate) async fn step_down(fleet: &FleetHandle, successor: NodeId) {
    fleet.lease.inputs.send(Input::Abdicate { successor: Some(successor) });
    let mut tenure = fleet.lease.tenure.clone();
    let released = tenure.wait_for(|tenure| *tenure == Tenure::None);
    if timeout_at(Instant::now() + RELEASE_TIMEOUT, released).await.is_err() {
        tracing::warn!("the lease was not released in time; it will expire");
    }
}

/// Notifies the target that it should keep the VIPs instead of failing back, unless `trigger` allows a failback.
async fn suppress_failback(handover: &Handover, target: &Member, trigger: Trigger<'_>) {
    if !matches!(trigger, Trigger::Failback | Trigger::Ranking(_)) {
        handover.fleet.announce_manual_set_move(&SetName::DEFAULT, target.id).await;
    }
}

/// Builds a fleet view from some nodes' responses. Voters that were not queried count as healthy, because the handover
/// tests them.
fn fleet_view_assuming_healthy(fleet: &FleetHandle, responses: &NodeResponses) -> FleetView {
    let voters = fleet.raft.status.borrow().voters.clone();
    let mut view = fleet_view::from_responses(&fleet.applied_state(), &voters, responses);
    let unasked = voters.into_iter().filter(|id| !responses.contains_key(id));
    view.nodes.extend(unasked.map(|id| (id, Default::default())));
    view
}

/// Returns the named director if it is a valid handover target.
async fn validate_target(fleet: &FleetHandle, name: &str) -> Result<Member, CallError> {
    let member = fleet.applied_state().member_by_name(name).cloned();
    let member = member.ok_or_else(|| CallError::UnknownNode { name: name.to_owned() })?;
    let ineligible_error = |reason: String| CallError::Unfit { name: name.to_owned(), reason };
    let (own_id, started_at) = (fleet.identity.id, Instant::now());
    loop {
        let response = query_eligible_status(fleet, &member).await.map_err(ineligible_error)?;
        let target = [(member.id, fleet_view::node_view(&response))].into();
        let mut view = fleet_view_assuming_healthy(
            fleet,
            &[(member.id, Ok(response)), (own_id, Ok(fleet.local.status()))].into(),
        );
        view.nodes.extend(FleetView::new(&fleet.applied_state(), &view.voters, target).nodes);
        if let Some(objection) = view.objection(own_id, member.id) {
            return Err(ineligible_error(objection.sentence));
        }
        if member.id == own_id || view.is_electable(member.id) {
            return Ok(member);
        }
        if started_at.elapsed() >= LINK_RETEST_TIMEOUT {
            return Err(ineligible_error(
                "it cannot win an election: `lvsctl status` names the broken links and disks"
                    .to_owned(),
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the best other director that is eligible to hold the VIPs.
async fn select_best_target(fleet: &FleetHandle) -> Result<Member, CallError> {
    let (state, own_id, responses) =
        (fleet.applied_state(), fleet.identity.id, fleet.query_directors().await);
    let best = fleet_view_assuming_healthy(fleet, &responses).best_other(own_id);
    if let Some(member) = best.and_then(|id| state.member(id)) {
        return Ok(member.clone());
    }
    let reason = |(id, response): (NodeId, Result<MemberReport, NodeError>)| {
        let member = state.member(id).filter(|_| id != own_id)?;
        let obstacle = check_voting_director(fleet, member).and(check_eligible(response)).err()?;
        Some(format!("{}: {obstacle}", member.name))
    };
    let reasons: Vec<String> = responses.into_iter().filter_map(reason).collect();
    let reason = if reasons.is_empty() {
        "there is no other director".to_owned()
    } else {
        reasons.join("; ")
    };
    Err(CallError::NoEligibleDirector { reason })
}

/// Returns the reachable other voter with the newest log, whether or not it may hold the VIPs.
fn most_up_to_date_voter(fleet: &FleetHandle) -> Option<Member> {
    let status = fleet.raft.status.borrow().clone();
    let newest = status
        .voters
        .iter()
        .filter(|id| **id != status.id && status.heard.contains(id))
        .max_by_key(|id| status.matched.get(id).copied().unwrap_or(0))?;
    fleet.raft.state.borrow().state.member(*newest).cloned()
}

/// Returns the status of `member` if it is eligible to hold the VIPs.
///
/// # Errors
///
/// The reason why it is not eligible.
async fn query_eligible_status(
    fleet: &FleetHandle,
    member: &Member,
) -> Result<MemberReport, String> {
    check_voting_director(fleet, member)?;
    check_eligible(fleet.query_status(member).await)
}

fn check_voting_director(fleet: &FleetHandle, member: &Member) -> Result<(), String> {
    if !member.is_director() {
        return Err("it is not a director".to_owned());
    }
    let status = fleet.raft.status.borrow();
    if !status.voters.contains(&member.id) {
        return Err(missing_vote_reason(status.voters.len()).to_owned());
    }
    Ok(())
}

fn check_eligible(response: Result<MemberReport, NodeError>) -> Result<MemberReport, String> {
    let response = response.map_err(|reason| format!("it is unreachable: {reason}"))?;
    response.ineligibility(&SetName::DEFAULT).map_or(Ok(response), |fault| Err(fault.sentence))
}

/// Returns the time until which the target is polled, for a call that began at `started_at` and ends at `deadline`.
fn poll_deadline(started_at: Instant, deadline: Instant) -> Instant {
    let total = deadline.saturating_duration_since(started_at);
    started_at + (total - HOLDER_QUERY_RESERVE.min(total / 4))
}

/// Returns the epoch of the target's tenure.
async fn wait_for_new_holder(
    fleet: &FleetHandle,
    target: &Member,
    started_at: Instant,
    deadline: Instant,
) -> Result<u64, CallError> {
    let poll_until = poll_deadline(started_at, deadline);
    loop {
        // An unresponsive target must not use up the time that is reserved for finding the holder.
        let result = timeout_at(poll_until, query_tenure_epoch(fleet, target)).await;
        if let Ok(Some(epoch)) = result {
            return Ok(epoch);
        }
        let next_poll_at = Instant::now() + POLL_INTERVAL;
        if next_poll_at < poll_until {
            sleep_until(next_poll_at).await;
            continue;
        }
        let holder = match timeout_at(deadline - RESPONSE_MARGIN, fleet.query_directors()).await {
            Err(_) => "timed out asking which node holds the VIPs".to_owned(),
            Ok(responses) => {
                let mut holders = responses.iter().filter_map(|(id, response)| {
                    let status =
                        response.as_ref().ok().filter(|response| response.holds_default_set())?;
                    Some((*id, status.epoch))
                });
                let state = fleet.raft.state.borrow().state.clone();
                match holders.next() {
                    // The target is still adding addresses, or this is its first response that arrives in time.
                    Some((id, epoch)) if id == target.id => return Ok(epoch),
                    other => other
                        .and_then(|(id, _)| state.member(id))
                        .map_or("no node holds the VIPs".to_owned(), |member| {
                            format!("`{}` holds them", member.name)
                        }),
                }
            }
        };
        let waited_ms = started_at.elapsed().as_millis();
        return Err(CallError::NotMoved { to: target.name.clone(), waited_ms, holder });
    }
}

/// Returns the epoch of the member's tenure as holder, or `None` if it does not report holding all VIPs.
async fn query_tenure_epoch(fleet: &FleetHandle, member: &Member) -> Option<u64> {
    let response = fleet.query_status(member).await.ok()?;
    (response.holds_default_set() && !response.is_adding_addresses).then_some(response.epoch)
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::events::Kind;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet};

    #[test]
    fn crash_takeover_does_not_report_the_reason_of_an_earlier_handover() {
        let holds = |node, why: &str| vec![Fact::Holds { node, why: why.to_owned() }];
        let before = TestFleet::new().state;
        let requested =
            |holder| handover_facts(&before, Some(holder), "requested by ann".to_owned());
        let withdrawn = vec![Fact::Yields { why: String::new() }];
        let now = 1_000_000;
        // lvs-2 hands back before its own takeover is recorded.
        let handed_back = [(now, requested(LVS_2)), (now, holds(LVS_1, ""))];
        let refused = [(now, requested(LVS_1)), (0, withdrawn)];
        for handover in [handed_back, refused] {
            let mut state = TestFleet::new().state;
            let entries = [(now, holds(LVS_1, ""))].into_iter().chain(handover);
            for (unix_ms, facts) in entries.chain([(now, holds(LVS_2, "crash"))]) {
                let _outcome =
                    state.apply_at(state.applied() + 1, unix_ms, Command::Observed(facts));
            }
            let last = state.events().all().rfind(|event| event.kind == Kind::VipsMoved).unwrap();
            assert_eq!((last.node.as_str(), last.reason.as_str()), ("lvs-2", "crash"));
        }
    }

    #[test]
    fn poll_deadline_leaves_most_of_the_timeout_for_the_handover() {
        let started_at = Instant::now();
        for (timeout_ms, handover_ms) in [(10_000, 8_500), (60_000, 58_500), (2_000, 1_500), (0, 0)]
        {
            let poll_until =
                poll_deadline(started_at, started_at + Duration::from_millis(timeout_ms));
            assert_eq!(
                poll_until - started_at,
                Duration::from_millis(handover_ms),
                "of {timeout_ms} ms"
            );
        }
        // The caller's deadline has already passed.
        let poll_until =
            poll_deadline(started_at, started_at.checked_sub(Duration::from_secs(1)).unwrap());
        assert_eq!(poll_until, started_at);
    }
}
