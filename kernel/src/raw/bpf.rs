//! Creates eBPF maps and loads the egress filter's program (bpf(2)).
#![forbid(unsafe_code)]

use std::os::fd::{BorrowedFd, OwnedFd};

use nix::errno::Errno;

use super::{bpf_create_map, bpf_load_program, bpf_modify_element};

// `enum bpf_map_type`, `bpf_prog_type` and flags, <linux/bpf.h>.
const MAP_TYPE_HASH: u32 = 1;
const MAP_TYPE_ARRAY: u32 = 2;
const MMAPABLE: u32 = 1 << 10;
const PROG_TYPE_SCHED_CLS: u32 = 3;

/// Size of a slot: a 64-bit deadline and a 64-bit drop count.
pub(crate) const SLOT_LEN: usize = 16;
/// Key and value sizes of the [`MapKind::Guarded`] map.
pub(crate) const KEY_LEN: usize = 24;
const VALUE_LEN: usize = 4;

/// `BPF_OBJ_NAME_LEN`, which includes the terminating NUL.
const NAME_LEN: usize = 16;

/// The egress filter's maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MapKind {
    /// A hash map with 24-byte keys and 4-byte values. Entries are allocated on demand.
    Guarded,
    /// An array of slots that this process maps into its memory.
    Slots,
}

/// Packs two 32-bit fields into one word, in memory order.
pub(super) fn pack_pair(first: u32, second: u32) -> u64 {
    let ([a, b, c, d], [e, f, g, h]) = (first.to_ne_bytes(), second.to_ne_bytes());
    u64::from_ne_bytes([a, b, c, d, e, f, g, h])
}

/// Packs one 32-bit field into a word, followed by zeroes.
pub(super) fn pack_single(number: u32) -> u64 {
    pack_pair(number, 0)
}

/// Encodes the object name that `bpftool` shows.
pub(super) fn object_name(name: &str) -> [u8; NAME_LEN] {
    let mut bytes = [0; NAME_LEN];
    let length = name.len().min(NAME_LEN - 1);
    bytes[..length].copy_from_slice(&name.as_bytes()[..length]);
    bytes
}

pub(super) fn to_attribute_words(bytes: &[u8; 128]) -> [u64; 16] {
    let (words, _) = bytes.as_chunks::<8>();
    std::array::from_fn(|index| u64::from_ne_bytes(words[index]))
}

pub(crate) fn bpf_map_create(
    kind: MapKind,
    max_entries: u32,
    name: &str,
) -> Result<OwnedFd, Errno> {
    const BPF_F_NO_PREALLOC: u32 = 1;
    let (kind, key, value, flags) = match kind {
        MapKind::Guarded => (MAP_TYPE_HASH, KEY_LEN, VALUE_LEN, BPF_F_NO_PREALLOC),
        MapKind::Slots => (MAP_TYPE_ARRAY, size_of::<u32>(), SLOT_LEN, MMAPABLE),
    };
    let to_u32 = |bytes| u32::try_from(bytes).map_err(|_| Errno::EINVAL);
    bpf_create_map([kind, to_u32(key)?, to_u32(value)?, max_entries, flags], name)
}

/// Inserts or updates an entry in a [`MapKind::Guarded`] map.
pub(crate) fn bpf_map_update(
    map: BorrowedFd<'_>,
    key: &[u8; KEY_LEN],
    value: u32,
) -> Result<(), Errno> {
    bpf_modify_element(map, key, Some(&value.to_ne_bytes()))
}

/// Deletes an entry from a [`MapKind::Guarded`] map.
///
/// # Errors
///
/// `ENOENT` if there is no such key.
pub(crate) fn bpf_map_delete(map: BorrowedFd<'_>, key: &[u8; KEY_LEN]) -> Result<(), Errno> {
    bpf_modify_element(map, key, None)
}

/// Loads a `BPF_PROG_TYPE_SCHED_CLS` program. An error includes the last lines of the verifier's log, if the verifier
/// ran.
pub(crate) fn bpf_program_load(code: &[[u8; 8]], name: &str) -> Result<OwnedFd, (Errno, String)> {
    const LOG_LEN: usize = 1 << 20;
    bpf_load_program(PROG_TYPE_SCHED_CLS, code, name, None).map_err(|errno| {
        let mut log = vec![0; LOG_LEN];
        drop(bpf_load_program(PROG_TYPE_SCHED_CLS, code, name, Some(&mut log)));
        let log = String::from_utf8_lossy(log.split(|byte| *byte == 0).next().unwrap_or_default());
        // The instruction and the reason come before the statistics.
        let lines: Vec<&str> = log
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with("processed "))
            .collect();
        (errno, lines[lines.len().saturating_sub(2)..].join(": "))
    })
}

#[cfg(test)]
#[cfg(feature = "privileged")]
mod tests {
    #[test]
    fn rejected_program_error_includes_verifier_message() {
        let exit_without_result = [0x95, 0, 0, 0, 0, 0, 0, 0];
        let (_, message) = super::bpf_program_load(&[exit_without_result], "test").unwrap_err();
        assert!(message.contains("R0"), "{message}");
    }
}
