//! An eBPF egress filter that drops this machine's claims to a VIP (ARP, NDP, VRRP adverts) after a deadline.
//!
//! A program on an interface's `clsact` hook inspects outgoing packets. Each guarded address and virtual router has a
//! deadline in memory that this process shares with the program. Extending a deadline therefore needs no system call,
//! and expiry needs no action. The filter works even if the agent is stopped, including between its clock check and its
//! `send`, and for addresses that the kernel itself answers for. Incoming packets and other traffic from the address
//! pass.
//!
//! The filter stays attached when the process exits, because a VIP may have been left behind too. The code that removes
//! that VIP must also call [`Program::detach`]. Needs CAP_BPF, CAP_NET_ADMIN, and Linux 5.8 with `cls_bpf` and
//! `sch_ingress`.

mod bpf_program;
mod tc;

use std::net::IpAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lvsmesh_core::time::{Mono, nanos};
use nix::errno::Errno;

use crate::clock::{boot_now, raw_now};
use crate::error::KernelError;
use crate::raw::{
    KEY_LEN, MapKind, SLOT_LEN, bpf_map_create, bpf_map_delete, bpf_map_update, bpf_program_load,
    count_tcx_egress_programs, mmap_bpf_array,
};
use crate::vip_netlink_socket::RouteSocket;

/// Number of deadline slots that can be allocated.
const SLOT_COUNT: u32 = 256;
/// Maximum number of guarded addresses and virtual routers: 4,096 in use, and as many that await their removal. Before
/// Linux 5.11, the full capacity counts as locked memory.
const MAX_GUARDED: u32 = 8_192;

/// Type tag of a key in the `guarded` map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyKind {
    Ipv4,
    Ipv6,
    Router,
    RouterV6,
}

impl KeyKind {
    /// Returns the tag's value. The program stores this positive `i32` as eight bytes.
    fn tag(self) -> i32 {
        match self {
            Self::Ipv4 => 4,
            Self::Ipv6 => 6,
            Self::Router => 112,
            Self::RouterV6 => 113,
        }
    }
}

/// An address or virtual router whose ARP, NDP or VRRP packets the filter drops once a deadline has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Guarded {
    /// An address on any interface. A link-local address (`fe80::/10`) is guarded only on `ifindex`.
    Address {
        address: IpAddr,
        /// Interface index. Used only for link-local addresses, which are distinct on each link.
        ifindex: u32,
    },
    /// A VRRP virtual router. All its adverts are guarded except priority-0 adverts.
    Router {
        /// Index of the outgoing interface.
        ifindex: u32,
        vrid: u8,
        ipv6: bool,
    },
}

impl std::fmt::Display for Guarded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Address { address, .. } => write!(f, "address {address}"),
            Self::Router { ifindex, vrid, ipv6 } => {
                let version = if *ipv6 { "IPv6" } else { "IPv4" };
                write!(f, "VRID {vrid} over {version} on the interface with index {ifindex}")
            }
        }
    }
}

impl Guarded {
    /// Returns the map key: the type tag, followed by the address or by the interface index and VRID.
    fn key(self) -> [u8; KEY_LEN] {
        let mut key = [0; KEY_LEN];
        let mut write_key = |kind: KeyKind, body: &[u8]| {
            key[..8].copy_from_slice(&i64::from(kind.tag()).to_ne_bytes());
            key[8..8 + body.len()].copy_from_slice(body);
        };
        match self {
            Self::Address { address: IpAddr::V4(address), .. } => {
                write_key(KeyKind::Ipv4, &address.octets());
            }
            Self::Address { address: IpAddr::V6(address), ifindex } => {
                let mut body = address.octets();
                if address.is_unicast_link_local() {
                    // Bits 32 to 63, which are zero (RFC 4291 §2.5.6).
                    body[4..8].copy_from_slice(&ifindex.to_ne_bytes());
                }
                write_key(KeyKind::Ipv6, &body);
            }
            Self::Router { ifindex, vrid, ipv6 } => {
                let kind = if ipv6 { KeyKind::RouterV6 } else { KeyKind::Router };
                let (index, [a, b, c, d]) = (ifindex.to_ne_bytes(), u32::from(vrid).to_ne_bytes());
                write_key(kind, &[index[0], index[1], index[2], index[3], a, b, c, d]);
            }
        }
        key
    }
}

/// Identifies one slot of the egress filter, which stores a deadline and a count of dropped packets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot(u32);

impl Slot {
    /// An additional slot that is never allocated, so that its deadline has always passed.
    pub const CLOSED: Self = Self(SLOT_COUNT);
}

/// The loaded egress filter: the eBPF program and its maps.
#[derive(Debug)]
pub struct EgressFilter {
    guarded_map: OwnedFd,
    program: Arc<Program>,
    mapped_slots: &'static [AtomicU64],
    free_slots: Vec<u32>,
}

/// The two clocks between which a deadline is converted. An old reading never makes a deadline pass late.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    boot: Duration,
    raw: Mono,
}

impl ClockReading {
    #[must_use]
    pub fn now() -> Self {
        // In this order a pause between the two clock reads makes the deadline earlier.
        let boot = boot_now();
        Self { boot, raw: raw_now() }
    }
}

/// The eBPF program without its maps. It is separate because attaching can block while the kernel loads modules.
#[derive(Debug)]
pub struct Program(OwnedFd);

impl Program {
    /// Attaches the program to the interface's egress hook, replacing an earlier one.
    ///
    /// # Errors
    ///
    /// `ENODEV` if there is no such interface, `EPERM` without CAP_NET_ADMIN, `ENOENT` if the kernel lacks `clsact` or
    /// `cls_bpf`, `EINVAL` if the interface has an `ingress` qdisc, `EAGAIN` on timeout.
    pub fn attach(&self, socket: &mut RouteSocket, ifindex: u32) -> Result<(), KernelError> {
        let to_error = |errno| {
            KernelError::refused(
                "attach",
                format!("the eBPF filter to the interface with index {ifindex}"),
                errno,
            )
        };
        let index = i32::try_from(ifindex).map_err(|_| to_error(Errno::ENODEV))?;
        tc::attach(socket, index, self.0.as_fd()).map_err(to_error)
    }

    /// Whether the interface has a TCX egress program. Those run first, and a packet that one accepts skips the filter.
    /// False if the kernel cannot tell, as before Linux 6.6 or without permission.
    #[must_use]
    pub fn can_be_bypassed(ifindex: u32) -> bool {
        count_tcx_egress_programs(ifindex).is_ok_and(|count| count > 0)
    }

    /// Detaches the program from the interface, whichever process attached it. Succeeds if none is attached.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_NET_ADMIN, `EAGAIN` on timeout.
    pub fn detach(socket: &mut RouteSocket, ifindex: u32) -> Result<(), Errno> {
        i32::try_from(ifindex).map_or(Ok(()), |index| tc::detach(socket, index))
    }
}

/// Creates a map. Before Linux 5.11 it counts as locked memory, whose default limit is too low.
fn create_map(kind: MapKind, entries: u32, name: &str) -> Result<OwnedFd, KernelError> {
    let mut map = bpf_map_create(kind, entries, name);
    if matches!(map, Err(Errno::EPERM)) {
        crate::raw::raise_locked_memory();
        map = bpf_map_create(kind, entries, name);
    }
    map.map_err(|errno| {
        let needs = ", which need CAP_BPF and, before Linux 5.11, `ulimit -l unlimited`";
        let needs = if errno == Errno::EPERM { needs } else { "" };
        KernelError::refused("load", format!("the eBPF filter's maps{needs}"), errno)
    })
}

impl EgressFilter {
    /// Loads the program, without attaching it or guarding anything.
    ///
    /// # Errors
    ///
    /// `EPERM` without CAP_BPF or, before Linux 5.11, if the limit on locked memory is too low and cannot be raised.
    /// `EINVAL` or `ENOSYS` if the kernel lacks a required feature.
    pub fn load() -> Result<Self, KernelError> {
        let guarded_map = create_map(MapKind::Guarded, MAX_GUARDED, "lvsmesh_guarded")?;
        let slots = create_map(MapKind::Slots, SLOT_COUNT + 1, "lvsmesh_slots")?;
        let code: Vec<[u8; 8]> = bpf_program::assemble(guarded_map.as_fd(), slots.as_fd())
            .into_iter()
            .map(bpf_program::Instruction::to_bytes)
            .collect();
        let program = bpf_program_load(&code, "lvsmesh_gate").map_err(|(errno, message)| {
            let verifier =
                if message.is_empty() { message } else { format!(" (verifier: {message})") };
            KernelError::refused("load", format!("the eBPF filter's program{verifier}"), errno)
        })?;
        let words = SLOT_LEN / 8 * usize::try_from(SLOT_COUNT + 1).unwrap_or(0);
        let mapped_slots = mmap_bpf_array(slots.as_fd(), words)
            .map_err(|errno| KernelError::refused("load", "the eBPF filter's deadlines", errno))?;
        let program = Arc::new(Program(program));
        Ok(Self { guarded_map, program, mapped_slots, free_slots: (0..SLOT_COUNT).rev().collect() })
    }

    #[must_use]
    pub fn program(&self) -> Arc<Program> {
        Arc::clone(&self.program)
    }

    /// Allocates a slot whose deadline has already expired. Returns `None` if all 256 slots are in use.
    pub fn allocate_slot(&mut self) -> Option<Slot> {
        let slot = Slot(self.free_slots.pop()?);
        self.close(&slot);
        Some(slot)
    }

    /// Frees a slot. Everything that the slot guards must be [released](Self::release) first.
    pub fn free_slot(&mut self, slot: Slot) {
        self.close(&slot);
        self.free_slots.push(slot.0);
    }

    /// Adds an address or virtual router to the filter, which then drops its ARP, NDP or VRRP after the slot's
    /// deadline.
    ///
    /// # Errors
    ///
    /// `ENOMEM`, or `E2BIG` if the map is full.
    pub fn guard(&self, slot: &Slot, guarded: Guarded) -> Result<(), Errno> {
        bpf_map_update(self.guarded_map.as_fd(), &guarded.key(), slot.0)
    }

    /// Removes an address or virtual router from the filter, so that its packets always pass. Succeeds if it is absent.
    ///
    /// # Errors
    ///
    /// None are known.
    pub fn release(&self, guarded: Guarded) -> Result<(), Errno> {
        match bpf_map_delete(self.guarded_map.as_fd(), &guarded.key()) {
            Err(Errno::ENOENT) => Ok(()),
            outcome => outcome,
        }
    }

    /// Sets the slot's deadline.
    ///
    /// The program reads `CLOCK_BOOTTIME`, which is slewed relative to the raw clock of `until`: by up to 10 % through
    /// the tick length, which chronyd uses, and by 500 ppm through the frequency (adjtimex(2)). The remaining time is
    /// shortened by that much, because `CLOCK_BOOTTIME` may be the slower clock.
    pub fn open_until(&self, slot: &Slot, until: Mono) {
        self.open_from(slot, until, ClockReading::now());
    }

    /// Like [`Self::open_until`], with one reading of the clocks for many slots.
    pub fn open_from(&self, slot: &Slot, until: Mono, ClockReading { boot, raw }: ClockReading) {
        let remaining = until.remaining(raw) * 898 / 1000;
        let deadline = if remaining.is_zero() { 0 } else { nanos(boot.saturating_add(remaining)) };
        self.slot_word(slot, 0).store(deadline, Ordering::Release);
    }

    /// Expires the slot's deadline immediately.
    pub fn close(&self, slot: &Slot) {
        self.slot_word(slot, 0).store(0, Ordering::Release);
    }

    /// Returns the number of packets dropped since the program was loaded.
    #[must_use]
    pub fn dropped_packets(&self) -> u64 {
        let counts = self.mapped_slots.iter().skip(1).step_by(2);
        counts.map(|count| count.load(Ordering::Acquire)).sum()
    }

    fn slot_word(&self, slot: &Slot, offset: usize) -> &AtomicU64 {
        let slot = usize::try_from(slot.0).unwrap_or(0);
        &self.mapped_slots[slot * 2 + offset]
    }
}
