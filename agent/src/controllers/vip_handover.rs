//! Moves the VIPs to another director: for an operator, for a failback, or because the holder's agent stops.
//!
//! *In*: a target, or none in particular. *Out*: the VIPs on the target. Runs on the leader, which is also the holder if there is one.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lvsmesh_core::command::Command;
use lvsmesh_core::director_ranking::{Criterion, Fitness};
use lvsmesh_core::events::Fact;
use lvsmesh_core::failover::{self, FleetView, Move, Progress, Route, Step};
use lvsmesh_core::lease::Input;
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_core::version::Feature;
use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
use lvsmesh_kernel::clock::raw_now;
use lvsmesh_proto::internal::v1::{AnnounceRequest, SelfResponse, SyncLogRequest};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tonic::Code;

use crate::config::Config;
use crate::fleet::call_error::CallError;
use crate::fleet::failback_handle::FailbackHandle;
use crate::fleet::failover_readiness::FailoverReadiness;
use crate::fleet::fleet_view;
use crate::fleet::handle::FleetHandle;
use crate::fleet::leader_forwarding::CallContext;
use crate::fleet::local_service_health::Observer;
use crate::fleet::node_status::{Answers, NodeError, heard};
use crate::health::track::results::Tracked;
use crate::lease::Tenure;
use crate::reconcile::NodeReport;
use crate::transport::channels::one_line;

/// A link that has just been repaired is still reported as broken for up to this long.
const LINK_TEST: Duration = Duration::from_secs(3);
/// The lease thread answers within milliseconds.
const ABDICATION: Duration = Duration::from_secs(2);
/// How often the target is asked whether it holds.
const POLL: Duration = Duration::from_millis(50);
/// At most so much of the caller's time is kept for finding out who holds after a failed move. With the profile `wan` that may take four times as long,
/// but most of the time has to be left for the move itself.
const REPORT: Duration = Duration::from_millis(1500);
/// The part of it that is left for the answer to reach the caller.
const WAY_BACK: Duration = Duration::from_millis(250);

/// What a planned failover needs.
#[derive(Clone, Debug)]
pub struct Handover {
    pub(crate) config: watch::Receiver<Arc<Config>>,
    pub(crate) fleet: FleetHandle,
    pub(crate) report: watch::Receiver<NodeReport>,
    pub(crate) tracked: watch::Sender<Tracked>,
    pub(crate) failback: FailbackHandle,
    pub(crate) observer: Observer,
    pub(crate) survival: watch::Sender<FailoverReadiness>,
}

/// What was moved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    /// Name of the node that held before, empty if none did.
    pub from: String,
    /// Name of the holder.
    pub to: String,
    /// Its tenure.
    pub epoch: u64,
}

/// Who wants the VIPs to move.
#[derive(Clone, Copy, Debug)]
pub enum Trigger<'a> {
    /// An operator, who is remembered. The target is told so, and then does not give the VIPs back by itself.
    Operator(&'a CallContext),
    /// The fleet's policy.
    Failback,
    /// The holder itself, which is cut off from real servers that the target reaches. The target does not give the VIPs back by itself either.
    Reach,
    /// The holder itself, which is worse than the target for this reason. `fleet.failback` says whether the VIPs come back.
    Ranking(&'a str),
}

impl Trigger<'_> {
    /// In one line, for everybody to be told.
    fn why(self, target: &str) -> String {
        match self {
            Self::Operator(context) => format!("requested by {}", context.author),
            Self::Failback => format!("failback to {target}, as set by `fleet.failback`"),
            Self::Reach => {
                format!("{target} reaches most real servers, and the previous holder did not")
            }
            Self::Ranking(why) => why.to_owned(),
        }
    }
}

/// Moves the VIPs to the director of that name; with an empty name, to the most preferred one that could hold them and does not.
///
/// # Errors
///
/// If this node does not lead, there is no such node, it cannot hold the VIPs (then nothing was changed), or it does not hold them in time.
pub async fn to(
    handover: &Handover,
    name: &str,
    deadline: Instant,
    wish: Trigger<'_>,
) -> Result<Moved, CallError> {
    if !handover.fleet.raft.status.borrow().leading {
        return Err(CallError::NotLeader);
    }
    let started = Instant::now();
    let from = match *handover.fleet.lease.tenure.borrow() {
        Tenure::Holding { .. } | Tenure::Preparing { .. } => handover.fleet.identity.name.clone(),
        Tenure::None => String::new(),
    };
    let target = match name {
        "" => named(&handover.fleet, &best(&handover.fleet).await?.name).await?,
        name => named(&handover.fleet, name).await?,
    };
    if let Trigger::Operator(context) = wish {
        handover.fleet.remember(context, format!("failover --to {}", target.name)).await?;
    }
    if target.id == handover.fleet.identity.id {
        // The lease and the VIPs follow by themselves, if they are not here yet.
        announce(handover, &target, wish).await;
    } else {
        let machine = begin(&handover.fleet, target.id, Route::Direct);
        let machine = if from.is_empty() { machine.without_disk_test() } else { machine };
        let late = |_| CallError::Unfit {
            name: target.name.clone(),
            reason: "it did not become ready in time".to_owned(),
        };
        let next = timeout_at(deadline, prepare(&handover.fleet, machine, &target, wish))
            .await
            .map_err(late)??;
        announce(handover, &target, wish).await;
        stand_down(&handover.fleet, next).await;
    }
    arrived(&handover.fleet, from, &target, started, deadline).await
}

/// Carries out a move that the failover controller has planned. The target need not be reachable from here.
pub(super) async fn to_better(
    handover: &Handover,
    target: &Member,
    planned: &Move,
) -> Result<(), CallError> {
    let fleet = &handover.fleet;
    let why = format!("on {} {}", fleet.identity.name, planned.deficit.reason);
    let wish = if planned.deficit.criterion == Criterion::RealServers {
        Trigger::Reach
    } else {
        Trigger::Ranking(&why)
    };
    let next = prepare(fleet, begin(fleet, target.id, planned.route), target, wish).await?;
    announce(handover, target, wish).await;
    stand_down(fleet, next).await;
    Ok(())
}

fn begin(fleet: &FleetHandle, to: NodeId, route: Route) -> failover::Handover {
    failover::Handover::new(raw_now(), to, route, fleet.raft.status.borrow().voters.len())
}

/// Drives the state machine until this node may stand down. Returns who is to lead next.
async fn prepare(
    fleet: &FleetHandle,
    mut machine: failover::Handover,
    target: &Member,
    wish: Trigger<'_>,
) -> Result<NodeId, CallError> {
    let (mut statuses, mut progress) = (fleet.raft.status.clone(), Progress::default());
    let (mut explained, mut writes) =
        (pin!(explain(fleet, wish.why(&target.name))), FuturesUnordered::new());
    loop {
        let status = statuses.borrow_and_update().clone();
        (progress.commit, progress.matched) = (status.commit, status.matched);
        progress.log_failed = fleet.raft.fault().is_some();
        match machine.step(raw_now(), &progress) {
            Step::Abdicate(next) => return Ok(next),
            Step::Refuse(why) => {
                return Err(CallError::Unfit {
                    name: target.name.clone(),
                    reason: why.to_string(),
                });
            }
            Step::SyncLogs => {
                status.voters.into_iter().for_each(|voter| writes.push(test_write(fleet, voter)));
            }
            Step::Wait(until) => tokio::select! {
                () = &mut explained, if !progress.explained => progress.explained = true,
                Some((voter, written)) = writes.next() => drop(progress.synced.insert(voter, written)),
                changed = statuses.changed() => changed.map_err(|_| CallError::Stopping)?,
                () = sleep(until.remaining(raw_now())) => {}
            },
        }
    }
}

/// Hands leadership and lease over before this agent stops. Gives up at `deadline`: the process ends in either case, and the lease runs out by itself.
pub async fn before_stop(handover: &Handover, deadline: Instant) {
    if !handover.fleet.raft.status.borrow().leading {
        return;
    }
    let successor = match timeout_at(deadline, best(&handover.fleet)).await {
        Ok(Ok(member)) => Some(member),
        // No other director can hold the VIPs, but another voter can still lead.
        Ok(Err(_)) | Err(_) => voter(&handover.fleet),
    };
    let Some(successor) = successor else { return };
    tracing::info!(to = successor.name, "handing over leadership before stopping");
    let held = handover.fleet.lease.outlook.borrow().claimed_groups().next().is_some();
    let why = format!("the agent of {} was stopped", handover.fleet.identity.name);
    let machine = begin(&handover.fleet, successor.id, Route::Direct).without_disk_test();
    let handover = async {
        if prepare(&handover.fleet, machine, &successor, Trigger::Ranking(&why)).await.is_ok() {
            stand_down(&handover.fleet, successor.id).await;
            let mut status = handover.fleet.raft.status.clone();
            // An error says that the raft thread is gone, and leads no more.
            drop(status.wait_for(|status| !status.leading).await);
            let voters = status.borrow().voters.clone();
            let strict = failover::policy(&handover.fleet.applied(), &voters) == Policy::Strict;
            if (voters.len() == 2 || !strict) && held && successor.is_director() {
                until_serving(&handover.fleet, &successor).await;
            }
        }
    };
    if timeout_at(deadline, handover).await.is_err() {
        tracing::warn!(to = successor.name, "the successor did not take over in time");
    }
}

/// The successor may need this node's promise for its first lease. Once it has claimed, `no_quorum` lets it
/// go on; before, it would have to wait for a promise and its probes.
async fn until_serving(fleet: &FleetHandle, successor: &Member) {
    loop {
        let answers = fleet.answers_of([successor.clone()]).await;
        if heard(&answers).all(|(_, it)| {
            !it.eligible
                || (it.holding && !(it.vips_attached.is_empty() && it.claimed_groups.is_empty()))
        }) {
            return;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

/// Records why this node is about to give the VIPs away, for the event.
async fn explain(fleet: &FleetHandle, why: String) {
    let holds = *fleet.lease.tenure.borrow() != Tenure::None;
    if holds && fleet.applied().allows(Feature::Events) {
        let _committed = fleet.raft.propose(Command::Seen(vec![Fact::Yields { why }])).await;
    }
}

async fn test_write(fleet: &FleetHandle, voter: NodeId) -> (NodeId, bool) {
    let written = match fleet.applied().member(voter) {
        _ if voter == fleet.identity.id => fleet.raft.sync().await,
        Some(member) => {
            match fleet.channels.peer_client(member).sync_log(SyncLogRequest {}).await {
                Ok(answer) => answer.into_inner().written,
                // An older agent cannot be asked.
                Err(status) => status.code() == Code::Unimplemented,
            }
        }
        None => false,
    };
    (voter, written)
}

/// Gives up the lease, and hands Raft's leadership to that voter. The lease thread does both, in this order: it stops emitting, sends RELINQUISH, and
/// tells Raft to hand over, which only a node that still leads can do.
pub(crate) async fn stand_down(fleet: &FleetHandle, successor: NodeId) {
    fleet.lease.inputs.send(Input::Abdicate { successor: Some(successor) });
    let mut tenure = fleet.lease.tenure.clone();
    let silent = tenure.wait_for(|tenure| *tenure == Tenure::None);
    if timeout_at(Instant::now() + ABDICATION, silent).await.is_err() {
        tracing::warn!("the lease was not released in time; it will expire");
    }
}

/// Tells the target that an operator wants it to hold. A target that does not get the message also holds, but may give the VIPs back.
async fn announce(handover: &Handover, target: &Member, wish: Trigger<'_>) {
    if matches!(wish, Trigger::Failback | Trigger::Ranking(_)) {
        return;
    }
    if target.id == handover.fleet.identity.id {
        handover.failback.announce();
        return;
    }
    let mut peer = handover.fleet.channels.peer_client(target);
    let told = timeout(handover.fleet.timeouts.answer, peer.announce(AnnounceRequest {})).await;
    let reason = match told {
        Ok(Ok(_)) => return,
        Ok(Err(status)) => one_line(&status),
        Err(_) => "request timed out".to_owned(),
    };
    tracing::warn!(
        to = target.name,
        reason,
        "cannot tell the target director that this failover is manual; it may hand the VIPs back automatically"
    );
}

/// The view from these answers. Voters that were not asked count as healthy, because the handover tests them.
fn partial_view(fleet: &FleetHandle, answers: &Answers) -> FleetView {
    let voters = fleet.raft.status.borrow().voters.clone();
    let mut view = fleet_view::of_answers(&fleet.applied(), &voters, answers);
    view.nodes.extend(
        voters
            .into_iter()
            .filter(|id| !answers.contains_key(id))
            .map(|id| (id, Default::default())),
    );
    view
}

/// The director of that name, if it could hold.
async fn named(fleet: &FleetHandle, name: &str) -> Result<Member, CallError> {
    let member = fleet.applied().member_by_name(name).cloned();
    let member = member.ok_or_else(|| CallError::UnknownNode { name: name.to_owned() })?;
    let unfit = |reason: String| CallError::Unfit { name: name.to_owned(), reason };
    let (own, started) = (fleet.identity.id, Instant::now());
    loop {
        let answer = fit(fleet, &member).await.map_err(unfit)?;
        let target = fleet_view::node_view(&answer);
        let mut view =
            partial_view(fleet, &[(member.id, Ok(answer)), (own, Ok(fleet.local.status()))].into());
        view.nodes.insert(member.id, target);
        if let Some(objection) = view.objection(own, member.id) {
            return Err(unfit(objection));
        }
        if member.id == own || view.is_electable(member.id) {
            return Ok(member);
        }
        if started.elapsed() >= LINK_TEST {
            return Err(unfit(
                "it cannot win an election: `lvsctl status` names the broken links and disks"
                    .to_owned(),
            ));
        }
        sleep(POLL).await;
    }
}

/// The best other director that could hold.
async fn best(fleet: &FleetHandle) -> Result<Member, CallError> {
    let (state, own, answers) =
        (fleet.applied(), fleet.identity.id, fleet.directors_answers().await);
    if let Some(member) =
        partial_view(fleet, &answers).best_other(own).and_then(|id| state.member(id))
    {
        return Ok(member.clone());
    }
    let reason = |(id, answer): (NodeId, Result<SelfResponse, NodeError>)| {
        let member = state.member(id).filter(|_| id != own)?;
        Some(format!(
            "{}: {}",
            member.name,
            voting_director(fleet, member).and(eligible(answer)).err()?
        ))
    };
    let reasons: Vec<String> = answers.into_iter().filter_map(reason).collect();
    let reason = if reasons.is_empty() {
        "there is no other director".to_owned()
    } else {
        reasons.join("; ")
    };
    Err(CallError::NobodyFit { reason })
}

/// A voter with the newest log, whether it may hold or not.
fn voter(fleet: &FleetHandle) -> Option<Member> {
    let status = fleet.raft.status.borrow().clone();
    let newest = status
        .voters
        .iter()
        .filter(|id| **id != status.id && status.heard.contains(id))
        .max_by_key(|id| status.matched.get(id).copied().unwrap_or(0))?;
    fleet.raft.state.borrow().state.member(*newest).cloned()
}

/// The status of that member, if it could hold the VIPs.
///
/// # Errors
///
/// Why it could not.
pub(crate) async fn fit(fleet: &FleetHandle, member: &Member) -> Result<SelfResponse, String> {
    voting_director(fleet, member)?;
    eligible(fleet.ask(member).await)
}

fn voting_director(fleet: &FleetHandle, member: &Member) -> Result<(), String> {
    if !member.is_director() {
        return Err("it is not a director".to_owned());
    }
    if !fleet.raft.status.borrow().voters.contains(&member.id) {
        return Err("it is not a voter (yet)".to_owned());
    }
    Ok(())
}

fn eligible(answer: Result<SelfResponse, NodeError>) -> Result<SelfResponse, String> {
    let answer = answer.map_err(|reason| format!("it is unreachable: {reason}"))?;
    match answer {
        SelfResponse { eligible: true, .. } => Ok(answer),
        SelfResponse { ineligible_reason, .. } => Err(ineligible_reason),
    }
}

/// Whether the VIPs may go back to a director: it passes its tracked programs, and is no worse than this node.
///
/// # Errors
///
/// What speaks against it.
pub(crate) fn sound(fleet: &FleetHandle, answer: &SelfResponse) -> Result<(), String> {
    // It cannot receive the adverts of an agent on its own machine, and would become master too.
    if let Some(daemon) = &answer.vrrp_daemon {
        return Err(format!("{daemon} still runs on it"));
    }
    if !answer.doubt.is_empty() {
        return Err(answer.doubt.clone());
    }
    Fitness::from(answer)
        .deficit(&fleet.local.fitness(), fleet.applied().document().held().count())
        .map_or(Ok(()), |deficit| Err(deficit.reason))
}

/// Until when the target is asked whether it holds, in a call that was made at `started` and ends at `deadline`.
fn patience(started: Instant, deadline: Instant) -> Instant {
    let time = deadline.saturating_duration_since(started);
    started + (time - REPORT.min(time / 4))
}

async fn arrived(
    fleet: &FleetHandle,
    from: String,
    target: &Member,
    started: Instant,
    deadline: Instant,
) -> Result<Moved, CallError> {
    let until = patience(started, deadline);
    let moved = |epoch| Moved { from: from.clone(), to: target.name.clone(), epoch };
    loop {
        // A target that does not answer must not use up the time that is kept for finding out who holds.
        let asked = timeout_at(until, holding(fleet, target)).await;
        if let Ok(Some(epoch)) = asked {
            return Ok(moved(epoch));
        }
        let next = Instant::now() + POLL;
        if next < until {
            sleep_until(next).await;
            continue;
        }
        let holder = match timeout_at(deadline - WAY_BACK, fleet.directors_answers()).await {
            Err(_) => "timed out asking which node holds the VIPs".to_owned(),
            Ok(answers) => {
                let mut holders = answers.iter().filter_map(|(id, answer)| {
                    let said = answer.as_ref().ok().filter(|answer| answer.holding)?;
                    Some((*id, said.epoch))
                });
                let state = fleet.raft.state.borrow().state.clone();
                match holders.next() {
                    // On a busy machine this answer may be the first that came in time.
                    Some((id, epoch)) if id == target.id => return Ok(moved(epoch)),
                    other => other
                        .and_then(|(id, _)| state.member(id))
                        .map_or("no node holds the VIPs".to_owned(), |member| {
                            format!("`{}` holds them", member.name)
                        }),
                }
            }
        };
        let waited_ms = started.elapsed().as_millis();
        return Err(CallError::NotMoved { to: target.name.clone(), waited_ms, holder });
    }
}

/// The member's tenure, if it says that it holds.
async fn holding(fleet: &FleetHandle, member: &Member) -> Option<u64> {
    fleet.ask(member).await.ok().filter(|answer| answer.holding).map(|answer| answer.epoch)
}

// Names of earlier releases.
#[doc(hidden)]
pub use Trigger as Wish;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_of_the_time_that_a_caller_has_is_for_the_move_itself() {
        let started = Instant::now();
        for (call, for_the_move) in [(10_000, 8_500), (60_000, 58_500), (2_000, 1_500), (0, 0)] {
            let until = patience(started, started + Duration::from_millis(call));
            assert_eq!(until - started, Duration::from_millis(for_the_move), "of {call} ms");
        }
        // A caller who has given up already.
        let until = patience(started, started.checked_sub(Duration::from_secs(1)).unwrap());
        assert_eq!(until, started);
    }
}
