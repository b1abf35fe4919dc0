//! The lease thread's part in holding VIPs without a lease, under a `no_quorum` policy (ADR 0009).

use lvsmesh_core::lease::{Effect, Effects, Message, Phase, Standing};
use lvsmesh_core::time::Mono;
use lvsmesh_core::vrrp::no_quorum_fallback;

use super::state::{LeaseThread, UnleasedTenure};
use crate::lease::commands::WithoutQuorum;
use crate::lease::status::Tenure;
use crate::lease::vip_group::{Group, NodeFallbackConfig};

impl LeaseThread {
    /// Applies the fleet's `no_quorum` policy, this node's rank and the list of other directors.
    pub(super) fn set_no_quorum_policy(&mut self, params: WithoutQuorum) {
        let WithoutQuorum { policy, rank, directors: other_directors } = params;
        self.fleet.fallback_config = NodeFallbackConfig {
            policy,
            rank,
            other_directors,
            ..self.fleet.fallback_config.clone()
        };
        self.update_fallback_config();
        // Poll the interfaces now, because the policy determines the arbiters.
        self.timers.next_periodic_check_at = self.clock.now();
    }

    pub(super) fn update_fallback_config(&mut self) {
        let Standing { eligible, witness, .. } = self.fleet.reported_eligibility_and_rank;
        let is_voter = self.fleet.voters.contains(&self.lease.id());
        self.fleet.fallback_config.is_eligible =
            eligible && !witness && is_voter && self.timers.stopping_since.is_none();
        self.fleet.fallback_config.quorum_timeout = no_quorum_fallback::quorum_timeout(
            self.fleet.voters.len(),
            self.timing.longest().promise,
        );
        self.fleet.fallback_config.voter_count = self.fleet.voters.len();
        let config = self.fleet.fallback_config.clone();
        self.for_each_group(|group, context| group.apply_fallback_config(&config, context));
    }

    /// Notifies the groups that there is a leader, and therefore a quorum.
    pub(super) fn notify_groups_of_quorum(&mut self) {
        self.for_each_group(|group, context| {
            group.step_no_quorum_fallback(no_quorum_fallback::Input::Contact, context);
        });
    }

    /// If `effects` contain an ACK to a leader, lets the groups first release any VIPs that they hold without a lease.
    pub(super) fn release_unleased_vips_before_ack(&mut self, effects: &Effects) {
        let is_ack =
            |effect: &Effect| matches!(effect, Effect::Send { message: Message::Ack { .. }, .. });
        if effects.iter().any(is_ack) {
            self.for_each_group(|group, context| {
                group.step_no_quorum_fallback(no_quorum_fallback::Input::Asked, context);
            });
        }
    }

    /// Records that the IPVS table is programmed for holding VIPs without a lease. Ignores an outdated `epoch`.
    pub(super) fn handle_unleased_table_ready(&mut self, epoch: u64) {
        if let Some(tenure) =
            self.hold_state.unleased_tenure.as_mut().filter(|tenure| tenure.epoch == epoch)
        {
            tenure.table_ready = true;
        }
    }

    /// Publishes whether this node holds VIPs without a lease or prepares to. Notifies groups once the IPVS table is
    /// ready.
    pub(super) fn publish_unleased_tenure(&mut self) {
        let now = self.clock.now();
        match self.lease.status(now).phase {
            Some(Phase::Preparing { .. } | Phase::Holding) => {
                self.hold_state.unleased_tenure = None;
                return;
            }
            Some(Phase::Asking) | None => {}
        }
        let any_held = self.groups.iter().any(Group::is_held_without_lease);
        let needs_table = any_held || self.groups.iter().any(Group::is_probing_without_lease);
        if any_held != self.hold_state.is_holding {
            self.set_holding_vips(any_held);
            self.persist_promise_record(Mono(0), any_held);
        }
        let tenure = if needs_table {
            let new_tenure =
                UnleasedTenure { epoch: self.lease.status(now).voted_term, table_ready: false };
            let tenure = self.hold_state.unleased_tenure.get_or_insert(new_tenure);
            // A sticky holder still has the IPVS table from its lease.
            tenure.table_ready |= any_held;
            let UnleasedTenure { epoch, table_ready } = *tenure;
            if table_ready {
                self.for_each_group(|group, context| {
                    group.step_no_quorum_fallback(no_quorum_fallback::Input::Ready, context);
                });
            }
            if any_held { Tenure::Holding { epoch } } else { Tenure::Preparing { epoch } }
        } else {
            self.hold_state.unleased_tenure = None;
            Tenure::None
        };
        let was_modified = self.outputs.tenure_tx.send_if_modified(|published| {
            let changed = *published != tenure;
            *published = tenure;
            changed
        });
        if was_modified {
            self.publish_status();
        }
    }
}
