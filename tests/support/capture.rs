//! Captures ARP, neighbour discovery and VRRP frames as they enter the switch.

use std::collections::BTreeMap;
use std::io::IoSliceMut;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use nix::sys::socket::{
    AddressFamily, ControlMessageOwned, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType,
    recvmsg, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;
use socket2::{SockFilter, SockRef};

use crate::netns::Namespace;
use crate::split_brain::Detector;
use crate::timing;

/// Socket filter that drops IPv4 other than VRRP, and outgoing frames: only the ingress port identifies the sender.
const FILTER: [SockFilter; 8] = {
    let (load_word, load_half, load_byte, jump_if_equal, keep) = (0x20, 0x28, 0x30, 0x15, 0x06);
    let (packet_type, outgoing) = (0xffff_f004, libc::PACKET_OUTGOING as u32);
    [
        SockFilter::new(load_word, 0, 0, packet_type),
        SockFilter::new(jump_if_equal, 5, 0, outgoing),
        SockFilter::new(load_half, 0, 0, 12),
        SockFilter::new(jump_if_equal, 0, 2, 0x0800),
        SockFilter::new(load_byte, 0, 0, 23),
        SockFilter::new(jump_if_equal, 0, 1, 112),
        SockFilter::new(keep, 0, 0, u32::MAX),
        SockFilter::new(keep, 0, 0, 0),
    ]
};

/// Upper bound on the number of frames in the socket's buffer.
const MAX_BUFFERED_FRAMES: u32 = 150_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedFrame {
    pub captured_at: Instant,
    /// Name of the node on the ingress port.
    pub sender: String,
    pub frame: Frame,
}

/// The kinds of frame that a [`Capture`] records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Frame {
    /// ARP (RFC 826).
    Arp {
        /// Whether this is a reply rather than a request.
        reply: bool,
        /// Sender protocol address.
        sender: Ipv4Addr,
        /// Target protocol address. Equals `sender` in a gratuitous ARP.
        target: Ipv4Addr,
        /// MAC address of the requester: the sender of a request, or the target of a reply.
        asker: [u8; 6],
    },
    /// A neighbour solicitation (RFC 4861 §4.3), excluding duplicate address detection.
    Solicitation { target: Ipv6Addr },
    /// A neighbour advertisement (RFC 4861 §4.4).
    Neighbour { target: Ipv6Addr, solicited: bool },
    /// A VRRP advertisement (RFC 3768, RFC 9568) over IPv4 or IPv6.
    Advert {
        /// 2 or 3.
        version: u8,
        vrid: u8,
        /// Priority 0 announces that the sender stops being master.
        priority: u8,
    },
}

impl Frame {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let kind = u16::from_be_bytes([*bytes.get(12)?, *bytes.get(13)?]);
        let payload = bytes.get(14..)?;
        let address =
            |at: usize| Some(Ipv4Addr::from(<[u8; 4]>::try_from(payload.get(at..at + 4)?).ok()?));
        match kind {
            0x0806 => {
                let reply = *payload.get(7)? == 2;
                let asker = if reply { 18 } else { 8 };
                Some(Self::Arp {
                    reply,
                    sender: address(14)?,
                    target: address(24)?,
                    asker: payload.get(asker..asker + 6)?.try_into().ok()?,
                })
            }
            0x0800 if *payload.get(9)? == 112 => {
                Self::parse_advert(payload.get(usize::from(payload.first()? & 0x0f) * 4..)?)
            }
            0x86dd if *payload.get(6)? == 112 => Self::parse_advert(payload.get(40..)?),
            0x86dd if *payload.get(6)? == 58 => {
                let message = payload.get(40..)?;
                let target: [u8; 16] = message.get(8..24)?.try_into().ok()?;
                let target = Ipv6Addr::from(target);
                match *message.first()? {
                    135 if payload.get(8..24)? != [0; 16] => Some(Self::Solicitation { target }),
                    136 => Some(Self::Neighbour { target, solicited: message.get(4)? & 0x40 != 0 }),
                    _ => None,
                }
            }
            _ => None,
        }
    }

    fn parse_advert(message: &[u8]) -> Option<Self> {
        Some(Self::Advert {
            version: message.first()? >> 4,
            vrid: *message.get(1)?,
            priority: *message.get(2)?,
        })
    }

    /// Whether this is an ARP request or a neighbour solicitation for `address`.
    #[must_use]
    pub fn is_request_for(&self, address: IpAddr) -> bool {
        match *self {
            Self::Arp { reply: false, sender, target, .. } => {
                target == address && sender != address
            }
            Self::Solicitation { target } => target == address,
            Self::Arp { .. } | Self::Neighbour { .. } | Self::Advert { .. } => false,
        }
    }

    /// Whether this is a solicited ARP reply or neighbour advertisement for `address`.
    #[must_use]
    pub fn is_reply_for(&self, address: IpAddr) -> bool {
        match *self {
            Self::Arp { reply: true, sender, target, .. } => sender == address && target != address,
            Self::Neighbour { target, solicited } => solicited && target == address,
            Self::Arp { .. } | Self::Solicitation { .. } | Self::Advert { .. } => false,
        }
    }
}

/// The requested address and, for ARP, the requester's MAC address, which the reply repeats.
type RequestKey = (IpAddr, Option<[u8; 6]>);

/// For each address and requester: the nodes that answered the latest ARP request or neighbour solicitation. A
/// requester retries only after the replies to its previous request are due.
#[derive(Debug, Default)]
struct Responders(BTreeMap<RequestKey, Vec<String>>);

impl Responders {
    /// Records a frame. If several nodes have now answered the same request, returns the address and those nodes.
    fn record_frame(&mut self, from: &str, frame: Frame) -> Option<(IpAddr, &[String])> {
        let request: RequestKey = match frame {
            Frame::Arp { reply: false, target, asker, .. } => (target.into(), Some(asker)),
            Frame::Arp { reply: true, sender, asker, .. } => (sender.into(), Some(asker)),
            Frame::Solicitation { target } | Frame::Neighbour { target, .. } => {
                (target.into(), None)
            }
            Frame::Advert { .. } => return None,
        };
        let (address, _) = request;
        if frame.is_request_for(address) {
            self.0.insert(request, Vec::new());
        }
        let machines = self.0.get_mut(&request).filter(|_| frame.is_reply_for(address))?;
        if machines.iter().any(|machine| machine == from) {
            return None;
        }
        machines.push(from.to_owned());
        (machines.len() > 1).then_some((address, machines))
    }
}

/// A packet capture that runs until it is dropped. Fails the test if two machines answer one request for any address.
/// See [`crate::split_brain`].
#[derive(Debug)]
pub struct Capture {
    frames: Arc<Mutex<Vec<CapturedFrame>>>,
    dropped_frames: Arc<AtomicU32>,
    split_brain_detector: Arc<Detector>,
    stop: Arc<AtomicBool>,
    reader: Option<JoinHandle<()>>,
}

impl Capture {
    /// Opens a socket in the switch, which queues frames from now on.
    pub(crate) fn open_socket(switch: &Namespace) -> OwnedFd {
        switch.run_inside(|| {
            socket(
                AddressFamily::Packet,
                SockType::Raw,
                SockFlag::SOCK_CLOEXEC,
                SockProtocol::EthAll,
            )
            .expect("root may open a packet socket")
        })
    }

    pub(crate) fn start(
        socket: OwnedFd,
        ports: BTreeMap<u32, String>,
        tolerated: &[String],
    ) -> Self {
        let frames = Arc::new(Mutex::new(Vec::new()));
        let split_brain_detector = Arc::new(Detector::new(tolerated));
        let stop = Arc::new(AtomicBool::new(false));
        setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::new(0, 50_000))
            .expect("a receive timeout can be set");
        // Exceed `net/core/rmem_max`, as root may, so that no frames are lost while the reader waits for a CPU.
        setsockopt(&socket, sockopt::RcvBufForce, &(32 << 20)).expect("root may set any buffer");
        setsockopt(&socket, sockopt::RxqOvfl, &1).expect("drops can be counted");
        SockRef::from(&socket).attach_filter(&FILTER).expect("the filter is valid");
        let dropped_frames = Arc::new(AtomicU32::new(0));
        let drop_counter = Arc::clone(&dropped_frames);
        let (thread_frames, stop_flag, thread_detector) =
            (Arc::clone(&frames), Arc::clone(&stop), Arc::clone(&split_brain_detector));
        let reader = std::thread::spawn(move || {
            timing::raise_thread_priority();
            let mut buffer = [0_u8; 256];
            let mut control = nix::cmsg_space!(u32);
            let mut responders = Responders::default();
            let mut backlog = MAX_BUFFERED_FRAMES;
            while backlog > 0 {
                // Frames that are queued when the capture ends are still checked.
                let is_stopping = stop_flag.load(Ordering::Relaxed);
                backlog -= u32::from(is_stopping);
                let flags = if is_stopping { MsgFlags::MSG_DONTWAIT } else { MsgFlags::empty() };
                let mut parts = [IoSliceMut::new(&mut buffer)];
                let control = Some(control.as_mut_slice());
                let message =
                    match recvmsg::<LinkAddr>(socket.as_raw_fd(), &mut parts, control, flags) {
                        Ok(message) => message,
                        Err(_) if is_stopping => break,
                        Err(_) => continue,
                    };
                let captured_at = Instant::now();
                if let Some(ControlMessageOwned::RxqOvfl(total)) =
                    message.cmsgs().expect("the counter fits").next()
                    && drop_counter.swap(total, Ordering::Relaxed) != total
                {
                    // A lost request would make its answer look like a second answer to the request before it.
                    responders = Responders::default();
                }
                let (Some(from), length) = (message.address, message.bytes) else { continue };
                // Frames that were queued before the filter was attached have not passed it.
                if from.pkttype() == libc::PACKET_OUTGOING {
                    continue;
                }
                let Some(node) =
                    u32::try_from(from.ifindex()).ok().and_then(|port| ports.get(&port))
                else {
                    continue;
                };
                if let Some(frame) = buffer.get(..length).and_then(Frame::parse) {
                    if let Some((address, machines)) = responders.record_frame(node, frame) {
                        let request =
                            format!("one request for {address}, the second with {frame:?}");
                        thread_detector.record_double_answer(&request, machines);
                    }
                    let mut frames = thread_frames.lock().unwrap_or_else(PoisonError::into_inner);
                    frames.push(CapturedFrame { captured_at, sender: node.clone(), frame });
                }
            }
        });
        Self { frames, dropped_frames, split_brain_detector, stop, reader: Some(reader) }
    }

    /// Returns all captured frames, oldest first.
    #[must_use]
    pub fn frames(&self) -> Vec<CapturedFrame> {
        self.frames.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    #[must_use]
    pub fn frame_count(&self) -> usize {
        self.frames.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Number of frames that the kernel dropped because the reader fell behind.
    #[must_use]
    pub fn dropped_frames(&self) -> u32 {
        self.dropped_frames.load(Ordering::Relaxed)
    }

    /// Returns the captured frames after the first `count`.
    #[must_use]
    pub fn frames_after(&self, count: usize) -> Vec<CapturedFrame> {
        let frames = self.frames.lock().unwrap_or_else(PoisonError::into_inner);
        frames.get(count..).unwrap_or_default().to_vec()
    }

    /// Returns the adverts captured within the last `max_age`.
    #[must_use]
    pub fn recent_adverts(&self, max_age: Duration) -> Vec<CapturedFrame> {
        let mut frames = self.frames();
        frames.retain(|captured| {
            matches!(captured.frame, Frame::Advert { .. })
                && captured.captured_at.elapsed() <= max_age
        });
        frames
    }

    /// Returns the time and responders of each request for `address` that several nodes answered, even if tolerated.
    #[must_use]
    pub fn double_answers(&self, address: impl Into<IpAddr>) -> Vec<(Instant, Vec<String>)> {
        let address = address.into();
        let mut responders = Responders::default();
        let to_double_answer = |captured: CapturedFrame| {
            let (requested, machines) =
                responders.record_frame(&captured.sender, captured.frame)?;
            (requested == address).then(|| (captured.captured_at, machines.to_vec()))
        };
        self.frames().into_iter().filter_map(to_double_answer).collect()
    }

    /// Returns each node that answered for `address` with its number of consecutive replies, in order.
    #[must_use]
    pub fn responder_runs(&self, address: impl Into<IpAddr>) -> Vec<(String, usize)> {
        let address = address.into();
        let mut runs: Vec<(String, usize)> = Vec::new();
        for captured in self.frames() {
            if !captured.frame.is_reply_for(address) {
                continue;
            }
            match runs.last_mut() {
                Some((node, count)) if *node == captured.sender => *count += 1,
                _ => runs.push((captured.sender, 1)),
            }
        }
        runs
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(reader) = self.reader.take() {
            let _ended = reader.join();
        }
        self.split_brain_detector.assert_no_split_brain();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(feature = "privileged")]
    #[test]
    fn buffer_overflow_is_counted_and_not_reported_as_split_brain() {
        use lvsmesh_core::packet::arp::{BROADCAST, Operation, Packet};
        use lvsmesh_kernel::raw::{FrameSender, LinkTarget};

        use crate::document::{CLIENT, LVS_1, LVS_2, VIP};

        let lab = crate::Lab::new(&[LVS_1, LVS_2, CLIENT]);
        let [first, second, client] = [LVS_1, LVS_2, CLIENT].map(|(name, _)| {
            let (sender, link) = lab.node(name).namespace.run_inside(|| {
                let index = nix::net::if_::if_nametoindex("eth0").unwrap();
                (FrameSender::open().unwrap(), LinkTarget::new(index).unwrap())
            });
            move |packet: Packet| sender.send(&link, &packet.encode(BROADCAST)).unwrap()
        });
        let request = |n: u8| Packet {
            operation: Operation::Request,
            sender_mac: [2, 0, 0, 0, 0, n],
            sender: CLIENT.1,
            target_mac: [0; 6],
            target: VIP,
        };
        let reply = Packet {
            operation: Operation::Reply,
            sender_mac: [2, 0, 0, 0, 1, 0],
            sender: VIP,
            target_mac: request(1).sender_mac,
            target: CLIENT.1,
        };
        let capture = lab.start_capture();

        // The reader blocks on this lock, so the last request is dropped.
        let frames_lock = capture.frames.lock().unwrap();
        client(request(1));
        first(reply);
        (0..MAX_BUFFERED_FRAMES).for_each(|_| client(request(2)));
        client(request(1));
        drop(frames_lock);
        timing::eventually("the capture has both replies", Duration::from_secs(20), || {
            second(reply);
            (capture.responder_runs(VIP).len() == 2).then_some(())
        });
        assert!(capture.dropped_frames() > 0);
    }

    #[cfg(feature = "privileged")]
    #[test]
    fn reply_queued_before_the_filter_is_attached_counts_once() {
        use lvsmesh_core::packet::arp::{BROADCAST, Operation, Packet};
        use lvsmesh_kernel::raw::{FrameSender, LinkTarget};

        use crate::document::{CLIENT, LVS_1, VIP};

        let lab = crate::Lab::new(&[LVS_1, CLIENT]);
        let send = |name: &str, operation, sender, target| {
            let mac = [2, 0, 0, 0, 0, 1];
            let packet = Packet { operation, sender_mac: mac, sender, target_mac: mac, target };
            lab.node(name).namespace.run_inside(|| {
                let link = LinkTarget::new(nix::net::if_::if_nametoindex("eth0").unwrap()).unwrap();
                FrameSender::open().unwrap().send(&link, &packet.encode(BROADCAST)).unwrap();
            });
        };
        let socket = lab.open_capture_socket();
        send(CLIENT.0, Operation::Request, CLIENT.1, VIP);
        send(LVS_1.0, Operation::Reply, VIP, CLIENT.1);
        let capture = lab.start_capture_on(socket);
        timing::eventually("a later frame is captured", Duration::from_secs(20), || {
            send(CLIENT.0, Operation::Reply, CLIENT.1, VIP);
            (!capture.responder_runs(CLIENT.1).is_empty()).then_some(())
        });
        assert_eq!(capture.responder_runs(VIP), [(LVS_1.0.to_owned(), 1)]);
    }

    #[test]
    fn double_answer_requires_two_machines_replying_to_one_request() {
        let (vip, client) = (Ipv4Addr::new(192, 168, 3, 100), Ipv4Addr::new(192, 168, 3, 10));
        let request =
            |n| ("c", Frame::Arp { reply: false, sender: client, target: vip, asker: [n; 6] });
        let reply = |n| Frame::Arp { reply: true, sender: vip, target: client, asker: [n; 6] };
        let gratuitous = Frame::Arp { reply: true, sender: vip, target: vip, asker: [1; 6] };
        let target = Ipv6Addr::LOCALHOST;
        let solicit = ("c", Frame::Solicitation { target });
        let advertise = |solicited| Frame::Neighbour { target, solicited };
        #[rustfmt::skip]
        let cases = [
            ("two machines",        vec![request(1), ("a", reply(1)), ("b", reply(1))],             true),
            ("one machine twice",   vec![request(1), ("a", reply(1)), ("a", reply(1))],             false),
            ("a failover",          vec![request(1), ("a", reply(1)), request(1), ("b", reply(1))],     false),
            ("two requesters",      vec![request(1), request(2), ("a", reply(1)), ("b", reply(2))],     false),
            ("a late answer",       vec![request(1), ("a", reply(1)), request(2), ("b", reply(1))],     true),
            ("gratuitous ARP",      vec![request(1), ("a", reply(1)), ("b", gratuitous)],           false),
            ("IPv6",                vec![solicit, ("a", advertise(true)), ("b", advertise(true))],  true),
            ("IPv6, unsolicited",   vec![solicit, ("a", advertise(true)), ("b", advertise(false))], false),
        ];
        for (case, frames, expected) in cases {
            let mut responders = Responders::default();
            let found =
                frames.iter().any(|(from, frame)| responders.record_frame(from, *frame).is_some());
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn parses_neighbour_solicitation_and_advertisement() {
        let target = Ipv6Addr::new(0xfd00, 3, 0, 0, 0, 0, 0, 0x64);
        let frame = |source: Ipv6Addr, kind: u8, flags: u8| {
            let mut frame = vec![0_u8; 12];
            frame.extend([0x86, 0xdd, 0x60, 0, 0, 0, 0, 24, 58, 255]);
            frame.extend(source.octets());
            frame.extend([0; 16]);
            frame.extend([kind, 0, 0, 0, flags, 0, 0, 0]);
            frame.extend(target.octets());
            Frame::parse(&frame)
        };
        let solicitation = Frame::Solicitation { target };
        assert_eq!(frame(Ipv6Addr::LOCALHOST, 135, 0), Some(solicitation));
        assert_eq!(frame(Ipv6Addr::UNSPECIFIED, 135, 0), None, "a test for duplicates");
        let advertisement = Frame::Neighbour { target, solicited: true };
        assert_eq!(frame(target, 136, 0x60), Some(advertisement));
        assert!(
            advertisement.is_reply_for(target.into()) && solicitation.is_request_for(target.into())
        );
        let unsolicited = Frame::Neighbour { target, solicited: false };
        assert_eq!(frame(target, 136, 0x20), Some(unsolicited));
        assert!(!unsolicited.is_reply_for(target.into()));
    }

    #[test]
    fn parses_vrrp_advert_and_arp() {
        let mut advert = vec![0_u8; 12];
        advert.extend([
            0x08, 0x00, 0x45, 0, 0, 40, 0, 0, 0, 0, 255, 112, 0, 0, 192, 168, 3, 101, 224, 0, 0, 18,
        ]);
        advert.extend([0x21, 51, 200, 1]);
        assert_eq!(
            Frame::parse(&advert),
            Some(Frame::Advert { version: 2, vrid: 51, priority: 200 })
        );

        let mut reply = vec![0_u8; 12];
        reply.extend([
            0x08, 0x06, 0, 1, 8, 0, 6, 4, 0, 2, 1, 1, 1, 1, 1, 1, 192, 168, 3, 100, 2, 2, 2, 2, 2,
            2, 192, 168, 3, 10,
        ]);
        let (sender, target) = (Ipv4Addr::new(192, 168, 3, 100), Ipv4Addr::new(192, 168, 3, 10));
        let asker = [2; 6];
        assert_eq!(Frame::parse(&reply), Some(Frame::Arp { reply: true, sender, target, asker }));
        reply[21] = 1;
        let asker = [1; 6];
        assert_eq!(Frame::parse(&reply), Some(Frame::Arp { reply: false, sender, target, asker }));
        assert_eq!(Frame::parse(&reply[..20]), None, "a short frame is no frame");
    }
}
