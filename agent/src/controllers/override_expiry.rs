//! Removes expired overrides. Only the leader, or a holder without a quorum, compares their expiry times with its wall
//! clock. Other nodes remove an override when they apply the log entry.
//!
//! The entry is [`Command::EndOverrides`], with this node as its author in the history.

use std::time::Duration;

use lvsmesh_core::command::{AuditRecord, Command};
use lvsmesh_core::state::State;
use lvsmesh_core::stored_text::OVERRIDE_EXPIRY;
use lvsmesh_kernel::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::fleet::changes::leader_task::{self, Proposer};
use crate::fleet::changes::served_state::ServedState;
use crate::raft::Applied;

/// Maximum time between two readings of the wall clock, which may be set at any time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Delay after a failed proposal.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Runs while this node is the leader or holder, until `shutdown` is cancelled. `node_name` is this node's name.
pub(crate) async fn run(serving: ServedState, node_name: String, shutdown: CancellationToken) {
    leader_task::run_while_leader_or_any_holder(serving, shutdown, |proposer, state| {
        expire_overrides(proposer, state, node_name.clone(), unix_ms)
    })
    .await;
}

/// Proposes the removal of overrides as they expire. Returns when the state channel closes.
async fn expire_overrides<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    node_name: String,
    clock: impl Fn() -> u64,
) {
    loop {
        let applied = state.borrow_and_update().state.clone();
        let next_expiry_ms = applied.overrides().filter_map(|(_, it)| it.end_ms).min();
        let now = clock();
        let remaining = next_expiry_ms.map(|end| Duration::from_millis(end.saturating_sub(now)));
        let wait = match remaining {
            Some(Duration::ZERO) => {
                let act = expiry_audit_entry(&applied, &node_name, now);
                let command = Some(Box::new(Command::EndOverrides { unix_ms: now }));
                match proposer.propose(Command::Audited { record: act, command }).await {
                    Ok(()) => continue,
                    Err(error) => {
                        tracing::debug!(%error, "cannot commit the expiry of an override, retrying");
                        Some(RETRY_DELAY)
                    }
                }
            }
            remaining => remaining.map(|remaining| remaining.min(CLOCK_CHECK_INTERVAL)),
        };
        tokio::select! {
            biased;
            changed = state.changed(), if remaining != Some(Duration::ZERO) => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
        }
    }
}

/// Builds the audit entry for the overrides that have expired at `now`.
fn expiry_audit_entry(state: &State, node_name: &str, now: u64) -> AuditRecord {
    let expired = state.overrides().filter(|(_, it)| it.end_ms.is_some_and(|end| end <= now));
    let expired: Vec<String> = expired.map(|(place, it)| format!("{place}, {it}")).collect();
    AuditRecord {
        author: format!("node/{node_name}"),
        from: String::new(),
        unix_ms: now,
        what: format!("{OVERRIDE_EXPIRY}{}", expired.join("; ")),
        request: String::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::{Arc, Mutex};

    use lvsmesh_core::command::{Override, Place, Verdict};
    use tokio::time::timeout;

    use super::*;
    use crate::fixtures::{TestFleet, ip};

    /// Replaces the Raft log: rejects the first proposal, and applies later ones immediately.
    #[derive(Clone)]
    struct FakeLog {
        fleet: Arc<Mutex<TestFleet>>,
        state: watch::Sender<Applied>,
        proposal_count: Arc<AtomicU64>,
    }

    impl Proposer for FakeLog {
        async fn propose(&self, command: Command) -> Result<(), String> {
            if self.proposal_count.fetch_add(1, Ordering::SeqCst) == 0 {
                return Err("no".into());
            }
            let mut fleet = self.fleet.lock().unwrap();
            fleet.apply_command(command);
            self.state.send_replace(fleet.applied());
            Ok(())
        }
    }

    #[tokio::test]
    async fn override_is_removed_only_when_leader_clock_reaches_its_expiry_time() {
        const START_MS: u64 = 1_709_210_096_000;
        const LIFETIME_MS: u64 = 10;
        let mut fleet = TestFleet::new();
        for (last_octet, end_ms) in [(3, Some(START_MS + LIFETIME_MS)), (102, None)] {
            let places = vec![Place::all_ports(ip(last_octet))];
            let (author, message) = ("operator/ann".into(), String::new());
            let force_up =
                Override { verdict: Verdict::Up, author, unix_ms: START_MS, message, end_ms };
            fleet.apply_command(Command::Override { places, value: Some(force_up) });
        }
        let (state, mut state_rx) = watch::channel(fleet.applied());
        let fleet = Arc::new(Mutex::new(fleet));
        let log = FakeLog { fleet, state: state.clone(), proposal_count: Arc::default() };
        let clock = Arc::new(AtomicU64::new(START_MS));
        let now = Arc::clone(&clock);
        let task = expire_overrides(log, state.subscribe(), "lvs-1".into(), move || {
            now.load(Ordering::SeqCst)
        });
        let task = tokio::spawn(task);

        sleep(Duration::from_millis(20 * LIFETIME_MS)).await;
        assert_eq!(state_rx.borrow().state.overrides().count(), 2, "its clock stands still");
        clock.store(START_MS + LIFETIME_MS, Ordering::SeqCst);
        let ended = state_rx.wait_for(|applied| applied.state.overrides().count() == 1);
        let ended = timeout(Duration::from_secs(20), ended).await.expect("it ends");
        let act = ended.unwrap().state.audit_log().all().next_back().cloned().unwrap().1;
        assert_eq!(act.author, "node/lvs-1");
        assert_eq!(
            act.what,
            "end of an override: 192.168.3.3, forced up by operator/ann until 2024-02-29T12:34:56Z"
        );
        task.abort();
    }
}
