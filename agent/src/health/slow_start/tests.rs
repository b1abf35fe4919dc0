use std::sync::{Arc, Mutex};

use lvsmesh_core::command::HealthChange;
use lvsmesh_core::model::{Check, CheckKind};

use super::*;
use crate::fixtures::{TestFleet, document, ip};

/// Applies what is proposed, but once says that it could not.
#[derive(Clone)]
struct Log {
    fleet: Arc<Mutex<(TestFleet, u32)>>,
    state: watch::Sender<Applied>,
}

impl Proposer for Log {
    async fn propose(&self, command: Command) -> Result<(), String> {
        let mut fleet = self.fleet.lock().unwrap();
        fleet.1 += 1;
        if fleet.1 == 3 {
            return Err("no".into());
        }
        fleet.0.run(command);
        self.state.send_replace(fleet.0.applied());
        Ok(())
    }
}

#[tokio::test]
async fn a_real_server_that_is_back_gets_its_whole_weight_in_the_end() {
    let mut document = document();
    document.pools[0].checks.push(Check::new(CheckKind::Tcp));
    document.pools[0].slow_start = Some(Duration::from_millis(100));
    let mut fleet = TestFleet::with(document);
    let at = (ip(3), 80).into();
    for fault in [Some("refused".into()), None] {
        let change = HealthChange { pool: "web".into(), real_server: at, fault };
        fleet.run(Command::Health(vec![change]));
    }
    let (state, mut seen) = watch::channel(fleet.applied());
    let log = Log { fleet: Arc::new(Mutex::new((fleet, 0))), state: state.clone() };
    let task = tokio::spawn(lead(log, state.subscribe()));
    let mut shares = vec![];
    loop {
        let share = seen.borrow_and_update().state.slow_start_tenths("web", at);
        let Some(tenths) = share else { break };
        shares.push(tenths);
        seen.changed().await.unwrap();
    }
    assert_eq!((shares.first(), shares.len() > 3), (Some(&1), true), "{shares:?}");
    assert!(shares.is_sorted_by(|one, next| one < next), "{shares:?}");
    task.abort();
}
