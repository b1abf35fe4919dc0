//! Publishes which failover sets this node may hold, and how soon it should campaign.
//!
//! Reads the applied state, the reconciler's last report and the lease status. Sends commands to the lease thread, and
//! sets the Raft election priority.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use lvsmesh_core::failover::SetConfig;
use lvsmesh_core::failover::{is_drained, policy};
use lvsmesh_core::kernel_target::{Interfaces, election_rank};
use lvsmesh_core::lease::{Input, Standing};
use lvsmesh_core::model::{Member, NodeId, SetName, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::vip_engine::hand_back_requests::HandBackRequests;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::fleet::sets::held_sets::groups_allowed_on;
use crate::lease::{LeaseCommand, LeaseHandle, LeaseInputs, LeaseStatus, WithoutQuorum};
use crate::raft::{RaftHandle, RaftStatus};
use crate::reconcile::NodeReport;

/// Raft priority of the most preferred director; each further rank has one less. If the logs are equally up to date, a
/// voter rejects candidates with a lower priority than its own, so the most preferred director wins.
const PREFERRED_DIRECTOR_PRIORITY: i64 = 100;

/// Lowest Raft priority of a node that holds the VIPs without a quorum: above all others, so that it keeps them.
const UNLEASED_HOLDER_PRIORITY: i64 = 1000;

/// Added to the rank of a drained director, which puts it behind the other voters that can hold.
const DRAINED_RANK_PENALTY: u8 = 5;
/// Raft priority of a witness: below every eligible director.
const WITNESS_PRIORITY: i64 = -10;

/// Raft priority of an ineligible director: below the witnesses, which hand over as soon as a director is eligible.
const INELIGIBLE_PRIORITY: i64 = -1000;

/// The settings that this controller sends to the lease thread and Raft, except for [`address_commands`].
#[derive(Clone, Debug, PartialEq, Eq)]
struct ElectionSettings {
    eligibility_and_rank: Standing,
    raft_priority: i64,
    vips: Vec<Vip>,
    trial_vips: BTreeSet<IpAddr>,
    unclaimable_groups: BTreeSet<String>,
    other_director_addresses: Vec<BTreeSet<IpAddr>>,
    no_quorum_settings: WithoutQuorum,
    named_sets: BTreeMap<SetName, SetConfig>,
    /// The applied revision, which only named sets need.
    revision: Option<u64>,
}

/// Keeps the lease thread's and Raft's settings for this node up to date until `shutdown` is cancelled.
///
/// The lease thread gets this node's eligibility and rank, the VIP groups and the members' addresses. Raft gets the
/// priority.
pub async fn run(
    own_id: NodeId,
    interfaces: Interfaces,
    raft: RaftHandle,
    report: watch::Receiver<NodeReport>,
    lease: LeaseHandle,
    shutdown: CancellationToken,
) {
    let (state, status) = (raft.state.clone(), raft.status.clone());
    let LeaseHandle { inputs, status: lease_status, .. } = lease;
    let sync = sync_election_settings(
        (own_id, &interfaces),
        state,
        status,
        report,
        lease_status,
        inputs,
        |priority| raft.set_priority(priority),
    );
    shutdown.run_until_cancelled(sync).await;
}

async fn sync_election_settings(
    (own_id, interfaces): (NodeId, &Interfaces),
    mut state: watch::Receiver<crate::raft::Applied>,
    mut status: watch::Receiver<RaftStatus>,
    mut report: watch::Receiver<NodeReport>,
    mut lease_status: watch::Receiver<LeaseStatus>,
    lease: LeaseInputs,
    set_priority: impl Fn(i64),
) {
    let mut last_sent: Option<ElectionSettings> = None;
    let mut last_members: Option<Arc<State>> = None;
    let mut hand_back_requests = HandBackRequests::default();
    loop {
        let voters = status.borrow().voters.clone();
        let advert_priority = lease_status.borrow_and_update().unleased_priority;
        let applied = Arc::clone(&state.borrow_and_update().state);
        let mut next = election_settings(&applied, own_id, &report.borrow_and_update(), &voters);
        next.vips = interfaces.vips(&next.vips);
        next.raft_priority = advert_priority.map_or(next.raft_priority, unleased_holder_priority);
        let previous = last_sent.as_ref();
        // Send the peers and VIPs before the permission to hold the VIPs.
        if !last_members.as_ref().is_some_and(|known| known.has_same_members(&applied)) {
            address_commands(&applied, own_id)
                .into_iter()
                .for_each(|order| lease.send_command(order));
        }
        let hand_backs = hand_back_requests.update(&applied);
        last_members = Some(applied);
        if previous.is_none_or(|previous| {
            previous.other_director_addresses != next.other_director_addresses
        }) {
            lease.send_command(LeaseCommand::Directors(next.other_director_addresses.clone()));
        }
        if previous.is_none_or(|previous| previous.no_quorum_settings != next.no_quorum_settings) {
            lease.send_command(LeaseCommand::WithoutQuorum(next.no_quorum_settings.clone()));
        }
        if previous
            .map_or(!next.trial_vips.is_empty(), |previous| previous.trial_vips != next.trial_vips)
        {
            lease.send_command(LeaseCommand::TrialVips(next.trial_vips.clone()));
        }
        // A set must be known before its groups, and its revision counts only after them.
        if previous
            .map_or(!next.named_sets.is_empty(), |previous| previous.named_sets != next.named_sets)
        {
            lease.send_command(LeaseCommand::NamedSets(next.named_sets.clone()));
        }
        if previous.is_none_or(|previous| previous.vips != next.vips) {
            let vips = next.vips.clone();
            lease.send_command(match hand_backs.is_empty() {
                true => LeaseCommand::Vips(vips),
                false => LeaseCommand::VipsWithHandBacks(vips, hand_backs),
            });
        }
        if previous.map_or(!next.unclaimable_groups.is_empty(), |previous| {
            previous.unclaimable_groups != next.unclaimable_groups
        }) {
            lease.send_command(LeaseCommand::Down(next.unclaimable_groups.clone()));
        }
        if let Some(revision) = next.revision
            && previous.is_none_or(|previous| previous.revision != next.revision)
        {
            lease.send_command(LeaseCommand::Revision(revision));
        }
        if previous.is_none_or(|previous| previous.raft_priority != next.raft_priority) {
            set_priority(next.raft_priority);
        }
        if previous
            .is_none_or(|previous| previous.eligibility_and_rank != next.eligibility_and_rank)
        {
            tracing::info!("this node {}", next.eligibility_and_rank);
            lease.send(Input::Standing(next.eligibility_and_rank));
        }
        last_sent = Some(next);
        tokio::select! {
            changed = state.changed() => if changed.is_err() { return },
            changed = report.changed() => if changed.is_err() { return },
            changed = lease_status.changed() => if changed.is_err() { return },
            changed = status.wait_for(|status| status.voters != voters) => if changed.is_err() { return },
        }
    }
}

/// Returns the Raft election priority for a node's eligibility and rank.
#[must_use]
pub fn priority(standing: Standing) -> i64 {
    let Standing { eligible, rank, witness } = standing;
    if witness {
        WITNESS_PRIORITY
    } else if eligible {
        PREFERRED_DIRECTOR_PRIORITY - i64::from(rank)
    } else {
        INELIGIBLE_PRIORITY
    }
}

/// Returns the Raft election priority of a node that holds the VIPs without a lease.
///
/// When a split heals, either a vote request or an advert crosses first. Both must choose the same holder, or
/// each would give way to the other.
#[must_use]
pub fn unleased_holder_priority(advert_priority: u8) -> i64 {
    UNLEASED_HOLDER_PRIORITY + i64::from(advert_priority)
}

fn election_settings(
    state: &State,
    own_id: NodeId,
    report: &NodeReport,
    voters: &BTreeSet<NodeId>,
) -> ElectionSettings {
    let (rank, witness) = election_rank(state, own_id);
    // Use the last report even if it covers an older revision. Otherwise each `apply` would briefly make every director
    // ineligible.
    let is_director = state.member(own_id).is_some_and(Member::is_director);
    let eligible =
        is_director && report.obstacle_to_holding(state, own_id, &SetName::DEFAULT).is_none();
    let penalty = if is_drained(state, own_id) { DRAINED_RANK_PENALTY } else { 0 };
    let eligibility_and_rank = Standing { eligible, rank: rank.saturating_add(penalty), witness };
    let mut directors: BTreeSet<NodeId> = state
        .members()
        .filter(|member| member.is_director() && voters.contains(&member.id))
        .map(|member| member.id)
        .collect();
    let policy = policy(state, voters);
    directors.remove(&own_id);
    let named_sets = if is_director {
        SetConfig::of_named_sets(state, own_id, |set| report.ineligible_for(set).is_none())
    } else {
        BTreeMap::new()
    };
    ElectionSettings {
        revision: (!named_sets.is_empty()).then(|| state.revision()),
        named_sets,
        no_quorum_settings: WithoutQuorum { policy, rank, directors },
        eligibility_and_rank,
        raft_priority: priority(eligibility_and_rank),
        trial_vips: state
            .declared_document()
            .trial_groups()
            .flat_map(|vip| &vip.addresses)
            .copied()
            .collect(),
        vips: if is_director { groups_allowed_on(state, own_id) } else { vec![] },
        unclaimable_groups: report.unclaimable.keys().cloned().collect(),
        other_director_addresses: state
            .members()
            .filter(|member| member.id != own_id && member.is_director())
            .map(|member| member.addresses.iter().copied().collect())
            .collect(),
    }
}

/// Returns the lease thread commands that set the other nodes' addresses. These grow with the fleet, so they are not
/// part of [`ElectionSettings`], which is rebuilt for every log entry.
fn address_commands(state: &State, own_id: NodeId) -> [LeaseCommand; 2] {
    // A removed node remains a peer until it leaves the Raft configuration.
    let peers = state.former_members().chain(state.members()).filter(|member| member.id != own_id);
    [
        LeaseCommand::Peers(peers.map(|member| (member.id, member.lease)).collect()),
        LeaseCommand::Members(
            state.members().flat_map(|member| member.addresses.iter().copied()).collect(),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use lvsmesh_core::vrrp::no_quorum_fallback::Policy;
    use std::cell::RefCell;

    use super::*;
    use crate::fixtures::{
        LVS_1, LVS_2, TestFleet, WEB_1, document_with_named_set, ip, reference_document,
        reference_vip,
    };
    use crate::lease::queue;
    use lvsmesh_core::node_fault::NodeFault;

    fn all_voters() -> BTreeSet<NodeId> {
        BTreeSet::from([LVS_1, LVS_2, WEB_1])
    }

    fn sample_report(ineligible: Option<&str>) -> NodeReport {
        NodeReport { ineligible: ineligible.map(NodeFault::unclassified), ..NodeReport::default() }
    }

    #[test]
    fn rank_and_priority_depend_on_role_preference_and_eligibility() {
        let mut preferred = reference_document();
        preferred.vips[0].preference = vec!["lvs-2".into()];
        let (by_id, by_preference) = (TestFleet::new(), TestFleet::with_document(preferred));
        let make_standing = |eligible, rank, witness| Standing { eligible, rank, witness };
        #[rustfmt::skip]
        let cases = [
            ("most preferred",              &by_id,         LVS_1,      None,               make_standing(true, 0, false),  100),
            ("the other one",               &by_id,         LVS_2,      None,               make_standing(true, 1, false),  99),
            ("preference before id",        &by_preference, LVS_2,      None,               make_standing(true, 0, false),  100),
            ("no carrier",                  &by_id,         LVS_1,      Some("no carrier"), make_standing(false, 0, false), -1000),
            ("a witness never holds",       &by_id,         WEB_1,      None,               make_standing(false, 2, true),  -10),
            ("a stranger",                  &by_id,         NodeId(9),  None,               make_standing(false, 255, true), -10),
        ];
        for (case, fleet, own_id, ineligible, standing, priority) in cases {
            let settings =
                election_settings(&fleet.state, own_id, &sample_report(ineligible), &all_voters());
            assert_eq!(
                (settings.eligibility_and_rank, settings.raft_priority),
                (standing, priority),
                "{case}"
            );
        }
        assert!(
            !election_settings(&by_id.state, LVS_1, &NodeReport::default(), &all_voters())
                .eligibility_and_rank
                .eligible,
            "before the first round"
        );
    }

    #[test]
    fn lease_settings_omit_own_node_from_peers_and_omit_vips_on_non_directors() {
        let fleet = TestFleet::new();
        let director = election_settings(&fleet.state, LVS_1, &sample_report(None), &all_voters());
        assert_eq!(director.vips, [reference_vip()]);
        let [LeaseCommand::Peers(peers), LeaseCommand::Members(members)] =
            address_commands(&fleet.state, LVS_1)
        else {
            panic!("other orders")
        };
        assert_eq!(peers.keys().copied().collect::<Vec<_>>(), [LVS_2, WEB_1]);
        assert_eq!(members, BTreeSet::from([ip(3), ip(101), ip(102)]));
        assert_eq!(director.other_director_addresses, [BTreeSet::from([ip(102)])]);
        assert_eq!(
            election_settings(&fleet.state, WEB_1, &sample_report(None), &all_voters()).vips,
            []
        );
    }

    #[test]
    fn director_gets_only_the_sets_and_groups_that_it_may_hold() {
        let (db, mut document) = (SetName::new("db"), document_with_named_set());
        for vip in &mut document.vips {
            vip.directors = vec![if vip.failover_set == db { "lvs-2" } else { "lvs-1" }.into()];
        }
        let state = TestFleet::with_document(document).state;
        let settings = |id| election_settings(&state, id, &sample_report(None), &all_voters());
        for (id, group, expected) in [(LVS_1, "web", (true, false)), (LVS_2, "db", (false, true))] {
            let ElectionSettings { eligibility_and_rank, named_sets, vips, revision, .. } =
                settings(id);
            assert_eq!(
                (eligibility_and_rank.eligible, named_sets[&db].is_eligible),
                expected,
                "{id}"
            );
            assert_eq!(vips.iter().map(|vip| vip.name.as_str()).collect::<Vec<_>>(), [group]);
            assert_eq!(revision, Some(state.revision()));
        }
        assert_eq!((settings(WEB_1).named_sets.len(), settings(WEB_1).revision), (0, None));
    }

    #[tokio::test]
    async fn settings_are_sent_to_lease_thread_only_when_they_change() {
        let mut fleet = TestFleet::new();
        let (state, state_rx) = watch::channel(fleet.applied());
        let raft = RaftStatus { voters: all_voters(), ..RaftStatus::default() };
        let (status_tx, status) = watch::channel(raft);
        let (report_tx, report_rx) = watch::channel(sample_report(None));
        let (inputs, orders) = queue().unwrap();
        let priorities = RefCell::new(vec![]);
        let (lease_status_tx, lease_status) = watch::channel(LeaseStatus::default());
        let interfaces = Interfaces::default();
        let sync = sync_election_settings(
            (LVS_1, &interfaces),
            state_rx,
            status,
            report_rx,
            lease_status,
            inputs,
            |priority| {
                priorities.borrow_mut().push(priority);
            },
        );
        let steps = async {
            let drain_commands = || -> Vec<LeaseCommand> { orders.queue.try_iter().collect() };
            tokio::task::yield_now().await;
            let first = drain_commands();
            let [
                LeaseCommand::Peers(_),
                LeaseCommand::Members(_),
                LeaseCommand::Directors(_),
                LeaseCommand::WithoutQuorum(without_quorum),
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
            assert_eq!(*without_quorum, strict);

            report_tx.send_modify(|report| report.operations += 1);
            tokio::task::yield_now().await;
            assert!(drain_commands().is_empty(), "nothing that matters here");

            let mut changed = reference_document();
            changed.vips.clear();
            changed.services.clear();
            fleet.apply_document(changed);
            state.send_replace(fleet.applied());
            tokio::task::yield_now().await;
            let second = drain_commands();
            assert_matches!(second.as_slice(), [LeaseCommand::Vips(vips)] if vips.is_empty(),
                "{second:?}");

            report_tx.send_replace(sample_report(Some("no carrier")));
            tokio::task::yield_now().await;
            let third = drain_commands();
            let [LeaseCommand::Input(Input::Standing(standing))] = third.as_slice() else {
                panic!("{third:?}");
            };
            assert!(!standing.eligible);

            report_tx.send_replace(sample_report(None));
            tokio::task::yield_now().await;
            assert_eq!(drain_commands().len(), 1, "eligible again");
            status_tx.send_modify(|status| status.commit += 1);
            tokio::task::yield_now().await;
            assert!(drain_commands().is_empty(), "nothing that matters here");
            for advert_priority in [Some(199), Some(23), None] {
                lease_status_tx.send_modify(|status| status.unleased_priority = advert_priority);
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            () = sync => panic!("it ended"),
            () = steps => {}
        }
        assert_eq!(*priorities.borrow(), [100, -1000, 100, 1199, 1023, 100]);
    }
}
