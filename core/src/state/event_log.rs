//! The last events, and what is known by them, so that each is told once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::command::{Command, Fate};
use crate::events::{Event, Kind, Partner};
use crate::model::NodeId;
use crate::version::Feature;

/// How many events are remembered.
pub const EVENTS: usize = 1000;

/// The last events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    /// Oldest first. Shared, because every entry of the log makes a copy of the state.
    kept: Arc<VecDeque<Arc<Event>>>,
    /// What they left behind.
    pub(super) known: Known,
    /// Those of the entry that is being applied.
    fresh: Vec<Event>,
}

/// How things are, as far as it was told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Known {
    /// Number of the last event; 0 before the first.
    pub last: u64,
    /// Name of the node that holds the VIPs, or held them last; empty if none ever did.
    pub holder: String,
    /// Nobody holds them now.
    pub unheld: bool,
    /// Why the holder is about to give them away, and when it said so, in milliseconds since 1970.
    pub yields: Option<(String, u64)>,
    /// Members that do not answer.
    pub silent: Vec<NodeId>,
    /// Directors that find other real servers well than the leader does.
    pub differing: Vec<NodeId>,
    /// Of each node the run of its agent that was told of last, and how many changes by others it had undone.
    pub repaired: BTreeMap<NodeId, (u64, u64)>,
    /// Ends of certificates that people were warned of, in milliseconds since 1970.
    pub ending: BTreeMap<NodeId, u64>,
    /// When the last time without a quorum began, in milliseconds since 1970.
    pub without_quorum: u64,
    /// Pools that once had enough, and whether they do now.
    pub pools: BTreeMap<String, bool>,
    /// How far each target of the document was told.
    pub told: BTreeMap<String, Told>,
    /// Discovery sources, registries and notification targets that fail.
    pub failing: BTreeSet<Partner>,
}

/// How far a target was told; numbers of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Told {
    /// The last one that has arrived there.
    pub done: u64,
    /// The last one of a message that was begun; no more than `done` if there is none under way.
    pub begun: u64,
}

impl Events {
    /// As they were written down, oldest first, and what is known.
    #[must_use]
    pub fn restored(events: impl IntoIterator<Item = Event>, known: Known) -> Self {
        let kept: VecDeque<Arc<Event>> = events.into_iter().map(Arc::new).collect();
        Self { kept: Arc::new(kept), known, fresh: Vec::new() }
    }

    /// Without what a release of that feature level cannot read.
    #[must_use]
    pub fn readable_at(mut self, level: u32) -> Self {
        if level < Feature::DivergenceEvents.level() {
            let newer = [
                Kind::StateDiverged,
                Kind::StateRepaired,
                Kind::LocalChangeDropped,
                Kind::TrackingFailed,
                Kind::TrackingRecovered,
                Kind::PathFailed,
                Kind::PathRecovered,
            ];
            Arc::make_mut(&mut self.kept).retain(|event| !newer.contains(&event.kind));
            self.known.failing.retain(|partner| {
                !matches!(partner, Partner::Replica(_) | Partner::Tracked(_) | Partner::Path(_))
            });
        }
        self
    }

    /// The events that are remembered, oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Event> + ExactSizeIterator {
        self.kept.iter().map(|event| &**event)
    }

    /// Those after the one with that number, as far as they are remembered; oldest first.
    pub fn after(
        &self,
        number: u64,
    ) -> impl DoubleEndedIterator<Item = &Event> + ExactSizeIterator {
        let first = self.kept.partition_point(|event| event.number <= number);
        self.kept.range(first..).map(|event| &**event)
    }

    /// How things are, as far as it was told.
    #[must_use]
    pub const fn known(&self) -> &Known {
        &self.known
    }

    /// Forgets what the entry made happen: a member would not remember it.
    pub(super) fn withhold(&mut self) {
        self.fresh.clear();
    }

    /// Takes note of an event of the entry that is being applied.
    pub(super) fn note(&mut self, event: Event) {
        self.fresh.push(event);
    }

    /// Numbers the entry's events, says when they were, and forgets the oldest if there are too many.
    pub(super) fn keep(&mut self, unix_ms: u64) {
        if self.fresh.is_empty() {
            return;
        }
        let kept = Arc::make_mut(&mut self.kept);
        for event in self.fresh.drain(..) {
            self.known.last += 1;
            if kept.len() == EVENTS {
                kept.pop_front();
            }
            kept.push_back(Arc::new(Event { number: self.known.last, unix_ms, ..event }));
        }
    }
}

/// Which pools may have more or less up than before.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Weighed {
    None,
    Only(Vec<String>),
    All,
}

impl Weighed {
    fn only<'a>(pools: impl Iterator<Item = &'a String>) -> Self {
        let mut pools: Vec<String> = pools.cloned().collect();
        pools.sort_unstable();
        pools.dedup();
        Self::Only(pools)
    }

    /// After that command.
    pub(super) fn after(command: &Command) -> Self {
        match command {
            Command::Health(changes) => Self::only(changes.iter().map(|change| &change.pool)),
            Command::Ratings(ratings) => Self::only(ratings.iter().map(|rating| &rating.pool)),
            Command::Discovered(discovered) => Self::Only(vec![discovered.pool.clone()]),
            Command::Asked { command, .. } => command.as_deref().map_or(Self::None, Self::after),
            Command::Apply(_)
            | Command::Amend(_)
            | Command::Try(_)
            | Command::Trial { fate: Fate::TakenBack { .. }, .. }
            | Command::Admit(_)
            | Command::Remove { .. }
            | Command::Enrol(_)
            | Command::Drain { .. }
            | Command::Rebooted { .. }
            | Command::Merge(_)
            | Command::Override { .. }
            | Command::EndOverrides { .. } => Self::All,
            Command::Trial { fate: Fate::Left(_) | Fate::Confirmed { .. }, .. }
            | Command::CreateToken { .. }
            | Command::RevokeToken { .. }
            | Command::Ready(_)
            | Command::Shares(_)
            | Command::Reports(_)
            | Command::Authority(_)
            | Command::LeaseKey(_)
            | Command::AddOperator { .. }
            | Command::RevokeOperator { .. }
            | Command::Finalize { .. }
            | Command::SetFleetId(_)
            | Command::Routes { .. }
            | Command::DrainDirector { .. }
            | Command::Seen(_) => Self::None,
        }
    }
}
