//! Handles the commands that the rest of the agent sends to the lease thread.

use lvsmesh_core::lease::Input;
use lvsmesh_core::vrrp::no_quorum_fallback::Input as FallbackInput;

use super::state::LeaseThread;
use crate::lease::commands::LeaseCommand;
use crate::lease::vip_group::Group;

impl LeaseThread {
    pub(super) fn handle_command(&mut self, command: LeaseCommand) {
        match command {
            LeaseCommand::Input(Input::Standing(standing)) => {
                self.fleet.reported_eligibility_and_rank = standing;
                self.update_election_rank();
                self.update_fallback_config();
            }
            LeaseCommand::Input(Input::TableReady { epoch }) => {
                self.handle_unleased_table_ready(epoch);
                self.step_lease(Input::TableReady { epoch });
            }
            LeaseCommand::Input(Input::LeaderHeard) => {
                self.step_lease(Input::LeaderHeard);
                self.notify_groups_of_quorum();
            }
            LeaseCommand::Input(Input::Voters(voters)) => {
                self.fleet.voters.clone_from(&voters);
                self.send_voters_to_guard();
                self.step_lease(Input::Voters(voters));
                self.update_fallback_config();
            }
            LeaseCommand::Input(input) => self.step_lease(input),
            LeaseCommand::WithoutQuorum(command) => self.set_no_quorum_policy(command),
            LeaseCommand::Down(groups) => {
                self.fleet.fallback_config.down_groups = groups;
                self.update_fallback_config();
            }
            LeaseCommand::Vips(vips) => self.set_desired_vips(vips),
            LeaseCommand::Probe => {
                let others = self
                    .fleet
                    .voters
                    .iter()
                    .filter_map(|id| self.transport.member_lease_addresses.get(id));
                for (address, probe) in
                    others.zip(self.transport.authenticator.write_probe().iter().cycle())
                {
                    // Ignore send errors: the recipient reports missing probes.
                    let _sent = self.transport.socket.send_to(probe, address);
                }
            }
            LeaseCommand::Report(to, report) => {
                if let Some((address, datagram)) = self
                    .transport
                    .member_lease_addresses
                    .get(&to)
                    .zip(self.transport.authenticator.write_report(&report))
                {
                    let _sent = self.transport.socket.send_to(&datagram, address);
                }
            }
            LeaseCommand::Posture(posture) => {
                self.fleet.fallback_config.failover_directives = posture;
                self.update_fallback_config();
                self.publish_status();
            }
            LeaseCommand::Received(groups, since) => self.for_each_group(|group, context| {
                if groups.contains(&group.vip.name) {
                    group.step_no_quorum_fallback(FallbackInput::Received(since), context);
                }
            }),
            LeaseCommand::OtherMaster => {
                self.for_each_group(|group, context| {
                    group.record_other_master(context.clock.now());
                });
                self.publish_status();
            }
            LeaseCommand::Opened => self.handle_opened_groups(),
            LeaseCommand::InterfacesPolled => self.handle_polled_interfaces(),
            LeaseCommand::Peers(peers) => {
                self.transport.member_lease_addresses = peers;
                self.send_voters_to_guard();
            }
            LeaseCommand::Gate { ifindex, outcome } => {
                self.kernel.egress_filter.handle_attach_result(
                    ifindex,
                    outcome,
                    self.kernel.guard.as_ref(),
                );
                self.for_each_group(|group, context| {
                    group.register_in_filter_if_claimed(ifindex, context);
                });
                self.kernel
                    .egress_filter
                    .report_protection_to_guard(ifindex, self.kernel.guard.as_ref());
                self.publish_status();
            }
            LeaseCommand::Keys(keys) => self.set_keys(&keys),
            LeaseCommand::Members(members) => self.fleet.member_addresses = members,
            LeaseCommand::Directors(directors) => {
                for group in &mut self.groups {
                    group.update_advert_destinations(&directors, self.kernel.guard.as_ref());
                }
                self.fleet.director_addresses = directors;
                self.publish_status();
            }
            LeaseCommand::Refresh => {
                self.timers.next_periodic_check_at = self.clock.now();
                let now = self.clock.now();
                for group in &mut self.groups {
                    group.reassert_claim(now);
                }
            }
            LeaseCommand::Stop => {
                if self.timers.stopping_since.is_none() {
                    self.timers.stopping_since = Some(self.clock.now());
                    self.step_lease(Input::Abdicate { successor: None });
                    self.for_each_group(Group::release_unleased_on_shutdown);
                    self.update_fallback_config();
                }
            }
        }
    }

    /// Sends the voters' lease addresses to the guard, which needs them for its RELINQUISH.
    fn send_voters_to_guard(&self) {
        let Some(guard) = &self.kernel.guard else { return };
        let voters = self
            .transport
            .member_lease_addresses
            .iter()
            .filter(|(id, _)| self.fleet.voters.contains(id));
        guard.set_voter_addresses(voters.map(|(_, address)| *address).collect());
    }
}
