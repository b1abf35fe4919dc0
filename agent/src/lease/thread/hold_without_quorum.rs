//! What the thread does while it has no lease, under a policy that lets it hold all the same.

use lvsmesh_core::lease::{Effect, Effects, Message, Phase, Standing};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback;

use super::state::{Thread, UnleasedTenure};
use crate::lease::commands::WithoutQuorum;
use crate::lease::status::Tenure;
use crate::lease::vip_group::{Group, NodeTerms};

impl Thread {
    /// Takes the fleet's policy, this node's rank and the other directors.
    pub(super) fn allow(&mut self, order: WithoutQuorum) {
        let WithoutQuorum { policy, rank, directors } = order;
        self.fleet.terms = NodeTerms { policy, rank, directors, ..self.fleet.terms.clone() };
        self.tell_groups();
        // The next look finds the arbiters.
        self.pace.look_at = self.clock.now();
    }

    pub(super) fn tell_groups(&mut self) {
        let Standing { eligible, witness, .. } = self.fleet.standing;
        let votes = self.fleet.voters.contains(&self.lease.id());
        self.fleet.terms.fit = eligible && !witness && votes && self.pace.stopping.is_none();
        self.fleet.terms.patience =
            no_quorum_fallback::patience(self.fleet.voters.len(), self.timing.longest().promise);
        self.fleet.terms.voters = self.fleet.voters.len();
        let node_terms = self.fleet.terms.clone();
        self.with_groups(|group, tools| group.allow(&node_terms, tools));
    }

    /// Tells the groups that there is a leader, and with it a quorum.
    pub(super) fn leader_heard(&mut self) {
        self.with_groups(|group, tools| {
            group.step_fallback(no_quorum_fallback::Input::Contact, tools);
        });
    }

    /// Tells the groups of a heartbeat before it is acknowledged, so that they can release first.
    pub(super) fn give_way(&mut self, effects: &Effects) {
        let promises =
            |effect: &Effect| matches!(effect, Effect::Send { message: Message::Ack { .. }, .. });
        if effects.iter().any(promises) {
            self.with_groups(|group, tools| {
                group.step_fallback(no_quorum_fallback::Input::Asked, tools);
            });
        }
    }

    /// The forwarding table is in place. Matters if it was asked for without a lease, under this number.
    pub(super) fn table_ready_without_lease(&mut self, epoch: u64) {
        if let Some(tenure) = self.hold.unleased.as_mut().filter(|tenure| tenure.epoch == epoch) {
            tenure.table_ready = true;
        }
    }

    /// Publishes what the groups hold without a lease, and tells those that probe whether the forwarding table is in place.
    pub(super) fn settle(&mut self) {
        let now = self.clock.now();
        match self.lease.status(now).phase {
            Some(Phase::Preparing { .. } | Phase::Holding) => {
                self.hold.unleased = None;
                return;
            }
            Some(Phase::Asking) | None => {}
        }
        let held = self.groups.iter().any(Group::is_held_without);
        let wanted = held || self.groups.iter().any(Group::is_asking);
        if held != self.hold.holding {
            self.set_holding(held);
            self.keep_bound(Mono(0), held);
        }
        let tenure = if wanted {
            let new =
                UnleasedTenure { epoch: self.lease.status(now).voted_term, table_ready: false };
            let tenure = self.hold.unleased.get_or_insert(new);
            // A sticky holder still has the table of its lease.
            tenure.table_ready |= held;
            let UnleasedTenure { epoch, table_ready } = *tenure;
            if table_ready {
                self.with_groups(|group, tools| {
                    group.step_fallback(no_quorum_fallback::Input::Ready, tools);
                });
            }
            if held { Tenure::Holding { epoch } } else { Tenure::Preparing { epoch } }
        } else {
            self.hold.unleased = None;
            Tenure::None
        };
        let news = self.shown.tenure.send_if_modified(|before| {
            let changed = *before != tenure;
            *before = tenure;
            changed
        });
        if news {
            self.publish();
        }
    }
}
