//! Ends overrides whose time is over, on the leader. No other node looks at a clock for that: it ends when the log says so.
//!
//! *In*: the overrides that stand, and the leader's wall clock. *Out*: [`Command::EndOverrides`], which the history has as this node's.

use std::time::Duration;

use lvsmesh_core::command::{AuditRecord, Command};
use lvsmesh_core::state::State;
use lvsmesh_kernel::clock::unix_ms;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::fleet::leader_task::{self, Proposer};
use crate::fleet::served_state::ServedState;
use crate::raft::Applied;

/// The wall clock may be set meanwhile, so it is looked at again after this at the latest.
const LOOK: Duration = Duration::from_secs(5);

/// After a proposal that was not accepted.
const AGAIN: Duration = Duration::from_millis(500);

/// Works while this node, which has that name, leads; until `shutdown` is cancelled.
pub async fn run(serving: ServedState, node: String, shutdown: CancellationToken) {
    leader_task::serve(serving, shutdown, |proposer, state| {
        lead(proposer, state, node.clone(), unix_ms)
    })
    .await;
}

/// Returns when the state will never change again.
async fn lead<P: Proposer>(
    proposer: P,
    mut state: watch::Receiver<Applied>,
    node: String,
    clock: impl Fn() -> u64,
) {
    loop {
        let applied = state.borrow_and_update().state.clone();
        let next = applied.overrides().filter_map(|(_, it)| it.end_ms).min();
        let now = clock();
        let left = next.map(|end| Duration::from_millis(end.saturating_sub(now)));
        let wait = match left {
            Some(Duration::ZERO) => {
                let act = act(&applied, &node, now);
                let command = Some(Box::new(Command::EndOverrides { unix_ms: now }));
                match proposer.propose(Command::Asked { act, command }).await {
                    Ok(()) => continue,
                    Err(error) => {
                        tracing::debug!(%error, "cannot commit the expiry of an override, retrying");
                        Some(AGAIN)
                    }
                }
            }
            left => left.map(|left| left.min(LOOK)),
        };
        tokio::select! {
            biased;
            changed = state.changed(), if left != Some(Duration::ZERO) => {
                if changed.is_err() {
                    return;
                }
            }
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
        }
    }
}

/// What the history will say.
fn act(state: &State, node: &str, now: u64) -> AuditRecord {
    let over = state.overrides().filter(|(_, it)| it.end_ms.is_some_and(|end| end <= now));
    let over: Vec<String> = over.map(|(place, it)| format!("{place}, {it}")).collect();
    AuditRecord {
        author: format!("node/{node}"),
        from: String::new(),
        unix_ms: now,
        what: format!("end of an override: {}", over.join("; ")),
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

    /// Applies what is proposed, as the log would, but refuses the first.
    #[derive(Clone)]
    struct Log {
        fleet: Arc<Mutex<TestFleet>>,
        state: watch::Sender<Applied>,
        refused: Arc<AtomicU64>,
    }

    impl Proposer for Log {
        async fn propose(&self, command: Command) -> Result<(), String> {
            if self.refused.fetch_add(1, Ordering::SeqCst) == 0 {
                return Err("no".into());
            }
            let mut fleet = self.fleet.lock().unwrap();
            fleet.run(command);
            self.state.send_replace(fleet.applied());
            Ok(())
        }
    }

    #[tokio::test]
    async fn the_leader_ends_an_override_when_its_clock_says_so_and_not_before() {
        const START: u64 = 1_709_210_096_000;
        const SPAN: u64 = 10;
        let mut fleet = TestFleet::new();
        for (last, end_ms) in [(3, Some(START + SPAN)), (102, None)] {
            let places = vec![Place::all_ports(ip(last))];
            let (author, message) = ("operator/ann".into(), String::new());
            let said = Override { verdict: Verdict::Up, author, unix_ms: START, message, end_ms };
            fleet.run(Command::Override { places, said: Some(said) });
        }
        let (state, mut seen) = watch::channel(fleet.applied());
        let fleet = Arc::new(Mutex::new(fleet));
        let log = Log { fleet, state: state.clone(), refused: Arc::default() };
        let clock = Arc::new(AtomicU64::new(START));
        let now = Arc::clone(&clock);
        let duty = lead(log, state.subscribe(), "lvs-1".into(), move || now.load(Ordering::SeqCst));
        let duty = tokio::spawn(duty);

        sleep(Duration::from_millis(20 * SPAN)).await;
        assert_eq!(seen.borrow().state.overrides().count(), 2, "its clock stands still");
        clock.store(START + SPAN, Ordering::SeqCst);
        let ended = seen.wait_for(|applied| applied.state.overrides().count() == 1);
        let ended = timeout(Duration::from_secs(20), ended).await.expect("it ends");
        let act = ended.unwrap().state.audit_log().all().next_back().cloned().unwrap().1;
        assert_eq!(act.author, "node/lvs-1");
        assert_eq!(
            act.what,
            "end of an override: 192.168.3.3, forced up by operator/ann until 2024-02-29T12:34:56Z"
        );
        duty.abort();
    }
}
