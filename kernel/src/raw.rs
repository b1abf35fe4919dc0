//! Raw and packet sockets, and system calls that no library wraps. This file has all of lvsmesh's `unsafe` code.
//!
//! The submodules are safe code built on these wrappers. All sockets are non-blocking, belong to the network namespace
//! of the thread that opens them, and do not allocate once open.
#![expect(unsafe_code, reason = "each block says why no safe wrapper does")]

mod arp;
mod bpf;
pub(crate) mod frame_watch;
mod memory_lock;
mod neighbour_requests;
mod packet_sender;
mod probe_replies;
mod process;
mod shared_memory;
mod syn_probe;
mod vrrp;
mod vrrp_any;
mod vrrp_v6;

use std::ffi::CStr;
use std::fs::File;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::sync::atomic::AtomicU64;

pub(crate) use arp::{ACCEPT, IGNORE, JUMP_IF_EQUAL, LOAD_BYTE};
pub use arp::{FrameListener, FrameSender, LinkTarget};
pub(crate) use bpf::{
    KEY_LEN, MapKind, SLOT_LEN, bpf_map_create, bpf_map_delete, bpf_map_update, bpf_program_load,
};
pub use memory_lock::lock_memory;
pub use neighbour_requests::NeighbourRequestSocket;
use nix::errno::Errno;
use nix::sys::mman::{MapFlags, ProtFlags, mmap};
use nix::unistd::Pid;
pub(crate) use packet_sender::PacketSender;
pub(crate) use probe_replies::ProbeReplySocket;
pub(crate) use process::raise_locked_memory;
pub use process::{
    ProcessHandle, RealTimeThread, raise_open_files, set_highest_nice_priority,
    set_real_time_priority,
};
pub use shared_memory::{SharedWords, WORDS};
use socket2::SockAddr;
pub use syn_probe::send_syns;
pub(crate) use syn_probe::{Flag, build_segment, parse_reply};
pub(crate) use vrrp::TOS;
pub use vrrp::{GROUP, Received, VrrpSocket};
pub use vrrp_any::AnyVrrpSocket;
pub use vrrp_v6::{GROUP_V6, VrrpSocketV6};

/// EtherTypes, <linux/if_ether.h>.
const ETH_P_ARP: u16 = 0x0806;
const ETH_P_IP: u16 = 0x0800;
const ETH_P_IPV6: u16 = 0x86dd;

/// Builds the packet socket address of an interface and `protocol` (packet(7)). The hardware address is empty, because
/// `SOCK_RAW` frames include it.
fn link_address(ifindex: u32, protocol: u16) -> Result<SockAddr, Errno> {
    link_address_with_mac(ifindex, protocol, None)
}

/// Like [`link_address`], with an optional destination MAC address for `SOCK_DGRAM`.
fn link_address_with_mac(
    ifindex: u32,
    protocol: u16,
    destination_mac: Option<[u8; 6]>,
) -> Result<SockAddr, Errno> {
    let ifindex = i32::try_from(ifindex).map_err(|_| Errno::ENODEV)?;
    let family = u16::try_from(libc::AF_PACKET).map_err(|_| Errno::EAFNOSUPPORT)?;
    let size =
        libc::socklen_t::try_from(size_of::<libc::sockaddr_ll>()).map_err(|_| Errno::EOVERFLOW)?;
    // SAFETY: `storage` points to a zeroed `sockaddr_storage`, whose size and alignment suit every address family, and
    // all zeroes are a valid `sockaddr_ll`. The length is set to that of the `sockaddr_ll`. nix builds a `LinkAddr`
    // only from a pointer, and socket2 has no other way to build a link address.
    let (_, address) = unsafe {
        SockAddr::try_init(|storage, length| {
            let link = &mut *storage.cast::<libc::sockaddr_ll>();
            link.sll_family = family;
            link.sll_protocol = protocol.to_be();
            link.sll_ifindex = ifindex;
            if let Some([a, b, c, d, e, f]) = destination_mac {
                link.sll_halen = 6;
                link.sll_addr = [a, b, c, d, e, f, 0, 0];
            }
            *length = size;
            Ok(())
        })
    }
    .map_err(|_| Errno::EINVAL)?;
    Ok(address)
}

/// Sets `IP_NODEFRAG` (ip(7)) on a raw socket, so that neither connection tracking nor IPVS alters its packets.
fn set_nodefrag(socket: BorrowedFd<'_>) -> Result<(), Errno> {
    let on: libc::c_int = 1;
    let length = libc::socklen_t::try_from(size_of_val(&on)).map_err(|_| Errno::EOVERFLOW)?;
    let (level, name) = (libc::IPPROTO_IP, libc::IP_NODEFRAG);
    // SAFETY: `on` outlives the call, which only reads `length` bytes of it. Neither nix nor socket2 has this option.
    Errno::result(unsafe {
        libc::setsockopt(socket.as_raw_fd(), level, name, (&raw const on).cast(), length)
    })?;
    Ok(())
}

/// `pidfd_open(2)`, Linux 5.3.
fn pidfd_open(pid: i32) -> Result<OwnedFd, Errno> {
    // SAFETY: the call takes two integers and accesses no memory of this process. Neither nix nor stable std wraps it.
    let fd = Errno::result(unsafe { libc::syscall(libc::SYS_pidfd_open, pid, 0) })?;
    let fd = i32::try_from(fd).map_err(|_| Errno::EBADF)?;
    // SAFETY: the kernel has just opened this descriptor, with close-on-exec, and it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Sends SIGKILL with `pidfd_send_signal(2)`, Linux 5.1.
fn pidfd_kill(process: BorrowedFd<'_>) -> Result<(), Errno> {
    let (fd, no_info) = (process.as_raw_fd(), std::ptr::null::<libc::siginfo_t>());
    // SAFETY: the descriptor stays open during the call, and a null siginfo selects the one that kill(2) would send.
    // Neither nix nor stable std wraps the call.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_pidfd_send_signal, fd, libc::SIGKILL, no_info, 0)
    })?;
    Ok(())
}

/// Maps the first page of a file as shared memory for the life of the process.
fn mmap_file(file: &File) -> Result<&'static [AtomicU64; WORDS], Errno> {
    let length = NonZeroUsize::new(WORDS * size_of::<u64>()).ok_or(Errno::EINVAL)?;
    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no existing mapping is replaced.
    let mapping = unsafe { mmap(None, length, access, MapFlags::MAP_SHARED, file, 0) }?;
    // SAFETY: the mapping is never unmapped, is page-aligned and has the requested length. Any bit pattern is a valid
    // `AtomicU64`, and there is no other access to it. The callers have sized the file and nothing truncates it;
    // otherwise an access would kill the process.
    Ok(unsafe { mapping.cast::<[AtomicU64; WORDS]>().as_ref() })
}

/// Maps the first `word_count` 64-bit words of an mmap-able BPF array for the life of the process.
pub(crate) fn mmap_bpf_array(
    map: BorrowedFd<'_>,
    word_count: usize,
) -> Result<&'static [AtomicU64], Errno> {
    let length = NonZeroUsize::new(word_count * size_of::<u64>()).ok_or(Errno::EINVAL)?;
    let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
    // SAFETY: the kernel chooses the address, so no existing mapping is replaced. It rejects a length beyond the map.
    let mapping = unsafe { mmap(None, length, access, MapFlags::MAP_SHARED, map, 0) }?;
    // SAFETY: the mapping is never unmapped, is page-aligned and has the requested length. Any bit pattern is a valid
    // `AtomicU64`, and this process has no other access to it. The mapping and the map outlive the descriptor.
    Ok(unsafe { std::slice::from_raw_parts(mapping.cast::<AtomicU64>().as_ptr(), word_count) })
}

/// Reads the pages of this process at `addresses` into memory, and keeps them there (`mlock(2)`).
fn lock_pages(addresses: &Range<usize>) -> Result<(), Errno> {
    let start = std::ptr::without_provenance(addresses.start);
    // SAFETY: the call changes neither the contents nor the protection of any memory, and fails for addresses that are
    // not mapped. nix's wrapper is unsafe too.
    Errno::result(unsafe { libc::mlock(start, addresses.len()) }).map(drop)
}

/// Calls `bpf(2)` with a command and its attributes.
///
/// # Safety
///
/// Every pointer in `attributes` must point to memory that outlives the call and is valid, and large enough, for the
/// command's use of it.
unsafe fn bpf(command: i32, attributes: &[u64; 16]) -> Result<i32, Errno> {
    // SAFETY: the kernel only reads `attributes`, up to the given length, and requires unknown fields to be zero. The
    // caller guarantees the rest. Neither nix nor libc has a wrapper.
    let outcome = unsafe {
        libc::syscall(libc::SYS_bpf, command, attributes.as_ptr(), size_of_val(attributes))
    };
    i32::try_from(Errno::result(outcome)?).map_err(|_| Errno::EOVERFLOW)
}

/// Runs a `bpf(2)` command that returns a new descriptor.
///
/// # Safety
///
/// `command` must be such a command, and `attributes` must be valid for [`bpf()`].
unsafe fn bpf_open(command: i32, attributes: &[u64; 16]) -> Result<OwnedFd, Errno> {
    // SAFETY: the caller guarantees that the attributes are valid.
    let fd = unsafe { bpf(command, attributes) }?;
    // SAFETY: the kernel has just opened this descriptor, with close-on-exec, and it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Runs `BPF_MAP_CREATE`. `fields` are the type, the key size, the value size, the maximum of entries and the flags.
fn bpf_create_map(fields: [u32; 5], name: &str) -> Result<OwnedFd, Errno> {
    const MAP_CREATE: i32 = 0;
    let mut bytes = [0; 128];
    bytes[..20].copy_from_slice(fields.map(u32::to_ne_bytes).as_flattened());
    bytes[28..44].copy_from_slice(&bpf::object_name(name));
    // SAFETY: the command returns a descriptor, and none of the fields that are set is a pointer.
    unsafe { bpf_open(MAP_CREATE, &bpf::to_attribute_words(&bytes)) }
}

/// Runs `BPF_PROG_LOAD`. The verifier writes its messages to `log`.
fn bpf_load_program(
    kind: u32,
    code: &[[u8; 8]],
    name: &str,
    log: Option<&mut [u8]>,
) -> Result<OwnedFd, Errno> {
    const PROG_LOAD: i32 = 5;
    // The program calls no GPL-only helper.
    const LICENSE: &CStr = c"Apache-2.0";
    let to_u32 = |length: usize| u32::try_from(length).map_err(|_| Errno::E2BIG);
    let mut bytes = [0; 128];
    bytes[48..64].copy_from_slice(&bpf::object_name(name));
    let mut attributes = bpf::to_attribute_words(&bytes);
    attributes[0] = bpf::pack_pair(kind, to_u32(code.len())?);
    attributes[1] = code.as_ptr() as u64;
    attributes[2] = LICENSE.as_ptr() as u64;
    if let Some(log) = log {
        // `log_level` and `log_size`, then `log_buf`.
        attributes[3] = bpf::pack_pair(1, to_u32(log.len())?);
        attributes[4] = log.as_mut_ptr() as u64;
    }
    // SAFETY: the command returns a descriptor. It reads `code` and the licence, and writes `log`. They outlive the
    // call, and each is passed with its own length or ends with a NUL.
    unsafe { bpf_open(PROG_LOAD, &attributes) }
}

/// Runs `BPF_MAP_UPDATE_ELEM`, or `BPF_MAP_DELETE_ELEM` without a value, on a [`MapKind::Guarded`] map.
fn bpf_modify_element(
    map: BorrowedFd<'_>,
    key: &[u8; KEY_LEN],
    value: Option<&[u8; 4]>,
) -> Result<(), Errno> {
    const MAP_UPDATE_ELEM: i32 = 2;
    const MAP_DELETE_ELEM: i32 = 3;
    let command = if value.is_some() { MAP_UPDATE_ELEM } else { MAP_DELETE_ELEM };
    let mut attributes = [0; 16];
    attributes[0] = bpf::pack_single(map.as_raw_fd().cast_unsigned());
    attributes[1] = key.as_ptr() as u64;
    attributes[2] = value.map_or(0, |value| value.as_ptr() as u64);
    // SAFETY: the key and value outlive the call, which only reads them, and have the sizes that this kind of map uses.
    // There is no other hash map, and the array map's keys and values are no larger.
    unsafe { bpf(command, &attributes) }.map(drop)
}

/// Returns the number of TCX programs on an interface's egress hook (`BPF_PROG_QUERY`). Waits for the RTNL lock.
///
/// # Errors
///
/// `EINVAL` before Linux 6.6, `EPERM` without CAP_NET_ADMIN, `ENODEV` if there is no such interface.
pub(crate) fn count_tcx_egress_programs(ifindex: u32) -> Result<u32, Errno> {
    // `enum bpf_cmd` and `bpf_attach_type`, and the position of `query.count` in `bpf_attr`, <linux/bpf.h>.
    const PROG_QUERY: i32 = 16;
    const TCX_EGRESS: u32 = 47;
    const COUNT_INDEX: usize = 6;
    let mut attributes = [0_u32; 32];
    (attributes[0], attributes[1]) = (ifindex, TCX_EGRESS);
    let length = size_of_val(&attributes);
    // SAFETY: unlike the commands of `bpf`, this one writes its results into `attributes`, which is borrowed mutably,
    // outlives the call and is longer than the command's 64 bytes. All pointers in it are null, so the kernel writes
    // nowhere else. Neither nix nor libc has a wrapper.
    Errno::result(unsafe {
        libc::syscall(libc::SYS_bpf, PROG_QUERY, attributes.as_mut_ptr(), length)
    })?;
    Ok(attributes[COUNT_INDEX])
}

/// Calls `sched_setscheduler(2)` for a thread of this process, or for the calling thread if `thread` is 0. Threads and
/// processes that it spawns get the default policy.
fn set_scheduler(thread: Pid, policy: i32, priority: i32) -> Result<(), Errno> {
    let parameters = libc::sched_param { sched_priority: priority };
    let policy = policy | libc::SCHED_RESET_ON_FORK;
    // SAFETY: `parameters` lives across the call, which only reads it. nix has no wrapper.
    Errno::result(unsafe {
        libc::sched_setscheduler(thread.as_raw(), policy, &raw const parameters)
    })?;
    Ok(())
}

/// Calls `setpriority(2)`, which on Linux affects only the calling thread. `nice` is -20 (highest priority) to 19.
fn set_nice(nice: i32) -> Result<(), Errno> {
    // SAFETY: the call takes three integers and accesses no memory of this process. 0 selects the calling thread. nix
    // has no wrapper.
    Errno::result(unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, nice) })?;
    Ok(())
}

fn set_round_robin(priority: i32) -> Result<(), Errno> {
    set_scheduler(Pid::from_raw(0), libc::SCHED_RR, priority)
}

fn set_default_scheduler(thread: Pid) -> Result<(), Errno> {
    set_scheduler(thread, libc::SCHED_OTHER, 0)
}
