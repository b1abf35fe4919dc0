//! Evidence in place of waiting (ADR 0017).
//!
//! A holder waits before it hands over, because the other directors may be about to see the same fault. Its fitness
//! reports therefore ask them to test for that fault now, and it moves as soon as the successor has confirmed that it
//! does not share it. There is no negative answer: without a confirmation, the holder waits as long as ever.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::director_ranking::GroupFitness;
use super::view::{FleetView, Hold, Move, NodeView};
use crate::failover::director_ranking::Criterion;
use crate::model::NodeId;
use crate::time::Mono;

/// With these limits, an inquiry fits into one datagram.
const MAX_ADDRESSES: usize = 24;
const MAX_QUESTIONS: usize = 8;

/// What fails on the holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// The tracked item whose name has this hash.
    Item(u64),
    /// The interface on which the holder has this address.
    Uplink(IpAddr),
}

/// One occurrence of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Question {
    pub subject: Subject,
    /// When the fault began, by the holder's clock. To others it is only an identifier.
    pub since: Mono,
}

/// A director's questions and answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inquiry {
    /// The director's own address on each segment with a VIP, where the others probe it.
    pub addresses: BTreeSet<IpAddr>,
    pub questions: BTreeSet<Question>,
    /// The other directors' faults that this one does not share.
    pub confirmed: BTreeSet<(NodeId, Question)>,
}

/// The inquiry of each other director whose reports arrive.
pub type Inquiries = BTreeMap<NodeId, Inquiry>;

impl Inquiry {
    pub fn merge(&mut self, other: Self) {
        self.addresses.extend(other.addresses);
        self.questions.extend(other.questions);
        self.confirmed.extend(other.confirmed);
    }

    fn questions_about_items(&self) -> impl Iterator<Item = &Question> {
        self.questions.iter().filter(|it| matches!(it.subject, Subject::Item(_)))
    }
}

/// Returns the questions in `others`, each with the director that asks it.
pub(super) fn questions_of(others: &Inquiries) -> impl Iterator<Item = (NodeId, Question)> {
    others
        .iter()
        .flat_map(|(id, inquiry)| inquiry.questions.iter().map(|question| (*id, *question)))
}

impl NodeView {
    /// Sets as much of the node's inquiry as a report can carry. Only a holder asks.
    pub fn set_inquiry(&mut self, inquiry: Inquiry) {
        let is_holder = self.hold != Hold::No || self.sets.values().any(|set| set.is_holding);
        // A move needs the answers about all items, so none may be left out.
        let asks = is_holder && inquiry.questions_about_items().count() <= MAX_QUESTIONS;
        self.inquiry = Inquiry {
            addresses: inquiry.addresses.into_iter().take(MAX_ADDRESSES).collect(),
            questions: inquiry.questions.into_iter().filter(|_| asks).take(MAX_QUESTIONS).collect(),
            confirmed: inquiry.confirmed.into_iter().take(MAX_QUESTIONS).collect(),
        };
    }

    /// Whether the other directors should act on this report at once, given the `previous` one.
    #[must_use]
    pub fn is_urgent_after(&self, previous: &Self) -> bool {
        let has_changed = |result: fn(&GroupFitness) -> Option<bool>| {
            self.fitness.groups.with(result).ne(previous.fitness.groups.with(result))
        };
        self.inquiry != previous.inquiry
            || has_changed(|group| group.connected)
            || has_changed(|group| group.reaches_members)
    }
}

impl FleetView {
    /// Whether the successor has confirmed that it does not share the fault for which `holder` plans to move.
    pub(super) fn is_fault_confirmed(&self, holder: NodeId, planned: &Move) -> bool {
        let (Some(own), Some(successor)) = (self.nodes.get(&holder), self.nodes.get(&planned.to))
        else {
            return false;
        };
        let is_confirmed =
            |question: &Question| successor.inquiry.confirmed.contains(&(holder, *question));
        match planned.deficit.criterion {
            Criterion::Programs | Criterion::Weights => {
                let mut items = own.inquiry.questions_about_items().peekable();
                items.peek().is_some() && items.all(is_confirmed)
            }
            Criterion::AnyGroup | Criterion::Groups => own
                .inquiry
                .questions
                .iter()
                .any(|it| matches!(it.subject, Subject::Uplink(_)) && is_confirmed(it)),
            Criterion::Drained | Criterion::RealServers | Criterion::Log | Criterion::Voters => {
                false
            }
        }
    }
}
