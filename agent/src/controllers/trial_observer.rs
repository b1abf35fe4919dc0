//! Observes the VIP groups on trial from this director, and publishes who serves them (ADR 0007).

use std::collections::BTreeMap;
use std::time::Duration;

use lvsmesh_core::kernel_target::Interfaces;
use lvsmesh_core::model::{NodeId, Vip};
use lvsmesh_core::state::State;
use lvsmesh_core::vip_engine::trial_observer::{Observation, TrialObserver};
use lvsmesh_kernel::clock::raw_now;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::lease::ListeningSockets;
use crate::raft::Applied;
use crate::reconcile::{Links, interface_fault};
use crate::watch_channel::send_if_changed;

/// Interval at which the sockets are read.
const TICK: Duration = Duration::from_millis(100);
/// Number of ticks after which the interfaces and their addresses are read again.
const TICKS_PER_REFRESH: usize = 10;

#[derive(Debug)]
pub(crate) struct TrialObserverTask {
    pub(crate) own_id: NodeId,
    pub(crate) interfaces: Interfaces,
    pub(crate) applied: watch::Receiver<Applied>,
    pub(crate) links: watch::Receiver<Links>,
    pub(crate) observations: watch::Sender<BTreeMap<String, Observation>>,
}

impl TrialObserverTask {
    /// Runs until it is cancelled. Without a group on trial, it has no socket and no timer.
    pub(crate) async fn run(mut self) {
        let mut observer = TrialObserver::default();
        let mut sockets = ListeningSockets::default();
        while self.applied.wait_for(|applied| applied.state.has_trials()).await.is_ok() {
            // The pass without groups closes the sockets and clears the observations.
            let mut has_trials = true;
            while has_trials {
                let state = self.applied.borrow().state.clone();
                has_trials = state.has_trials();
                self.refresh(&state, &mut observer, &mut sockets).await;
                for _ in 0..TICKS_PER_REFRESH {
                    let now = raw_now();
                    sockets.receive(|group, packet| observer.receive(now, group, packet));
                    for (group, address) in observer.take_due_probes(now) {
                        sockets.probe(&group, address);
                    }
                    send_if_changed(&self.observations, observer.observations(now));
                    sleep(TICK).await;
                    if self.applied.borrow().state.revision() != state.revision() {
                        break;
                    }
                }
            }
        }
        std::future::pending::<()>().await;
    }

    async fn refresh(
        &self,
        state: &State,
        observer: &mut TrialObserver,
        sockets: &mut ListeningSockets,
    ) {
        let vips = self.interfaces.vips(&observed_groups(state, self.own_id));
        let all_vips = state.declared_document().all_vips();
        let mut owned = std::mem::take(sockets);
        let refresh = spawn_blocking(move || {
            let states = owned.refresh(&vips, &all_vips);
            (owned, Vec::from_iter(vips.into_iter().zip(states)))
        });
        let Ok((refreshed, mut groups)) = refresh.await else { return };
        *sockets = refreshed;
        let links = self.links.borrow();
        for (vip, interface) in &mut groups {
            interface.fault = interface_fault(vip, &links).or(interface.fault.take());
        }
        observer.set_groups(raw_now(), groups);
    }
}

/// Returns the groups on trial that this director could hold. A routed group has no interface to observe.
fn observed_groups(state: &State, own_id: NodeId) -> Vec<Vip> {
    let document = state.declared_document();
    let Some(own) = state.member(own_id) else { return Vec::new() };
    let mut sets = document.failover_sets();
    sets.retain(|set| document.may_hold(set, own));
    document.held().filter(|vip| vip.trial && sets.contains(&vip.failover_set)).cloned().collect()
}
