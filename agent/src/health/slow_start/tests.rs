use std::sync::{Arc, Mutex};

use lvsmesh_core::command::HealthChange;
use lvsmesh_core::model::{Check, CheckKind};

use super::*;
use crate::fixtures::{TestFleet, ip, reference_document};

/// A fake Raft log that applies every proposal except the third.
#[derive(Clone)]
struct FakeLog {
    fleet: Arc<Mutex<(TestFleet, u32)>>,
    state: watch::Sender<Applied>,
}

impl Proposer for FakeLog {
    async fn propose(&self, command: Command) -> Result<(), String> {
        let mut fleet = self.fleet.lock().unwrap();
        fleet.1 += 1;
        if fleet.1 == 3 {
            return Err("no".into());
        }
        fleet.0.apply_command(command);
        self.state.send_replace(fleet.0.applied());
        Ok(())
    }
}

#[tokio::test]
async fn slow_start_reaches_full_weight_despite_failed_proposal() {
    let mut document = reference_document();
    document.pools[0].checks.push(Check::new(CheckKind::Tcp));
    document.pools[0].slow_start = Some(Duration::from_millis(100));
    let mut fleet = TestFleet::with_document(document);
    let address = (ip(3), 80).into();
    for fault in [Some("refused".into()), None] {
        let change = HealthChange { pool: "web".into(), real_server: address, fault };
        fleet.apply_command(Command::Health(vec![change]));
    }
    let (state, mut state_rx) = watch::channel(fleet.applied());
    let log = FakeLog { fleet: Arc::new(Mutex::new((fleet, 0))), state: state.clone() };
    let task = tokio::spawn(propose_weight_steps(log, state.subscribe()));
    let mut shares = vec![];
    loop {
        let share = state_rx.borrow_and_update().state.slow_start_tenths("web", address);
        let Some(tenths) = share else { break };
        shares.push(tenths);
        state_rx.changed().await.unwrap();
    }
    assert_eq!((shares.first(), shares.len() > 3), (Some(&1), true), "{shares:?}");
    assert!(shares.is_sorted_by(|previous, next| previous < next), "{shares:?}");
    task.abort();
}
