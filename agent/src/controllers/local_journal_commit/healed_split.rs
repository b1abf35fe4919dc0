//! Combines the results of directors that have served at the same time, when they meet again.
//!
//! The priority decides who keeps the VIPs, so the winner may be the one that was isolated, and has all its real
//! servers down. The adverts show the repair first, and start new checks. The partner's results follow as soon as it
//! answers a call, and before anything is committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lvsmesh_core::command::Command;
use lvsmesh_core::model::NodeId;
use lvsmesh_core::notify::hooks::Claim;
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use lvsmesh_proto::convert::decode_entry;
use tokio::time::{Instant, sleep};

use crate::fleet::changes::served_state::{ServedState, Servers};
use crate::fleet::handle::FleetHandle;
use crate::fleet::reports::member_report::MemberReport;
use crate::fleet::reports::node_status::successful_responses;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// For how long a former holder's results count, and a holder tries to get them.
const RESULTS_TTL: Duration = Duration::from_secs(20);
/// For how long a new leader delays its commit for a director that follows it, but answers no call.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(3);

/// What this node needs to judge a partner's results.
#[derive(Default)]
struct Split {
    /// The last log entry from before the split. A partner that lacks it has older results than the log.
    applied: u64,
    /// The real servers that were down at the repair. The new checks may bring them back before the partner answers.
    doubted: Servers,
    /// The partners whose results have been adopted since the repair. Later failures are newer than those.
    adopted: BTreeSet<NodeId>,
}

/// Never returns.
pub(super) async fn run(fleet: &FleetHandle) {
    loop {
        fleet.serving.wait_until(ServedState::serves_alone, true).await;
        fleet.serving.has_served_alone.send_replace(true);
        combine_results(fleet).await;
        fleet.serving.has_served_alone.send_replace(false);
    }
}

/// Returns when this node may commit its results, or they no longer count.
async fn combine_results(fleet: &FleetHandle) {
    let (serving, mut lease_status) = (&fleet.serving, fleet.lease.status.clone());
    let mut claims = lease_status.borrow().by_group(|it| Some(it.claim));
    let mut split = Split { applied: fleet.applied_state().applied(), ..Split::default() };
    let (mut alone_at, mut met_at) = (Instant::now(), None);
    while alone_at.elapsed() < RESULTS_TTL && *serving.has_served_alone.borrow() {
        let previous = std::mem::replace(
            &mut claims,
            lease_status.borrow_and_update().by_group(|it| Some(it.claim)),
        );
        if has_met_other_master(&previous, &claims) {
            met_at = Some(Instant::now());
            (split.doubted, split.adopted) = (down_servers(serving), BTreeSet::new());
            serving.rechecks.send_replace(Servers::new());
        }
        if serving.can_commit() {
            if adopt_from_directors(fleet, &mut split, true).await
                || alone_at.elapsed() >= MAX_COMMIT_DELAY
            {
                return;
            }
        } else if serving.serves_alone() {
            if let Some(at) = met_at
                && (at.elapsed() >= RESULTS_TTL
                    || adopt_from_directors(fleet, &mut split, false).await)
            {
                met_at = None;
            }
            alone_at = Instant::now();
        }
        tokio::select! {
            Ok(()) = lease_status.changed() => {}
            () = sleep(POLL_INTERVAL) => {}
        }
    }
}

fn has_met_other_master(before: &BTreeMap<String, Claim>, now: &BTreeMap<String, Claim>) -> bool {
    now.iter().any(|(group, claim)| {
        matches!((before.get(group), claim), (Some(Claim::Held(old)), Claim::Held(new)) if old != new)
    })
}

fn down_servers(serving: &ServedState) -> Servers {
    serving.state().health_faults().map(|(pool, address, _)| (pool.to_owned(), address)).collect()
}

/// Returns whether this node has the results of all directors that it leads, or without a leader, of any director.
async fn adopt_from_directors(fleet: &FleetHandle, split: &mut Split, is_leader: bool) -> bool {
    let (state, heard) = (fleet.applied_state(), fleet.raft.status.borrow().heard.clone());
    let mut directors: Vec<_> = state.members().filter(|it| it.is_director()).cloned().collect();
    directors.retain(|it| it.id != fleet.identity.id && (!is_leader || heard.contains(&it.id)));
    let (responses, mut complete) = (fleet.query_nodes(directors).await, 0);
    for (id, partner) in successful_responses(&responses) {
        let state = fleet.applied_state();
        if is_leader && !partner.uncommitted_moves.is_empty() {
            let moves = decode(&partner.uncommitted_moves);
            fleet.serving.modify_journal(|it| it.adopt_moves(&state, moves));
        }
        let is_current =
            partner.applied >= split.applied && partner.status.revision == state.revision();
        if partner.has_served_alone && is_current && split.adopted.insert(id) {
            adopt_results(&fleet.serving, &state, partner, &split.doubted);
        }
        complete += usize::from(is_current || !partner.has_served_alone);
    }
    complete >= if is_leader { responses.len() } else { 1 }
}

fn decode(entries: &[Vec<u8>]) -> Vec<(u64, Command)> {
    entries.iter().flat_map(|it| decode_entry(it)).map(|it| (it.unix_ms, it.command)).collect()
}

fn adopt_results(
    serving: &ServedState,
    replicated: &State,
    partner: &MemberReport,
    doubted: &Servers,
) {
    let doubted = doubted | &down_servers(serving);
    let changes = Vec::from_iter(decode(&partner.uncommitted).into_iter().map(|(_, it)| it));
    serving.modify_journal(|journal| {
        if let Some(back) = journal.adopt_results(replicated, unix_ms(), &changes, &doubted) {
            tracing::info!(
                "adopted the results of another director that has served without a leader"
            );
            // While the journal is locked, so that no result that is based on the old state follows the adopted ones.
            serving.rechecks.send_replace(back);
        }
    });
}
