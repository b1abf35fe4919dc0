//! Passes records to this kernel's backup daemon, no faster than it takes them.

use std::io;
use std::time::Duration;

use lvsmesh_core::connection_copy::{Record, encode_messages};
use lvsmesh_core::kernel_diff::ipvs_settings::{COPY_BACKUP_PORT, COPY_GROUP};
use lvsmesh_kernel::ipvs::copy_sockets::{open_sender, read_queue};
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep};

/// So many messages fill half of the daemon's socket buffer, at its default size.
const MAX_UNCONFIRMED: usize = 24;
const POLL_INTERVAL: Duration = Duration::from_millis(1);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Injector {
    socket: Option<UdpSocket>,
    /// The messages that were sent since the daemon's queue was last seen empty.
    unconfirmed: usize,
    /// The daemon's count of dropped messages at that time.
    drops: u64,
}

impl Injector {
    /// Returns the socket, and opens it at the first call.
    pub(super) fn socket(&mut self) -> io::Result<&UdpSocket> {
        match &mut self.socket {
            Some(socket) => Ok(socket),
            none => Ok(none.insert(open_sender()?)),
        }
    }

    /// # Errors
    ///
    /// If these records or earlier ones may be lost.
    pub(super) async fn inject(&mut self, records: &[Record]) -> io::Result<()> {
        for message in encode_messages(records) {
            if self.unconfirmed >= MAX_UNCONFIRMED {
                self.confirm().await?;
            }
            self.socket()?.send_to(&message, (COPY_GROUP, COPY_BACKUP_PORT)).await?;
            self.unconfirmed += 1;
        }
        Ok(())
    }

    /// Injects `records`, and waits until the kernel has their entries.
    pub(super) async fn store(&mut self, records: &[Record]) -> io::Result<()> {
        self.inject(records).await?;
        // The daemon takes a message only when it has finished the one before.
        self.inject(records.get(..1).unwrap_or_default()).await?;
        self.confirm().await
    }

    /// Waits until the daemon has taken every message.
    ///
    /// # Errors
    ///
    /// If it has dropped one, is too slow, or does not run.
    pub(super) async fn confirm(&mut self) -> io::Result<()> {
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        loop {
            let queue = read_queue(COPY_BACKUP_PORT)?;
            if std::mem::replace(&mut self.drops, queue.drops) < queue.drops {
                return Err(io::Error::other("the sync daemon has dropped some"));
            }
            if queue.is_empty {
                self.unconfirmed = 0;
                return Ok(());
            }
            if Instant::now() >= deadline {
                return Err(io::Error::other("the sync daemon does not take them"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
