//! Tells the lease thread and Raft whether this node may hold the VIPs, and how soon it should campaign.
//!
//! *In*: the applied state, the reconciler's last report, and the lease thread's own outlook. *Out*: orders to the lease thread, and Raft's priority.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use lvsmesh_core::failover::{is_drained, policy};
use lvsmesh_core::kernel_planner::{Interfaces, standing};
use lvsmesh_core::lease::{Input, Standing};
use lvsmesh_core::model::{Member, NodeId, Vip};
use lvsmesh_core::state::State;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::lease::{LeaseCommand, LeaseHandle, LeaseInputs, LeaseStatus, WithoutQuorum};
use crate::raft::{RaftHandle, RaftStatus};
use crate::reconcile::NodeReport;

/// Raft's priority of the most preferred director; each further node has one less. Among equally new logs a voter refuses candidates of a lower priority
/// than its own, so that the most preferred director is elected.
const MOST_PREFERRED: i64 = 100;

/// Above every other: a node that holds without a quorum keeps the VIPs when the quorum is back.
const HOLDS: i64 = 1000;

/// Added to the rank of a drained director, which puts it behind the other voters that can hold.
const DRAINED: u8 = 5;
/// A witness: below every director.
const WITNESS: i64 = -10;

/// A director that could not hold: below the witnesses, who hand over as soon as a director can.
const INELIGIBLE: i64 = -1000;

/// What the lease thread and Raft are told from here, except for [`addresses`].
#[derive(Clone, Debug, PartialEq, Eq)]
struct View {
    standing: Standing,
    priority: i64,
    vips: Vec<Vip>,
    down: BTreeSet<String>,
    directors: Vec<BTreeSet<IpAddr>>,
    without: WithoutQuorum,
}

/// Keeps the lease thread's and Raft's idea of this node up to date until `shutdown` is cancelled.
///
/// The lease thread gets the standing, the VIP groups and the members' addresses; Raft gets the priority.
pub async fn run(
    own: NodeId,
    interfaces: Interfaces,
    raft: RaftHandle,
    report: watch::Receiver<NodeReport>,
    lease: LeaseHandle,
    shutdown: CancellationToken,
) {
    let (state, status) = (raft.state.clone(), raft.status.clone());
    let LeaseHandle { inputs, outlook, .. } = lease;
    let follow = follow((own, &interfaces), state, status, report, outlook, inputs, |priority| {
        raft.set_priority(priority);
    });
    shutdown.run_until_cancelled(follow).await;
}

async fn follow(
    (own, interfaces): (NodeId, &Interfaces),
    mut state: watch::Receiver<crate::raft::Applied>,
    mut status: watch::Receiver<RaftStatus>,
    mut report: watch::Receiver<NodeReport>,
    mut outlook: watch::Receiver<LeaseStatus>,
    lease: LeaseInputs,
    set_priority: impl Fn(i64),
) {
    let mut told: Option<View> = None;
    let mut introduced: Option<Arc<State>> = None;
    loop {
        let (voters, holds) =
            (status.borrow().voters.clone(), outlook.borrow_and_update().unleased.is_some());
        let applied = Arc::clone(&state.borrow_and_update().state);
        let mut next = view(&applied, own, &report.borrow_and_update(), &voters);
        next.vips = interfaces.vips(&next.vips);
        if holds {
            next.priority = HOLDS;
        }
        let before = told.as_ref();
        // Peers and VIPs first, and last the permission to hold them.
        if !introduced.as_ref().is_some_and(|known| known.has_same_members(&applied)) {
            addresses(&applied, own).into_iter().for_each(|order| lease.send_command(order));
        }
        introduced = Some(applied);
        if before.is_none_or(|before| before.directors != next.directors) {
            lease.send_command(LeaseCommand::Directors(next.directors.clone()));
        }
        if before.is_none_or(|before| before.without != next.without) {
            lease.send_command(LeaseCommand::WithoutQuorum(next.without.clone()));
        }
        if before.is_none_or(|before| before.vips != next.vips) {
            lease.send_command(LeaseCommand::Vips(next.vips.clone()));
        }
        if before.map_or(!next.down.is_empty(), |before| before.down != next.down) {
            lease.send_command(LeaseCommand::Down(next.down.clone()));
        }
        if before.is_none_or(|before| before.priority != next.priority) {
            set_priority(next.priority);
        }
        if before.is_none_or(|before| before.standing != next.standing) {
            tracing::info!("this node {}", next.standing);
            lease.send(Input::Standing(next.standing));
        }
        told = Some(next);
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            changed = report.changed() => if changed.is_err() { return },
            changed = outlook.changed() => if changed.is_err() { return },
            changed = status.wait_for(|status| status.voters != voters) => if changed.is_err() { return },
        }
    }
}

/// Raft's priority of a node with this standing.
#[must_use]
pub fn priority(standing: Standing) -> i64 {
    let Standing { eligible, rank, witness } = standing;
    if witness {
        WITNESS
    } else if eligible {
        MOST_PREFERRED - i64::from(rank)
    } else {
        INELIGIBLE
    }
}

fn view(state: &State, own: NodeId, report: &NodeReport, voters: &BTreeSet<NodeId>) -> View {
    let (rank, witness) = standing(state, own);
    // The last report counts even if it is about an older revision. Otherwise each `apply` would make every director ineligible for a moment.
    let director = state.member(own).is_some_and(Member::is_director);
    let eligible = director && report.ineligible.is_none();
    let standing = Standing {
        eligible,
        rank: rank.saturating_add(if is_drained(state, own) { DRAINED } else { 0 }),
        witness,
    };
    let mut directors: BTreeSet<NodeId> = state
        .members()
        .filter(|member| member.is_director() && voters.contains(&member.id))
        .map(|member| member.id)
        .collect();
    let policy = policy(state, voters);
    directors.remove(&own);
    View {
        without: WithoutQuorum { policy, rank, directors },
        standing,
        priority: priority(standing),
        vips: if director { state.document().held().cloned().collect() } else { vec![] },
        down: report.unclaimable.keys().cloned().collect(),
        directors: state
            .members()
            .filter(|member| member.id != own && member.is_director())
            .map(|member| member.addresses.iter().copied().collect())
            .collect(),
    }
}

/// Where the other nodes are. Not a part of [`View`], which is rebuilt for every log entry, because it grows with the fleet.
fn addresses(state: &State, own: NodeId) -> [LeaseCommand; 2] {
    // A removed node counts until Raft's configuration no longer has it.
    let peers = state.departed().chain(state.members()).filter(|member| member.id != own);
    [
        LeaseCommand::Peers(peers.map(|member| (member.id, member.lease)).collect()),
        LeaseCommand::Members(
            state.members().flat_map(|member| member.addresses.iter().copied()).collect(),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
    use std::cell::RefCell;

    use super::*;
    use crate::fixtures::{LVS_1, LVS_2, TestFleet, WEB_1, document, ip, vip};
    use crate::lease::{Unleased, queue};

    fn voters() -> BTreeSet<NodeId> {
        BTreeSet::from([LVS_1, LVS_2, WEB_1])
    }

    fn report(ineligible: Option<&str>) -> NodeReport {
        NodeReport { ineligible: ineligible.map(ToOwned::to_owned), ..NodeReport::default() }
    }

    #[test]
    fn standing_and_priority_follow_roles_preference_and_the_report() {
        let mut preferred = document();
        preferred.vips[0].preference = vec!["lvs-2".into()];
        let (by_id, by_preference) = (TestFleet::new(), TestFleet::with(preferred));
        let stand = |eligible, rank, witness| Standing { eligible, rank, witness };
        #[rustfmt::skip]
        let cases = [
            ("most preferred",              &by_id,         LVS_1,      None,               stand(true, 0, false),  100),
            ("the other one",               &by_id,         LVS_2,      None,               stand(true, 1, false),  99),
            ("preference before id",        &by_preference, LVS_2,      None,               stand(true, 0, false),  100),
            ("no carrier",                  &by_id,         LVS_1,      Some("no carrier"), stand(false, 0, false), -1000),
            ("a witness never holds",       &by_id,         WEB_1,      None,               stand(false, 2, true),  -10),
            ("a stranger",                  &by_id,         NodeId(9),  None,               stand(false, 255, true), -10),
        ];
        for (why, fleet, own, ineligible, standing, priority) in cases {
            let view = view(&fleet.state, own, &report(ineligible), &voters());
            assert_eq!((view.standing, view.priority), (standing, priority), "{why}");
        }
        assert!(
            !view(&by_id.state, LVS_1, &NodeReport::default(), &voters()).standing.eligible,
            "before the first round"
        );
    }

    #[test]
    fn only_directors_are_given_vips_and_nobody_is_their_own_peer() {
        let fleet = TestFleet::new();
        let director = view(&fleet.state, LVS_1, &report(None), &voters());
        assert_eq!(director.vips, [vip()]);
        let [LeaseCommand::Peers(peers), LeaseCommand::Members(members)] =
            addresses(&fleet.state, LVS_1)
        else {
            panic!("other orders")
        };
        assert_eq!(peers.keys().copied().collect::<Vec<_>>(), [LVS_2, WEB_1]);
        assert_eq!(members, BTreeSet::from([ip(3), ip(101), ip(102)]));
        assert_eq!(director.directors, [BTreeSet::from([ip(102)])]);
        assert_eq!(view(&fleet.state, WEB_1, &report(None), &voters()).vips, []);
    }

    #[tokio::test]
    async fn the_lease_thread_hears_of_changes_only_and_of_its_vips_first() {
        let mut fleet = TestFleet::new();
        let (state, seen) = watch::channel(fleet.applied());
        let raft = RaftStatus { voters: voters(), ..RaftStatus::default() };
        let (statuses, status) = watch::channel(raft);
        let (reports, reports_seen) = watch::channel(report(None));
        let (inputs, orders) = queue().unwrap();
        let priorities = RefCell::new(vec![]);
        let (outlooks, outlook) = watch::channel(LeaseStatus::default());
        let interfaces = Interfaces::default();
        let follow =
            follow((LVS_1, &interfaces), seen, status, reports_seen, outlook, inputs, |priority| {
                priorities.borrow_mut().push(priority);
            });
        let steps = async {
            let heard = || -> Vec<LeaseCommand> { orders.queue.try_iter().collect() };
            tokio::task::yield_now().await;
            let first = heard();
            let [
                LeaseCommand::Peers(_),
                LeaseCommand::Members(_),
                LeaseCommand::Directors(_),
                LeaseCommand::WithoutQuorum(without),
                LeaseCommand::Vips(_),
                LeaseCommand::Input(Input::Standing(standing)),
            ] = first.as_slice()
            else {
                panic!("{first:?}");
            };
            assert!(standing.eligible);
            let strict = WithoutQuorum {
                policy: Policy::Strict,
                rank: 0,
                directors: BTreeSet::from([LVS_2]),
            };
            assert_eq!(*without, strict);

            reports.send_modify(|report| report.operations += 1);
            tokio::task::yield_now().await;
            assert!(heard().is_empty(), "nothing that matters here");

            let mut changed = document();
            changed.vips.clear();
            changed.services.clear();
            fleet.apply(changed);
            state.send_replace(fleet.applied());
            tokio::task::yield_now().await;
            let second = heard();
            assert!(
                matches!(second.as_slice(), [LeaseCommand::Vips(vips)] if vips.is_empty()),
                "{second:?}"
            );

            reports.send_replace(report(Some("no carrier")));
            tokio::task::yield_now().await;
            let third = heard();
            let [LeaseCommand::Input(Input::Standing(standing))] = third.as_slice() else {
                panic!("{third:?}");
            };
            assert!(!standing.eligible);

            reports.send_replace(report(None));
            tokio::task::yield_now().await;
            assert_eq!(heard().len(), 1, "eligible again");
            statuses.send_modify(|status| status.commit += 1);
            tokio::task::yield_now().await;
            assert!(heard().is_empty(), "nothing that matters here");
            outlooks.send_modify(|outlook| outlook.unleased = Some(Unleased::Sticky));
            tokio::task::yield_now().await;
            outlooks.send_modify(|outlook| outlook.unleased = None);
            tokio::task::yield_now().await;
        };
        tokio::select! {
            biased;
            () = follow => panic!("it ended"),
            () = steps => {}
        }
        assert_eq!(*priorities.borrow(), [100, -1000, 100, 1000, 100]);
    }
}
