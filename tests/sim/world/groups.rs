//! The VIP groups of a run, their changes, and how an agent sets them up.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::Range;

use lvsmesh_core::model::{Attach, NodeId, Vip};
use lvsmesh_core::vip_engine::{GroupId, Input, Link, LocalAddresses};

use super::sets::network_of;
use super::{Event, MS, World};
use crate::fleet;
use crate::rng::Rng;
use crate::site::NETWORK_COUNT;

/// Returns all addresses that a group can have. It always has the first.
pub(super) fn possible_addresses(group: usize) -> [IpAddr; 3] {
    let (network, index) =
        (u8::try_from(network_of(group)).unwrap(), u8::try_from(group / NETWORK_COUNT).unwrap());
    let ipv6 = Ipv6Addr::new(0xfd00, network.into(), 0, 0, 0, 0, 1, index.into());
    [
        Ipv4Addr::new(10, 1, network, 100 + index).into(),
        Ipv4Addr::new(10, 1, network, 200 + index).into(),
        ipv6.into(),
    ]
}

/// Returns a VIP group with one address, as a member of the default failover set.
pub(super) fn vip_group(group: usize) -> Vip {
    let (interface, vrid) =
        (format!("eth{}", network_of(group)), 51 + u8::try_from(group / NETWORK_COUNT).unwrap());
    Vip {
        attach: Attach::Address,
        ..Vip::new(&group.to_string(), &interface, vrid, possible_addresses(group)[..1].into())
    }
}

/// Gives a group a random kind of `attach`, and one to three addresses of both families.
pub(super) fn randomize(vip: &mut Vip, group: usize, rng: &mut Rng) {
    let [first, others @ ..] = possible_addresses(group);
    vip.attach = if rng.chance_permille(500) { Attach::Address } else { Attach::Responder };
    vip.addresses = [first]
        .into_iter()
        .chain(others.into_iter().filter(|_| rng.chance_permille(500)))
        .collect();
    vip.excluded = vip.addresses.iter().filter(|address| address.is_ipv6()).count();
}

impl World {
    pub(super) fn groups(&self) -> Range<usize> {
        0..self.segments.vips.len()
    }

    pub(super) fn create_random_groups(&mut self, count: usize) {
        self.segments.vips = (0..count).map(vip_group).collect();
        self.segments
            .vips
            .iter_mut()
            .enumerate()
            .for_each(|(group, vip)| randomize(vip, group, &mut self.rng));
    }

    /// Changes a group of the default set.
    pub(super) fn change_random_group(&mut self) {
        let group = self.rng.index(NETWORK_COUNT);
        randomize(&mut self.segments.vips[group], group, &mut self.rng);
        self.trace_event(0, || {
            format!("group {group} changes to {:?}", self.segments.vips[group].addresses)
        });
        self.install_groups_soon();
    }

    /// Has each director apply the changed groups, at another time.
    pub(super) fn install_groups_soon(&mut self) {
        for node in 0..self.segments.directors {
            let (at, incarnation) =
                (self.now + self.rng.in_range(0..300 * MS), self.machines[node].incarnation);
            self.schedule(at, Event::InstallGroups { node, incarnation });
        }
    }

    /// Configures the engine of an agent that has just started.
    pub(super) fn configure_groups(&mut self, node: usize) {
        if self.groups().is_empty() {
            return;
        }
        self.send_directors(node, 0..self.segments.directors);
        self.configure_named_sets(node);
        if node < self.segments.directors {
            self.install_groups(node);
        }
    }

    /// Tells a node which directors the fleet has.
    pub(super) fn send_directors(&mut self, node: usize, directors: Range<usize>) {
        let other_directors =
            directors.clone().filter(|it| *it != node).map(|it| NodeId(it as u64 + 1)).collect();
        let (policy, rank) = (self.segments.policy, u8::try_from(node).unwrap());
        self.queue_engine_input(
            node,
            Input::MemberAddresses(directors.map(fleet::node_address).collect()),
        );
        if !self.segments.follows_state {
            self.queue_engine_input(node, Input::NoQuorumPolicy { policy, rank, other_directors });
        }
    }

    /// Passes the changed groups and the other programs' addresses to the engine. It is repeated every second, like
    /// the agent's poll, until the previous run's addresses are gone.
    pub(super) fn install_groups(&mut self, node: usize) {
        let usable: Vec<bool> =
            (0..NETWORK_COUNT).map(|network| self.take_interface(node, network)).collect();
        let (machine, mut inputs, mut local) =
            (&mut self.machines[node], Vec::new(), LocalAddresses::new());
        let agent = machine.agent.as_mut().expect("it runs");
        for (group, vip) in self.segments.vips.iter().enumerate() {
            let others =
                vip.addresses.iter().filter(|it| machine.kernel.permanent_addresses.contains(it));
            local.extend(others.map(|address| (vip.interface.clone(), *address)));
            let link = usable[network_of(group)].then(|| Link {
                ifindex: u32::try_from(network_of(group)).unwrap(),
                advert_source: fleet::node_address(node),
                is_numbered: true,
                has_arbiters: self.segments.has_gateway,
            });
            if agent.installed_groups.insert(group, (vip.clone(), link))
                != Some((vip.clone(), link))
            {
                inputs.push(Input::SetGroup {
                    id: GroupId(group),
                    vip: Box::new(vip.clone()),
                    link,
                });
            }
        }
        let incarnation = machine.incarnation;
        [Input::LocalAddresses(local)]
            .into_iter()
            .chain(inputs)
            .for_each(|input| self.queue_engine_input(node, input));
        if usable.contains(&false) {
            self.schedule(self.now + 1_000 * MS, Event::InstallGroups { node, incarnation });
        }
    }

    /// Performs the cleanup that the product plans for an interface, and then replaces the egress filter there. Returns
    /// whether the agent uses the interface.
    fn take_interface(&mut self, node: usize, network: usize) -> bool {
        let (local, machine) = (self.local_time(node), &mut self.machines[node]);
        let (agent, kernel) = (machine.agent.as_ref().expect("it runs"), &mut machine.kernel);
        let is_on_network = |group: usize| network_of(group) == network;
        if agent.installed_groups.get(&network).is_some_and(|(_, link)| link.is_some()) {
            return true;
        }
        if agent.previous_run.may_have_left_vips(local) {
            let vips: Vec<IpAddr> =
                self.segments.vips.iter().flat_map(|vip| vip.addresses.clone()).collect();
            let cleanup = agent.previous_run.cleanup(&kernel.list(self.now, is_on_network), &vips);
            kernel.addresses.retain(|address, _| !cleanup.remove.contains(address));
            if cleanup.wait_for.is_some() {
                return false;
            }
        }
        kernel.unblock(is_on_network);
        kernel.filter.retain(|group, _| !is_on_network(*group));
        true
    }

    /// Removes the addresses that a changed group no longer puts on its interface.
    pub(super) fn remove_unwanted_addresses(&mut self, node: usize, group: usize, vip: &Vip) {
        let is_wanted =
            |address: &IpAddr| vip.attach == Attach::Address && vip.addresses.contains(address);
        self.machines[node]
            .kernel
            .addresses
            .retain(|address, it| it.group != group || is_wanted(address));
    }
}
