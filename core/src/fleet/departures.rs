//! Decides when the leader forgets a real server: an ephemeral one that is gone, or one whose address another has.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use crate::command::Candidate;
use crate::membership::JoinMode;
use crate::model::{Member, NodeId};
use crate::pki::join_tokens::Token;
use crate::state::State;
use crate::time::Mono;
use crate::version::Feature;

/// How long an ephemeral node must be both unreachable and in no pool. It covers a reboot.
pub const FORGET_TIMEOUT: Duration = Duration::from_mins(10);

/// The timers of one leader. Those of a new leader start again.
#[derive(Debug, Default)]
pub struct Departures {
    departed_since: BTreeMap<NodeId, Mono>,
}

impl Departures {
    /// Returns the nodes to forget now. Without `has_quorum`, this node may be the one that is cut off.
    pub fn update(
        &mut self,
        now: Mono,
        state: &State,
        voters: &BTreeSet<NodeId>,
        silent: &BTreeSet<NodeId>,
        has_quorum: bool,
    ) -> Vec<NodeId> {
        let mut departed = silent - voters;
        if has_quorum && !departed.is_empty() {
            departed = &departed & &state.idle_ephemeral_nodes();
        } else {
            departed.clear();
        }
        self.departed_since.retain(|id, _| departed.contains(id));
        let is_due = |id: &NodeId| {
            let since = *self.departed_since.entry(*id).or_insert(now);
            now.since(since) >= FORGET_TIMEOUT
                || state.member(*id).is_some_and(|member| is_superseded(state, member, silent))
        };
        departed.into_iter().filter(is_due).collect()
    }
}

/// Whether a reachable newer member has an address of `member`, which hides it from the pools. That happens if `member`
/// still voted when the other one joined, or if no director saw where that one came from.
fn is_superseded(state: &State, member: &Member, silent: &BTreeSet<NodeId>) -> bool {
    let mut newer = state.members().filter(|it| it.id > member.id && !silent.contains(&it.id));
    newer.any(|other| other.addresses.iter().any(|address| member.addresses.contains(address)))
}

/// Returns the real servers whose place `candidate` takes once they neither run nor vote. `from` is the address from
/// which it connects, and so the only one that it has proved to have.
///
/// A member of the same name is that machine with a new disk, and keeps its drains. An autoscaler that names machines
/// after their addresses is the exception.
#[must_use]
pub fn predecessors<'a>(
    state: &'a State,
    candidate: &Candidate,
    from: IpAddr,
    mode: JoinMode,
    token: Option<&Token>,
) -> Vec<&'a Member> {
    if !state.allows(Feature::SHARED_FLEET) || !candidate.addresses.contains(&from) {
        return Vec::new();
    }
    let is_other_machine = |member: &Member| {
        member.name != candidate.name || (member.is_ephemeral && mode != JoinMode::Replace)
    };
    let is_predecessor = |member: &&Member| {
        member.addresses.contains(&from)
            && !member.is_director()
            && is_other_machine(member)
            && token.is_none_or(|token| token.may_replace(member))
    };
    state.members().filter(is_predecessor).collect()
}
