//! One list of the machine's addresses for all readers in a process, because listing thousands takes milliseconds.
//!
//! The kernel queues a notification before it acknowledges a change. Each reader first reads that queue, so the list
//! needs no thread, and is never behind a change that has completed. A reader that finds it outdated lists the
//! addresses itself.

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use ipnet::IpNet;
use libc::{MSG_DONTWAIT, NETLINK_ROUTE, RTNLGRP_IPV4_IFADDR, RTNLGRP_IPV6_IFADDR};
use netlink_packet_core::{NetlinkMessage, NetlinkPayload};
use netlink_packet_route::RouteNetlinkMessage;
use netlink_sys::Socket;

use super::local_address;
use crate::address::has_lvsmesh_protocol_mark;

/// The kernel may announce a tentative IPv6 address late, or not until its link is up.
const MAX_AGE: Duration = Duration::from_secs(30);

static SHARED: OnceLock<Mutex<AddressList>> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ListedAddress {
    pub(crate) index: u32,
    pub(crate) network: IpNet,
    pub(crate) is_marked: bool,
}

impl ListedAddress {
    pub(crate) fn parse(message: &RouteNetlinkMessage) -> Option<Self> {
        let RouteNetlinkMessage::NewAddress(message) = message else { return None };
        Some(Self {
            index: message.header.index,
            network: local_address(message)?,
            is_marked: has_lvsmesh_protocol_mark(message),
        })
    }
}

/// The list is outdated. A new one may be stored with this, if no address changes meanwhile.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outdated(Option<u64>);

struct AddressList {
    notifications: Socket,
    /// Counts the changes of the addresses.
    generation: u64,
    listed: Option<(Instant, Arc<[ListedAddress]>)>,
}

impl AddressList {
    fn open() -> io::Result<Self> {
        let notifications = Socket::new(NETLINK_ROUTE)?;
        notifications.bind_auto()?;
        notifications.add_membership(RTNLGRP_IPV4_IFADDR)?;
        notifications.add_membership(RTNLGRP_IPV6_IFADDR)?;
        Ok(Self { notifications, generation: 0, listed: None })
    }

    /// Discards the list unless all queued notifications are mere renewals. An overflow of the queue is a change.
    fn read_notifications(&mut self) {
        let mut datagram = [0; 512];
        loop {
            let is_renewal = match self.notifications.recv(&mut datagram, MSG_DONTWAIT) {
                Ok(length) => self.has(&datagram[..length]),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => false,
                Err(_) => return self.discard(),
            };
            if !is_renewal {
                self.discard();
            }
        }
    }

    /// Whether `notification` announces an address exactly as the list has it.
    fn has(&self, notification: &[u8]) -> bool {
        let Some((_, listed)) = &self.listed else { return false };
        let payload = NetlinkMessage::deserialize(notification).map(|it| it.payload);
        let Ok(NetlinkPayload::InnerMessage(message)) = payload else { return false };
        ListedAddress::parse(&message).is_some_and(|it| listed.contains(&it))
    }

    fn discard(&mut self) {
        (self.generation, self.listed) = (self.generation + 1, None);
    }

    fn current(&mut self) -> Result<Arc<[ListedAddress]>, Outdated> {
        self.read_notifications();
        let recent = self.listed.as_ref().filter(|(listed_at, _)| listed_at.elapsed() < MAX_AGE);
        recent.map(|(_, listed)| Arc::clone(listed)).ok_or(Outdated(Some(self.generation)))
    }

    fn store(&mut self, outdated: Outdated, listed: &Arc<[ListedAddress]>) {
        // The notifications that are still queued are judged against the new list.
        if outdated.0 == Some(self.generation) {
            self.listed = Some((Instant::now(), Arc::clone(listed)));
        }
    }
}

/// Makes the readers of addresses in this process share one list. They must all be in the caller's network namespace.
///
/// # Errors
///
/// If the process has no file descriptors left.
pub fn share_address_list() -> io::Result<()> {
    let list = AddressList::open()?;
    SHARED.get_or_init(|| Mutex::new(list));
    Ok(())
}

/// Returns the shared list. Never waits for another thread, because the lease thread is among the readers.
pub(crate) fn current() -> Result<Arc<[ListedAddress]>, Outdated> {
    let list = SHARED.get().and_then(|it| it.try_lock().ok());
    list.ok_or(Outdated(None))?.current()
}

pub(crate) fn store(outdated: Outdated, listed: &Arc<[ListedAddress]>) {
    if let Some(mut list) = SHARED.get().and_then(|it| it.try_lock().ok()) {
        list.store(outdated, listed);
    }
}

/// Discards the shared list after this process has added an address. The kernel announces an IPv6 one a moment later.
pub(crate) fn discard() {
    if let Some(mut list) = SHARED.get().and_then(|it| it.lock().ok()) {
        list.discard();
    }
}

#[cfg(all(test, feature = "privileged"))]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::interface::machine_addresses::dump_addresses;

    #[test]
    fn list_outlasts_renewals_but_no_change_or_overflow() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let mut list = AddressList::open().unwrap();
        let mut is_current_after = |script: &str| {
            if let Err(outdated) = list.current() {
                list.store(outdated, &dump_addresses().unwrap().items.into());
            }
            assert!(Command::new("sh").args(["-ec", script]).status().unwrap().success());
            list.current().is_ok()
        };
        let renewal = "address replace 192.0.2.1/32 dev lo valid_lft 99 preferred_lft 99";
        assert!(!is_current_after(&format!("ip {renewal}")));
        assert!(is_current_after(&format!("ip {renewal}")));
        assert!(!is_current_after(&format!("yes {renewal} | head -n 20000 | ip -batch -")));
        assert!(is_current_after("true"));
        assert!(!is_current_after("ip address del 192.0.2.1/32 dev lo"));
    }
}
