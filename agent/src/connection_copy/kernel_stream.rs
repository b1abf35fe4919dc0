//! Receives the records of this kernel's master daemon, and makes it send those that it holds back.
//!
//! The daemon keeps its last message for up to 3 s, until the next record does not fit. A flush therefore injects
//! entries for flows on `lo`, the markers, and sends packets through them. Once a marker's record arrives, all earlier
//! records have arrived too.

use std::io;
use std::net::Ipv6Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lvsmesh_core::connection_copy::{MARKERS_PER_FLUSH, Record, decode_message, decode_records};
use lvsmesh_core::kernel_diff::ipvs_settings::{COPY_MASTER_PORT, COPY_MESSAGE_LEN};
use lvsmesh_kernel::ipvs::copy_sockets::{open_listener, read_queue};
use tokio::net::UdpSocket;
use tokio::sync::{Mutex, broadcast, watch};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

use super::ConnectionCopy;

/// A chunk ends with the message that takes it beyond this size.
const CHUNK_LEN: usize = 16 << 10;
/// A link that is so many chunks behind, or 16 MB, misses records.
const MAX_QUEUED_CHUNKS: usize = 1024;
/// The socket cannot have overflowed unless this many chunks are read from it without a pause.
const CHUNKS_PER_DROP_CHECK: usize = 4;

/// The pause in which messages accumulate. A chunk costs about as much to send as the records of several messages.
const BATCHING_TIME: Duration = Duration::from_millis(25);

/// The daemon waits 20 ms before it sends a full message.
const FLUSH_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const FLUSH_ATTEMPTS: u32 = 40;
/// In a fleet with a UDP service, only a flow's second packet makes a record.
const PACKETS_PER_MARKER: usize = 2;

/// Consecutive records of the master daemon.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(super) records: Vec<u8>,
    pub(super) received_at: Instant,
    /// Whether records before these may be lost.
    pub(super) follows_gap: bool,
    /// The last flush that these or earlier records complete.
    pub(super) flushed: u32,
}

#[derive(Debug)]
pub(super) struct KernelStream {
    copy: ConnectionCopy,
    socket: UdpSocket,
    chunks: broadcast::Sender<Arc<Chunk>>,
    /// Counts the attempts of all flushes. Locked during a flush.
    attempts: Mutex<u32>,
    /// The number of the last flush that has begun, and of the last that is complete.
    awaited: AtomicU32,
    flushed: watch::Sender<u32>,
}

impl KernelStream {
    pub(super) fn open(copy: ConnectionCopy) -> io::Result<Self> {
        let chunks = broadcast::Sender::new(MAX_QUEUED_CHUNKS);
        let (attempts, awaited, flushed) = Default::default();
        Ok(Self { copy, socket: open_listener()?, chunks, attempts, awaited, flushed })
    }

    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<Chunk>> {
        self.chunks.subscribe()
    }

    /// Passes the daemon's records to the subscribers. Returns only if the socket fails.
    pub(super) async fn run(&self) -> io::Error {
        let (mut drops, mut busy_chunks) = (0, 0);
        loop {
            if let Err(error) = self.socket.readable().await {
                return error;
            }
            let mut chunk = self.read_chunk();
            busy_chunks = if chunk.records.len() < CHUNK_LEN { 0 } else { busy_chunks + 1 };
            if busy_chunks == CHUNKS_PER_DROP_CHECK {
                busy_chunks = 0;
                let now = read_queue(COPY_MASTER_PORT).map_or(drops, |queue| queue.drops);
                chunk.follows_gap |= std::mem::replace(&mut drops, now) != now;
            }
            let (flushed, length) = (chunk.flushed, chunk.records.len());
            if !chunk.records.is_empty() || chunk.follows_gap {
                let _has_subscribers = self.chunks.send(Arc::new(chunk));
            }
            self.flushed.send_if_modified(|it| std::mem::replace(it, flushed) != flushed);
            let is_flushing = self.awaited.load(Ordering::Relaxed) != flushed;
            if is_flushing || length == 0 || length >= CHUNK_LEN {
                yield_now().await;
            } else {
                sleep(BATCHING_TIME).await;
            }
        }
    }

    fn read_chunk(&self) -> Chunk {
        let flushed = *self.flushed.borrow();
        let mut chunk =
            Chunk { records: Vec::new(), received_at: Instant::now(), follows_gap: false, flushed };
        let mut datagram = [0; COPY_MESSAGE_LEN as usize];
        while chunk.records.len() < CHUNK_LEN
            && let Ok(length) = self.socket.try_recv(&mut datagram)
        {
            let Ok(records) = decode_message(&datagram[..length]) else {
                chunk.follows_gap = true;
                continue;
            };
            chunk.records.extend(records);
            chunk.records.resize(chunk.records.len().next_multiple_of(4), 0);
        }
        let round = self.awaited.load(Ordering::Relaxed);
        if round != flushed
            && decode_records(&chunk.records).flatten().any(|it| it.marker_round() == Some(round))
        {
            chunk.flushed = round;
        }
        chunk
    }

    /// Pushes out the records that the kernel holds back. Returns the number that their last [`Chunk`] has.
    ///
    /// # Errors
    ///
    /// If the daemon stays silent.
    pub(super) async fn flush(&self) -> io::Result<u32> {
        let mut attempts = self.attempts.lock().await;
        let mut flushed = self.flushed.subscribe();
        let round = self.awaited.fetch_add(1, Ordering::Relaxed) + 1;
        for _ in 0..FLUSH_ATTEMPTS {
            // Each attempt needs entries that the kernel has not synced yet.
            *attempts = attempts.wrapping_add(1);
            let has_ipv4_service = self.copy.table.borrow().has_ipv4_service();
            let markers = match has_ipv4_service {
                true => self.send_ipv4_markers(round, *attempts).await?,
                false => self.send_ipv6_markers(round).await?,
            };
            let arrival = timeout(FLUSH_RETRY_INTERVAL, flushed.wait_for(|it| *it == round));
            let has_arrived = arrival.await.is_ok();
            self.copy.injector.lock().await.inject(&markers).await?;
            if has_arrived {
                return Ok(round);
            }
        }
        Err(io::Error::other("the sync daemon sends nothing"))
    }

    /// Returns the markers' entries. They expire in a second once they are injected again.
    async fn send_ipv4_markers(&self, round: u32, attempt: u32) -> io::Result<Vec<Record>> {
        let mut injector = self.copy.injector.lock().await;
        let port = injector.socket()?.local_addr()?.port();
        let markers = Record::markers(round, attempt, port).take(MARKERS_PER_FLUSH.into());
        let markers: Vec<Record> = markers.collect();
        injector.store(&markers).await?;
        let socket = injector.socket()?;
        for marker in &markers {
            for _ in 0..PACKETS_PER_MARKER {
                socket.send_to(&[], marker.virtual_address()).await?;
            }
            while socket.try_recv(&mut []).is_ok() {}
        }
        Ok(markers)
    }

    /// IPv6 has only one loopback address, so each of these markers needs a socket.
    async fn send_ipv6_markers(&self, round: u32) -> io::Result<Vec<Record>> {
        let bind = || std::net::UdpSocket::bind((Ipv6Addr::LOCALHOST, 0));
        let (target, mut clients, mut markers) = (bind()?, Vec::new(), Vec::new());
        let address = target.local_addr()?;
        // Their records are twice as long.
        for _ in 0..MARKERS_PER_FLUSH.div_ceil(2) {
            let client = bind()?;
            markers.push(Record::marker(round, client.local_addr()?, address));
            clients.push(client);
        }
        self.copy.injector.lock().await.store(&markers).await?;
        for client in &clients {
            for _ in 0..PACKETS_PER_MARKER {
                client.send_to(&[], address)?;
            }
        }
        Ok(markers)
    }
}
