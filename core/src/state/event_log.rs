//! The event log, and the state that ensures each change is reported only once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::Rules;
use crate::command::{Command, ConfirmationUpdate};
use crate::events::{Event, Kind, MonitoredComponent};
use crate::model::{NodeId, SetName};

/// Number of recent events that the event log keeps, of any kind.
pub const MAX_EVENTS: usize = 1000;

/// Number of older events that it keeps too. Frequent kinds of events never take the place of rarer ones there, so
/// neither a flapping real server nor an autoscaler can erase the record of failovers.
const MAX_OLDER_EVENTS: usize = 1000;

/// The log of recent events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Events {
    /// Oldest first. Shared, because every log entry clones the state.
    log: Arc<VecDeque<Arc<Event>>>,
    pub(super) reported: ReportedState,
    /// Events of the entry that is being applied.
    staged: Vec<Event>,
}

/// The fleet state that events have reported so far, kept so that only changes emit new events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportedState {
    /// Number of the last event; 0 before the first.
    pub last: u64,
    /// Name of the node that holds the default failover set, or held it last; empty if none ever did.
    pub holder: String,
    /// Whether the default failover set currently has no holder.
    pub unheld: bool,
    /// The holder's reason for an upcoming handover, and when it was reported, in Unix milliseconds.
    pub yields: Option<(String, u64)>,
    /// Unreachable members.
    pub silent: Vec<NodeId>,
    /// Directors whose health check results differ from the leader's.
    pub differing: Vec<NodeId>,
    /// Per node, the ID of its last reported agent start and the number of drift repairs since then.
    pub repaired: BTreeMap<NodeId, (u64, u64)>,
    /// Per node, the certificate expiry that was warned about, in Unix milliseconds.
    pub ending: BTreeMap<NodeId, u64>,
    /// Start of the last quorum loss, in Unix milliseconds.
    pub without_quorum: u64,
    /// Whether each pool meets its quorum. Pools that have never met it are omitted.
    pub pools: BTreeMap<String, bool>,
    /// Delivery progress of each notification target.
    pub delivery_progress: BTreeMap<String, NotificationProgress>,
    /// Discovery sources, registries and notification targets that are failing.
    pub failing: BTreeSet<MonitoredComponent>,
    /// For each named failover set that has had a holder: the name of its current or last one.
    pub set_holders: BTreeMap<SetName, String>,
    /// The sets in `set_holders` that currently have no holder.
    pub unheld_sets: BTreeSet<SetName>,
}

impl ReportedState {
    /// Returns the name of the node that holds `set` or held it last. Empty if none ever did.
    #[must_use]
    pub fn last_holder(&self, set: &SetName) -> &str {
        if set.is_default() {
            self.holder.as_str()
        } else {
            self.set_holders.get(set).map_or("", String::as_str)
        }
    }

    /// Returns the name of the node that holds `set`.
    #[must_use]
    pub fn current_holder(&self, set: &SetName) -> Option<&str> {
        Some(self.last_holder(set)).filter(|name| !name.is_empty() && !self.is_unheld(set))
    }

    /// Whether `set` has had a holder, and has lost it.
    #[must_use]
    pub fn is_unheld(&self, set: &SetName) -> bool {
        if set.is_default() { self.unheld } else { self.unheld_sets.contains(set) }
    }

    /// Returns the announced reason that the event would have if the default set moved to `node` at `unix_ms`.
    #[must_use]
    pub fn handover_reason(&self, node: &str, unix_ms: u64) -> Option<&str> {
        /// Maximum time between the announcement and the move.
        const TTL_MS: u64 = 30_000;
        let (reason, yielded_at) = self.yields.as_ref()?;
        (self.holder != node && unix_ms.saturating_sub(*yielded_at) < TTL_MS)
            .then_some(reason.as_str())
    }
}

/// Delivery progress of a notification target, as event numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NotificationProgress {
    /// Number of the last delivered event.
    pub done: u64,
    /// Number of the last event in the notification being sent. At most `done` if none is being sent.
    pub begun: u64,
}

impl Events {
    /// Restores the log from stored events, oldest first, and the reported state.
    #[must_use]
    pub fn restored(events: impl IntoIterator<Item = Event>, reported: ReportedState) -> Self {
        let log: VecDeque<Arc<Event>> = events.into_iter().map(Arc::new).collect();
        Self { log: Arc::new(log), reported, staged: Vec::new() }
    }

    /// Returns the retained events, oldest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Event> + ExactSizeIterator {
        self.log.iter().map(|event| &**event)
    }

    /// Returns the oldest of the recent events. Events before it may have been evicted, but none after it.
    #[must_use]
    pub fn first_recent(&self) -> Option<&Event> {
        self.log.get(self.log.len().saturating_sub(MAX_EVENTS)).map(|event| &**event)
    }

    /// Returns the retained events after event `number`, oldest first.
    pub fn after(
        &self,
        number: u64,
    ) -> impl DoubleEndedIterator<Item = &Event> + ExactSizeIterator {
        let first = self.log.partition_point(|event| event.number <= number);
        self.log.range(first..).map(|event| &**event)
    }

    /// Returns the number of the last retained event for which notifications are sent, or 0.
    #[must_use]
    pub fn last_notified(&self) -> u64 {
        self.all().rfind(|event| event.kind.is_notified()).map_or(0, |event| event.number)
    }

    /// Returns the machine that was last reported to serve `group` during its trial. An empty name stands for nobody.
    #[must_use]
    pub fn trial_server(&self, group: &str) -> Option<&str> {
        let last = self.all().rfind(|it| it.kind == Kind::TrialVipMoved && it.target == group);
        last.map(|event| event.node.as_str())
    }

    /// Returns the fleet state that events have reported so far.
    #[must_use]
    pub const fn reported_state(&self) -> &ReportedState {
        &self.reported
    }

    /// Discards the current entry's events.
    pub(super) fn discard_staged(&mut self) {
        self.staged.clear();
    }

    /// Discards those of the current entry's events for which `is_unwanted` holds.
    pub(super) fn discard_staged_if(&mut self, is_unwanted: impl Fn(&Event) -> bool) {
        self.staged.retain(|event| !is_unwanted(event));
    }

    /// Stages an event of the entry that is being applied.
    pub(super) fn emit(&mut self, event: Event) {
        self.staged.push(event);
    }

    /// Numbers and timestamps the staged events and appends them to the log, evicting old ones if it is full.
    pub(super) fn commit_staged(&mut self, unix_ms: u64, keeps_older_events: bool) {
        if self.staged.is_empty() {
            return;
        }
        let log = Arc::make_mut(&mut self.log);
        for event in self.staged.drain(..) {
            self.reported.last += 1;
            if let Some(first_recent) = log.len().checked_sub(MAX_EVENTS) {
                let leaving = log[first_recent].kind;
                let is_dropped = !keeps_older_events
                    || follows_from_scaling(leaving)
                    || (follows_from_health_check(leaving) && !follows_from_scaling(event.kind));
                if is_dropped {
                    log.remove(first_recent);
                } else if first_recent >= MAX_OLDER_EVENTS {
                    let mut older = log.range(..=first_recent);
                    let frequent = older.position(|it| follows_from_health_check(it.kind));
                    log.remove(frequent.unwrap_or(0));
                }
            }
            log.push_back(Arc::new(Event { number: self.reported.last, unix_ms, ..event }));
        }
    }
}

/// Whether an autoscaler can cause any number of these events. The replicated state depends on this list.
const fn follows_from_scaling(kind: Kind) -> bool {
    matches!(kind, Kind::ServersChanged | Kind::NodeForgotten)
}

/// Whether one flapping real server can cause any number of these events. The replicated state depends on this list.
const fn follows_from_health_check(kind: Kind) -> bool {
    matches!(
        kind,
        Kind::RealServerDown
            | Kind::RealServerUp
            | Kind::RealServerSuspect
            | Kind::RealServerCleared
            | Kind::PoolShort
            | Kind::PoolBack
            | Kind::DirectorsDisagree
            | Kind::DirectorsAgree
            | Kind::PathFailed
            | Kind::PathRecovered
    )
}

/// The pools whose available weight a command may change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AffectedPools {
    None,
    Only(Vec<String>),
    All,
}

impl AffectedPools {
    fn only<'a>(pools: impl Iterator<Item = &'a String>) -> Self {
        let mut pools: Vec<String> = pools.cloned().collect();
        pools.sort_unstable();
        pools.dedup();
        Self::Only(pools)
    }

    pub(super) fn contains(&self, pool: &String) -> bool {
        match self {
            Self::None => false,
            Self::Only(pools) => pools.binary_search(pool).is_ok(),
            Self::All => true,
        }
    }

    pub(super) fn for_command(command: &Command) -> Self {
        match command {
            Command::Health(changes) => Self::only(changes.iter().map(|change| &change.pool)),
            Command::DynamicWeights(ratings) => {
                Self::only(ratings.iter().map(|rating| &rating.pool))
            }
            Command::Discovered(discovered) => Self::Only(vec![discovered.pool.clone()]),
            Command::EndRemovals(ended) => Self::only(ended.iter().map(|removal| &removal.pool)),
            Command::Audited { command, .. } => {
                command.as_deref().map_or(Self::None, Self::for_command)
            }
            // This rule changes the weight that a pool has.
            Command::Finalize { level } if Rules::at(*level).waits_only_with_quorum => Self::All,
            Command::Apply(_)
            | Command::Amend(_)
            | Command::ApplyPending(_)
            | Command::Confirmation { update: ConfirmationUpdate::TakenBack { .. }, .. }
            | Command::Addresses { .. }
            | Command::Admit(_)
            | Command::Remove { .. }
            | Command::Enrol(_)
            | Command::Forget { .. }
            | Command::Drain { .. }
            | Command::Undrain { .. }
            | Command::Rebooted { .. }
            | Command::Merge(_)
            | Command::Override { .. }
            | Command::EndOverrides { .. } => Self::All,
            Command::Confirmation {
                update: ConfirmationUpdate::Left(_) | ConfirmationUpdate::Confirmed { .. },
                ..
            }
            | Command::CreateToken { .. }
            | Command::RevokeToken { .. }
            | Command::Ready(_)
            | Command::SlowStart(_)
            | Command::Suspect(_)
            | Command::Reports(_)
            | Command::Authority(_)
            | Command::LeaseKey(_)
            | Command::AddOperator { .. }
            | Command::RevokeOperator { .. }
            | Command::Finalize { .. }
            | Command::SetFleetId(_)
            | Command::Adapt(_)
            | Command::SetDown { .. }
            | Command::Routes { .. }
            | Command::DrainDirector { .. }
            | Command::Observed(_) => Self::None,
        }
    }
}
