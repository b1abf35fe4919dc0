//! Keeps a real-time thread from waiting for a page from disk, without filling memory that is never used.
#![forbid(unsafe_code)]

use std::ops::Range;

use nix::errno::Errno;
use nix::sys::mman::{MlockAllFlags, mlockall};

use super::lock_pages;

/// How much of the calling thread's stack is filled in advance, because a new page can wait for memory to be reclaimed.
const PREPARED_STACK: usize = 256 << 10;

/// Locks all current and future memory of the process, because reading a page from disk takes too long for a lease.
///
/// The program, its libraries and pages in swap are read at once. Other pages are locked when they are first used, so
/// the unused part of each thread's stack takes no memory.
///
/// # Errors
///
/// `EPERM` or `ENOMEM` without CAP_IPC_LOCK or a sufficient `RLIMIT_MEMLOCK`.
pub fn lock_memory() -> Result<(), Errno> {
    let everything = MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE;
    mlockall(everything | MlockAllFlags::from_bits_retain(libc::MCL_ONFAULT))?;
    prepare_stack();
    let is_complete = std::fs::read("/proc/self/smaps").is_ok_and(|smaps| {
        let ranges = mappings_on_disk(&String::from_utf8_lossy(&smaps));
        ranges.iter().all(|range| lock_pages(range).is_ok())
    });
    // Otherwise, only filling every mapping keeps the program in memory.
    if is_complete { Ok(()) } else { mlockall(everything) }
}

#[inline(never)]
fn prepare_stack() {
    std::hint::black_box(&mut [0_u8; PREPARED_STACK]);
}

/// Returns the mappings in proc_pid_smaps(5) that may have pages on disk: the segments of the program and its
/// libraries, and whatever has been swapped out.
fn mappings_on_disk(smaps: &str) -> Vec<Range<usize>> {
    let lines: Vec<&str> = smaps.lines().collect();
    let on_disk = |mapping: &[&str]| {
        let mut fields = mapping.first()?.split_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        let permissions = fields.next()?;
        let is_file = fields.nth(3).is_some_and(|path| path.starts_with('/'));
        let is_segment = is_file && permissions.ends_with('p');
        let swap = mapping.iter().find_map(|line| line.strip_prefix("Swap:"));
        let is_swapped = swap.is_some_and(|size| size.trim() != "0 kB");
        let start = usize::from_str_radix(start, 16).ok()?;
        let end = usize::from_str_radix(end, 16).ok()?;
        (permissions.starts_with('r') && (is_segment || is_swapped)).then_some(start..end)
    };
    lines.split_inclusive(|line| line.starts_with("VmFlags:")).filter_map(on_disk).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_and_swapped_mappings_are_read_in() {
        let mappings = [
            ("10-20 r-xp 0 fe:00 7 /usr/bin/lvs-agent (deleted)", 0),
            ("20-30 ---p 0 fe:00 8 /usr/lib/libc.so.6", 0),
            ("30-40 rw-p 0 00:00 0 [heap]", 4),
            ("40-50 rw-p 0 00:00 0", 0),
        ];
        let smaps =
            mappings.map(|(line, swap)| format!("{line}\nSwap:   {swap} kB\nVmFlags: rd\n"));
        assert_eq!(mappings_on_disk(&smaps.concat()), [0x10..0x20, 0x30..0x40]);
    }

    /// Returns the size and the locked part, in KiB, of each mapping whose first line in smaps is `is_wanted`.
    #[cfg(feature = "privileged")]
    fn read_sizes(is_wanted: impl Fn(&str) -> bool) -> Vec<(usize, usize)> {
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let lines: Vec<&str> = smaps.lines().collect();
        let mappings = lines.split_inclusive(|line| line.starts_with("VmFlags:"));
        let sizes = |mapping: &[&str]| {
            let field = |name| mapping.iter().find_map(|line| line.strip_prefix(name)).unwrap();
            let kib = |name| field(name).trim().trim_end_matches(" kB").parse().unwrap();
            assert!(field("VmFlags:").contains(" lo"), "not locked: {mapping:?}");
            (kib("Size:"), kib("Rss:"))
        };
        mappings.filter(|mapping| is_wanted(mapping[0])).map(sizes).collect()
    }

    #[cfg(feature = "privileged")]
    #[test]
    fn whole_program_is_locked_but_no_unused_stack() {
        lock_memory().unwrap();

        let program = std::env::current_exe().unwrap();
        let segments = read_sizes(|line| line.ends_with(program.to_str().unwrap()));
        assert!(!segments.is_empty());
        assert!(segments.iter().all(|(size, locked)| size == locked), "{segments:?}");

        let read_own_stack = || {
            let local = 0_u8;
            let address = (&raw const local).addr();
            read_sizes(|line| {
                let bounds = line.split(['-', ' ']).map(|it| usize::from_str_radix(it, 16));
                let bounds: Vec<usize> = bounds.take(2).map(Result::unwrap).collect();
                (bounds[0]..bounds[1]).contains(&address)
            })
        };
        let thread = std::thread::Builder::new().stack_size(64 << 20).spawn(read_own_stack);
        let (size, locked) = thread.unwrap().join().unwrap()[0];
        assert!(locked < size / 8, "{locked} of {size} KiB");
    }
}
