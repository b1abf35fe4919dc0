//! Statuses that real servers push to the leader, so that `lvsctl status` does not call every node of a large fleet.
//!
//! Directors and voters are always queried directly, because verdicts depend on their current state. The leader
//! subscribes to all other nodes. A node without a current report, such as a dead node, is
//! queried directly too.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::{Stream, stream};
use lvsmesh_core::model::{Member, NodeId};
use lvsmesh_proto::internal::v1::{SelfRequest, SelfResponse, StatusReportsRequest};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::node_status::NodeResponses;
use super::status_report_store::StatusReports;
use crate::fleet::changes::leader_task;
use crate::fleet::handle::FleetHandle;

/// Time for which status changes are collected into one report.
const DEBOUNCE: Duration = Duration::from_millis(50);
/// Interval at which a node polls for changes that trigger no notification, such as a program that stopped listening.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// How often the leader updates its subscriptions and retries failed ones.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_secs(1);

/// Guard that removes a node's stored status report when the leader's subscription to that node ends.
struct Subscription<'a>(&'a StatusReports, NodeId);

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

impl FleetHandle {
    /// Returns the status of every member, taken from the leader's reports where possible.
    pub(crate) async fn collect_statuses(&self) -> NodeResponses {
        let (reporting, direct) = self.partition_members();
        let reported = async {
            let mut reports = if reporting.is_empty() {
                BTreeMap::new()
            } else {
                self.fetch_leader_reports().await
            };
            reports.remove(&self.identity.id.0);
            let (known, mut missing): (Vec<Member>, Vec<Member>) =
                reporting.into_iter().partition(|member| reports.contains_key(&member.id.0));
            // A query of a terminated machine would only wait for its timeout.
            let voters = self.raft.status.borrow().voters.clone();
            let departed = self.applied_state().departed_nodes(&voters);
            missing.retain(|member| !departed.contains(&member.id));
            let mut responses = self.query_nodes(missing).await;
            responses.extend(
                known.iter().filter_map(|it| Some((it.id, Ok(reports.remove(&it.id.0)?.into())))),
            );
            responses
        };
        let (mut responses, reported) = tokio::join!(self.query_nodes(direct), reported);
        responses.extend(reported);
        responses
    }

    /// Returns the stored reports by node ID, except those of nodes that no longer respond to Raft heartbeats.
    pub(crate) fn current_reports(&self) -> BTreeMap<u64, SelfResponse> {
        let reachable = self.raft.status.borrow().heard.clone();
        let reports = self.reports.lock();
        let current = reports.iter().filter(|(id, _)| reachable.contains(id));
        current.map(|(id, report)| (id.0, report.clone())).collect()
    }

    /// Fetches the reports stored on the leader. Empty if there is no leader, or if the leader is too slow.
    async fn fetch_leader_reports(&self) -> BTreeMap<u64, SelfResponse> {
        let (state, leader) = (self.applied_state(), self.raft.status.borrow().leader);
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

    /// Splits the members into those that report to the leader and those that are queried directly.
    fn partition_members(&self) -> (Vec<Member>, Vec<Member>) {
        let (state, voters) = (self.applied_state(), self.raft.status.borrow().voters.clone());
        state.members().cloned().partition(|it| !it.is_director() && !voters.contains(&it.id))
    }
}

/// Streams this node's status: once immediately, then on every change. `reconciled` signals a change of the
/// reconciler's report.
pub(crate) fn stream_own_status<T: Send + Sync>(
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
                    if let Ok(changed) = timeout(POLL_INTERVAL, change).await {
                        changed.ok()?;
                        sleep(DEBOUNCE).await;
                    }
                }
                applied.mark_unchanged();
                reconciled.mark_unchanged();
                // Omit the clock reading: it differs every time, and a stored reading would be misleading.
                let status = SelfResponse { unix_ms: 0, ..fleet.local.status().into() };
                if last.as_ref() != Some(&status) {
                    return Some((status.clone(), (fleet, applied, reconciled, Some(status))));
                }
            }
        },
    )
}

/// Collects reports whenever this node is the leader, until `shutdown` is cancelled.
pub(crate) async fn run_collector(fleet: FleetHandle, shutdown: CancellationToken) {
    leader_task::run_while_leader(fleet.raft.clone(), shutdown, |_, _| {
        maintain_status_subscriptions(&fleet)
    })
    .await;
}

async fn maintain_status_subscriptions(fleet: &FleetHandle) {
    let mut tasks = JoinSet::new();
    let mut running: BTreeMap<NodeId, AbortHandle> = BTreeMap::new();
    let mut ticks = interval(RESUBSCRIBE_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        while tasks.try_join_next().is_some() {}
        let mut previous = std::mem::take(&mut running);
        for member in fleet.partition_members().0 {
            let id = member.id;
            let task = previous.remove(&id).filter(|task| !task.is_finished());
            let subscribe = || tasks.spawn(receive_status_reports(fleet.clone(), member));
            running.insert(id, task.unwrap_or_else(subscribe));
        }
        previous.values().for_each(AbortHandle::abort);
    }
}

async fn receive_status_reports(fleet: FleetHandle, member: Member) {
    let receive = async {
        let _subscription = Subscription(&fleet.reports, member.id);
        let mut peer = fleet.channels.peer_client(&member);
        let mut reports = peer.watch_self(SelfRequest {}).await?.into_inner();
        while let Some(report) = reports.message().await? {
            fleet.reports.lock().insert(member.id, report);
        }
        Ok::<(), Status>(())
    };
    let _ended = receive.await;
}
