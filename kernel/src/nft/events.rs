//! Notifications that another program may have removed lvsmesh's nftables rules.

use std::io;
use std::time::Duration;

use netlink_packet_core::NetlinkBuffer;
use netlink_sys::protocols::NETLINK_NETFILTER;
use netlink_sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket};
use tokio::time::{Instant, sleep_until};

use crate::nfnetlink::{FAMILY_HEADER_LEN, attribute};

/// `NFNLGRP_NFTABLES`, <linux/netfilter/nfnetlink.h>.
const GROUP: u32 = 7;
/// `NFT_MSG_DELTABLE`, `NFT_MSG_DELCHAIN` and `NFT_MSG_DELRULE` of `NFNL_SUBSYS_NFTABLES`.
const DELETIONS: [u16; 3] = [0xa02, 0xa05, 0xa08];
/// The attribute that names the table in all three messages.
const TABLE_NAME: u16 = 1;
/// The start of the names of all of lvsmesh's tables.
const TABLE_PREFIX: &[u8] = b"lvsmesh";

/// Minimum interval between two results, which bounds the cost of a program that keeps removing the rules.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Watches lvsmesh's nftables tables. It subscribes at the first wait, because that loads `nf_tables`.
#[derive(Default)]
pub struct TableEvents {
    socket: Option<TokioSocket>,
    quiet_until: Option<Instant>,
}

impl std::fmt::Debug for TableEvents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TableEvents").finish_non_exhaustive()
    }
}

impl TableEvents {
    /// Waits until rules may have been deleted since the last call, also by this agent. The first call returns at once.
    /// Never returns if the kernel refuses the subscription, so the caller still needs its periodic check. Cancel safe.
    pub async fn deleted(&mut self) {
        if let Some(quiet_until) = self.quiet_until {
            sleep_until(quiet_until).await;
        }
        if let Err(error) = self.wait().await {
            tracing::debug!(%error, "cannot watch the nftables rules");
            self.socket = None;
            std::future::pending::<()>().await;
        }
        self.quiet_until = Some(Instant::now() + MIN_INTERVAL);
    }

    async fn wait(&mut self) -> io::Result<()> {
        let Some(socket) = &mut self.socket else {
            // A deletion before the subscription is not reported, so the caller must look once.
            self.socket = Some(subscribe()?);
            return Ok(());
        };
        let mut is_deleted = false;
        let mut received = socket.recv_from_full().await;
        loop {
            match received {
                Ok((datagram, _)) => is_deleted |= deletes_own_rules(&datagram),
                // A reload of a large firewall overruns the socket.
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => is_deleted = true,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
            // One result covers everything that is queued.
            received = match is_deleted {
                true => socket.socket_ref().recv_from_full(),
                false => socket.recv_from_full().await,
            };
        }
    }
}

fn subscribe() -> io::Result<TokioSocket> {
    let mut socket = TokioSocket::new(NETLINK_NETFILTER)?;
    socket.socket_mut().bind(&SocketAddr::new(0, 1 << (GROUP - 1)))?;
    Ok(socket)
}

fn deletes_own_rules(mut datagram: &[u8]) -> bool {
    while let Ok(message) = NetlinkBuffer::new_checked(datagram) {
        let attributes = message.payload().get(FAMILY_HEADER_LEN..).unwrap_or_default();
        if DELETIONS.contains(&message.message_type())
            && attribute(attributes, TABLE_NAME).is_some_and(|name| name.starts_with(TABLE_PREFIX))
        {
            return true;
        }
        datagram =
            datagram.get((message.length() as usize).next_multiple_of(4)..).unwrap_or_default();
    }
    false
}
