//! Accidents that last, and what a fleet owes its clients under them. The expectations use none of the product's rules.

use std::collections::BTreeSet;

use lvsmesh_core::vrrp::no_quorum_fallback::Policy;

use crate::rng::Rng;
use crate::world::{MS, Time};

/// Client networks. Each has one VIP group and a gateway.
pub(crate) const NETWORKS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Accident {
    Off {
        node: usize,
    },
    /// From the management network.
    Isolated {
        node: usize,
    },
    NoCarrier {
        node: usize,
        network: usize,
    },
    /// From a client network, behind a live carrier.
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
    Disk {
        node: usize,
        fault: DiskFault,
    },
    /// A firewall drops what arrives at its gRPC port.
    TcpBlocked {
        node: usize,
    },
    /// The same for its lease port.
    UdpBlocked {
        node: usize,
    },
    /// The same for VRRP adverts.
    AdvertsBlocked {
        node: usize,
    },
    /// Two nodes cannot reach each other on the management network.
    Apart {
        node: usize,
        other: usize,
    },
    /// It sends on the first client network, but receives nothing.
    Deaf {
        node: usize,
    },
    /// The reverse.
    Mute {
        node: usize,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DiskFault {
    /// Each write takes so long.
    Slow(Time),
    /// Writes fail: the reserve is used up.
    Full,
    /// Writes hang.
    Frozen,
}

/// Who answers the clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    /// Who has the lease.
    pub(crate) holder: Option<usize>,
    /// By network.
    pub(crate) answering: [Vec<usize>; NETWORKS],
}

/// The machines and what is wrong with them. Directors come first.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) directors: usize,
    pub(crate) voters: usize,
    pub(crate) policy: Policy,
    pub(crate) accidents: BTreeSet<Accident>,
}

impl Site {
    /// A pair, a pair with a witness, or three or five directors.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let (directors, voters) = [(2, 2), (2, 3), (2, 3), (3, 3), (5, 5)][rng.index(5)];
        let policy = [Policy::Strict, Policy::Strict, Policy::Sticky, Policy::Vrrp, Policy::Vrrp];
        Self { directors, voters, policy: policy[rng.index(5)], accidents: BTreeSet::new() }
    }

    /// What is wrong next: some accidents are repaired, or one or two more happen, to the holder, another machine or all.
    pub(crate) fn next(&self, rng: &mut Rng, holder: Option<usize>) -> Self {
        let mut next = self.clone();
        if !self.accidents.is_empty() && rng.permille(350) {
            next.accidents.retain(|_| rng.permille(300));
            return next;
        }
        for _ in 0..rng.of(1..3) {
            let nodes = match (rng.index(5), holder) {
                (0, _) => 0..self.voters,
                (1 | 2, Some(holder)) => holder..holder + 1,
                _ => {
                    let node = rng.index(self.voters);
                    node..node + 1
                }
            };
            let (kind, network, delay) = (rng.index(10), rng.index(NETWORKS), rng.of(100..1500));
            for node in nodes {
                next.add(match kind {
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

    /// Leaves out what nobody could tell apart: a director is known to be cut off only if the gateway answers the others.
    fn add(&mut self, new: Accident) {
        let network = |accident: Accident| match accident {
            Accident::CutOff { network, .. } => Some((network, true)),
            Accident::NoCarrier { network, .. } | Accident::GatewayDown { network } => {
                Some((network, false))
            }
            Accident::Off { .. }
            | Accident::Isolated { .. }
            | Accident::Program { .. }
            | Accident::Disk { .. }
            | Accident::TcpBlocked { .. }
            | Accident::UdpBlocked { .. }
            | Accident::AdvertsBlocked { .. }
            | Accident::Apart { .. }
            | Accident::Deaf { .. }
            | Accident::Mute { .. } => None,
        };
        let hides = |old: &Accident| {
            network(*old)
                .zip(network(new))
                .is_some_and(|(old, new)| old.0 == new.0 && (old.1 || new.1))
        };
        let second_disk = matches!(new, Accident::Disk { node, .. } if self.disk(node).is_some());
        if !second_disk && !self.accidents.iter().any(hides) {
            self.accidents.insert(new);
        }
    }

    pub(crate) fn has(&self, accident: Accident) -> bool {
        self.accidents.contains(&accident)
    }

    pub(crate) fn disk(&self, of: usize) -> Option<DiskFault> {
        self.accidents.iter().find_map(|accident| {
            let Accident::Disk { node, fault } = *accident else { return None };
            (node == of).then_some(fault)
        })
    }

    pub(crate) fn writes(&self, node: usize) -> bool {
        !matches!(self.disk(node), Some(DiskFault::Full | DiskFault::Frozen))
    }

    /// Whether it runs, and is on the management network.
    pub(crate) fn is_managed(&self, node: usize) -> bool {
        !self.has(Accident::Off { node }) && !self.has(Accident::Isolated { node })
    }

    pub(crate) fn has_carrier(&self, node: usize, network: usize) -> bool {
        node < self.directors && !self.has(Accident::NoCarrier { node, network })
    }

    pub(crate) fn sends(&self, node: usize, network: usize) -> bool {
        self.is_attached(node, network) && (network > 0 || !self.has(Accident::Mute { node }))
    }

    pub(crate) fn receives(&self, node: usize, network: usize) -> bool {
        self.is_attached(node, network) && (network > 0 || !self.has(Accident::Deaf { node }))
    }

    pub(crate) fn reaches_clients(&self, node: usize, network: usize) -> bool {
        self.sends(node, network) && self.receives(node, network)
    }

    fn is_attached(&self, node: usize, network: usize) -> bool {
        self.has_carrier(node, network)
            && !self.has(Accident::Off { node })
            && !self.has(Accident::CutOff { node, network })
    }

    pub(crate) fn reaches_gateway(&self, node: usize, network: usize) -> bool {
        self.reaches_clients(node, network) && !self.has(Accident::GatewayDown { network })
    }

    /// How well a director would serve. Greater is better.
    fn merit(&self, node: usize) -> (bool, bool, usize, bool) {
        let networks = (0..NETWORKS).filter(|it| self.reaches_clients(node, *it)).count();
        (networks > 0, !self.has(Accident::Program { node }), networks, self.writes(node))
    }

    /// The part of its merit that clients notice.
    fn quality(&self, node: usize) -> (bool, bool, usize) {
        let (any, programs, networks, _) = self.merit(node);
        (any, programs, networks)
    }

    pub(crate) fn is_majority(&self, counts: impl Fn(usize) -> bool) -> bool {
        (0..self.voters).filter(|node| counts(*node)).count() > self.voters / 2
    }

    /// What the service lacks, given how it was before the last accidents.
    pub(crate) fn shortfall(&self, before: &Service, now: &Service) -> Option<String> {
        if let Some(all) = now.answering.iter().find(|all| all.len() > 1) {
            return Some(format!("nodes {all:?} answer for one VIP"));
        }
        let votes = |node| self.is_managed(node) && self.writes(node);
        let electable = (0..self.directors).filter(|node| votes(*node) && self.is_majority(votes));
        let best = electable.max_by_key(|node| self.merit(*node)).filter(|it| self.merit(*it).0);
        if let Some(best) = best {
            let good = now.holder.is_some_and(|holder| self.merit(holder) >= self.merit(best));
            // A director that cannot be elected may have preempted it.
            let serves = |node: &usize| now.answering.iter().flatten().any(|it| it == node);
            let preempted = self.policy == Policy::Vrrp
                && (0..self.directors)
                    .filter(serves)
                    .any(|it| !votes(it) && self.quality(it) >= self.quality(best));
            return (!good && !preempted).then(|| format!("node {best} would serve better"));
        }
        // A lease needs no disk.
        let renewed =
            |node: &usize| self.is_managed(*node) && self.is_majority(|it| self.is_managed(it));
        let kept = before.holder.filter(renewed).filter(|holder| self.merit(*holder).0);
        // Under a lease the groups stay together, so none is left with a director that is worse than the holder.
        let outranked = |node: usize| {
            now.holder.is_some_and(|holder| self.quality(holder) > self.quality(node))
        };
        let owed = |network: &usize| match (kept, self.policy) {
            (Some(holder), _) => self.reaches_clients(holder, *network),
            (None, Policy::Strict) => false,
            (None, Policy::Sticky) => {
                before.answering[*network].iter().any(|it| self.reaches_clients(*it, *network))
            }
            (None, Policy::Vrrp) => {
                (0..self.directors).any(|it| self.reaches_clients(it, *network) && !outranked(it))
            }
        };
        let dark = (0..NETWORKS).filter(owed).find(|network| now.answering[*network].is_empty());
        dark.map(|network| format!("network {network} could be served"))
    }
}
