//! Adds, renews and removes the addresses of groups with `attach: address`.
//!
//! Each of these calls waits for the kernel's RTNL lock, which a busy machine can hold for seconds. Where the egress
//! filter fences an address, its lifetime only cleans up, so a thread of its own renews it, and for longer.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lvsmesh_kernel::Errno;
use lvsmesh_kernel::vip_netlink_socket::{PreparedAddress, RouteSocket};

/// Shorter than the 30 s after which a restarted agent removes the filters of its predecessor.
const FENCED_LIFETIME: Duration = Duration::from_secs(10);

struct Renewal {
    /// `None` once it is released. Locked during a renewal, so that none can follow the removal.
    address: Mutex<Option<PreparedAddress>>,
    queued: AtomicBool,
    /// Of the last attempt; 0 if it succeeded.
    errno: AtomicI32,
}

pub(crate) struct Addresses {
    socket: RouteSocket,
    claimed: BTreeMap<(u32, IpAddr), Arc<Renewal>>,
    queue: Sender<Arc<Renewal>>,
}

fn code(result: Result<(), Errno>) -> i32 {
    result.err().map_or(0, |errno| errno as i32)
}

impl Addresses {
    /// The thread ends when the result is dropped.
    pub(super) fn open() -> io::Result<Self> {
        let ((queue, due), mut socket) = (channel::<Arc<Renewal>>(), RouteSocket::open()?);
        std::thread::Builder::new().name("renewal".to_owned()).spawn(move || {
            super::realtime::come_first();
            for renewal in due {
                renewal.queued.store(false, Ordering::Relaxed);
                if let Some(address) =
                    &mut *renewal.address.lock().unwrap_or_else(PoisonError::into_inner)
                {
                    renewal.errno.store(code(socket.claim(address)), Ordering::Relaxed);
                }
            }
        })?;
        Ok(Self { socket: RouteSocket::open()?, claimed: BTreeMap::new(), queue })
    }

    /// Adds or renews an address. Renewing a `fenced` one does not wait, and returns the previous result.
    pub(super) fn claim(
        &mut self,
        address: &mut PreparedAddress,
        fenced: bool,
    ) -> Result<(), Errno> {
        let key = (address.ifindex(), address.address());
        if let Some(renewal) = self.claimed.get(&key).filter(|_| fenced)
            && (renewal.queued.swap(true, Ordering::Relaxed)
                || self.queue.send(Arc::clone(renewal)).is_ok())
        {
            return match renewal.errno.load(Ordering::Relaxed) {
                0 => Ok(()),
                errno => Err(Errno::from_raw(errno)),
            };
        }
        let result = self.socket.claim(address);
        self.claimed.entry(key).or_insert_with(|| {
            let address = Mutex::new(Some(PreparedAddress::new(key.0, key.1, FENCED_LIFETIME)));
            Arc::new(Renewal { address, queued: false.into(), errno: code(result).into() })
        });
        result
    }

    pub(super) fn release(&mut self, address: &mut PreparedAddress) -> Result<(), Errno> {
        if let Some(renewal) = self.claimed.remove(&(address.ifindex(), address.address())) {
            *renewal.address.lock().unwrap_or_else(PoisonError::into_inner) = None;
        }
        self.socket.release(address)
    }
}
