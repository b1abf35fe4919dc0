//! The state that this node serves: the replicated state plus the holder's changes that the Raft log could not commit.
//!
//! The reconciler and the controllers read this view. Commands that affect serving but not the configuration go to the
//! log if it commits them promptly. Otherwise they go into a [`Journal`], which
//! [`crate::controllers::local_journal_commit`] commits later.

mod observer;

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::command::{Command, HealthChange, Merge};
use lvsmesh_core::events::Event;
use lvsmesh_core::kernel_target::discovery_pause;
use lvsmesh_core::node_fault;
use lvsmesh_core::node_fault::NodeFault;
use lvsmesh_core::state::{Journal, Pending, State};
use lvsmesh_kernel::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::fleet::local::passing_servers::PassingServers;
use crate::fleet::sets::set_authority::SetAuthority;
use crate::lease::Tenure;
use crate::raft::{Applied, ProposeError, RaftHandle};
use crate::watch_channel::send_if_changed;
pub(crate) use observer::Observer;

/// Time that the holder waits for a commit before it applies a command locally.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// The log counts as stalled if it has committed no journal entry for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Maximum number of uncommitted changes that a warning lists.
const MAX_LISTED_CHANGES: usize = 8;

/// Real servers, each with its pool.
pub(crate) type Servers = BTreeSet<(String, SocketAddr)>;

/// The replicated state with the local journal of uncommitted changes applied. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct ServedState {
    raft: RaftHandle,
    tenure: watch::Receiver<Tenure>,
    local_changes: Arc<Mutex<LocalChanges>>,
    served_state_tx: watch::Sender<Applied>,
    /// Whether this director announces routed VIP groups and has lost contact with the Raft log, so that it uses its
    /// own health check results.
    detached: watch::Sender<bool>,
    authority: watch::Sender<SetAuthority>,
    /// Whether this node has lately served without a leader, and has not combined its results with the other holders'.
    pub(crate) has_served_alone: watch::Sender<bool>,
    /// Restarts the health checks and discovery, and ends each [`Observer`]. Has the real servers that get no retries.
    pub(crate) rechecks: watch::Sender<Servers>,
    pub(crate) passing: PassingServers,
}

#[derive(Debug)]
struct LocalChanges {
    journal: Journal,
    /// The replicated state from which the served state was last built.
    replicated_state: Arc<State>,
    /// The state that the journal is applied to: `replicated_state`, marked as detached if this node is detached.
    base_state: Applied,
    /// When the journal of uncommitted changes was last empty or became shorter. Used to detect a stalled Raft log.
    journal_progressed_at: Instant,
}

impl ServedState {
    /// Creates a served state with an empty journal.
    #[must_use]
    pub(crate) fn new(raft: RaftHandle, tenure: watch::Receiver<Tenure>) -> Self {
        let base_state = raft.state.borrow().clone();
        let served_state_tx = watch::Sender::new(base_state.clone());
        let local = LocalChanges {
            journal: Journal::new(RandomState::new().hash_one(unix_ms())),
            replicated_state: Arc::clone(&base_state.state),
            base_state,
            journal_progressed_at: Instant::now(),
        };
        Self {
            raft,
            tenure,
            local_changes: Arc::new(Mutex::new(local)),
            served_state_tx,
            detached: watch::Sender::default(),
            authority: watch::Sender::default(),
            has_served_alone: watch::Sender::default(),
            rechecks: watch::Sender::default(),
            passing: PassingServers::default(),
        }
    }

    /// Subscribes to changes of the served state.
    #[must_use]
    pub(crate) fn subscribe(&self) -> watch::Receiver<Applied> {
        self.served_state_tx.subscribe()
    }

    #[must_use]
    pub(crate) fn state(&self) -> Arc<State> {
        self.refresh();
        Arc::clone(&self.served_state_tx.borrow().state)
    }

    /// Whether this node holds the default failover set, or is about to. The holder of a named set follows the leader.
    pub(crate) fn is_holder(&self) -> bool {
        *self.tenure.borrow() != Tenure::None
    }

    /// Whether this director of routed VIP groups, or holder of a named set, has lost contact with the Raft log.
    pub(crate) fn is_detached(&self) -> bool {
        *self.detached.borrow() || self.is_detached_holder()
    }

    fn is_detached_holder(&self) -> bool {
        self.authority.borrow().is_detached_holder
    }

    /// Sets whether this director is detached for its routed VIP groups.
    pub(crate) fn set_detached(&self, detached: bool) {
        self.change_detachment(|| send_if_changed(&self.detached, detached));
    }

    pub(crate) fn authority(&self) -> watch::Receiver<SetAuthority> {
        self.authority.subscribe()
    }

    pub(crate) fn set_authority(&self, authority: SetAuthority) {
        self.change_detachment(|| send_if_changed(&self.authority, authority));
    }

    /// Runs `change`, and rebuilds the served state if that detaches or reattaches this node.
    fn change_detachment(&self, change: impl FnOnce()) {
        let local = &mut *self.lock();
        let was_detached = self.is_detached();
        change();
        if self.is_detached() != was_detached {
            if was_detached {
                local.journal.forget_unconfirmed_failures(&local.replicated_state);
            }
            self.rebuild_served_state(local);
        }
    }

    /// Whether this node may apply uncommitted commands: as the holder, or while it is detached.
    pub(crate) fn may_apply_locally(&self) -> bool {
        self.is_holder() || self.is_detached()
    }

    /// Whether this node's own health checks determine its IPVS table.
    pub(crate) fn runs_health_checks(&self) -> bool {
        self.is_leader_or_holder() || self.is_detached()
    }

    /// Whether this node is the leader, has a quorum, and can write its log.
    pub(crate) fn can_commit(&self) -> bool {
        let is_leader_with_quorum = {
            let status = self.raft.status.borrow();
            status.settled && status.backed
        };
        is_leader_with_quorum && self.raft.fault().is_none()
    }

    /// Whether this node decides which real servers get traffic, as the holder or as the leader.
    pub(crate) fn is_leader_or_holder(&self) -> bool {
        let is_established_leader = self.raft.status.borrow().settled;
        self.is_holder() || (is_established_leader && self.raft.fault().is_none())
    }

    /// Whether this node acts on the served state: it expires overrides and sends notifications.
    pub(crate) fn is_leader_or_any_holder(&self) -> bool {
        self.is_leader_or_holder() || self.is_detached_holder()
    }

    /// Returns the numbers of the uncommitted events in `state` that the holder of another failover set reports.
    pub(crate) fn events_of_other_holders(&self, state: &State) -> BTreeSet<u64> {
        let scope = self.authority.borrow().scope(state.document());
        let last_committed = self.raft.state.borrow().state.events().reported_state().last;
        let uncommitted = state.events().after(last_committed);
        uncommitted.filter(|event| !scope.has_event(event)).map(|event| event.number).collect()
    }

    /// Whether this node is a holder and cannot commit to the log, so that changes apply only locally.
    pub(crate) fn is_local_only(&self) -> bool {
        let is_stalled = {
            let local = self.lock();
            local.journal.first().is_some()
                && local.journal_progressed_at.elapsed() >= STALL_TIMEOUT
        };
        (self.is_holder() || self.is_detached_holder()) && (is_stalled || !self.can_commit())
    }

    /// Whether this node holds a failover set, and has no leader that could commit its results.
    pub(crate) fn serves_alone(&self) -> bool {
        (self.is_holder() || self.is_detached_holder()) && !self.can_commit()
    }

    /// Waits until `condition`, such as [`Self::runs_health_checks`], returns `expected`.
    pub(crate) async fn wait_until(&self, condition: fn(&Self) -> bool, expected: bool) {
        let (mut detached, mut authority) = (self.detached.subscribe(), self.authority());
        let (mut status, mut tenure) = (self.raft.status.clone(), self.tenure.clone());
        while condition(self) != expected {
            tokio::select! {
                Ok(()) = status.changed() => {}
                Ok(()) = tenure.changed() => {}
                Ok(()) = detached.changed() => {}
                Ok(()) = authority.changed() => {}
                // Poll, because a hung log write triggers no notification.
                () = sleep(Duration::from_secs(1)), if !expected => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Applies a command through the log or the local journal, and returns once the served state reflects it.
    ///
    /// # Errors
    ///
    /// If the log does not commit the command and this node may not apply it locally.
    pub(crate) async fn submit(&self, command: Command) -> Result<(), ProposeError> {
        match self.try_commit(&command).await {
            Some(outcome) => outcome,
            None => self.apply_locally(command).map(drop),
        }
    }

    /// Proposes a command to the log. Returns `None` if the command belongs in the local journal instead.
    async fn try_commit(&self, command: &Command) -> Option<Result<(), ProposeError>> {
        if let Command::Discovered(result) = command
            && discovery_pause(&self.state(), &result.pool, true).is_some()
        {
            return Some(self.raft.propose(command.clone()).await.map(|_| self.refresh()));
        }
        // Propose directly only if the journal is empty, to preserve the order of commands.
        if !self.has_uncommitted_changes() && (self.can_commit() || !self.may_apply_locally()) {
            let overdue = async {
                sleep(COMMIT_TIMEOUT).await;
                self.wait_until(Self::may_apply_locally, true).await;
            };
            tokio::select! {
                biased;
                proposed = self.raft.propose(command.clone()) => if proposed.is_ok() || !self.may_apply_locally() {
                    self.refresh();
                    return Some(proposed.map(drop));
                },
                () = overdue => {}
            }
        }
        None
    }

    /// Applies a command to the served state without waiting for the log. Returns the command's number in the journal.
    pub(crate) fn apply_locally(&self, command: Command) -> Result<u64, ProposeError> {
        self.refresh();
        self.append_to_journal(&mut self.lock(), command)
    }

    fn append_to_journal(
        &self,
        local: &mut LocalChanges,
        command: Command,
    ) -> Result<u64, ProposeError> {
        let LocalChanges { journal, base_state, journal_progressed_at, .. } = local;
        if journal.first().is_none() {
            *journal_progressed_at = Instant::now();
        }
        let mut view = State::clone(&self.served_state_tx.borrow().state);
        let number = journal.next_number();
        let last_event = view.events().reported_state().last;
        journal.push(&base_state.state, &mut view, unix_ms(), command);
        let scope =
            self.is_leader_or_any_holder().then(|| self.authority.borrow().scope(view.document()));
        let is_own = |event: &Event| scope.as_ref().is_some_and(|it| it.has_event(event));
        self.raft.event_logger.log_uncommitted(&view, last_event, is_own);
        self.served_state_tx.send_replace(Applied { state: Arc::new(view), ..Applied::default() });
        Ok(number)
    }

    pub(crate) fn has_uncommitted_changes(&self) -> bool {
        self.lock().journal.first().is_some()
    }

    pub(crate) fn has_uncommitted_discovery(&self) -> bool {
        self.lock().journal.has_discovery_results()
    }

    pub(crate) fn oldest_uncommitted_change(&self) -> Option<Pending> {
        self.refresh();
        self.lock().journal.first().cloned()
    }

    /// Returns all uncommitted commands as one [`Merge`].
    pub(crate) fn pending_merge(&self) -> Merge {
        self.refresh();
        self.lock().journal.merge()
    }

    /// Waits until the local journal's commands up to sequence number `number` are committed or discarded.
    pub(crate) async fn wait_for_merge(&self, number: u64) {
        let mut view = self.subscribe();
        while self.oldest_uncommitted_change().is_some_and(|first| first.number <= number)
            && view.changed().await.is_ok()
        {}
    }

    /// Returns the fewest commands that turn the replicated state into the served state.
    pub(crate) fn net_changes(&self) -> Vec<Command> {
        let local = self.lock();
        match local.journal.first() {
            Some(_) => local
                .journal
                .net_effect_commands(&local.base_state.state, &self.served_state_tx.borrow().state),
            None => Vec::new(),
        }
    }

    pub(crate) fn uncommitted_moves(&self) -> Vec<(u64, Command)> {
        self.lock().journal.moves().collect()
    }

    /// Returns the events that only the served state has, oldest first, with the number 0.
    pub(in crate::fleet) fn uncommitted_events(&self) -> Vec<Event> {
        self.refresh();
        let local = self.lock();
        let last_committed = local.replicated_state.events().reported_state().last;
        let served = Arc::clone(&self.served_state_tx.borrow().state);
        drop(local);
        let events = served.events().after(last_committed);
        events.map(|event| Event { number: 0, ..event.clone() }).collect()
    }

    /// Modifies the journal and rebuilds the served state.
    pub(crate) fn modify_journal(&self, change: impl FnOnce(&mut Journal)) {
        let mut local = self.lock();
        change(&mut local.journal);
        local.journal_progressed_at = Instant::now();
        self.rebuild_served_state(&mut local);
    }

    /// Updates the served state to the newest applied state.
    pub(crate) fn refresh(&self) {
        let mut local = self.lock();
        if !Arc::ptr_eq(&local.replicated_state, &self.raft.state.borrow().state) {
            self.rebuild_served_state(&mut local);
        }
    }

    fn rebuild_served_state(&self, local: &mut LocalChanges) {
        local.base_state = self.raft.state.borrow().clone();
        local.replicated_state = Arc::clone(&local.base_state.state);
        if self.is_detached() {
            Arc::make_mut(&mut local.base_state.state).detach();
        }
        local.journal.is_discovering = self.is_holder() || self.is_detached_holder();
        let mut view = local.base_state.clone();
        if local.journal.first().is_some() {
            view.state = Arc::new(local.journal.view(&view.state));
        }
        self.served_state_tx.send_replace(view);
    }

    fn lock(&self) -> MutexGuard<'_, LocalChanges> {
        self.local_changes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the warning that a node serves with changes that are not committed to the log.
pub(crate) fn uncommitted_changes_warning(commands: &[Command]) -> NodeFault {
    let describe_health_change = |HealthChange { pool, real_server, fault }: &HealthChange| {
        format!("{real_server} of pool {pool} is {}", if fault.is_some() { "down" } else { "up" })
    };
    let mut changes = Vec::new();
    for command in commands {
        if let Command::Health(health_changes) = command {
            changes.extend(health_changes.iter().map(describe_health_change));
        } else if let Command::Suspect(suspects) = command {
            changes.extend(suspects.iter().map(|HealthChange { pool, real_server, fault }| {
                let verdict = if fault.is_some() { "suspect" } else { "no longer suspect" };
                format!("{real_server} of pool {pool} is {verdict}")
            }));
        } else if let Command::Audited { record: act, .. } = command {
            changes.push(act.what.clone());
        } else if let Command::Discovered(result) = command {
            changes.push(format!("pool {} has a new discovery result", result.pool));
        } else {
            changes.push("weight changes from health checks".to_owned());
        }
    }
    let line = "it cannot commit to the Raft log, so health check results, drains and overrides apply only on this node";
    let listed = match changes.len() {
        0 => String::new(),
        1..=MAX_LISTED_CHANGES => format!(": {}", changes.join("; ")),
        count => format!(
            ": {}; and {} more",
            changes[..MAX_LISTED_CHANGES].join("; "),
            count - MAX_LISTED_CHANGES
        ),
    };
    node_fault!(Uncommitted(listed), "{line}{listed}")
}
