//! Lasting faults ("accidents"), and the service that a fleet must provide under them. The expectations are independent
//! of the product's own logic.

use std::collections::BTreeSet;

use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use crate::rng::Rng;
use crate::world::{MS, Time};

/// Number of client networks. Each has one VIP group of the default failover set, and a gateway.
pub(crate) const NETWORK_COUNT: usize = 2;

/// A fault that lasts until the scenario repairs it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Accident {
    Off {
        node: usize,
    },
    /// The node is disconnected from the management network.
    Isolated {
        node: usize,
    },
    NoCarrier {
        node: usize,
        network: usize,
    },
    /// The node is disconnected from a client network, but still has carrier.
    CutOff {
        node: usize,
        network: usize,
    },
    GatewayDown {
        network: usize,
    },
    /// A tracked program fails.
    Program {
        node: usize,
    },
    /// A tracked program fails that counts only for the first named failover set.
    SetProgram {
        node: usize,
    },
    Disk {
        node: usize,
        fault: DiskFault,
    },
    /// A firewall drops traffic to the node's gRPC port.
    TcpBlocked {
        node: usize,
    },
    /// A firewall drops traffic to the node's lease port.
    UdpBlocked {
        node: usize,
    },
    /// A firewall drops VRRP adverts to the node.
    AdvertsBlocked {
        node: usize,
    },
    /// Two nodes cannot reach each other on the management network.
    Apart {
        node: usize,
        other: usize,
    },
    /// The node can send but not receive on the first client network.
    Deaf {
        node: usize,
    },
    /// The node can receive but not send on the first client network.
    Mute {
        node: usize,
    },
    /// The first client network has split, and the node is in the part without the clients and the gateway.
    BeyondSplit {
        node: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskFault {
    /// Each write takes the given time.
    Slow(Time),
    /// Writes fail because the reserved space is used up.
    Full,
    /// Writes hang.
    Frozen,
}

/// The nodes that currently serve clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    /// The node that has the lease.
    pub(crate) holder: Option<usize>,
    /// For each network, the nodes that answer for its VIP.
    pub(crate) answering: [Vec<usize>; NETWORK_COUNT],
}

/// A director's rank, compared field by field. Greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ServingRank {
    reaches_any: bool,
    program_passes: bool,
    /// Number of client networks that the director reaches.
    networks: usize,
    can_write: bool,
}

/// A fleet's topology, `no_quorum` policy and current accidents. Directors have the lowest node indices.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) directors: usize,
    pub(crate) voters: usize,
    pub(crate) policy: Policy,
    pub(crate) accidents: BTreeSet<Accident>,
}

impl Site {
    /// Returns a random site: a pair, a pair with a witness, or three or five directors.
    pub(crate) fn random(rng: &mut Rng) -> Self {
        let (directors, voters) = [(2, 2), (2, 3), (2, 3), (3, 3), (5, 5)][rng.index(5)];
        let policy = [Policy::Strict, Policy::Strict, Policy::Sticky, Policy::Vrrp, Policy::Vrrp];
        Self { directors, voters, policy: policy[rng.index(5)], accidents: BTreeSet::new() }
    }

    /// Returns the site of the next step. Either some accidents are repaired, or one or two new ones hit the holder, a
    /// random node or all nodes.
    pub(crate) fn next_random_step(&self, rng: &mut Rng, holder: Option<usize>) -> Self {
        let mut next = self.clone();
        if !self.accidents.is_empty() && rng.chance_permille(350) {
            next.accidents.retain(|_| rng.chance_permille(300));
            return next;
        }
        for _ in 0..rng.in_range(1..3) {
            let nodes = match (rng.index(5), holder) {
                (0, _) => 0..self.voters,
                (1 | 2, Some(holder)) => holder..holder + 1,
                _ => {
                    let node = rng.index(self.voters);
                    node..node + 1
                }
            };
            let (kind, network, delay) =
                (rng.index(10), rng.index(NETWORK_COUNT), rng.in_range(100..1500));
            for node in nodes {
                next.add_accident(match kind {
                    0 | 1 => Accident::Off { node },
                    2 => Accident::Isolated { node },
                    3 => Accident::NoCarrier { node, network },
                    4 => Accident::CutOff { node, network },
                    5 => Accident::GatewayDown { network },
                    6 => Accident::Program { node },
                    7 => Accident::Disk { node, fault: DiskFault::Slow(delay * MS) },
                    8 => Accident::Disk { node, fault: DiskFault::Full },
                    _ => Accident::Disk { node, fault: DiskFault::Frozen },
                });
            }
        }
        next
    }

    /// Adds an accident unless the fleet could not diagnose the combination. A director can be identified as cut off
    /// only if the gateway answers the other directors.
    fn add_accident(&mut self, new: Accident) {
        let network = |accident: Accident| match accident {
            Accident::CutOff { network, .. } => Some((network, true)),
            Accident::NoCarrier { network, .. } | Accident::GatewayDown { network } => {
                Some((network, false))
            }
            Accident::Off { .. }
            | Accident::Isolated { .. }
            | Accident::Program { .. }
            | Accident::SetProgram { .. }
            | Accident::Disk { .. }
            | Accident::TcpBlocked { .. }
            | Accident::UdpBlocked { .. }
            | Accident::AdvertsBlocked { .. }
            | Accident::Apart { .. }
            | Accident::Deaf { .. }
            | Accident::BeyondSplit { .. }
            | Accident::Mute { .. } => None,
        };
        let masks_new = |old: &Accident| {
            network(*old)
                .zip(network(new))
                .is_some_and(|(old, new)| old.0 == new.0 && (old.1 || new.1))
        };
        let second_disk =
            matches!(new, Accident::Disk { node, .. } if self.disk_fault(node).is_some());
        if !second_disk && !self.accidents.iter().any(masks_new) {
            self.accidents.insert(new);
        }
    }

    pub(crate) fn has_accident(&self, accident: Accident) -> bool {
        self.accidents.contains(&accident)
    }

    pub(crate) fn disk_fault(&self, target: usize) -> Option<DiskFault> {
        self.accidents.iter().find_map(|accident| {
            let Accident::Disk { node, fault } = *accident else { return None };
            (node == target).then_some(fault)
        })
    }

    pub(crate) fn can_write(&self, node: usize) -> bool {
        !matches!(self.disk_fault(node), Some(DiskFault::Full | DiskFault::Frozen))
    }

    /// Whether the node is running and connected to the management network.
    pub(crate) fn is_on_management_network(&self, node: usize) -> bool {
        !self.has_accident(Accident::Off { node })
            && !self.has_accident(Accident::Isolated { node })
    }

    pub(crate) fn has_carrier(&self, node: usize, network: usize) -> bool {
        node < self.directors && !self.has_accident(Accident::NoCarrier { node, network })
    }

    pub(crate) fn can_send(&self, node: usize, network: usize) -> bool {
        self.is_on_client_network(node, network)
            && (network > 0 || !self.has_accident(Accident::Mute { node }))
    }

    pub(crate) fn can_receive(&self, node: usize, network: usize) -> bool {
        self.is_on_client_network(node, network)
            && (network > 0 || !self.has_accident(Accident::Deaf { node }))
    }

    pub(crate) fn is_beyond_split(&self, node: usize, network: usize) -> bool {
        network == 0 && self.has_accident(Accident::BeyondSplit { node })
    }

    pub(crate) fn is_same_side(&self, one: usize, other: usize, network: usize) -> bool {
        self.is_beyond_split(one, network) == self.is_beyond_split(other, network)
    }

    /// Whether frames from one director arrive at another.
    pub(crate) fn delivers(&self, from: usize, to: usize, network: usize) -> bool {
        self.can_send(from, network)
            && self.can_receive(to, network)
            && self.is_same_side(from, to, network)
    }

    pub(crate) fn hears_clients(&self, node: usize, network: usize) -> bool {
        self.can_receive(node, network) && !self.is_beyond_split(node, network)
    }

    pub(crate) fn reaches_clients(&self, node: usize, network: usize) -> bool {
        self.can_send(node, network) && self.hears_clients(node, network)
    }

    fn is_on_client_network(&self, node: usize, network: usize) -> bool {
        self.has_carrier(node, network)
            && !self.has_accident(Accident::Off { node })
            && !self.has_accident(Accident::CutOff { node, network })
    }

    pub(crate) fn reaches_gateway(&self, node: usize, network: usize) -> bool {
        self.reaches_clients(node, network) && !self.has_accident(Accident::GatewayDown { network })
    }

    fn serving_rank(&self, node: usize) -> ServingRank {
        let networks = (0..NETWORK_COUNT).filter(|it| self.reaches_clients(node, *it)).count();
        ServingRank {
            reaches_any: networks > 0,
            program_passes: !self.has_accident(Accident::Program { node }),
            networks,
            can_write: self.can_write(node),
        }
    }

    /// Returns the components of `serving_rank` that affect clients.
    fn client_visible_rank(&self, node: usize) -> (bool, bool, usize) {
        let ServingRank { reaches_any, program_passes, networks, .. } = self.serving_rank(node);
        (reaches_any, program_passes, networks)
    }

    pub(crate) fn is_majority(&self, predicate: impl Fn(usize) -> bool) -> bool {
        (0..self.voters).filter(|node| predicate(*node)).count() > self.voters / 2
    }

    /// Returns an error message if `current` is less available than the accidents allow. `before` is the service before
    /// the latest accidents.
    pub(crate) fn find_availability_violation(
        &self,
        before: &Service,
        current: &Service,
    ) -> Option<String> {
        if let Some(nodes) = current.answering.iter().find(|nodes| nodes.len() > 1) {
            return Some(format!("nodes {nodes:?} answer for one VIP"));
        }
        let can_vote = |node| self.is_on_management_network(node) && self.can_write(node);
        let electable =
            (0..self.directors).filter(|node| can_vote(*node) && self.is_majority(can_vote));
        let best = electable
            .max_by_key(|node| self.serving_rank(*node))
            .filter(|it| self.serving_rank(*it).reaches_any);
        if let Some(best) = best {
            let holder_is_best = current
                .holder
                .is_some_and(|holder| self.serving_rank(holder) >= self.serving_rank(best));
            // A director that cannot be elected may have preempted the best electable director.
            let serves = |node: &usize| current.answering.iter().flatten().any(|it| it == node);
            let preempted = self.policy == Policy::Vrrp
                && (0..self.directors).filter(serves).any(|it| {
                    !can_vote(it) && self.client_visible_rank(it) >= self.client_visible_rank(best)
                });
            return (!holder_is_best && !preempted)
                .then(|| format!("node {best} would serve better"));
        }
        // A lease needs no disk.
        let can_renew = |node: &usize| {
            self.is_on_management_network(*node)
                && self.is_majority(|it| self.is_on_management_network(it))
        };
        let surviving_holder =
            before.holder.filter(can_renew).filter(|holder| self.serving_rank(*holder).reaches_any);
        // Under a lease all groups stay together, so no group is left with a director that ranks below the holder.
        let is_outranked = |node: usize| {
            current.holder.is_some_and(|holder| {
                self.client_visible_rank(holder) > self.client_visible_rank(node)
            })
        };
        let must_be_served = |network: &usize| match (surviving_holder, self.policy) {
            (Some(holder), _) => self.reaches_clients(holder, *network),
            (None, Policy::Strict) => false,
            (None, Policy::Sticky) => {
                before.answering[*network].iter().any(|it| self.reaches_clients(*it, *network))
            }
            (None, Policy::Vrrp) => (0..self.directors)
                .any(|it| self.reaches_clients(it, *network) && !is_outranked(it)),
        };
        let unserved = (0..NETWORK_COUNT)
            .filter(must_be_served)
            .find(|network| current.answering[*network].is_empty());
        unserved.map(|network| format!("network {network} could be served"))
    }
}
