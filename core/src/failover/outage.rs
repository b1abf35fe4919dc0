//! Whether the VIPs would stay up if one node failed or were stopped.

use std::fmt;

use super::view::{FleetView, Hold, NodeView, PENDING};
use crate::director_ranking::{Criterion, Programs};
use crate::model::NodeId;
use crate::vrrp::no_quorum_fallback::Policy;

/// How a node goes away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Without warning.
    Crash,
    /// Its agent is stopped, hands over, and in a pair gives up its vote. A stop can wait, so doubts count against it.
    Stop,
}

/// Why VIPs would go down.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// No other director can hold.
    NoSuccessor,
    /// Those that could take over cannot serve this VIP group.
    Unserved(String),
    /// No director has a majority of voters that it reaches and that can vote.
    NoMajority,
    /// The best successor has this fault.
    Unfit(String),
    /// The node may serve clients that the holder cannot.
    SecondHolder,
    /// The holder is about to get a lease, and can hand over without a gap only then.
    Electing,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoSuccessor => f.write_str("no other director can hold the VIPs"),
            Self::Unserved(group) => write!(f, "no other director can serve VIP group {group}"),
            Self::NoMajority => f.write_str("no director would reach a majority of the voters"),
            Self::Electing => {
                f.write_str("it has no lease to hand over yet; retry in a few seconds")
            }
            Self::Unfit(reason) => write!(f, "the standby is not ready: {reason}"),
            Self::SecondHolder => {
                f.write_str("it may be serving VIPs that the other directors cannot serve")
            }
        }
    }
}

impl FleetView {
    /// What the loss of that node would do to VIPs that are served now.
    #[must_use]
    pub fn outage(&self, lost: NodeId, loss: Loss) -> Option<Outage> {
        let (id, holder) = self.holder().filter(|_| !self.groups.is_empty())?;
        // An unreachable node may still be running behind a firewall.
        let runs = loss == Loss::Stop || self.nodes.contains_key(&lost);
        if !runs || (lost != id && !self.voters.contains(&lost)) {
            return None;
        }
        if self.may_be_second_holder(lost, holder) {
            return Some(Outage::SecondHolder);
        }
        if loss == Loss::Stop
            && lost == id
            && holder.hold == Hold::Unleased
            && self.is_electable(id)
        {
            return Some(Outage::Electing);
        }
        let mut after = self.clone();
        after.nodes.remove(&lost);
        if loss == Loss::Stop
            && self.voters.len() == 2
            && self.policy != Policy::Vrrp
            && self.is_electable(id)
        {
            after.voters.remove(&lost);
        }
        let fenced =
            self.arbitrated.iter().any(|group| holder.fitness.connected.get(group) == Some(&false));
        if lost != id && (after.can_renew(id) || (self.policy != Policy::Strict && !fenced)) {
            return None;
        }
        if after.ranked().is_empty() {
            return Some(Outage::NoSuccessor);
        }
        // With more than two voters, anything but a direct handover leaves a gap of seconds.
        let waits = loss == Loss::Stop && self.voters.len() > 2 && holder.hold == Hold::Leased;
        let is_ready = |other: NodeId| self.is_electable(other) && self.can_call(id, other);
        let successors =
            after.candidates().filter(|(other, _)| *other != id && (!waits || is_ready(*other)));
        successors
            .map(|(_, node)| self.shortfall(node, holder, loss))
            .min()
            .unwrap_or(Some(Outage::NoMajority))
    }

    fn may_be_second_holder(&self, id: NodeId, holder: &NodeView) -> bool {
        let serves = match self.nodes.get(&id) {
            Some(node) => node.hold != Hold::No && self.holders().count() > 1,
            None => holder.yielding || !holder.fitness.serves_all_groups(),
        };
        serves && self.policy != Policy::Strict && self.directors.contains(&id)
    }

    /// What clients would lose if `successor` replaced `holder`.
    fn shortfall(&self, successor: &NodeView, holder: &NodeView, loss: Loss) -> Option<Outage> {
        let (new, old) = (&successor.fitness, &holder.fitness);
        let loses = |group: &&String| {
            let cut_off = match new.connected.get(*group) {
                Some(true) => false,
                // A gateway that is silent for the holder too may be down itself.
                Some(false) => loss == Loss::Stop || old.connected.get(*group) != Some(&false),
                None => successor.unadvertised.contains(*group) && !holder.yielding,
            };
            let incomplete =
                new.incomplete.contains_key(*group) && !old.incomplete.contains_key(*group);
            !old.unclaimable.contains_key(*group)
                && (cut_off || incomplete || new.unclaimable.contains_key(*group))
        };
        if let Some(group) = self.groups.iter().find(loses) {
            return Some(Outage::Unserved(group.clone()));
        }
        let deficit = self.deficit(successor, holder);
        let deficit = deficit.filter(|it| {
            it.criterion == Criterion::Programs
                || (it.criterion == Criterion::RealServers && loss == Loss::Stop)
        });
        let pending =
            (loss == Loss::Stop && new.programs == Programs::Unknown).then(|| PENDING.to_owned());
        deficit
            .map(|it| it.reason)
            .or(pending)
            .or_else(|| successor.obstacle.clone())
            .map(Outage::Unfit)
    }
}
