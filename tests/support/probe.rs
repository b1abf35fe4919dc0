//! UDP and ARP probes that show which node answers for an address.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::RcvBufForce;

use crate::lab::Node;
use crate::split_brain::Detector;
use crate::{link, timing};

/// UDP port for probes (discard). No virtual service uses it, so the holder itself receives the datagram.
pub const PORT: u16 = 9;

/// A UDP server that replies with its node's name and the request without its first byte. It stops on drop.
#[derive(Debug)]
pub struct Echo {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Echo {
    /// Listens on all IPv4 addresses of the node. Panics if the port is in use.
    #[must_use]
    pub fn start(node: &Node) -> Self {
        Self::listen(node, Ipv4Addr::UNSPECIFIED.into())
    }

    /// Like [`start`](Self::start), for both IPv4 and IPv6.
    #[must_use]
    pub fn dual_stack(node: &Node) -> Self {
        Self::listen(node, Ipv6Addr::UNSPECIFIED.into())
    }

    fn listen(node: &Node, address: IpAddr) -> Self {
        let socket = node.namespace.run_inside(|| UdpSocket::bind((address, PORT)));
        let socket = socket
            .unwrap_or_else(|error| panic!("listen on UDP port {PORT} of {}: {error}", node.name));
        enlarge_receive_buffer(&socket);
        socket.set_read_timeout(Some(Duration::from_millis(50))).expect("the timeout is not zero");
        let stop = Arc::new(AtomicBool::new(false));
        let (stop_flag, name) = (Arc::clone(&stop), node.name.clone());
        let thread = std::thread::spawn(move || {
            timing::raise_thread_priority();
            let mut buffer = [0_u8; 64];
            while !stop_flag.load(Ordering::Relaxed) {
                if let Ok((length, from)) = socket.recv_from(&mut buffer) {
                    let mut reply = name.clone().into_bytes();
                    reply.extend(buffer.get(1..length).unwrap_or_default());
                    // Sending may fail, because tests cut the return path on purpose.
                    let _lost = socket.send_to(&reply, from);
                }
            }
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
    }
}

/// Returns the wildcard socket address in the family of `address`.
fn wildcard_address(address: IpAddr) -> SocketAddr {
    match address {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    }
}

/// Sends one probe from `node`. Returns the name of the node that replies within a second.
#[must_use]
pub fn probe_once(node: &Node, address: impl Into<IpAddr>) -> Option<String> {
    let address = address.into();
    let socket = node.namespace.run_inside(|| UdpSocket::bind(wildcard_address(address))).ok()?;
    socket.set_read_timeout(Some(Duration::from_secs(1))).ok()?;
    socket.send_to(b"?", SocketAddr::from((address, PORT))).ok()?;
    let mut buffer = [0_u8; 64];
    let length = socket.recv(&mut buffer).ok()?;
    Some(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Sends one probe to each address at once. Returns whether `name` has answered all of them within `timeout`.
#[must_use]
pub fn answers_all(node: &Node, addresses: &[IpAddr], name: &str, timeout: Duration) -> bool {
    let socket = node.namespace.run_inside(|| UdpSocket::bind(wildcard_address(addresses[0])));
    let socket = socket.expect("a free port exists");
    enlarge_receive_buffer(&socket);
    socket.set_read_timeout(Some(timeout)).expect("the timeout is not zero");
    for address in addresses {
        let _lost = socket.send_to(b"?", SocketAddr::from((*address, PORT)));
    }
    let mut buffer = [0_u8; 64];
    addresses
        .iter()
        .all(|_| socket.recv(&mut buffer).is_ok_and(|length| buffer[..length] == *name.as_bytes()))
}

/// A reply to a UDP probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeReply {
    /// When the reply was received.
    pub at: Instant,
    /// Name of the node that replied.
    pub by: String,
    /// Sequence number of the probe, starting at 1.
    pub question: u64,
}

/// Sends a UDP probe to an address every millisecond and records the replies, until it is dropped. Fails the test if
/// two machines answer one probe. See [`crate::split_brain`].
#[derive(Debug)]
pub struct Prober {
    replies: Arc<Mutex<Vec<ProbeReply>>>,
    sent_count: Arc<AtomicU64>,
    stop_sender: Arc<AtomicBool>,
    sender: Option<JoinHandle<()>>,
    reader: Option<JoinHandle<()>>,
    stop_reader: Arc<AtomicBool>,
    split_brain_detector: Arc<Detector>,
}

/// A gap between two consecutive replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// Time of the last reply before the gap.
    pub started_at: Instant,
    pub duration: Duration,
    pub responder_before: String,
    pub responder_after: String,
}

impl Prober {
    /// Starts probing `address` from `node`.
    #[must_use]
    pub fn start(node: &Node, address: impl Into<IpAddr>) -> Self {
        Self::start_with_interval(Duration::from_millis(1), node, address)
    }

    /// Like [`Self::start`], with a custom interval between probes.
    #[must_use]
    pub fn start_with_interval(
        interval: Duration,
        node: &Node,
        address: impl Into<IpAddr>,
    ) -> Self {
        let address = address.into();
        let socket = node
            .namespace
            .run_inside(|| UdpSocket::bind(wildcard_address(address)))
            .expect("some port is free");
        enlarge_receive_buffer(&socket);
        socket.set_read_timeout(Some(Duration::from_millis(50))).expect("the timeout is not zero");
        let replies = Arc::new(Mutex::new(Vec::new()));
        let stop_sender = Arc::new(AtomicBool::new(false));
        let sent_count = Arc::new(AtomicU64::new(0));
        let send_socket = socket.try_clone().expect("a socket can be cloned");
        let (stop_flag, counter) = (Arc::clone(&stop_sender), Arc::clone(&sent_count));
        let sender = std::thread::spawn(move || {
            timing::raise_thread_priority();
            let mut next = Instant::now();
            while !stop_flag.load(Ordering::Relaxed) {
                let question = counter.fetch_add(1, Ordering::Relaxed) + 1;
                let text = format!("? {question}");
                // A missing route or neighbour counts as a lost probe.
                let _lost = send_socket.send_to(text.as_bytes(), SocketAddr::from((address, PORT)));
                next += interval;
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
            }
        });
        let (thread_replies, stop_reader) =
            (Arc::clone(&replies), Arc::new(AtomicBool::new(false)));
        let split_brain_detector = Arc::new(Detector::new(&[]));
        let (stop_flag, thread_detector) =
            (Arc::clone(&stop_reader), Arc::clone(&split_brain_detector));
        let reader = std::thread::spawn(move || {
            timing::raise_thread_priority();
            let mut first_responders = BTreeMap::new();
            let mut buffer = [0_u8; 64];
            while !stop_flag.load(Ordering::Relaxed) {
                let Ok(length) = socket.recv(&mut buffer) else { continue };
                let at = Instant::now();
                let text = String::from_utf8_lossy(&buffer[..length]);
                let Some((by, question)) = text.split_once(' ') else { continue };
                let Ok(question) = question.parse() else { continue };
                let first: &String =
                    first_responders.entry(question).or_insert_with(|| by.to_owned());
                if first != by {
                    let request = format!("one datagram to {address}");
                    thread_detector.record_double_answer(&request, &[first.clone(), by.to_owned()]);
                }
                let reply = ProbeReply { at, by: by.to_owned(), question };
                thread_replies.lock().unwrap_or_else(PoisonError::into_inner).push(reply);
            }
        });
        Self {
            replies,
            sent_count,
            stop_sender,
            sender: Some(sender),
            reader: Some(reader),
            stop_reader,
            split_brain_detector,
        }
    }

    #[must_use]
    pub fn sent_count(&self) -> u64 {
        self.sent_count.load(Ordering::Relaxed)
    }

    /// Returns the replies to the probes with a number above `sequence`, oldest first.
    #[must_use]
    pub fn replies_after(&self, sequence: u64) -> Vec<ProbeReply> {
        let replies = self.replies.lock().unwrap_or_else(PoisonError::into_inner);
        replies.iter().filter(|reply| reply.question > sequence).cloned().collect()
    }

    /// Stops probing and waits for the last replies. Returns the numbers of sent and of unanswered probes.
    #[must_use]
    pub fn finish(mut self) -> (usize, usize) {
        self.stop_sender.store(true, Ordering::Relaxed);
        if let Some(sender) = self.sender.take() {
            let _ended = sender.join();
        }
        let sent = usize::try_from(self.sent_count()).expect("a test asks less often");
        // Wait until no reply has arrived for half a second.
        let mut received = usize::MAX;
        while received != self.replies().len() {
            received = self.replies().len();
            std::thread::sleep(Duration::from_millis(500));
        }
        (sent, sent - received)
    }

    /// Returns all replies so far, oldest first.
    #[must_use]
    pub fn replies(&self) -> Vec<ProbeReply> {
        self.replies.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the node that sent the latest reply, unless that reply is older than `max_age`.
    #[must_use]
    pub fn current_responder(&self, max_age: Duration) -> Option<String> {
        let replies = self.replies.lock().unwrap_or_else(PoisonError::into_inner);
        replies.last().filter(|reply| reply.at.elapsed() <= max_age).map(|reply| reply.by.clone())
    }

    /// Returns the longest gap between replies that ends after `since`, with a margin of 10 ms because the last reply
    /// arrives just before the fault.
    #[must_use]
    pub fn longest_outage(&self, since: Instant) -> Option<Outage> {
        let replies = self.replies();
        let since = since.checked_sub(Duration::from_millis(10)).unwrap_or(since);
        let outages = replies.windows(2).filter_map(|pair| match pair {
            [before, after] => Some(Outage {
                started_at: before.at,
                duration: after.at - before.at,
                responder_before: before.by.clone(),
                responder_after: after.by.clone(),
            }),
            _ => None,
        });
        outages
            .filter(|outage| outage.started_at + outage.duration >= since)
            .max_by_key(|outage| outage.duration)
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.stop_sender.store(true, Ordering::Relaxed);
        self.stop_reader.store(true, Ordering::Relaxed);
        for thread in [self.sender.take(), self.reader.take()].into_iter().flatten() {
            let _ended = thread.join();
        }
        self.split_brain_detector.assert_no_split_brain();
    }
}

/// Makes a node repeatedly resolve an address by ARP or neighbour solicitation, until dropped. [`crate::capture`]
/// records the replies.
#[derive(Debug)]
pub struct ArpProber {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl ArpProber {
    #[must_use]
    pub fn start(node: &Node, address: impl Into<IpAddr>, interval: Duration) -> Self {
        let address = address.into();
        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = Arc::clone(&stop);
        let thread = node.namespace.spawn_thread(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .expect("a runtime needs only descriptors");
            let socket = UdpSocket::bind(wildcard_address(address)).expect("some port is free");
            runtime.block_on(async {
                let (connection, handle, _) =
                    rtnetlink::new_connection().expect("a netlink socket needs no rights");
                let connection = tokio::spawn(connection);
                while !stop_flag.load(Ordering::Relaxed) {
                    // With no cache entry, the kernel sends a new request for the next packet.
                    link::flush_neighbour(&handle, address)
                        .await
                        .expect("root may forget neighbours");
                    let _lost = socket.send_to(b"?", SocketAddr::from((address, PORT)));
                    tokio::time::sleep(interval).await;
                }
                connection.abort();
            });
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for ArpProber {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            let _ended = thread.join();
        }
    }
}

/// Enlarges the receive buffer to several seconds of datagrams. Otherwise, datagrams dropped while the reader waits for
/// a CPU would count as lost by the fleet.
fn enlarge_receive_buffer(socket: &UdpSocket) {
    setsockopt(socket, RcvBufForce, &(4 << 20)).expect("root may have large buffers");
}
