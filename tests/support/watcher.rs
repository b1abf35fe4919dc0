//! Probes a VIP 1,000 times per second by ARP and by UDP, and records which machines claim it.
//!
//! Each probe has a sequence number that its reply repeats: in the requester's MAC address for ARP, and in the payload
//! for UDP. This matches late and duplicate replies to their probe. Claims are captured as they enter the switch, so
//! they are recorded even if the switch then drops them.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use lvsmesh_core::packet::arp::{BROADCAST, Operation, Packet};
use lvsmesh_kernel::raw::{FrameSender, LinkTarget};
use nix::net::if_::if_nametoindex;

use crate::capture::{Capture, CapturedFrame, Frame};
use crate::lab::{Lab, Node};
use crate::probe::{ProbeReply, Prober};
use crate::timing;

/// Source address of the ARP probes. No lab machine uses it, so the probes' varying MAC addresses do not corrupt any
/// ARP cache.
const PROBE_SOURCE: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 9);

/// Locally administered unicast prefix of the probes' MAC addresses. The other four bytes are the sequence number.
const PROBE_MAC_PREFIX: [u8; 2] = [0x02, 0x3f];

const PROBE_INTERVAL: Duration = Duration::from_millis(1);

/// Probes a VIP until it is dropped. Fails the test if two machines answer one request. See [`crate::split_brain`].
#[derive(Debug)]
pub struct Watcher {
    vip: Ipv4Addr,
    capture: Capture,
    prober: Prober,
    arp_sent_count: Arc<AtomicU32>,
    stop: Arc<AtomicBool>,
    arp_thread: Option<JoinHandle<()>>,
}

/// A position in the recording. [`Watcher::since`] returns the [`Observations`] after it.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    frame_count: usize,
    arp_sequence: u32,
    udp_sequence: u64,
}

impl Mark {
    /// Whether the ARP request with this sequence number was sent before the mark.
    #[must_use]
    pub fn is_after_arp_request(&self, sequence: u32) -> bool {
        sequence <= self.arp_sequence
    }

    /// Returns the number of UDP probes sent after the mark, up to and including `sequence`.
    #[must_use]
    pub fn udp_probes_up_to(&self, sequence: u64) -> u64 {
        sequence.saturating_sub(self.udp_sequence)
    }
}

/// The kind of frame with which a machine claims the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClaimKind {
    /// A reply to the watcher's ARP request with this sequence number.
    Answer(u32),
    /// Any other ARP packet from the VIP, such as a gratuitous ARP or a reply to another host.
    Arp,
    /// A VRRP advert with a priority above 0.
    Advert,
}

/// A frame with which a machine claims the VIP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// When the frame was captured at the switch.
    pub at: Instant,
    /// Name of the machine that sent the frame.
    pub by: String,
    /// The kind of frame that made the claim.
    pub way: ClaimKind,
}

/// The claims and UDP replies recorded since a [`Mark`].
#[derive(Clone, Debug)]
pub struct Observations {
    /// Claims in the order in which they reached the switch.
    pub claims: Vec<Claim>,
    /// Replies to UDP probes, in the order in which the probes were sent.
    pub udp_replies: Vec<ProbeReply>,
}

impl Watcher {
    /// Starts probing `vip` from the node `from`, and capturing at the switch. Needs root.
    #[must_use]
    pub fn start(lab: &Lab, from: &Node, vip: Ipv4Addr) -> Self {
        let capture = lab.start_capture();
        let stop = Arc::new(AtomicBool::new(false));
        let arp_sent_count = Arc::new(AtomicU32::new(0));
        let (stop_flag, counter, mac) = (Arc::clone(&stop), Arc::clone(&arp_sent_count), from.mac);
        let asking = from.namespace.spawn_thread(move || {
            timing::raise_thread_priority();
            let interface = if_nametoindex("eth0").expect("a machine of a lab has eth0");
            let target = LinkTarget::new(interface).expect("eth0 is there");
            let sender = FrameSender::open().expect("root may open a packet socket");
            let mut next = Instant::now();
            while !stop_flag.load(Ordering::Relaxed) {
                let sequence = counter.fetch_add(1, Ordering::Relaxed) + 1;
                // The request is lost if the queue is full.
                let _lost = sender.send(&target, &arp_probe(mac, sequence, vip));
                next += PROBE_INTERVAL;
                std::thread::sleep(next.saturating_duration_since(Instant::now()));
            }
        });
        let prober = Prober::start(from, vip);
        Self { vip, capture, prober, arp_sent_count, stop, arp_thread: Some(asking) }
    }

    /// Returns the current position in the recording.
    #[must_use]
    pub fn mark(&self) -> Mark {
        Mark {
            frame_count: self.capture.frame_count(),
            arp_sequence: self.arp_sent_count.load(Ordering::Relaxed),
            udp_sequence: self.prober.sent_count(),
        }
    }

    /// Returns the claims and replies recorded since `mark`.
    #[must_use]
    pub fn since(&self, mark: Mark) -> Observations {
        let vip = self.vip;
        let claims = self.capture.frames_after(mark.frame_count).into_iter();
        let claims = claims.filter_map(|CapturedFrame { captured_at, sender, frame }| {
            claim_kind(frame, vip).map(|way| Claim { at: captured_at, by: sender, way })
        });
        let mut udp_replies = self.prober.replies_after(mark.udp_sequence);
        udp_replies.sort_by_key(|reply| reply.question);
        Observations { claims: claims.collect(), udp_replies }
    }

    /// Whether no machine claims the VIP for `duration`. On a busy machine the capture lags, which looks like silence,
    /// so this also waits until a later request has been captured.
    #[must_use]
    pub fn is_silent_for(&self, duration: Duration) -> bool {
        let start = self.mark();
        std::thread::sleep(duration);
        let end = self.mark();
        let is_later = |captured: &CapturedFrame| {
            matches!(captured.frame, Frame::Arp { sender: PROBE_SOURCE, asker: [_, _, number @ ..], .. }
                if !end.is_after_arp_request(u32::from_be_bytes(number)))
        };
        timing::eventually("the capture catches up", Duration::from_secs(20), || {
            self.capture.frames_after(end.frame_count).iter().any(is_later).then_some(())
        });
        self.since(start).claims.is_empty()
    }

    /// Returns the numbers of ARP probes and UDP probes sent since `mark`.
    #[must_use]
    pub fn sent_since(&self, mark: Mark) -> (u32, u64) {
        let now = self.mark();
        (now.arp_sequence - mark.arp_sequence, now.udp_sequence - mark.udp_sequence)
    }

    #[must_use]
    pub fn dropped_frames(&self) -> u32 {
        self.capture.dropped_frames()
    }

    /// Returns the machine that sent both the latest ARP reply and the latest UDP reply to probes after `mark`.
    #[must_use]
    pub fn answered_by(&self, mark: Mark) -> Option<String> {
        let observations = self.since(mark);
        let is_new_reply = |claim: &&Claim| matches!(claim.way, ClaimKind::Answer(sequence) if sequence > mark.arp_sequence);
        let arp = observations.claims.iter().rev().find(is_new_reply)?;
        let datagram = observations.udp_replies.last()?;
        (arp.by == datagram.by).then(|| arp.by.clone())
    }

    /// Returns the UDP prober, for measuring outages.
    #[must_use]
    pub fn prober(&self) -> &Prober {
        &self.prober
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.arp_thread.take() {
            let result = thread.join();
            // If the probe thread panicked, the observations are incomplete.
            if !std::thread::panicking() {
                result.expect("the watcher has asked to its end");
            }
        }
    }
}

impl Observations {
    /// Returns the sequence number and the responders of each ARP request that more than one machine answered.
    #[must_use]
    pub fn double_answers(&self) -> Vec<(u32, Vec<String>)> {
        let probe_reply = |claim: &Claim| match claim.way {
            ClaimKind::Answer(sequence) => Some((sequence, claim.by.clone())),
            ClaimKind::Arp | ClaimKind::Advert => None,
        };
        find_double_answers(self.claims.iter().filter_map(probe_reply))
    }

    /// Returns the claims by a machine that is not in `holders`, or that a later holder had already replaced.
    #[must_use]
    pub fn out_of_order_claims(&self, holders: &[String]) -> Vec<Claim> {
        let senders = self.claims.iter().map(|claim| claim.by.as_str());
        out_of_order_indices(senders, holders)
            .into_iter()
            .map(|index| self.claims[index].clone())
            .collect()
    }

    /// Returns the UDP replies from a machine that is not in `holders`, or that a later holder had already replaced.
    #[must_use]
    pub fn out_of_order_replies(&self, holders: &[String]) -> Vec<ProbeReply> {
        let responders = self.udp_replies.iter().map(|reply| reply.by.as_str());
        out_of_order_indices(responders, holders)
            .into_iter()
            .map(|index| self.udp_replies[index].clone())
            .collect()
    }

    /// Returns the sender and the length of each run of consecutive claims from one machine.
    #[must_use]
    pub fn claim_runs(&self) -> Vec<(String, usize)> {
        let mut runs: Vec<(String, usize)> = Vec::new();
        for claim in &self.claims {
            match runs.last_mut() {
                Some((sender, count)) if *sender == claim.by => *count += 1,
                _ => runs.push((claim.by.clone(), 1)),
            }
        }
        runs
    }
}

/// Returns the indices at which `senders` violates the order of `holders`. After a holder has sent, earlier holders
/// must not send unless they appear in `holders` again. Holders that never send are skipped.
fn out_of_order_indices<'a>(
    senders: impl Iterator<Item = &'a str>,
    holders: &[String],
) -> Vec<usize> {
    let mut rest = holders;
    let mut indices = Vec::new();
    for (index, sender) in senders.enumerate() {
        match rest.iter().position(|holder| holder == sender) {
            Some(position) => rest = &rest[position..],
            None => indices.push(index),
        }
    }
    indices
}

fn find_double_answers<N: Ord>(
    replies: impl Iterator<Item = (N, String)>,
) -> Vec<(N, Vec<String>)> {
    let mut by_sequence: BTreeMap<N, Vec<String>> = BTreeMap::new();
    for (sequence, by) in replies {
        let responders = by_sequence.entry(sequence).or_default();
        if !responders.contains(&by) {
            responders.push(by);
        }
    }
    by_sequence.into_iter().filter(|(_, by)| by.len() > 1).collect()
}

/// Builds an ARP probe whose sender MAC encodes `sequence`. The Ethernet source is `mac`, which the switch learns.
fn arp_probe(mac: [u8; 6], sequence: u32, vip: Ipv4Addr) -> [u8; 42] {
    let ([a, b], [c, d, e, f]) = (PROBE_MAC_PREFIX, sequence.to_be_bytes());
    let packet = Packet {
        operation: Operation::Request,
        sender_mac: [a, b, c, d, e, f],
        sender: PROBE_SOURCE,
        target_mac: [0; 6],
        target: vip,
    };
    let mut frame = packet.encode(BROADCAST);
    frame[6..12].copy_from_slice(&mac);
    frame
}

/// Returns how the frame claims `vip`, or `None` if it is not a claim.
fn claim_kind(frame: Frame, vip: Ipv4Addr) -> Option<ClaimKind> {
    match frame {
        Frame::Arp { reply: true, sender, target: PROBE_SOURCE, asker: [a, b, c, d, e, f] }
            if sender == vip && [a, b] == PROBE_MAC_PREFIX =>
        {
            Some(ClaimKind::Answer(u32::from_be_bytes([c, d, e, f])))
        }
        Frame::Arp { sender, .. } if sender == vip => Some(ClaimKind::Arp),
        Frame::Advert { priority: 1.., .. } => Some(ClaimKind::Advert),
        Frame::Arp { .. }
        | Frame::Solicitation { .. }
        | Frame::Neighbour { .. }
        | Frame::Advert { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIP: Ipv4Addr = Ipv4Addr::new(192, 168, 3, 100);

    #[test]
    fn claim_is_out_of_order_when_a_later_holder_has_already_claimed() {
        type Case<'a> = (&'a str, &'a [&'a str], &'a [&'a str], &'a [usize]);
        #[rustfmt::skip]
        let cases: [Case<'_>; 7] = [
            // case                            senders                    holders           out of order
            ("one holder",                     &["a", "a"],               &["a"],           &[]),
            ("one after another",              &["a", "b", "b"],          &["a", "b"],      &[]),
            ("late",                           &["a", "b", "a", "b"],     &["a", "b"],      &[2]),
            ("made holder again",              &["a", "b", "a"],          &["a", "b", "a"], &[]),
            ("and late then",                  &["a", "b", "a", "b"],     &["a", "b", "a"], &[3]),
            ("a holder that had no time",      &["a", "c", "b"],          &["a", "b", "c"], &[2]),
            ("who was never made holder",      &["a", "x", "a"],          &["a"],           &[1]),
        ];
        for (case, senders, holders, expected) in cases {
            let holders: Vec<String> = holders.iter().map(|&name| name.to_owned()).collect();
            assert_eq!(out_of_order_indices(senders.iter().copied(), &holders), expected, "{case}");
        }
    }

    #[test]
    fn double_answer_is_detected_when_two_machines_reply_to_one_arp_probe() {
        let mac = [2, 0, 0, 0, 0, 1];
        let request = Packet::decode(&arp_probe(mac, 70_000, VIP)).expect("it is ARP");
        let reply = Frame::Arp {
            reply: true,
            sender: VIP,
            target: request.sender,
            asker: request.sender_mac,
        };
        assert_eq!(claim_kind(reply, VIP), Some(ClaimKind::Answer(70_000)));
        let gratuitous = Frame::Arp { reply: false, sender: VIP, target: VIP, asker: mac };
        assert_eq!(claim_kind(gratuitous, VIP), Some(ClaimKind::Arp));
        let advert = |priority| Frame::Advert { version: 3, vrid: 51, priority };
        assert_eq!(claim_kind(advert(1), VIP), Some(ClaimKind::Advert));
        assert_eq!(claim_kind(advert(0), VIP), None, "a goodbye");
        let other = Frame::Arp { reply: false, sender: PROBE_SOURCE, target: VIP, asker: mac };
        assert_eq!(claim_kind(other, VIP), None);

        let at = Instant::now();
        let claim = |by: &str, way| Claim { at, by: by.to_owned(), way };
        let claims = vec![
            claim("a", ClaimKind::Answer(1)),
            claim("a", ClaimKind::Answer(1)),
            claim("b", ClaimKind::Arp),
            claim("b", ClaimKind::Answer(2)),
            claim("a", ClaimKind::Answer(2)),
        ];
        let observations = Observations { claims, udp_replies: Vec::new() };
        assert_eq!(observations.double_answers(), [(2, vec!["b".to_owned(), "a".to_owned()])]);
        assert_eq!(observations.claim_runs().len(), 3);
    }
}
