//! Adds, renews and removes the addresses of groups with `attach: address`.
//!
//! Each of these calls waits for the kernel's RTNL lock, which a busy machine can hold for seconds. If the egress
//! filter fences an address, its lifetime serves only for cleanup. A separate thread then renews it, with a longer
//! lifetime.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use lvsmesh_core::vip_engine::FENCED_LIFETIME;
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};

/// Returns how many half-second renewals are skipped after an address has been given `lifetime`. It is then renewed
/// every 2 s with a lifetime of 10 s, and every 99 s with one of 300 s.
fn skipped_renewals(lifetime: Duration) -> u8 {
    u8::try_from((lifetime.as_secs() * 2 / 3).saturating_sub(3)).unwrap_or(u8::MAX)
}

/// Whether this is an IPv4 VIP with `keep_prefix`. It always has the short lifetime, because before Linux 5.18 nothing
/// else tells it from the machine's own addresses.
fn keeps_ipv4_prefix(address: &PreparedAddress) -> bool {
    address.address().is_ipv4() && address.network().prefix_len() < 32
}

/// An address with the lifetime that it has behind the egress filter.
struct FencedAddress {
    prepared: PreparedAddress,
    skipped_renewals: u8,
}

impl FencedAddress {
    fn new(address: &PreparedAddress, fenced_lifetime: Duration) -> Self {
        let lifetime = if keeps_ipv4_prefix(address) { FENCED_LIFETIME } else { fenced_lifetime };
        Self {
            prepared: PreparedAddress::with_prefix(
                address.ifindex(),
                address.network(),
                lifetime,
                address.label(),
            ),
            skipped_renewals: skipped_renewals(lifetime),
        }
    }
}

struct AddressRenewal {
    is_short_lived: bool,
    /// `None` once the address is released. Locked during a renewal, so that no renewal can follow the removal.
    address: Mutex<Option<FencedAddress>>,
    /// Whether a renewal is requested. Clearing it cancels one that is still in the queue.
    is_queued: AtomicBool,
    /// Result of the last renewal; 0 on success.
    last_errno: AtomicI32,
    /// How many of the next renewals are unnecessary, because the last one has set the long lifetime.
    skips_left: AtomicU8,
}

impl AddressRenewal {
    fn lock_address(&self) -> MutexGuard<'_, Option<FencedAddress>> {
        self.address.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Renews the locked `address`, or creates it if it is missing, and records the result.
    fn renew(&self, address: &mut FencedAddress, socket: &mut RouteSocket) -> Result<(), Errno> {
        let result = socket.claim(&mut address.prepared);
        let skips = if result.is_ok() { address.skipped_renewals } else { 0 };
        self.last_errno.store(result.err().map_or(0, |errno| errno as i32), Ordering::Relaxed);
        self.skips_left.store(skips, Ordering::Relaxed);
        result
    }
}

/// Yields the queued renewals, those with a short lifetime first. Renewing thousands of others takes seconds.
fn short_lived_first(
    queue: Receiver<Arc<AddressRenewal>>,
) -> impl Iterator<Item = Arc<AddressRenewal>> {
    let mut others = VecDeque::new();
    std::iter::from_fn(move || {
        for renewal in queue.try_iter() {
            if renewal.is_short_lived {
                return Some(renewal);
            }
            others.push_back(renewal);
        }
        others.pop_front().or_else(|| queue.recv().ok())
    })
}

pub(crate) struct AddressManager {
    fenced_lifetime: Duration,
    socket: RouteSocket,
    renewals_by_ifindex_and_address: BTreeMap<(u32, IpAddr), Arc<AddressRenewal>>,
    renewal_queue: Sender<Arc<AddressRenewal>>,
}

impl AddressManager {
    /// Opens the netlink sockets and starts the renewal thread, which exits when the manager is dropped.
    pub(super) fn open() -> io::Result<Self> {
        let ((renewal_queue, renewals), mut socket) =
            (channel::<Arc<AddressRenewal>>(), RouteSocket::open()?);
        std::thread::Builder::new().name("renewal".to_owned()).spawn(move || {
            super::realtime::raise_thread_priority();
            for renewal in short_lived_first(renewals) {
                if let Some(address) = &mut *renewal.lock_address()
                    && renewal.is_queued.swap(false, Ordering::Relaxed)
                {
                    let _recorded = renewal.renew(address, &mut socket);
                }
            }
        })?;
        Ok(Self {
            fenced_lifetime: FENCED_LIFETIME,
            socket: RouteSocket::open()?,
            renewals_by_ifindex_and_address: BTreeMap::new(),
            renewal_queue,
        })
    }

    /// Returns whether this renewal of a fenced address is unnecessary, and counts it if so.
    pub(super) fn skip_fenced_renewal(&self, key: (u32, IpAddr)) -> bool {
        self.renewals_by_ifindex_and_address.get(&key).is_some_and(|renewal| {
            let count_down = |left: u8| left.checked_sub(1);
            renewal.skips_left.try_update(Ordering::Relaxed, Ordering::Relaxed, count_down).is_ok()
        })
    }

    /// Adds or renews a VIP. If the egress filter protects it (`fenced`), a renewal runs in the background, and the
    /// result is the previous one's. Otherwise the VIP gets its own, short lifetime, even if it was fenced until now.
    pub(super) fn claim(
        &mut self,
        address: &mut PreparedAddress,
        fenced: bool,
    ) -> Result<(), Errno> {
        let key = (address.ifindex(), address.address());
        if fenced && let Some(previous_result) = self.renew_in_background(key) {
            return previous_result;
        }
        let renewal = self.renewals_by_ifindex_and_address.entry(key).or_insert_with(|| {
            Arc::new(AddressRenewal {
                is_short_lived: keeps_ipv4_prefix(address),
                address: Mutex::new(Some(FencedAddress::new(address, self.fenced_lifetime))),
                is_queued: false.into(),
                last_errno: 0.into(),
                skips_left: 0.into(),
            })
        });
        // Cancel a queued renewal and wait for a running one, because either would restore the long lifetime.
        let mut fenced_address = renewal.lock_address();
        renewal.is_queued.store(false, Ordering::Relaxed);
        renewal.skips_left.store(0, Ordering::Relaxed);
        match fenced_address.as_mut().filter(|_| fenced) {
            Some(fenced_address) => renewal.renew(fenced_address, &mut self.socket),
            None => self.socket.claim(address),
        }
    }

    /// Gives an added address the fenced lifetime. Returns the result of the previous renewal, or `None` if the address
    /// cannot be renewed in the background.
    pub(super) fn renew_in_background(&self, key: (u32, IpAddr)) -> Option<Result<(), Errno>> {
        let renewal = self.renewals_by_ifindex_and_address.get(&key)?;
        if !renewal.is_queued.swap(true, Ordering::Relaxed) {
            self.renewal_queue.send(Arc::clone(renewal)).ok()?;
        }
        Some(match renewal.last_errno.load(Ordering::Relaxed) {
            0 => Ok(()),
            errno => Err(Errno::from_raw(errno)),
        })
    }

    /// Changes the lifetime of fenced addresses, from their next renewal on.
    pub(super) fn set_fenced_lifetime(&mut self, lifetime: Duration) {
        if std::mem::replace(&mut self.fenced_lifetime, lifetime) == lifetime {
            return;
        }
        for renewal in self.renewals_by_ifindex_and_address.values() {
            if let Some(address) = &mut *renewal.lock_address() {
                *address = FencedAddress::new(&address.prepared, lifetime);
                renewal.skips_left.store(0, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn is_renewing(&self, key: (u32, IpAddr)) -> bool {
        self.renewals_by_ifindex_and_address.contains_key(&key)
    }

    pub(super) fn stop_renewing(&mut self, key: (u32, IpAddr)) {
        if let Some(renewal) = self.renewals_by_ifindex_and_address.remove(&key) {
            *renewal.lock_address() = None;
        }
    }

    pub(super) fn release(&mut self, address: &mut PreparedAddress) -> Result<(), Errno> {
        self.stop_renewing((address.ifindex(), address.address()));
        self.socket.release(address)
    }

    /// Gives a VIP another prefix length. The new address comes first, so that the VIP stays reachable and keeps the
    /// routes that have it as their source.
    pub(super) fn replace(
        &mut self,
        old: &mut PreparedAddress,
        new: &mut PreparedAddress,
        fenced: bool,
    ) -> Result<(), Errno> {
        let key = (old.ifindex(), old.address());
        self.stop_renewing(key);
        let outcome = self.claim(new, fenced).and_then(|()| self.socket.release(old));
        if outcome.is_err() {
            // The caller keeps `old`, and tries again. Should this fail too, the new address expires.
            let _expires = self.release(new);
        }
        outcome
    }

    /// Removes the selected VIPs that a previous run has added with their prefix.
    pub(super) fn release_prefixed(&mut self, ifindex: u32, vips: &[IpAddr]) -> io::Result<()> {
        self.socket.release_prefixed(ifindex, |address| vips.contains(&address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_ipv4_address_with_a_prefix_keeps_the_short_lifetime() {
        let skips = |network: &str| {
            let prepared =
                PreparedAddress::with_prefix(1, network.parse().unwrap(), Duration::ZERO, None);
            FencedAddress::new(&prepared, Duration::from_secs(300)).skipped_renewals
        };
        assert_eq!(["192.0.2.1/24", "192.0.2.1/32", "2001:db8::1/64"].map(skips), [3, 197, 197]);
    }

    #[test]
    fn renewals_of_short_lived_addresses_overtake_the_others() {
        let (sender, queue) = channel();
        for is_short_lived in [false, false, true] {
            let renewal = AddressRenewal {
                is_short_lived,
                address: Mutex::new(None),
                is_queued: true.into(),
                last_errno: 0.into(),
                skips_left: 0.into(),
            };
            sender.send(Arc::new(renewal)).unwrap();
        }
        drop(sender);
        assert!(short_lived_first(queue).map(|it| it.is_short_lived).eq([true, false, false]));
    }
}
