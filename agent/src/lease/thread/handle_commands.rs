//! Handles the commands that the rest of the agent sends to the lease thread.

use lvsmesh_core::lease;
use lvsmesh_core::vip_engine::{Group, Input};

use super::state::LeaseThread;
use crate::lease::commands::{LeaseCommand, WithoutQuorum};

impl LeaseThread {
    pub(super) fn handle_command(&mut self, command: LeaseCommand) {
        match command {
            LeaseCommand::Input(input) => {
                if let lease::Input::Voters(voters) = &input {
                    self.fleet.voters.clone_from(voters);
                    self.send_voters_to_guard();
                }
                self.step(Input::Lease(input));
            }
            LeaseCommand::WithoutQuorum(WithoutQuorum { policy, rank, directors }) => {
                self.step(Input::NoQuorumPolicy { policy, rank, other_directors: directors });
            }
            LeaseCommand::Down(groups) => self.step(Input::DownGroups(groups)),
            LeaseCommand::Vips(vips) => self.set_desired_vips(vips),
            LeaseCommand::VipsWithHandBacks(vips, requests) => {
                self.fleet.hand_backs.extend(requests);
                self.set_desired_vips(vips);
            }
            LeaseCommand::TrialVips(addresses) => self.fleet.trial_vips = addresses,
            LeaseCommand::Probe => {
                if let Some(probe) = self.transport.authenticator.write_probe() {
                    for voter in &self.fleet.voters {
                        self.send_datagram(*voter, &probe);
                    }
                }
            }
            LeaseCommand::Spares { own_incarnation, spares } => {
                self.set_spares(own_incarnation, spares);
            }
            LeaseCommand::PathProbes(probes) => self.send_path_probes(&probes),
            LeaseCommand::Report(to, report) => {
                if let Some(datagram) = self.transport.authenticator.write_report(&report) {
                    self.send_datagram(to, &datagram);
                }
            }
            LeaseCommand::Received(groups, since) => {
                self.step(Input::FramesReceived(groups, since));
            }
            LeaseCommand::LocalVrrpDaemon(is_running) => {
                self.step(Input::LocalVrrpDaemon(is_running));
            }
            LeaseCommand::FoundGroups(groups) => self.step(Input::FoundGroups(groups)),
            LeaseCommand::RoutesInstalled(groups) => self.step(Input::RoutesInstalled(groups)),
            LeaseCommand::OtherMaster => self.step(Input::OtherMaster),
            LeaseCommand::SegmentRepaired(groups) => self.step(Input::SegmentRepaired(groups)),
            LeaseCommand::LinkMoved(interface) => {
                self.is_interface_poll_due |=
                    self.groups.values().any(|it| it.vip.interface == interface);
                self.step(Input::LinkMoved(interface));
            }
            LeaseCommand::Opened => self.handle_opened_groups(),
            LeaseCommand::InterfacesPolled => self.handle_polled_interfaces(),
            LeaseCommand::Peers(peers) => {
                self.transport.member_lease_addresses = peers;
                self.send_voters_to_guard();
            }
            LeaseCommand::Gate { ifindex, outcome } => {
                let guard = self.kernel.guard.as_ref();
                self.kernel.egress_filter.handle_attach_result(ifindex, outcome, guard);
                self.for_each_group(|group, context| group.on_filter_attached(ifindex, context));
                let guard = self.kernel.guard.as_ref();
                self.kernel.egress_filter.report_protection_to_guard(ifindex, guard);
                self.outputs.is_status_outdated = true;
            }
            LeaseCommand::Keys(keys) => self.set_keys(&keys),
            LeaseCommand::Members(members) => self.step(Input::MemberAddresses(members)),
            LeaseCommand::Directors(directors) => {
                self.fleet.director_addresses = directors;
                self.for_each_group(|group, context| group.register_priority_zero_adverts(context));
                self.outputs.is_status_outdated = true;
            }
            LeaseCommand::Refresh => {
                self.timers.next_periodic_check_at = self.clock.now();
                self.step(Input::AddressRemoved);
            }
            // Each of this thread's own additions would cause a poll. The periodic one finds those of other programs.
            LeaseCommand::AddressAdded if self.engine.groups().any(Group::is_partly_claimed) => {}
            LeaseCommand::AddressAdded => self.is_interface_poll_due = true,
            LeaseCommand::PeerSenders(senders) => self.step(Input::PeerSenders(senders)),
            LeaseCommand::OwnMacs(macs) => self.step(Input::OwnMacs(macs)),
            LeaseCommand::NamedSets(configs) => self.step(Input::NamedSets(configs)),
            LeaseCommand::Revision(revision) => self.named_sets.pending_revision = Some(revision),
            LeaseCommand::SetPostures(postures) => {
                for (set, posture) in postures {
                    self.step(Input::Posture(set, posture));
                }
            }
            LeaseCommand::SetTableReady { set, epoch } => {
                self.step(Input::TableReady { set, epoch });
            }
            LeaseCommand::MoveSet { set, to, reply } => self.begin_move(set, to, reply),
            LeaseCommand::Stop => {
                if self.timers.stopping_since.is_none() {
                    self.timers.stopping_since = Some(self.clock.now());
                    self.step(Input::Stop);
                }
            }
        }
    }
}
