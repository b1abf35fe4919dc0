//! Services whose scheduler hashes: on directors whose tables are equal they choose equally.
//!
//! Equal means the order of real servers, too: `sh` and `dh` follow it, and `mh` where two real servers want the same place in its table. The kernel puts a
//! new real server before all others (`__ip_vs_update_dest` in `ip_vs_ctl.c`), so the order tells in which turn they came.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::desired_kernel_state::Fnv1a;
use super::ipvs_table::VirtualService;
use super::{Destination, ServiceKey, TableAction};

/// Schedulers that choose by a hash of the packet and nothing else that a director learns by itself (`ip_vs_mh.c`, `ip_vs_sh.c`, `ip_vs_dh.c`).
const HASHING: [&str; 3] = ["mh", "sh", "dh"];

/// A number that two directors share for a service if and only if (but for a chance of 2^-64) they have the same scheduler, flags, real servers
/// and weights for it; `None` if its scheduler does not hash. The order of the real servers has [a number of its own](order_digest).
#[must_use]
pub fn digest(service: &VirtualService) -> Option<u64> {
    if !HASHING.contains(&service.spec.scheduler.as_str()) {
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

/// A number that two directors share for a service if and only if (but for a chance of 2^-64) they have the same real servers in the same order.
#[must_use]
pub fn order_digest(order: &[SocketAddr]) -> u64 {
    let mut hash = Fnv1a::new();
    for address in order {
        hash.update(address.to_string().as_bytes());
        hash.update(&[0]);
    }
    hash.0
}

/// Which real servers to take out of the kernel and to put back, one after the other, so that those that both lists name are in the order of `wanted`. As
/// few as it takes.
///
/// ```
/// # use lvsmesh_core::plan::hash_schedulers::put_back;
/// let [a, b, c] = [1, 2, 3].map(|last| ([10, 0, 0, last], 80).into());
/// assert_eq!(put_back(&[c, a, b], &[a, b, c]), [b, a], "c stays: a and b come before it, a last");
/// assert!(put_back(&[a, b, c], &[a, b, c]).is_empty());
/// ```
#[must_use]
pub fn put_back(now: &[SocketAddr], wanted: &[SocketAddr]) -> Vec<SocketAddr> {
    let places: BTreeMap<&SocketAddr, usize> = now.iter().zip(0..).collect();
    // What stays is the longest end of `wanted` that is already in order.
    let mut after = now.len();
    let known = wanted.iter().rev().filter_map(|at| Some((at, *places.get(at)?)));
    known
        .skip_while(|(_, place)| {
            let stays = *place < after;
            after = *place;
            stays
        })
        .map(|(at, _)| *at)
        .collect()
}

/// The weights that `mh` hashes real servers of weight 0 by, as far as this agent has written them.
///
/// The kernel goes by the last weight other than 0, which is none for a real server that was added with 0. Directors with different histories would hash
/// differently.
#[derive(Clone, Debug, Default)]
pub struct Resting(BTreeMap<ServiceKey, BTreeMap<SocketAddr, u32>>);

impl Resting {
    /// What must follow the operations that turn `have` into `want`: each resting weight that the kernel may lack, and 0 again. Takes them for done.
    pub fn due(
        &mut self,
        key: ServiceKey,
        have: Option<&VirtualService>,
        want: Option<&VirtualService>,
    ) -> Vec<TableAction> {
        let known = self.0.remove(&key).unwrap_or_default();
        let Some(want) = want.filter(|want| !want.resting.is_empty()) else { return Vec::new() };
        let mut actions = Vec::new();
        for (at, &weight) in &want.resting {
            let last = match have.and_then(|have| have.destinations.get(at)) {
                Some(Destination { weight: 0, .. }) => known.get(at).copied(),
                there => there.map(|it| it.weight),
            };
            if let Some(&idle) = want.destinations.get(at).filter(|_| last != Some(weight)) {
                actions.extend(
                    [Destination { weight, ..idle }, idle]
                        .map(|it| TableAction::SetDestination(key, *at, it)),
                );
            }
        }
        self.0.insert(key, want.resting.clone());
        actions
    }

    /// The kernel may not have what was written.
    pub fn forget(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::plan::{Destination, Method, ServiceSpec};

    fn service(scheduler: &str, servers: &[(u8, u32)]) -> VirtualService {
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
    fn equal_services_choose_equally_and_others_show() {
        let one = digest(&service("mh", &[(1, 1), (2, 3)]));
        assert!(one.is_some());
        assert_eq!(one, digest(&service("mh", &[(2, 3), (1, 1)])), "in whatever order");
        for other in [
            service("sh", &[(1, 1), (2, 3)]),
            service("mh", &[(1, 1), (2, 2)]),
            service("mh", &[(1, 1)]),
            service("mh", &[(1, 1), (3, 3)]),
        ] {
            assert_ne!(one, digest(&other), "{other:?}");
        }
        assert_eq!(digest(&service("wlc", &[(1, 1)])), None, "what it chooses it learns by itself");
    }

    /// Some of ten real servers, in any order.
    fn order() -> impl Strategy<Value = Vec<SocketAddr>> {
        let all: Vec<SocketAddr> = (0..10).map(|last| ([10, 0, 0, last], 80).into()).collect();
        (Just(all).prop_shuffle(), 0..=10_usize)
            .prop_map(|(all, count)| all.into_iter().take(count).collect())
    }

    proptest! {
        #[test]
        fn what_is_put_back_brings_the_kernel_into_the_wanted_order(now in order(), wanted in order()) {
            let mut kernel = now.clone();
            for at in put_back(&now, &wanted) {
                kernel.retain(|other| *other != at);
                kernel.insert(0, at);
            }
            let common = |list: &[SocketAddr], other: &[SocketAddr]| -> Vec<SocketAddr> {
                list.iter().filter(|at| other.contains(at)).copied().collect()
            };
            prop_assert_eq!(common(&kernel, &wanted), common(&wanted, &now));
            prop_assert!(put_back(&kernel, &wanted).is_empty());
            prop_assert_eq!(order_digest(&now) == order_digest(&wanted), now == wanted);
        }
    }
}
