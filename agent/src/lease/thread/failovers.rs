//! Counts this node's tenures, and publishes each failover to or from it once.

use lvsmesh_core::lease::Loss;
use lvsmesh_core::model::SetName;
use lvsmesh_core::vip_engine::{Engine, Group, GroupEffect, GroupId};

use super::state::LeaseThread;
use crate::lease::status::Tenure;

fn groups_in<'a>(engine: &'a Engine, set: &'a SetName) -> impl Iterator<Item = &'a Group> {
    engine.groups().filter(move |group| group.vip().failover_set == *set)
}

impl LeaseThread {
    pub(super) fn record_tenure(&mut self, set: &SetName, tenure: Tenure) {
        let (now, counters) = (self.clock.now(), &self.outputs.counters);
        let recorder = self.outputs.takeover_recorders.entry(set.clone()).or_default();
        let was_holder = recorder.is_holder();
        match tenure {
            Tenure::Holding { .. } if was_holder => {}
            Tenure::Holding { .. } => {
                let has_vips = groups_in(&self.engine, set).next().is_some();
                recorder
                    .record_holding(now, self.engine.last_holder_sign(set).filter(|_| has_vips));
            }
            Tenure::Preparing { .. } => {
                // A holder that gets its lease back keeps its VIPs meanwhile.
                if was_holder && !groups_in(&self.engine, set).any(Group::is_claimed) {
                    recorder.reset(now);
                }
                recorder.record_preparing(now);
            }
            Tenure::None => recorder.reset(now),
        }
        if set.is_default() && recorder.is_holder() != was_holder {
            let counter = if was_holder { &counters.releases } else { &counters.claims };
            counter.add();
        }
    }

    pub(super) fn record_group_effect(&mut self, id: GroupId, effect: &GroupEffect) {
        if let Some(group) = self.groups.get(&id)
            && let Some(recorder) = self.outputs.takeover_recorders.get_mut(&group.vip.failover_set)
        {
            recorder.record_effect(effect, || self.clock.now());
        }
    }

    /// Records that the lease has ended with `loss`, or else that it has begun.
    pub(super) fn record_lease_change(&mut self, loss: Option<Loss>) {
        let ended_at = self.outputs.lapsed_since.unwrap_or_else(|| self.clock.now());
        if let Some(recorder) = self.outputs.takeover_recorders.get_mut(&SetName::DEFAULT) {
            match loss {
                Some(loss) => recorder.release.record_lease_loss(ended_at, loss),
                None => recorder.release.forget_reasons(),
            }
        }
    }

    /// Publishes the tenures that have ended, and the failovers whose groups are all claimed or blocked.
    pub(super) fn publish_takeover_timing(&mut self) {
        for (set, recorder) in &mut self.outputs.takeover_recorders {
            if let Some(release) = recorder.release.finish() {
                self.outputs.counters.last_releases.send_modify(|by_set| {
                    by_set.insert(set.clone(), release);
                });
            }
            if recorder.is_taking_over()
                && !groups_in(&self.engine, set).any(Group::is_about_to_claim)
                && let Some(takeover) = recorder.finish(self.clock.now())
            {
                if set.is_default() {
                    self.outputs.takeover_tx.send_replace(Some(takeover));
                }
                self.outputs.counters.failovers.send_modify(|by_set| {
                    let count = by_set.get(set).map_or(0, |(count, _)| *count);
                    by_set.insert(set.clone(), (count + 1, takeover));
                });
            }
        }
    }
}
