//! Carries out the orders of the rest of the agent.

use lvsmesh_core::lease::Input;
use lvsmesh_core::vrrp::no_quorum_fallback::Input as FallbackInput;

use super::state::Thread;
use crate::lease::commands::Order;
use crate::lease::vip_group::Group;

impl Thread {
    pub(super) fn obey(&mut self, order: Order) {
        match order {
            Order::Input(Input::Standing(standing)) => {
                self.fleet.standing = standing;
                self.prefer();
                self.tell_groups();
            }
            Order::Input(Input::TableReady { epoch }) => {
                self.table_ready_without_lease(epoch);
                self.step(Input::TableReady { epoch });
            }
            Order::Input(Input::LeaderHeard) => {
                self.step(Input::LeaderHeard);
                self.leader_heard();
            }
            Order::Input(Input::Voters(voters)) => {
                self.fleet.voters.clone_from(&voters);
                self.introduce_voters();
                self.step(Input::Voters(voters));
                self.tell_groups();
            }
            Order::Input(input) => self.step(input),
            Order::WithoutQuorum(order) => self.allow(order),
            Order::Down(groups) => {
                self.fleet.terms.down = groups;
                self.tell_groups();
            }
            Order::Vips(vips) => self.take_vips(vips),
            Order::Probe => {
                let others = self.fleet.voters.iter().filter_map(|id| self.wire.peers.get(id));
                for (address, probe) in others.zip(self.wire.seal.probe().iter().cycle()) {
                    // The other end reports that it is missing.
                    let _sent = self.wire.socket.send_to(probe, address);
                }
            }
            Order::Report(to, report) => {
                if let Some((address, datagram)) =
                    self.wire.peers.get(&to).zip(self.wire.seal.write_report(&report))
                {
                    let _sent = self.wire.socket.send_to(&datagram, address);
                }
            }
            Order::Posture(posture) => {
                self.fleet.terms.posture = posture;
                self.tell_groups();
                self.publish();
            }
            Order::Received(groups, since) => self.with_groups(|group, tools| {
                if groups.contains(&group.vip.name) {
                    group.step_fallback(FallbackInput::Received(since), tools);
                }
            }),
            Order::OtherMaster => {
                self.with_groups(|group, tools| group.note_other_master(tools.clock.now()));
                self.publish();
            }
            Order::Opened => self.take_opened(),
            Order::InterfacesPolled => self.take_polled(),
            Order::Peers(peers) => {
                self.wire.peers = peers;
                self.introduce_voters();
            }
            Order::Gate { ifindex, outcome } => {
                self.kernel.gates.prepared(ifindex, outcome, self.kernel.guard.as_ref());
                self.with_groups(|group, tools| group.rearm(ifindex, tools));
                self.kernel.gates.vouch(ifindex, self.kernel.guard.as_ref());
                self.publish();
            }
            Order::Keys(keys) => self.take_keys(&keys),
            Order::Members(members) => self.fleet.members = members,
            Order::Directors(directors) => {
                for group in &mut self.groups {
                    group.address(&directors, self.kernel.guard.as_ref());
                }
                self.fleet.directors = directors;
                self.publish();
            }
            Order::Refresh => {
                self.pace.look_at = self.clock.now();
                let now = self.clock.now();
                for group in &mut self.groups {
                    group.reassert(now);
                }
            }
            Order::Stop => {
                if self.pace.stopping.is_none() {
                    self.pace.stopping = Some(self.clock.now());
                    self.step(Input::Abdicate { successor: None });
                    self.with_groups(Group::resign);
                    self.tell_groups();
                }
            }
        }
    }

    /// Tells the guard where the voters are, whom it would have to free.
    fn introduce_voters(&self) {
        let Some(guard) = &self.kernel.guard else { return };
        let voters = self.wire.peers.iter().filter(|(id, _)| self.fleet.voters.contains(id));
        guard.peers(voters.map(|(_, address)| *address).collect());
    }
}
