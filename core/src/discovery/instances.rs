//! Reduces a registry's instances to one real server for each address and port.
//!
//! A registry may list an address more than once, such as a dead machine beside its replacement. The healthiest
//! instance decides the server's state and weight, and among equals the first.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::Targets;
use crate::model::RealServer;

/// The health that a registry reports for an instance, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceHealth {
    /// In maintenance mode, and another check fails.
    FailingInMaintenance,
    Failing,
    InMaintenance,
    /// Serving, but with a warning or while it terminates.
    Degraded,
    Healthy,
}

/// The deciding instance of each address and port.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Instances(BTreeMap<SocketAddr, (RealServer, InstanceHealth)>);

impl Instances {
    /// Collects the servers of a source that reports no health.
    pub fn healthy(servers: impl IntoIterator<Item = RealServer>) -> Self {
        servers.into_iter().map(|server| (server, InstanceHealth::Healthy)).collect()
    }

    pub fn add(&mut self, server: RealServer, health: InstanceHealth) {
        let best = self.0.entry(server.socket_addr()).or_insert((server, health));
        if health > best.1 {
            *best = (server, health);
        }
    }

    /// Removes the addresses that `other` has.
    pub fn subtract(&mut self, other: &Self) {
        self.0.retain(|address, _| !other.0.contains_key(address));
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (RealServer, InstanceHealth)> {
        self.0.values().copied()
    }

    /// Returns the real servers, sorted by address and port.
    #[must_use]
    pub fn into_targets(self) -> Targets {
        let mut targets = Targets::default();
        for (address, (server, health)) in self.0 {
            let (is_failing, is_in_maintenance) = match health {
                InstanceHealth::FailingInMaintenance => (true, true),
                InstanceHealth::Failing => (true, false),
                InstanceHealth::InMaintenance => (false, true),
                InstanceHealth::Degraded | InstanceHealth::Healthy => (false, false),
            };
            targets.real_servers.push(server);
            targets.unhealthy.extend(is_failing.then_some(address));
            targets.in_maintenance.extend(is_in_maintenance.then_some(address));
        }
        targets
    }
}

impl FromIterator<(RealServer, InstanceHealth)> for Instances {
    fn from_iter<I: IntoIterator<Item = (RealServer, InstanceHealth)>>(listed: I) -> Self {
        let mut instances = Self::default();
        for (server, health) in listed {
            instances.add(server, health);
        }
        instances
    }
}

#[cfg(test)]
mod tests {
    use super::InstanceHealth::{Degraded, Failing, FailingInMaintenance, Healthy, InMaintenance};
    use super::*;

    #[test]
    fn healthiest_instance_decides_and_among_equals_the_first() {
        let server = |weight| RealServer::new([192, 0, 2, 1].into(), 80, weight);
        let targets = |listed: &[(u32, InstanceHealth)]| {
            let listed = listed.iter().map(|&(weight, health)| (server(weight), health));
            listed.collect::<Instances>().into_targets()
        };
        let ranking = [FailingInMaintenance, Failing, InMaintenance, Degraded, Healthy];
        for (rank, &better) in ranking.iter().enumerate() {
            let expected = targets(&[(2, better)]);
            assert_eq!(expected.real_servers, [server(2)]);
            assert_eq!(expected.unhealthy.len(), usize::from(rank < 2));
            assert_eq!(expected.in_maintenance.len(), usize::from(rank == 0 || rank == 2));
            assert_eq!(targets(&[(2, better), (1, better), (3, better)]), expected);
            for &worse in &ranking[..rank] {
                assert_eq!(targets(&[(9, worse), (2, better), (9, worse)]), expected);
            }
        }
    }
}
