//! Adds, renews and removes the addresses of groups with `attach: address`.
//!
//! Each of these calls waits for the kernel's RTNL lock, which a busy machine can hold for seconds. If the egress
//! filter fences an address, its lifetime serves only for cleanup. A separate thread then renews it, with a longer
//! lifetime.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU8, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_core::vip_engine::internal::MAX_ADDRESS_LIFETIME;
use lvsmesh_kernel::Errno;
use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};

/// Lifetime of an address behind the egress filter. It must be shorter than the 30 s after which a restarted agent
/// removes its predecessor's filters.
const FENCED_LIFETIME: Duration = MAX_ADDRESS_LIFETIME;

/// Number of half-second renewals that are skipped after an address has been given [`FENCED_LIFETIME`].
const SKIPPED_FENCED_RENEWALS: u8 = 3;

struct AddressRenewal {
    /// `None` once the address is released. Locked during a renewal, so that no renewal can follow the removal.
    address: Mutex<Option<PreparedAddress>>,
    /// Whether a renewal is requested. Clearing it cancels one that is still in the queue.
    is_queued: AtomicBool,
    /// Result of the last renewal; 0 on success.
    last_errno: AtomicI32,
    /// How many of the next renewals are unnecessary, because the last one has set the long lifetime.
    skips_left: AtomicU8,
}

pub(crate) struct AddressManager {
    socket: RouteSocket,
    renewals_by_ifindex_and_address: BTreeMap<(u32, IpAddr), Arc<AddressRenewal>>,
    renewal_queue: Sender<Arc<AddressRenewal>>,
}

fn to_raw_errno(result: Result<(), Errno>) -> i32 {
    result.err().map_or(0, |errno| errno as i32)
}

impl AddressManager {
    /// Opens the netlink sockets and starts the renewal thread, which exits when the manager is dropped.
    pub(super) fn open() -> io::Result<Self> {
        let ((renewal_queue, renewals), mut socket) =
            (channel::<Arc<AddressRenewal>>(), RouteSocket::open()?);
        std::thread::Builder::new().name("renewal".to_owned()).spawn(move || {
            super::realtime::raise_thread_priority();
            for renewal in renewals {
                if let Some(address) =
                    &mut *renewal.address.lock().unwrap_or_else(PoisonError::into_inner)
                    && renewal.is_queued.swap(false, Ordering::Relaxed)
                {
                    let result = socket.claim(address);
                    let skips = if result.is_ok() { SKIPPED_FENCED_RENEWALS } else { 0 };
                    renewal.last_errno.store(to_raw_errno(result), Ordering::Relaxed);
                    renewal.skips_left.store(skips, Ordering::Relaxed);
                }
            }
        })?;
        Ok(Self {
            socket: RouteSocket::open()?,
            renewals_by_ifindex_and_address: BTreeMap::new(),
            renewal_queue,
        })
    }

    /// Returns whether this renewal of a fenced address is unnecessary, and counts it if so.
    pub(super) fn skip_fenced_renewal(&self, key: (u32, IpAddr)) -> bool {
        self.renewals_by_ifindex_and_address.get(&key).is_some_and(|renewal| {
            let count_down = |left: u8| left.checked_sub(1);
            renewal
                .skips_left
                .fetch_update(Ordering::Relaxed, Ordering::Relaxed, count_down)
                .is_ok()
        })
    }

    /// Adds or renews a VIP. If the egress filter protects it (`fenced`), renews it in the background and returns the
    /// previous renewal's result. Otherwise the VIP gets its own, short lifetime, even if it was fenced until now.
    pub(super) fn claim(
        &mut self,
        address: &mut PreparedAddress,
        fenced: bool,
    ) -> Result<(), Errno> {
        let key = (address.ifindex(), address.address());
        if let Some(renewal) = self.renewals_by_ifindex_and_address.get(&key).filter(|_| fenced)
            && (renewal.is_queued.swap(true, Ordering::Relaxed)
                || self.renewal_queue.send(Arc::clone(renewal)).is_ok())
        {
            return match renewal.last_errno.load(Ordering::Relaxed) {
                0 => Ok(()),
                errno => Err(Errno::from_raw(errno)),
            };
        }
        if let Some(renewal) = self.renewals_by_ifindex_and_address.get(&key) {
            // Cancel a queued renewal and wait for a running one, because either would restore the long lifetime.
            let _locked = renewal.address.lock().unwrap_or_else(PoisonError::into_inner);
            renewal.is_queued.store(false, Ordering::Relaxed);
            renewal.skips_left.store(0, Ordering::Relaxed);
        }
        let result = self.socket.claim(address);
        self.renewals_by_ifindex_and_address.entry(key).or_insert_with(|| {
            // A renewal creates the address again if another program has removed it.
            let renewed =
                PreparedAddress::with_label(key.0, key.1, FENCED_LIFETIME, address.label());
            Arc::new(AddressRenewal {
                address: Mutex::new(Some(renewed)),
                is_queued: false.into(),
                last_errno: to_raw_errno(result).into(),
                skips_left: 0.into(),
            })
        });
        result
    }

    pub(super) fn release(&mut self, address: &mut PreparedAddress) -> Result<(), Errno> {
        if let Some(renewal) =
            self.renewals_by_ifindex_and_address.remove(&(address.ifindex(), address.address()))
        {
            *renewal.address.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        self.socket.release(address)
    }
}
