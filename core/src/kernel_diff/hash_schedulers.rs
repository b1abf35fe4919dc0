//! Support for hash schedulers, which pick the same real server on all directors whose tables are equal.
//!
//! Equality includes the order of real servers. `sh` and `dh` depend on it, and so does `mh` when two real servers
//! compete for a slot. The kernel inserts a new real server at the head of the list (`__ip_vs_update_dest` in
//! `ip_vs_ctl.c`), so the order depends on when each was added.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::desired_kernel_state::Fnv1a;
use super::ipvs_table::VirtualService;
use super::{Action, Destination, Op, ServiceKey, TableAction};
use crate::model::Scheduler;

/// Schedulers that choose only by a hash of the packet and use no director-local state (`ip_vs_mh.c`, `ip_vs_sh.c`,
/// `ip_vs_dh.c`).
const HASH_SCHEDULERS: [&str; 3] = ["mh", "sh", "dh"];

/// The real servers of each service, in the kernel's order.
pub type RealServerOrders = BTreeMap<ServiceKey, Vec<SocketAddr>>;

#[must_use]
pub fn depends_on_order(scheduler: Scheduler) -> bool {
    HASH_SCHEDULERS.contains(&scheduler.name())
}

/// Sorts the additions of real servers to each service, so that the kernel lists them as in `orders`. Those that
/// `orders` lacks are added last, as on a director that had the others already.
pub fn sort_additions(ops: &mut [Op], orders: &RealServerOrders) {
    let addition = |op: &Op| {
        let Action::Table(TableAction::AddDestination(key, address, _)) = op.action else {
            return None;
        };
        Some((key, address))
    };
    let service = |op: &Op| addition(op).map(|(key, _)| key);
    for additions in ops.chunk_by_mut(|first, next| service(first) == service(next)) {
        let Some(order) = service(&additions[0]).and_then(|key| orders.get(&key)) else { continue };
        let positions: BTreeMap<&SocketAddr, usize> = order.iter().zip(0..).collect();
        additions.sort_by_key(|op| {
            Reverse(addition(op).and_then(|(_, it)| positions.get(&it).copied()))
        });
    }
}

/// Returns a hash of the service's scheduler, flags, real servers and weights for comparing directors, or `None` if the
/// scheduler does not hash. The collision probability is 2^-64. [`order_digest`] covers the order of real servers.
#[must_use]
pub fn digest(service: &VirtualService) -> Option<u64> {
    if !HASH_SCHEDULERS.contains(&service.spec.scheduler.as_str()) {
        return None;
    }
    let mut hash = Fnv1a::new();
    hash.update(service.spec.scheduler.as_bytes());
    hash.update(&service.spec.flags.to_be_bytes());
    for (address, destination) in &service.destinations {
        hash.update(address.to_string().as_bytes());
        hash.update(&[0]);
        hash.update(&destination.weight.to_be_bytes());
        hash.update(destination.method.to_string().as_bytes());
    }
    Some(hash.0)
}

/// Returns a hash of the real servers and their order for comparing directors. The collision probability is 2^-64.
#[must_use]
pub fn order_digest(order: &[SocketAddr]) -> u64 {
    let mut hash = Fnv1a::new();
    for address in order {
        hash.update(address.to_string().as_bytes());
        hash.update(&[0]);
    }
    hash.0
}

/// Returns the shortest sequence of real servers to remove and re-add so that those in both lists end up in the order
/// of `desired`.
///
/// ```
/// # use lvsmesh_core::kernel_diff::hash_schedulers::servers_to_reinsert;
/// let [a, b, c] = [1, 2, 3].map(|last| ([10, 0, 0, last], 80).into());
/// assert_eq!(servers_to_reinsert(&[c, a, b], &[a, b, c]), [b, a], "c stays, and a is re-added last");
/// assert!(servers_to_reinsert(&[a, b, c], &[a, b, c]).is_empty());
/// ```
#[must_use]
pub fn servers_to_reinsert(current: &[SocketAddr], desired: &[SocketAddr]) -> Vec<SocketAddr> {
    let positions: BTreeMap<&SocketAddr, usize> = current.iter().zip(0..).collect();
    // Keep the longest suffix of `desired` that is already in order.
    let mut next_position = current.len();
    let common =
        desired.iter().rev().filter_map(|address| Some((address, *positions.get(address)?)));
    common
        .skip_while(|(_, position)| {
            let is_in_order = *position < next_position;
            next_position = *position;
            is_in_order
        })
        .map(|(address, _)| *address)
        .collect()
}

/// Tracks the resting weights that this agent has written. A resting weight is the weight that `mh` hashes with for a
/// real server of weight 0.
///
/// The kernel uses the last non-zero weight, and a real server that was added with weight 0 has none. Without resting
/// weights, directors with different histories would hash differently.
#[derive(Clone, Debug, Default)]
pub struct RestingWeights(BTreeMap<ServiceKey, BTreeMap<SocketAddr, u32>>);

impl RestingWeights {
    /// Returns the actions that give `mh` the hashing weight of each weight 0 real server, where the kernel may lack
    /// it: set that weight, then 0 again. Run them after the table update. Records those weights as written.
    pub fn take_due_actions(
        &mut self,
        key: ServiceKey,
        observed: Option<&VirtualService>,
        desired: Option<&VirtualService>,
    ) -> Vec<TableAction> {
        let written = self.0.remove(&key).unwrap_or_default();
        let Some(desired) = desired.filter(|desired| !desired.resting.is_empty()) else {
            return Vec::new();
        };
        let mut actions = Vec::new();
        for (address, &weight) in &desired.resting {
            let last_nonzero_weight =
                match observed.and_then(|observed| observed.destinations.get(address)) {
                    Some(Destination { weight: 0, .. }) => written.get(address).copied(),
                    destination => destination.map(|it| it.weight),
                };
            let Some(&zero_weight) = desired.destinations.get(address) else { continue };
            if last_nonzero_weight != Some(weight) {
                let steps = [Destination { weight, ..zero_weight }, zero_weight];
                actions.extend(steps.map(|it| TableAction::SetDestination(key, *address, it)));
            }
        }
        self.0.insert(key, desired.resting.clone());
        actions
    }

    /// Forgets which `mh` hashing weights were written, for when the kernel may have lost them.
    pub fn forget(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::kernel_diff::{Destination, Method, ServiceSpec};

    fn virtual_service(scheduler: &str, servers: &[(u8, u32)]) -> VirtualService {
        let spec = ServiceSpec {
            scheduler: scheduler.into(),
            flags: 0x10,
            timeout: 0,
            netmask: u32::MAX,
            engine: None,
        };
        let destination =
            |weight| Destination { weight, method: Method::Route, upper: 0, lower: 0 };
        let destinations = servers
            .iter()
            .map(|(last, weight)| (([10, 0, 0, *last], 80).into(), destination(*weight)))
            .collect();
        VirtualService { spec, destinations, resting: [].into() }
    }

    #[test]
    fn digest_differs_when_hash_scheduler_real_servers_or_weights_differ() {
        let reference = digest(&virtual_service("mh", &[(1, 1), (2, 3)]));
        assert!(reference.is_some());
        assert_eq!(
            reference,
            digest(&virtual_service("mh", &[(2, 3), (1, 1)])),
            "in whatever order"
        );
        for other in [
            virtual_service("sh", &[(1, 1), (2, 3)]),
            virtual_service("mh", &[(1, 1), (2, 2)]),
            virtual_service("mh", &[(1, 1)]),
            virtual_service("mh", &[(1, 1), (3, 3)]),
        ] {
            assert_ne!(reference, digest(&other), "{other:?}");
        }
        assert_eq!(
            digest(&virtual_service("wlc", &[(1, 1)])),
            None,
            "what it chooses it learns by itself"
        );
    }

    /// Generates a random subset of ten real servers in random order.
    fn arb_order() -> impl Strategy<Value = Vec<SocketAddr>> {
        let all: Vec<SocketAddr> = (0..10).map(|last| ([10, 0, 0, last], 80).into()).collect();
        (Just(all).prop_shuffle(), 0..=10_usize)
            .prop_map(|(all, count)| all.into_iter().take(count).collect())
    }

    proptest! {
        #[test]
        fn reinserting_servers_produces_desired_order(current in arb_order(), desired in arb_order()) {
            let mut kernel = current.clone();
            for address in servers_to_reinsert(&current, &desired) {
                kernel.retain(|other| *other != address);
                kernel.insert(0, address);
            }
            let common = |list: &[SocketAddr], other: &[SocketAddr]| -> Vec<SocketAddr> {
                list.iter().filter(|address| other.contains(address)).copied().collect()
            };
            prop_assert_eq!(common(&kernel, &desired), common(&desired, &current));
            prop_assert!(servers_to_reinsert(&kernel, &desired).is_empty());
            prop_assert_eq!(order_digest(&current) == order_digest(&desired), current == desired);
        }
    }
}
