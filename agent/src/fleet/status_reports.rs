//! Statuses that real servers push to the leader, so that `lvsctl status` does not call every node of a large fleet.
//!
//! Directors and voters are always asked directly, because verdicts depend on their current state. The leader subscribes to all other nodes. A node
//! for which it has no current report, such as a dead one or one of an older release, is asked directly too.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{Stream, stream};
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_proto::internal::v1::{SelfRequest, SelfResponse, StatusReportsRequest};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{Code, Status};

use super::handle::FleetHandle;
use super::leader_task;
use super::node_status::{Answers, check_responder};
use super::status_report_store::StatusReports;

/// Changes within this time share one report.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// How often a node looks for changes that it is not notified of, such as a program that stopped listening.
const REFRESH: Duration = Duration::from_secs(3);
/// How often the leader updates its subscriptions and retries failed ones.
const RESUBSCRIBE: Duration = Duration::from_secs(1);
/// Delay before retrying a node whose release does not report.
const UNSUPPORTED: Duration = Duration::from_secs(30);

/// Removes a node's report when its subscription ends, for whatever reason.
struct Subscription<'a>(&'a StatusReports, NodeId);

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

impl FleetHandle {
    /// The status of every member, taken from the leader's reports where possible.
    pub(crate) async fn statuses(&self) -> Answers {
        let (reporting, direct) = self.partition_members();
        let reported = async {
            let mut reports =
                if reporting.is_empty() { BTreeMap::new() } else { self.leaders_reports().await };
            reports.remove(&self.identity.id.0);
            let (known, missing): (Vec<Member>, Vec<Member>) =
                reporting.into_iter().partition(|member| reports.contains_key(&member.id.0));
            let mut answers = self.answers_of(missing).await;
            answers
                .extend(known.iter().filter_map(|it| Some((it.id, Ok(reports.remove(&it.id.0)?)))));
            answers
        };
        let (mut answers, reported) = tokio::join!(self.answers_of(direct), reported);
        answers.extend(reported);
        answers
    }

    /// This node's reports by node ID, without those of nodes that have stopped answering Raft's heartbeats.
    pub(crate) fn current_reports(&self) -> BTreeMap<u64, SelfResponse> {
        let heard = self.raft.status.borrow().heard.clone();
        let reports = self.reports.lock();
        let current = reports.iter().filter(|(id, _)| heard.contains(id));
        current.map(|(id, report)| (id.0, report.clone())).collect()
    }

    /// Empty if there is no leader, or if it is too old or too slow.
    async fn leaders_reports(&self) -> BTreeMap<u64, SelfResponse> {
        let (state, leader) = (self.applied(), self.raft.status.borrow().leader);
        let Some(leader) = leader.and_then(|id| state.member(id)) else { return BTreeMap::new() };
        if leader.id == self.identity.id {
            return self.current_reports();
        }
        let mut peer = self.channels.peer_client(leader);
        match timeout(self.timeouts.answer / 2, peer.status_reports(StatusReportsRequest {})).await
        {
            Ok(Ok(response)) => response.into_inner().reports.into_iter().collect(),
            Ok(Err(_)) | Err(_) => BTreeMap::new(),
        }
    }

    /// The members that report to the leader, and those that are asked directly.
    fn partition_members(&self) -> (Vec<Member>, Vec<Member>) {
        let (state, voters) = (self.applied(), self.raft.status.borrow().voters.clone());
        state.members().cloned().partition(|it| !it.is_director() && !voters.contains(&it.id))
    }
}

/// This node's status now, and again whenever it differs. `reconciled` signals a change of the reconciler's report.
pub(crate) fn stream<T: Send + Sync>(
    fleet: FleetHandle,
    reconciled: watch::Receiver<T>,
) -> impl Stream<Item = SelfResponse> + Send {
    let applied = fleet.raft.state.clone();
    stream::unfold(
        (fleet, applied, reconciled, None),
        |(fleet, mut applied, mut reconciled, last): (_, _, _, Option<SelfResponse>)| async move {
            loop {
                if last.is_some() {
                    let change = async {
                        tokio::select! {
                            changed = applied.changed() => changed,
                            changed = reconciled.changed() => changed,
                        }
                    };
                    if let Ok(changed) = timeout(REFRESH, change).await {
                        changed.ok()?;
                        sleep(DEBOUNCE).await;
                    }
                }
                applied.mark_unchanged();
                reconciled.mark_unchanged();
                // The clock differs every time, and a stored reading of it would be misleading.
                let status = SelfResponse { unix_ms: 0, ..fleet.local.status() };
                if last.as_ref() != Some(&status) {
                    return Some((status.clone(), (fleet, applied, reconciled, Some(status))));
                }
            }
        },
    )
}

/// Collects reports whenever this node leads, until `shutdown` is cancelled.
pub(crate) async fn collect(fleet: FleetHandle, shutdown: CancellationToken) {
    leader_task::run(fleet.raft.clone(), shutdown, |_, _| subscribe_to_all(&fleet)).await;
}

async fn subscribe_to_all(fleet: &FleetHandle) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    let mut ticks = interval(RESUBSCRIBE);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while tasks.try_join_next().is_some() {}
        let mut before = std::mem::take(&mut running);
        for member in fleet.partition_members().0 {
            let id = member.id;
            let task = before.remove(&id).filter(|task| !task.is_finished());
            running
                .insert(id, task.unwrap_or_else(|| tasks.spawn(subscribe(fleet.clone(), member))));
        }
        before.values().for_each(AbortHandle::abort);
    }
}

async fn subscribe(fleet: FleetHandle, member: Member) {
    let receive = async {
        let _subscription = Subscription(&fleet.reports, member.id);
        let mut peer = fleet.channels.peer_client(&member);
        let mut reports = peer.watch_self(SelfRequest {}).await?.into_inner();
        while let Some(report) = reports.message().await? {
            let Ok(report) = check_responder(&member, report) else { break };
            fleet.reports.lock().insert(member.id, report);
        }
        Ok::<(), Status>(())
    };
    if receive.await.is_err_and(|status| status.code() == Code::Unimplemented) {
        sleep(UNSUPPORTED).await;
    }
}
