//! The state that this node serves: the replicated one, plus what the holder has decided while the log could not commit it.
//!
//! *In*: commands that affect serving and not the configuration, the applied state, and the tenure. *Out*: a view for the reconciler and the duties.
//! A command goes to the log if that takes it promptly, and otherwise into a [`Journal`], which [`crate::controllers::local_journal_commit`] commits later.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::command::{Command, HealthChange, Merge};
use lvsmesh_core::state::{Journal, Pending, State};
use lvsmesh_kernel::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::lease::Tenure;
use crate::raft::{Applied, ProposeError, RaftHandle};

/// The holder waits so long for a commit before it acts without one.
const PATIENCE: Duration = Duration::from_millis(500);

/// A log that has committed nothing of the journal for so long is stalled.
const STALLED: Duration = Duration::from_secs(4);

/// Of more uncommitted changes, only the first are listed.
const LISTED: usize = 8;

/// Clones share everything.
#[derive(Clone, Debug)]
pub struct ServedState {
    raft: RaftHandle,
    tenure: watch::Receiver<Tenure>,
    local: Arc<Mutex<Local>>,
    view: watch::Sender<Applied>,
    /// This director announces routed VIP groups and has lost the log, so it goes by its own health checks.
    detached: watch::Sender<bool>,
}

#[derive(Debug)]
struct Local {
    journal: Journal,
    /// The replicated state that the view was made from.
    source: Arc<State>,
    /// The same, marked if this node is detached.
    base: Applied,
    /// When the journal was last empty, or became shorter.
    progress: Instant,
}

impl ServedState {
    /// With an empty journal.
    #[must_use]
    pub fn new(raft: RaftHandle, tenure: watch::Receiver<Tenure>) -> Self {
        let base = raft.state.borrow().clone();
        let view = watch::Sender::new(base.clone());
        let local = Local {
            journal: Journal::new(RandomState::new().hash_one(unix_ms())),
            source: Arc::clone(&base.state),
            base,
            progress: Instant::now(),
        };
        Self {
            raft,
            tenure,
            local: Arc::new(Mutex::new(local)),
            view,
            detached: watch::Sender::default(),
        }
    }

    /// The view, as it changes.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Applied> {
        self.view.subscribe()
    }

    /// The view now.
    #[must_use]
    pub fn state(&self) -> Arc<State> {
        self.refresh();
        Arc::clone(&self.view.borrow().state)
    }

    /// Whether this node holds the VIPs, or is about to.
    pub(crate) fn holds(&self) -> bool {
        *self.tenure.borrow() != Tenure::None
    }

    /// Whether this director of routed VIP groups has lost the log.
    pub(crate) fn is_detached(&self) -> bool {
        *self.detached.borrow()
    }

    /// Changes [`Self::is_detached`].
    pub(crate) fn set_detached(&self, detached: bool) {
        if self.detached.send_if_modified(|known| std::mem::replace(known, detached) != detached) {
            let local = &mut *self.lock();
            if !detached {
                local.journal.forget_unconfirmed_failures(&local.source);
            }
            self.rebase(local);
        }
    }

    /// Whether this node acts on what the log does not take.
    pub(crate) fn serves_alone(&self) -> bool {
        self.holds() || self.is_detached()
    }

    /// Whether this node's own health checks decide its table.
    pub(crate) fn runs_checks(&self) -> bool {
        self.is_in_charge() || self.is_detached()
    }

    /// Whether this node leads a majority and can write.
    pub(crate) fn commits(&self) -> bool {
        let leads = {
            let status = self.raft.status.borrow();
            status.settled && status.backed
        };
        leads && self.raft.fault().is_none()
    }

    /// Whether this node decides who gets traffic: as the holder, or as the leader.
    pub(crate) fn is_in_charge(&self) -> bool {
        let settled = self.raft.status.borrow().settled;
        self.holds() || (settled && self.raft.fault().is_none())
    }

    /// Whether this node holds and its log commits nothing.
    pub(crate) fn is_local(&self) -> bool {
        let stalled = {
            let local = self.lock();
            local.journal.first().is_some() && local.progress.elapsed() >= STALLED
        };
        self.holds() && (stalled || !self.commits())
    }

    /// Returns when `condition`, such as [`Self::is_in_charge`], is as wanted.
    pub(crate) async fn until(&self, condition: fn(&Self) -> bool, wanted: bool) {
        let mut detached = self.detached.subscribe();
        let (mut status, mut tenure) = (self.raft.status.clone(), self.tenure.clone());
        while condition(self) != wanted {
            tokio::select! {
                Ok(()) = status.changed() => {}
                Ok(()) = tenure.changed() => {}
                Ok(()) = detached.changed() => {}
                // A write that hangs is no event.
                () = sleep(Duration::from_secs(1)), if !wanted => {}
                else => std::future::pending().await,
            }
        }
    }

    /// Makes a command take effect, and returns when the view has it.
    ///
    /// # Errors
    ///
    /// If the log does not take it and this node does not hold.
    pub(crate) async fn submit(&self, command: Command) -> Result<(), ProposeError> {
        // Commands keep their order, so none overtakes the journal.
        if !self.has_pending() && (self.commits() || !self.serves_alone()) {
            let overdue = async {
                sleep(PATIENCE).await;
                self.until(Self::serves_alone, true).await;
            };
            tokio::select! {
                biased;
                proposed = self.raft.propose(command.clone()) => if proposed.is_ok() || !self.serves_alone() {
                    self.refresh();
                    return proposed.map(drop);
                },
                () = overdue => {}
            }
        }
        self.push(command).map(drop)
    }

    /// Applies a command to the view without waiting for the log. Returns its number in the journal.
    pub(crate) fn push(&self, command: Command) -> Result<u64, ProposeError> {
        self.refresh();
        let mut local = self.lock();
        let Local { journal, base, progress, .. } = &mut *local;
        let cluster_version = base.state.cluster_version();
        if !command.is_allowed_at(cluster_version) {
            return Err(ProposeError::NotFinalized { needed: command.level(), cluster_version });
        }
        if journal.first().is_none() {
            *progress = Instant::now();
        }
        let mut view = State::clone(&self.view.borrow().state);
        let number = journal.next_number();
        journal.push(&base.state, &mut view, unix_ms(), command);
        self.view.send_replace(Applied { state: Arc::new(view), ..Applied::default() });
        Ok(number)
    }

    pub(crate) fn has_pending(&self) -> bool {
        self.lock().journal.first().is_some()
    }

    /// The oldest command that the log lacks.
    pub(crate) fn first(&self) -> Option<Pending> {
        self.refresh();
        self.lock().journal.first().cloned()
    }

    /// All commands that the log lacks.
    pub(crate) fn merge(&self) -> Merge {
        self.refresh();
        self.lock().journal.merge()
    }

    /// Returns when the commands up to that number have left the journal.
    pub(crate) async fn merged(&self, number: u64) {
        let mut view = self.subscribe();
        while self.first().is_some_and(|first| first.number <= number)
            && view.changed().await.is_ok()
        {}
    }

    /// How the view differs from the replicated state.
    pub(crate) fn net(&self) -> Vec<Command> {
        let local = self.lock();
        match local.journal.first() {
            Some(_) => local.journal.net_effect(&local.base.state, &self.view.borrow().state),
            None => Vec::new(),
        }
    }

    /// Changes the journal, and makes the view anew.
    pub(crate) fn amend(&self, change: impl FnOnce(&mut Journal)) {
        let mut local = self.lock();
        change(&mut local.journal);
        local.progress = Instant::now();
        self.rebase(&mut local);
    }

    /// Brings the view up to the newest applied state.
    pub(crate) fn refresh(&self) {
        let mut local = self.lock();
        if !Arc::ptr_eq(&local.source, &self.raft.state.borrow().state) {
            self.rebase(&mut local);
        }
    }

    fn rebase(&self, local: &mut Local) {
        local.base = self.raft.state.borrow().clone();
        local.source = Arc::clone(&local.base.state);
        if self.is_detached() {
            Arc::make_mut(&mut local.base.state).detach();
        }
        let mut view = local.base.clone();
        if local.journal.first().is_some() {
            view.state = Arc::new(local.journal.view(&view.state));
        }
        self.view.send_replace(view);
    }

    fn lock(&self) -> MutexGuard<'_, Local> {
        self.local.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The warning that a node serves by changes that the log lacks.
pub(crate) fn uncommitted(commands: &[Command]) -> String {
    let health = |HealthChange { pool, real_server, fault }: &HealthChange| {
        format!("{real_server} of pool {pool} is {}", if fault.is_some() { "down" } else { "up" })
    };
    let mut changes = Vec::new();
    for command in commands {
        if let Command::Health(all) = command {
            changes.extend(all.iter().map(health));
        } else if let Command::Asked { act, .. } = command {
            changes.push(act.what.clone());
        } else {
            changes.push("weight changes from health checks".to_owned());
        }
    }
    let line = "it cannot commit to the Raft log, so health check results, drains and overrides apply only on this node";
    match changes.len() {
        0 => line.to_owned(),
        1..=LISTED => format!("{line}: {}", changes.join("; ")),
        count => format!("{line}: {}; and {} more", changes[..LISTED].join("; "), count - LISTED),
    }
}
